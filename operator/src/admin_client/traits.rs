//! The interface between the reconcile stages and the nodes.

use std::collections::BTreeMap;
use std::future::Future;

use kv_proto::admin::{
    AskPermitReply, AskPermitRequest, BootstrapRequest, ChangeRingRequest, ConfigureRequest,
    DescribeNodeRequest, DrainNodeRequest, RaiseVersionRequest, RemoveNodeRequest,
    ReserveNodeRequest, ReturnPermitRequest,
};
use kv_proto::client::ClientTls;
use kv_ring::NodeId;

use super::Error;
use crate::model::ClusterView;

/// A call that the metadata leader carries out, whichever node takes it, and whose answer says no more than that it was.
#[derive(Clone, Debug, PartialEq)]
pub enum Call {
    /// Reserves an id.
    Reserve(ReserveNodeRequest),
    /// Says where a node is.
    Describe(DescribeNodeRequest),
    /// Changes tokens.
    ChangeRing(ChangeRingRequest),
    /// Drains a node, or takes that back.
    Drain(DrainNodeRequest),
    /// Marks a node as removed.
    Remove(RemoveNodeRequest),
    /// Sets what holds for the whole cluster.
    Configure(ConfigureRequest),
    /// Gives the permit back.
    ReturnPermit(ReturnPermitRequest),
    /// Raises the cluster's version.
    RaiseVersion(RaiseVersionRequest),
}

/// Whom to ask: addresses of admin services by node, and the cluster they must belong to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Targets {
    /// Nodes of other clusters do not count.
    pub cluster_id: String,
    /// `host:port` by node.
    pub addresses: BTreeMap<NodeId, String>,
}

/// Read-only calls to nodes. The observe stage and dry runs get nothing more.
pub trait ObserveNodes: Send {
    /// Takes other certificates; who dials nobody needs none.
    fn set_certificates(&mut self, _tls: ClientTls) {}

    /// Asks all nodes at once. A node that does not answer in time is left out: that is no error.
    fn observe(&mut self, targets: &Targets) -> impl Future<Output = ClusterView> + Send;
}

/// Calls that change the cluster, for the apply stage.
pub trait DataPlane: ObserveNodes {
    /// Makes the cluster.
    fn bootstrap(
        &mut self,
        address: &str,
        request: BootstrapRequest,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Calls one of these nodes, the next one if it can't be reached.
    fn call(
        &mut self,
        addresses: &[String],
        call: Call,
    ) -> impl Future<Output = Result<(), Error>> + Send;

    /// Asks for the permit to restart a node.
    fn ask_permit(
        &mut self,
        addresses: &[String],
        request: AskPermitRequest,
    ) -> impl Future<Output = Result<AskPermitReply, Error>> + Send;
}
