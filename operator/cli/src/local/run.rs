//! `kv-operator local -f FILE`: the operator's main loop, which runs in the foreground. It runs
//! every cluster of the manifest, each with its own directory and state.
//!
//! ```text
//! every 100 ms ──► manifest changed? ──► validate ──► applied spec (status.json)
//!       │
//! SIGCHLD ───────► reconcile ──► status.json, terminal
//! SIGINT, SIGTERM, SIGHUP ──► stop all nodes in order ──► exit 0  (second SIGINT: exit at once)
//! ```

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use jiff::Timestamp;
use kv_crd::cache::KvCache;
use kv_crd::condition::{self, ConditionType, Reason};
use kv_crd::manifest::ManifestError;
use kv_crd::pipeline::KvPipeline;
use kv_crd::{KvCluster, KvClusterStatus};
use kv_local::dir::{Dir, Lock};
use kv_local::launch::Binaries;
use kv_local::pipelines::Pipelines;
use kv_local::ports::Preference;
use kv_local::proxies::Proxies;
use kv_local::{LocalPlatform, Options, identity, tls};
use kv_operator_core::admin_client::AdminClients;
use kv_operator_core::error_chain::chain;
use kv_operator_core::model::Defaults;
use kv_operator_core::model::access::DeclaredKey;
use kv_operator_core::model::event::Journal;
use kv_operator_core::model::validate::validate;
use kv_operator_core::reconcile::status::RejectedSpec;
use kv_operator_core::reconcile::{self, Outcome};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::Instrument;

use super::object::{Store, seconds};
use super::shutdown::{self, GRACE};
use super::signals::Signals;
use super::terminal::{self, Terminal};
use super::watch::{Change, Watch};
use super::{
    Error, caches, console, documents, hints, keys, operations, pipelines, program, status,
};
use crate::commands::{self, manifest_file};

/// The poll interval of the manifest, and the reconcile interval while the cluster is starting or
/// changing.
const TICK: Duration = Duration::from_millis(100);
/// The reconcile interval of a ready, idle cluster.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// The reconcile interval once the cluster has been unready or busy for [`SLOW_DOWN_AFTER`].
const SLOW_INTERVAL: Duration = Duration::from_millis(500);
const SLOW_DOWN_AFTER: Duration = Duration::from_secs(10);

/// The command-line arguments.
#[derive(Clone, Debug)]
pub struct Arguments {
    /// The `KvCluster` manifest.
    pub file: PathBuf,
    /// The cluster's directory, or the parent of the directories of several clusters. By default,
    /// each cluster uses `.ringkv/<name>` next to the manifest.
    pub dir: Option<PathBuf>,
    /// The `kv-node` binary. By default, it is searched for.
    pub node_binary: Option<PathBuf>,
    /// Which ports are tried first.
    pub ports: Preference,
    /// Whether each cluster gets a web console.
    pub has_console: bool,
}

/// Runs the clusters until a signal stops it.
///
/// # Errors
/// Fails if the initial manifest is invalid, the directory is unusable, or a second Ctrl-C
/// interrupts the shutdown.
pub async fn run(arguments: Arguments) -> Result<(), Error> {
    let mut operators = open_all(&arguments)?;
    if let Some(warning) = kv_probes::profile::WARNING {
        terminal::print(&format!("Warning: {warning}"));
    }
    if arguments.has_console {
        start_consoles(&mut operators, arguments.ports).await?;
    }
    // The terminal of a single cluster prints its own hints.
    let mut needs_hints = operators.len() > 1;
    let mut signals = Signals::new().map_err(Error::Signals)?;
    let mut children = signal(SignalKind::child()).map_err(Error::Signals)?;
    let mut ticks = interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        // Cancelling a reconcile is as safe as a crash between two steps: the next one continues
        // from the observed state.
        let is_stop = tokio::select! {
            biased;
            () = signals.stop() => true,
            _ = children.recv() => {
                for operator in &mut operators {
                    operator.last_reconcile = None;
                }
                false
            }
            _ = ticks.tick() => false,
        };
        if is_stop {
            break;
        }
        for operator in &mut operators {
            let watched = operator.watch_file();
            operator.handle_result(Task::File, watched)?;
        }
        let due = operators.iter_mut().filter(|operator| operator.is_due());
        let reconciles = due.map(async |operator| {
            let result = operator.reconcile().await;
            operator.handle_result(Task::Reconcile, result)
        });
        tokio::select! {
            biased;
            () = signals.stop() => break,
            result = try_join_all(reconciles) => result?,
        };
        if needs_hints && let Some(text) = hints_of(&operators) {
            terminal::print(&text);
            needs_hints = false;
        }
    }
    stop(&mut operators, &mut signals).await
}

/// Opens the directory of each cluster in the manifest. Nothing is created unless all are valid.
fn open_all(arguments: &Arguments) -> Result<Vec<Operator>, Error> {
    let file = &arguments.file;
    let text = manifest_file::read(file)?;
    let documents = documents::split(&text);
    let mut paths = Vec::new();
    for document in &documents {
        let object = parse_document(file, document, None)?;
        Declared::read(file, &text, &object)?;
        let name = object.metadata.name.unwrap_or_default();
        documents::select(file, &text, &name)?;
        let dir = arguments.dir.as_deref();
        let path = documents::directory(file, dir, &name, documents.len() == 1)?;
        paths.push((name, path));
    }
    let binaries = Binaries::find(arguments.node_binary.as_deref())?;
    let dirs = paths.iter().map(|(_, path)| Dir::create(path));
    let dirs = dirs.collect::<Result<Vec<Dir>, _>>()?;
    let open = |(position, ((name, _), dir)): (u16, (&(String, PathBuf), &Dir))| {
        let siblings = dirs.iter().filter(|other| other.root() != dir.root());
        let options = Options {
            cluster_name: name.clone(),
            binaries: binaries.clone(),
            ports: arguments.ports,
            position,
            siblings: siblings.cloned().collect(),
        };
        Operator::open(file, &text, dir.clone(), options)
    };
    (0..).zip(paths.iter().zip(&dirs)).map(open).collect()
}

/// Starts the console of each cluster. Their ports descend, because those of the nodes ascend.
async fn start_consoles(operators: &mut [Operator], ports: Preference) -> Result<(), Error> {
    for (port, operator) in (1..=kv_console::DEFAULT_PORT).rev().zip(operators) {
        let port = if ports == Preference::Any { 0 } else { port };
        let link = console::spawn(operator.dir.clone(), port).await?;
        operator.terminal.set_console(link);
    }
    Ok(())
}

/// Returns the example commands for several clusters, once this process has seen all of them ready.
fn hints_of(operators: &[Operator]) -> Option<String> {
    let mut clusters = Vec::new();
    for operator in operators {
        operator.last_status.observed_generation?;
        clusters.push((operator.store.get()?, operator.dir.root()));
    }
    hints::of_clusters(&clusters, &program())
}

/// Stops the nodes of all clusters.
async fn stop(operators: &mut [Operator], signals: &mut Signals) -> Result<(), Error> {
    let is_interrupted = tokio::select! {
        biased;
        () = signals.second_interrupt() => true,
        // A cluster that cannot be stopped must not keep the others running.
        results = join_all(operators.iter_mut().map(Operator::stop)) => {
            results.into_iter().collect::<Result<(), Error>>()?;
            false
        }
    };
    let (true, [first, others @ ..]) = (is_interrupted, &*operators) else {
        return Ok(());
    };
    let mut nodes = Vec::new();
    for operator in &*operators {
        operator.terminal.close();
        nodes.extend(shutdown::names(&shutdown::running(&operator.dir)?));
    }
    let root = first.dir.root();
    let parent = root.parent().filter(|_| !others.is_empty());
    let dir = parent.unwrap_or(root).to_owned();
    Err(Error::Interrupted { nodes, dir })
}

/// A recurring task of the main loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    File,
    Reconcile,
}

/// The resources of a manifest that belong to one cluster.
struct Declared {
    keys: Vec<DeclaredKey>,
    caches: Vec<KvCache>,
    pipelines: Vec<KvPipeline>,
}

impl Declared {
    fn read(file: &Path, text: &str, cluster: &KvCluster) -> Result<Self, Error> {
        Ok(Self {
            keys: keys::declared(file, text, cluster)?,
            caches: caches::declared(file, text, cluster)?,
            pipelines: pipelines::declared(file, text, cluster)?,
        })
    }
}

/// The state of the main loop for one cluster.
struct Operator {
    file: PathBuf,
    /// The number of clusters that the manifest had at the start.
    count: usize,
    dir: Dir,
    _lock: Lock,
    watch: Watch,
    store: Store,
    platform: LocalPlatform,
    proxies: Proxies,
    pipelines: Pipelines,
    dataplane: AdminClients,
    journal: Journal,
    terminal: Terminal,
    rejected: Option<RejectedSpec>,
    last_reconcile: Option<Instant>,
    not_ready_since: Option<Instant>,
    last_status: KvClusterStatus,
    /// The last error message of each task that is failing.
    failures: BTreeMap<Task, String>,
}

impl Operator {
    fn open(file: &Path, text: &str, dir: Dir, options: Options) -> Result<Self, Error> {
        let name = &options.cluster_name;
        let lock = dir.lock_as_operator()?;
        check_owner(&dir, name)?;
        let mut store = Store::open(dir.clone())?;
        // Parse again to check immutable fields against the applied spec.
        let document = documents::select(file, text, name)?;
        let object = parse_document(file, &document, store.get())?;
        let declared = Declared::read(file, text, &object)?;
        let mut proxies = Proxies::new(dir.clone(), options.clone());
        proxies.set_caches(declared.caches);
        let mut pipelines = Pipelines::new(dir.clone(), file, &options.binaries.node);
        pipelines.set_pipelines(declared.pipelines);
        store.apply(object, Timestamp::now())?;
        let terminal = if options.siblings.is_empty() {
            Terminal::new(dir.clone())
        } else {
            Terminal::shared(dir.clone(), name)
        };
        terminal.print_line(&format!("cluster {name} in {}", dir.root().display()));
        let mut platform = LocalPlatform::new(dir.clone(), options);
        platform.set_access_keys(declared.keys);
        Ok(Self {
            watch: Watch::new(file, text.to_owned()),
            platform,
            proxies,
            pipelines,
            dataplane: AdminClients::new(tls::operator_paths(&dir)),
            file: file.to_owned(),
            count: documents::split(text).len(),
            dir,
            _lock: lock,
            store,
            journal: Journal::default(),
            terminal,
            rejected: None,
            last_reconcile: None,
            not_ready_since: None,
            last_status: KvClusterStatus::default(),
            failures: BTreeMap::new(),
        })
    }

    fn parse_all(&self, text: &str) -> Result<(KvCluster, Declared), Error> {
        let object = parse(&self.file, text, self.store.get())?;
        let declared = Declared::read(&self.file, text, &object)?;
        Ok((object, declared))
    }

    /// Applies a changed manifest. If it is invalid, the previous spec remains in effect.
    fn watch_file(&mut self) -> Result<(), Error> {
        let file = self.file.display().to_string();
        let (reason, message) = match self.watch.poll() {
            Change::None => return Ok(()),
            Change::Missing => (Reason::InvalidSpec, format!("{file} no longer exists")),
            Change::Unreadable(error) => {
                (Reason::InvalidSpec, format!("cannot read {file}: {error}"))
            }
            Change::Text(text) => match self.parse_all(&text) {
                Ok((object, declared)) => {
                    let applied = self.store.apply(object, Timestamp::now());
                    let is_new = applied.inspect_err(|_| self.watch.reset())?;
                    let was_rejected = self.rejected.take().is_some();
                    let has_new_keys = self.platform.set_access_keys(declared.keys);
                    let has_new_caches = self.proxies.set_caches(declared.caches);
                    let has_new_pipelines = self.pipelines.set_pipelines(declared.pipelines);
                    if is_new || has_new_keys || has_new_caches || has_new_pipelines {
                        self.terminal.print_line(&format!("{file} applied"));
                    } else if was_rejected {
                        self.terminal.print_line(&format!("{file} is valid again"));
                    }
                    if documents::split(&text).len() > self.count {
                        let advice = "has a new document; restart kv-operator if it is a \
                                      KvCluster, or else remove it (other kinds need Kubernetes)";
                        self.terminal.print_line(&format!("{file} {advice}"));
                    }
                    self.last_reconcile = None;
                    return Ok(());
                }
                Err(error) => {
                    self.revoke_deleted_keys(&text);
                    (reason_of(&error), error.to_string())
                }
            },
        };
        self.terminal
            .print_line(&format!("{message}\nkeeping the last valid spec"));
        self.rejected = Some(RejectedSpec { reason, message });
        self.last_reconcile = None;
        Ok(())
    }

    /// Revokes the keys that were deleted from an invalid manifest, so that a mistake elsewhere
    /// does not keep them valid.
    fn revoke_deleted_keys(&mut self, text: &str) {
        let cluster = self.store.get().and_then(|it| it.metadata.name.as_deref());
        let Some(kept) = documents::key_names(text, cluster.unwrap_or_default()) else {
            return;
        };
        for name in self.platform.retain_access_keys(&kept) {
            self.terminal
                .print_line(&format!("revoking the access key {name}"));
        }
    }

    /// Returns whether the next reconcile is due.
    fn is_due(&self) -> bool {
        let period = match self.not_ready_since {
            None => IDLE_INTERVAL,
            Some(since) if since.elapsed() > SLOW_DOWN_AFTER => SLOW_INTERVAL,
            Some(_) => TICK,
        };
        self.last_reconcile
            .is_none_or(|last| last.elapsed() + TICK / 2 >= period)
    }

    /// Handles the result of a task. Before the first status, an error is fatal. After that, it is
    /// printed once and the task is retried, so that a problem such as a full disk does not leave
    /// the nodes unsupervised.
    fn handle_result(&mut self, task: Task, result: Result<(), Error>) -> Result<(), Error> {
        match result {
            Ok(()) => {
                self.failures.remove(&task);
            }
            Err(error) if self.last_status.observed_generation.is_none() => return Err(error),
            Err(error) => {
                let advice = error
                    .advice()
                    .map(|advice| format!("; {advice}"))
                    .unwrap_or_default();
                let failure = format!("{}{advice}", chain(&error));
                if !self.failures.values().any(|last| *last == failure) {
                    self.terminal.print_line(&format!("{failure}; retrying"));
                }
                self.failures.insert(task, failure);
            }
        }
        Ok(())
    }

    async fn reconcile(&mut self) -> Result<(), Error> {
        self.last_reconcile = Some(Instant::now());
        let Some(object) = self.store.get().cloned() else {
            return Ok(());
        };
        let cluster = validate(&object, Defaults::LOCAL)?;
        self.platform.set_desired(&cluster);
        let request = reconcile::Request {
            cluster: &cluster,
            object: &object,
            operations: &operations::read(&self.dir)?,
            rejected_spec: self.rejected.as_ref(),
            now: seconds(Timestamp::now()),
        };
        let span = tracing::info_span!("reconcile", cluster = cluster.name);
        let (platform, dataplane) = (&mut self.platform, &mut self.dataplane);
        let result = reconcile::run(platform, dataplane, &request, &mut self.journal);
        let result = result.instrument(span).await;
        for action in self.journal.finish(request.now) {
            self.terminal.action(&action);
        }
        for event in self.platform.take_events() {
            self.terminal.event(&event);
        }
        // A failure of one must not keep the other from running.
        let report = |line: String| self.terminal.print_line(&line);
        let proxies = self.proxies.reconcile(&object, &cluster.tls, report);
        let pipelines = self.pipelines.reconcile(&object, &self.platform, report);
        let Outcome {
            mut status,
            moves,
            is_busy,
            is_stuck: _,
            is_budget_tight: _,
            volumes_grow: _,
            observed: _,
        } = result?;
        caches::add_endpoints(&self.dir, &object, &mut status)?;
        self.terminal
            .status(&self.last_status, &status, self.dir.root());
        self.terminal.moves(&moves, &status);
        // A cluster that serves without some of its nodes is watched as closely as an unready one.
        let ready = condition::find(&status.conditions, ConditionType::Ready);
        let is_ready = ready.is_none_or(|ready| ready.reason == Reason::Serving.to_string());
        self.not_ready_since = if is_ready && !is_busy {
            None
        } else {
            self.not_ready_since.or_else(|| Some(Instant::now()))
        };
        self.last_status = status.clone();
        self.store.set_status(status)?;
        self.platform.trim_logs();
        Ok(proxies.and(pipelines)?)
    }

    async fn stop(&mut self) -> Result<(), Error> {
        let terminal = &self.terminal;
        terminal.print_line("stopping all nodes; press Ctrl-C again to exit without waiting");
        self.pipelines.stop(|line| terminal.print_line(&line)).await;
        shutdown::stop_all(&self.dir, GRACE, |progress| terminal.shutdown(&progress)).await?;
        terminal.close();
        self.platform.stop_orphans()?;
        status::record_stopped(&self.dir).await;
        self.terminal.print_line(&format!(
            "stopped; the data remains in {}",
            self.dir.root().display()
        ));
        Ok(())
    }
}

/// Parses the new version of the cluster `old` from a manifest, which may also have others.
pub(super) fn parse(file: &Path, text: &str, old: Option<&KvCluster>) -> Result<KvCluster, Error> {
    let name = old.and_then(|old| old.metadata.name.as_deref());
    let document = documents::select(file, text, name.unwrap_or_default())?;
    parse_document(file, &document, old)
}

/// Parses one document. In addition to the CRD's rules, it rejects features that the local platform
/// does not support.
fn parse_document(file: &Path, text: &str, old: Option<&KvCluster>) -> Result<KvCluster, Error> {
    let object = manifest_file::parse(file, text, old)?;
    if object.spec.tls.iter().all(|tls| tls.secret_name.is_none()) {
        return Ok(object);
    }
    let field = "spec.tls.secretName";
    let message = "must be omitted on the local platform, which generates its own CA";
    Err(commands::Error::InvalidManifest {
        file: file.to_owned(),
        errors: vec![ManifestError::at(text, field, message, Reason::InvalidSpec)],
    }
    .into())
}

fn reason_of(error: &Error) -> Reason {
    match error {
        Error::Command(commands::Error::InvalidManifest { errors, .. }) => errors
            .first()
            .map_or(Reason::InvalidSpec, |first| first.reason),
        _ => Reason::InvalidSpec,
    }
}

fn check_owner(dir: &Dir, name: &str) -> Result<(), Error> {
    match identity::read(&dir.identity())? {
        Some(identity) if identity.name != name => {
            let dir = dir.root().to_owned();
            Err(kv_local::Error::OtherCluster {
                dir,
                found: identity.name,
                expected: name.to_owned(),
            }
            .into())
        }
        _ => Ok(()),
    }
}
