//! Engine flushes and Raft log truncation.
//!
//! A log is truncated only up to an index that a completed flush has made durable. Within that
//! rule, logs are truncated far enough to bound their memory.

use std::cmp::Reverse;

use super::snapshot::Snapshots;
use crate::context::Context;
use crate::context::io::Output;
use crate::context::replicas::Replica;
use crate::ids::GroupId;
use crate::mutants::{Mutant, active};
use crate::store::LogWrite;
use crate::time::Now;

/// The engine is flushed after a reactor has written this many bytes to it. The engine would flush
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
/// The maximum interval between flushes if anything was applied, in µs.
const FLUSH_US: u64 = 60_000_000;
/// A follower retains this many entries, in case it becomes the leader of replicas that lag
/// slightly.
const RETAINED_ENTRIES: usize = 256;
/// The retained entries take at most the flush limit divided by this number.
const RETAINED_BYTES_DIVISOR: usize = 32;
/// Each truncation costs a log write. A log is therefore truncated only if more than
/// `RETAINED_ENTRIES` entries would be dropped, or if it exceeds the flush limit divided by this
/// number.
const SMALL_LOG_DIVISOR: usize = 4096;
/// After a flush, all logs of a reactor take at most this multiple of the flush limit. A node that
/// restarts catches up from the logs unless more than that was written in its absence.
pub const LOGS_MAX: usize = 4;

/// Decides when a reactor flushes the engine.
#[derive(Debug, Default)]
pub struct FlushPolicy {
    /// The number of the last flush that began.
    number: u64,
    /// The running flush: its number, and each group's applied index when it began.
    running: Option<(u64, Vec<(GroupId, u64)>)>,
    /// When the last flush began, in monotonic µs.
    flushed_at: u64,
    /// The number of applied entries when the last flush began.
    flushed_applied: u64,
    /// Whether the runtime has asked for a flush since then.
    is_requested: bool,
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
        if self.running.is_some() {
            return;
        }
        let limit = cx.config.tuning.flush_log_bytes;
        let due = cx.now.mono_us >= self.flushed_at + FLUSH_US
            && cx.counts.applied > self.flushed_applied;
        // Count only new bytes, because another flush would not free the entries that are retained
        // for other replicas. Before the first flush, the recovered entries count too.
        let appended_bytes = match self.number {
            0 => cx.log_bytes(),
            _ => cx.log.unflushed_bytes,
        };
        let is_wanted =
            is_awaited || self.is_requested && appended_bytes >= limit / REQUESTED_FLUSH_DIVISOR;
        let scale = cx.config.buffer_scale;
        let is_full = appended_bytes >= limit * scale
            || cx.outbox.unflushed_engine_bytes >= self.engine_limit(cx) * scale;
        if !is_wanted && !due && !is_full {
            return;
        }
        cx.log.unflushed_bytes = 0;
        cx.outbox.unflushed_engine_bytes = 0;
        self.flushed_applied = cx.counts.applied;
        self.is_requested = false;
        self.number += 1;
        self.flushed_at = cx.now.mono_us;
        let applied = cx
            .replicas
            .iter()
            .map(|(id, r)| (*id, r.state().applied_index))
            .collect();
        self.running = Some((self.number, applied));
        cx.outbox.push(Output::Flush(self.number));
    }

    /// A flush covers the writes of all reactors, so they take turns. The lower a reactor's index,
    /// the earlier its first flush.
    fn engine_limit(&self, cx: &Context) -> usize {
        let limit = FLUSH_ENGINE_BYTES - (cx.config.node.0 % 3) as usize * FLUSH_STAGGER_BYTES;
        match self.number {
            0 => limit * (cx.config.reactor as usize + 1) / cx.config.reactors as usize,
            _ => limit,
        }
    }

    /// Truncates the logs after a flush. Returns the applied indexes that it has made durable.
    pub fn on_flushed(
        &mut self,
        cx: &mut Context,
        snapshots: &Snapshots,
        number: u64,
    ) -> Option<Vec<(GroupId, u64)>> {
        let (_, applied) = self.running.take_if(|(running, _)| *running == number)?;
        cx.counts.flushes += 1;
        for (group, index) in &applied {
            truncate(cx, snapshots, *group, *index);
        }
        enforce_log_limit(cx, &applied);
        Some(applied)
    }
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
    // A replica that is receiving a snapshot catches up from the engine. A replica that lacks
    // truncated entries needs a snapshot anyway.
    let needs_none = |other| {
        let progress = group.progress(other);
        snapshots.catch_up_logs.has_receiver(id, other)
            || progress.is_some_and(|p| p.next_idx <= base)
    };
    let needed = group.min_match_index(needs_none).unwrap_or_else(|| {
        log.index_before_suffix(RETAINED_ENTRIES, limit / RETAINED_BYTES_DIVISOR)
    });
    let target = durable.min(needed);
    if target > base + RETAINED_ENTRIES as u64 || log.bytes() > limit / SMALL_LOG_DIVISOR {
        truncate_to(cx, id, target);
    }
}

/// Bounds the memory of all logs, even if other replicas still need the entries. Followers'
/// logs are truncated first, because they are rarely needed. The largest logs follow, so that
/// few replicas need a snapshot.
fn enforce_log_limit(cx: &mut Context, durable: &[(GroupId, u64)]) {
    let limit_bytes = LOGS_MAX * cx.config.tuning.flush_log_bytes;
    let mut bytes = cx.log_bytes();
    if bytes <= limit_bytes {
        return;
    }
    let logs = durable.iter().filter_map(|(id, index)| {
        let group = &cx.replicas.get(id)?.group;
        Some((group.is_leader(), Reverse(group.log().bytes()), *id, *index))
    });
    let mut logs: Vec<_> = logs.collect();
    logs.sort_unstable();
    for (_, Reverse(before), id, index) in logs {
        if bytes <= limit_bytes {
            break;
        }
        truncate_to(cx, id, index);
        let after = cx.replicas.get(&id).map_or(0, |r| r.group.log().bytes());
        bytes -= before - after;
    }
}

fn truncate_to(cx: &mut Context, id: GroupId, index: u64) {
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
    use crate::ids::{NodeId, ReplicaId, RequestId};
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
        assert!(reactor.cx.log_bytes() > LIMIT && flushes(&mut reactor));
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &reactor.snapshots, 1);
        assert!(
            reactor.cx.log_bytes() > LIMIT,
            "retained for the unreachable learner"
        );
        assert!(!flushes(&mut reactor));
        reactor.flush.is_requested = true;
        assert!(!flushes(&mut reactor));
        reactor.cx.log.unflushed_bytes = LIMIT / REQUESTED_FLUSH_DIVISOR;
        assert!(flushes(&mut reactor));
        reactor
            .flush
            .on_flushed(&mut reactor.cx, &reactor.snapshots, 2);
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
    fn staggers_flushes_across_reactors_and_nodes() {
        let flushes_at = |node, reactor, buffer_scale| {
            let config = Config {
                node: NodeId(node),
                reactor,
                reactors: 2,
                buffer_scale,
                ..fixtures::config()
            };
            let mut reactor = Reactor::start(config, &MemoryStore::default(), &[], NOW).unwrap();
            [1, 2].map(|flush| {
                let mut mib = 0;
                while !flushes(&mut reactor) {
                    reactor.cx.outbox.unflushed_engine_bytes += 1 << 20;
                    mib += 1;
                }
                reactor
                    .flush
                    .on_flushed(&mut reactor.cx, &reactor.snapshots, flush);
                mib
            })
        };
        assert_eq!(flushes_at(3, 0, 1), [11, 22]);
        assert_eq!(flushes_at(3, 1, 1), [22, 22]);
        assert_eq!(flushes_at(1, 0, 1), [10, 20]);
        assert_eq!(flushes_at(2, 1, 1), [18, 18]);
        assert_eq!(flushes_at(1, 0, 3), [30, 60]);
    }

    #[test]
    fn follower_retains_few_large_entries() {
        let mut reactor = start();
        add(&mut reactor, 1, 60, false);
        assert!(reactor.cx.log_bytes() < LIMIT / 2);
        truncate(&mut reactor.cx, &reactor.snapshots, GroupId(1), 60);
        assert!((1..=LIMIT / 32).contains(&reactor.cx.log_bytes()));
    }

    #[test]
    fn log_limit_truncates_followers_and_largest_logs() {
        let mut reactor = start();
        for group in 1..=9 {
            add(&mut reactor, group, if group == 4 { 62 } else { 60 }, true);
        }
        add(&mut reactor, 10, 40, false);
        let limit_bytes = 4 * LIMIT;
        assert!(reactor.cx.log_bytes() > limit_bytes);
        let durable: Vec<(GroupId, u64)> = (1..=10).map(|group| (GroupId(group), 40)).collect();
        enforce_log_limit(&mut reactor.cx, &durable);
        assert!(reactor.cx.log_bytes() <= limit_bytes);
        let cut: Vec<u64> = (1..=10)
            .filter(|group| base(&reactor, *group) > 1)
            .collect();
        assert_eq!(cut, [4, 10], "the largest log and the follower's log");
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
        enforce_log_limit(&mut reactor.cx, &[(GroupId(1), last)]);
        assert_eq!(base(&reactor, 1), last);
        let last = write(&mut reactor, 1);
        truncate(&mut reactor.cx, &reactor.snapshots, GroupId(1), last);
        assert_eq!(base(&reactor, 1), last);
    }

    #[test]
    fn idle_partition_expires_dedup_entries() {
        let mut reactor = start();
        reactor.cx.registered = true;
        add(&mut reactor, 1, 2, true);
        let dedup_entry = DedupEntry {
            id: RequestId {
                origin: 1,
                number: 1,
            },
            deadline: 1,
            outcome: vec![0; LIMIT / 100].into(),
            more: Vec::new(),
        };
        let replica = reactor.cx.replicas.get_mut(&GroupId(1)).unwrap();
        let requests = &mut replica.partition_mut().unwrap().requests;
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
        assert!(partition.is_serving() && partition.requests.is_empty());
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
        let mut frame = RaftFrame::new(0);
        frame.push(GroupId(1), 0, 0, &message);
        let frame = frame.finish(version::FIRST);
        reactor.cx.registered = true;
        reactor.step([Input::Frame(NodeId(2), frame.clone())], NOW);
        let log = reactor.cx.replicas[&GroupId(1)].group.log();
        let entries = log.entries(3, 4, None, GetEntriesContext::empty(false));
        let data = &entries.unwrap()[0].data;
        assert_eq!(data[..], [7; 100]);
        assert!(!frame.as_ptr_range().contains(&data.as_ptr()));
    }
}
