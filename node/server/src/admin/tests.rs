//! Tests authorization and error codes over a real connection.

use std::sync::Arc;

use kv_proto::admin::admin_client::AdminClient;
use kv_proto::admin::{
    AcquireRestartLockRequest, AcquireRestartLockResponse, BootstrapRequest, BootstrapResponse,
    ChangeRingRequest, ChangeRingResponse, ConfigureRequest, ConfigureResponse,
    ControlTableRequest, ControlTableResponse, DescribeNodeRequest, DescribeNodeResponse,
    DrainNodeRequest, DrainNodeResponse, GetClusterRequest, GetClusterResponse, GetIdentityRequest,
    GetIdentityResponse, GetNodeStatusRequest, GetNodeStatusResponse, GetProgressResponse,
    GetTopRequest, GetTopResponse, RaiseVersionRequest, RaiseVersionResponse,
    ReleaseRestartLockRequest, ReleaseRestartLockResponse, RemoveNodeRequest, RemoveNodeResponse,
    ReserveNodeRequest, ReserveNodeResponse, SplitRequest, SplitResponse,
};
use kv_proto::admin::{
    ConfigureRegionsRequest, ConfigureRegionsResponse, GetRegionsResponse, ListConflictsRequest,
    ListConflictsResponse, RemoveRegionRequest, RemoveRegionResponse,
};
use kv_proto::client::{ClientTls, connect_admin};
use kv_proto::identity::Identity;
use tonic::Code;
use tonic::transport::Channel;

use super::{Control, ControlError, service};
use crate::transport::Limits;
use crate::transport::testing::{Authority, CLUSTER, TestNode};
use kv_core::ids::NodeId;

/// A node that has not joined yet, and whose metadata leader is node 2.
struct StubControl;

impl Control for StubControl {
    async fn identity(&self) -> Result<GetIdentityResponse, ControlError> {
        Ok(GetIdentityResponse {
            cluster_id: CLUSTER.to_owned(),
            node_id: 1,
            ..GetIdentityResponse::default()
        })
    }

    async fn bootstrap(
        &self,
        request: BootstrapRequest,
    ) -> Result<BootstrapResponse, ControlError> {
        if request.cluster_id == CLUSTER {
            Ok(BootstrapResponse {})
        } else {
            Err(ControlError::Conflict { what: "cluster_id" })
        }
    }

    async fn cluster(&self) -> Result<GetClusterResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn discard_lost(
        &self,
        _: kv_proto::admin::DiscardLostRequest,
    ) -> Result<kv_proto::admin::DiscardLostResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn start_scrub(
        &self,
        _: kv_proto::admin::StartScrubRequest,
    ) -> Result<kv_proto::admin::StartScrubResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn scrub(
        &self,
        _: kv_proto::admin::GetScrubRequest,
    ) -> Result<kv_proto::admin::GetScrubResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn repair_table(
        &self,
        _: kv_proto::admin::RepairTableRequest,
    ) -> Result<kv_proto::admin::RepairTableResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn set_auto_scaling(
        &self,
        _: kv_proto::admin::SetAutoScalingRequest,
    ) -> Result<kv_proto::admin::SetAutoScalingResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn usage(
        &self,
        _: kv_proto::admin::GetUsageRequest,
    ) -> Result<kv_proto::admin::GetUsageResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn node_status(&self) -> Result<GetNodeStatusResponse, ControlError> {
        Err(ControlError::Timeout)
    }

    async fn reserve_node(
        &self,
        _: ReserveNodeRequest,
    ) -> Result<ReserveNodeResponse, ControlError> {
        Err(ControlError::NotLeader {
            leader: Some(NodeId(2)),
        })
    }

    async fn describe_node(
        &self,
        _: DescribeNodeRequest,
    ) -> Result<DescribeNodeResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn change_ring(&self, _: ChangeRingRequest) -> Result<ChangeRingResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn drain_node(&self, _: DrainNodeRequest) -> Result<DrainNodeResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn remove_node(&self, _: RemoveNodeRequest) -> Result<RemoveNodeResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn configure(&self, _: ConfigureRequest) -> Result<ConfigureResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn acquire_restart_lock(
        &self,
        _: AcquireRestartLockRequest,
    ) -> Result<AcquireRestartLockResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn release_restart_lock(
        &self,
        _: ReleaseRestartLockRequest,
    ) -> Result<ReleaseRestartLockResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn raise_version(
        &self,
        _: RaiseVersionRequest,
    ) -> Result<RaiseVersionResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn configure_regions(
        &self,
        _: ConfigureRegionsRequest,
    ) -> Result<ConfigureRegionsResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn regions(&self) -> Result<GetRegionsResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn remove_region(
        &self,
        _: RemoveRegionRequest,
    ) -> Result<RemoveRegionResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn list_conflicts(
        &self,
        _: ListConflictsRequest,
    ) -> Result<ListConflictsResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn split(&self, _: SplitRequest) -> Result<SplitResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn top(&self, _: GetTopRequest) -> Result<GetTopResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn control_table(
        &self,
        _: ControlTableRequest,
    ) -> Result<ControlTableResponse, ControlError> {
        Err(ControlError::NotJoined)
    }

    async fn progress(&self) -> Result<GetProgressResponse, ControlError> {
        Err(ControlError::NotJoined)
    }
}

async fn serve(authority: &Authority) -> TestNode {
    TestNode::start_with(
        authority,
        1,
        ([127, 0, 0, 1], 0).into(),
        Limits::default(),
        service(CLUSTER, Arc::new(StubControl)),
    )
    .await
}

async fn client(
    authority: &Authority,
    node: &TestNode,
    identity: &Identity,
) -> AdminClient<Channel> {
    let (certificate, key) = authority.issue(identity);
    let tls = ClientTls {
        ca: authority.pem().into(),
        certificate: certificate.into(),
        key: key.into(),
    };
    connect_admin(&node.address(), &tls)
        .await
        .expect("connects")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_operator_of_the_cluster_may_call() {
    let authority = Authority::new();
    let node = serve(&authority).await;
    let reply = client(&authority, &node, &Identity::operator(CLUSTER))
        .await
        .get_identity(GetIdentityRequest {})
        .await
        .expect("responds")
        .into_inner();
    assert_eq!((reply.cluster_id.as_str(), reply.node_id), (CLUSTER, 1));
    for identity in [
        Identity::node(CLUSTER, 1),
        Identity::node(CLUSTER, 5),
        Identity::operator("elsewhere"),
        Identity::node("elsewhere", 1),
    ] {
        let status = client(&authority, &node, &identity)
            .await
            .get_identity(GetIdentityRequest {})
            .await
            .expect_err("rejected");
        assert_eq!(status.code(), Code::PermissionDenied, "{status}");
    }
    // A certificate from another CA cannot make any call.
    let (certificate, key) = Authority::new().issue(&Identity::operator(CLUSTER));
    let tls = ClientTls {
        ca: authority.pem().into(),
        certificate: certificate.into(),
        key: key.into(),
    };
    let untrusted = match connect_admin(&node.address(), &tls).await {
        Ok(mut client) => client
            .get_identity(GetIdentityRequest {})
            .await
            .map(|_| ())
            .map_err(|_| ()),
        Err(_) => Err(()),
    };
    assert!(untrusted.is_err());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn maps_errors_to_grpc_codes() {
    let authority = Authority::new();
    let node = serve(&authority).await;
    let mut client = client(&authority, &node, &Identity::operator(CLUSTER)).await;

    client
        .bootstrap(BootstrapRequest {
            cluster_id: CLUSTER.to_owned(),
            ..BootstrapRequest::default()
        })
        .await
        .expect("bootstraps");
    let status = client
        .bootstrap(BootstrapRequest::default())
        .await
        .expect_err("another cluster");
    assert_eq!(status.code(), Code::AlreadyExists, "{status}");
    let status = client
        .get_cluster(GetClusterRequest {})
        .await
        .expect_err("not joined");
    assert_eq!(status.code(), Code::FailedPrecondition, "{status}");
    let status = client
        .get_node_status(GetNodeStatusRequest {})
        .await
        .expect_err("timeout");
    assert_eq!(status.code(), Code::DeadlineExceeded, "{status}");
    let reserve = |object_name: String| ReserveNodeRequest { object_name };
    let status = client
        .reserve_node(reserve("node-1".to_owned()))
        .await
        .expect_err("no leader");
    assert_eq!(
        (status.code(), status.message().contains("node 2")),
        (Code::Unavailable, true),
        "{status}"
    );
    for name in [String::new(), "x".repeat(254)] {
        let status = client
            .reserve_node(reserve(name))
            .await
            .expect_err("no name");
        assert_eq!(status.code(), Code::InvalidArgument, "{status}");
    }
}
