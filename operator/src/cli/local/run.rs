//! `kv-operator local -f FILE`: the operator's main loop, which runs in the foreground.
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

use jiff::Timestamp;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, MissedTickBehavior, interval};
use tracing::Instrument;

use super::object::{Store, seconds};
use super::shutdown::{self, GRACE};
use super::signals::Signals;
use super::terminal::Terminal;
use super::watch::{Change, Watch};
use super::{Error, operations, status};
use crate::admin_client::AdminClients;
use crate::cli::commands::{self, manifest_file};
use crate::crd::condition::{self, ConditionType, Reason};
use crate::crd::manifest::ManifestError;
use crate::crd::{AuthMode, KvCluster, KvClusterStatus};
use crate::error_chain::chain;
use crate::model::event::Journal;
use crate::model::validate::validate;
use crate::platform::local::dir::{Dir, Lock};
use crate::platform::local::launch::Binaries;
use crate::platform::local::ports::Preference;
use crate::platform::local::{self, LocalPlatform, Options, identity, tls};
use crate::reconcile::status::RejectedSpec;
use crate::reconcile::{self, Outcome};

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
    /// The cluster's directory. Defaults to `.ringkv/<name>` next to the manifest.
    pub dir: Option<PathBuf>,
    /// The `kv-node` binary. By default, it is searched for.
    pub node_binary: Option<PathBuf>,
    /// Which ports are tried first.
    pub ports: Preference,
}

/// Runs the cluster until a signal stops it.
///
/// # Errors
/// Fails if the initial manifest is invalid, the directory is unusable, or a second Ctrl-C
/// interrupts the shutdown.
pub async fn run(arguments: Arguments) -> Result<(), Error> {
    let mut operator = Operator::open(arguments)?;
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
                operator.last_reconcile = None;
                false
            }
            _ = ticks.tick() => false,
        };
        if is_stop {
            break;
        }
        let watched = operator.watch_file();
        operator.handle_result(Task::File, watched)?;
        if !operator.is_due() {
            continue;
        }
        tokio::select! {
            biased;
            () = signals.stop() => break,
            result = operator.reconcile() => operator.handle_result(Task::Reconcile, result)?,
        }
    }
    operator.stop(&mut signals).await
}

/// A recurring task of the main loop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Task {
    File,
    Reconcile,
}

/// The state of the main loop.
struct Operator {
    file: PathBuf,
    dir: Dir,
    _lock: Lock,
    watch: Watch,
    store: Store,
    platform: LocalPlatform,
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
    fn open(arguments: Arguments) -> Result<Self, Error> {
        let Arguments {
            file,
            dir,
            node_binary,
            ports,
        } = arguments;
        let text = manifest_file::read(&file)?;
        let object = parse(&file, &text, None)?;
        let name = object.metadata.name.clone().unwrap_or_default();
        let binaries = Binaries::find(node_binary.as_deref())?;
        let dir = Dir::create(&dir.unwrap_or_else(|| default_dir(&file, &name)))?;
        let lock = dir.lock_as_operator()?;
        check_owner(&dir, &name)?;
        let mut store = Store::open(dir.clone())?;
        // Parse again to check immutable fields against the applied spec.
        let object = parse(&file, &text, store.get())?;
        store.apply(object, Timestamp::now())?;
        let options = Options {
            cluster_name: name.clone(),
            binaries,
            ports,
        };
        let terminal = Terminal::new(dir.clone());
        terminal.print_line(&format!("cluster {name} in {}", dir.root().display()));
        Ok(Self {
            watch: Watch::new(&file, text),
            platform: LocalPlatform::new(dir.clone(), options),
            dataplane: AdminClients::new(tls::operator_paths(&dir)),
            file,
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

    /// Applies a changed manifest. If it is invalid, the previous spec remains in effect.
    fn watch_file(&mut self) -> Result<(), Error> {
        let file = self.file.display().to_string();
        let (reason, message) = match self.watch.poll() {
            Change::None => return Ok(()),
            Change::Missing => (Reason::InvalidSpec, format!("{file} no longer exists")),
            Change::Unreadable(error) => {
                (Reason::InvalidSpec, format!("cannot read {file}: {error}"))
            }
            Change::Text(text) => match parse(&self.file, &text, self.store.get()) {
                Ok(object) => {
                    let applied = self.store.apply(object, Timestamp::now());
                    let is_new = applied.inspect_err(|_| self.watch.reset())?;
                    let was_rejected = self.rejected.take().is_some();
                    if is_new {
                        self.terminal.print_line(&format!("{file} applied"));
                    } else if was_rejected {
                        self.terminal.print_line(&format!("{file} is valid again"));
                    }
                    self.last_reconcile = None;
                    return Ok(());
                }
                Err(error) => (reason_of(&error), error.to_string()),
            },
        };
        self.terminal
            .print_line(&format!("{message}\nkeeping the last valid spec"));
        self.rejected = Some(RejectedSpec { reason, message });
        self.last_reconcile = None;
        Ok(())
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
        let cluster = validate(&object, local::DEFAULTS)?;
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
        let Outcome {
            status,
            moves,
            is_busy,
            is_stuck: _,
            is_budget_tight: _,
            volumes_grow: _,
            observed: _,
        } = result?;
        self.terminal
            .status(&self.last_status, &status, self.dir.root());
        self.terminal.moves(&moves, &status);
        let is_ready = condition::holds(&status.conditions, ConditionType::Ready);
        self.not_ready_since = if is_ready && !is_busy {
            None
        } else {
            self.not_ready_since.or_else(|| Some(Instant::now()))
        };
        self.last_status = status.clone();
        self.store.set_status(status)?;
        self.platform.trim_logs();
        Ok(())
    }

    async fn stop(mut self, signals: &mut Signals) -> Result<(), Error> {
        self.terminal
            .print_line("stopping all nodes; press Ctrl-C again to exit without waiting");
        let terminal = &self.terminal;
        let is_interrupted = tokio::select! {
            biased;
            () = signals.second_interrupt() => true,
            result = shutdown::stop_all(&self.dir, GRACE, |progress| terminal.shutdown(&progress)) => {
                result?;
                false
            }
        };
        self.terminal.close();
        if is_interrupted {
            return Err(Error::Interrupted {
                nodes: shutdown::names(&shutdown::running(&self.dir)?),
                dir: self.dir.root().to_owned(),
            });
        }
        self.platform.stop_orphans()?;
        status::record_stopped(&self.dir).await;
        self.terminal.print_line(&format!(
            "stopped; the data remains in {}",
            self.dir.root().display()
        ));
        Ok(())
    }
}

/// Parses the manifest. In addition to the CRD's rules, it rejects features that the local platform
/// does not support.
pub(super) fn parse(file: &Path, text: &str, old: Option<&KvCluster>) -> Result<KvCluster, Error> {
    let object = manifest_file::parse(file, text, old)?;
    let spec = &object.spec;
    let wants_keys = spec
        .auth
        .as_ref()
        .is_some_and(|auth| auth.mode == AuthMode::Secret);
    let wants_ca = spec
        .tls
        .as_ref()
        .is_some_and(|tls| tls.secret_name.is_some());
    let (field, message) = if wants_keys {
        (
            "spec.auth.mode",
            "must be None on the local platform, which has no Secrets and listens only on this machine, got Secret",
        )
    } else if wants_ca {
        (
            "spec.tls.secretName",
            "must be omitted on the local platform, which has no Secrets and generates its own CA",
        )
    } else {
        return Ok(object);
    };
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

fn default_dir(file: &Path, name: &str) -> PathBuf {
    file.parent()
        .unwrap_or(Path::new(""))
        .join(".ringkv")
        .join(name)
}

fn check_owner(dir: &Dir, name: &str) -> Result<(), Error> {
    match identity::read(&dir.identity())? {
        Some(identity) if identity.name != name => {
            let dir = dir.root().to_owned();
            Err(local::Error::OtherCluster {
                dir,
                found: identity.name,
                expected: name.to_owned(),
            }
            .into())
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The directory contains the private key of the cluster's CA.
    #[test]
    fn default_directory_is_ignored_by_git() {
        let ignored = include_str!("../../../../.gitignore");
        let dir = default_dir(Path::new("examples/cluster.yaml"), "rides");
        assert_eq!(dir, Path::new("examples/.ringkv/rides"));
        assert!(ignored.lines().any(|line| line == ".ringkv/"), "{ignored}");
    }
}
