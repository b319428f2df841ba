//! The I/O that a partition requests from its reactor, and the results of engine reads.

use bytes::Bytes;

use super::{StoredEntry, split};
use crate::api::{Attempt, Operation, Response};
use crate::ids::NodeId;
use crate::store::Batch;
use crate::wire::ForwardResponse;

/// The destination of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplyTo {
    pub node: NodeId,
    pub reactor: u32,
    /// The attempt of the request that the response belongs to.
    pub attempt: u32,
}

/// An action that a partition requests.
#[derive(Debug)]
pub enum Effect {
    /// Read the engine's current state and pass the result to
    /// [`Partition::on_read`](super::Partition::on_read).
    Read {
        id: u64,
        operation: Operation,
    },
    Reply(ReplyTo, ForwardResponse),
    /// Query the transaction record for the status of an attempt, and pass the result to
    /// [`Partition::on_transaction_status`](super::Partition::on_transaction_status).
    QueryStatus {
        row: Bytes,
        number: u64,
        attempt: Attempt,
        /// Whether to abort the attempt if it is still undecided.
        abort: bool,
    },
}

/// Collects a partition's effects and assigns IDs to its reads.
#[derive(Debug, Default)]
pub struct Effects {
    pub list: Vec<Effect>,
    pub batch: Batch,
    pub next_read: u64,
    /// The replicas that splits have created.
    pub split_children: Vec<split::SplitInit>,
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

    pub(super) fn reply(&mut self, to: ReplyTo, reply: ForwardResponse) {
        self.list.push(Effect::Reply(to, reply));
    }
}

/// The result of an engine read.
#[derive(Clone, Debug, PartialEq)]
pub enum ReadResult {
    /// The raw record of a row.
    Record(Option<Bytes>),
    /// The versions and sizes of the rows that a batch of entries writes.
    Records(Vec<Option<StoredEntry>>),
    Response(Response),
    /// The request is invalid. Holds the error message for the client.
    Invalid(String),
    /// The engine failed to read. Holds the error message.
    Failed(String),
}
