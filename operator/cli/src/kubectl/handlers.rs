//! The implementations of the plugin's commands.

use std::fmt::Write as _;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use kv_crd::{KvCluster, KvClusterStatus, NodeState};
use kv_operator_core::metrics::Metrics;
use kv_operator_core::platform::kubernetes::api::Reader;
use kv_operator_core::platform::kubernetes::{self, DEFAULTS, names};

use super::error::format_names;
use super::observe::{ALL, ANY, identity, list_owned, observe};
use super::select::{find, unique_name};
use super::server::Server;
use super::{Error, Options, operations};
use crate::commands::operation::{self, Operation};
use crate::commands::show::{self, Format};
use crate::commands::top::{self, Kind};
use crate::commands::{
    self, NodeRequest, ObservedCluster, backup, manifest_file, plan, regions, salvage,
};

/// The time within which a running operator records a pod's change in the status, and the kubelet
/// notices that a node has become ready.
const STATUS_LAG_MAX: SignedDuration = SignedDuration::from_secs(30);

/// Connects to the API server and fetches the selected cluster.
pub(super) async fn cluster(
    options: &Options,
    name: Option<&str>,
) -> Result<(Server, KvCluster), Error> {
    let name = unique_name("clusters", [name, options.cluster.as_deref()])?;
    let server = Server::find(options)?;
    let object = find(&server, name).await?;
    Ok((server, object))
}

/// Formats the `KvCluster` with the status that the operator wrote.
///
/// # Errors
/// Fails if the cluster cannot be fetched.
pub async fn status(
    options: &Options,
    name: Option<&str>,
    format: Format,
) -> Result<String, Error> {
    let (server, mut object) = cluster(options, name).await?;
    // The managed fields make up more than half of the object, and are of no interest here.
    object.metadata.managed_fields = None;
    let mut text = show::status(&object, format)?;
    if format != Format::Table {
        return Ok(text);
    }
    let (name, namespace) = (object.name_any(), &server.namespace);
    let command = |arguments: &str| format!("kubectl ringkv {arguments} -n {namespace} -c {name}");
    match operations::read(&object) {
        Ok(operations) => text.push_str(&operation::describe_active(&operations, &object, command)),
        // Writing to a String does not fail.
        Err(error) => _ = writeln!(text, "{error}"),
    }
    let stale = stale_status_warning(&server, &object).await;
    let outdated = generation_warning(&object).map(str::to_owned);
    for warning in stale.into_iter().chain(outdated) {
        let _ = writeln!(text, "{warning}");
    }
    Ok(text)
}

/// Returns a warning if the status misses pod changes that the operator should have recorded by
/// now. Returns `None` if the pods cannot be listed.
pub(super) async fn stale_status_warning(server: &Server, object: &KvCluster) -> Option<String> {
    let status = object.status.as_ref()?;
    let pods = list_owned::<Pod>(server, "pods", &object.name_any()).await;
    let pods = pods.ok()?;
    let names = unready(status, &pods, Timestamp::now());
    let are = if names.len() == 1 { "is" } else { "are" };
    (!names.is_empty()).then(|| {
        format!(
            "warning: the status is stale, because {} {are} not Ready; check that the operator is running",
            format_names(&names)
        )
    })
}

/// Returns the nodes that the status shows as serving, but whose pods are missing or have been
/// unready for longer than [`STATUS_LAG_MAX`].
fn unready(status: &KvClusterStatus, pods: &[Pod], now: Timestamp) -> Vec<String> {
    use NodeState::{Draining, Joining, Up};
    let is_old = |since: Option<&Time>| {
        since.is_some_and(|since| now.duration_since(since.0) > STATUS_LAG_MAX)
    };
    let is_unready = |pod: &Pod| {
        let conditions = pod
            .status
            .as_ref()
            .and_then(|status| status.conditions.as_ref());
        let mut conditions = conditions.into_iter().flatten();
        match conditions.find(|condition| condition.type_ == "Ready") {
            Some(ready) => ready.status != "True" && is_old(ready.last_transition_time.as_ref()),
            None => is_old(pod.metadata.creation_timestamp.as_ref()),
        }
    };
    let serving = status
        .nodes
        .iter()
        .filter(|node| matches!(node.state, Up | Joining | Draining));
    let stale = serving.filter(|node| {
        let name = names::pod(&node.name);
        let mut pods = pods.iter();
        pods.find(|pod| pod.metadata.name.as_ref() == Some(&name))
            .is_none_or(is_unready)
    });
    stale.map(|node| node.name.clone()).collect()
}

/// Returns a warning if the status does not reflect the current spec.
pub(super) fn generation_warning(object: &KvCluster) -> Option<&'static str> {
    let is_observed =
        |status: &&KvClusterStatus| status.observed_generation != Some(kv_crd::kstatus::UNOBSERVED);
    let Some(status) = object.status.as_ref().filter(is_observed) else {
        return Some(
            "warning: no operator has reconciled this cluster yet; check that the operator is installed and running",
        );
    };
    (status.observed_generation < object.metadata.generation)
        .then_some("warning: the operator has not reconciled the latest spec yet")
}

/// Previews the effect of applying the manifest in `file`.
///
/// # Errors
/// Fails if the manifest is invalid or no node responds.
pub async fn plan(options: &Options, file: &Path, format: Format) -> Result<String, Error> {
    let text = manifest_file::read(file)?;
    let meta = manifest_file::parse(file, &text, None)?.metadata;
    let namespaces = [options.namespace.as_deref(), meta.namespace.as_deref()];
    let namespace = unique_name("namespaces", namespaces)?.map(str::to_owned);
    let options = Options {
        namespace,
        ..options.clone()
    };
    let (server, old) = cluster(&options, meta.name.as_deref()).await?;
    let object = manifest_file::parse(file, &text, Some(&old))?;
    // The observation compares the volumes with the new storage class.
    let mut compared = old.clone();
    let class = { object.spec.storage.as_ref() }.and_then(|it| it.class_name.clone());
    compared.spec.storage.get_or_insert_default().class_name = class;
    let observed = observe(&server, &compared, ALL).await?;
    let operations = operations::read(&old)?;
    Ok(plan::plan(
        &observed,
        &object,
        DEFAULTS,
        &operations,
        format,
    )?)
}

/// Prints the load once, or continuously in a terminal.
///
/// # Errors
/// Fails if no node responds or the output cannot be written.
pub async fn top(
    options: &Options,
    name: Option<&str>,
    kind: Kind,
    limit: u32,
    format: Format,
) -> Result<(), Error> {
    let (server, object) = cluster(options, name).await?;
    let observed = observe(&server, &object, ANY).await?;
    let refresh = async |observed: Option<ObservedCluster>| match observed {
        // The clients reconnect automatically, so the observation can be reused.
        Some(observed) => Ok(observed),
        None => observe(&server, &object, ANY).await,
    };
    top::top(observed, kind, limit, format, refresh).await
}

/// Turns the remaining volumes into a backup, and returns the report.
///
/// # Errors
/// Fails if a pod cannot run or no backup was written.
pub async fn salvage(options: &Options, request: salvage::Salvage) -> Result<String, Error> {
    let (server, object) = cluster(options, None).await?;
    super::salvage::salvage(&server, &object, request).await
}

/// Runs a command that the nodes carry out, and returns the text to print.
///
/// # Errors
/// Fails if no node responds, or the command is rejected or fails.
pub async fn request(options: &Options, request: NodeRequest) -> Result<String, Error> {
    let (server, object) = cluster(options, None).await?;
    let mut observed = observe(&server, &object, ANY).await?;
    Ok(request.run(&mut observed, &object).await?)
}

/// Formats the Secret that other regions need. The nodes need not be running.
///
/// # Errors
/// Fails if the cluster has no region or no identity.
pub async fn export(options: &Options, name: Option<String>) -> Result<String, Error> {
    let (server, object) = cluster(options, None).await?;
    let region = regions::own_region(&object)?;
    let export = identity(&server, &object).await?.export(region);
    Ok(regions::export(&export, name)?)
}

/// Runs a `backup` or `restore` command, and returns the text to print. It reads Secrets with the
/// user's own permissions.
///
/// # Errors
/// Fails if a Secret is unusable, no node responds, or the work is rejected or fails.
pub async fn backup(options: &Options, request: backup::Request) -> Result<String, Error> {
    let (server, object) = cluster(options, None).await?;
    let mut resolved = None;
    if let Some(location) = request.location() {
        let reader = Reader::new(server.client.clone(), &server.namespace, Metrics::default());
        let secrets = kubernetes::backup::secrets(&reader, &location).await?;
        let location = secrets.resolve(&location);
        resolved = Some(location.map_err(|error| commands::Error::Secret(error.to_string()))?);
    }
    let mut observed = observe(&server, &object, ANY).await?;
    Ok(backup::run(&mut observed, request, resolved).await?)
}

/// Records an operation request, and returns the message to print.
///
/// # Errors
/// Fails if the cluster or node does not exist, or no node responds.
pub async fn operation(options: &Options, requested: Operation) -> Result<String, Error> {
    let (server, object) = cluster(options, None).await?;
    // A drain depends on the free space of all other nodes.
    let nodes_max = match requested {
        Operation::Drain(_) => ALL,
        _ => ANY,
    };
    let observed = observe(&server, &object, nodes_max).await?;
    let before = operations::read(&object)?;
    let prepared = operation::operation(&observed, &object, DEFAULTS, &before, requested)?;
    operations::write(&server, object, &prepared).await?;
    Ok(prepared.message)
}

#[cfg(test)]
mod tests {
    use kv_crd::KvClusterSpec;

    use super::*;

    #[test]
    fn warns_until_the_current_generation_is_reconciled() {
        let mut object = KvCluster::new("rides", KvClusterSpec::default());
        object.metadata.generation = Some(2);
        assert!(generation_warning(&object).is_some_and(|warning| warning.contains("no operator")));
        let status = |generation| KvClusterStatus {
            observed_generation: Some(generation),
            ..KvClusterStatus::default()
        };
        object.status = Some(status(1));
        assert!(generation_warning(&object).is_some_and(|warning| warning.contains("latest spec")));
        object.status = Some(status(2));
        assert_eq!(generation_warning(&object), None);
    }
}
