//! Commands that talk to the running cluster of a directory.

use std::path::Path;

use super::{Error, orders, program, run, status};
use crate::admin_client::{AdminClients, ObserveNodes, Targets};
use crate::cli::commands::order::{self, Order};
use crate::cli::commands::show::Format;
use crate::cli::commands::split::{self, Where};
use crate::cli::commands::top::{self, Kind};
use crate::cli::commands::{Seen, manifest_file, plan};
use crate::crd::KvCluster;
use crate::model::Presence;
use crate::platform::Observe;
use crate::platform::local::dir::Dir;
use crate::platform::local::{self, LocalPlatform, tls};

/// Looks at the cluster of a directory.
async fn look(root: &Path) -> Result<(Dir, KvCluster, Seen), Error> {
    let (dir, object) = status::open(root)?;
    let inventory = LocalPlatform::reader(dir.clone()).observe().await?;
    let mut targets = Targets::default();
    if let Some(identity) = &inventory.identity {
        targets.cluster_id.clone_from(&identity.cluster_id);
    }
    let alive = inventory
        .nodes
        .values()
        .filter(|node| node.presence != Presence::Absent);
    targets.addresses = alive
        .map(|node| (node.id, node.addresses.peer.clone()))
        .collect();
    let mut clients = AdminClients::patient(tls::operator_paths(&dir));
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
    let (dir, old, seen) = look(root).await?;
    let text = manifest_file::read(file)?;
    let object = run::parse(file, &text, Some(&old))?;
    let orders = orders::read(&dir)?;
    Ok(plan::plan(
        &seen,
        &object,
        local::DEFAULTS,
        &orders,
        format,
    )?)
}

/// Prints the load once, or in a terminal again and again until the program is ended.
///
/// # Errors
/// Nobody answers, or the output can't be written.
pub async fn top(root: &Path, kind: Kind, limit: u32, format: Format) -> Result<(), Error> {
    let (_, _, seen) = look(root).await?;
    let again = async |_: Option<Seen>| Ok::<_, Error>(look(root).await?.2);
    top::top(seen, kind, limit, format, again).await
}

/// Asks for a split; answers what comes of it.
///
/// # Errors
/// Nobody answers, or the cluster refuses.
pub async fn split(root: &Path, place: Where) -> Result<String, Error> {
    let (_, _, mut seen) = look(root).await?;
    Ok(split::split(&mut seen, place).await?)
}

/// Notes an order; answers what will happen.
///
/// # Errors
/// There is no such cluster or node, or nobody answers that should know.
pub async fn order(root: &Path, wanted: Order) -> Result<String, Error> {
    let (dir, object, seen) = look(root).await?;
    let before = orders::read(&dir)?;
    let ordered = order::order(&seen, &object, local::DEFAULTS, &before, wanted)?;
    orders::change(&dir, |orders| ordered.apply(orders))?;
    let said = ordered.said;
    if dir.operator().is_some() {
        return Ok(said);
    }
    Ok(format!(
        "{said}, once an operator works here: {} local -f FILE --dir {}",
        program(),
        dir.root().display()
    ))
}
