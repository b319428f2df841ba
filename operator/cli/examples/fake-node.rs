//! A fake `kv-node` for the operator's tests. It accepts the same command line and configuration,
//! and serves the admin API over mutual TLS, but stores no data. Files next to its configuration
//! inject faults:
//!
//! - `fail`, containing "STATUS MESSAGE": the node prints the message and exits with the status.
//! - `ignore-term`: the node ignores SIGTERM and SIGINT.
//!
//! The nodes of a cluster share their metadata (a `kv_fake_dataplane::Model`) through a file in the
//! cluster's directory. In the same directory, each `Bootstrap` call appends a line to
//! `bootstraps`, and each exit on a signal appends a line to `stopped`.

use std::fs;
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use kv_fake_dataplane::Model;
use kv_local::node_config::{self, NodeConfig};
use kv_operator_core::admin_client::Call;
use kv_proto::admin::admin_server::{Admin, AdminServer};
use kv_proto::admin::*;
use rustix::fs::FlockOperation;
use tokio::signal::unix::{SignalKind, signal};
use tonic::transport::{Certificate, Identity, Server, ServerTlsConfig};
use tonic::{Request, Response, Status};

struct Fake {
    config: NodeConfig,
    cluster_dir: PathBuf,
}

/// Updates the shared metadata under an exclusive lock.
fn shared<T>(cluster_dir: &Path, change: impl FnOnce(&mut Model) -> T) -> std::io::Result<T> {
    let lock = fs::File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(cluster_dir.join("fake-lock"))?;
    rustix::fs::flock(&lock, FlockOperation::LockExclusive)?;
    let path = cluster_dir.join("fake-cluster.json");
    let mut model: Model = fs::read_to_string(&path)
        .ok()
        .and_then(|text| serde_json::from_str(&text).ok())
        .unwrap_or_default();
    let result = change(&mut model);
    let temporary = path.with_extension("new");
    fs::write(&temporary, serde_json::to_vec(&model)?)?;
    fs::rename(temporary, path)?;
    Ok(result)
}

impl Fake {
    fn model<T>(&self, change: impl FnOnce(&mut Model) -> T) -> Result<T, Status> {
        shared(&self.cluster_dir, change).map_err(|error| Status::internal(error.to_string()))
    }

    fn call<T: Default>(&self, call: Call) -> Result<Response<T>, Status> {
        self.model(|model| model.call(call))??;
        Ok(Response::new(T::default()))
    }
}

/// Appends a line in a single write, because other nodes append to the same file.
fn append(path: &Path, line: &str) -> std::io::Result<()> {
    let mut file = fs::File::options().append(true).create(true).open(path)?;
    file.write_all(format!("{line}\n").as_bytes())
}

#[tonic::async_trait]
impl Admin for Fake {
    async fn set_auto_scaling(
        &self,
        _: Request<SetAutoScalingRequest>,
    ) -> Result<Response<SetAutoScalingResponse>, Status> {
        Err(Status::unimplemented("the fake node has no tables"))
    }

    async fn get_usage(
        &self,
        _: Request<GetUsageRequest>,
    ) -> Result<Response<GetUsageResponse>, Status> {
        Ok(Response::new(GetUsageResponse::default()))
    }

    async fn get_identity(
        &self,
        _: Request<GetIdentityRequest>,
    ) -> Result<Response<GetIdentityResponse>, Status> {
        let incarnation =
            self.model(|model| Some(model.nodes.get(&self.config.node_id)?.incarnation))?;
        let is_joined = incarnation.is_some();
        Ok(Response::new(GetIdentityResponse {
            cluster_id: self.config.cluster_id.clone(),
            node_id: self.config.node_id,
            version: "fake".into(),
            joined: is_joined,
            bootstrapped: is_joined,
            incarnation: incarnation.unwrap_or(0),
            cluster_version_max: 1,
        }))
    }

    async fn bootstrap(
        &self,
        request: Request<BootstrapRequest>,
    ) -> Result<Response<BootstrapResponse>, Status> {
        let request = request.into_inner();
        let is_valid = request.cluster_id == self.config.cluster_id
            && request.nodes.iter().all(|node| !node.tokens.is_empty());
        if !is_valid {
            return Err(Status::invalid_argument(
                "wrong cluster ID, or a node has no tokens",
            ));
        }
        append(
            &self.cluster_dir.join("bootstraps"),
            &request.nodes.len().to_string(),
        )?;
        self.model(|model| model.bootstrap(&request))?;
        Ok(Response::new(BootstrapResponse {}))
    }

    async fn get_cluster(
        &self,
        _: Request<GetClusterRequest>,
    ) -> Result<Response<GetClusterResponse>, Status> {
        let reply = self.model(|model| {
            let all = model.nodes.keys().copied().collect();
            model.end_restart(&all);
            // Each call moves one replica of each partition.
            if model.reply().moves_left > 0 {
                model.tick(&all);
            }
            model.reply()
        })?;
        Ok(Response::new(reply))
    }

    async fn get_node_status(
        &self,
        _: Request<GetNodeStatusRequest>,
    ) -> Result<Response<GetNodeStatusResponse>, Status> {
        let node_id = self.config.node_id;
        let is_empty = self.model(|model| model.is_done(node_id)).unwrap_or(false);
        Ok(Response::new(GetNodeStatusResponse {
            node_id,
            ready: true,
            leaders: 1,
            partitions: if is_empty { 0 } else { 3 },
            ..Default::default()
        }))
    }

    async fn reserve_node(
        &self,
        request: Request<ReserveNodeRequest>,
    ) -> Result<Response<ReserveNodeResponse>, Status> {
        self.call(Call::Reserve(request.into_inner()))
    }

    async fn describe_node(
        &self,
        request: Request<DescribeNodeRequest>,
    ) -> Result<Response<DescribeNodeResponse>, Status> {
        self.call(Call::Describe(request.into_inner()))
    }

    async fn change_ring(
        &self,
        request: Request<ChangeRingRequest>,
    ) -> Result<Response<ChangeRingResponse>, Status> {
        self.call(Call::ChangeRing(request.into_inner()))
    }

    async fn drain_node(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<DrainNodeResponse>, Status> {
        self.call(Call::Drain(request.into_inner()))
    }

    async fn remove_node(
        &self,
        request: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        self.call(Call::Remove(request.into_inner()))
    }

    async fn configure(
        &self,
        request: Request<ConfigureRequest>,
    ) -> Result<Response<ConfigureResponse>, Status> {
        self.call(Call::Configure(request.into_inner()))
    }

    async fn configure_regions(
        &self,
        request: Request<ConfigureRegionsRequest>,
    ) -> Result<Response<ConfigureRegionsResponse>, Status> {
        self.call(Call::ConfigureRegions(request.into_inner()))
    }

    async fn get_regions(
        &self,
        _: Request<GetRegionsRequest>,
    ) -> Result<Response<GetRegionsResponse>, Status> {
        Ok(Response::new(self.model(|model| model.regions.reply())?))
    }

    async fn remove_region(
        &self,
        request: Request<RemoveRegionRequest>,
    ) -> Result<Response<RemoveRegionResponse>, Status> {
        self.model(|model| model.regions.remove(request.get_ref()))??;
        Ok(Response::new(RemoveRegionResponse {}))
    }

    async fn acquire_restart_lock(
        &self,
        request: Request<AcquireRestartLockRequest>,
    ) -> Result<Response<AcquireRestartLockResponse>, Status> {
        let request = request.into_inner();
        let reply = self.model(|model| {
            let all = model.nodes.keys().copied().collect();
            model.acquire_restart_lock(&request, &all, now_ms())
        })?;
        Ok(Response::new(reply))
    }

    async fn release_restart_lock(
        &self,
        request: Request<ReleaseRestartLockRequest>,
    ) -> Result<Response<ReleaseRestartLockResponse>, Status> {
        self.call(Call::ReleaseRestartLock(request.into_inner()))
    }

    async fn split(
        &self,
        request: Request<SplitRequest>,
    ) -> Result<Response<SplitResponse>, Status> {
        let request = request.into_inner();
        match request.table.as_str() {
            "rides" => Ok(Response::new(SplitResponse { group: 7, child: 8 })),
            // The child's ID reveals which node received the request.
            "large" => Ok(Response::new(SplitResponse {
                group: request.group,
                child: self.config.node_id,
            })),
            _ => Err(Status::invalid_argument("there is no such table")),
        }
    }

    async fn get_progress(
        &self,
        _: Request<GetProgressRequest>,
    ) -> Result<Response<GetProgressResponse>, Status> {
        Ok(Response::new(GetProgressResponse::default()))
    }

    async fn get_top(
        &self,
        request: Request<GetTopRequest>,
    ) -> Result<Response<GetTopResponse>, Status> {
        let partition = |group: u64, leader: u64, bytes: u64| TopPartition {
            group,
            leader,
            bytes,
            ..TopPartition::default()
        };
        let partitions = match request.into_inner().table.as_str() {
            "large" => vec![partition(5, 1, 10), partition(6, 3, 20)],
            _ => Vec::new(),
        };
        let node = |node_id: u64, cpu: f64| TopNode {
            node_id,
            name: format!("rides-{node_id}"),
            cpu,
            ..TopNode::default()
        };
        Ok(Response::new(GetTopResponse {
            partitions,
            nodes: vec![node(1, 0.5), node(2, 1.5)],
            ..GetTopResponse::default()
        }))
    }

    async fn raise_version(
        &self,
        request: Request<RaiseVersionRequest>,
    ) -> Result<Response<RaiseVersionResponse>, Status> {
        self.call(Call::RaiseVersion(request.into_inner()))
    }
}

fn now_ms() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    since.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, run, flag, path] = arguments.as_slice() else {
        bail!("usage: fake-node run --config FILE")
    };
    if (run.as_str(), flag.as_str()) != ("run", "--config") {
        bail!("usage: fake-node run --config FILE");
    }
    let config = node_config::read(Path::new(path))?.context("no configuration")?;
    let node_dir = Path::new(path).parent().context("no directory")?.to_owned();
    let cluster_dir = node_dir
        .ancestors()
        .nth(2)
        .context("no cluster directory")?
        .to_owned();
    if let Ok(text) = fs::read_to_string(node_dir.join("fail")) {
        let (status, message) = text
            .trim()
            .split_once(' ')
            .context("expected STATUS MESSAGE")?;
        eprintln!("{message}");
        std::process::exit(status.parse()?);
    }
    fs::write(config.data_dir.join("marker"), "used")?;
    shared(&cluster_dir, |model| model.register(config.node_id))?;
    let tls = ServerTlsConfig::new()
        .identity(Identity::from_pem(
            fs::read(&config.tls.cert)?,
            fs::read(&config.tls.key)?,
        ))
        .client_ca_root(Certificate::from_pem(fs::read(&config.tls.ca)?));
    let address = config.listen.peer.parse()?;
    let ignores_term = node_dir.join("ignore-term").exists();
    let name = config.name.clone();
    let fake = Fake {
        config,
        cluster_dir: cluster_dir.clone(),
    };
    let server = Server::builder()
        .tls_config(tls)?
        .add_service(AdminServer::new(fake))
        .serve(address);
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stopped = async {
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            if !ignores_term {
                return;
            }
        }
    };
    tokio::select! {
        result = server => result?,
        () = stopped => append(&cluster_dir.join("stopped"), &name)?,
    }
    Ok(())
}
