//! The changes that a platform makes to nodes, to the cluster's identity and to certificates.

use std::collections::BTreeSet;

use kv_ring::NodeId;

use super::DesiredMember;

/// One thing that a platform can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Keep an identity, on stable storage before this returns. Refused if there is another one.
    KeepIdentity {
        /// The id.
        cluster_id: String,
    },
    /// Make what these nodes need to start, and keep what is there already.
    Prepare {
        /// The cluster that they belong to.
        cluster_id: String,
        /// The nodes.
        members: Vec<DesiredMember>,
    },
    /// Put aside what is left of a lost cluster and keep a new identity in its place. Done half it can be done again.
    Reinitialize {
        /// The identity that is given up.
        old_id: String,
        /// The new one.
        cluster_id: String,
    },
    /// Start a node's process unless it is too early to try again.
    Start {
        /// The node.
        id: NodeId,
        /// Noted with it, to be found as [`NodeObject::started_revision`](super::NodeObject).
        revision: String,
        /// For how many seconds it serves on when it is told to stop.
        drain_seconds: u32,
    },
    /// Tell a node's process to end in order; by force if it does not in time.
    Stop(NodeId),
    /// The same for a process that is to run again: a platform that starts processes by itself is told first as what.
    Restart {
        /// The node.
        id: NodeId,
        /// As for [`Action::Start`].
        revision: String,
        /// As for [`Action::Start`].
        drain_seconds: u32,
    },
    /// Put aside what is left of a node that is gone, or delete it.
    Forget {
        /// The node.
        id: NodeId,
        /// Delete it.
        deletes_disk: bool,
    },
    /// Set [`ClusterIdentity::is_formed`](super::ClusterIdentity), on stable storage before this returns.
    MarkFormed {
        /// Whom the one `Bootstrap` call names.
        founders: BTreeSet<NodeId>,
    },
    /// Renew certificates or turn the CA.
    Certify(Certify),
}

/// A step of a rotation ([`crate::plan::rotation`]). Done already, each does nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Certify {
    /// Make another CA, that is trusted besides and does not issue yet.
    TrustNext,
    /// Have the next CA issue what is issued from now on, the operator's own certificate first.
    IssueByNext,
    /// Put the next CA in the place of the one before it, which is forgotten.
    DropOld,
    /// Issue the operator's certificate anew.
    RenewOperator,
    /// Put before these nodes what they should have loaded: the CAs, and a certificate of the one that issues.
    Give(BTreeSet<NodeId>),
}
