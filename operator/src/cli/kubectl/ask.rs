//! The commands.

use std::fmt::Write as _;
use std::path::Path;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;

use super::choose::{find, named};
use super::error::listed;
use super::observe::{ALL, ANY, observe, stored};
use super::reach::Server;
use super::{Error, Reach, operations};
use crate::cli::commands::operation::{self, Operation};
use crate::cli::commands::show::{self, Format};
use crate::cli::commands::split::{self, Where};
use crate::cli::commands::top::{self, Kind};
use crate::cli::commands::{Seen, manifest_file, plan};
use crate::crd::{KvCluster, KvClusterStatus, NodeState};
use crate::platform::kubernetes::{DEFAULTS, names};

/// In this time an operator that runs has written what became of a pod, and the kubelet has heard of a node that has just come up.
const NOTED_IN: SignedDuration = SignedDuration::from_secs(30);

/// The cluster that is meant.
async fn cluster(reach: &Reach, name: Option<&str>) -> Result<(Server, KvCluster), Error> {
    let name = named("clusters", [name, reach.cluster.as_deref()])?;
    let server = Server::find(reach)?;
    let object = find(&server, name).await?;
    Ok((server, object))
}

/// The `KvCluster` with its status, as the operator wrote it.
///
/// # Errors
/// There is no such cluster.
pub async fn status(reach: &Reach, name: Option<&str>, format: Format) -> Result<String, Error> {
    let (server, mut object) = cluster(reach, name).await?;
    // More than half of it, and nobody looks at it.
    object.metadata.managed_fields = None;
    let mut text = show::status(&object, format)?;
    if format != Format::Table {
        return Ok(text);
    }
    let (name, place) = (object.name_any(), &server.namespace);
    let command = |words: &str| format!("kubectl ringkv {words} -n {place} -c {name}");
    match operations::of(&object) {
        Ok(operations) => text.push_str(&operation::in_force(&operations, &object, command)),
        // Writing to a String does not fail.
        Err(error) => _ = writeln!(text, "{error}"),
    }
    let unnoted = unnoted(&server, &object).await;
    let unseen = unseen(&object).map(str::to_owned);
    for news in unnoted.into_iter().chain(unseen) {
        let _ = writeln!(text, "{news}");
    }
    Ok(text)
}

/// What pods tell that the operator should have written by now. Who can't look at them sees what it wrote.
pub(super) async fn unnoted(server: &Server, object: &KvCluster) -> Option<String> {
    let status = object.status.as_ref()?;
    let pods = stored::<Pod>(server, "pods", &object.name_any()).await;
    let pods = pods.ok()?;
    let names = unready(status, &pods, Timestamp::now());
    let are = if names.len() == 1 { "is" } else { "are" };
    (!names.is_empty()).then(|| {
        format!(
            "the operator has not noted that {} {are} not Ready: does it run?",
            listed(&names)
        )
    })
}

/// Nodes that serve by the status and whose pods are gone, or have not been Ready for longer than [`NOTED_IN`].
fn unready(status: &KvClusterStatus, pods: &[Pod], now: Timestamp) -> Vec<String> {
    use NodeState::{Draining, Joining, Up};
    let is_old =
        |since: Option<&Time>| since.is_some_and(|since| now.duration_since(since.0) > NOTED_IN);
    let is_away = |pod: &Pod| {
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
    let away = serving.filter(|node| {
        let name = names::pod(&node.name);
        let mut pods = pods.iter();
        pods.find(|pod| pod.metadata.name.as_ref() == Some(&name))
            .is_none_or(is_away)
    });
    away.map(|node| node.name.clone()).collect()
}

/// What the status can't tell of yet.
fn unseen(object: &KvCluster) -> Option<&'static str> {
    let Some(status) = &object.status else {
        return Some("no operator has looked at it yet: is one installed, and does it run?");
    };
    (status.observed_generation < object.metadata.generation)
        .then_some("the operator has not looked at the newest spec yet")
}

/// What applying that file would do.
///
/// # Errors
/// The file has mistakes, or nobody answers.
pub async fn plan(reach: &Reach, file: &Path, format: Format) -> Result<String, Error> {
    let text = manifest_file::read(file)?;
    let meta = manifest_file::parse(file, &text, None)?.metadata;
    let said = [reach.namespace.as_deref(), meta.namespace.as_deref()];
    let namespace = named("namespaces", said)?.map(str::to_owned);
    let reach = Reach {
        namespace,
        ..reach.clone()
    };
    let (server, old) = cluster(&reach, meta.name.as_deref()).await?;
    let object = manifest_file::parse(file, &text, Some(&old))?;
    let seen = observe(&server, &old, ALL).await?;
    let operations = operations::of(&old)?;
    Ok(plan::plan(&seen, &object, DEFAULTS, &operations, format)?)
}

/// Prints the load once, or in a terminal again and again until the program is ended.
///
/// # Errors
/// Nobody answers, or the output can't be written.
pub async fn top(
    reach: &Reach,
    name: Option<&str>,
    kind: Kind,
    limit: u32,
    format: Format,
) -> Result<(), Error> {
    let (server, object) = cluster(reach, name).await?;
    let seen = observe(&server, &object, ANY).await?;
    let again = async |seen: Option<Seen>| match seen {
        // Connections that break are made anew by themselves.
        Some(seen) => Ok(seen),
        None => observe(&server, &object, ANY).await,
    };
    top::top(seen, kind, limit, format, again).await
}

/// Asks for a split; answers what comes of it.
///
/// # Errors
/// Nobody answers, or the cluster refuses.
pub async fn split(reach: &Reach, place: Where) -> Result<String, Error> {
    let (server, object) = cluster(reach, None).await?;
    let mut seen = observe(&server, &object, ANY).await?;
    Ok(split::split(&mut seen, place).await?)
}

/// Notes an order; answers what will happen.
///
/// # Errors
/// There is no such cluster or node, or nobody answers that should know.
pub async fn operation(reach: &Reach, wanted: Operation) -> Result<String, Error> {
    let (server, object) = cluster(reach, None).await?;
    // Whether there is room for what a node gives away, the others say.
    let asked_max = match wanted {
        Operation::Drain(_) => ALL,
        _ => ANY,
    };
    let seen = observe(&server, &object, asked_max).await?;
    let before = operations::of(&object)?;
    let prepared = operation::operation(&seen, &object, DEFAULTS, &before, wanted)?;
    operations::write(&server, object, &prepared).await?;
    Ok(prepared.said)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crd::KvClusterSpec;

    #[test]
    fn a_status_says_what_it_can_not_know_yet() {
        let mut object = KvCluster::new("rides", KvClusterSpec::default());
        object.metadata.generation = Some(2);
        assert!(unseen(&object).is_some_and(|news| news.contains("no operator")));
        let status = |generation| KvClusterStatus {
            observed_generation: Some(generation),
            ..KvClusterStatus::default()
        };
        object.status = Some(status(1));
        assert!(unseen(&object).is_some_and(|news| news.contains("newest spec")));
        object.status = Some(status(2));
        assert_eq!(unseen(&object), None);
    }
}
