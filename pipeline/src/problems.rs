//! Retries with backoff, and the failures that are being retried. A failure that lasts becomes the
//! state of the pipeline, and so does a long series of dead letters.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use kv_pipeline_spec::status::State;
use kv_probes::causes::describe;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use serde::{Deserialize, Serialize};

use crate::client;

const DELAY_MIN: Duration = Duration::from_millis(50);
const DELAY_MAX: Duration = Duration::from_secs(5);
/// A shorter outage, such as a leader election, is not reported.
const REPORT_AFTER: Duration = Duration::from_secs(3);
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// A message can contain a server's response.
const MESSAGE_CHARS_MAX: usize = 800;
/// This many dead letters in a row suggest a mistake that affects all records.
const DEAD_LETTERS_MAX: u64 = 100;

/// Why a pipeline makes no progress. The message must not quote an item, because users without
/// access to the tables can read it in the status.
#[derive(
    Serialize, Deserialize, Clone, Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error,
)]
#[error("{message}")]
pub struct Problem {
    pub state: State,
    pub message: String,
}

impl Problem {
    pub fn new(state: State, message: impl AsRef<str>) -> Problem {
        let message = message.as_ref().chars().take(MESSAGE_CHARS_MAX).collect();
        Problem { state, message }
    }

    /// Returns a problem that lasts until a user changes the spec or a table.
    pub fn misconfigured(message: impl AsRef<str>) -> Problem {
        Problem::new(State::Misconfigured, message)
    }
}

impl From<client::Error> for Problem {
    fn from(error: client::Error) -> Problem {
        let state = match error {
            client::Error::Remote(..) => State::RemoteUnavailable,
            _ => State::ClusterUnavailable,
        };
        Problem::new(state, describe(&error))
    }
}

/// The lasting failures of a worker.
#[derive(Default)]
pub struct Problems {
    by_backoff: Mutex<BTreeMap<u64, Problem>>,
    next_id: AtomicU64,
    /// The number of new dead letters since a record was last delivered or aggregated.
    dead_letters: AtomicU64,
    retries: Counter,
}

impl Problems {
    pub fn new(retries: Counter) -> Problems {
        Problems {
            retries,
            ..Problems::default()
        }
    }

    /// Returns the most urgent problem.
    pub fn worst(&self) -> Option<Problem> {
        let is_failing = self.dead_letters.load(Ordering::Relaxed) >= DEAD_LETTERS_MAX;
        let failing = is_failing.then(|| {
            let message = format!(
                "a worker's last {DEAD_LETTERS_MAX} records have all become dead letters; read \
                their reasons in the pipeline's dead-letter table"
            );
            Problem::new(State::RecordsFailing, message)
        });
        let retried = self.by_backoff.lock().values().max().cloned();
        retried.max(failing)
    }

    /// Extends the series of dead letters by one.
    pub fn count_dead_letter(&self) {
        self.dead_letters.fetch_add(1, Ordering::Relaxed);
    }

    /// Ends the series of dead letters.
    pub fn reset_dead_letters(&self) {
        self.dead_letters.store(0, Ordering::Relaxed);
    }

    pub fn backoff(&self) -> Backoff<'_> {
        Backoff {
            problems: self,
            outage: None,
        }
    }

    /// Repeats an idempotent operation until it succeeds.
    pub async fn retry<T, E, F>(&self, mut attempt: impl FnMut() -> F) -> T
    where
        F: Future<Output = Result<T, E>>,
        E: Into<Problem>,
    {
        let mut backoff = self.backoff();
        loop {
            let problem = match attempt().await {
                Ok(value) => return value,
                Err(error) => error.into(),
            };
            backoff.wait(problem).await;
        }
    }
}

struct Outage {
    id: u64,
    since: Instant,
    delay: Duration,
    logged: Option<Instant>,
}

/// The retries of one operation. Dropping it withdraws its problem.
pub struct Backoff<'a> {
    problems: &'a Problems,
    outage: Option<Outage>,
}

impl Backoff<'_> {
    /// Records a failure, and waits until the next attempt is due.
    pub async fn wait(&mut self, problem: Problem) {
        self.wait_for_item(problem, None).await;
    }

    /// Like [`Self::wait`]. The key of the item that causes the problem goes only to the log.
    pub async fn wait_for_item(&mut self, problem: Problem, key: Option<&str>) {
        self.problems.retries.inc();
        let outage = self.outage.get_or_insert_with(|| Outage {
            id: self.problems.next_id.fetch_add(1, Ordering::Relaxed),
            since: Instant::now(),
            delay: DELAY_MIN,
            logged: None,
        });
        let (state, error) = (problem.state.name(), &problem.message);
        tracing::debug!(state, error, "an attempt failed");
        if outage.since.elapsed() >= REPORT_AFTER || problem.state >= State::SourceEnded {
            if outage.logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                outage.logged = Some(Instant::now());
                tracing::warn!(state, error, key, "cannot make progress; retrying");
            }
            self.problems.by_backoff.lock().insert(outage.id, problem);
        }
        let delay = outage.delay.mul_f64(0.5 + fastrand::f64() / 2.0);
        outage.delay = (outage.delay * 2).min(DELAY_MAX);
        tokio::time::sleep(delay).await;
    }

    /// Records a success.
    pub fn reset(&mut self) {
        if let Some(outage) = self.outage.take() {
            self.problems.by_backoff.lock().remove(&outage.id);
        }
    }
}

impl Drop for Backoff<'_> {
    fn drop(&mut self) {
        self.reset();
    }
}
