//! The state of a cluster as its platform observes it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use kv_ring::NodeId;

use super::tls::Trust;
use crate::crd::condition::Reason;
use crate::model::Resources;

/// The exit status of a `kv-node` whose disk was damaged: its identity is retired and never comes back (`node/DESIGN.md`).
pub const RETIRED_STATUS: i32 = 65;

/// Whether a node's process is there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Certainly not.
    Absent,
    /// Being brought up by the platform.
    Starting,
    /// Alive; whether it serves is for the node to say.
    Running,
    /// Told to end.
    Terminating,
    /// Can't be told.
    Unknown,
}

/// What a node's disk holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disk {
    /// Nothing at all.
    Empty,
    /// Something, perhaps data.
    Used,
    /// Can't be told.
    Unknown,
}

/// `host:port` of each of a node's services.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses {
    /// The DynamoDB API.
    pub dynamo: String,
    /// Client gRPC.
    pub kv: String,
    /// Peers and admin.
    pub peer: String,
}

/// What keeps a node from running.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Trouble {
    /// [`Reason::NodesDown`] or [`Reason::CannotStart`].
    pub reason: Reason,
    /// For people: what is the case and what to do.
    pub message: String,
}

/// A node as the platform sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeObject {
    /// Its id.
    pub id: NodeId,
    /// `<cluster>-<id>`.
    pub name: String,
    /// Its zone.
    pub zone: String,
    /// Name of its group.
    pub group: String,
    /// What its process was last started with; none if nobody noted it.
    pub started_revision: Option<String>,
    /// The machine that it runs on.
    pub host: String,
    /// Where it listens.
    pub addresses: Addresses,
    /// Whether its process is there.
    pub phase: Phase,
    /// What its disk holds.
    pub disk: Disk,
    /// Its process, where the platform has one to name.
    pub pid: Option<u32>,
    /// For how long its process has run, where that is known.
    pub runs_for: Option<Duration>,
    /// Why it isn't running, if there is more to say.
    pub trouble: Option<Trouble>,
    /// Whether its process ended last with [`RETIRED_STATUS`].
    pub is_retired: bool,
}

/// The identity of a cluster, kept outside of its nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterIdentity {
    /// Never changes.
    pub cluster_id: String,
    /// Set before the one `Bootstrap` call: from then on nodes may hold data.
    pub is_formed: bool,
    /// The nodes that the cluster is made of, kept with the mark; who was prepared but isn't among them holds nothing of it.
    pub founders: BTreeSet<NodeId>,
}

/// All that the platform has of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// Its identity, if it has been chosen.
    pub identity: Option<ClusterIdentity>,
    /// Its nodes.
    pub nodes: BTreeMap<NodeId, NodeObject>,
    /// The id of an earlier cluster of this name whose disks were kept. Nobody has said that they are this one's.
    pub orphaned: Option<String>,
    /// What is to be known of its CAs, once it has any.
    pub trust: Option<Trust>,
    /// Nodes that could not be made or started when that was tried last, or never found a place to run, and can't be until somebody changes something.
    pub refused: BTreeSet<NodeId>,
    /// Nodes whose disks somebody has deleted: they go for good with the end of their processes, or are gone.
    pub doomed: BTreeSet<NodeId>,
    /// Nodes that run another image than they would be started with now.
    pub other_image: BTreeSet<NodeId>,
    /// The supporting resources, on a platform that has them.
    pub resources: Option<Resources>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_of_a_retired_node_is_the_one_that_nodes_have() {
        let design = include_str!("../../../node/DESIGN.md");
        let row = format!("| {RETIRED_STATUS} | ");
        let row = design.lines().find(|line| line.starts_with(&row));
        assert!(row.expect("a row").contains("this identity is retired"));
    }
}
