//! Routes a request to the leader of its partition, and retries it until its deadline.
//!
//! ```text
//!   Request ─► route of the row ─► Forward to the presumed leader ─► response ─► client
//!                 ▲                                                     │
//!                 ├── back-off ◄── not leader, stale route, not applied ┤
//!                 └── same request id ◄── timeout, new leader, link down ┘
//! ```
//!
//! A request keeps its id across attempts, so a late, lost or repeated attempt is never applied
//! twice. At the deadline, the client gets `OutcomeUnknown` if any attempt may have been proposed,
//! and `Unavailable` otherwise.
//!
//! The first attempt of an eventually consistent read goes to a replica in the gateway's zone.
//!
//! Invariant: all attempts that may still be applied have the same deadline, in the partition's
//! HLC, and the partition remembers the id until then. A request therefore gets a new deadline only
//! if every earlier attempt is known to have had no effect. A request with an idempotency key never
//! gets one, because its attempts may come from several nodes.
//!
//! Each attempt of a write carries the gateway's *floor*, the lowest number among its pending
//! writes. The partition may then forget the outcomes of the writes with lower numbers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::partition_clocks::PartitionClocks;
use super::route_cache::{CachedRoute, RouteCache, is_future_group};
use super::zones::ZoneReads;
use crate::admission::Controller;
use crate::admission::backlog::{Backlog, Permit};
use crate::api::{ArchiveRequest, Caller, Consistency, Error, Operation, Response, Rows};
use crate::health::Assessment;
use crate::ids::{GroupId, NodeId};
use crate::meta::View;
use crate::meta::records::GroupRecord;
use crate::mutants::{Mutant, active};
use crate::time::{HlcTimestamp, Now, TICK_US};
use crate::wire::{Forward, ForwardResponse, Rejection, RequestId};

/// The timeout of one attempt, in µs.
pub const ATTEMPT_TIMEOUT_US: u64 = 1_000_000;
/// An attempt is checked at this interval for a new leader or an unreachable target, in µs.
pub const CHECK_US: u64 = 200_000;
/// The first back-off, in µs. It doubles each time. A leader transfer takes a few syncs.
const BACK_OFF_US: u64 = 10_000;
const BACK_OFF_MAX_US: u64 = 200_000;

/// The error message for a write whose origin has reported it as finished. A client gets it only if
/// two processes use one origin.
pub const BELOW_FLOOR: &str = "the partition no longer has the outcome of the write";

/// A request for a partition, on the node that received it.
#[derive(Clone, Debug, PartialEq)]
pub struct Request {
    /// Identifies the request in its response.
    pub token: u64,
    pub caller: Caller,
    pub operation: Operation,
    /// The deadline, in monotonic µs.
    pub deadline_us: u64,
}

/// The component that started a request, and gets its response. Each has its own tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requester {
    /// A front end, through the runtime.
    Client,
    Changefeed,
    Coordinator,
    Regions,
}

#[derive(Debug)]
struct Pending {
    requester: Requester,
    token: u64,
    forward: Forward,
    deadline_us: u64,
    /// The HLC timestamp after which the request is not applied, regardless of its deadline.
    expires: Option<HlcTimestamp>,
    /// The deadline of `forward` comes from an idempotency key.
    has_fixed_deadline: bool,
    attempts: u32,
    /// The number of back-offs so far.
    pauses: u32,
    /// The number of attempts that were sent.
    sent: u32,
    /// The node to which the current attempt was sent.
    target: Option<NodeId>,
    /// When the current attempt was sent, in monotonic µs, and the presumed leader at that time.
    sent_at: (u64, Option<NodeId>),
    /// When the current attempt is checked or the back-off ends, in monotonic µs.
    until: u64,
    /// The place in the backlog, from the first attempt on.
    permit: Option<Permit>,
    /// The leader that the last response named.
    leader_hint: Option<NodeId>,
    /// The node that has not responded to the last attempt of an eventually consistent read.
    silent: Option<NodeId>,
    /// Whether an attempt that may have been proposed got no definite response.
    uncertain: bool,
    /// The error message to return if the deadline passes.
    last_error: &'static str,
    /// By attempt: the partition boundary at which the requested page was truncated, if it was. The
    /// response may be to any attempt.
    page_limits: BTreeMap<u32, Bytes>,
}

/// An action that the reactor must execute for the gateway.
#[derive(Debug)]
pub enum GatewayAction {
    Forward(NodeId, Forward),
    Reply {
        requester: Requester,
        token: u64,
        result: Result<Response, Error>,
    },
}

/// Routes and retries the requests of one reactor.
#[derive(Debug, Default)]
pub struct Gateway {
    pending: BTreeMap<RequestId, Pending>,
    /// The pending writes whose IDs are from this gateway.
    unfinished: BTreeSet<RequestId>,
    /// The requests, ordered by the time of their next timeout or retry.
    timers: BTreeMap<(u64, RequestId), ()>,
    /// Nodes that the first attempt avoids. The suspicion may be wrong, so later attempts ignore
    /// it.
    pub suspects: BTreeSet<NodeId>,
    /// Its avoided nodes count as suspects. Its unreachable nodes get an attempt only if a replica
    /// names them.
    pub health: Arc<Assessment>,
    /// The nodes whose links may be broken, because attempts have waited long for them. The reactor
    /// passes them on to the health monitor.
    pub late: BTreeSet<NodeId>,
    pub backlog: Backlog,
    /// Routes that partitions have reported and that the view does not have yet.
    routes: RouteCache,
    clocks: PartitionClocks,
    zone_reads: ZoneReads,
    /// See [`Self::continue_after`].
    silent: Option<NodeId>,
    /// The last sequence number of the attempts that were sent to each node.
    sequences: BTreeMap<NodeId, u64>,
    admission: Arc<Controller>,
}

impl Gateway {
    pub fn new(node: NodeId, admission: Arc<Controller>, reactors: u32) -> Gateway {
        Gateway {
            admission,
            backlog: Backlog::new(reactors),
            zone_reads: ZoneReads::new(node),
            ..Gateway::default()
        }
    }

    pub fn len(&self) -> usize {
        self.pending.len()
    }

    /// The partition that serves a row, as far as this gateway knows.
    pub fn group_of(&self, view: &View, table: u64, row: &[u8]) -> Option<GroupId> {
        let route = self.routes.lookup(view, table, row, false)?;
        Some(route.group.group())
    }

    /// Checks that no row of a transaction is in a partition whose requests are being rejected.
    ///
    /// # Errors
    /// See [`Backlog::admit`].
    pub fn admit_rows<'a>(
        &self,
        view: &View,
        rows: impl Iterator<Item = &'a Bytes>,
        now: Now,
    ) -> Result<(), Error> {
        let mut routes = rows.filter_map(|row| view.route(row));
        routes.try_for_each(|route| self.backlog.admit(route.group.group(), now.mono_us))
    }

    /// The HLC timestamp of the partition that serves a row, as far as this gateway knows.
    pub fn time_of(&self, view: &View, table: u64, row: &[u8], now: Now) -> HlcTimestamp {
        match self.group_of(view, table, row) {
            Some(group) => self.clocks.of(group, now),
            None => HlcTimestamp::from_wall(now.wall_ms),
        }
    }

    /// Makes the next request avoid a node, which has not responded to its
    /// [direct attempt](crate::direct_read).
    pub fn continue_after(&mut self, silent: NodeId) {
        self.silent = Some(silent);
    }

    /// Starts a request. It is not applied after its deadline, nor after the HLC timestamp
    /// `expires`.
    pub fn start(
        &mut self,
        id: RequestId,
        requester: Requester,
        request: Request,
        expires: Option<HlcTimestamp>,
        reply_reactor: u32,
        view: &View,
        now: Now,
        actions: &mut Vec<GatewayAction>,
    ) {
        let Request {
            token,
            mut caller,
            operation,
            deadline_us,
        } = request;
        let (key, silent) = (caller.idempotency_key.take(), self.silent.take());
        let id = key.map_or(id, |key| key.id);
        let is_retry = key.is_some_and(|key| key.is_retry) && !active(Mutant::ProxyRetryIsCertain);
        let throttle = self.admission.admit_to_gateway(self.pending.len()).err();
        let is_duplicate = key.is_some() && self.pending.contains_key(&id);
        let duplicate = || Error::OutcomeUnknown("the write is already in progress".into());
        if let Some(error) = is_duplicate.then(duplicate).or(throttle.map(Error::from)) {
            return actions.push(GatewayAction::Reply {
                requester,
                token,
                result: Err(error),
            });
        }
        if key.is_none() && matches!(operation, Operation::Write(_) | Operation::Prepare(_)) {
            self.unfinished.insert(id);
        }
        let forward = Forward {
            id,
            deadline: key.map_or(0, |key| key.deadline),
            floor: key.map_or(0, |key| key.floor),
            caller: Some(caller),
            reply_reactor,
            operation: Some(operation),
            ..Default::default()
        };
        let last_error = "no leader of the partition responded";
        self.pending.insert(
            id,
            Pending {
                requester,
                token,
                forward,
                deadline_us,
                expires,
                has_fixed_deadline: key.is_some(),
                attempts: silent.is_some().into(),
                pauses: 0,
                sent: is_retry.into(),
                target: None,
                sent_at: (0, None),
                until: 0,
                permit: None,
                leader_hint: None,
                silent,
                uncertain: is_retry,
                last_error,
                page_limits: BTreeMap::new(),
            },
        );
        self.attempt(id, view, now, actions);
    }

    fn attempt(&mut self, id: RequestId, view: &View, now: Now, actions: &mut Vec<GatewayAction>) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        if now.mono_us >= pending.deadline_us {
            return self.expire(id, now, actions);
        }
        let (row, table, back) = match &pending.forward.operation {
            Some(Operation::Write(w)) => (&w.row, w.table, false),
            Some(Operation::Prepare(p)) => (&p.write.row, p.write.table, false),
            Some(Operation::Finish(f)) => (&f.row, f.table, false),
            Some(Operation::Get(g)) => (&g.row, g.table, false),
            Some(Operation::Page(p)) if p.reverse => (&p.end, p.table, true),
            Some(Operation::Page(p)) => (&p.start, p.table, false),
            Some(Operation::Entries(e)) => match e.entries.first() {
                Some(first) => (&first.row, e.table, false),
                None => return,
            },
            Some(
                Operation::Rows(Rows { group, .. })
                | Operation::Archive(ArchiveRequest { group, .. }),
            ) => match view.group(GroupId(*group)) {
                Some(group) => (&group.start, group.table, false),
                // The client has learned of the partition from another node.
                None if is_future_group(*group, view) => {
                    pending.last_error = "the partition is not known to this node yet";
                    return self.back_off(id, now);
                }
                None => {
                    return self.complete(
                        id,
                        Err(Error::TableNotFound(String::new())),
                        now,
                        actions,
                    );
                }
            },
            None => return,
        };
        // Only the change logs of a deleted table remain readable.
        let is_of_items = !matches!(
            pending.forward.operation,
            Some(Operation::Rows(_) | Operation::Archive(_))
        );
        let is_deleted = is_of_items && view.state.is_deleted(table);
        let route = self.routes.lookup(view, table, row, back);
        let Some(CachedRoute { group, leader }) = route.filter(|_| !is_deleted) else {
            let is_gone = is_deleted || view.state.table_of_keyspace(table).is_none();
            if view.state.is_loaded() && is_gone && !pending.uncertain {
                return self.complete(id, Err(Error::TableNotFound(String::new())), now, actions);
            }
            pending.last_error = "the partition is not known to this node yet";
            return self.back_off(id, now);
        };
        let members = &group.members;
        if members.is_empty() {
            return self.back_off(id, now);
        }
        // The cluster's own requests are few, and some must not be given up.
        if pending.requester == Requester::Client
            && let Err(error) = self.backlog.admit(group.group(), now.mono_us)
        {
            return match pending.sent {
                0 => self.complete(id, Err(error), now, actions),
                _ => self.expire(id, now, actions),
            };
        }
        if pending.permit.is_none() {
            let bytes = pending.forward.encoded_len();
            pending.permit = Some(self.backlog.enter(group.group(), bytes, now.mono_us));
        }
        let is_first = pending.attempts == 0;
        let nearby = pending.forward.operation.as_ref();
        let nearby = nearby.filter(|_| is_first && pending.requester == Requester::Client);
        let nearby = nearby.and_then(|operation| {
            let (reads, health) = (&mut self.zone_reads, &self.health);
            reads.choose(operation, &group, view, health, &self.suspects)
        });
        let silent = pending.silent.take();
        let is_likely = |node: &NodeId| {
            let is_suspect = self.suspects.contains(node) || self.health.avoided.contains(node);
            let is_silent = self.health.unreachable.contains(node) || silent == Some(*node);
            !(is_silent || is_first && is_suspect)
        };
        let is_news = leader != pending.sent_at.1;
        let known = leader.filter(|_| is_news || pending.attempts % 3 != 2);
        let turn = pending.attempts as usize;
        let member = |at: usize| NodeId(members[(turn + at) % members.len()].node);
        let mut candidates = known.into_iter().chain((0..members.len()).map(member));
        let target = { pending.leader_hint.take() }
            .or(nearby)
            .or_else(|| candidates.find(is_likely))
            .or(known)
            .unwrap_or(member(0));
        pending.sent_at = (now.mono_us, leader);
        if !pending.uncertain && !pending.has_fixed_deadline {
            let left_ms = (pending.deadline_us - now.mono_us) / 1000;
            let time = self.clocks.of(group.group(), now);
            let deadline = time.plus_ms(left_ms);
            let expires = pending.expires.unwrap_or(deadline);
            pending.forward.deadline = deadline.min(expires).0;
        }
        if let Some(first) = self
            .unfinished
            .first()
            .filter(|_| self.unfinished.contains(&id))
        {
            let passes = active(Mutant::FloorPassesPendingWrite);
            pending.forward.floor = if passes { id.number } else { first.number };
        }
        pending.attempts += 1;
        pending.forward.group = group.id;
        pending.forward.range_version = group.range_version;
        pending.forward.attempt = pending.sent;
        pending.sent += 1;
        pending.target = Some(target);
        let check_at = (now.mono_us + CHECK_US).min(pending.deadline_us);
        self.timer(id, check_at);
        let mut forward = self.pending[&id].forward.clone();
        if let Some(cut) = truncate_page(&mut forward, &group)
            && let Some(pending) = self.pending.get_mut(&id)
        {
            pending.page_limits.insert(forward.attempt, cut);
        }
        actions.push(GatewayAction::Forward(target, forward));
    }

    /// Forgets the client requests with these tokens. They get no response and no further attempts.
    /// An attempt that has been sent may still be applied.
    pub fn cancel(&mut self, tokens: &BTreeSet<u64>) {
        self.pending.retain(|id, pending| {
            let is_cancelled =
                pending.requester == Requester::Client && tokens.contains(&pending.token);
            if is_cancelled {
                self.timers.remove(&(pending.until, *id));
                self.unfinished.remove(id);
                if let Some(permit) = pending.permit.take() {
                    self.backlog.leave(permit, false, 0);
                }
            }
            !is_cancelled
        });
    }

    /// Numbers an attempt that is sent to another node, which can then detect a duplicated frame.
    pub fn next_sequence(&mut self, to: NodeId) -> u64 {
        let sequence = self.sequences.entry(to).or_default();
        *sequence += 1;
        *sequence
    }

    /// Called when the metadata view has changed.
    pub fn on_view(&mut self, view: &View) {
        self.routes.on_view(view);
    }

    fn timer(&mut self, id: RequestId, at: u64) {
        if let Some(pending) = self.pending.get_mut(&id) {
            self.timers.remove(&(pending.until, id));
            pending.until = at;
            self.timers.insert((at, id), ());
        }
    }

    fn back_off(&mut self, id: RequestId, now: Now) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        pending.target = None;
        let wait = (BACK_OFF_US << pending.pauses.min(5)).min(BACK_OFF_MAX_US);
        pending.pauses += 1;
        let at = (now.mono_us + wait).min(pending.deadline_us);
        self.timer(id, at);
    }

    pub fn on_reply(
        &mut self,
        from: NodeId,
        mut reply: ForwardResponse,
        view: &View,
        now: Now,
        actions: &mut Vec<GatewayAction>,
    ) {
        let id = reply.id;
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        if let Some(mut response) = reply.response.take_if(|_| reply.rejection.is_none()) {
            // Only a leader responds to these. Without the hint, every request to a partition
            // that gets no writes would first wait for a member that is down.
            let needs_leader = match &pending.forward.operation {
                Some(Operation::Rows(rows)) => rows.consistency() == Consistency::Strong,
                operation => matches!(operation, Some(Operation::Archive(_))),
            };
            if needs_leader || matches!(response, Response::Write(_)) {
                self.routes
                    .set_leader(view, GroupId(reply.group), Some(from));
            }
            if let Response::Page(paged) = &mut response
                && paged.last.is_none()
                && paged.resume_at.is_none()
                && !active(Mutant::PageEndsAtSplit)
            {
                paged.resume_at = pending.page_limits.remove(&reply.attempt);
            }
            return self.complete(id, Ok(response), now, actions);
        }
        let rejection = reply.rejection.and_then(|r| Rejection::try_from(r).ok());
        // A later attempt is in flight and may still succeed. Only a rejection that the partition
        // has made permanent counts then, as it does for every attempt but the first.
        let is_late = reply.attempt.saturating_add(1) < pending.sent;
        let is_final = reply.attempt > 0
            && matches!(
                rejection,
                Some(
                    Rejection::ConditionFailed
                        | Rejection::Validation
                        | Rejection::Conflict
                        | Rejection::InProgress
                        | Rejection::FinalThrottle
                )
            );
        if is_late && !is_final {
            return;
        }
        if reply.time > 0 {
            let (group, time) = (GroupId(reply.group), HlcTimestamp(reply.time));
            return self.on_clock_skew(id, group, time, view, now, actions);
        }
        match rejection {
            Some(Rejection::ConditionFailed) => self.complete(
                id,
                Err(Error::ConditionFailed { item: reply.item }),
                now,
                actions,
            ),
            Some(Rejection::Validation) => {
                self.complete(id, Err(Error::Validation(reply.message)), now, actions)
            }
            Some(why @ (Rejection::Conflict | Rejection::InProgress)) => {
                let same_token = why == Rejection::InProgress;
                self.complete(id, Err(Error::Conflict { same_token }), now, actions)
            }
            Some(Rejection::Throttled | Rejection::CollectionFull) if !pending.uncertain => {
                self.complete(id, Err(reply.into_throttle_error()), now, actions)
            }
            Some(Rejection::FinalThrottle) => {
                self.complete(id, Err(reply.into_throttle_error()), now, actions)
            }
            Some(Rejection::BelowFloor) => {
                let error = Error::OutcomeUnknown(BELOW_FLOOR.into());
                self.complete(id, Err(error), now, actions)
            }
            Some(Rejection::Expired) => {
                pending.target = None;
                self.expire(id, now, actions);
            }
            _ if pending.target != Some(from) => {}
            Some(Rejection::StaleRoute) if self.routes.learn(view, reply.records, from) => {
                // The partition was split, and the response carried the new route.
                if pending.attempts < 8 {
                    self.attempt(id, view, now, actions);
                } else {
                    self.back_off(id, now);
                }
            }
            Some(Rejection::NotLeader | Rejection::StaleRoute) => {
                let leader = Some(NodeId(reply.leader)).filter(|n| n.0 > 0);
                let group = GroupId(reply.group);
                if leader.is_some() || self.routes.leader(view, group) == Some(from) {
                    self.routes.set_leader(view, group, leader);
                }
                pending.last_error = "the partition has no leader yet";
                // Try a newly named leader immediately, but only a limited number of times.
                if leader.is_some_and(|leader| leader != from) && pending.attempts < 8 {
                    pending.leader_hint = leader;
                    self.attempt(id, view, now, actions);
                } else {
                    self.back_off(id, now);
                }
            }
            Some(Rejection::Uncertain) => {
                pending.uncertain = true;
                self.back_off(id, now);
            }
            Some(
                Rejection::NotApplied
                | Rejection::Storage
                | Rejection::Throttled
                | Rejection::CollectionFull,
            )
            | None => {
                pending.last_error = "the partition's leader could not serve the request";
                self.back_off(id, now);
            }
        }
    }

    /// Handles an attempt that had no effect because its deadline did not fit the partition's HLC.
    fn on_clock_skew(
        &mut self,
        id: RequestId,
        group: GroupId,
        time: HlcTimestamp,
        view: &View,
        now: Now,
        actions: &mut Vec<GatewayAction>,
    ) {
        self.clocks.learn(group, time, now);
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        pending.target = None;
        pending.last_error = "the partition's clock is past the request's deadline";
        let has_expired = pending.expires.is_some_and(|expires| expires < time);
        let has_passed = time > HlcTimestamp(pending.forward.deadline);
        // The partition remembers an attempt of unknown outcome only until the old deadline.
        if has_expired || pending.has_fixed_deadline || has_passed && pending.uncertain {
            self.expire(id, now, actions);
        } else if !pending.uncertain && pending.attempts < 8 {
            self.attempt(id, view, now, actions);
        } else {
            self.back_off(id, now);
        }
    }

    /// Retries the requests whose timers have expired. In most ticks there are none.
    pub fn on_time(&mut self, view: &View, now: Now, actions: &mut Vec<GatewayAction>) {
        while let Some(&(at, id)) = self
            .timers
            .keys()
            .next()
            .filter(|(at, _)| *at <= now.mono_us)
        {
            self.timers.remove(&(at, id));
            self.on_timer(id, view, now, actions);
        }
    }

    fn on_timer(&mut self, id: RequestId, view: &View, now: Now, actions: &mut Vec<GatewayAction>) {
        let Some(pending) = self.pending.get_mut(&id) else {
            return;
        };
        if let Some(target) = pending.target {
            let (group, (sent_us, old_leader)) = (GroupId(pending.forward.group), pending.sent_at);
            let leader = self.routes.leader(view, group);
            let has_new_leader = leader != old_leader && leader.is_some_and(|it| it != target);
            let timeout_at = (sent_us + ATTEMPT_TIMEOUT_US).min(pending.deadline_us);
            let has_timed_out = now.mono_us >= timeout_at;
            self.late.insert(target);
            if !has_timed_out && !has_new_leader && !self.health.unreachable.contains(&target) {
                return self.timer(id, timeout_at.min(now.mono_us + CHECK_US));
            }
            // The attempt may have been proposed, and its leader may be down.
            let operation = pending.forward.operation.as_ref();
            pending.uncertain |= operation.is_some_and(Operation::is_mutation)
                && (has_timed_out || !active(Mutant::AbandonedAttemptIsCertain));
            let is_eventual_read = operation.is_some_and(Operation::is_eventual_read);
            pending.silent = is_eventual_read.then_some(target);
            pending.target = None;
            if leader == Some(target) {
                self.routes.set_leader(view, group, None);
            }
        }
        self.attempt(id, view, now, actions);
    }

    /// When [`Gateway::on_time`] must be called next, in monotonic µs.
    pub fn next_time(&self) -> Option<u64> {
        self.timers.keys().next().map(|(at, _)| *at)
    }

    fn expire(&mut self, id: RequestId, now: Now, actions: &mut Vec<GatewayAction>) {
        let Some(pending) = self.pending.get(&id) else {
            return;
        };
        let operation = pending.forward.operation.as_ref();
        let write = operation.is_some_and(Operation::is_mutation);
        let error = if write && (pending.uncertain || pending.target.is_some()) {
            Error::OutcomeUnknown("the deadline passed while the write was in progress".into())
        } else {
            Error::Unavailable(pending.last_error.into())
        };
        self.complete(id, Err(error), now, actions);
    }

    fn complete(
        &mut self,
        id: RequestId,
        result: Result<Response, Error>,
        now: Now,
        actions: &mut Vec<GatewayAction>,
    ) {
        if let Some(pending) = self.pending.remove(&id) {
            self.unfinished.remove(&id);
            self.timers.remove(&(pending.until, id));
            if let Some(permit) = pending.permit {
                let is_lost = matches!(
                    result,
                    Err(Error::Unavailable(_) | Error::OutcomeUnknown(_))
                );
                self.backlog.leave(permit, !is_lost, now.mono_us);
            }
            actions.push(GatewayAction::Reply {
                requester: pending.requester,
                token: pending.token,
                result,
            });
        }
    }
}

/// Truncates a page request at the boundary of its target partition. Returns the boundary if the
/// request crossed it.
fn truncate_page(forward: &mut Forward, group: &GroupRecord) -> Option<Bytes> {
    let Some(Operation::Page(page)) = &mut forward.operation else {
        return None;
    };
    if page.reverse && page.start < group.start {
        page.start = group.start.clone();
        return Some(page.start.clone());
    }
    if !page.reverse && page.end > group.end {
        page.end = group.end.clone();
        return Some(page.end.clone());
    }
    None
}

/// The resolution that the gateway's timers need, in µs.
pub const GATEWAY_STEP_US: u64 = TICK_US / 5;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{PageResponse, Rows, Write, WriteResponse};
    use crate::meta::MetaState;
    use crate::meta::records::Member;

    const ID: RequestId = RequestId {
        origin: 1,
        number: 7,
    };

    /// A gateway with one request that has had `sent` attempts, the last to node 2.
    fn gateway(sent: u32) -> Gateway {
        let pending = Pending {
            requester: Requester::Client,
            token: 9,
            forward: Forward {
                id: ID,
                ..Default::default()
            },
            deadline_us: 10_000_000,
            has_fixed_deadline: false,
            expires: None,
            attempts: sent,
            pauses: 0,
            sent,
            target: Some(NodeId(2)),
            sent_at: (0, None),
            until: 0,
            permit: None,
            leader_hint: None,
            silent: None,
            uncertain: sent > 1,
            last_error: "",
            page_limits: BTreeMap::new(),
        };
        let mut gateway = Gateway::default();
        gateway.pending.insert(ID, pending);
        gateway
    }

    fn responses_after(gateway: &mut Gateway, attempt: u32, rejection: Rejection) -> usize {
        let reply = ForwardResponse {
            id: ID,
            attempt,
            rejection: Some(rejection as i32),
            ..Default::default()
        };
        let mut actions = Vec::new();
        gateway.on_reply(
            NodeId(2),
            reply,
            &View::default(),
            Now::default(),
            &mut actions,
        );
        actions.len()
    }

    /// A deposed leader must not confirm that the intent of a transaction is resolved.
    #[test]
    fn a_withdrawn_response_is_no_success() {
        let success = ForwardResponse {
            id: ID,
            response: Some(Response::Write(WriteResponse::default())),
            ..Default::default()
        };
        let withdrawn = success.clone().withdraw(Rejection::NotLeader);
        assert_eq!((withdrawn.id, &withdrawn.response), (ID, &None));
        let ambiguous = ForwardResponse {
            rejection: withdrawn.rejection,
            ..success
        };
        let (view, mut actions) = (View::default(), Vec::new());
        gateway(1).on_reply(NodeId(2), ambiguous, &view, Now::default(), &mut actions);
        assert!(actions.is_empty(), "{actions:?}");
    }

    #[test]
    fn only_a_final_throttle_ends_an_uncertain_write() {
        assert_eq!(responses_after(&mut gateway(2), 1, Rejection::Throttled), 0);
        let rejection = Rejection::FinalThrottle;
        assert_eq!(responses_after(&mut gateway(2), 1, rejection), 1);
    }

    #[test]
    fn ignores_late_rejection_of_first_attempt() {
        for rejection in [
            Rejection::ConditionFailed,
            Rejection::Validation,
            Rejection::Throttled,
            Rejection::Expired,
            Rejection::NotLeader,
        ] {
            let mut gateway = gateway(2);
            assert_eq!(
                responses_after(&mut gateway, 0, rejection),
                0,
                "{rejection:?}"
            );
            assert_eq!(
                gateway.pending[&ID].target,
                Some(NodeId(2)),
                "the second attempt is still in flight"
            );
        }
        assert_eq!(
            responses_after(&mut gateway(1), 0, Rejection::ConditionFailed),
            1
        );
    }

    #[test]
    fn permanent_rejection_completes_request() {
        assert_eq!(
            responses_after(&mut gateway(3), 1, Rejection::ConditionFailed),
            1
        );
        assert_eq!(responses_after(&mut gateway(3), 1, Rejection::Throttled), 0);
    }

    #[test]
    fn back_off_doubles_up_to_maximum() {
        let mut gateway = gateway(1);
        let mut at = Now::default();
        let mut pauses = Vec::new();
        for _ in 0..7 {
            gateway.back_off(ID, at);
            let until = gateway.pending[&ID].until;
            pauses.push((until - at.mono_us) / 1000);
            at.mono_us = until;
        }
        assert_eq!(pauses, [10, 20, 40, 80, 160, 200, 200]);
    }

    const HOUR_MS: u64 = 3_600_000;

    /// A view with one partition, whose only replica is on node 3.
    fn view() -> View {
        let group = GroupRecord {
            id: 5,
            table: 1,
            start: Bytes::from_static(b"a"),
            end: Bytes::from_static(b"z"),
            members: vec![Member {
                node: 3,
                ..Default::default()
            }],
            ..Default::default()
        };
        let mut state = MetaState::default();
        state.groups.insert(group.id, group);
        View::default().next(state, None)
    }

    /// Starts a write with 4 s left, and returns its deadline in ms of the partition's HLC.
    fn start_write(gateway: &mut Gateway, expires: Option<HlcTimestamp>, now: Now) -> u64 {
        let write = Write {
            table: 1,
            row: Bytes::from_static(b"c"),
            ..Default::default()
        };
        let request = Request {
            token: 9,
            caller: Default::default(),
            operation: Operation::Write(write),
            deadline_us: now.mono_us + 4_000_000,
        };
        let mut actions = Vec::new();
        gateway.start(
            ID,
            Requester::Client,
            request,
            expires,
            0,
            &view(),
            now,
            &mut actions,
        );
        deadline(&actions)
    }

    fn deadline(actions: &[GatewayAction]) -> u64 {
        match actions {
            [GatewayAction::Forward(NodeId(3), forward)] => {
                HlcTimestamp(forward.deadline).wall_ms()
            }
            other => panic!("{other:?}"),
        }
    }

    /// Makes the partition reject the last attempt and report its time, unless `time_ms` is 0.
    fn reject(
        gateway: &mut Gateway,
        rejection: Rejection,
        time_ms: u64,
        now: Now,
    ) -> Vec<GatewayAction> {
        let reply = ForwardResponse {
            id: ID,
            group: 5,
            attempt: gateway.pending[&ID].sent - 1,
            rejection: Some(rejection as i32),
            time: HlcTimestamp::from_wall(time_ms).0,
            ..Default::default()
        };
        let mut actions = Vec::new();
        gateway.on_reply(NodeId(3), reply, &view(), now, &mut actions);
        actions
    }

    fn now(mono_us: u64, wall_ms: u64) -> Now {
        Now { mono_us, wall_ms }
    }

    #[test]
    fn deadline_uses_partition_time_once_known() {
        let mut gateway = Gateway::default();
        assert_eq!(start_write(&mut gateway, None, now(0, 7_000)), 11_000);
        // The partition's HLC is an hour ahead, because the wall clock was set back.
        let ahead = 7_000 + HOUR_MS;
        let again = reject(
            &mut gateway,
            Rejection::Expired,
            ahead,
            now(1_000_000, 8_000),
        );
        assert_eq!(deadline(&again), ahead + 3_000);
        // The next request uses the partition's time from the start.
        gateway.pending.clear();
        assert_eq!(
            start_write(&mut gateway, None, now(1_000_000, 8_000)),
            ahead + 4_000
        );
    }

    #[test]
    fn deadline_ignores_wall_clock_far_ahead() {
        let mut gateway = Gateway::default();
        start_write(&mut gateway, None, now(0, HOUR_MS));
        let again = reject(&mut gateway, Rejection::Throttled, 7_000, now(0, HOUR_MS));
        assert_eq!(deadline(&again), 11_000);
    }

    #[test]
    fn uncertain_write_keeps_its_deadline() {
        let mut gateway = Gateway::default();
        start_write(&mut gateway, None, now(0, 7_000));
        let mut actions = Vec::new();
        let late = now(ATTEMPT_TIMEOUT_US, 8_000);
        gateway
            .clocks
            .learn(GroupId(5), HlcTimestamp::from_wall(HOUR_MS), late);
        gateway.on_time(&view(), late, &mut actions);
        assert_eq!(deadline(&actions), 11_000);
        let ended = reject(&mut gateway, Rejection::Expired, HOUR_MS, late);
        assert!(matches!(
            ended[..],
            [GatewayAction::Reply {
                result: Err(Error::OutcomeUnknown(_)),
                ..
            }]
        ));
    }

    #[test]
    fn expired_write_returns_unavailable() {
        let is_unavailable = |actions: Vec<GatewayAction>| {
            matches!(
                actions[..],
                [GatewayAction::Reply {
                    result: Err(Error::Unavailable(_)),
                    ..
                }]
            )
        };
        // A leader of an older version does not report its time.
        let mut gateway = Gateway::default();
        start_write(&mut gateway, None, now(0, 7_000));
        let ended = reject(&mut gateway, Rejection::Expired, 0, now(0, 7_000));
        assert!(is_unavailable(ended));
        // The request has passed `expires`, so no new deadline can help.
        let expires = Some(HlcTimestamp::from_wall(9_000));
        assert_eq!(start_write(&mut gateway, expires, now(0, 7_000)), 9_000);
        let ended = reject(&mut gateway, Rejection::Expired, HOUR_MS, now(0, 7_000));
        assert!(is_unavailable(ended));
    }

    #[test]
    fn retries_at_new_leader_immediately() {
        let (mut gateway, view) = (Gateway::default(), view());
        // The first response tells the gateway who leads, so the later ones bring no news. Every
        // third attempt would normally try the replicas in turn.
        for attempts in 1..=3 {
            start_write(&mut gateway, None, now(0, 7_000));
            gateway
                .pending
                .get_mut(&ID)
                .expect("the request is pending")
                .attempts = attempts;
            let reply = ForwardResponse {
                id: ID,
                group: 5,
                rejection: Some(Rejection::NotLeader as i32),
                leader: 4,
                ..Default::default()
            };
            let mut actions = Vec::new();
            gateway.on_reply(NodeId(3), reply, &view, now(0, 7_000), &mut actions);
            assert!(
                matches!(actions[..], [GatewayAction::Forward(NodeId(4), _)]),
                "{attempts}: {actions:?}"
            );
        }
    }

    #[test]
    fn follows_an_election_before_the_attempt_times_out() {
        let (mut gateway, view) = (Gateway::default(), view());
        start_write(&mut gateway, None, now(0, 7_000));
        let mut actions = Vec::new();
        gateway.on_time(&view, now(CHECK_US, 7_200), &mut actions);
        assert!(actions.is_empty());
        let leader = Some(NodeId(4));
        gateway.routes.set_leader(&view, GroupId(5), leader);
        gateway.on_time(&view, now(2 * CHECK_US, 7_400), &mut actions);
        assert!(matches!(
            actions[..],
            [GatewayAction::Forward(NodeId(4), _)]
        ));
        assert!(gateway.pending[&ID].uncertain);
    }

    #[test]
    fn accepts_late_success() {
        let mut gateway = gateway(2);
        let reply = ForwardResponse {
            id: ID,
            response: Some(Response::Write(WriteResponse::default())),
            ..Default::default()
        };
        let mut actions = Vec::new();
        gateway.on_reply(
            NodeId(1),
            reply,
            &View::default(),
            Now::default(),
            &mut actions,
        );
        assert!(matches!(
            actions[..],
            [GatewayAction::Reply {
                requester: Requester::Client,
                token: 9,
                result: Ok(_)
            }]
        ));
    }

    #[test]
    fn late_page_uses_boundary_of_its_attempt() {
        // The partition was split between the two attempts.
        let reached = |attempt| {
            let mut gateway = gateway(2);
            let pending = gateway
                .pending
                .get_mut(&ID)
                .expect("the request is pending");
            pending.page_limits.insert(1, Bytes::from_static(b"m"));
            let reply = ForwardResponse {
                id: ID,
                attempt,
                response: Some(Response::Page(PageResponse::default())),
                ..Default::default()
            };
            let mut actions = Vec::new();
            let (view, now) = (View::default(), Now::default());
            gateway.on_reply(NodeId(1), reply, &view, now, &mut actions);
            match actions.pop() {
                Some(GatewayAction::Reply {
                    result: Ok(Response::Page(paged)),
                    ..
                }) => paged.resume_at,
                other => panic!("{other:?}"),
            }
        };
        assert_eq!(reached(0), None);
        assert_eq!(reached(1), Some(Bytes::from_static(b"m")));
    }

    #[test]
    fn waits_for_unknown_future_partition() {
        let mut state = MetaState::default();
        state.cluster.next_group = 6;
        let view = View::default().next(state, None);
        let ends = |group| {
            let request = Request {
                token: 9,
                caller: Default::default(),
                operation: Operation::Rows(Rows {
                    group,
                    ..Default::default()
                }),
                deadline_us: 4_000_000,
            };
            let (mut gateway, mut actions) = (Gateway::default(), Vec::new());
            gateway.start(
                ID,
                Requester::Client,
                request,
                None,
                0,
                &view,
                now(0, 0),
                &mut actions,
            );
            actions.len()
        };
        assert_eq!((ends(5), ends(6)), (1, 0));
    }
}
