//! A worker: it reports that it is alive, takes its share of the shards, and runs one task for
//! each. Clocks decide only when a lease may be taken over, never whether a write is safe.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use kv_pipeline_spec::status::{State, Status};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::balance::View;
use crate::client::items::If;
use crate::clock::now_ms;
use crate::context::Context;
use crate::discovery::Discovery;
use crate::lease::{Interruption, Lease};
use crate::problems::Problem;
use crate::reader::Reader;
use crate::sink::Sink;
use crate::store::{self, Checkpoint, Control, Heartbeat, WORKERS};
use crate::{aggregate, client, setup};

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// How often the shards are listed. A finished shard starts a listing at once.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);
/// How long a task may finish its batch after it is told to stop, and then write its checkpoint.
const GRACE: Duration = Duration::from_secs(5);
/// How long an expired heartbeat is kept, because its worker may be about to renew it.
const EXPIRED_KEPT_MS: u64 = 60_000;
/// The number of leases that are transferred at a time.
const TRANSFERS_MAX: usize = 16;
/// The shortest time between two listings of a remote stream. DynamoDB limits their rate.
const REMOTE_DISCOVERY_PAUSE: Duration = Duration::from_secs(1);
/// The number of heartbeats over which the rate of a snapshot is measured.
const RATE_SAMPLES: usize = 60;

/// Reads the checkpoint table. Also returns the expired heartbeats.
///
/// # Errors
/// Also fails if the pipeline has never started, or with another definition.
pub async fn read_view(context: &Context) -> Result<(View, Vec<Heartbeat>), Problem> {
    let control = Control::read(context).await?.ok_or_else(|| {
        let table = &context.tables.checkpoints;
        Problem::new(
            State::Starting,
            format!("table {table} has no checkpoints; start a worker"),
        )
    })?;
    setup::check_definition(context, &control)?;
    context.id.lock().clone_from(&control.id);
    let checkpoints = store::list(context, &control.generation).await?;
    let now_ms = now_ms();
    let heartbeats: Vec<Heartbeat> = store::list(context, WORKERS).await?;
    let (workers, expired) = heartbeats
        .into_iter()
        .partition(|one| one.expires_ms > now_ms);
    Ok((
        View {
            control,
            workers,
            checkpoints,
        },
        expired,
    ))
}

/// The task of one shard.
struct Task {
    stop: CancellationToken,
    time_ms: Arc<AtomicU64>,
    handle: JoinHandle<()>,
}

/// The generation, the shard and the epoch of a lease.
type LeaseId = (String, String, u64);

fn lease_id(checkpoint: &Checkpoint) -> LeaseId {
    (
        checkpoint.scope.clone(),
        checkpoint.id.clone(),
        checkpoint.epoch,
    )
}

/// One process of a pipeline.
pub struct Worker {
    pub context: Arc<Context>,
    /// Unique to the process.
    id: String,
    lease_timeout: Duration,
    pub sink: Option<Sink>,
    /// Whether the tables exist and match the spec.
    is_set_up: AtomicBool,
    tasks: Mutex<BTreeMap<LeaseId, Task>>,
    /// The last status that was read, and when.
    status: Mutex<(Status, Instant)>,
    shard_finished: Notify,
    shards_changed: Notify,
}

impl Worker {
    pub fn new(context: Context, id: String, lease_timeout: Duration) -> Arc<Worker> {
        Arc::new(Worker {
            sink: Sink::of(&context),
            context: Arc::new(context),
            id,
            lease_timeout,
            is_set_up: AtomicBool::new(false),
            tasks: Mutex::default(),
            status: Mutex::new((Status::default(), Instant::now())),
            shard_finished: Notify::new(),
            shards_changed: Notify::new(),
        })
    }

    pub fn is_set_up(&self) -> bool {
        self.is_set_up.load(Ordering::Relaxed)
    }

    /// Returns the status of the pipeline. While it cannot be read, its lag keeps growing.
    pub fn status(&self) -> Status {
        let (mut status, read_at) = self.status.lock().clone();
        let overdue = read_at.elapsed().saturating_sub(2 * HEARTBEAT_INTERVAL);
        status.lag_seconds += overdue.as_secs();
        if let Some(Problem { state, message }) = self.context.problems.worst()
            && state > status.state
        {
            (status.state, status.message) = (state, message);
        }
        status
    }

    /// Runs until `stop` is cancelled, and then releases all leases.
    pub async fn run(self: &Arc<Self>, stop: CancellationToken) {
        let work = async {
            let context = &*self.context;
            let mirror = self.sink.as_ref().and_then(Sink::mirror);
            context.problems.retry(|| setup::run(context, mirror)).await;
            self.is_set_up.store(true, Ordering::Relaxed);
            tracing::info!(worker = self.id, "started");
            let watch = async {
                if let Some(Sink::Lambda(lambda, _)) = &self.sink {
                    lambda.watch(context).await;
                }
            };
            tokio::join!(self.discover(), self.beat(), self.balance(), watch);
        };
        stop.run_until_cancelled(work).await;
        let tasks = std::mem::take(&mut *self.tasks.lock());
        tasks.values().for_each(|task| task.stop.cancel());
        futures::future::join_all(tasks.into_values().map(|task| task.handle)).await;
        if self.is_set_up() {
            // If this fails, the heartbeat expires instead.
            let _ = timeout(GRACE, store::delete(&self.context, WORKERS, &self.id)).await;
        }
    }

    async fn discover(&self) {
        let (context, mut discovery) = (&*self.context, Discovery::default());
        let mut backoff = context.problems.backoff();
        loop {
            let outcome = discovery.refresh(context).await;
            self.shards_changed.notify_one();
            match self.check_target().await.and(outcome) {
                Ok(()) => {
                    backoff.reset();
                    if context.has_remote() {
                        tokio::time::sleep(REMOTE_DISCOVERY_PAUSE).await;
                    }
                    let _ = timeout(DISCOVERY_INTERVAL, self.shard_finished.notified()).await;
                }
                Err(problem) => backoff.wait(problem).await,
            }
        }
    }

    /// Reports a mirror whose target was replaced while the workers were writing to it.
    async fn check_target(&self) -> Result<(), Problem> {
        let Some(mirror) = self.sink.as_ref().and_then(Sink::mirror) else {
            return Ok(());
        };
        match Control::read(&self.context).await? {
            Some(control) if !control.cut_over => {
                mirror.check_identity(&self.context, &control).await
            }
            _ => Ok(()),
        }
    }

    async fn beat(&self) {
        let (context, mut samples) = (&*self.context, VecDeque::new());
        let beat = |items_per_hour| async move {
            let now_ms = now_ms();
            let oldest = self
                .tasks
                .lock()
                .values()
                .map(|task| task.time_ms.load(Ordering::Relaxed))
                .min();
            let heartbeat = Heartbeat {
                id: self.id.clone(),
                expires_ms: now_ms + self.lease_timeout.as_millis() as u64,
                lag_ms: oldest.map_or(0, |oldest| now_ms.saturating_sub(oldest)),
                items_per_hour,
                problem: context.problems.worst(),
            };
            store::put(context, (WORKERS, &self.id), &heartbeat, If::Always).await
        };
        loop {
            let (now, items) = (Instant::now(), context.metrics.scanned.get());
            if samples.len() == RATE_SAMPLES || context.metrics.shards.get() == 0 {
                samples.pop_front();
            }
            samples.push_back((now, items));
            let (since, earlier) = samples[0];
            let hours = (now - since).max(HEARTBEAT_INTERVAL).as_secs_f64() / 3600.0;
            let items_per_hour = ((items - earlier) as f64 / hours) as u64;
            context.problems.retry(|| beat(items_per_hour)).await;
            self.shards_changed.notify_one();
            tokio::time::sleep(HEARTBEAT_INTERVAL).await;
        }
    }

    /// Rebalances after each heartbeat and each listing of the shards.
    async fn balance(self: &Arc<Self>) {
        loop {
            self.shards_changed.notified().await;
            self.context.problems.retry(|| self.rebalance()).await;
        }
    }

    async fn rebalance(self: &Arc<Self>) -> Result<(), Problem> {
        let (context, started_ms) = (&self.context, now_ms());
        let (view, expired) = read_view(context).await?;
        let status = view.status(now_ms());
        if status.snapshot.is_some() {
            let segments = view.ready().len();
            context.segments.store(segments, Ordering::Relaxed);
        }
        let (before, _) =
            std::mem::replace(&mut *self.status.lock(), (status.clone(), Instant::now()));
        if before.state != status.state {
            tracing::info!(
                state = status.state.name(),
                detail = status.message,
                "the state changed"
            );
        }
        let unfinished = view.checkpoints.iter().filter(|one| !one.finished);
        *context.unfinished.lock() = Arc::new(unfinished.map(|one| one.id.clone()).collect());

        let transfers = self.plan(&view).into_iter();
        context.confirmed_ms.store(started_ms, Ordering::Relaxed);
        let transfers: Vec<_> = transfers
            .map(|(seen, owner)| self.transfer(&view, seen, owner))
            .collect();
        let outcomes: Vec<_> = futures::stream::iter(transfers)
            .buffer_unordered(TRANSFERS_MAX)
            .collect()
            .await;
        outcomes.into_iter().collect::<Result<(), _>>()?;
        for worker in expired {
            if worker.expires_ms + EXPIRED_KEPT_MS < now_ms() {
                store::delete(context, WORKERS, &worker.id).await?;
            }
        }
        Ok(())
    }

    /// Stops the tasks that should not run. Returns the leases to transfer, with their new owner.
    fn plan<'a>(&'a self, view: &'a View) -> Vec<(&'a Checkpoint, Option<&'a str>)> {
        let mut tasks = self.tasks.lock();
        let current: BTreeSet<LeaseId> = view.checkpoints.iter().map(lease_id).collect();
        let before = tasks.len();
        tasks.retain(|id, task| {
            if !current.contains(id) && !task.handle.is_finished() {
                tracing::info!(shard = id.1, "lost a lease");
                task.handle.abort();
            }
            current.contains(id) && !task.handle.is_finished()
        });
        // The remaining shards may be idle, so no record would end the series.
        if tasks.len() < before {
            self.context.problems.reset_dead_letters();
        }
        self.context.metrics.shards.set(tasks.len() as i64);
        let is_mine =
            |shard: &Checkpoint| shard.owner.is_some() && tasks.contains_key(&lease_id(shard));
        let moves = view.moves(&self.id, is_mine);
        let mut transfers: Vec<_> = moves
            .acquire
            .into_iter()
            .map(|shard| (shard, Some(&*self.id)))
            .collect();
        for shard in moves.release {
            match tasks.get(&lease_id(shard)) {
                Some(task) => task.stop.cancel(),
                None => transfers.push((shard, None)),
            }
        }
        transfers
    }

    async fn transfer(
        self: &Arc<Self>,
        view: &View,
        seen: &Checkpoint,
        owner: Option<&str>,
    ) -> Result<(), client::Error> {
        let lease = Lease::transfer(&self.context, seen, owner).await?;
        let (Some(lease), Some(_)) = (lease, owner) else {
            return Ok(());
        };
        // Even a small table has 64 segments.
        if seen.segment.is_some() {
            tracing::debug!(segment = seen.id, items = %seen.position, "acquired a lease");
        } else {
            tracing::info!(shard = seen.id, position = %seen.position, "acquired a lease");
        }
        let (id, stop, time_ms) = (
            lease_id(&lease.checkpoint),
            CancellationToken::new(),
            lease.time_ms.clone(),
        );
        let control = view.control.clone();
        self.context.metrics.shards.inc();
        let handle = tokio::spawn(self.clone().read_shard(control, lease, stop.clone()));
        self.tasks.lock().insert(
            id,
            Task {
                stop,
                time_ms,
                handle,
            },
        );
        Ok(())
    }

    /// Processes a shard until it ends or `stop` is cancelled, and then releases its lease.
    async fn read_shard(
        self: Arc<Self>,
        control: Control,
        mut lease: Lease,
        stop: CancellationToken,
    ) {
        let context = &*self.context;
        let reader = Reader::new(context, &control, &lease.checkpoint);
        let process = async {
            match (&self.sink, context.pipeline.aggregation()) {
                (Some(sink), _) => sink.run(context, &control, reader, &mut lease, &stop).await,
                (None, Some(totals)) => {
                    aggregate::run(context, totals, reader, &mut lease, &stop).await
                }
                (None, None) => Ok(()),
            }
        };
        let overdue = async {
            stop.cancelled().await;
            tokio::time::sleep(GRACE).await;
        };
        // A task can be dropped at any point, because its checkpoint follows its effects.
        let outcome = tokio::select! {
            outcome = process => outcome,
            () = overdue => Ok(()),
        };
        let Checkpoint {
            scope,
            id,
            finished,
            ..
        } = lease.checkpoint.clone();
        lease.checkpoint.owner = None;
        // If the release fails, this worker finds a lease without a task and tries again.
        let is_released = timeout(GRACE, lease.save()).await == Ok(Ok(()));
        if lease.checkpoint.segment.is_some() {
            tracing::debug!(
                segment = id,
                finished,
                released = is_released,
                "stopped reading a segment"
            );
        } else {
            tracing::info!(
                shard = id,
                finished,
                released = is_released,
                "stopped reading a shard"
            );
        }
        // A worker that had lost the lease may have been far behind the checkpoint.
        if is_released && outcome == Err(Interruption::Expired) {
            let loss = format!("records of shard {id} expired before they were read");
            // The next owner of the shard finds the loss again.
            let _ = timeout(GRACE, Control::record_loss(context, &scope, &loss)).await;
        }
        if finished && lease.checkpoint.segment.is_some() {
            self.shards_changed.notify_one();
        } else if finished {
            self.shard_finished.notify_one();
        }
    }
}
