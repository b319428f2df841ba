//! The trait that implements the admin service, and its errors.

use std::future::Future;
use std::sync::Arc;

use kv_core::ids::NodeId;
use kv_proto::admin::{
    AcquireRestartLockRequest, AcquireRestartLockResponse, BootstrapRequest, BootstrapResponse,
    ChangeRingRequest, ChangeRingResponse, ConfigureRequest, ConfigureResponse,
    ControlTableRequest, ControlTableResponse, DescribeNodeRequest, DescribeNodeResponse,
    DrainNodeRequest, DrainNodeResponse, GetClusterResponse, GetIdentityResponse,
    GetNodeStatusResponse, GetProgressResponse, GetTopRequest, GetTopResponse, RaiseVersionRequest,
    RaiseVersionResponse, ReleaseRestartLockRequest, ReleaseRestartLockResponse, RemoveNodeRequest,
    RemoveNodeResponse, ReserveNodeRequest, ReserveNodeResponse, SplitRequest, SplitResponse,
};
use kv_proto::admin::{
    ConfigureRegionsRequest, ConfigureRegionsResponse, GetRegionsResponse, ListConflictsRequest,
    ListConflictsResponse, RemoveRegionRequest, RemoveRegionResponse,
};
use kv_proto::admin::{
    ConsoleResponse, DiscardLostRequest, DiscardLostResponse, GetScrubRequest, GetScrubResponse,
    GetUsageRequest, GetUsageResponse, RepairTableRequest, RepairTableResponse,
    SetAutoScalingRequest, SetAutoScalingResponse, StartScrubRequest, StartScrubResponse,
};
use tonic::Status;

use crate::backup;
use crate::proxy_service::ProxyService;

/// The admin operations of a node, one method per RPC. All are idempotent, because the operator
/// retries calls that get no response.
pub trait Control: Send + Sync + 'static {
    /// Returns the node's identity immediately, even before the node has joined a cluster.
    fn identity(&self) -> impl Future<Output = Result<GetIdentityResponse, ControlError>> + Send;

    /// Creates the cluster. Repeating the request returns the same response, and a different
    /// request is a conflict.
    fn bootstrap(
        &self,
        request: BootstrapRequest,
    ) -> impl Future<Output = Result<BootstrapResponse, ControlError>> + Send;

    /// Returns this node's view of the cluster metadata.
    fn cluster(&self) -> impl Future<Output = Result<GetClusterResponse, ControlError>> + Send;

    /// Returns this node's load and health.
    fn node_status(
        &self,
    ) -> impl Future<Output = Result<GetNodeStatusResponse, ControlError>> + Send;

    /// Reserves a node id for an object name. The same name always gets the same id.
    fn reserve_node(
        &self,
        request: ReserveNodeRequest,
    ) -> impl Future<Output = Result<ReserveNodeResponse, ControlError>> + Send;

    /// Sets the location and weight of a reserved node.
    fn describe_node(
        &self,
        request: DescribeNodeRequest,
    ) -> impl Future<Output = Result<DescribeNodeResponse, ControlError>> + Send;

    /// Changes node tokens and placement tokens if the ring is still at the expected epoch.
    fn change_ring(
        &self,
        request: ChangeRingRequest,
    ) -> impl Future<Output = Result<ChangeRingResponse, ControlError>> + Send;

    /// Starts or cancels the drain of a node.
    fn drain_node(
        &self,
        request: DrainNodeRequest,
    ) -> impl Future<Output = Result<DrainNodeResponse, ControlError>> + Send;

    /// Permanently removes a drained node.
    fn remove_node(
        &self,
        request: RemoveNodeRequest,
    ) -> impl Future<Output = Result<RemoveNodeResponse, ControlError>> + Send;

    /// Replaces the cluster-wide settings.
    fn configure(
        &self,
        request: ConfigureRequest,
    ) -> impl Future<Output = Result<ConfigureResponse, ControlError>> + Send;

    /// Acquires the restart lock. A denial is reported in the response, not as an error.
    fn acquire_restart_lock(
        &self,
        request: AcquireRestartLockRequest,
    ) -> impl Future<Output = Result<AcquireRestartLockResponse, ControlError>> + Send;

    /// Releases the restart lock.
    fn release_restart_lock(
        &self,
        request: ReleaseRestartLockRequest,
    ) -> impl Future<Output = Result<ReleaseRestartLockResponse, ControlError>> + Send;

    /// Allows nodes to write the formats of the next version.
    fn raise_version(
        &self,
        request: RaiseVersionRequest,
    ) -> impl Future<Output = Result<RaiseVersionResponse, ControlError>> + Send;

    /// Starts a split. The response names the child partition, which exists shortly afterwards.
    fn split(
        &self,
        request: SplitRequest,
    ) -> impl Future<Output = Result<SplitResponse, ControlError>> + Send;

    /// Starts the anti-entropy of a leaderless table.
    fn repair_table(
        &self,
        request: RepairTableRequest,
    ) -> impl Future<Output = Result<RepairTableResponse, ControlError>> + Send;

    /// Deletes what the failed nodes have left without a majority.
    fn discard_lost(
        &self,
        request: DiscardLostRequest,
    ) -> impl Future<Output = Result<DiscardLostResponse, ControlError>> + Send;

    /// Starts a scrub.
    fn start_scrub(
        &self,
        request: StartScrubRequest,
    ) -> impl Future<Output = Result<StartScrubResponse, ControlError>> + Send;

    /// Returns the progress of a scrub. Only the metadata leader knows it.
    fn scrub(
        &self,
        request: GetScrubRequest,
    ) -> impl Future<Output = Result<GetScrubResponse, ControlError>> + Send;

    /// Returns the busiest partitions, keys, nodes or tables. Only the metadata leader knows them.
    fn top(
        &self,
        request: GetTopRequest,
    ) -> impl Future<Output = Result<GetTopResponse, ControlError>> + Send;

    /// Replaces the auto scaling of a table.
    fn set_auto_scaling(
        &self,
        request: SetAutoScalingRequest,
    ) -> impl Future<Output = Result<SetAutoScalingResponse, ControlError>> + Send;

    /// Summarizes the recorded usage of tables.
    fn usage(
        &self,
        request: GetUsageRequest,
    ) -> impl Future<Output = Result<GetUsageResponse, ControlError>> + Send;

    /// Runs a table-level DynamoDB operation. DynamoDB errors are reported in the response.
    fn control_table(
        &self,
        request: ControlTableRequest,
    ) -> impl Future<Output = Result<ControlTableResponse, ControlError>> + Send;

    /// Replaces the name of this region and the list of its peers.
    fn configure_regions(
        &self,
        request: ConfigureRegionsRequest,
    ) -> impl Future<Output = Result<ConfigureRegionsResponse, ControlError>> + Send;

    /// Returns the regions and the state of each peer. Only the metadata leader knows the state.
    fn regions(&self) -> impl Future<Output = Result<GetRegionsResponse, ControlError>> + Send;

    /// Starts to remove a peer from all global tables.
    fn remove_region(
        &self,
        request: RemoveRegionRequest,
    ) -> impl Future<Output = Result<RemoveRegionResponse, ControlError>> + Send;

    /// Returns the latest conflicts of a global table.
    fn list_conflicts(
        &self,
        request: ListConflictsRequest,
    ) -> impl Future<Output = Result<ListConflictsResponse, ControlError>> + Send;

    /// Returns the pending moves and index builds, as far as this node knows them.
    fn progress(&self) -> impl Future<Output = Result<GetProgressResponse, ControlError>> + Send;

    /// Runs a method of the web console. Its errors are reported in the response. Unlike the other
    /// operations, it may write items and must not be retried then.
    fn console(
        &self,
        _call: kv_console::Call,
    ) -> impl Future<Output = Result<ConsoleResponse, ControlError>> + Send {
        async { Err(ControlError::NotJoined) }
    }

    /// Returns the service that knows the proxies of the cache tier.
    fn proxy_service(&self) -> Result<&ProxyService, ControlError> {
        Err(ControlError::NotJoined)
    }

    /// Returns the service to which all calls for backups and restores go.
    fn backup_service(&self) -> Result<Arc<backup::Service>, ControlError> {
        Err(ControlError::NotJoined)
    }
}

/// An error from an admin operation. Each variant maps to one gRPC code.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ControlError {
    /// `FAILED_PRECONDITION`: the node does not have the cluster metadata yet.
    #[error(
        "this node is not part of a cluster yet: bootstrap the cluster, or wait until the node has joined"
    )]
    NotJoined,
    /// `UNAVAILABLE`: retry, on `leader` if it is known.
    #[error("this call must go to the metadata leader, {}", leader_text(*leader))]
    NotLeader { leader: Option<NodeId> },
    /// `UNAVAILABLE`: retry on a node that has a replica of the partition.
    #[error("the partition has no replica on this node; send the call to its leader, {}", leader_text(*node))]
    NoLocalReplica { node: Option<NodeId> },
    /// `DEADLINE_EXCEEDED`: the outcome is unknown.
    #[error(
        "the metadata group did not respond in time, so the outcome is unknown; check that a majority of its voters is running, and retry"
    )]
    Timeout,
    /// `ALREADY_EXISTS`: the cluster was bootstrapped with different values.
    #[error("the cluster is already bootstrapped with other values: {what} differs")]
    Conflict { what: &'static str },
    /// `INVALID_ARGUMENT`: a field of the request is invalid.
    #[error("{field}: {problem}")]
    Invalid {
        field: &'static str,
        problem: &'static str,
    },
    /// `INVALID_ARGUMENT`: the key does not match the table's schema. Holds the table's key
    /// attributes.
    #[error(
        "invalid key for the table: its key attributes are {0}; give them in DynamoDB JSON, such as {{\"pk\":{{\"S\":\"a\"}}}}"
    )]
    InvalidKey(String),
    /// `INVALID_ARGUMENT`: an argument of an administrator's command is invalid. Holds a message in
    /// the terms of the command line.
    #[error("{0}")]
    InvalidArgument(String),
    /// `FAILED_PRECONDITION`: the current state does not allow the change, or the change was
    /// planned for an earlier state.
    #[error("{0}")]
    Rejected(String),
    /// `UNAVAILABLE`: the node is shutting down.
    #[error("this node is shutting down; retry on another node")]
    ShuttingDown,
}

fn leader_text(leader: Option<NodeId>) -> String {
    match leader {
        Some(NodeId(id)) => format!("which is node {id}"),
        None => "but none is known; retry after the election".to_owned(),
    }
}

impl From<ControlError> for Status {
    fn from(error: ControlError) -> Status {
        let message = error.to_string();
        match error {
            ControlError::NotJoined | ControlError::Rejected(_) => {
                Status::failed_precondition(message)
            }
            ControlError::NotLeader { .. }
            | ControlError::NoLocalReplica { .. }
            | ControlError::ShuttingDown => Status::unavailable(message),
            ControlError::Timeout => Status::deadline_exceeded(message),
            ControlError::Conflict { .. } => Status::already_exists(message),
            ControlError::Invalid { .. }
            | ControlError::InvalidKey(_)
            | ControlError::InvalidArgument(_) => Status::invalid_argument(message),
        }
    }
}
