//! Commands that talk to the running cluster of a directory.

use std::path::Path;

use super::{Error, operations, program, run, status};
use crate::admin_client::{AdminClients, ObserveNodes, Targets};
use crate::cli::commands::operation::{self, Operation};
use crate::cli::commands::show::Format;
use crate::cli::commands::split::{self, Where};
use crate::cli::commands::top::{self, Kind};
use crate::cli::commands::{Seen, manifest_file, plan};
use crate::crd::KvCluster;
use crate::model::Phase;
use crate::platform::Observe;
use crate::platform::local::dir::Dir;
use crate::platform::local::{self, LocalPlatform, tls};

/// Looks at the cluster of a directory.
async fn observe(root: &Path) -> Result<(Dir, KvCluster, Seen), Error> {
    let (dir, object) = status::open(root)?;
    let inventory = LocalPlatform::reader(dir.clone()).observe().await?;
    let mut targets = Targets::default();
    if let Some(identity) = &inventory.identity {
        targets.cluster_id.clone_from(&identity.cluster_id);
    }
    let alive = inventory
        .nodes
        .values()
        .filter(|node| node.phase != Phase::Absent);
    targets.addresses = alive
        .map(|node| (node.id, node.addresses.peer.clone()))
        .collect();
    let mut clients = AdminClients::one_shot(tls::operator_paths(&dir));
    let view = clients.observe(&targets).await;
    let seen = Seen {
        place: format!("in {}", dir.root().display()),
        advice: format!("start it with `{} local -f FILE`", program()),
        inventory,
        view,
        clients,
    };
    Ok((dir, object, seen))
}

/// What saving that file would do.
///
/// # Errors
/// The file has mistakes, or nobody answers.
pub async fn plan(root: &Path, file: &Path, format: Format) -> Result<String, Error> {
    let (dir, old, seen) = observe(root).await?;
    let text = manifest_file::read(file)?;
    let object = run::parse(file, &text, Some(&old))?;
    let operations = operations::read(&dir)?;
    Ok(plan::plan(
        &seen,
        &object,
        local::DEFAULTS,
        &operations,
        format,
    )?)
}

/// Prints the load once, or in a terminal again and again until the program is ended.
///
/// # Errors
/// Nobody answers, or the output can't be written.
pub async fn top(root: &Path, kind: Kind, limit: u32, format: Format) -> Result<(), Error> {
    let (_, _, seen) = observe(root).await?;
    let again = async |_: Option<Seen>| Ok::<_, Error>(observe(root).await?.2);
    top::top(seen, kind, limit, format, again).await
}

/// Asks for a split; answers what comes of it.
///
/// # Errors
/// Nobody answers, or the cluster refuses.
pub async fn split(root: &Path, place: Where) -> Result<String, Error> {
    let (_, _, mut seen) = observe(root).await?;
    Ok(split::split(&mut seen, place).await?)
}

/// Notes an order; answers what will happen.
///
/// # Errors
/// There is no such cluster or node, or nobody answers that should know.
pub async fn operation(root: &Path, wanted: Operation) -> Result<String, Error> {
    let (dir, object, seen) = observe(root).await?;
    let before = operations::read(&dir)?;
    let prepared = operation::operation(&seen, &object, local::DEFAULTS, &before, wanted)?;
    operations::change(&dir, |operations| prepared.apply(operations))?;
    let said = prepared.said;
    if dir.operator().is_some() {
        return Ok(said);
    }
    Ok(format!(
        "{said}, once an operator works here: {} local -f FILE --dir {}",
        program(),
        dir.root().display()
    ))
}
