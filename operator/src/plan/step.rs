//! The result of the planner: the steps to take, and the reasons why others must wait.

use std::collections::BTreeSet;

use kv_proto::admin::Settings;
use kv_ring::NodeId;

use super::tokens::RingChange;
use crate::model::{Certify, DesiredMember};

/// One thing to do.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Keep the cluster's identity outside of the nodes, for ever.
    KeepIdentity {
        /// The id chosen for it.
        cluster_id: String,
    },
    /// Put aside what is left of a lost cluster and keep a new identity in its place.
    Reinitialize {
        /// The identity that is given up.
        old_id: String,
        /// The new one.
        cluster_id: String,
    },
    /// Make what the nodes need to start: addresses, certificates, configuration, disks.
    Prepare {
        /// The cluster that they belong to.
        cluster_id: String,
        /// The nodes.
        members: Vec<DesiredMember>,
    },
    /// Start a node's process, and note what it was started with.
    Start {
        /// The node.
        id: NodeId,
        /// Its group's revision.
        revision: String,
    },
    /// Note that from now on nodes may hold data under the identity.
    MarkFormed {
        /// The nodes that the cluster is made of.
        founders: BTreeSet<NodeId>,
    },
    /// Make the cluster, by the one call on this node.
    Bootstrap {
        /// The node with the lowest id.
        on: NodeId,
    },
    /// Set what holds for the whole cluster.
    Configure(Settings),
    /// Reserve a node id under this name.
    Reserve {
        /// Name of the object to come.
        name: String,
    },
    /// Tell the metadata where a node is.
    Describe {
        /// The node.
        id: NodeId,
        /// What it bears.
        weight: u32,
    },
    /// Change tokens.
    ChangeRing(RingChange),
    /// Drain a node, or take that back.
    Drain {
        /// The node.
        id: NodeId,
        /// Take it back.
        undo: bool,
        /// It is gone for good.
        lost: bool,
    },
    /// Mark an empty node as removed.
    Remove(NodeId),
    /// End the process of a removed node.
    Stop(NodeId),
    /// Put aside or delete what is left of a removed node.
    Forget {
        /// The node.
        id: NodeId,
        /// Delete it.
        deletes_disk: bool,
    },
    /// Ask for the permit, and if it is given end the process, to be started again.
    Restart {
        /// The node.
        id: NodeId,
        /// As which it runs now.
        incarnation: u64,
        /// As what it starts again.
        revision: String,
    },
    /// Give the permit back of a node that has left.
    ReturnPermit {
        /// Who had it.
        id: NodeId,
        /// As which.
        incarnation: u64,
    },
    /// Use the formats of this version.
    RaiseVersion(u32),
    /// Renew certificates or turn the CA.
    Certify(Certify),
}

/// Why nothing may be done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocked {
    /// The identity says that there was a cluster, and no disk holds anything of it.
    DataLost {
        /// The identity.
        cluster_id: String,
    },
    /// Disks hold data, but nothing says of which cluster.
    IdentityMissing,
    /// Disks of an earlier cluster of this name were kept, and nobody has said whether they are this one's.
    Orphaned {
        /// The earlier cluster.
        cluster_id: String,
    },
}

/// What is being done, the most telling first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Activity {
    /// Nodes that are gone, or that a person wants away, are replaced.
    Replacing,
    /// Nodes come or go.
    Scaling,
    /// Nodes are restarted.
    Restarting,
    /// Settings or weights are brought to the nodes.
    Configuring,
    /// Certificates are renewed, or the CA is turned.
    Certificates,
    /// A newer version soaks.
    Upgrading,
    /// Replicas are on their way.
    Rebalancing,
    /// Nothing, until a maintenance window opens.
    OutsideWindow,
}

/// What to do now, and what stands in the way.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Plan {
    /// In order.
    pub steps: Vec<Step>,
    /// If set, there are no steps.
    pub blocked: Option<Blocked>,
    /// Nodes that are not started, since their disks are empty though the cluster counts on them.
    pub identity_lost: Vec<NodeId>,
    /// Nodes that are gone for good.
    pub lost: Vec<NodeId>,
    /// Nodes that were given up and without which partitions have no quorum: whichever comes back is taken.
    pub missed: Vec<NodeId>,
    /// Nodes that are replaced while they serve, since their disks would not outlive their processes.
    pub doomed: Vec<NodeId>,
    /// What is being done.
    pub activity: Option<Activity>,
    /// Names of nodes that come.
    pub joining: Vec<String>,
    /// Names of nodes that go.
    pub leaving: Vec<String>,
    /// What a step that can't be taken waits for.
    pub waiting: Vec<String>,
    /// Whether a node is not drained since others have no room, or have not said how much; who is among `waiting`.
    pub lacks_room: bool,
    /// Whether something is held back until a maintenance window opens; what and until when is among `waiting`.
    pub is_outside_window: bool,
    /// A version that all nodes can write and that is not used yet.
    pub newer_version: Option<u32>,
    /// How far certificates are on their way, in words; none while nothing is done about them.
    pub certificates: Option<&'static str>,
    /// Why the CA that is offered can't be used.
    pub ca_refused: Option<String>,
}

impl Plan {
    /// Whether its steps are only those that are tried again and again while something else is waited for: starts of what is down, and
    /// certificates put before nodes that don't say what they have, unless these are the very thing that is being done.
    #[must_use]
    pub fn only_tries_again(&self) -> bool {
        self.steps.iter().all(|step| match step {
            Step::Start { .. } => true,
            Step::Certify(Certify::Give(_)) => self.activity != Some(Activity::Certificates),
            _ => false,
        })
    }
}
