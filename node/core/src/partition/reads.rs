//! Serves reads at a replica: eventual reads, lease reads and ReadIndex reads.

use super::responses::rejection;
use super::{
    Effects, Partition, PendingRead, PendingReadIndex, ReadIndexWaiter, ReadResult, ReplyTo,
};
use crate::api::{Get, GetResponse, Operation, Response, RowsResponse};
use crate::consensus::RaftGroup;
use crate::time::Now;
use crate::wire::{Forward, ForwardResponse, Rejection};

/// The time after which a ReadIndex request without a response is retried, in microseconds.
const READ_INDEX_RETRY_US: u64 = 300_000;

impl Partition {
    /// Starts a read, unless it must wait for an intent. If `leased` is set, the lease is checked
    /// again after the engine read.
    pub(super) fn read(&mut self, forward: Forward, to: ReplyTo, leased: bool, fx: &mut Effects) {
        if let Some((forward, to)) = self.block_read(forward, to, leased, fx) {
            self.read_ignoring_intent(forward, to, leased, fx);
        }
    }

    /// Starts a read of the stored item, even if the row has an intent.
    pub(super) fn read_ignoring_intent(
        &mut self,
        forward: Forward,
        to: ReplyTo,
        leased: bool,
        fx: &mut Effects,
    ) {
        let Some(operation) = forward.operation.clone() else {
            return;
        };
        let id = fx.read(operation);
        let generation = self.generation;
        let reading = if leased {
            PendingRead::Leased {
                forward,
                to,
                generation,
            }
        } else {
            PendingRead::Confirmed {
                forward,
                to,
                generation,
            }
        };
        self.reading.insert(id, reading);
    }

    pub(super) fn read_reply(&self, forward: &Forward, result: ReadResult) -> ForwardResponse {
        match result {
            ReadResult::Response(Response::Rows(rows)) => {
                let log = Some(self.change_log_state());
                self.response(forward, Response::Rows(RowsResponse { log, ..rows }))
            }
            ReadResult::Response(Response::Get(got)) => {
                let got = match &forward.operation {
                    Some(Operation::Get(get)) if get.transactional => self.versioned(get, got),
                    _ => got,
                };
                self.response(forward, Response::Get(got))
            }
            ReadResult::Response(response) => self.response(forward, response),
            ReadResult::Invalid(message) => rejection(forward, Rejection::Validation, message),
            ReadResult::Failed(message) => rejection(forward, Rejection::Storage, message),
            ReadResult::Record(_) | ReadResult::Records(_) => rejection(
                forward,
                Rejection::Storage,
                "unexpected read result: got a raw record",
            ),
        }
    }

    /// Prepares the result of a transactional read, which always includes a version.
    fn versioned(&self, get: &Get, got: GetResponse) -> GetResponse {
        let version = match got.version {
            // An absent item has no version of its own.
            0 => self.deletes.version_of(&get.row),
            own => own,
        };
        GetResponse {
            item: got.item.filter(|_| !get.version_only),
            version,
            causality: None,
        }
    }

    pub(super) fn response(&self, forward: &Forward, response: Response) -> ForwardResponse {
        ForwardResponse {
            id: forward.id,
            group: forward.group,
            range_version: self.state.range_version,
            response: Some(response),
            ..Default::default()
        }
    }

    /// Sends one ReadIndex request for all reads and responses that need one, including those whose
    /// request timed out. Called once per reactor step.
    pub fn send_read_index(&mut self, group: &mut RaftGroup, now: Now, fx: &mut Effects) {
        if !self.serving || !group.is_leader() {
            return;
        }
        let timed_out: Vec<u64> = self
            .read_index_sent
            .iter()
            .filter(|(_, c)| now.mono_us > c.sent_at + READ_INDEX_RETRY_US)
            .map(|(context, _)| *context)
            .collect();
        for context in timed_out {
            if let Some(read_index_sent) = self.read_index_sent.remove(&context) {
                self.read_index_queue.extend(read_index_sent.waiters);
            }
        }
        if self.read_index_queue.is_empty() {
            return;
        }
        fx.next_read += 1;
        let context = fx.next_read;
        self.read_index_sent.insert(
            context,
            PendingReadIndex {
                waiters: std::mem::take(&mut self.read_index_queue),
                sent_at: now.mono_us,
            },
        );
        group.read_index(context);
    }

    /// Handles the completion of ReadIndex request `context`. Its reads can be served once `index`
    /// is applied.
    pub fn on_read_index(&mut self, context: u64, index: u64, fx: &mut Effects) {
        if let Some(read_index_sent) = self.read_index_sent.remove(&context) {
            self.confirmed.push((index, read_index_sent.waiters));
            self.serve_read_index(fx);
        }
    }

    pub(super) fn serve_read_index(&mut self, fx: &mut Effects) {
        let applied = self.state.applied_index;
        let (ready, rest): (Vec<_>, Vec<_>) = std::mem::take(&mut self.confirmed)
            .into_iter()
            .partition(|(index, _)| *index <= applied);
        self.confirmed = rest;
        for waiters in ready.into_iter().flat_map(|(_, waiters)| waiters) {
            match waiters {
                ReadIndexWaiter::Reply(reply, to) => fx.reply(to, reply),
                ReadIndexWaiter::Read(forward, to) if self.holds(&forward) => {
                    self.read(forward, to, false, fx)
                }
                ReadIndexWaiter::Read(forward, to) => {
                    let reply = ForwardResponse {
                        records: self.records(Rejection::StaleRoute),
                        ..rejection(&forward, Rejection::StaleRoute, "")
                    };
                    fx.reply(to, reply);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::partition::command::ReplicaState;

    #[test]
    fn version_only_read_omits_item() {
        let partition = Partition::new(ReplicaState::default());
        let read = |version_only| {
            let get = Get {
                transactional: true,
                version_only,
                ..Default::default()
            };
            let forward = Forward {
                operation: Some(Operation::Get(get)),
                ..Default::default()
            };
            let stored = GetResponse {
                item: Some(Bytes::from_static(b"item")),
                version: 7,
                causality: None,
            };
            let reply = partition.read_reply(&forward, ReadResult::Response(Response::Get(stored)));
            match reply.response {
                Some(Response::Get(got)) => (got.item.is_some(), got.version),
                other => panic!("{other:?}"),
            }
        };
        assert_eq!((read(false), read(true)), ((true, 7), (false, 7)));
    }
}
