//! The commands in a partition's Raft log, the rows of its replica state, and their encodings.
//!
//! A log entry is a format byte followed by a protobuf [`Command`]. An empty entry is Raft's marker
//! of a new term. Fields may be added, but never changed or removed.

use bytes::{BufMut, Bytes, BytesMut};
pub use kv_api::change_log::{Cause, ChangeRecord, ChangeSummary};
use prost::Message;

use super::consumers::ConsumerKind;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::records::Member;
use crate::meta::scrub::ScrubState;
use crate::store::{ColumnFamily, KeyRange};
use crate::stored::{self, Undecodable};
use crate::wire::RequestId;

/// The command format that this version writes.
pub const COMMAND_FORMAT: u8 = 1;

/// The operation that a command performs.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum CommandKind {
    /// The first entry of a group's log, which holds the initial state.
    #[prost(message, tag = "10")]
    Bootstrap(ReplicaState),
    /// Writes or deletes one item.
    #[prost(message, tag = "11")]
    Write(RowWrite),
    /// A command of the metadata group.
    #[prost(message, tag = "12")]
    Meta(crate::meta::wire::MetaRequest),
    /// Records a request's rejection in the dedup table, because another attempt of the request may
    /// still arrive. Holds an encoded [`Outcome`].
    #[prost(bytes = "bytes", tag = "13")]
    Reject(Bytes),
    /// Several writes that share a log entry. The other fields of this command are not set.
    #[prost(message, tag = "14")]
    Batch(CommandBatch),
    /// Drops outcomes that their origins no longer need. The other fields of this command are not
    /// set.
    #[prost(message, tag = "15")]
    RaiseFloors(Floors),
    /// Writes entries of a global index. Each is newer than the entry that it replaces.
    #[prost(message, tag = "30")]
    WriteEntries(RowChanges),
    /// Updates the consumers of the change log and their checkpoints.
    #[prost(message, tag = "31")]
    UpdateConsumers(super::consumers::ConsumerUpdate),
    /// Writes a transaction's intent on a row.
    #[prost(message, tag = "50")]
    Prepare(super::intents::PrepareRow),
    /// Commits or aborts a transaction's intent on a row.
    #[prost(message, tag = "51")]
    Finish(crate::api::Finish),
    /// Splits the partition. The rows from the split key onward move to a new partition.
    #[prost(message, tag = "52")]
    Split(crate::meta::records::Split),
    /// Advances the partition's clock and the checkpoint of an archive, or ends its load.
    #[prost(message, tag = "80")]
    Archive(crate::api::ArchiveRequest),
    /// Makes every replica hash its next rows. The other fields of this command are not set.
    #[prost(message, tag = "90")]
    Checksum(ScrubState),
}

/// Commands that are applied in order, each as if it had an entry of its own.
#[derive(Clone, PartialEq, Message)]
pub struct CommandBatch {
    /// Each is a write of one item or a rejection, encoded like the data of a log entry.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub entries: Vec<Bytes>,
}

impl CommandBatch {
    /// Decodes the commands one at a time, as [`Command::decode_entry`] does.
    pub fn commands(&self) -> impl Iterator<Item = Option<Command>> {
        self.entries.iter().map(Command::decode_entry)
    }
}

/// The floors of several origins.
#[derive(Clone, PartialEq, Message)]
pub struct Floors {
    /// The first write that each origin has not finished.
    #[prost(message, repeated, tag = "1")]
    pub unfinished: Vec<RequestId>,
}

/// A put or delete of one row.
#[derive(Clone, PartialEq, Message)]
pub struct RowChange {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The whole record, including its header. `None` deletes the row.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub record: Option<Bytes>,
}

/// A batch of row changes.
#[derive(Clone, PartialEq, Message)]
pub struct RowChanges {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<RowChange>,
    /// The resulting changes to the item and byte counts.
    #[prost(message, repeated, tag = "2")]
    pub counts: Vec<super::counts::Count>,
    /// Whether the rows are items of a restore or an import.
    #[prost(bool, tag = "80")]
    pub is_load: bool,
}

/// The result of a request, as the dedup table stores it.
#[derive(Clone, PartialEq, Message)]
pub struct Outcome {
    #[prost(message, optional, tag = "1")]
    pub written: Option<crate::api::WriteResponse>,
    #[prost(enumeration = "crate::wire::Rejection", optional, tag = "2")]
    pub rejection: Option<i32>,
    #[prost(string, tag = "3")]
    pub message: String,
    #[prost(bytes = "bytes", optional, tag = "4")]
    pub item: Option<Bytes>,
}

/// A put or delete of one item, with its side effects.
#[derive(Clone, PartialEq, Message)]
pub struct RowWrite {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The whole record, including its header. `None` deletes the row.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub record: Option<Bytes>,
    /// The previous record, if a consumer of the change log needs it.
    #[prost(bytes = "bytes", optional, tag = "3")]
    pub old: Option<Bytes>,
    /// The encoded [`Outcome`], which is also returned to retries.
    #[prost(bytes = "bytes", tag = "4")]
    pub outcome: Bytes,
    /// The local index entries that the write adds or removes.
    #[prost(message, repeated, tag = "30")]
    pub entries: Vec<RowChange>,
    #[prost(enumeration = "Cause", tag = "31")]
    pub cause: i32,
    /// The resulting changes to the item and index entry counts.
    #[prost(message, repeated, tag = "40")]
    pub counts: Vec<super::counts::Count>,
    /// Whether the write is omitted from the change log, because no consumer needs it.
    #[prost(bool, tag = "41")]
    pub unlogged: bool,
    /// Whether the change log omits the new item.
    #[prost(bool, tag = "42")]
    pub omits_new: bool,
    /// Set if the change log omits one of the two items.
    #[prost(message, optional, tag = "43")]
    pub summary: Option<ChangeSummary>,
    /// The member that sent a replicated write.
    #[prost(fixed64, tag = "141")]
    pub sender: u64,
    /// The size of the tombstone that the write replaces, in bytes.
    #[prost(uint64, tag = "142")]
    pub old_tombstone_bytes: u64,
    /// The clock of the tombstone that a purge removes.
    #[prost(uint64, tag = "143")]
    pub purged_clock: u64,
}

/// A command that the leader proposes and all replicas apply.
#[derive(Clone, PartialEq, Message)]
pub struct Command {
    /// The term in which the command was evaluated. The command is applied only under this term and
    /// `range_version`.
    #[prost(uint64, tag = "1")]
    pub term: u64,
    #[prost(uint64, tag = "2")]
    pub range_version: u64,
    /// The HLC timestamp of the evaluation.
    #[prost(uint64, tag = "3")]
    pub timestamp: u64,
    #[prost(message, optional, tag = "4")]
    pub id: Option<RequestId>,
    /// The HLC time after which the command must not be applied, and until which its request ID
    /// stays in the dedup table. 0 means none.
    #[prost(uint64, tag = "5")]
    pub deadline: u64,
    /// The floor of the request's origin. See [`Forward::floor`](crate::wire::Forward::floor).
    #[prost(uint64, tag = "6")]
    pub floor: u64,
    /// Whether the command was evaluated against the result of the previous command in its batch.
    /// It is then applied only if that command was.
    #[prost(bool, tag = "7")]
    pub is_chained: bool,
    #[prost(
        oneof = "CommandKind",
        tags = "10, 11, 12, 13, 14, 15, 30, 31, 50, 51, 52, 80, 90"
    )]
    pub kind: Option<CommandKind>,
}

impl Command {
    /// Returns the size of the outcome that the dedup table will store, in bytes.
    pub fn outcome_len(&self) -> usize {
        match &self.kind {
            Some(CommandKind::Write(write)) => write.outcome.len(),
            Some(CommandKind::Prepare(prepare)) => prepare.outcome.len(),
            Some(CommandKind::Reject(outcome)) => outcome.len(),
            _ => 0,
        }
    }

    pub fn checksum(state: ScrubState) -> Command {
        Command {
            kind: Some(CommandKind::Checksum(state)),
            ..Command::default()
        }
    }

    /// Returns whether an entry's data is from [`Command::checksum`], without decoding it.
    pub fn is_checksum(data: &[u8]) -> bool {
        // The last two bytes are the key of field 90, which is the command's only field.
        data.starts_with(&[COMMAND_FORMAT, 0xd2, 0x05])
    }

    /// Returns the size of the result of [`Command::encode_entry`], in bytes.
    pub fn entry_len(&self) -> usize {
        1 + self.encoded_len()
    }

    pub fn encode_entry(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(self.entry_len());
        out.put_u8(COMMAND_FORMAT);
        self.encode_raw(&mut out);
        out.freeze()
    }

    /// Decodes the data of a log entry. Returns `None` if this version cannot decode it.
    pub fn decode_entry(data: &Bytes) -> Option<Command> {
        if *data.first()? != COMMAND_FORMAT {
            return None;
        }
        Command::decode(data.slice(1..)).ok()
    }
}

/// A replica and the node that hosts it.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub struct ReplicaLocation {
    #[prost(uint64, tag = "1")]
    pub replica: u64,
    #[prost(uint64, tag = "2")]
    pub node: u64,
}

impl From<&Member> for ReplicaLocation {
    fn from(member: &Member) -> ReplicaLocation {
        ReplicaLocation {
            replica: member.replica,
            node: member.node,
        }
    }
}

/// The persistent state of a replica. It is a row in [`ColumnFamily::State`], written in the same
/// batch as the entries that the replica applies.
#[derive(Clone, PartialEq, Message)]
pub struct ReplicaState {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(uint64, tag = "2")]
    pub replica: u64,
    #[prost(uint64, tag = "3")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "5")]
    pub end: Bytes,
    #[prost(uint64, tag = "6")]
    pub range_version: u64,
    #[prost(uint64, tag = "7")]
    pub member_version: u64,
    #[prost(message, repeated, tag = "8")]
    pub locations: Vec<ReplicaLocation>,
    #[prost(uint64, repeated, tag = "9")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, tag = "10")]
    pub voters_outgoing: Vec<u64>,
    #[prost(uint64, repeated, tag = "11")]
    pub learners: Vec<u64>,
    #[prost(uint64, repeated, tag = "12")]
    pub learners_next: Vec<u64>,
    #[prost(bool, tag = "13")]
    pub auto_leave: bool,
    #[prost(uint64, tag = "14")]
    pub applied_index: u64,
    #[prost(uint64, tag = "15")]
    pub applied_term: u64,
    /// The greatest applied HLC timestamp.
    #[prost(uint64, tag = "16")]
    pub timestamp: u64,
    /// Named consumers of the change log, which have no checkpoint and prevent trimming. The log is
    /// not written if both this list and `consumers` are empty.
    #[prost(string, repeated, tag = "17")]
    pub named_consumers: Vec<String>,
    /// The consumers of the change log that have checkpoints.
    #[prost(message, repeated, tag = "30")]
    pub consumers: Vec<super::consumers::Consumer>,
    /// The approximate number of bytes ever written to the change log.
    #[prost(uint64, tag = "31")]
    pub logged_bytes: u64,
    /// The position up to which the change log is trimmed.
    #[prost(bytes = "bytes", tag = "32")]
    pub trimmed_to: Bytes,
    /// Whether the table was deleted. The partition then holds no items, rejects writes, and
    /// remains only for its change log.
    #[prost(bool, tag = "33")]
    pub emptied: bool,
    /// The greatest replica ID that the group ever had, in case that replica is no longer a member.
    #[prost(uint64, tag = "40")]
    pub highest_replica: u64,
    /// The counts of items and index entries, one per index.
    #[prost(message, repeated, tag = "41")]
    pub counts: Vec<super::counts::Count>,
    /// The index of the parent's log entry that created this partition, or 0 if no split created
    /// it.
    #[prost(uint64, tag = "50")]
    pub split_index: u64,
    /// The group that this partition was split from, or 0.
    #[prost(uint64, tag = "51")]
    pub parent: u64,
    /// The replication state, once the partition knows that its table is global.
    #[prost(message, optional, boxed, tag = "141")]
    pub regions: Option<Box<super::regions::RegionState>>,
    /// Whether a restore or an import has finished loading the partition.
    #[prost(bool, tag = "80")]
    pub load_ended: bool,
    /// The group's progress in the latest scrub.
    #[prost(message, optional, boxed, tag = "90")]
    pub scrub: Option<Box<ScrubState>>,
}

impl ReplicaState {
    /// Decodes a replica's state. The result shares no memory with `value`.
    pub(crate) fn decode_stored(value: &[u8]) -> Result<ReplicaState, Undecodable> {
        const WHAT: &str = "a replica's state";
        let state: ReplicaState = stored::message(WHAT, value)?;
        // The getter would read an unknown kind as an index.
        for consumer in &state.consumers {
            ConsumerKind::try_from(consumer.kind).map_err(|why| Undecodable::new(WHAT, why))?;
        }
        Ok(state)
    }

    pub fn group(&self) -> GroupId {
        GroupId(self.group)
    }

    pub fn conf_state(&self) -> raft::eraftpb::ConfState {
        raft::eraftpb::ConfState {
            voters: self.voters.clone(),
            voters_outgoing: self.voters_outgoing.clone(),
            learners: self.learners.clone(),
            learners_next: self.learners_next.clone(),
            auto_leave: self.auto_leave,
            ..Default::default()
        }
    }

    pub fn set_conf_state(&mut self, conf: &raft::eraftpb::ConfState) {
        self.voters = conf.voters.clone();
        self.voters_outgoing = conf.voters_outgoing.clone();
        self.learners = conf.learners.clone();
        self.learners_next = conf.learners_next.clone();
        self.auto_leave = conf.auto_leave;
    }

    pub fn holds(&self, row: &[u8]) -> bool {
        &self.start[..] <= row && row < &self.end[..]
    }

    /// Returns whether the partition's range includes all of `[start, end)`.
    pub fn holds_range(&self, start: &[u8], end: &[u8]) -> bool {
        &self.start[..] <= start && end <= &self.end[..]
    }
}

/// Returns the key of a replica's state.
pub fn replica_key(group: GroupId, replica: ReplicaId) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    out.put_u8(b'r');
    out.put_u64(group.0);
    out.put_u64(replica.0);
    out.freeze()
}

/// Returns the key of a row's intent. These keys sort like the rows, so a range of rows maps to a
/// range of intents.
pub fn intent_key(row: &[u8]) -> Bytes {
    [b"i", row].concat().into()
}

/// Returns the dedup table key of the requests that log entry `index` applied. Requests inherited
/// in a split use numbers below the log's first index.
pub fn request_key(group: GroupId, index: u64) -> Bytes {
    let mut out = BytesMut::with_capacity(17);
    out.put_u8(b'q');
    out.put_u64(group.0);
    out.put_u64(index);
    out.freeze()
}

/// Returns the key of a change record. These keys sort in the order of the changes, even across
/// splits.
pub fn change_key(group: GroupId, range_version: u64, index: u64, ordinal: u32) -> Bytes {
    let mut out = BytesMut::with_capacity(28);
    out.put_u64(group.0);
    out.put_u64(range_version);
    out.put_u64(index);
    out.put_u32(ordinal);
    out.freeze()
}

fn prefix(tag: Option<u8>, group: GroupId) -> (Bytes, Bytes) {
    let bytes = |id: u64| {
        tag.into_iter()
            .chain(id.to_be_bytes())
            .collect::<Vec<u8>>()
            .into()
    };
    (bytes(group.0), bytes(group.0 + 1))
}

/// Returns the key ranges that a snapshot contains and that are deleted with a replica. They
/// exclude the replica's state row. Within a column family, the ranges are in key order, which a
/// store requires for staging them.
pub fn replica_ranges(state: &ReplicaState) -> Vec<KeyRange> {
    let group = state.group();
    if group == GroupId::META {
        return vec![KeyRange {
            column_family: ColumnFamily::Meta,
            start: Bytes::new(),
            end: Bytes::new(),
        }];
    }
    let (from, to) = prefix(None, group);
    let (first, last) = prefix(Some(b'q'), group);
    vec![
        KeyRange {
            column_family: ColumnFamily::Data,
            start: state.start.clone(),
            end: state.end.clone(),
        },
        KeyRange {
            column_family: ColumnFamily::ChangeLog,
            start: from,
            end: to,
        },
        KeyRange {
            column_family: ColumnFamily::State,
            start: intent_key(&state.start),
            end: intent_key(&state.end),
        },
        KeyRange {
            column_family: ColumnFamily::State,
            start: first,
            end: last,
        },
    ]
}

/// An entry of the dedup table: an applied request and its outcome.
#[derive(Clone, PartialEq, Message)]
pub struct DedupEntry {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    /// The latest deadline of the request and of the requests that `floor` has replaced.
    #[prost(uint64, tag = "2")]
    pub deadline: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub outcome: Bytes,
    /// Later entries that share this engine row. The requests of one log entry share a row, and so
    /// do requests that were inherited in a split.
    #[prost(message, repeated, tag = "4")]
    pub more: Vec<DedupEntry>,
    /// The origin's requests with lower numbers are finished, and must not be applied. It is 0 if
    /// the entry has replaced none of them.
    #[prost(uint64, tag = "5")]
    pub floor: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_a_checksum_by_its_first_bytes() {
        let is_checksum = |command: Command| Command::is_checksum(&command.encode_entry());
        assert!(is_checksum(Command::checksum(ScrubState::default())));
        assert!(!is_checksum(Command::default()));
    }

    #[test]
    fn content_ranges_are_sorted() {
        let state = ReplicaState {
            group: 7,
            start: Bytes::from_static(b"a"),
            end: Bytes::from_static(b"b"),
            ..Default::default()
        };
        let ranges = replica_ranges(&state);
        for keyspace in ColumnFamily::ALL {
            let mut keys = Vec::new();
            for range in ranges
                .iter()
                .filter(|range| range.column_family == keyspace)
            {
                keys.extend([&range.start, &range.end]);
            }
            assert!(keys.is_sorted(), "{keyspace:?}: {keys:?}");
        }
    }
}
