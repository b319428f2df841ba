//! The admin gRPC service (`common/proto/proto/admin.proto`), served on the peer port.
//!
//! Only the operator certificate of this cluster may call the service. Other certificates,
//! including those of nodes, get `PERMISSION_DENIED`.
//!
//! - `handler`: the [`Control`] trait, to which the service delegates every call.
//! - [`control`]: its implementation on a running node.
//! - `backups`: the calls for backups and restores.
//! - [`console`]: the data of the web console.

mod backups;
pub mod console;
pub mod control;
mod handler;

#[cfg(test)]
mod tests;

use std::sync::Arc;

use kv_proto::admin as proto;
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
    ConfigureRegionsRequest, ConfigureRegionsResponse, GetRegionsRequest, GetRegionsResponse,
    ListConflictsRequest, ListConflictsResponse, RemoveRegionRequest, RemoveRegionResponse,
};
use kv_proto::admin::{
    DiscardLostRequest, DiscardLostResponse, GetScrubRequest, GetScrubResponse, GetUsageRequest,
    GetUsageResponse, RepairTableRequest, RepairTableResponse, SetAutoScalingRequest,
    SetAutoScalingResponse, StartScrubRequest, StartScrubResponse,
};
use kv_proto::identity::Role;
use tonic::service::Routes;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Response, Status};

pub use handler::{Control, ControlError};

use self::backups::Backups;
use crate::transport::RemoteEnd;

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
        .get::<RemoteEnd>()
        .ok_or_else(|| Status::internal("the connection has no caller"))?;
    match &caller.identity {
        Ok(identity) if identity.cluster_id != cluster_id => Err(Status::permission_denied(
            format!("{identity} does not belong to cluster {cluster_id}"),
        )),
        Ok(identity) => match identity.role {
            Role::Operator => Ok(request),
            Role::Node(_) | Role::Proxy => Err(Status::permission_denied(format!(
                "{identity} may not call the admin service; use the operator's certificate"
            ))),
        },
        Err(error) => Err(Status::permission_denied(error.to_string())),
    }
}

struct Service<C> {
    control: Arc<C>,
}

impl<C: Control> Service<C> {
    async fn backups(&self) -> Result<Backups, Status> {
        Backups::open(self.control.backup_service()?).await
    }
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

    async fn control_cache(
        &self,
        request: Request<proto::ControlCacheRequest>,
    ) -> Result<Response<proto::ControlCacheResponse>, Status> {
        let request = request.into_inner();
        // Keys are data, which the operator reads only for the console.
        if request.action() == proto::CacheAction::ListHotKeys {
            return Err(Status::invalid_argument("only proxies may list hot keys"));
        }
        let proxies = self
            .control
            .proxy_service()?
            .registry
            .control(request)
            .await;
        Ok(Response::new(proto::ControlCacheResponse { proxies }))
    }

    async fn console(
        &self,
        request: Request<proto::ConsoleRequest>,
    ) -> Result<Response<proto::ConsoleResponse>, Status> {
        let caller = request.extensions().get::<RemoteEnd>();
        let caller = caller.ok_or_else(|| Status::internal("the connection has no caller"))?;
        let (client, request) = (caller.address, request.into_inner());
        if request.body.len() > kv_console::BODY_BYTES_MAX {
            return Err(Status::invalid_argument("body must have at most 6 MiB"));
        }
        let call = kv_console::Call {
            method: request.method,
            body: request.body,
            allow_writes: request.allow_writes,
            client,
        };
        respond(self.control.console(call).await)
    }

    async fn create_backup(
        &self,
        request: Request<proto::CreateBackupRequest>,
    ) -> Result<Response<proto::Backup>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(backups.create(request.into_inner()).await?))
    }

    async fn get_backup(
        &self,
        request: Request<proto::GetBackupRequest>,
    ) -> Result<Response<proto::Backup>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(backups.get(&request.get_ref().id)?))
    }

    async fn list_backups(
        &self,
        request: Request<proto::ListBackupsRequest>,
    ) -> Result<Response<proto::ListBackupsResponse>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(backups.list(request.into_inner()).await?))
    }

    async fn verify_backup(
        &self,
        request: Request<proto::VerifyBackupRequest>,
    ) -> Result<Response<proto::Backup>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(backups.verify(&request.get_ref().id).await?))
    }

    async fn delete_backup(
        &self,
        request: Request<proto::DeleteBackupRequest>,
    ) -> Result<Response<proto::DeleteBackupResponse>, Status> {
        self.backups().await?.delete(&request.get_ref().id).await?;
        Ok(Response::new(proto::DeleteBackupResponse {}))
    }

    async fn start_restore(
        &self,
        request: Request<proto::StartRestoreRequest>,
    ) -> Result<Response<proto::Restore>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(
            backups.start_restore(request.into_inner()).await?,
        ))
    }

    async fn get_restore(
        &self,
        request: Request<proto::GetRestoreRequest>,
    ) -> Result<Response<proto::Restore>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(backups.get_restore(&request.get_ref().id)?))
    }

    async fn list_restores(
        &self,
        _: Request<proto::ListRestoresRequest>,
    ) -> Result<Response<proto::ListRestoresResponse>, Status> {
        Ok(Response::new(self.backups().await?.list_restores()))
    }

    async fn cancel_restore(
        &self,
        request: Request<proto::CancelRestoreRequest>,
    ) -> Result<Response<proto::Restore>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(
            backups.cancel_restore(&request.get_ref().id).await?,
        ))
    }

    async fn list_transfers(
        &self,
        _: Request<proto::ListTransfersRequest>,
    ) -> Result<Response<proto::ListTransfersResponse>, Status> {
        Ok(Response::new(self.backups().await?.list_transfers()))
    }

    async fn cancel_transfer(
        &self,
        request: Request<proto::CancelTransferRequest>,
    ) -> Result<Response<proto::Transfer>, Status> {
        let backups = self.backups().await?;
        Ok(Response::new(
            backups.cancel_transfer(&request.get_ref().id).await?,
        ))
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

    async fn configure_regions(
        &self,
        request: Request<ConfigureRegionsRequest>,
    ) -> Result<Response<ConfigureRegionsResponse>, Status> {
        respond(self.control.configure_regions(request.into_inner()).await)
    }

    async fn get_regions(
        &self,
        _: Request<GetRegionsRequest>,
    ) -> Result<Response<GetRegionsResponse>, Status> {
        respond(self.control.regions().await)
    }

    async fn remove_region(
        &self,
        request: Request<RemoveRegionRequest>,
    ) -> Result<Response<RemoveRegionResponse>, Status> {
        respond(self.control.remove_region(request.into_inner()).await)
    }

    async fn list_conflicts(
        &self,
        request: Request<ListConflictsRequest>,
    ) -> Result<Response<ListConflictsResponse>, Status> {
        respond(self.control.list_conflicts(request.into_inner()).await)
    }

    async fn split(
        &self,
        request: Request<SplitRequest>,
    ) -> Result<Response<SplitResponse>, Status> {
        respond(self.control.split(request.into_inner()).await)
    }

    async fn discard_lost(
        &self,
        request: Request<DiscardLostRequest>,
    ) -> Result<Response<DiscardLostResponse>, Status> {
        respond(self.control.discard_lost(request.into_inner()).await)
    }

    async fn start_scrub(
        &self,
        request: Request<StartScrubRequest>,
    ) -> Result<Response<StartScrubResponse>, Status> {
        respond(self.control.start_scrub(request.into_inner()).await)
    }

    async fn get_scrub(
        &self,
        request: Request<GetScrubRequest>,
    ) -> Result<Response<GetScrubResponse>, Status> {
        respond(self.control.scrub(request.into_inner()).await)
    }

    async fn repair_table(
        &self,
        request: Request<RepairTableRequest>,
    ) -> Result<Response<RepairTableResponse>, Status> {
        respond(self.control.repair_table(request.into_inner()).await)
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
