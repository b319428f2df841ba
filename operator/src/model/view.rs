//! The state of a cluster as its nodes report it.

use std::collections::BTreeMap;

use kv_proto::admin::{GetClusterReply, GetIdentityReply, GetNodeStatusReply, GetProgressReply};
use kv_ring::NodeId;

/// A node that answered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeView {
    /// Who it is.
    pub identity: GetIdentityReply,
    /// Its load and health.
    pub status: Option<GetNodeStatusReply>,
    /// Whether this is an earlier answer, kept since the next one is late. Good enough to show, never to act on.
    pub is_late: bool,
}

/// All that nodes answered.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterView {
    /// Those that answered as the node and cluster that they should be.
    pub nodes: BTreeMap<NodeId, NodeView>,
    /// The cluster's metadata, of the highest revision that any of them knows.
    pub cluster: Option<GetClusterReply>,
    /// What is wanted and not yet so, where a node knows.
    pub progress: Option<GetProgressReply>,
}

impl ClusterView {
    /// Members that have just answered: whose word on the cluster is acted on, and who can be asked to change it.
    pub fn members(&self) -> impl Iterator<Item = (NodeId, &NodeView)> {
        let nodes = self.nodes.iter().map(|(&id, node)| (id, node));
        nodes.filter(|(_, node)| !node.is_late && node.identity.joined)
    }
}
