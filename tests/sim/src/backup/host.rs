//! Runs the backup workers of each node as a part of the simulation.
//!
//! A worker's call becomes an event, whose handler completes the call and polls the node's futures.
//! They stop while their node is suspended, and are dropped when it crashes. A call that has
//! reached the bucket takes effect even then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use async_trait::async_trait;
use bytes::Bytes;
use futures::channel::oneshot::{self, Sender};
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use kv_backup::{Bucket, Conditions, Error, Host, MemoryBucket, Pacers, Settings};
use kv_core::api::{self, Caller, Operation, RequestClass, Response, TransactResult};
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::backup::{Job, Task};
use kv_core::meta::wire::{Change, Outcome};
use kv_core::reactor::{Input, Output, Request};
use kv_core::time::Now;
use parking_lot::Mutex;

use super::{BackupEvent, Backups, SECOND};
use crate::node::REACTORS;
use crate::random::Random;
use crate::schedule::FAULTS_END_US;
use crate::world::{Event, LocalEvent, World};

pub(super) const LOCATION: &str = "bucket";
/// The high bits that distinguish this scenario's request tokens.
const TOKENS: u64 = 0x4241 << 48;
const REQUEST_TIMEOUT_US: u64 = 2 * SECOND;
/// How often a worker looks whether its view has reached a revision, in µs.
const VIEW_POLL_US: u64 = 20_000;

/// Sizes at which a table of a few items has many objects, and its log needs an external sort.
const SETTINGS: Settings = Settings {
    interval_ms: 1_000,
    scan_interval_ms: 6_000,
    scan_log_bytes: 30_000,
    verify_interval_ms: 4_000,
    day_ms: 10_000,
    grace_ms: 2_000,
    page_bytes: 300,
    object_bytes: 700,
    sort_bytes: 1_000,
    report_ms: 30,
    transfer_retry_ms: 3_600_000,
    tasks_max: 2,
    tasks_per_table: 2,
    is_location_shared: true,
    key_rotated_ms: 0,
    key_removed_ms: 0,
};

type ApiResult<T> = Result<T, api::Error>;

#[derive(Debug)]
enum BucketRequest {
    Put(String, Bytes),
    Get(String),
    List(String, String, usize),
    Delete(String),
}

/// The content of an object, or a list of names.
type BucketResponse = kv_backup::Result<(Bytes, Vec<String>)>;

/// A request on its way to the bucket.
#[derive(Debug)]
pub(crate) struct BucketCall {
    node: u64,
    request: BucketRequest,
    response: Sender<BucketResponse>,
}

enum Call {
    Sleep(u64, Sender<()>),
    Request(RequestClass, Operation, Sender<ApiResult<Response>>),
    Change(Change, Sender<ApiResult<Outcome>>),
    Bucket(BucketRequest, Sender<BucketResponse>),
}

/// The recipient of a response.
pub(super) enum Pending {
    Request(Sender<ApiResult<Response>>),
    Change(Sender<ApiResult<Outcome>>),
    /// A client's write to these tables, which must get a version above `after`.
    Write {
        tables: Vec<u64>,
        after: u64,
    },
}

/// What a node's futures and the simulator exchange.
#[derive(Default)]
pub(super) struct Shared {
    now: Now,
    view: Arc<View>,
    conditions: Conditions,
    calls: Vec<Call>,
    spawned: Vec<BoxFuture<'static, ()>>,
    /// The results of the checks that futures have made.
    pub verdicts: Vec<Result<(), String>>,
}

#[derive(Clone)]
pub(super) struct SimHost {
    node: u64,
    pub shared: Arc<Mutex<Shared>>,
    scratch: Arc<MemoryBucket>,
    pacers: Arc<Pacers>,
    random: Arc<Mutex<Random>>,
}

impl SimHost {
    async fn call<T>(&self, call: impl FnOnce(Sender<T>) -> Call) -> T {
        let (sender, receiver) = oneshot::channel();
        self.shared.lock().calls.push(call(sender));
        receiver.await.expect("a running node gets every response")
    }
}

#[async_trait]
impl Bucket for SimHost {
    async fn put(&self, name: &str, content: Bytes) -> kv_backup::Result<()> {
        let request = BucketRequest::Put(name.to_owned(), content);
        self.call(|to| Call::Bucket(request, to)).await.map(drop)
    }

    async fn get(&self, name: &str) -> kv_backup::Result<Bytes> {
        let request = BucketRequest::Get(name.to_owned());
        Ok(self.call(|to| Call::Bucket(request, to)).await?.0)
    }

    async fn list(
        &self,
        prefix: &str,
        after: &str,
        limit: usize,
    ) -> kv_backup::Result<Vec<String>> {
        let request = BucketRequest::List(prefix.to_owned(), after.to_owned(), limit);
        Ok(self.call(|to| Call::Bucket(request, to)).await?.1)
    }

    async fn delete(&self, name: &str) -> kv_backup::Result<()> {
        let request = BucketRequest::Delete(name.to_owned());
        self.call(|to| Call::Bucket(request, to)).await.map(drop)
    }
}

fn no_transfers<T>() -> kv_backup::Result<T> {
    Err(Error::Failed {
        code: "Unsupported",
        message: "the simulator has no file formats for exports and imports".to_owned(),
    })
}

#[async_trait]
impl Host for SimHost {
    fn node(&self) -> NodeId {
        NodeId(self.node)
    }

    fn now(&self) -> Now {
        self.shared.lock().now
    }

    fn random(&self) -> u64 {
        self.random.lock().next_u64()
    }

    fn view(&self) -> Arc<View> {
        self.shared.lock().view.clone()
    }

    fn settings(&self) -> Settings {
        SETTINGS
    }

    fn conditions(&self) -> Conditions {
        self.shared.lock().conditions.clone()
    }

    fn pacers(&self) -> &Pacers {
        &self.pacers
    }

    fn location(&self) -> Option<String> {
        Some(LOCATION.to_owned())
    }

    fn bucket(&self, _: &str) -> kv_backup::Result<Arc<dyn Bucket>> {
        Ok(Arc::new(self.clone()))
    }

    fn scratch(&self) -> Arc<dyn Bucket> {
        self.scratch.clone()
    }

    fn spawn(&self, work: BoxFuture<'static, ()>) {
        self.shared.lock().spawned.push(work);
    }

    async fn sleep(&self, us: u64) {
        self.call(|to| Call::Sleep(us, to)).await;
    }

    async fn wait_for_change(&self, _: u64) {
        self.sleep(SECOND / 10).await;
    }

    async fn request(&self, class: RequestClass, operation: Operation) -> ApiResult<Response> {
        self.call(|to| Call::Request(class, operation, to)).await
    }

    async fn change(&self, change: Change) -> ApiResult<Outcome> {
        let outcome = self.call(|to| Call::Change(change, to)).await?;
        while self.view().revision() < outcome.revision {
            self.sleep(VIEW_POLL_US).await;
        }
        Ok(outcome)
    }

    async fn plan_import(&self, _: &Job) -> kv_backup::Result<Vec<Task>> {
        no_transfers()
    }

    async fn run_transfer(&self, _: &Job, _: Task) -> kv_backup::Result<()> {
        no_transfers()
    }

    async fn finish_transfer(&self, _: &Job, _: &[Task]) -> kv_backup::Result<()> {
        no_transfers()
    }
}

#[derive(Default)]
struct Woken(AtomicBool);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// The futures of one start of a node.
pub(super) struct Worker {
    generation: u64,
    pub host: SimHost,
    futures: FuturesUnordered<BoxFuture<'static, ()>>,
}

impl Worker {
    /// Polls the futures until all of them wait.
    fn poll(&mut self) {
        let woken = Arc::new(Woken::default());
        let waker = Waker::from(woken.clone());
        loop {
            let polled = self
                .futures
                .poll_next_unpin(&mut Context::from_waker(&waker));
            let spawned = std::mem::take(&mut self.host.shared.lock().spawned);
            let is_idle = !woken.0.swap(false, Ordering::Relaxed) && spawned.is_empty();
            if is_idle && polled != Poll::Ready(Some(())) {
                return;
            }
            self.futures.extend(spawned);
        }
    }
}

/// Returns the result of a future that never waits.
pub(super) fn at_once<T>(future: impl Future<Output = T>) -> T {
    future
        .now_or_never()
        .expect("a bucket in memory responds at once")
}

impl World {
    /// Starts the workers of the nodes that have started since the last call.
    pub(super) fn start_backup_workers(&mut self) {
        for node in self.ids() {
            let (generation, is_running) =
                (self.node(node).generation, self.node(node).is_running());
            let Backups {
                workers, random, ..
            } = self.backups();
            if is_running
                && workers
                    .get(&node)
                    .is_none_or(|w| w.generation != generation)
            {
                let host = SimHost {
                    node,
                    shared: Arc::default(),
                    scratch: Arc::default(),
                    pacers: Arc::default(),
                    random: Arc::new(Mutex::new(random.fork())),
                };
                let supervisor = kv_backup::run(Arc::new(host.clone()), Arc::default());
                let futures = FuturesUnordered::from_iter([supervisor.boxed()]);
                workers.insert(
                    node,
                    Worker {
                        generation,
                        host,
                        futures,
                    },
                );
                self.push_at(0, node, LocalEvent::BackupWorkers(None));
            }
        }
    }

    /// Ends a sleep, if there is one, and lets the futures of a running node continue.
    pub(crate) fn poll_backup_workers(&mut self, id: u64, sleep: Option<Sender<()>>) {
        let _ = sleep.map(|sleep| sleep.send(()));
        let (node, at_us) = (&self.nodes[id as usize - 1], self.at_us);
        let Some(backups) = &mut self.backups else {
            return;
        };
        let worker = backups.workers.get_mut(&id);
        let Some(worker) = worker.filter(|worker| worker.generation == node.generation) else {
            return;
        };
        if node.view.revision() > backups.view.revision() {
            backups.view = node.view.clone();
        }
        let mut conditions = Conditions {
            backlog_bytes_max: if at_us < FAULTS_END_US {
                backups.backlog_bytes_max
            } else {
                u64::MAX
            },
            background_share_percent: node.slots[0].reactor.background_share_percent(),
            ..Default::default()
        };
        for (archive, bytes) in node.slots.iter().flat_map(|s| s.reactor.archive_backlogs()) {
            *conditions.backlogs.entry(archive).or_default() += bytes;
        }
        let shared = worker.host.shared.clone();
        {
            let shared = &mut *shared.lock();
            (shared.now, shared.view) = (node.now(at_us), node.view.clone());
            shared.conditions = conditions;
        }
        worker.poll();
        let calls = std::mem::take(&mut shared.lock().calls);
        calls.into_iter().for_each(|call| self.start_call(id, call));
        for verdict in std::mem::take(&mut shared.lock().verdicts) {
            self.backups().tally.late_loads += 1;
            self.check(verdict);
        }
    }

    /// Returns the token of a new request.
    pub(super) fn backup_token(&mut self, pending: Pending) -> u64 {
        let backups = self.backups();
        backups.next_id += 1;
        backups.pending.insert(TOKENS | backups.next_id, pending);
        TOKENS | backups.next_id
    }

    fn start_call(&mut self, node: u64, call: Call) {
        let at_us = self.at_us;
        match call {
            Call::Sleep(us, to) => self.push_at(us, node, LocalEvent::BackupWorkers(Some(to))),
            Call::Request(class, operation, to) => {
                let request = Request {
                    token: self.backup_token(Pending::Request(to)),
                    caller: Caller {
                        class: class as i32,
                        ..Default::default()
                    },
                    operation,
                    deadline_us: self.node(node).clock.mono_us(at_us) + REQUEST_TIMEOUT_US,
                };
                let reactor = self.backups().random.below(u64::from(REACTORS)) as u32;
                self.deliver(node, reactor, Input::Request(request));
            }
            Call::Change(change, to) => {
                self.trace.note(at_us, &[80, node], || {
                    format!("the backup workers of node {node} request {change:?}")
                });
                let token = self.backup_token(Pending::Change(to));
                self.send_meta_request(node, token, change);
            }
            Call::Bucket(request, response) => {
                let random = &mut self.backups().random;
                let is_slow = at_us < FAULTS_END_US && random.chance(10);
                let after_us = random.below(if is_slow { 3 * SECOND } else { 10_000 });
                let call = Box::new(BucketCall {
                    node,
                    request,
                    response,
                });
                self.push(at_us + after_us, Event::Backup(BackupEvent::Bucket(call)));
            }
        }
    }

    /// Executes a request at the bucket. A request that fails may have taken effect.
    pub(super) fn serve_bucket_call(
        &mut self,
        BucketCall {
            node,
            request,
            response,
        }: BucketCall,
    ) {
        let (at_us, backups) = (self.at_us, self.backups());
        let fails = backups.is_bucket_down || at_us < FAULTS_END_US && backups.random.chance(15);
        let is_lost = fails && backups.random.chance(800);
        let (bucket, nothing) = (&backups.bucket, |()| Default::default());
        let result = match &request {
            _ if is_lost => Ok(Default::default()),
            BucketRequest::Put(name, content) => {
                at_once(bucket.put(name, content.clone())).map(nothing)
            }
            BucketRequest::Get(name) => {
                at_once(bucket.get(name)).map(|content| (content, Vec::new()))
            }
            BucketRequest::List(prefix, after, limit) => {
                at_once(bucket.list(prefix, after, *limit)).map(|names| (Bytes::new(), names))
            }
            BucketRequest::Delete(name) => at_once(bucket.delete(name)).map(nothing),
        };
        self.trace.note(at_us, &[81, node, u64::from(fails)], || {
            let request: String = format!("{request:?}").chars().take(160).collect();
            format!("the bucket serves node {node}, fails: {fails}, {request}")
        });
        let _ = response.send(if fails {
            Err(Error::Bucket("the bucket is unavailable".to_owned()))
        } else {
            result
        });
        if self.node(node).slots.len() == REACTORS as usize {
            self.push_at(100, node, LocalEvent::BackupWorkers(None));
        }
    }

    /// Records writes, and handles the responses to this scenario's requests. Returns any other
    /// output.
    pub(crate) fn intercept_for_backups(&mut self, node: u64, output: Output) -> Option<Output> {
        let Some(backups) = &mut self.backups else {
            return Some(output);
        };
        let pending = match &output {
            Output::Write(batch) => {
                backups.history.record(batch);
                None
            }
            Output::Reply { token, .. }
            | Output::MetaResponse { token, .. }
            | Output::TransactResult { token, .. } => backups.pending.remove(token),
            _ => None,
        };
        match (pending, output) {
            (None, output) => return Some(output),
            (Some(Pending::Request(to)), Output::Reply { result, .. }) => drop(to.send(result)),
            (Some(Pending::Change(to)), Output::MetaResponse { result, .. }) => {
                let _ = to.send(result.map_err(|error| api::Error::Unavailable(error.to_string())));
            }
            (Some(Pending::Write { tables, after }), output) => {
                let version = match output {
                    Output::Reply {
                        result: Ok(Response::Write(written)),
                        ..
                    } => written.version,
                    Output::TransactResult {
                        result: Ok(TransactResult::Written(all)),
                        ..
                    } => all[0].version,
                    _ => return None,
                };
                self.on_backup_write(&tables, after, version);
                return None;
            }
            (Some(_), output) => self.fail(format!("unexpected response: {output:?}")),
        }
        self.push_at(50, node, LocalEvent::BackupWorkers(None));
        None
    }
}
