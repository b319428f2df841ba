//! Engine flushes and Raft log truncation.
//!
//! A log is truncated only up to an index that a completed flush has made durable. Within that
//! rule, logs are truncated far enough to bound their memory.
//!
//! A flush covers the writes of all reactors. When one reactor asks for a flush, the others join.
//! Each reads its own applied indexes and asks too, and the engine thread serves them all at once.
//!
//! Invariant: a flush counts only for the indexes that were read before it began. A reactor that
//! joins too late therefore gets a flush of its own.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;

use super::snapshot::Snapshots;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::Output;
use crate::context::replicas::Replica;
use crate::ids::{GroupId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::store::LogWrite;
use crate::time::Now;

/// The engine is flushed after the reactors have written this many bytes. The engine would flush
/// a column family by itself at a slightly larger size, but that allows no log truncation, so
/// another flush would soon follow. The value is for the smallest write buffers; see
/// [`Config::buffer_scale`](crate::context::config::Config::buffer_scale).
pub const FLUSH_ENGINE_BYTES: usize = 22 << 20;
/// The engine limit differs between nodes by multiples of this many bytes, so that the replicas of
/// a partition flush at different times.
const FLUSH_STAGGER_BYTES: usize = 2 << 20;
/// A request to free log files causes a flush only once the flush limit divided by this number was
/// appended. Such requests repeat while entries are retained for a replica.
const REQUESTED_FLUSH_DIVISOR: usize = 4;
/// The maximum interval between flushes if anything was written, in µs.
const FLUSH_US: u64 = 60_000_000;
/// A follower retains this many entries, in case it becomes the leader of a learner that lags
/// slightly.
const RETAINED_ENTRIES: usize = 256;
/// The retained entries take at most the flush limit divided by this number.
const RETAINED_BYTES_DIVISOR: usize = 32;
/// Each truncation costs a log write. A log is therefore truncated only if more than
/// `RETAINED_ENTRIES` entries would be dropped, or if it exceeds the flush limit divided by this
/// number.
const SMALL_LOG_DIVISOR: usize = 4096;
/// After a flush, all logs of a reactor take at most this multiple of the flush limit, apart from
/// those that have just begun to move to a catch-up log. That begins at half of this size.
pub const LOGS_MAX: usize = 4;

type AppliedIndexes = Vec<(GroupId, ReplicaId, u64)>;

/// Decides when a reactor flushes the engine.
#[derive(Debug, Default)]
pub struct FlushPolicy {
    /// The number of the last flush that began.
    number: u64,
    /// The running flush: its number, and each replica's applied index when it began.
    running: Option<(u64, AppliedIndexes)>,
    /// When the last flush began, in monotonic µs.
    flushed_at: u64,
    /// The number of applied entries when the last flush began.
    flushed_applied: u64,
    /// Whether the runtime has asked for a flush since then.
    is_requested: bool,
    /// The last number of the node's started flushes that this reactor has seen.
    seen: u64,
    /// The bytes in the logs at the first tick. Counting them takes a pass over all replicas.
    recovered: Option<usize>,
}

impl FlushPolicy {
    pub fn new(now: Now) -> FlushPolicy {
        FlushPolicy {
            flushed_at: now.mono_us,
            ..FlushPolicy::default()
        }
    }

    /// The number of the flush that is running.
    pub fn running(&self) -> Option<u64> {
        self.running.as_ref().map(|(number, _)| *number)
    }

    /// Notes that a flush would free disk space.
    pub fn request(&mut self) {
        self.is_requested = true;
    }

    /// Starts a flush if one is due. `is_awaited` is set if a replica cannot be destroyed before
    /// the next flush.
    pub fn maybe_flush(&mut self, cx: &mut Context, is_awaited: bool) {
        let written = std::mem::take(&mut cx.outbox.unflushed_engine_bytes);
        let shared = &cx.config.flushes;
        let engine_bytes = shared.engine_bytes.fetch_add(written, Ordering::Relaxed) + written;
        if self.running.is_some() {
            return;
        }
        let limit = cx.config.tuning.flush_log_bytes;
        let due = cx.now.mono_us >= self.flushed_at + FLUSH_US
            && (cx.counts.applied > self.flushed_applied || engine_bytes > 0);
        // Count only new bytes, because another flush would not free the entries that are retained
        // for other replicas. Before the first flush, the recovered entries count too.
        let appended_bytes = match self.number {
            0 => {
                *self
                    .recovered
                    .get_or_insert_with(|| cx.replicas.log_bytes())
                    + cx.log.unflushed_bytes
            }
            _ => cx.log.unflushed_bytes,
        };
        let is_wanted =
            is_awaited || self.is_requested && appended_bytes >= limit / REQUESTED_FLUSH_DIVISOR;
        let scale = cx.config.buffer_scale;
        let log_bytes_max = cx
            .config
            .admission
            .unflushed_log_bytes_max(cx.config.reactors);
        let is_full = appended_bytes >= (limit * scale).min(log_bytes_max)
            || engine_bytes >= engine_limit(&cx.config) * scale;
        if !is_wanted && !due && !is_full {
            return;
        }
        shared.engine_bytes.store(0, Ordering::Relaxed);
        self.seen = shared.started.fetch_add(1, Ordering::Relaxed) + 1;
        self.begin(cx);
    }

    /// Joins the flush that another reactor has started, unless one of its own is running. Returns
    /// whether it did. Call this in every step, because that flush waits only briefly.
    pub fn maybe_join(&mut self, cx: &mut Context) -> bool {
        let started = cx.config.flushes.started.load(Ordering::Relaxed);
        let joins = std::mem::replace(&mut self.seen, started) != started && self.running.is_none();
        if joins {
            self.begin(cx);
        }
        joins
    }

    fn begin(&mut self, cx: &mut Context) {
        cx.log.unflushed_bytes = 0;
        cx.outbox.unflushed_engine_bytes = 0;
        self.flushed_applied = cx.counts.applied;
        self.is_requested = false;
        self.number += 1;
        self.flushed_at = cx.now.mono_us;
        self.running = Some((self.number, applied_indexes(cx)));
        cx.outbox.push(Output::Flush(self.number));
    }

    /// Truncates the logs after a flush. Returns the applied indexes that it has made durable.
    pub fn on_flushed(
        &mut self,
        cx: &mut Context,
        snapshots: &mut Snapshots,
        number: u64,
    ) -> Option<Vec<(GroupId, u64)>> {
        let (_, mut applied) = self.running.take_if(|(running, _)| *running == number)?;
        if active(Mutant::SharedFlushCountsForLaterIndexes) {
            applied = applied_indexes(cx);
        }
        // A replica may have moved away meanwhile. Its index says nothing about its successor.
        let remaining = applied.into_iter().filter(|(id, replica, _)| {
            let current = cx.replicas.get(id);
            current.is_some_and(|current| current.group.replica == *replica)
        });
        let applied: Vec<(GroupId, u64)> = remaining.map(|(id, _, index)| (id, index)).collect();
        cx.counts.flushes += 1;
        for (group, index) in &applied {
            snapshots.catch_up_logs.on_flushed(*group, *index);
            truncate(cx, snapshots, *group, *index);
        }
        enforce_log_limit(cx, snapshots, &applied);
        Some(applied)
    }
}

fn applied_indexes(cx: &Context) -> AppliedIndexes {
    let replicas = cx.replicas.iter();
    let applied = replicas.map(|(id, r)| (*id, r.group.replica, r.state().applied_index));
    applied.collect()
}

/// The bytes after which this node flushes the smallest write buffers.
fn engine_limit(config: &Config) -> usize {
    FLUSH_ENGINE_BYTES - (config.node.0 % 3) as usize * FLUSH_STAGGER_BYTES
}

/// Truncates a log up to the index that is durable in the engine, but retains the entries that
/// other replicas still need.
pub fn truncate(cx: &mut Context, snapshots: &Snapshots, id: GroupId, durable: u64) {
    let limit = cx.config.tuning.flush_log_bytes;
    let Some(Replica { group, .. }) = cx.replicas.get(&id) else {
        return;
    };
    if active(Mutant::TruncatesAboveFlushed) {
        return truncate_to(cx, id, durable);
    }
    let (log, base) = (group.log(), group.log().base().0);
    let needed = snapshots.catch_up_logs.last_index(id).unwrap_or_else(|| {
        let entries = if group.is_leader() {
            0
        } else {
            RETAINED_ENTRIES
        };
        let suffix = log.index_before_suffix(entries, limit / RETAINED_BYTES_DIVISOR);
        suffix.min(group.needed_index(|_| false))
    });
    let target = durable.min(needed);
    if target > base + RETAINED_ENTRIES as u64 || log.bytes() > limit / SMALL_LOG_DIVISOR {
        truncate_to(cx, id, target);
    }
}

/// Bounds the memory of all logs, beginning with the largest. Entries that other replicas still
/// need move to catch-up logs.
fn enforce_log_limit(cx: &mut Context, snapshots: &mut Snapshots, durable: &[(GroupId, u64)]) {
    let limit_bytes = LOGS_MAX * cx.config.tuning.flush_log_bytes;
    let mut bytes = cx.replicas.log_bytes();
    if bytes <= limit_bytes / 2 {
        return;
    }
    let logs = durable.iter().filter_map(|(id, index)| {
        Some((
            Reverse(cx.replicas.get(id)?.group.log().bytes()),
            *id,
            *index,
        ))
    });
    let mut logs: Vec<_> = logs.collect();
    logs.sort_unstable();
    for (Reverse(size), id, index) in logs {
        if bytes <= limit_bytes / 2 {
            break;
        }
        let index = snapshots
            .catch_up_logs
            .spill(cx, id, index, bytes > limit_bytes);
        truncate_to(cx, id, index);
        bytes -= size;
    }
}

pub(super) fn truncate_to(cx: &mut Context, id: GroupId, index: u64) {
    let Some(replica) = cx.replicas.get_mut(&id) else {
        return;
    };
    let replica_id = replica.group.replica;
    if let Some(truncated) = replica.group.log_mut().truncate(index) {
        cx.counts.truncations += 1;
        cx.log.push(LogWrite {
            replica: replica_id,
            truncate: Some(truncated),
            ..Default::default()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use bytes::Bytes;
    use raft::eraftpb::{ConfState, Entry, HardState, Message, MessageType};
    use raft::{GetEntriesContext, Storage as _};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::context::config::Config;
    use crate::context::io::Input;
    use crate::context::replicas::StateMachine;
    use crate::ids::{NodeId, RequestId};
    use crate::partition::Partition;
    use crate::partition::command::{DedupEntry, ReplicaState};
    use crate::reactor::{Reactor, fixtures};
    use crate::store::memory::MemoryStore;
    use crate::time::TICK_US;
    use crate::version;
    use crate::wire::RaftFrame;

    const NOW: Now = Now {
        mono_us: 0,
        wall_ms: 0,
    };

    const LIMIT: usize = fixtures::FLUSH_LOG_BYTES;

    const ENTRY_BYTES: usize = 8 << 10;

    fn start() -> Reactor {
        let config = fixtures::config();
        Reactor::start(config, &MemoryStore::default(), &[], NOW).unwrap()
    }

    /// Adds a replica that has applied `last` entries. All but the first are in its log. If it
    /// leads, it has an unreachable learner.
    fn add(reactor: &mut Reactor, group: u64, last: u64, leads: bool) {
        let entry = |index| Entry {
            index,
            term: 1,
            data: vec![0; ENTRY_BYTES].into(),
            ..Default::default()
        };
        let hard_state = HardState {
            term: 1,
            commit: last,
            ..Default::default()
        };
        let conf = ConfState {
            voters: if leads { vec![1] } else { vec![1, 2] },
            learners: vec![3],
            ..Default::default()
        };
        let entries = (2..=last).map(entry).collect();
        let log = GroupLog::new((1, 1), entries, hard_state, conf, (last, 1));
        let state = ReplicaState {
            group,
            replica: 1,
            applied_index: last,
            applied_term: 1,
            ..Default::default()
        };
        let machine = StateMachine::Partition(Box::new(Partition::new(state)));
        let id = GroupId(group);
        assert!(
            reactor
                .cx
                .add_replica(id, ReplicaId(1), log, BTreeMap::new(), false, machine)
        );
        let group = &mut reactor.cx.replicas.get_mut(&id).unwrap().group;
        if leads {
            group.campaign(NOW);
        }
        group.record_voters_index(last);
        assert_eq!(group.is_leader(), leads);
    }

    fn flushes(reactor: &mut Reactor) -> bool {
        reactor.cx.outbox.outputs.clear();
        reactor.flush.maybe_flush(&mut reactor.cx, false);
        matches!(reactor.cx.outbox.outputs[..], [Output::Flush(_)])
    }

    fn base(reactor: &Reactor, group: u64) -> u64 {
        reactor.cx.replicas[&GroupId(group)].group.log().base().0
    }

    #[test]
    fn does_not_repeat_flush_that_frees_nothing() {
        let mut reactor = start();
        add(&mut reactor, 1, 200, true);
        assert!(reactor.cx.replicas.log_bytes() > LIMIT && flushes(&mut reactor));
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &mut reactor.snapshots, 1);
        assert!(
            reactor.cx.replicas.log_bytes() > LIMIT,
            "retained for the unreachable learner"
        );
        assert!(!flushes(&mut reactor));
        reactor.flush.is_requested = true;
        assert!(!flushes(&mut reactor));
        reactor.cx.log.unflushed_bytes = LIMIT / REQUESTED_FLUSH_DIVISOR;
        assert!(flushes(&mut reactor));
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &mut reactor.snapshots, 2);
        reactor.cx.log.unflushed_bytes = LIMIT;
        assert!(flushes(&mut reactor));
    }

    #[test]
    fn flush_limit_scales_with_buffers() {
        let mut reactor = start();
        (reactor.cx.config.buffer_scale, reactor.flush.number) = (3, 1);
        reactor.cx.log.unflushed_bytes = 3 * LIMIT - 1;
        assert!(!flushes(&mut reactor));
        reactor.cx.log.unflushed_bytes += 1;
        assert!(flushes(&mut reactor));
    }

    #[test]
    fn memory_limits_the_logs_between_flushes() {
        let [mut reactor, _] = start_node(3, 1000);
        reactor.flush.number = 1;
        // Each of the two reactors gets half of an eighth of 512 MiB.
        reactor.cx.log.unflushed_bytes = (32 << 20) - 1;
        assert!(!flushes(&mut reactor));
        reactor.cx.log.unflushed_bytes += 1;
        assert!(flushes(&mut reactor));
    }

    /// Starts the two reactors of a node.
    fn start_node(node: u64, buffer_scale: usize) -> [Reactor; 2] {
        let config = Config {
            node: NodeId(node),
            reactors: 2,
            buffer_scale,
            ..fixtures::config()
        };
        [0, 1].map(|reactor| {
            let config = Config {
                reactor,
                ..config.clone()
            };
            Reactor::start(config, &MemoryStore::default(), &[], NOW).unwrap()
        })
    }

    #[test]
    fn engine_limit_counts_all_reactors_and_differs_between_nodes() {
        let flushes_at = |node, buffer_scale| {
            let mut reactors = start_node(node, buffer_scale);
            (1..100).find(|mib: &usize| {
                let reactor = &mut reactors[mib % 2];
                reactor.cx.outbox.unflushed_engine_bytes += 1 << 20;
                flushes(reactor)
            })
        };
        assert_eq!(flushes_at(3, 1), Some(22));
        assert_eq!(flushes_at(1, 1), Some(20));
        assert_eq!(flushes_at(2, 1), Some(18));
        assert_eq!(flushes_at(1, 3), Some(60));
    }

    #[test]
    fn joined_flush_counts_only_for_the_indexes_read_before_it() {
        let [mut first, mut second] = start_node(3, 1);
        add(&mut second, 1, 60, false);
        let joins = |reactor: &mut Reactor| reactor.flush.maybe_join(&mut reactor.cx);
        assert!(!joins(&mut second));
        first.cx.outbox.unflushed_engine_bytes = FLUSH_ENGINE_BYTES;
        assert!(flushes(&mut first));
        assert!(joins(&mut second));
        assert!(matches!(
            second.cx.outbox.outputs[..],
            [.., Output::Flush(1)]
        ));
        assert_eq!(base(&second, 1), 1, "the flush has not completed");
        let replica = second.cx.replicas.get_mut(&GroupId(1)).unwrap();
        replica
            .partition_mut()
            .unwrap()
            .state
            .replica_mut()
            .applied_index += 1;
        let durable = second
            .flush
            .on_flushed(&mut second.cx, &mut second.snapshots, 1);
        assert_eq!(durable, Some(vec![(GroupId(1), 60)]));
        assert!(base(&second, 1) > 1);
        first
            .flush
            .on_flushed(&mut first.cx, &mut first.snapshots, 1);
        for reactor in [&mut first, &mut second] {
            assert!(!joins(reactor) && !flushes(reactor), "one flush is enough");
        }
    }

    #[test]
    fn flush_does_not_count_for_a_later_replica_of_the_group() {
        let mut reactor = start();
        add(&mut reactor, 1, 200, false);
        assert!(flushes(&mut reactor));
        let replica = reactor.cx.replicas.get_mut(&GroupId(1)).unwrap();
        replica.group.replica = ReplicaId(9);
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &mut reactor.snapshots, 1);
        assert_eq!(base(&reactor, 1), 1);
    }

    #[test]
    fn follower_retains_few_large_entries() {
        let mut reactor = start();
        add(&mut reactor, 1, 60, false);
        assert!(reactor.cx.replicas.log_bytes() < LIMIT / 2);
        truncate(&mut reactor.cx, &reactor.snapshots, GroupId(1), 60);
        assert!((1..=LIMIT / 32).contains(&reactor.cx.replicas.log_bytes()));
    }

    #[test]
    fn log_limit_moves_the_largest_logs_to_the_engine() {
        let mut reactor = start();
        for (group, last, leads) in [(1, 200, true), (2, 200, false), (3, 100, true)] {
            add(&mut reactor, group, last, leads);
        }
        let follower = reactor.cx.replicas.get_mut(&GroupId(2)).unwrap();
        follower.group.record_voters_index(7);
        assert!(flushes(&mut reactor));
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &mut reactor.snapshots, 1);
        for _ in 0..30 {
            reactor.snapshots.tick(&mut reactor.cx);
        }
        let logs = reactor.cx.replicas.values().map(|it| it.group.log());
        let bases: Vec<_> = logs
            .map(|log| (log.retained_base(), log.base().0))
            .collect();
        assert_eq!(bases, [(1, 200), (7, 200), (1, 1)]);
    }

    /// Makes a leader write one more entry, and returns its index.
    fn write(reactor: &mut Reactor, group: u64) -> u64 {
        let group = &mut reactor.cx.replicas.get_mut(&GroupId(group)).unwrap().group;
        let (last, term) = group.propose(vec![0; ENTRY_BYTES].into()).unwrap();
        while group.ready(1).is_some() {
            group.persisted(1);
        }
        group.applied(last, term);
        last
    }

    #[test]
    fn retains_no_entries_for_replica_that_needs_snapshot() {
        let mut reactor = start();
        add(&mut reactor, 1, 600, true);
        let last = write(&mut reactor, 1);
        truncate(&mut reactor.cx, &reactor.snapshots, GroupId(1), last);
        assert_eq!(base(&reactor, 1), 1, "the learner may need the entries");
        reactor.cx.admission.state.reject_writes = true;
        enforce_log_limit(
            &mut reactor.cx,
            &mut reactor.snapshots,
            &[(GroupId(1), last)],
        );
        assert_eq!(base(&reactor, 1), last);
        let last = write(&mut reactor, 1);
        truncate(&mut reactor.cx, &reactor.snapshots, GroupId(1), last);
        assert_eq!(base(&reactor, 1), last);
    }

    #[test]
    fn idle_partition_expires_dedup_entries() {
        let mut reactor = start();
        reactor.cx.registration.is_complete = true;
        add(&mut reactor, 1, 2, true);
        let dedup_entry = DedupEntry {
            id: RequestId {
                origin: 1,
                number: 1,
            },
            deadline: 1,
            outcome: vec![0; LIMIT / 100].into(),
            ..Default::default()
        };
        let replica = reactor.cx.replicas.get_mut(&GroupId(1)).unwrap();
        let requests = replica.partition_mut().unwrap().state.requests_mut();
        requests.load(1, dedup_entry);
        let mut appended = 0;
        for tick in 1..=110 {
            let now = Now {
                mono_us: tick * TICK_US,
                wall_ms: tick * TICK_US / 1000,
            };
            for output in reactor.step([Input::Tick, Input::Appended(appended)], now) {
                if let Output::Append { number, .. } = output {
                    appended = number;
                }
            }
        }
        let partition = reactor.cx.replicas[&GroupId(1)].partition().unwrap();
        assert!(partition.is_serving() && partition.state.requests().is_empty());
    }

    #[test]
    fn entry_does_not_pin_its_frame() {
        let mut reactor = start();
        add(&mut reactor, 1, 2, false);
        let mut message = Message {
            from: 2,
            to: 1,
            term: 1,
            index: 2,
            log_term: 1,
            ..Default::default()
        };
        message.set_msg_type(MessageType::MsgAppend);
        message.entries.push(Entry {
            index: 3,
            term: 1,
            data: Bytes::from_static(&[7; 100]),
            ..Default::default()
        });
        let mut frame = RaftFrame::default();
        frame.push(GroupId(1), 0, 0, &message);
        let frame = frame.finish(version::FIRST);
        reactor.cx.registration.is_complete = true;
        reactor.step([Input::Frame(NodeId(2), frame.clone())], NOW);
        let log = reactor.cx.replicas[&GroupId(1)].group.log();
        let entries = log.entries(3, 4, None, GetEntriesContext::empty(false));
        let data = &entries.unwrap()[0].data;
        assert_eq!(data[..], [7; 100]);
        assert!(!frame.as_ptr_range().contains(&data.as_ptr()));
    }
}
