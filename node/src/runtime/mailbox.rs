//! How other threads reach the shards.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use flume::{Sender, TrySendError};
use kv_core::api::{Answer, Caller, Error, Operation};
use kv_core::ids::{GroupId, NodeId};
use kv_core::meta::View;
use kv_core::meta::wire::{Change, Outcome};
use kv_core::shard::io::{Transact, TransactError, TransactRead, Transacted};
use kv_core::shard::{Input, MetaError, Shard};
use kv_core::wire::shard_of;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::histogram::Histogram;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout_at};

use super::clock::Clock;
use super::reads::PageMemory;
use crate::telemetry::DropLog;

/// How long shards are waited for that are asked something: one that waits for its disk answers nothing.
const ANSWERS: Duration = Duration::from_secs(2);

/// What a shard is told.
pub enum Event {
    Input(Input),
    Request {
        caller: Caller,
        operation: Operation,
        deadline_us: u64,
        reply: oneshot::Sender<Result<Answer, Error>>,
    },
    Meta {
        change: Change,
        deadline_us: u64,
        reply: oneshot::Sender<Result<Outcome, MetaError>>,
    },
    /// The token is the shard task's to give.
    Transact(Transact, oneshot::Sender<TransactResult>),
    TransactRead(TransactRead, oneshot::Sender<TransactResult>),
    /// Looks at the shard.
    Inspect(Box<dyn FnOnce(&Shard) + Send>),
    /// There is something that does not come by the mailbox.
    Wake,
    Stop,
}

pub type TransactResult = Result<Transacted, TransactError>;

/// The way to the shards, and what they publish.
pub struct Mailboxes {
    pub node: NodeId,
    pub(super) senders: Vec<Sender<Event>>,
    /// What each shard must hear: few, for it has asked for most of it.
    pub(super) told: Vec<Sender<Input>>,
    pub view: ArcSwap<View>,
    /// Revision of the view, to wait for.
    pub revision: watch::Sender<u64>,
    pub clock: Clock,
    pub page_memory: PageMemory,
    pub(super) refuse_writes: AtomicBool,
    pub(super) suspects: Mutex<BTreeSet<NodeId>>,
    /// Time that appends to the log took, fsync included.
    pub log_append: Histogram,
    /// Frames that were dropped because a shard's mailbox was full.
    pub dropped_frames: Counter,
    pub(super) drop_log: DropLog,
    pub(super) refuse_entries: AtomicBool,
}

impl std::fmt::Debug for Mailboxes {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mailboxes")
            .field("node", &self.node)
            .field("shards", &self.senders.len())
            .finish_non_exhaustive()
    }
}

/// The shard takes nothing more at present.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("too much waits for this shard")]
pub struct Full;

impl Mailboxes {
    pub fn shards(&self) -> u32 {
        self.senders.len() as u32
    }

    /// To the shard that owns a group.
    pub fn to_group(&self, group: GroupId, event: Event) -> Result<(), Full> {
        self.to_shard(shard_of(group, self.shards()), event)
    }

    pub fn to_shard(&self, shard: u32, event: Event) -> Result<(), Full> {
        self.senders[shard as usize % self.senders.len()]
            .try_send(event)
            .map_err(|_| Full)
    }

    pub fn view(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Tells a shard what it must hear: the end of what it wanted done, or what another shard has for it. Never waits: a shard whose mailbox is full may
    /// wait itself for whoever would.
    pub(super) fn tell(&self, shard: u32, input: Input) {
        // A shard that has ended needs no word.
        let _ = self.told[shard as usize].send(input);
        self.wake(shard);
    }

    pub(super) fn wake(&self, shard: u32) {
        // One with a full mailbox is awake.
        let _ = self.senders[shard as usize].try_send(Event::Wake);
    }

    /// Asks every shard something; shards that have ended, or stand still, don't answer.
    pub async fn inspect<T: Send + 'static>(
        &self,
        ask: impl Fn(&Shard) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        let asked = (0..self.shards()).map(|shard| {
            let (sender, receiver) = oneshot::channel();
            let ask = ask.clone();
            let look = move |shard: &Shard| {
                // It may have been given up long ago.
                if !sender.is_closed() {
                    let _ = sender.send(ask(shard));
                }
            };
            // Where there is no place for the question there is no answer.
            let _ = self.to_shard(shard, Event::Inspect(Box::new(look)));
            receiver
        });
        let asked: Vec<_> = asked.collect();
        let deadline = Instant::now() + ANSWERS;
        let mut answers = Vec::new();
        for answer in asked {
            if let Ok(Ok(answer)) = timeout_at(deadline, answer).await {
                answers.push(answer);
            }
        }
        answers
    }

    /// Tells all shards that the disk is nearly full, or no longer. Never waits: a shard that takes nothing now, since it waits for
    /// space itself, is told by the next call.
    pub fn refuse_writes(&self, refuse: bool) {
        self.tell_all(&self.refuse_writes, refuse, Input::RefuseWrites);
    }

    /// Tells all shards that the disk has no more than what recovery needs, or more again. Never waits either.
    pub fn refuse_entries(&self, refuse: bool) {
        self.tell_all(&self.refuse_entries, refuse, Input::RefuseEntries);
    }

    /// Tells all shards that the volume was made larger.
    pub fn disk_grew(&self) {
        (0..self.shards()).for_each(|shard| self.tell(shard, Input::DiskGrew));
    }

    fn tell_all(&self, told: &AtomicBool, refuse: bool, input: fn(bool) -> Input) {
        if told.swap(refuse, Ordering::Relaxed) == refuse {
            return;
        }
        for sender in &self.senders {
            if let Err(TrySendError::Full(_)) = sender.try_send(Event::Input(input(refuse))) {
                told.store(!refuse, Ordering::Relaxed);
            }
        }
    }

    /// Tells all shards which nodes seem to be away, if that has changed.
    pub fn suspect(&self, suspects: BTreeSet<NodeId>) {
        let mut known = self.suspects.lock();
        if *known == suspects {
            return;
        }
        tracing::info!(nodes = ?suspects.iter().map(|node| node.0).collect::<Vec<_>>(), "suspected to be away");
        for shard in 0..self.shards() {
            // It is a hint: a shard that is too busy goes on without.
            let _ = self.to_shard(shard, Event::Input(Input::Suspects(suspects.clone())));
        }
        *known = suspects;
    }

    /// Events that wait for the shards.
    pub fn waiting(&self) -> usize {
        self.senders.iter().map(Sender::len).sum()
    }

    /// Whether the node was told to refuse users' writes.
    pub fn refuses_writes(&self) -> bool {
        self.refuse_writes.load(Ordering::Relaxed)
    }

    /// Waits until the view is at a revision, or until the deadline.
    pub async fn wait_for(&self, revision: u64, deadline: std::time::Instant) -> bool {
        let mut receiver = self.revision.subscribe();
        let reached = receiver.wait_for(|now| *now >= revision);
        matches!(
            tokio::time::timeout_at(deadline.into(), reached).await,
            Ok(Ok(_))
        )
    }
}
