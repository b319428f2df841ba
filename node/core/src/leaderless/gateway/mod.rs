//! Executes the requests of clients on leaderless tables. Any node can do that.
//!
//! ```text
//!   read:   Read from R ─► merge ─► Replicate what a replica lacks ─► respond
//!   write:  [Read from R] ─► Issue a dot at one replica ─► Replicate to W ─► respond
//! ```
//! A phase runs under one epoch of the partition. If the epoch changes, the request starts again,
//! so no row travels from one epoch to the next. A write keeps its context and its timestamp, so a
//! late attempt cannot replace a later write.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `plan` | Validation, and the quorums of a request. |
//! | `request` | The phases of one request. |
//! | `results` | Merges rows and builds responses. |

mod plan;
mod request;
mod results;

use std::collections::{BTreeMap, BTreeSet};

use self::plan::Plan;
use self::request::{Pending, Progress};
use super::peers::Liveness;
use super::status::Counts;
use crate::admission::{Charge, MemoryKind, Throttle};
use crate::api::{ArchiveRequest, Error, Operation, Rows};
use crate::context::Context;
use crate::context::io::{Output, Request};
use crate::ids::{GroupId, NodeId, RequestId};
use crate::meta::View;
use crate::meta::records::Table;
use crate::time::HlcTimestamp;
use crate::wire::quorum::ReplicaResponse;

/// Returns the table of an operation, if that table is leaderless.
pub fn table_of<'v>(view: &'v View, operation: &Operation) -> Option<&'v Table> {
    if view.leaderless.is_empty() {
        return None;
    }
    let table = match operation {
        Operation::Write(write) => write.table,
        Operation::Get(get) => get.table,
        Operation::Page(page) => page.table,
        Operation::Entries(entries) => entries.table,
        Operation::Prepare(prepare) => prepare.write.table,
        Operation::Finish(finish) => finish.table,
        Operation::Rows(Rows { group, .. }) | Operation::Archive(ArchiveRequest { group, .. }) => {
            view.group(GroupId(*group))?.table
        }
    };
    let table = view.state.tables.get(&table)?;
    table.leaderless.is_some().then_some(table)
}

/// The state that all requests of a reactor share.
#[derive(Debug, Default)]
pub struct Shared {
    pub liveness: Liveness,
    pub counts: Counts,
    /// The latest timestamp that was taken from this node's clock.
    timestamp: HlcTimestamp,
}

impl Shared {
    /// Returns a timestamp that is later than `after`. Only this node's clock carries over to the
    /// next one, so a wrong clock affects only the items that its node has written.
    fn next_timestamp(&mut self, cx: &Context, after: u64) -> u64 {
        let wall_ms = cx.now.wall_ms;
        self.timestamp = if self.timestamp.wall_ms() > wall_ms + 1000 {
            HlcTimestamp::from_wall(wall_ms)
        } else {
            self.timestamp.successor(wall_ms)
        };
        self.timestamp.0.max(after.saturating_add(1))
    }
}

/// The requests of one reactor.
#[derive(Debug, Default)]
pub struct QuorumGateway {
    pending: BTreeMap<RequestId, Pending>,
    /// The requests by the time of their next retry, in monotonic µs.
    timers: BTreeSet<(u64, RequestId)>,
}

impl QuorumGateway {
    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Starts a request for which [`table_of`] has returned a table.
    pub fn start(&mut self, cx: &mut Context, shared: &mut Shared, request: Request) {
        match self.admit(cx, &request.operation) {
            Ok((plan, memory)) => {
                let id = cx.request_id();
                self.pending
                    .insert(id, Pending::new(id, request, plan, memory));
                self.advance(cx, shared, id, Pending::begin);
            }
            Err(error) => cx.outbox.push(Output::Reply {
                token: request.token,
                result: Err(error),
            }),
        }
    }

    fn admit(&self, cx: &Context, operation: &Operation) -> Result<(Plan, Charge), Error> {
        let table = table_of(&cx.view, operation);
        let settings = table.and_then(|table| table.leaderless.as_ref());
        let (table, settings) =
            { table.zip(settings) }.ok_or(Error::TableNotFound(String::new()))?;
        let complete_r = cx
            .view
            .state
            .complete_read_quorum(settings, cx.trusted_ms());
        let plan = Plan::of(table, settings.replication, complete_r, operation)?;
        let admission = &cx.config.admission;
        admission.admit_to_gateway(self.pending.len())?;
        let memory = match operation {
            Operation::Write(_) | Operation::Entries(_) => {
                // The replicas on this node use the same budget, so they must not find it full.
                let used = admission.used_bytes(MemoryKind::Writes);
                let has_room = used < admission.limit_bytes(MemoryKind::Writes) / 4;
                let memory = admission.charge(MemoryKind::Writes, 2 * operation.encoded_len());
                has_room.then_some(memory)
            }
            _ => Some(Charge::default()),
        };
        let memory = memory.ok_or_else(|| admission.reject(Throttle::WriteMemory))?;
        Ok((plan, memory))
    }

    /// Lets a request take a step, and then removes it or sets its timer.
    fn advance(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        id: RequestId,
        step: impl FnOnce(&mut Pending, &mut Context, &mut Shared) -> Progress,
    ) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        self.timers.remove(&(pending.until_us, id));
        match step(pending, cx, shared) {
            Progress::Waiting => drop(self.timers.insert((pending.until_us, id))),
            Progress::Done => drop(self.pending.remove(&id)),
        }
    }

    pub fn on_response(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        from: NodeId,
        response: ReplicaResponse,
    ) {
        self.advance(
            cx,
            shared,
            response.call.operation,
            |pending, cx, shared| pending.on_response(cx, shared, from, response),
        );
    }

    /// Retries the requests whose timers have expired.
    pub fn on_time(&mut self, cx: &mut Context, shared: &mut Shared) {
        while let Some(&(_, id)) = self.timers.first().filter(|it| it.0 <= cx.now.mono_us) {
            self.advance(cx, shared, id, Pending::on_timer);
        }
    }

    /// When [`Self::on_time`] must be called next, in monotonic µs.
    pub fn next_time(&self) -> Option<u64> {
        self.timers.first().map(|(at, _)| *at)
    }

    /// Forgets the requests with these tokens. Anti-entropy completes a write that has begun.
    pub fn cancel(&mut self, cx: &mut Context, tokens: &BTreeSet<u64>) {
        self.pending.retain(|id, pending| {
            let is_cancelled = pending.token.is_some_and(|token| tokens.contains(&token));
            if is_cancelled {
                self.timers.remove(&(pending.until_us, *id));
                if let Some(permit) = pending.permit.take() {
                    cx.gateway.backlog.leave(permit, false, cx.now.mono_us);
                }
            }
            !is_cancelled
        });
    }
}
