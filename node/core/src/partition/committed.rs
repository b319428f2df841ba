//! The steps of applying a committed entry that partitions and the metadata share.
//!
//! Invariant: a replica applies every committed entry in full, or stops. Skipping an entry, or a
//! field of it, would let the replicas differ without any error.

use bytes::Bytes;
use prost::Message;
use raft::eraftpb::{Entry, EntryType};

use super::command::{COMMAND_FORMAT, Command, ReplicaState, replica_key};
use super::membership::{self, Membership};
use crate::ids::{GroupId, ReplicaId};
use crate::store::{Batch, ColumnFamily};

/// Why an entry cannot be applied.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A newer build has written a command, a field or a value that this build does not know.
    #[error("a newer build has written it: run a newer build on this node")]
    Unknown,
    #[error("its command cannot be decoded: {0}")]
    Command(#[from] prost::DecodeError),
    #[error("its membership change cannot be decoded")]
    Membership,
    #[error("one of its records cannot be decoded: {0}")]
    Record(#[from] kv_model::encoding::Error),
    #[error("its command is incomplete, or belongs in another kind of entry")]
    Misplaced,
}

/// A committed entry that cannot be applied.
#[derive(Debug, thiserror::Error)]
#[error("cannot apply entry {index} of group {group}, because {why}")]
pub struct Unapplied {
    pub group: GroupId,
    pub index: u64,
    pub why: Error,
}

impl Error {
    pub fn at(self, group: GroupId, entry: &Entry) -> Unapplied {
        Unapplied {
            group,
            index: entry.index,
            why: self,
        }
    }
}

impl Command {
    /// Decodes the data of a committed entry, or of a command in its batch.
    ///
    /// # Errors
    /// Unlike [`Command::decode_entry`], this also fails for a field that this build does not know.
    pub fn decode_committed(data: &Bytes) -> Result<Command, Error> {
        match data.first() {
            Some(&COMMAND_FORMAT) => {}
            Some(&format) if format > COMMAND_FORMAT => return Err(Error::Unknown),
            _ => return Err(Error::Misplaced),
        }
        let command = Command::decode(data.slice(1..))?;
        // The decoder drops unknown fields, at any depth.
        if command.entry_len() < data.len() {
            return Err(Error::Unknown);
        }
        Ok(command)
    }
}

impl ReplicaState {
    /// Applies `entry` if it is a membership change. Otherwise returns its command, if it has one.
    ///
    /// # Errors
    /// Fails if the entry cannot be decoded.
    ///
    /// # Panics
    /// Panics unless the entry directly follows the last applied one.
    pub fn begin_entry(
        &mut self,
        entry: &Entry,
        raft: &mut impl Membership,
    ) -> Result<Option<Command>, Error> {
        assert!(
            entry.index == self.applied_index + 1 && entry.term >= self.applied_term,
            "group {}: entry {} of term {} does not follow entry {} of term {}",
            self.group,
            entry.index,
            entry.term,
            self.applied_index,
            self.applied_term,
        );
        match entry.get_entry_type() {
            // This is Raft's marker of a new term.
            EntryType::EntryNormal if entry.data.is_empty() => Ok(None),
            EntryType::EntryNormal => Command::decode_committed(&entry.data).map(Some),
            EntryType::EntryConfChangeV2 => membership::apply(self, raft, entry).map(|()| None),
            EntryType::EntryConfChange => Err(Error::Unknown),
        }
    }

    /// Records that `entry` is applied.
    pub fn end_entry(&mut self, entry: &Entry) {
        (self.applied_index, self.applied_term) = (entry.index, entry.term);
    }

    /// Adds the replica's row to the batch that holds the writes of its applied entries.
    pub fn store(&self, batch: &mut Batch) {
        let key = replica_key(self.group(), ReplicaId(self.replica));
        batch.put(ColumnFamily::State, key, self.encode_to_vec());
    }
}
