//! Serves reads at a replica: eventual reads, lease reads and ReadIndex reads.

use super::responses::rejection;
use super::{Effects, Partition, PendingRead, ReadIndexWaiter, ReadResult, ReplyTo};
use crate::api::{Get, GetResponse, Operation, Response, RowsResponse, WriteResponse};
use crate::consensus::RaftGroup;
use crate::time::Now;
use crate::wire::{Forward, ForwardResponse, Rejection};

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
        let operation = forward.operation.clone();
        let id = fx.read(operation.expect("`on_request` rejects a request without an operation"));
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
                let log = Some(self.state.change_log_state());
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
            0 => self.leader.deletes.version_of(&get.row),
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

    /// Builds the response to a request that returns no data, once its command is processed.
    pub(super) fn empty_response(&self, forward: &Forward, is_applied: bool) -> ForwardResponse {
        if is_applied {
            self.response(forward, Response::Write(WriteResponse::default()))
        } else {
            rejection(forward, Rejection::NotApplied, "")
        }
    }

    /// Sends one ReadIndex request for all reads and responses that need one, including those whose
    /// request timed out. Called once per reactor step.
    pub fn send_read_index(&mut self, group: &mut RaftGroup, now: Now, fx: &mut Effects) {
        if !self.leader.serving || !group.is_leader() {
            return;
        }
        let context = fx.next_read + 1;
        if self.leader.read_index.send(context, now) {
            fx.next_read = context;
            group.read_index(context);
        }
    }

    /// Handles the completion of ReadIndex request `context`. Its reads can be served once `index`
    /// is applied.
    pub fn on_read_index(&mut self, context: u64, index: u64, fx: &mut Effects) {
        if self.leader.read_index.confirm(context, index) {
            self.serve_read_index(fx);
        }
    }

    pub(super) fn serve_read_index(&mut self, fx: &mut Effects) {
        for waiter in self.leader.read_index.take_ready(self.state.applied_index) {
            match waiter {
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
