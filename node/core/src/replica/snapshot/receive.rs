//! The follower's side of a snapshot transfer.

use std::collections::BTreeMap;

use raft::eraftpb;

use super::{TIMEOUT_US, TRANSFERS_MAX, WINDOW};
use crate::admission::{Charge, Usage};
use crate::context::io::Output;
use crate::ids::{GroupId, NodeId};
use crate::meta::MetaState;
use crate::partition::command::ReplicaState;
use crate::replica::recover::KeptRows;
use crate::store::ColumnFamily;
use crate::stored::{self, Undecodable};
use crate::time::Now;
use crate::wire::{SnapshotAck, SnapshotChunk};

/// The memory of a node's snapshots that wait for their installation, in bytes. The scheduler does
/// not bound it, because its sizes are estimates that omit unflushed data.
const INSTALLING_BYTES_MAX: usize = 16 << 20;
/// The least that such a snapshot counts, which bounds their number, in bytes.
const CHARGE_MIN: usize = 64 << 10;
/// The most that it counts, in bytes. The engine stages larger snapshots in files.
const CHARGE_MAX: usize = 4 << 20;
/// The memory of a staged row besides its key and value, in bytes.
const ROW_BYTES: usize = 64;

/// An incoming snapshot.
#[derive(Debug)]
pub struct IncomingSnapshot {
    transfer: u64,
    from: NodeId,
    next: u64,
    /// Chunks that arrived out of order, by number. There are fewer than the window size.
    early: BTreeMap<u64, SnapshotChunk>,
    pub stage: u64,
    /// The size of the staged rows, in bytes.
    pub bytes: usize,
    /// The space on the volume that the remaining rows will take.
    space: Charge,
    last_message_us: u64,
    pub kept: KeptRows,
    /// The metadata rows so far. They are decoded as they arrive, so that no chunk is kept.
    pub metadata: MetaState,
    pub state: Option<ReplicaState>,
}

fn malformed(why: impl Into<stored::Source>) -> Undecodable {
    Undecodable::new("a snapshot", why)
}

impl IncomingSnapshot {
    /// Stages the next chunk in order. Returns the Raft message if it is the last one.
    fn stage(
        &mut self,
        chunk: SnapshotChunk,
        out: &mut Vec<Output>,
    ) -> Result<Option<eraftpb::Message>, Undecodable> {
        self.next += 1;
        let mut pairs = Vec::with_capacity(chunk.pairs.len());
        for pair in chunk.pairs {
            let keyspace = ColumnFamily::try_from(pair.column_family).map_err(malformed)?;
            match keyspace {
                ColumnFamily::State => self.kept.add(&pair.key, pair.value.clone())?,
                ColumnFamily::Meta => self.metadata.put_row(&pair.key, Some(pair.value.clone()))?,
                // These rows are copied as they are, and checked when they are read.
                ColumnFamily::Data | ColumnFamily::ChangeLog => {}
            }
            self.bytes += pair.key.len() + pair.value.len() + ROW_BYTES;
            pairs.push((keyspace, pair.key, pair.value));
        }
        if !pairs.is_empty() {
            let stage = self.stage;
            out.push(Output::Stage { stage, pairs });
        }
        let Some(message) = chunk.message else {
            return Ok(None);
        };
        let state = chunk.state.ok_or_else(|| malformed("it has no state"))?;
        self.state = Some(ReplicaState::decode_stored(&state)?);
        let message = crate::wire::codec::message(&message);
        message.map(Some).map_err(malformed)
    }
}

/// A reactor's incoming snapshots, at most one per group.
#[derive(Debug, Default)]
pub struct Receivers {
    receiving: BTreeMap<GroupId, IncomingSnapshot>,
    /// By group: the memory of a snapshot that waits for its installation, in bytes.
    installing: BTreeMap<GroupId, usize>,
    next_stage: u64,
}

/// The result of receiving a chunk.
#[derive(Debug)]
pub enum Received {
    /// The chunk was staged. Holds the Raft message if it was the last one.
    Staged(SnapshotAck, Option<eraftpb::Message>),
    /// The chunk was rejected, and the transfer has failed.
    Rejected(SnapshotAck),
    /// The same, because the chunk cannot be decoded.
    Malformed(SnapshotAck, Undecodable),
    Ignored,
}

impl Receivers {
    pub fn on_chunk(
        &mut self,
        from: NodeId,
        chunk: SnapshotChunk,
        origin: u64,
        now: Now,
        out: &mut Vec<Output>,
    ) -> Received {
        let group = GroupId(chunk.group);
        let rejection = SnapshotAck {
            group: chunk.group,
            transfer: chunk.transfer,
            rejected: true,
            ..Default::default()
        };
        let known = self
            .receiving
            .get(&group)
            .is_some_and(|r| r.transfer == chunk.transfer && r.from == from);
        if !known {
            // A new transfer replaces the group's previous one.
            let mut others: Vec<GroupId> = self.receiving.keys().copied().collect();
            others.retain(|other| *other != group && *other != GroupId::META);
            // A snapshot of one chunk is complete at once, so it takes no place here.
            let needs_place = group != GroupId::META && chunk.message.is_none();
            let is_taken = needs_place && others.len() >= TRANSFERS_MAX;
            if chunk.number != 0 || is_taken {
                return Received::Rejected(rejection);
            }
            self.forget(group, out);
            self.next_stage += 1;
            let stage = origin << 32 | self.next_stage;
            let fresh = IncomingSnapshot {
                transfer: chunk.transfer,
                from,
                next: 0,
                early: BTreeMap::new(),
                stage,
                bytes: 0,
                space: Charge::default(),
                last_message_us: now.mono_us,
                kept: KeptRows::default(),
                metadata: MetaState::default(),
                state: None,
            };
            self.receiving.insert(group, fresh);
        }
        let receiving = self.receiving.get_mut(&group);
        let receiving = receiving.expect("the transfer was known, or has just been added");
        receiving.last_message_us = now.mono_us;
        if chunk.number > receiving.next {
            if chunk.number < receiving.next + WINDOW as u64 {
                receiving.early.insert(chunk.number, chunk);
            }
            return Received::Ignored;
        }
        let mut message = None;
        let mut due = (chunk.number == receiving.next).then_some(chunk);
        while let Some(chunk) = due {
            match receiving.stage(chunk, out) {
                Ok(last) => message = last,
                Err(error) => {
                    self.forget(group, out);
                    return Received::Malformed(rejection, error);
                }
            }
            due = receiving.early.remove(&receiving.next);
        }
        let ack = SnapshotAck {
            next: receiving.next,
            rejected: false,
            ..rejection
        };
        Received::Staged(ack, message)
    }

    /// Charges `incoming` for the rest of a group's snapshot, and returns that size in bytes.
    pub fn reserve_space(&mut self, group: GroupId, total_bytes: u64, incoming: &Usage) -> u64 {
        let Some(snapshot) = self.receiving.get_mut(&group) else {
            return 0;
        };
        let left = total_bytes.saturating_sub(snapshot.bytes as u64);
        snapshot.space = incoming.charge(left as usize);
        left
    }

    /// Whether a group's snapshot may begin on one of a node's `reactors`, given the memory of
    /// those that wait for their installation.
    pub fn has_memory_for(&self, group: GroupId, reactors: u32) -> bool {
        let limit = INSTALLING_BYTES_MAX / reactors as usize;
        group == GroupId::META || self.installing.values().sum::<usize>() < limit
    }

    /// Counts a snapshot of this many bytes until [`Self::on_installed`].
    pub fn on_installing(&mut self, group: GroupId, bytes: usize) {
        self.installing
            .insert(group, bytes.clamp(CHARGE_MIN, CHARGE_MAX));
    }

    pub fn on_installed(&mut self, group: GroupId) {
        self.installing.remove(&group);
    }

    /// The replica state of a fully received snapshot.
    pub fn state_of(&self, group: GroupId) -> Option<&ReplicaState> {
        self.receiving.get(&group)?.state.as_ref()
    }

    /// Removes and returns a fully received snapshot.
    pub fn take(&mut self, group: GroupId) -> Option<IncomingSnapshot> {
        self.receiving.remove(&group)
    }

    pub fn forget(&mut self, group: GroupId, out: &mut Vec<Output>) {
        if let Some(old) = self.receiving.remove(&group) {
            out.push(Output::Unstage(old.stage));
        }
    }

    pub fn tick(&mut self, now: Now, out: &mut Vec<Output>) {
        let late: Vec<GroupId> = self
            .receiving
            .iter()
            .filter(|(_, r)| now.mono_us > r.last_message_us + TIMEOUT_US)
            .map(|(g, _)| *g)
            .collect();
        for group in late {
            self.forget(group, out);
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::wire::Pair;

    fn chunk(number: u64, last: bool) -> SnapshotChunk {
        let pair = Pair {
            column_family: 0,
            key: vec![number as u8].into(),
            value: Bytes::new(),
        };
        SnapshotChunk {
            group: 3,
            transfer: 1,
            number,
            pairs: vec![pair],
            message: last.then(Bytes::new),
            state: last.then(Bytes::new),
            ..Default::default()
        }
    }

    #[test]
    fn stages_reordered_chunks_in_order() {
        let (mut receivers, mut out) = (Receivers::default(), Vec::new());
        let now = Now {
            mono_us: 0,
            wall_ms: 0,
        };
        let mut take = |chunk| receivers.on_chunk(NodeId(2), chunk, 1, now, &mut out);
        let next = |received| match received {
            Received::Staged(ack, message) => Some((ack.next, message.is_some())),
            Received::Ignored => None,
            Received::Rejected(_) | Received::Malformed(..) => panic!("the chunk was rejected"),
        };
        assert_eq!(next(take(chunk(0, false))), Some((1, false)));
        let beyond = 1 + WINDOW as u64;
        for early in [beyond, 2, 2] {
            assert_eq!(next(take(chunk(early, early == 2))), None);
        }
        assert_eq!(next(take(chunk(0, false))), Some((1, false)), "a duplicate");
        assert_eq!(next(take(chunk(1, false))), Some((3, true)));
        let staged = out.iter().map(|output| match output {
            Output::Stage { pairs, .. } => pairs[0].1[0],
            _ => panic!("{output:?}"),
        });
        assert_eq!(Vec::from_iter(staged), [0, 1, 2]);
    }

    #[test]
    fn metadata_snapshot_ignores_transfer_limit() {
        let (mut receivers, mut out) = (Receivers::default(), Vec::new());
        let now = Now {
            mono_us: 0,
            wall_ms: 0,
        };
        let mut begins = |group| {
            let chunk = SnapshotChunk {
                group,
                ..chunk(0, false)
            };
            let received = receivers.on_chunk(NodeId(2), chunk, 1, now, &mut out);
            matches!(received, Received::Staged(..))
        };
        let first = GroupId::META.0 + 1;
        let begun = (first..first + 9).filter(|group| begins(*group)).count();
        assert_eq!(begun, TRANSFERS_MAX);
        assert!(begins(GroupId::META.0));
    }

    #[test]
    fn snapshot_of_one_chunk_ignores_transfer_limit() {
        let (mut receivers, mut out) = (Receivers::default(), Vec::new());
        let mut begins = |group, last| {
            let chunk = SnapshotChunk {
                group,
                ..chunk(0, last)
            };
            let received = receivers.on_chunk(NodeId(2), chunk, 1, Now::default(), &mut out);
            matches!(received, Received::Staged(..))
        };
        assert!(!(10..20).all(|group| begins(group, false)));
        assert!(begins(20, true));
    }

    #[test]
    fn rejects_chunk_of_unknown_transfer() {
        let now = Now {
            mono_us: 0,
            wall_ms: 0,
        };
        let received =
            Receivers::default().on_chunk(NodeId(2), chunk(1, false), 1, now, &mut Vec::new());
        assert!(matches!(received, Received::Rejected(ack) if ack.rejected && ack.transfer == 1));
    }
}
