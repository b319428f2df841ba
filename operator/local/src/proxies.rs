//! Runs the proxies of a local cluster's caches. Each has a directory `caches/<cache>-<n>/`, with
//! the same files and the same lock as that of a node, so a new operator adopts it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Child;
use std::time::Duration;

use kube::ResourceExt;
use kv_crd::cache::KvCache;
use kv_crd::{Endpoint, KvCluster};
use kv_operator_core::model::tls::Policy;
use kv_operator_core::platform::cache_config::{self, Surroundings};
use kv_proto::cache_config::{CacheConfig, Listen, Tls};
use rustix::process::Signal;
use tokio::time::Instant;

use super::backoff::Backoff;
use super::dir::{Dir, NodeDir, read_json, remove_if_exists, write_file};
use super::process::Process;
use super::{Error, Options, identity, launch, log, node_config, ports, tls};

/// The first proxy gets the well-known ports of the tenth node, such as 8090.
const FIRST_PORT_INDEX: u16 = 9;
/// How long a proxy that is being replaced keeps serving.
const DRAIN_SECONDS: u64 = 1;
/// How long a replaced proxy may take to start before the next one is stopped.
const START_TIME: Duration = Duration::from_secs(2);

/// A proxy that this operator has started.
#[derive(Debug, Default)]
struct Started {
    child: Option<(Child, Instant)>,
    backoff: Backoff,
    not_before: Option<Instant>,
    was_told_to_stop: bool,
}

/// Supervises the proxies of one cluster.
#[derive(Debug)]
pub struct Proxies {
    dir: Dir,
    options: Options,
    caches: Vec<KvCache>,
    started: BTreeMap<String, Started>,
}

/// Reads a proxy's configuration, which is the only record of its ports.
fn read_config(proxy: &NodeDir) -> Result<Option<CacheConfig>, Error> {
    read_json(&proxy.config())
}

/// Returns the endpoints of the running proxies. `scheme` is that of the nodes.
///
/// # Errors
/// Fails if the directory cannot be read.
pub fn endpoints(dir: &Dir, scheme: &str) -> Result<Vec<Endpoint>, Error> {
    let mut endpoints = Vec::new();
    for proxy in dir.proxy_dirs()? {
        // The lock cannot be tested here, because that could make a concurrent start fail.
        let is_running = Process::read(&proxy.pid())?.is_some_and(|process| process.is_alive());
        let Some(CacheConfig { listen, .. }) = read_config(&proxy)?.filter(|_| is_running) else {
            continue;
        };
        for (name, address) in [("cache", listen.dynamo), ("cache-grpc", listen.kv)] {
            endpoints.push(Endpoint {
                name: name.to_owned(),
                node: proxy.name().to_owned(),
                url: format!("{scheme}://{address}"),
            });
        }
    }
    Ok(endpoints)
}

impl Proxies {
    /// Creates a supervisor without caches.
    #[must_use]
    pub fn new(dir: Dir, options: Options) -> Self {
        Self {
            dir,
            options,
            caches: Vec::new(),
            started: BTreeMap::new(),
        }
    }

    /// Replaces the desired caches, and returns whether they have changed.
    pub fn set_caches(&mut self, caches: Vec<KvCache>) -> bool {
        std::mem::replace(&mut self.caches, caches) != self.caches
    }

    /// Starts, replaces and removes proxies. It passes a line for the terminal to `report` for each
    /// such step.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn reconcile(
        &mut self,
        cluster: &KvCluster,
        policy: &Policy,
        mut report: impl FnMut(String),
    ) -> Result<(), Error> {
        self.reap(&mut report);
        if cluster.spec.paused == Some(true) {
            return self.restart_exited(&mut report);
        }
        let mut wanted = BTreeMap::new();
        let is_awake = cluster.spec.hibernate != Some(true);
        for cache in self.caches.iter().filter(|_| is_awake) {
            let names = (1..=cache.spec.replicas).map(|n| format!("{}-{n}", cache.name_any()));
            wanted.extend(names.map(|name| (name, cache.clone())));
        }
        for proxy in self.dir.proxy_dirs()? {
            if wanted.contains_key(proxy.name()) {
                continue;
            }
            if launch::is_locked(&proxy)? {
                self.stop(&proxy, &mut report)?;
            } else {
                remove_if_exists(proxy.root())?;
            }
        }
        // A proxy needs the cluster's identity, its CA and its access keys in order to start.
        let identity = identity::read(&self.dir.identity())?;
        let Some(identity) = identity.filter(|_| !wanted.is_empty()) else {
            return Ok(());
        };
        let seeds = self.seeds()?;
        if seeds.is_empty() || !self.dir.access_config().exists() {
            return Ok(());
        }
        let (mut outdated, mut is_disrupted) = (None, false);
        for (index, (name, cache)) in (0..).zip(&wanted) {
            let proxy = self.dir.proxy(name);
            if !tls::ensure_proxy(&self.dir, &identity.cluster_id, policy, &proxy)? {
                return Ok(());
            }
            let before = read_config(&proxy)?;
            let listen = match &before {
                Some(before) => before.listen,
                None => self.choose_ports(index)?,
            };
            let surroundings = self.surroundings(&proxy, &identity.cluster_id, listen, &seeds);
            let config = cache_config::build(cache, surroundings);
            is_disrupted |= self.is_starting(name);
            if !launch::is_locked(&proxy)? {
                is_disrupted = true;
                self.start(&proxy, &config, &mut report)?;
                continue;
            }
            // A running proxy learns of other nodes by itself.
            let seeds = seeds.clone();
            if before.map(|before| CacheConfig { seeds, ..before }) != Some(config) {
                outdated.get_or_insert(proxy.clone());
            }
            // A log that cannot be trimmed must not keep the proxies from running.
            let _ = log::trim(&proxy);
        }
        match outdated.filter(|_| !is_disrupted) {
            Some(proxy) => self.stop(&proxy, &mut report),
            None => Ok(()),
        }
    }

    /// Restarts the proxies that have exited, with their previous configuration.
    fn restart_exited(&mut self, report: &mut impl FnMut(String)) -> Result<(), Error> {
        for proxy in self.dir.proxy_dirs()? {
            if let Some(config) = read_config(&proxy)?
                && !launch::is_locked(&proxy)?
            {
                self.start(&proxy, &config, report)?;
            }
        }
        Ok(())
    }

    fn is_starting(&self, name: &str) -> bool {
        let child = self
            .started
            .get(name)
            .and_then(|started| started.child.as_ref());
        child.is_some_and(|(_, since)| since.elapsed() < START_TIME)
    }

    /// Collects the proxies that have exited, and delays the restart of those that have failed.
    fn reap(&mut self, report: &mut impl FnMut(String)) {
        for (name, started) in &mut self.started {
            let Some((child, since)) = &mut started.child else {
                continue;
            };
            let Ok(Some(status)) = child.try_wait() else {
                continue;
            };
            if !started.was_told_to_stop {
                started.not_before = Some(Instant::now() + started.backoff.failed(since.elapsed()));
                let log = self.dir.proxy(name).log();
                report(format!("{name}: exited ({status}); see {}", log.display()));
            }
            started.child = None;
        }
    }

    fn start(
        &mut self,
        proxy: &NodeDir,
        config: &CacheConfig,
        report: &mut impl FnMut(String),
    ) -> Result<(), Error> {
        let started = self.started.entry(proxy.name().to_owned()).or_default();
        if started.child.is_some() || started.not_before.is_some_and(|at| Instant::now() < at) {
            return Ok(());
        }
        // The file is written only here, so it always describes the running process.
        let text = serde_json::to_vec_pretty(config).map_err(|source| Error::Corrupt {
            path: proxy.config(),
            source,
        })?;
        write_file(&proxy.config(), &text)?;
        let child = launch::spawn_proxy(&self.options.binaries, proxy)?;
        (started.child, started.was_told_to_stop) = (Some((child, Instant::now())), false);
        let (name, address) = (proxy.name(), config.listen.dynamo);
        report(format!(
            "{name}: proxy of cache {} on {address}",
            config.cache
        ));
        Ok(())
    }

    fn stop(&mut self, proxy: &NodeDir, report: &mut impl FnMut(String)) -> Result<(), Error> {
        let started = self.started.entry(proxy.name().to_owned()).or_default();
        let Some(process) = Process::of_node(proxy).filter(|_| !started.was_told_to_stop) else {
            return Ok(());
        };
        process
            .signal(Signal::TERM)
            .map_err(|source| Error::Signal {
                node: proxy.name().to_owned(),
                pid: process.pid,
                source,
            })?;
        started.was_told_to_stop = true;
        report(format!("{}: stopping", proxy.name()));
        Ok(())
    }

    fn seeds(&self) -> Result<Vec<String>, Error> {
        let mut seeds = Vec::new();
        for node in self.dir.node_dirs()? {
            let config = node_config::read(&node.config())?;
            seeds.extend(config.map(|config| config.advertise.peer));
        }
        Ok(seeds)
    }

    fn surroundings(
        &self,
        proxy: &NodeDir,
        cluster_id: &str,
        listen: Listen,
        seeds: &[String],
    ) -> Surroundings {
        Surroundings {
            cluster_id: cluster_id.to_owned(),
            listen,
            tls: Tls {
                ca: tls::ca_path(&self.dir),
                cert: proxy.cert(),
                key: proxy.key(),
            },
            seeds: seeds.to_vec(),
            access_config: self.dir.access_config(),
            drain_seconds: DRAIN_SECONDS,
        }
    }

    /// Chooses ports that no node or proxy of the manifest has, even if it is not running.
    fn choose_ports(&self, index: u16) -> Result<Listen, Error> {
        let mut taken = BTreeSet::new();
        for dir in self.options.siblings.iter().chain([&self.dir]) {
            for node in dir.node_dirs()? {
                let config = node_config::read(&node.config())?;
                let addresses = config.into_iter().flat_map(|config| {
                    let listen = config.listen;
                    let all = [listen.dynamo, listen.kv, listen.peer, listen.metrics];
                    all.into_iter().chain(listen.regions)
                });
                let addresses = addresses.filter_map(|address| address.parse::<SocketAddr>().ok());
                taken.extend(addresses.map(|address| address.port()));
            }
            taken.extend(ports_of(dir)?);
        }
        // Proxies count downwards, away from the ports of the next cluster.
        let first = self
            .options
            .position
            .saturating_mul(10)
            .saturating_add(FIRST_PORT_INDEX);
        let chosen = ports::choose(first.saturating_sub(index), self.options.ports, &mut taken)?;
        let address = |port| SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        Ok(Listen {
            dynamo: address(chosen.dynamo),
            kv: address(chosen.kv),
            metrics: address(chosen.metrics),
        })
    }
}

/// Returns the ports of a cluster's proxies.
///
/// # Errors
/// Fails if the directory cannot be read.
fn ports_of(dir: &Dir) -> Result<Vec<u16>, Error> {
    let proxies = dir.proxy_dirs()?;
    let configs: Result<Vec<_>, _> = proxies.iter().map(read_config).collect();
    let listens = configs?.into_iter().flatten().map(|config| config.listen);
    let addresses = listens.flat_map(|listen| [listen.dynamo, listen.kv, listen.metrics]);
    Ok(addresses.map(|address| address.port()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_ports_of_a_corrupt_configuration_do_not_count_as_free() {
        let root = tempfile::tempdir().expect("directory");
        let dir = Dir::create(root.path()).expect("created");
        let proxy = dir.proxy("cache-1");
        std::fs::create_dir_all(proxy.root()).expect("created");
        std::fs::write(proxy.key(), "").expect("written");
        std::fs::write(proxy.config(), "{").expect("written");
        let error = ports_of(&dir).expect_err("corrupt").to_string();
        assert!(error.contains("is corrupt (move it away"), "{error}");
    }
}
