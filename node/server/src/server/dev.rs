//! Starts a single-node cluster (`kv-node dev`). It runs the same code as any other node, without
//! peers.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use kv_access::config::User;
use kv_core::ids::NodeId;
use kv_core::meta::MetaState;
use kv_core::meta::records::{Enforcement, Node as NodeRecord, Settings};
use kv_core::meta::wire::{Change, Configure};
use kv_core::reactor::{Input, Tuning};

use super::Node;
use super::disk::{Disk, Opened, open_dir};
use super::failure::{Failure, retire, start_failure};
use super::frontends::{listen, load_access};
use super::hooks::{on_fatal, on_full, on_version};
use super::serve::{Listeners, Parts};
use crate::admin::control::NodeControl;
use crate::backup;
use crate::exit::ExitStatus;
use crate::runtime::mailbox::Event;
use crate::runtime::{self, Hooks, NoNetwork, Prepared};
use crate::storage::MemoryDir;

const FIRST_TOKEN: u64 = 0;

/// The options of `kv-node dev`.
#[derive(Clone, Debug)]
pub struct DevConfig {
    pub listen: SocketAddr,
    /// The address of the gRPC API. `None` disables it.
    pub grpc: Option<SocketAddr>,
    pub metrics: Option<SocketAddr>,
    /// `None` selects a directory in memory, which is lost when the process exits.
    pub data_dir: Option<PathBuf>,
    /// The directory whose subdirectories stand in for S3 buckets. `None` selects `buckets` in the
    /// data directory.
    pub buckets_dir: Option<PathBuf>,
    /// The users whose keys may sign requests. If there are none, any signature is accepted.
    pub keys: Vec<User>,
    /// A file with a [`kv_access::Config`], which takes the place of `keys`.
    pub access_config: Option<PathBuf>,
    /// See [`kv_dynamo::Config::cors_origins`].
    pub cors_origins: Vec<String>,
    pub deadline: Duration,
    /// The interval between scans for expired items. Zero selects the default.
    pub ttl_interval: Duration,
    /// Whether all clients share one set of tables. Otherwise, if `keys` is empty, each access key
    /// and region has its own.
    pub shared: bool,
    /// Whether provisioned units and on-demand maxima throttle requests.
    pub enforce_capacity: bool,
}

impl Node {
    pub(super) async fn start_dev(config: DevConfig) -> Result<Node, Failure> {
        let access = load_access(config.access_config.as_deref(), &config.keys)?;
        let memory_dir = match &config.data_dir {
            Some(_) => None,
            None => Some(MemoryDir::new().map_err(|e| {
                Failure::new(
                    ExitStatus::for_io_error(&e),
                    format!("cannot create a directory in memory: {e}"),
                )
            })?),
        };
        let path = config
            .data_dir
            .clone()
            .or_else(|| memory_dir.as_ref().map(|d| d.path().to_owned()))
            .unwrap_or_default();
        let listener = listen(config.listen).await?;
        let metrics_listener = match config.metrics {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let kv_listener = match config.grpc {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let Opened {
            dir,
            space,
            cluster,
            node,
            version,
            buffer_scale,
        } = open_dir(path, None, &[])?;
        let disk = Disk::open(dir, space, buffer_scale, 1)?;
        let (incarnation, nonce) = (disk.incarnation.counter, disk.incarnation.nonce);
        let mut tuning = Tuning::default();
        if !config.ttl_interval.is_zero() {
            tuning.ttl_interval_us = config.ttl_interval.as_micros() as u64;
        }
        let runtime_config = runtime::Config {
            node: NodeId(node),
            reactors: 1,
            seed: nonce,
            incarnation,
            nonce,
            version,
            seeds: vec![NodeId(node)],
            replicas_max: crate::machine::Memory::detect().replicas_max(),
            buffer_scale,
            tuning,
        };
        let prepared = Prepared::new(&runtime_config);
        let mailboxes = prepared.mailboxes();
        let Disk {
            dir,
            store,
            log,
            space,
            ..
        } = disk;
        let hooks = Hooks {
            fatal: on_fatal(dir.path()),
            full: on_full(&space, &mailboxes),
            version: on_version(dir.path(), None),
        };
        let recovered = log.recover().map_err(Failure::from);
        let recovered = recovered.map_err(|failure| retire(dir.path(), failure))?;
        let known = !recovered.is_empty();
        let runtime = prepared
            .start(&runtime_config, store, log, Arc::new(NoNetwork), hooks)
            .map_err(|error| start_failure(dir.path(), error))?;
        // Users restart this node with a later clock to test what happens as their data ages.
        mailboxes.health.clock.bootstrap(mailboxes.now());
        let settings = Some(Settings {
            enforcement: if config.enforce_capacity {
                Enforcement::All as i32
            } else {
                Enforcement::Off as i32
            },
            ..Settings::default()
        });
        if !known {
            let own = NodeRecord {
                id: node,
                name: "dev".into(),
                zone: "dev".into(),
                host: "localhost".into(),
                weight: 1,
                tokens: vec![Bytes::copy_from_slice(
                    &u128::from(FIRST_TOKEN).to_be_bytes(),
                )],
                ..Default::default()
            };
            let mut state = MetaState::bootstrap(cluster.to_string(), vec![own], 1, 1);
            state.cluster.settings.clone_from(&settings);
            let event = Event::Input(Input::Bootstrap(Box::new(state)));
            runtime
                .mailboxes
                .to_reactor(0, event)
                .map_err(|e| Failure::new(ExitStatus::Internal, e))?;
        }
        let control = Arc::new(NodeControl {
            cluster_id: cluster.to_string(),
            node: NodeId(node),
            incarnation,
            mailboxes: runtime.mailboxes.clone(),
            store: runtime.store.clone(),
            space,
            transport: OnceLock::new(),
            gossip: OnceLock::new(),
            database: OnceLock::new(),
            backups: OnceLock::new(),
            console: OnceLock::new(),
            scheduler_status: Default::default(),
            trust_reports: Arc::default(),
            proxies: Arc::default(),
            access,
        });
        let backup_source = backup::Source::BuiltIn {
            backups: dir.path().join("backups"),
            buckets: (config.buckets_dir.clone()).unwrap_or_else(|| dir.path().join("buckets")),
        };
        let parts = Parts {
            runtime,
            control,
            transport: None,
            direct_reads: None,
            dir,
            memory_dir,
            backup_source,
            drain: Duration::ZERO,
            listeners: Listeners {
                dynamo: listener,
                kv: kv_listener,
                metrics: metrics_listener,
                regions: None,
            },
            cors_origins: config.cors_origins.clone(),
            separate_accounts: !config.shared,
            deadline: config.deadline,
        };
        let node = parts.serve().await?;
        // The data directory may come from a start with other options.
        if node.control.mailboxes.view().state.cluster.settings != settings {
            let configure = Configure {
                replication_factor: 0,
                settings,
            };
            if let Err(error) = node.control.apply(Change::Configure(configure)).await {
                node.stop().await;
                return Err(Failure::new(ExitStatus::Internal, error));
            }
        }
        Ok(node)
    }
}
