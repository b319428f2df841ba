//! Starts a node of a cluster (`kv-node run`).

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use kv_core::ids::NodeId;
use kv_core::meta::adoption::AdoptCopy;
use kv_core::reactor::Tuning;
use kv_core::wire::WIRE_VERSION;
use kv_probes::causes::describe;

use super::Node;
use super::bounds::Bounds;
use super::disk::{Disk, Opened, open_dir};
use super::failure::{Failure, start_failure};
use super::frontends::{listen, load_access};
use super::hooks::{on_fatal, on_full, on_version};
use super::peers::{PeerInbound, Peers, start_gossip};
use super::serve::{Listeners, Parts};
use crate::admin::control::NodeControl;
use crate::backup;
use crate::config::NodeConfig;
use crate::exit::ExitStatus;
use crate::region_transport::Network;
use crate::runtime::direct_reads::DirectReads;
use crate::runtime::{self, Hooks, Prepared};
use crate::storage::disk_errors;
use crate::transport::{self, TlsFiles, Transport};

const REACTORS_MAX: usize = 64;

impl Node {
    pub(super) async fn start_cluster(
        config: NodeConfig,
        threads: usize,
        replicas_max: u32,
        deadline: Duration,
        cors_origins: Vec<String>,
    ) -> Result<Node, Failure> {
        let access = load_access(config.access_config.as_deref(), &[])?;
        let identity = (config.cluster_id, config.node_id);
        let Opened {
            dir,
            space,
            version,
            buffer_scale,
            ..
        } = open_dir(config.data_dir.clone(), Some(identity), &config.copied_from)?;
        let disk = Disk::open(dir, space, buffer_scale, threads)?;
        let (incarnation, nonce) = (disk.incarnation.counter, disk.incarnation.nonce);
        let listener = listen(config.listen.dynamo).await?;
        let kv_listener = listen(config.listen.kv).await?;
        let metrics_listener = listen(config.listen.metrics).await?;
        let regions_listener = match config.listen.regions {
            Some(address) => Some(listen(address).await?),
            None => None,
        };
        let node = NodeId(config.node_id);
        let seeds = config.seeds.iter().map(|s| NodeId(s.id)).collect();
        let runtime_config = runtime::Config {
            node,
            reactors: threads.min(REACTORS_MAX) as u32,
            seed: nonce,
            incarnation,
            nonce,
            version,
            seeds,
            replicas_max,
            buffer_scale,
            tuning: Tuning::default(),
        };
        let prepared = Prepared::new(&runtime_config);
        let Disk {
            dir,
            store,
            log,
            space,
            ..
        } = disk;
        if let Some(detail) = disk_errors::begin(dir.path()) {
            prepared.mailboxes().health.on_damage(&detail);
        }
        let cluster_id = config.cluster_id.to_string();
        if !config.copied_from.is_empty() {
            let seeds = config.seeds.iter();
            let _ = prepared.mailboxes().adoption.set(AdoptCopy {
                cluster_id: cluster_id.clone(),
                peer_addresses: seeds.map(|seed| (seed.id, seed.address.clone())).collect(),
            });
        }
        let control = Arc::new(NodeControl {
            cluster_id: cluster_id.clone(),
            node,
            incarnation,
            mailboxes: prepared.mailboxes(),
            store: store.clone(),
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
        let tls = TlsFiles {
            ca: config.tls.ca.clone(),
            cert: config.tls.cert.clone(),
            key: config.tls.key.clone(),
        };
        let transport_config = transport::Config {
            cluster_id: cluster_id.clone(),
            node_id: node,
            incarnation,
            nonce,
            wire_version: u32::from(WIRE_VERSION),
            listen: config.listen.peer,
            tls,
            limits: transport::Limits {
                connections: Bounds::for_this_machine().peers,
                ..transport::Limits::default()
            },
            metrics: transport::Metrics::default(),
        };
        let transport_metrics = transport_config.metrics.clone();
        let direct_reads =
            DirectReads::new(prepared.mailboxes(), store.clone(), on_fatal(dir.path()));
        let direct_reads = Arc::new(direct_reads);
        let inbound = Arc::new(PeerInbound {
            direct_reads: direct_reads.clone(),
            mailboxes: prepared.mailboxes(),
            fatal: on_fatal(dir.path()),
        });
        let services = crate::admin::service(&cluster_id, control.clone());
        let services = control.proxies.add_to(services, &cluster_id);
        let transport = Transport::start(transport_config, inbound, services)
            .await
            .map_err(|error| {
                let status = match &error {
                    transport::StartError::Listen { source, .. } => {
                        ExitStatus::for_listen_error(source)
                    }
                    transport::StartError::Tls(_) => ExitStatus::Config,
                };
                Failure::new(status, describe(&error))
            })?;
        let transport = Arc::new(transport);
        // Set this before dialing any peer. An older build would reject a wire version above the
        // cluster's.
        transport.set_wire_version(version);
        let addresses: HashMap<NodeId, String> = config
            .seeds
            .iter()
            .filter(|s| s.id != node.0)
            .map(|s| (NodeId(s.id), s.address.clone()))
            .collect();
        transport.set_peers(addresses.clone());
        let peers = Arc::new(Peers {
            transport: OnceLock::new(),
            node,
            seeds: addresses.clone(),
            addresses: parking_lot::Mutex::new(addresses),
        });
        // These cannot fail, because nothing else sets the cells.
        let _ = peers.transport.set(transport.clone());
        let _ = direct_reads.network.set(peers.clone());
        let _ = control.transport.set(transport.clone());
        let certificates = transport.clone();
        let network = Network::new(Box::new(move || certificates.credentials()));
        let _ = control.mailboxes.region_network.set(Arc::new(network));
        start_gossip(&control, &transport).await;
        let hooks = Hooks {
            fatal: on_fatal(dir.path()),
            full: on_full(&control.space, &control.mailboxes),
            version: on_version(dir.path(), Some(transport.clone())),
        };
        let runtime = prepared
            .start(&runtime_config, store, log, peers, hooks)
            .map_err(|error| start_failure(dir.path(), error))?;
        let drain = Duration::from_secs(config.drain_seconds);
        let parts = Parts {
            runtime,
            control,
            transport: Some((transport, transport_metrics)),
            direct_reads: Some(direct_reads),
            dir,
            memory_dir: None,
            backup_source: backup::Source::File(config.backup_config.clone()),
            drain,
            listeners: Listeners {
                dynamo: listener,
                kv: Some(kv_listener),
                metrics: Some(metrics_listener),
                regions: regions_listener,
            },
            cors_origins,
            separate_accounts: false,
            deadline,
        };
        parts.serve().await
    }
}
