//! `kv-operator local status`: observes the cluster directly, so it works without a running
//! operator. It changes nothing.

use std::path::Path;

use jiff::Timestamp;
use kv_crd::condition::ConditionType;
use kv_crd::{KvCluster, KvClusterStatus};
use kv_local::dir::{Dir, NodeDir};
use kv_local::{LocalPlatform, identity, node_config, tls};
use kv_operator_core::admin_client::AdminClients;
use kv_operator_core::model::Defaults;
use kv_operator_core::model::validate::validate;
use kv_operator_core::reconcile;
use kv_operator_core::reconcile::apply::DryRun;

use super::object::{Store, seconds};
use super::{Error, documents, operations, program};
use crate::commands::operation;
use crate::commands::show::{self, Format};

/// Returns the cluster's current status, formatted for printing.
///
/// # Errors
/// Fails if the directory contains no cluster.
pub async fn status(dir: &Path, format: Format) -> Result<String, Error> {
    let (dir, mut object) = open(dir)?;
    let mode = if dir.operator().is_some() {
        DryRun::WithOperator
    } else {
        DryRun::WithoutOperator
    };
    let mut status = dry_run(&dir, &object, mode).await?;
    if let Some(stored) = &object.status
        && mode == DryRun::WithOperator
    {
        add_waiting_reason(&mut status, stored);
    }
    object.status = Some(status);
    let text = show::status(&object, format)?;
    if format != Format::Table {
        return Ok(text);
    }
    let (program, root) = (program(), dir.root().display());
    let command = |arguments: &str| format!("{program} local {arguments} --dir {root}");
    Ok(text + &operation::describe_active(&operations::read(&dir)?, &object, command))
}

/// Adds the reason for which the operator is waiting in the same step. A dry run sends no requests,
/// so it cannot learn that a restart is denied.
fn add_waiting_reason(status: &mut KvClusterStatus, stored: &KvClusterStatus) {
    if let (Some(plan), Some(before)) = (&mut status.plan, &stored.plan)
        && plan.step == before.step
        && plan.waiting_for.is_none()
        && let Some(why) = &before.waiting_for
    {
        plan.waiting_for = Some(why.clone());
        let name = ConditionType::Progressing.to_string();
        for condition in status.conditions.iter_mut().filter(|it| it.type_ == name) {
            condition.message = format!("{}; {why}", condition.message);
        }
    }
}

/// Opens a cluster's directory and reads its `KvCluster`.
pub(super) fn open(root: &Path) -> Result<(Dir, KvCluster), Error> {
    let dir = open_dir(root)?;
    let object = Store::open(dir.clone())?.get().cloned();
    let object = object.ok_or_else(|| no_cluster(root))?;
    Ok((dir, object))
}

/// Opens a cluster's directory and finds the cluster's name in any intact file. This lets `stop`
/// and `delete` work when other files are missing or corrupt.
pub(super) fn find(root: &Path) -> Result<(Dir, String), Error> {
    let dir = open_dir(root)?;
    let nodes = dir.node_dirs()?;
    let from_object = || Store::open(dir.clone()).ok()?.get()?.metadata.name.clone();
    let from_identity = || Some(identity::read(&dir.identity()).ok()??.name);
    let from_node = |node: &NodeDir| {
        node_config::read(&node.config()).ok()??;
        Some(node.name().rsplit_once('-')?.0.to_owned())
    };
    let name = from_object().or_else(from_identity);
    let name = name.or_else(|| nodes.iter().find_map(from_node));
    let name = name.ok_or_else(|| no_cluster(root))?;
    Ok((dir, name))
}

fn no_cluster(root: &Path) -> Error {
    let dir = root.to_owned();
    match documents::nested_clusters(root) {
        Ok(nested) if nested.len() > 1 => Error::SeveralClusters { dir, nested },
        _ => kv_local::Error::NoCluster { dir }.into(),
    }
}

fn open_dir(root: &Path) -> Result<Dir, Error> {
    Dir::open(root).map_err(|error| match error {
        kv_local::Error::Io { ref source, .. } if source.kind() == std::io::ErrorKind::NotFound => {
            no_cluster(root)
        }
        error => error.into(),
    })
}

/// Records in the status that no node is running. A failure is only logged, because the nodes have
/// stopped regardless.
pub(super) async fn record_stopped(dir: &Dir) {
    let record = async {
        let mut store = Store::open(dir.clone())?;
        if let Some(object) = store.get().cloned() {
            let after = dry_run(dir, &object, DryRun::WithoutOperator).await?;
            store.set_status(after)?;
        }
        Ok::<_, Error>(())
    };
    if let Err(error) = record.await {
        tracing::warn!(
            error = &error as &dyn std::error::Error,
            "all nodes are stopped, but the status could not be updated"
        );
    }
}

/// Computes the current status without changing anything.
pub(super) async fn dry_run(
    dir: &Dir,
    object: &KvCluster,
    dry_run: DryRun,
) -> Result<KvClusterStatus, Error> {
    let mut platform = LocalPlatform::reader(dir.clone());
    let mut dataplane = AdminClients::one_shot(tls::operator_paths(dir));
    let cluster = validate(object, Defaults::LOCAL)?;
    platform.set_desired(&cluster);
    let request = reconcile::Request {
        cluster: &cluster,
        object,
        operations: &operations::read(dir)?,
        rejected_spec: None,
        now: seconds(Timestamp::now()),
    };
    let mut status = reconcile::dry_run(&mut platform, &mut dataplane, &request, dry_run).await?;
    super::caches::add_endpoints(dir, object, &mut status)?;
    Ok(status)
}
