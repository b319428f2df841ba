//! `restart`, `drain`, `replace` and `give-up`: orders that the operator carries out.

use std::collections::BTreeSet;

use kv_proto::admin::Node;
use kv_ring::NodeId;

use super::{Error, Seen};
use crate::crd::{KvCluster, NodeState, STATUS_NODES_MAX};
use crate::model::orders::Orders;
use crate::model::validate::validate;
use crate::model::{Cluster, Defaults, Disk, NodeObject, Presence};
use crate::plan::{Plan, Step, plan};

/// What a person wants.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Order {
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
    GiveUp(String),
}

/// How an order changes those in force.
type Change = Box<dyn Fn(&mut Orders) + Send + Sync>;
/// What will happen, and what it takes.
type Meant = (String, Change);
/// Where all orders of a kind stand.
type Kind = fn(&mut Orders) -> &mut BTreeSet<u64>;

/// An order that names what is there.
pub struct Ordered {
    /// What will happen.
    pub said: String,
    /// Nodes and their incarnations, where somebody knows them.
    members: Option<Vec<(u64, u64)>>,
    change: Change,
}

impl Ordered {
    /// Adds it to the orders in force, and drops those that have been carried out.
    pub fn apply(&self, orders: &mut Orders) {
        if let Some(members) = &self.members {
            prune(orders, members);
        }
        (self.change)(orders);
    }
}

/// Finds out whom an order means, what it asks for, and what comes of it beside the spec and the `orders` in force.
///
/// # Errors
/// There is no such cluster or node, nobody answers that should know, or it can't be carried out.
pub fn order(
    cluster: &Seen,
    object: &KvCluster,
    defaults: Defaults,
    orders: &Orders,
    order: Order,
) -> Result<Ordered, Error> {
    let (said, change): Meant = match order {
        Order::Restart(name) => {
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
                Box::new(move |orders| orders.restart.extend(wanted.iter().copied())),
            )
        }
        Order::Drain(name) => {
            let node = cluster.node(&name)?;
            let waits = waits(cluster, &validate(object, defaults)?, orders, node)?;
            let (id, said) = (
                node.id,
                format!(
                    "{} will be emptied and kept empty; `drain --undo` takes it back{waits}",
                    node.name
                ),
            );
            (said, Box::new(move |orders| _ = orders.drain.insert(id)))
        }
        Order::Undrain(name) => {
            let (node, spec) = (cluster.node(&name)?, validate(object, defaults)?);
            let said = format!("{} will bear data again", node.name);
            let kind: Kind = |orders| &mut orders.drain;
            undo(cluster, &spec, orders, node, ("drain", kind), said)?
        }
        Order::Unreplace(name) => {
            let (node, spec) = (cluster.node(&name)?, validate(object, defaults)?);
            let said = format!("{} stays", node.name);
            let kind: Kind = |orders| &mut orders.replace;
            undo(cluster, &spec, orders, node, ("replace", kind), said)?
        }
        Order::Replace(name) => {
            let node = cluster.node(&name)?;
            let (id, said) = (
                node.id,
                format!(
                    "a new node in zone {} will take the place of {}; `replace --undo` takes it back until that is given up",
                    node.zone, node.name
                ),
            );
            (said, Box::new(move |orders| _ = orders.replace.insert(id)))
        }
        Order::GiveUp(cluster_id) => {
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
            let only = Orders {
                give_up: Some(cluster_id),
                ..Orders::default()
            };
            (said, Box::new(move |orders| orders.clone_from(&only)))
        }
    };
    let is_known = cluster.view.cluster.is_some();
    let members = || cluster.members().map(|node| (node.id, node.incarnation));
    Ok(Ordered {
        said,
        members: is_known.then(|| members().collect()),
        change,
    })
}

/// What emptying a node waits for, as the end of a sentence.
fn waits(cluster: &Seen, spec: &Cluster, orders: &Orders, node: &Node) -> Result<String, Error> {
    let (mut before, mut after) = (orders.clone(), orders.clone());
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
    orders: &Orders,
    plan: &Plan,
    node: &Node,
) -> Option<String> {
    let bears = |other: &Node| !other.tokens.is_empty() && other.state != "Draining";
    let stays = |other: &&Node| {
        bears(other) && !orders.drain.contains(&other.id) && !plan.leaving.contains(&other.name)
    };
    let left: Vec<&Node> = cluster.members().filter(stays).collect();
    let known = cluster.view.cluster.as_ref()?;
    let copies = known.replication_factor.max(1);
    let copies = usize::try_from(copies).unwrap_or(usize::MAX);
    let mut zones: BTreeSet<&str> = left.iter().map(|other| other.zone.as_str()).collect();
    let is_of_its_own = zones.len() < copies && zones.insert(&node.zone);
    if !bears(node) {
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
    orders: &Orders,
    node: &Node,
    (what, kind): (&'static str, Kind),
    said: String,
) -> Result<Meant, Error> {
    let (id, name) = (node.id, node.name.clone());
    let mut after = orders.clone();
    let was_ordered = kind(&mut after).remove(&id);
    let plan = plan(&cluster.world(spec, &after));
    let said = match why_it_goes(node, &after, &plan) {
        None => said,
        Some(why) if was_ordered => {
            format!("the order to {what} {name} is taken back, and it goes all the same: {why}")
        }
        Some(why) => return Err(Error::NotOrdered { what, name, why }),
    };
    Ok((said, Box::new(move |orders| _ = kind(orders).remove(&id))))
}

/// Why a node gives its data away, if it does.
fn why_it_goes(node: &Node, orders: &Orders, plan: &Plan) -> Option<&'static str> {
    if node.lost || plan.lost.contains(&NodeId(node.id)) {
        Some("it is given up, and another takes its place")
    } else if orders.replace.contains(&node.id) {
        Some("it is replaced by order, which `replace --undo` takes back")
    } else if plan.doomed.contains(&NodeId(node.id)) {
        Some("its volume was deleted, and another takes its place")
    } else if plan.leaving.contains(&node.name) {
        Some(
            "the spec has no place for it beside the others (spec.nodes, spec.zones, spec.nodeGroups)",
        )
    } else if orders.drain.contains(&node.id) {
        Some("it is kept empty by order, which `drain --undo` takes back")
    } else {
        None
    }
}

/// The lasting orders in force, a line each, with the command that takes it back; `command` makes that of the words that differ.
#[must_use]
pub fn in_force(orders: &Orders, object: &KvCluster, command: impl Fn(&str) -> String) -> String {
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
    told(&orders.drain, "drain", "kept empty") + &told(&orders.replace, "replace", "replaced")
}

/// Whether a node may still have data. Said while there are some, that all are lost would hold once they are.
fn is_left(node: &NodeObject) -> bool {
    let is_down = matches!(node.presence, Presence::Absent | Presence::Starting);
    node.disk == Disk::Used || !is_down
}

/// Drops what has been carried out, and what is said of a cluster that was lost, as this one answers.
fn prune(orders: &mut Orders, members: &[(u64, u64)]) {
    let is_member = |id: u64| members.iter().any(|&(member, _)| member == id);
    let still = |id: u64, until: u64| {
        members
            .iter()
            .any(|&(member, is)| member == id && is <= until)
    };
    orders.restart.retain(|&id, until| still(id, *until));
    orders.replace.retain(|&id| is_member(id));
    orders.drain.retain(|&id| is_member(id));
    orders.give_up = None;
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
    fn ordered(nodes: i32, orders: &Orders, wanted: Order) -> Result<Ordered, Error> {
        order(&four(), &of_nodes(nodes), local::DEFAULTS, orders, wanted)
    }

    fn said(nodes: i32, orders: &Orders, wanted: Order) -> String {
        let told = ordered(nodes, orders, wanted);
        told.map_or_else(|error| error.to_string(), |ordered| ordered.said)
    }

    #[test]
    fn nobody_is_told_to_be_drained_whose_copies_have_nowhere_to_go() {
        let drain = |orders: &Orders, id| said(4, orders, Order::Drain(format!("rides-{id}")));
        let none = Orders::default();
        assert_eq!(
            drain(&none, 4),
            "rides-4 will be emptied and kept empty; `drain --undo` takes it back; waits: rides-4 is drained once all partitions have \
             told how they are"
        );
        let alone = drain(&none, 2);
        assert!(alone.contains("copies would share a zone"), "{alone}");
        let fourth = Orders {
            drain: [4].into(),
            ..Orders::default()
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
        let (rides, none) = (of_nodes(4), Orders::default());
        let drain = Order::Drain("rides-2".into());
        let told = order(&seen, &rides, local::DEFAULTS, &none, drain);
        assert_eq!(told.err().map(|error| error.to_string()), None);
    }

    #[test]
    fn an_order_is_taken_back_or_else_it_is_told_why_the_node_goes() {
        let drained = Orders {
            drain: [4].into(),
            ..Orders::default()
        };
        let undrain = || Order::Undrain("rides-4".into());
        assert_eq!(said(4, &drained, undrain()), "rides-4 will bear data again");
        let smaller = said(3, &drained, undrain());
        assert!(
            smaller.contains("is taken back, and it goes all the same: the spec has no place"),
            "{smaller}"
        );
        let never = ordered(3, &Orders::default(), undrain()).err();
        let never = never.expect("it goes by the spec");
        assert_eq!(never.exit(), crate::exit::Exit::Usage);
        assert!(
            never
                .to_string()
                .contains("no order to drain rides-4: the spec"),
            "{never}"
        );

        let mut replaced = Orders {
            replace: [2].into(),
            ..Orders::default()
        };
        let other = said(4, &replaced, Order::Undrain("rides-2".into()));
        assert!(other.contains("`replace --undo` takes back"), "{other}");
        let back = ordered(4, &replaced, Order::Unreplace("rides-2".into()));
        let back = back.map_err(|error| error.to_string()).expect("in force");
        assert_eq!(back.said, "rides-2 stays");
        back.apply(&mut replaced);
        assert_eq!(replaced, Orders::default());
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
        let orders = Orders {
            restart: [(1, 4)].into(),
            drain: [4].into(),
            // The third is gone.
            replace: [2, 3].into(),
            give_up: None,
        };
        assert_eq!(
            in_force(&orders, &object, |words| format!("kubectl ringkv {words}")),
            "ordered: rides-4 is kept empty; `kubectl ringkv drain rides-4 --undo` takes that back\n\
             ordered: rides-2 is replaced; `kubectl ringkv replace rides-2 --undo` takes that back\n"
        );
    }

    /// Gives up a cluster of one node that is like this.
    fn give_up(presence: Presence, disk: Disk) -> Result<Ordered, Error> {
        let seen = silent([object(1, "a", presence, disk)]);
        let (rides, none) = (of_nodes(3), Orders::default());
        let give_up = Order::GiveUp("c-1".into());
        order(&seen, &rides, local::DEFAULTS, &none, give_up)
    }

    #[test]
    fn a_cluster_is_given_up_only_once_it_is_lost_and_with_it_all_other_orders() {
        for (presence, disk) in [
            (Presence::Absent, Disk::Used),
            (Presence::Running, Disk::Empty),
            (Presence::Unknown, Disk::Empty),
        ] {
            let refused = give_up(presence, disk).err();
            assert!(
                matches!(&refused, Some(Error::NotLost { nodes }) if *nodes == ["rides-1"]),
                "{presence:?} {disk:?} {refused:?}"
            );
        }
        let lost = give_up(Presence::Absent, Disk::Empty).map_err(|error| error.to_string());
        let mut orders = Orders {
            restart: [(1, 4)].into(),
            replace: [2].into(),
            drain: [3].into(),
            give_up: None,
        };
        lost.expect("its disk is empty").apply(&mut orders);
        let only = Orders {
            give_up: Some("c-1".into()),
            ..Orders::default()
        };
        assert_eq!(orders, only);
    }

    #[test]
    fn orders_that_are_carried_out_are_dropped() {
        let mut orders = Orders {
            restart: [(1, 4), (2, 4), (9, 1)].into(),
            replace: [1, 9].into(),
            drain: [2, 9].into(),
            give_up: Some("an earlier one".into()),
        };
        prune(&mut orders, &[(1, 4), (2, 5)]);
        let left = Orders {
            restart: [(1, 4)].into(),
            replace: [1].into(),
            drain: [2].into(),
            give_up: None,
        };
        assert_eq!(orders, left);
    }
}
