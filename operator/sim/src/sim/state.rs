//! What all parts of a run share: the nodes' processes and metadata, chance, and what was found.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use kv_operator::crd::KvCluster;
use kv_operator::model::validate::validate;
use kv_operator::platform::kubernetes;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;
use serde_json::Value;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::counts::Counts;
use super::trace::Trace;
use crate::api::{Key, Server, kinds};
use crate::dataplane::Model;

/// Where everything is.
pub const NAMESPACE: &str = "there";
/// The cluster.
pub const NAME: &str = "rides";

/// How much goes wrong, each as a chance.
#[derive(Clone, Copy, Debug, Default)]
pub struct Faults {
    pub refused: f64,
    pub lost: f64,
    pub hangs: f64,
    pub crash: f64,
    pub repeats: f64,
    /// Of a change to be told late, and how late at most.
    pub late: f64,
    pub late_max: Duration,
    /// For how long watches last at most; none: as a server has it.
    pub watch_max: Option<Duration>,
    /// Of a node to give no answer.
    pub silent: f64,
}

/// A node's process.
#[derive(Clone, Debug)]
pub struct Process {
    pub pod_uid: String,
    /// From when it says that it is ready.
    pub ready_at: Instant,
}

/// What a pod was made to run as that the spec asked for, until it asked for another.
#[derive(Clone, Debug)]
pub struct Asked {
    pub revisions: BTreeSet<String>,
    /// Until when; none: now.
    pub until: Option<Instant>,
}

pub struct State {
    pub rng: ChaCha8Rng,
    pub faults: Faults,
    pub counts: Counts,
    pub trace: Trace,
    pub model: Model,
    /// By node id.
    pub processes: BTreeMap<u64, Process>,
    /// Workers out of reach, by the node that runs there.
    pub away: BTreeMap<u64, Instant>,
    /// Nodes that the operator has stopped and that are not back.
    pub stopped: BTreeSet<u64>,
    pub asked: VecDeque<Asked>,
    /// When a person changed the `KvCluster` last, or an operator was changed.
    pub changed: Instant,
    /// The first thing that is not as it must be.
    pub failure: Option<String>,
    /// The operator must do nothing any more.
    pub is_calm: bool,
    pub to_crash: Option<u32>,
}

/// A run's state.
#[derive(Clone)]
pub struct Shared {
    state: Arc<Mutex<State>>,
    pub server: Server,
    pub crash: Arc<Notify>,
}

impl Shared {
    pub fn new(seed: u64, with_text: bool) -> Self {
        let state = State {
            rng: ChaCha8Rng::seed_from_u64(seed),
            faults: Faults::default(),
            counts: Counts::default(),
            trace: Trace::new(with_text),
            model: Model::default(),
            processes: BTreeMap::new(),
            away: BTreeMap::new(),
            stopped: BTreeSet::new(),
            asked: VecDeque::new(),
            changed: Instant::now(),
            failure: None,
            is_calm: false,
            to_crash: None,
        };
        Self {
            state: Arc::new(Mutex::new(state)),
            server: Server::default(),
            crash: Arc::default(),
        }
    }

    /// To be let go before anything is waited for; taken before the server's, never after.
    pub fn get(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The `KvCluster`, if there is one that stays.
    pub fn cluster(&self) -> Option<KvCluster> {
        let found = self.server.store().get(&key(&kinds::CLUSTER, NAME))?;
        let cluster: KvCluster = serde_json::from_value((*found).clone()).ok()?;
        cluster
            .metadata
            .deletion_timestamp
            .is_none()
            .then_some(cluster)
    }
}

/// An object of the cluster's namespace.
pub fn key(kind: &'static crate::api::Kind, name: &str) -> Key {
    Key {
        kind,
        namespace: NAMESPACE.to_owned(),
        name: name.to_owned(),
    }
}

/// The node that an object belongs to.
pub fn node_of(object: &Value) -> Option<u64> {
    object["metadata"]["labels"]["ringkv.dev/node-id"]
        .as_str()?
        .parse()
        .ok()
}

/// As which revision of its spec a pod was started; with which keys is noted behind it.
pub fn revision_of(pod: &Value) -> &str {
    let noted = pod["metadata"]["annotations"]["ringkv.dev/revision"].as_str();
    noted
        .and_then(|noted| noted.split('.').next())
        .unwrap_or_default()
}

/// The revisions that a spec asks for.
pub fn revisions(cluster: &KvCluster) -> BTreeSet<String> {
    let valid = validate(cluster, kubernetes::DEFAULTS);
    valid.map_or_else(
        |_| BTreeSet::new(),
        |valid| {
            valid
                .groups
                .into_iter()
                .map(|group| group.revision)
                .collect()
        },
    )
}

impl State {
    pub fn chance(&mut self, of: f64) -> bool {
        of > 0.0 && self.rng.random_bool(of)
    }

    /// A time between two, ms.
    pub fn between(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(least..=most))
    }

    pub fn say(&mut self, line: &str) {
        let at = crate::clock::passed_ms();
        self.trace.line(at, line);
    }

    pub fn fail(&mut self, why: String) {
        self.say(&format!("FAILED: {why}"));
        self.failure.get_or_insert(why);
    }

    /// Nodes that run and can be reached.
    pub fn up(&self) -> BTreeSet<u64> {
        let up = self.processes.keys().copied();
        up.filter(|id| !self.away.contains_key(id)).collect()
    }

    /// Takes note of a new spec.
    pub fn ask(&mut self, cluster: &KvCluster) {
        let now = Instant::now();
        if let Some(last) = self.asked.back_mut() {
            last.until = Some(now);
        }
        self.asked.push_back(Asked {
            revisions: revisions(cluster),
            until: None,
        });
        self.changed = now;
    }

    /// Whether a pod of this revision was outdated of late, for who sees things so much later.
    pub fn is_outdated(&self, revision: &str, within: Duration) -> bool {
        let now = Instant::now();
        let of_late = |asked: &&Asked| asked.until.is_none_or(|until| now - until <= within);
        let mut of_late = self.asked.iter().filter(of_late);
        of_late.any(|asked| !asked.revisions.contains(revision))
    }
}
