//! `restart`, `drain`, `replace` and `give-up`: orders that the operator carries out.

use std::collections::BTreeSet;

use kv_proto::admin::Node;
use kv_ring::NodeId;

use super::{Error, Seen};
use crate::crd::{KvCluster, NodeState, STATUS_NODES_MAX};
use crate::model::operations::OperationRequests;
use crate::model::validate::validate;
use crate::model::{Cluster, Defaults, Disk, NodeObject, Phase};
use crate::plan::{Plan, Step, plan};

/// What a person wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// All nodes, or this one, end and start again, one by one.
    Restart(Option<String>),
    /// This node is emptied and kept empty.
    Drain(String),
    /// It bears data again.
    Undrain(String),
    /// A new node takes its place.
    Replace(String),
    /// It stays after all.
    Unreplace(String),
    /// The cluster with this id is lost; a new one is made.
    Reinitialize(String),
}

/// How an order changes those in force.
type Change = Box<dyn Fn(&mut OperationRequests) + Send + Sync>;
/// What will happen, and what it takes.
type Meant = (String, Change);
/// Where all orders of a kind stand.
type Kind = fn(&mut OperationRequests) -> &mut BTreeSet<u64>;

/// An order that names what is there.
pub struct PreparedOperation {
    /// What will happen.
    pub said: String,
    /// Nodes and their incarnations, where somebody knows them.
    members: Option<Vec<(u64, u64)>>,
    change: Change,
}

impl PreparedOperation {
    /// Adds it to the orders in force, and drops those that have been carried out.
    pub fn apply(&self, operations: &mut OperationRequests) {
        if let Some(members) = &self.members {
            prune(operations, members);
        }
        (self.change)(operations);
    }
}

/// Finds out whom an order means, what it asks for, and what comes of it beside the spec and the `orders` in force.
///
/// # Errors
/// There is no such cluster or node, nobody answers that should know, or it can't be carried out.
pub fn operation(
    cluster: &Seen,
    object: &KvCluster,
    defaults: Defaults,
    operations: &OperationRequests,
    operation: Operation,
) -> Result<PreparedOperation, Error> {
    let (said, change): Meant = match operation {
        Operation::Restart(name) => {
            let nodes = match name {
                Some(name) => vec![cluster.node(&name)?.clone()],
                None => {
                    cluster.addresses()?;
                    cluster
                        .members()
                        .filter(|node| node.incarnation > 0)
                        .cloned()
                        .collect()
                }
            };
            let names: Vec<String> = nodes.iter().map(|node| node.name.clone()).collect();
            let said = format!("{} will be restarted, one by one", names.join(", "));
            let wanted: Vec<(u64, u64)> = nodes
                .iter()
                .map(|node| (node.id, node.incarnation))
                .collect();
            (
                said,
                Box::new(move |operations| operations.restart.extend(wanted.iter().copied())),
            )
        }
        Operation::Drain(name) => {
            let node = cluster.node(&name)?;
            let waits = waits(cluster, &validate(object, defaults)?, operations, node)?;
            let (id, said) = (
                node.id,
                format!(
                    "{} will be emptied and kept empty; `drain --undo` takes it back{waits}",
                    node.name
                ),
            );
            (
                said,
                Box::new(move |operations| _ = operations.drain.insert(id)),
            )
        }
        Operation::Undrain(name) => {
            let (node, spec) = (cluster.node(&name)?, validate(object, defaults)?);
            let said = format!("{} will bear data again", node.name);
            let kind: Kind = |operations| &mut operations.drain;
            undo(cluster, &spec, operations, node, ("drain", kind), said)?
        }
        Operation::Unreplace(name) => {
            let (node, spec) = (cluster.node(&name)?, validate(object, defaults)?);
            let said = format!("{} stays", node.name);
            let kind: Kind = |operations| &mut operations.replace;
            undo(cluster, &spec, operations, node, ("replace", kind), said)?
        }
        Operation::Replace(name) => {
            let node = cluster.node(&name)?;
            let (id, said) = (
                node.id,
                format!(
                    "a new node in zone {} will take the place of {}; `replace --undo` takes it back until that is given up",
                    node.zone, node.name
                ),
            );
            (
                said,
                Box::new(move |operations| _ = operations.replace.insert(id)),
            )
        }
        Operation::Reinitialize(cluster_id) => {
            let found = cluster
                .inventory
                .identity
                .as_ref()
                .map(|identity| identity.cluster_id.clone());
            if found.as_ref() != Some(&cluster_id) {
                return Err(Error::OtherIdentity {
                    wanted: cluster_id,
                    found: found.unwrap_or_default(),
                });
            }
            let left = cluster
                .inventory
                .nodes
                .values()
                .filter(|node| is_left(node));
            let nodes: Vec<String> = left.map(|node| node.name.clone()).collect();
            if !nodes.is_empty() {
                return Err(Error::NotLost { nodes });
            }
            let said = format!(
                "all data of cluster {cluster_id} are lost: a new cluster with a new id is made in its place"
            );
            // Its nodes have the ids of the old one's, which other orders name.
            let only = OperationRequests {
                reinitialize: Some(cluster_id),
                ..OperationRequests::default()
            };
            (
                said,
                Box::new(move |operations| operations.clone_from(&only)),
            )
        }
    };
    let is_known = cluster.view.cluster.is_some();
    let members = || cluster.members().map(|node| (node.id, node.incarnation));
    Ok(PreparedOperation {
        said,
        members: is_known.then(|| members().collect()),
        change,
    })
}

/// What emptying a node waits for, as the end of a sentence.
fn waits(
    cluster: &Seen,
    spec: &Cluster,
    operations: &OperationRequests,
    node: &Node,
) -> Result<String, Error> {
    let (mut before, mut after) = (operations.clone(), operations.clone());
    before.drain.remove(&node.id);
    after.drain.insert(node.id);
    let without = plan(&cluster.world(spec, &before));
    let with = plan(&cluster.world(spec, &after));
    let comes = |step: &Step| matches!(step, Step::Reserve { .. } | Step::Prepare { .. });
    if with.joining.is_empty()
        && !with.steps.iter().any(comes)
        && let Some(why) = needed(cluster, spec, &after, &with, node)
    {
        let name = node.name.clone();
        return Err(Error::Needed { name, why });
    }
    let new = with
        .waiting
        .iter()
        .filter(|&why| !without.waiting.contains(why));
    let new: Vec<&str> = new.map(String::as_str).collect();
    Ok(if new.is_empty() {
        String::new()
    } else {
        format!("; waits: {}", new.join("; "))
    })
}

/// Why the metadata leader will not let a node be emptied as long as nobody comes.
fn needed(
    cluster: &Seen,
    spec: &Cluster,
    operations: &OperationRequests,
    plan: &Plan,
    node: &Node,
) -> Option<String> {
    let holds_data = |other: &Node| !other.tokens.is_empty() && other.state != "Draining";
    let stays = |other: &&Node| {
        holds_data(other)
            && !operations.drain.contains(&other.id)
            && !plan.leaving.contains(&other.name)
    };
    let left: Vec<&Node> = cluster.members().filter(stays).collect();
    let known = cluster.view.cluster.as_ref()?;
    let copies = known.replication_factor.max(1);
    let copies = usize::try_from(copies).unwrap_or(usize::MAX);
    let mut zones: BTreeSet<&str> = left.iter().map(|other| other.zone.as_str()).collect();
    let is_of_its_own = zones.len() < copies && zones.insert(&node.zone);
    if !holds_data(node) {
        None
    } else if left.len() < copies {
        let left = left.len();
        Some(format!(
            "{copies} copies need as many nodes, {left} would be left"
        ))
    } else if is_of_its_own && !spec.leaves_zone(&known.nodes, node.id) {
        Some("copies would share a zone without it".to_owned())
    } else {
        None
    }
}

/// Takes an order back, which the command `what` gives. `said` is what comes of it, unless the node goes all the same.
fn undo(
    cluster: &Seen,
    spec: &Cluster,
    operations: &OperationRequests,
    node: &Node,
    (what, kind): (&'static str, Kind),
    said: String,
) -> Result<Meant, Error> {
    let (id, name) = (node.id, node.name.clone());
    let mut after = operations.clone();
    let was_requested = kind(&mut after).remove(&id);
    let plan = plan(&cluster.world(spec, &after));
    let said = match why_it_goes(node, &after, &plan) {
        None => said,
        Some(why) if was_requested => {
            format!("the order to {what} {name} is taken back, and it goes all the same: {why}")
        }
        Some(why) => return Err(Error::NotRequested { what, name, why }),
    };
    Ok((
        said,
        Box::new(move |operations| _ = kind(operations).remove(&id)),
    ))
}

/// Why a node gives its data away, if it does.
fn why_it_goes(node: &Node, operations: &OperationRequests, plan: &Plan) -> Option<&'static str> {
    if node.lost || plan.lost.contains(&NodeId(node.id)) {
        Some("it is given up, and another takes its place")
    } else if operations.replace.contains(&node.id) {
        Some("it is replaced by order, which `replace --undo` takes back")
    } else if plan.volume_deleted.contains(&NodeId(node.id)) {
        Some("its volume was deleted, and another takes its place")
    } else if plan.leaving.contains(&node.name) {
        Some(
            "the spec has no place for it beside the others (spec.nodes, spec.zones, spec.nodeGroups)",
        )
    } else if operations.drain.contains(&node.id) {
        Some("it is kept empty by order, which `drain --undo` takes back")
    } else {
        None
    }
}

/// The lasting orders in force, a line each, with the command that takes it back; `command` makes that of the words that differ.
#[must_use]
pub fn in_force(
    operations: &OperationRequests,
    object: &KvCluster,
    command: impl Fn(&str) -> String,
) -> String {
    let nodes = object
        .status
        .as_ref()
        .map_or(&[][..], |status| &status.nodes);
    // Orders stay where they are noted when their nodes are gone. A long list of nodes is cut.
    let is_there = |id: u64| match nodes.iter().find(|node| node.id == id) {
        Some(node) => node.state != NodeState::Removed,
        None => nodes.len() >= STATUS_NODES_MAX,
    };
    let cluster = object.metadata.name.as_deref().unwrap_or_default();
    let told = |ids: &BTreeSet<u64>, what: &str, is: &str| -> String {
        let ids = ids.iter().filter(|&&id| is_there(id));
        let line = |id: &u64| {
            let name = format!("{cluster}-{id}");
            let undo = command(&format!("{what} {name} --undo"));
            format!("ordered: {name} is {is}; `{undo}` takes that back\n")
        };
        ids.map(line).collect()
    };
    told(&operations.drain, "drain", "kept empty")
        + &told(&operations.replace, "replace", "replaced")
}

/// Whether a node may still have data. Said while there are some, that all are lost would hold once they are.
fn is_left(node: &NodeObject) -> bool {
    let is_down = matches!(node.phase, Phase::Absent | Phase::Starting);
    node.disk == Disk::Used || !is_down
}

/// Drops what has been carried out, and what is said of a cluster that was lost, as this one answers.
fn prune(operations: &mut OperationRequests, members: &[(u64, u64)]) {
    let is_member = |id: u64| members.iter().any(|&(member, _)| member == id);
    let still = |id: u64, until: u64| {
        members
            .iter()
            .any(|&(member, is)| member == id && is <= until)
    };
    operations.restart.retain(|&id, until| still(id, *until));
    operations.replace.retain(|&id| is_member(id));
    operations.drain.retain(|&id| is_member(id));
    operations.reinitialize = None;
}

#[cfg(test)]
mod tests {
    use super::super::seen::example::{four, object, silent};
    use super::*;
    use crate::crd::{KvClusterSpec, KvClusterStatus, NodeStatus};
    use crate::platform::local;

    fn of_nodes(nodes: i32) -> KvCluster {
        let spec = KvClusterSpec {
            nodes,
            ..KvClusterSpec::default()
        };
        KvCluster::new("rides", spec)
    }

    /// What comes of an order to four nodes while the spec asks for so many.
    fn prepared(
        nodes: i32,
        operations: &OperationRequests,
        wanted: Operation,
    ) -> Result<PreparedOperation, Error> {
        operation(
            &four(),
            &of_nodes(nodes),
            local::DEFAULTS,
            operations,
            wanted,
        )
    }

    fn said(nodes: i32, operations: &OperationRequests, wanted: Operation) -> String {
        let told = prepared(nodes, operations, wanted);
        told.map_or_else(|error| error.to_string(), |prepared| prepared.said)
    }

    #[test]
    fn nobody_is_told_to_be_drained_whose_copies_have_nowhere_to_go() {
        let drain = |operations: &OperationRequests, id| {
            said(4, operations, Operation::Drain(format!("rides-{id}")))
        };
        let none = OperationRequests::default();
        assert_eq!(
            drain(&none, 4),
            "rides-4 will be emptied and kept empty; `drain --undo` takes it back; waits: rides-4 will be drained once all partitions have \
             reported their state"
        );
        let alone = drain(&none, 2);
        assert!(alone.contains("copies would share a zone"), "{alone}");
        let fourth = OperationRequests {
            drain: [4].into(),
            ..OperationRequests::default()
        };
        let third = drain(&fourth, 1);
        assert!(
            third.contains("3 copies need as many nodes, 2 would be left"),
            "{third}"
        );
        assert!(drain(&fourth, 4).contains("; waits: "), "ordered again");
    }

    #[test]
    fn who_is_alone_in_its_zone_is_drained_while_others_are_where_the_spec_names_no_zones_any_more()
    {
        let mut seen = four();
        let known = seen.view.cluster.as_mut().expect("known");
        for node in known.nodes.iter_mut().filter(|node| node.zone == "a") {
            node.zone = "elsewhere".into();
            let object = seen.inventory.nodes.get_mut(&NodeId(node.id));
            object.expect("there").zone.clone_from(&node.zone);
        }
        let (rides, none) = (of_nodes(4), OperationRequests::default());
        let drain = Operation::Drain("rides-2".into());
        let told = operation(&seen, &rides, local::DEFAULTS, &none, drain);
        assert_eq!(told.err().map(|error| error.to_string()), None);
    }

    #[test]
    fn an_order_is_taken_back_or_else_it_is_told_why_the_node_goes() {
        let drained = OperationRequests {
            drain: [4].into(),
            ..OperationRequests::default()
        };
        let undrain = || Operation::Undrain("rides-4".into());
        assert_eq!(said(4, &drained, undrain()), "rides-4 will bear data again");
        let smaller = said(3, &drained, undrain());
        assert!(
            smaller.contains("is taken back, and it goes all the same: the spec has no place"),
            "{smaller}"
        );
        let never = prepared(3, &OperationRequests::default(), undrain()).err();
        let never = never.expect("it goes by the spec");
        assert_eq!(never.exit(), crate::exit::Exit::Usage);
        assert!(
            never
                .to_string()
                .contains("no order to drain rides-4: the spec"),
            "{never}"
        );

        let mut replaced = OperationRequests {
            replace: [2].into(),
            ..OperationRequests::default()
        };
        let other = said(4, &replaced, Operation::Undrain("rides-2".into()));
        assert!(other.contains("`replace --undo` takes back"), "{other}");
        let back = prepared(4, &replaced, Operation::Unreplace("rides-2".into()));
        let back = back.map_err(|error| error.to_string()).expect("in force");
        assert_eq!(back.said, "rides-2 stays");
        back.apply(&mut replaced);
        assert_eq!(replaced, OperationRequests::default());
    }

    #[test]
    fn lasting_orders_are_told_with_what_takes_them_back() {
        let mut object = of_nodes(4);
        let node = |id: u64| serde_json::json!({"id": id, "name": format!("rides-{id}"), "zone": "a", "state": "Up", "share": 0.2, "leaders": 1, "partitions": 1});
        let nodes =
            [1, 2, 4].map(|id| serde_json::from_value::<NodeStatus>(node(id)).expect("a node"));
        object.status = Some(KvClusterStatus {
            nodes: nodes.into(),
            ..KvClusterStatus::default()
        });
        let operations = OperationRequests {
            restart: [(1, 4)].into(),
            drain: [4].into(),
            // The third is gone.
            replace: [2, 3].into(),
            reinitialize: None,
        };
        assert_eq!(
            in_force(&operations, &object, |words| format!(
                "kubectl ringkv {words}"
            )),
            "ordered: rides-4 is kept empty; `kubectl ringkv drain rides-4 --undo` takes that back\n\
             ordered: rides-2 is replaced; `kubectl ringkv replace rides-2 --undo` takes that back\n"
        );
    }

    /// Gives up a cluster of one node that is like this.
    fn reinitialize(phase: Phase, disk: Disk) -> Result<PreparedOperation, Error> {
        let seen = silent([object(1, "a", phase, disk)]);
        let (rides, none) = (of_nodes(3), OperationRequests::default());
        let reinitialize = Operation::Reinitialize("c-1".into());
        operation(&seen, &rides, local::DEFAULTS, &none, reinitialize)
    }

    #[test]
    fn a_cluster_is_given_up_only_once_it_is_lost_and_with_it_all_other_orders() {
        for (phase, disk) in [
            (Phase::Absent, Disk::Used),
            (Phase::Running, Disk::Empty),
            (Phase::Unknown, Disk::Empty),
        ] {
            let refused = reinitialize(phase, disk).err();
            assert!(
                matches!(&refused, Some(Error::NotLost { nodes }) if *nodes == ["rides-1"]),
                "{phase:?} {disk:?} {refused:?}"
            );
        }
        let lost = reinitialize(Phase::Absent, Disk::Empty).map_err(|error| error.to_string());
        let mut operations = OperationRequests {
            restart: [(1, 4)].into(),
            replace: [2].into(),
            drain: [3].into(),
            reinitialize: None,
        };
        lost.expect("its disk is empty").apply(&mut operations);
        let only = OperationRequests {
            reinitialize: Some("c-1".into()),
            ..OperationRequests::default()
        };
        assert_eq!(operations, only);
    }

    #[test]
    fn orders_that_are_carried_out_are_dropped() {
        let mut operations = OperationRequests {
            restart: [(1, 4), (2, 4), (9, 1)].into(),
            replace: [1, 9].into(),
            drain: [2, 9].into(),
            reinitialize: Some("an earlier one".into()),
        };
        prune(&mut operations, &[(1, 4), (2, 5)]);
        let left = OperationRequests {
            restart: [(1, 4)].into(),
            replace: [1].into(),
            drain: [2].into(),
            reinitialize: None,
        };
        assert_eq!(operations, left);
    }
}
