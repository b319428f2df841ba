//! What a partition wants done, and what comes back.

use bytes::Bytes;

use super::split;
use crate::api::{Answer, Attempt, Operation};
use crate::ids::NodeId;
use crate::store::Batch;
use crate::wire::ForwardReply;

/// Where an answer goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    pub node: NodeId,
    pub shard: u32,
    /// Which attempt of the request is answered.
    pub attempt: u32,
}

/// What a partition wants done.
#[derive(Debug)]
pub enum Effect {
    /// Read the engine as it is now and give the result to [`Partition::on_read`].
    Read {
        id: u64,
        operation: Operation,
    },
    Reply(ReplyTo, ForwardReply),
    /// Find out what the record of a transaction's attempt says, for [`Partition::on_verdict`].
    Ask {
        row: Bytes,
        number: u64,
        attempt: Attempt,
        /// The record shall abort the attempt unless it has decided.
        abort: bool,
    },
}

/// Collects effects; numbers reads.
#[derive(Debug, Default)]
pub struct Effects {
    pub list: Vec<Effect>,
    pub batch: Batch,
    pub next_read: u64,
    /// Partitions that were split off.
    pub born: Vec<split::Birth>,
    /// The arrival times of the client writes that were applied, in monotonic microseconds.
    pub written: Vec<u64>,
}

impl Effects {
    pub(super) fn read(&mut self, operation: Operation) -> u64 {
        self.next_read += 1;
        self.list.push(Effect::Read {
            id: self.next_read,
            operation,
        });
        self.next_read
    }

    pub(super) fn reply(&mut self, to: ReplyTo, reply: ForwardReply) {
        self.list.push(Effect::Reply(to, reply));
    }
}

/// What a read of the engine gave.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadResult {
    /// The raw record of a row.
    Record(Option<Bytes>),
    /// The raw records of several rows.
    Records(Vec<Option<Bytes>>),
    Answer(Answer),
    /// The request can't be served as it is: the words for the client.
    Invalid(String),
    /// The engine could not read.
    Failed(String),
}
