//! Checks that the node can write, read, list and delete objects in its backup location, so that a
//! mistake is reported before a backup needs the location.
//!
//! Each node keeps the object `<cluster id>/probes/<node id>`. A node that does not find those of
//! its peers in a directory does not share that directory with them.
//!
//! A probe also compares the encryption keys with the location, and takes part in their rotation.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_backup::encryption::register::Register;
use kv_backup::{Bucket as _, Error, Host as _, Result};
use kv_core::meta::View;
use kv_core::meta::records::NodeState;
use kv_proto::backup_config::BackupConfig;

use super::Service;
use super::keys::{Accepted, keyring_of};
use super::locations::name_of;
use super::objects::Objects;

const TICK: Duration = Duration::from_secs(1);
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(30);
const INTERVAL_WHILE_FAILING: Duration = Duration::from_secs(5);
/// A peer's probe may be missing for this many intervals, because peers get a new configuration at
/// different times.
const MISSING_INTERVALS_MAX: u32 = 5;

pub(super) async fn run(service: Arc<Service>) {
    if service.locations.is_built_in() {
        return;
    }
    let mut prober: Option<Prober> = None;
    loop {
        let (config, view) = (service.locations.config(), service.view());
        if prober.as_ref().map(|prober| &prober.config) != config.as_ref() {
            prober = config.map(Prober::new);
        }
        let is_due = |prober: &&mut Prober| prober.next <= Instant::now() && view.state.is_loaded();
        if let Some(prober) = prober.as_mut().filter(is_due) {
            let result = prober.probe(&service, &view).await;
            let wait = match result {
                Ok(()) if prober.is_rotating => INTERVAL_MIN,
                Ok(()) => prober.interval,
                Err(_) => prober.interval.min(INTERVAL_WHILE_FAILING),
            };
            prober.next = Instant::now() + wait;
            let result = result.map_err(|error| error.to_string());
            service.locations.probed(&prober.config, result);
        }
        tokio::time::sleep(TICK).await;
    }
}

/// The probes of one configuration.
struct Prober {
    config: Arc<BackupConfig>,
    interval: Duration,
    next: Instant,
    /// Since when the probe of each peer has been missing.
    missing: BTreeMap<u64, Instant>,
    /// The newest key does not encrypt yet.
    is_rotating: bool,
}

impl Prober {
    fn new(config: Arc<BackupConfig>) -> Prober {
        Prober {
            interval: Duration::from_millis(config.interval_ms).clamp(INTERVAL_MIN, INTERVAL_MAX),
            config,
            next: Instant::now(),
            missing: BTreeMap::new(),
            is_rotating: false,
        }
    }

    /// Lets the workers use the configured keys, unless they contradict the location.
    async fn check_keys(
        &mut self,
        service: &Service,
        view: &View,
        objects: &Objects,
    ) -> Result<()> {
        let keys = keyring_of(&self.config.location.encryption_keys)?;
        let timeline = view.state.timeline_directory();
        let register = Register {
            bucket: objects,
            cluster_id: &view.state.cluster.cluster_id,
            timeline: &timeline,
            now_ms: service.now().wall_ms,
        };
        let active = register.check(&keys).await?;
        let in_use = active.as_ref().map(|active| active.key.number());
        let waiting = keys.newest().filter(|key| Some(key.number()) != in_use);
        let accepted = Accepted {
            location: name_of(&self.config),
            cluster_id: register.cluster_id.to_owned(),
            keys: keys.clone(),
            active,
        };
        service.locations.keys.accept(accepted, register.now_ms);
        self.is_rotating = waiting.is_some();
        if let Some(key) = waiting {
            register.announce(key, service.node().0).await?;
            // A node that is down gets no work, and reads the current keys when it starts.
            if view.meta_leader == Some(service.node()) {
                let nodes = kv_backup::live_nodes(view);
                register.activate(key, &nodes).await?;
            }
        }
        Ok(())
    }

    async fn probe(&mut self, service: &Service, view: &View) -> Result<()> {
        let location = name_of(&self.config);
        let objects = Objects::new(service.locations.open(&location)?, None);
        let folder = format!("{}/probes/", view.state.cluster.cluster_id);
        let name = format!("{folder}{}", service.node().0);
        // A copy of the cluster writes the same object, which must not fail the original's probe.
        let content = Bytes::from(name.clone());
        objects.put(&name, content.clone()).await?;
        if objects.get(&name).await? != content {
            let message = format!("{location} does not return the object {name} as it was written");
            return Err(Error::Bucket(message));
        }
        objects.delete(&format!("{name}-absent")).await?;
        let is_directory = location.starts_with("file:");
        let limit = if is_directory { usize::MAX } else { 1 };
        let names = objects.list(&folder, "", limit).await?;
        self.check_keys(service, view, &objects).await?;
        if !is_directory {
            return Ok(());
        }
        let nodes = view.state.nodes.values();
        let absent = nodes.filter(|node| {
            node.state() == NodeState::Up && !names.contains(&format!("{folder}{}", node.id))
        });
        let since = |id| self.missing.get(&id).copied().unwrap_or_else(Instant::now);
        self.missing = absent.map(|node| (node.id, since(node.id))).collect();
        let timeout = self.interval * MISSING_INTERVALS_MAX;
        let overdue = self.missing.iter().find(|(_, at)| at.elapsed() > timeout);
        match overdue.and_then(|(id, _)| view.state.nodes.get(id)) {
            None => Ok(()),
            Some(node) => Err(Error::Bucket(format!(
                "{location} is not shared with node {}: mount the same directory on all nodes",
                node.name
            ))),
        }
    }
}
