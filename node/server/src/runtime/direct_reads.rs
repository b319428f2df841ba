//! Both ends of [direct reads](kv_core::direct_read).
//!
//! The reads that a worker has ready share one batch per peer: the first of them yields, and then
//! sends all. The peer responds to a batch with one batch, except for reads that wait for its disk.

use std::collections::HashMap;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv_core::api::{Caller, Consistency, Operation, Response};
use kv_core::direct_read::{Attempt, CHECK_US, LocalRead, begin_serving, route_of};
use kv_core::ids::NodeId;
use kv_core::meta::View;
use kv_core::meta::view::Route;
use kv_core::partition::ReadResult;
use kv_core::reactor::Lane;
use kv_core::read;
use kv_core::store::{self, Store};
use kv_core::wire::direct::{DirectFrame, DirectRead, DirectResponse};
use kv_core::wire::reactor_of;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::task::yield_now;
use tokio::time::timeout_at;

use super::mailbox::{ChargedResponse, Mailboxes};
use super::reactor_task::read_blocking;
use super::reads::{bytes_of, short_query};
use super::{Network, OnFatal, ReadErrors, deliver, large_responses, random_u64};
use crate::telemetry::trace_forwarded;

/// The receiving task reads this many bytes per batch itself, so that Raft's frames do not wait.
const INLINE_BYTES_MAX: usize = 1 << 20;
/// The low bits of a read's number select its shard.
const SHARD_BITS: u32 = 10;

/// How a direct read has ended.
pub enum Outcome {
    Served(ChargedResponse),
    /// The gateway must serve the read. The node is the peer, if it has not responded.
    Failed(Operation, Option<NodeId>),
}

type Frames = Vec<(NodeId, Lane, Bytes)>;

/// A part of the reads in flight. There is one per reactor, so that the cores rarely share a lock.
struct Shard {
    /// Starts at a random value, so that a response to an earlier process matches no read.
    count: u64,
    waiting: HashMap<u64, oneshot::Sender<(DirectResponse, Option<ChargedResponse>)>>,
    unsent: Frames,
}

/// Sends this node's direct reads, and serves those of its peers.
pub struct DirectReads {
    mailboxes: Arc<Mailboxes>,
    errors: ReadErrors,
    /// Set once the transport runs.
    pub network: OnceLock<Arc<dyn Network>>,
    shards: Vec<Mutex<Shard>>,
}

/// Sends a shard's batch when it is dropped, so also if the request that began it is cancelled.
struct Batch<'a>(&'a DirectReads, &'a Mutex<Shard>);

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        let frames = std::mem::take(&mut self.1.lock().unsent);
        self.0.send(frames);
    }
}

/// Forgets a read that ends without a response.
struct Waiting<'a>(&'a Mutex<Shard>, u64);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.lock().waiting.remove(&self.1);
    }
}

impl DirectReads {
    pub fn new(mailboxes: Arc<Mailboxes>, store: Arc<dyn Store>, fatal: OnFatal) -> DirectReads {
        let shard = |_| {
            Mutex::new(Shard {
                count: random_u64(),
                waiting: HashMap::new(),
                unsent: Vec::new(),
            })
        };
        let health = mailboxes.health.clone();
        DirectReads {
            shards: { 0..mailboxes.reactors().min(1 << SHARD_BITS) }
                .map(shard)
                .collect(),
            errors: ReadErrors {
                store,
                health,
                fatal,
            },
            network: OnceLock::new(),
            mailboxes,
        }
    }

    fn send(&self, frames: Frames) {
        if let Some(network) = self.network.get().filter(|_| !frames.is_empty()) {
            network.send_all(frames);
        }
    }

    /// Asks a peer for a get, or for a page that lies within `route`.
    pub async fn read(
        &self,
        caller: &Caller,
        operation: Operation,
        route: &Route,
        view: &View,
        deadline: Instant,
    ) -> Outcome {
        let node = &*self.mailboxes;
        let at = reactor_of(route.group.group(), self.shards.len() as u32);
        let shard = &self.shards[at as usize];
        let is_eventual = operation.is_eventual_read();
        let consistency = if is_eventual {
            Consistency::Eventual
        } else {
            Consistency::Strong
        };
        let turn = {
            let mut shard = shard.lock();
            shard.count = shard.count.wrapping_add(1);
            shard.count
        };
        let attempt = {
            let (health, now) = (node.health.assessment(), node.clock.now());
            Attempt::begin(node.node, route, consistency, view, &health, turn, now)
        };
        let Some(attempt) = attempt else {
            return Outcome::Failed(operation, None);
        };
        let read = DirectRead {
            number: turn << SHARD_BITS | u64::from(at),
            trace: caller.trace.clone(),
            operation: Some(operation),
        };
        let (frame, (sender, mut receiver)) = (read.frame(), oneshot::channel());
        let waiting = Waiting(shard, read.number);
        let is_first = {
            let mut shard = shard.lock();
            shard.waiting.insert(read.number, sender);
            shard.unsent.push((attempt.peer, Lane::Small, frame));
            shard.unsent.len() == 1
        };
        if is_first {
            let _batch = Batch(self, shard);
            yield_now().await;
        }
        let silent = loop {
            let check_at = deadline.min(Instant::now() + Duration::from_micros(CHECK_US));
            if let Ok(received) = timeout_at(check_at.into(), &mut receiver).await {
                // The delivery has removed the read.
                std::mem::forget(waiting);
                let (response, served) = received.unwrap_or_default();
                attempt.on_response(route, &response);
                let Some(served) = served else { break None };
                let counts = &node.direct_reads;
                let counter = if !is_eventual {
                    &counts.strong
                } else if attempt.is_near {
                    &counts.same_zone
                } else {
                    &counts.cross_zone
                };
                counter.fetch_add(1, Ordering::Relaxed);
                return Outcome::Served(served);
            }
            if check_at == deadline || attempt.has_failed(route, &node.health, node.clock.now()) {
                break Some(attempt.peer);
            }
        };
        Outcome::Failed(read.operation.expect("it was set above"), silent)
    }

    /// Handles the direct reads and responses among a peer's frames, and passes the other frames on
    /// to the reactors.
    pub fn deliver(self: &Arc<Self>, from: NodeId, frames: Vec<Bytes>) {
        let (mut responses, mut inline_bytes) = (Vec::new(), 0);
        for frame in frames {
            match DirectFrame::decode(&frame) {
                None => deliver(&self.mailboxes, from, frame),
                Some(Ok(DirectFrame::Read(read))) => {
                    let response = self.serve(from, read, &mut inline_bytes);
                    responses.extend(response.map(|it| (from, Lane::Small, it.frame())));
                }
                Some(Ok(DirectFrame::Response(response))) => self.on_response(response),
                Some(Err(error)) => tracing::warn!(%error, node = from.0, "cannot decode a frame"),
            }
        }
        self.send(responses);
    }

    fn on_response(&self, mut response: DirectResponse) {
        let shard = self
            .shards
            .get(response.number as usize % (1 << SHARD_BITS));
        if let Some(sender) = shard.and_then(|it| it.lock().waiting.remove(&response.number)) {
            let charge = |it| large_responses::charge(&self.mailboxes.admission, Ok(it));
            let served = response.response.take().map(charge);
            // The client may have disconnected.
            let _ = sender.send((response, served));
        }
    }

    /// Serves a read. Returns `None` if a task will respond later.
    fn serve(
        self: &Arc<Self>,
        from: NodeId,
        read: DirectRead,
        inline_bytes: &mut usize,
    ) -> Option<DirectResponse> {
        let (node, store) = (&*self.mailboxes, &*self.errors.store);
        let view = node.view.load();
        let mut response = DirectResponse {
            number: read.number,
            ..Default::default()
        };
        let routed = (read.operation).and_then(|it| Some((route_of(&view, &it)?, it)));
        let Some((route, operation)) = routed else {
            return Some(response);
        };
        trace_forwarded(&read.trace, from, route.group.id, 0);
        response.leader = route.read_delegate.leader().map_or(0, |leader| leader.0);
        let health = node.health.assessment();
        let Some(local) = begin_serving(route, &operation, &health, node.clock.now()) else {
            return Some(response);
        };
        let found = match &operation {
            _ if *inline_bytes >= INLINE_BYTES_MAX => Err(store::Error::NotCached),
            Operation::Page(page) => match short_query(store.cached(), page) {
                Ok(paged) => Ok(ReadResult::Response(Response::Page(paged))),
                Err(read::Error::Store(error)) => Err(error),
                // The reactor produces the error message.
                Err(read::Error::Request(_)) => return Some(response),
            },
            get => read::execute(&node.read_pool.inline(store), get, false),
        };
        if !matches!(found, Err(store::Error::NotCached)) {
            *inline_bytes += found.as_ref().map_or(0, bytes_of);
            response.response = self.finish(route, local, &first_row(&operation), found);
            return Some(response);
        }
        let (this, route) = (self.clone(), route.clone());
        tokio::spawn(async move {
            let row = first_row(&operation);
            let found = read_blocking(&this.mailboxes, &this.errors.store, operation, false).await;
            response.response = this.finish(&route, local, &row, found);
            this.send(vec![(from, Lane::Small, response.frame())]);
        });
        None
    }

    /// Returns what was read if it is still valid, and counts it as load of the partition.
    fn finish(
        &self,
        route: &Route,
        local: LocalRead,
        row: &Bytes,
        found: store::Result<ReadResult>,
    ) -> Option<Response> {
        let found = found.map_err(|error| self.errors.handle(error)).ok()?;
        let ReadResult::Response(response) = found else {
            return None;
        };
        let bytes = match &response {
            Response::Get(got) => got.item.as_ref().map_or(0, Bytes::len),
            Response::Page(paged) => paged.bytes as usize,
            _ => 0,
        };
        let delegate = &route.read_delegate;
        local
            .is_valid(delegate, self.mailboxes.clock.now())
            .then(|| {
                delegate.meter.record_read(row, bytes);
                response
            })
    }
}

fn first_row(operation: &Operation) -> Bytes {
    match operation {
        Operation::Get(get) => get.row.clone(),
        Operation::Page(page) => page.start.clone(),
        _ => Bytes::new(),
    }
}
