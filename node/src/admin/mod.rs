//! The admin gRPC service (`node/proto/proto/admin.proto`), served on the peer port.
//!
//! Only the operator certificate of this cluster may call the service. Other certificates,
//! including those of nodes, get `PERMISSION_DENIED`.
//!
//! - `handler`: the [`Control`] trait, to which the service delegates every call.
//! - [`control`]: its implementation on a running node.

pub mod control;
mod handler;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use kv_proto::admin::admin_server::{Admin, AdminServer};
use kv_proto::admin::{
    AcquireRestartLockRequest, AcquireRestartLockResponse, BootstrapRequest, BootstrapResponse,
    ChangeRingRequest, ChangeRingResponse, ConfigureRequest, ConfigureResponse,
    ControlTableRequest, ControlTableResponse, DescribeNodeRequest, DescribeNodeResponse,
    DrainNodeRequest, DrainNodeResponse, GetClusterRequest, GetClusterResponse, GetIdentityRequest,
    GetIdentityResponse, GetNodeStatusRequest, GetNodeStatusResponse, GetProgressRequest,
    GetProgressResponse, GetTopRequest, GetTopResponse, RaiseVersionRequest, RaiseVersionResponse,
    ReleaseRestartLockRequest, ReleaseRestartLockResponse, RemoveNodeRequest, RemoveNodeResponse,
    ReserveNodeRequest, ReserveNodeResponse, SplitRequest, SplitResponse,
};
use kv_proto::admin::{
    GetUsageRequest, GetUsageResponse, SetAutoScalingRequest, SetAutoScalingResponse,
};
use kv_proto::identity::Role;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

pub use handler::{Control, ControlError};

use crate::transport::Caller;

/// Large enough for the `Bootstrap` request of 10,000 nodes with their tokens.
const REQUEST_BYTES_MAX: usize = 128 << 20;
/// The maximum length of a Kubernetes object name.
const OBJECT_NAME_LEN_MAX: usize = 253;

/// Returns the service's routes, for [`crate::transport::Transport::start`].
pub fn service<C: Control>(cluster_id: &str, control: Arc<C>) -> Routes {
    let cluster_id: Arc<str> = cluster_id.into();
    let server = AdminServer::new(Service { control }).max_decoding_message_size(REQUEST_BYTES_MAX);
    Routes::new(InterceptedService::new(
        server,
        move |request: Request<()>| authorize(&cluster_id, request),
    ))
}

/// Admits only the operator of this cluster.
fn authorize(cluster_id: &str, request: Request<()>) -> Result<Request<()>, Status> {
    let caller = request
        .extensions()
        .get::<Caller>()
        .ok_or_else(|| Status::internal("the connection has no caller"))?;
    match &caller.identity {
        Ok(identity) if identity.cluster_id != cluster_id => Err(Status::permission_denied(
            format!("{identity} does not belong to cluster {cluster_id}"),
        )),
        Ok(identity) => match identity.role {
            Role::Operator => Ok(request),
            Role::Node(_) => Err(Status::permission_denied(format!(
                "{identity} may not call the admin service; use the operator's certificate"
            ))),
        },
        Err(error) => Err(Status::permission_denied(error.to_string())),
    }
}

struct Service<C> {
    control: Arc<C>,
}

#[tonic::async_trait]
impl<C: Control> Admin for Service<C> {
    async fn get_identity(
        &self,
        _: Request<GetIdentityRequest>,
    ) -> Result<Response<GetIdentityResponse>, Status> {
        respond(self.control.identity().await)
    }

    async fn bootstrap(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapResponse>, Status> {
        respond(self.control.bootstrap(request.into_inner()).await)
    }

    async fn get_cluster(
        &self,
        _: Request<GetClusterRequest>,
    ) -> Result<Response<GetClusterResponse>, Status> {
        respond(self.control.cluster().await)
    }

    async fn get_node_status(
        &self,
        _: Request<GetNodeStatusRequest>,
    ) -> Result<Response<GetNodeStatusResponse>, Status> {
        respond(self.control.node_status().await)
    }

    async fn reserve_node(
        &self,
        request: Request<ReserveNodeRequest>,
    ) -> Result<Response<ReserveNodeResponse>, Status> {
        let request = request.into_inner();
        if request.object_name.is_empty() || request.object_name.len() > OBJECT_NAME_LEN_MAX {
            return Err(Status::invalid_argument(format!(
                "object_name must have 1 to {OBJECT_NAME_LEN_MAX} bytes"
            )));
        }
        respond(self.control.reserve_node(request).await)
    }

    async fn describe_node(
        &self,
        request: Request<DescribeNodeRequest>,
    ) -> Result<Response<DescribeNodeResponse>, Status> {
        respond(self.control.describe_node(request.into_inner()).await)
    }

    async fn change_ring(
        &self,
        request: Request<ChangeRingRequest>,
    ) -> Result<Response<ChangeRingResponse>, Status> {
        respond(self.control.change_ring(request.into_inner()).await)
    }

    async fn drain_node(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<DrainNodeResponse>, Status> {
        respond(self.control.drain_node(request.into_inner()).await)
    }

    async fn remove_node(
        &self,
        request: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        respond(self.control.remove_node(request.into_inner()).await)
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ConfigureResponse>, Status> {
        respond(self.control.configure(request.into_inner()).await)
    }

    async fn acquire_restart_lock(
        &self,
        request: Request<AcquireRestartLockRequest>,
    ) -> Result<Response<AcquireRestartLockResponse>, Status> {
        respond(
            self.control
                .acquire_restart_lock(request.into_inner())
                .await,
        )
    }

    async fn release_restart_lock(
        &self,
        request: Request<ReleaseRestartLockRequest>,
    ) -> Result<Response<ReleaseRestartLockResponse>, Status> {
        respond(
            self.control
                .release_restart_lock(request.into_inner())
                .await,
        )
    }

    async fn raise_version(
        &self,
        request: Request<RaiseVersionRequest>,
    ) -> Result<Response<RaiseVersionResponse>, Status> {
        respond(self.control.raise_version(request.into_inner()).await)
    }

    async fn split(
        &self,
        request: Request<SplitRequest>,
    ) -> Result<Response<SplitResponse>, Status> {
        respond(self.control.split(request.into_inner()).await)
    }

    async fn get_top(
        &self,
        request: Request<GetTopRequest>,
    ) -> Result<Response<GetTopResponse>, Status> {
        respond(self.control.top(request.into_inner()).await)
    }

    async fn set_auto_scaling(
        &self,
        request: Request<SetAutoScalingRequest>,
    ) -> Result<Response<SetAutoScalingResponse>, Status> {
        respond(self.control.set_auto_scaling(request.into_inner()).await)
    }

    async fn get_usage(
        &self,
        request: Request<GetUsageRequest>,
    ) -> Result<Response<GetUsageResponse>, Status> {
        respond(self.control.usage(request.into_inner()).await)
    }

    async fn control_table(
        &self,
        request: Request<ControlTableRequest>,
    ) -> Result<Response<ControlTableResponse>, Status> {
        respond(self.control.control_table(request.into_inner()).await)
    }

    async fn get_progress(
        &self,
        _: Request<GetProgressRequest>,
    ) -> Result<Response<GetProgressResponse>, Status> {
        respond(self.control.progress().await)
    }
}

fn respond<T>(result: Result<T, ControlError>) -> Result<Response<T>, Status> {
    result.map(Response::new).map_err(Status::from)
}
