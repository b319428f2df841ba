//! Checks that the node can write, read, list and delete objects in its backup location, so that a
//! mistake is reported before a backup needs the location.
//!
//! Each node keeps the object `<cluster id>/probes/<node id>`. A node that does not find those of
//! its peers in a directory does not share that directory with them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_archive::{Bucket as _, Error, Host as _, Result};
use kv_core::meta::View;
use kv_core::meta::records::NodeState;
use kv_proto::backup_config::BackupConfig;

use super::Service;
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
}

impl Prober {
    fn new(config: Arc<BackupConfig>) -> Prober {
        Prober {
            interval: Duration::from_millis(config.interval_ms).clamp(INTERVAL_MIN, INTERVAL_MAX),
            config,
            next: Instant::now(),
            missing: BTreeMap::new(),
        }
    }

    async fn probe(&mut self, service: &Service, view: &View) -> Result<()> {
        let location = service.locations.own().ok_or(Error::NoLocation)?;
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
