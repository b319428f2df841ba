//! The phases of one request.
//!
//! Invariant: while a partition moves, a phase needs its quorum both among the members and among
//! the target replicas. It then overlaps with the quorums of the epochs before and after the move.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::Shared;
use super::plan::{Plan, is_update};
use super::results::{self, Merged};
use crate::admission::backlog::Permit;
use crate::admission::{Charge, MemoryKind, Throttle};
use crate::api::{
    Action, ArchiveRequest, Error, Operation, Response, ReturnValues, Row, RowSource, Rows,
    WriteResponse,
};
use crate::context::Context;
use crate::context::io::{Output, Request};
use crate::ids::{NodeId, RequestId};
use crate::leaderless::peers::{call, nodes_of};
use crate::leaderless::siblings::{SIBLING_BYTES_MAX, SIBLINGS_MAX, SiblingSet};
use crate::meta::View;
use crate::meta::records::{GroupRecord, Member};
use crate::mutants::{Mutant, active};
use crate::partition::evaluate::evaluate;
use crate::wire::quorum::{
    CallId, IssueDot, ReplicaCall, ReplicaRejection, ReplicaResponse, RowList, ScanRows,
};

/// After this time without a response, other nodes are asked, in µs. It doubles each time.
const SILENCE_US: u64 = 100_000;
/// The longest of those times. It also applies to a dot from this node's own replica, because a
/// second attempt may create a second dot.
const SILENCE_MAX_US: u64 = 1_000_000;
/// The first pause after a rejection, in µs. It doubles each time.
const BACK_OFF_US: u64 = 5_000;
const BACK_OFF_MAX_US: u64 = 200_000;
/// The size of a page that one replica returns, in bytes.
const PAGE_BYTES: u64 = 512 << 10;
/// A page with a limit reads at least this many more rows, which may be tombstones.
const EXTRA_ROWS: u32 = 8;
/// Responses up to this size, in bytes, are limited only by their number.
const UNCHARGED_BYTES_MAX: usize = 4 << 10;

#[must_use]
pub(super) enum Progress {
    Waiting,
    Done,
}

#[derive(Debug)]
enum Phase {
    Read(Vec<(NodeId, ReplicaResponse)>),
    Issue,
    Replicate {
        rows: RowList,
        /// The number of nodes that must have the rows before the client gets `response`.
        needed: u32,
        response: Option<Response>,
    },
}

/// A request in progress.
#[derive(Debug)]
pub(super) struct Pending {
    id: RequestId,
    /// `None` once the client has its response.
    pub token: Option<u64>,
    operation: Operation,
    plan: Plan,
    deadline_us: u64,
    /// The time of the next retry, in monotonic µs.
    pub until_us: u64,
    group: Arc<GroupRecord>,
    phase: Phase,
    step: u32,
    /// The number of retries in this phase, and the number of restarts.
    retries: u32,
    restarts: u32,
    /// The nodes whose response to this phase is outstanding, and those that have succeeded.
    awaited: Vec<NodeId>,
    done: Vec<NodeId>,
    /// A write as all its attempts send it, and its response without a context.
    write: Option<(IssueDot, WriteResponse)>,
    /// The replica that is asked first for a dot, and then the one that was asked last.
    issuer: Option<NodeId>,
    /// The issuer of each earlier attempt.
    earlier_issuers: Vec<NodeId>,
    /// The number of attempts to issue a dot that were not rejected.
    attempts: u32,
    /// The message of a replica that has throttled the request.
    throttled: Option<String>,
    memory: Vec<Charge>,
    /// The place in the backlog, until the client has its response.
    pub permit: Option<Permit>,
}

impl Pending {
    pub fn new(id: RequestId, request: Request, plan: Plan, memory: Charge) -> Pending {
        Pending {
            id,
            token: Some(request.token),
            operation: request.operation,
            plan,
            deadline_us: request.deadline_us,
            until_us: 0,
            group: Arc::default(),
            phase: Phase::Issue,
            step: 0,
            retries: 0,
            restarts: 0,
            awaited: Vec::new(),
            done: Vec::new(),
            write: None,
            issuer: None,
            earlier_issuers: Vec::new(),
            attempts: 0,
            throttled: None,
            memory: vec![memory],
            permit: None,
        }
    }

    fn route(&self, view: &View) -> Option<Arc<GroupRecord>> {
        let route = match &self.operation {
            Operation::Write(write) => view.route(&write.row),
            Operation::Get(get) => view.route(&get.row),
            Operation::Page(page) if page.reverse => view.route_before(&page.end),
            Operation::Page(page) => view.route(&page.start),
            Operation::Entries(batch) => view.route(&batch.entries.first()?.row),
            Operation::Rows(Rows { group, .. })
            | Operation::Archive(ArchiveRequest { group, .. }) => {
                return view.state.groups.get_shared(group).cloned();
            }
            Operation::Prepare(_) | Operation::Finish(_) => None,
        };
        route.map(|route| route.group.clone())
    }

    /// Starts the first phase under the current epoch.
    pub fn begin(&mut self, cx: &mut Context, shared: &mut Shared) -> Progress {
        let Some(group) = self.route(&cx.view).filter(|group| group.is_leaderless()) else {
            return self.fail(cx, Error::TableNotFound(String::new()));
        };
        if self.permit.is_none() {
            let (backlog, now_us) = (&mut cx.gateway.backlog, cx.now.mono_us);
            if let Err(error) = backlog.admit(group.group(), now_us) {
                return self.fail(cx, error);
            }
            self.permit = Some(backlog.enter(group.group(), self.operation.encoded_len(), now_us));
        }
        self.group = group;
        self.memory.truncate(1);
        match &self.operation {
            Operation::Write(_) if self.write.is_some() => {
                if active(Mutant::RetryRereadsContext) {
                    self.enter(cx, shared, Phase::Read(Vec::new()))
                } else {
                    self.enter(cx, shared, Phase::Issue)
                }
            }
            Operation::Write(write)
                if self.plan.context.is_some() && write.returns() == ReturnValues::None =>
            {
                self.prepare_write(cx, shared, &SiblingSet::default())
            }
            Operation::Entries(batch) if batch.entries.iter().any(|e| e.row >= self.group.end) => {
                let message = "some entries now belong to another partition";
                self.fail(cx, Error::Throttled(message.into()))
            }
            Operation::Entries(batch) => {
                let rows: Result<_, Error> =
                    batch.entries.iter().map(results::loaded_row).collect();
                let response = Response::Write(WriteResponse::default());
                match rows {
                    Ok(rows) => self.replicate(cx, shared, rows, &[], self.plan.quorum.w, response),
                    Err(error) => self.fail(cx, error),
                }
            }
            _ if self.read_call().is_some() => self.enter(cx, shared, Phase::Read(Vec::new())),
            _ => {
                let state = results::partition_state(&cx.view, &self.group, cx.now);
                let rows = results::rows_response(&Merged::default(), state);
                self.reply(cx, Ok(Response::Rows(rows)));
                Progress::Done
            }
        }
    }

    /// The request of the read phase, or `None` if there is nothing to read in this partition.
    fn read_call(&self) -> Option<ReplicaCall> {
        let scan = |start: &Bytes, end: &Bytes, reverse, max_rows, max_bytes: u64| {
            let scan = ScanRows {
                start: start.max(&self.group.start).clone(),
                end: end.min(&self.group.end).clone(),
                reverse,
                max_rows,
                max_bytes: max_bytes.min(PAGE_BYTES),
                is_page: matches!(self.operation, Operation::Page(_)),
                ..ScanRows::default()
            };
            (scan.start < scan.end).then_some(ReplicaCall::Scan(scan))
        };
        match &self.operation {
            Operation::Write(write) => Some(ReplicaCall::Get(write.row.clone())),
            Operation::Get(get) => Some(ReplicaCall::Get(get.row.clone())),
            Operation::Page(page) => {
                let rows = match page.limit {
                    0 => 0,
                    limit => limit.saturating_add(EXTRA_ROWS.max(page.tombstones)),
                };
                scan(&page.start, &page.end, page.reverse, rows, page.max_bytes)
            }
            Operation::Rows(rows) if rows.source() == RowSource::Data => {
                scan(&rows.start, &rows.end, false, rows.max_rows, rows.max_bytes)
            }
            Operation::Rows(_) | Operation::Archive(ArchiveRequest { end_load: true, .. }) => {
                Some(ReplicaCall::Count(true))
            }
            _ => None,
        }
    }

    fn enter(&mut self, cx: &mut Context, shared: &mut Shared, phase: Phase) -> Progress {
        if !matches!(phase, Phase::Replicate { .. }) {
            self.done.clear();
        }
        self.awaited.clear();
        (self.phase, self.step, self.retries) = (phase, self.step + 1, 0);
        self.send(cx, shared);
        self.check(cx, shared)
    }

    /// The nodes of the members and of the target replicas.
    fn replicas(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = nodes_of(&self.group.members).collect();
        let target = nodes_of(&self.group.target);
        nodes.extend(target.filter(|node| self.group.replica_on(*node).is_none()));
        nodes
    }

    /// Sends the current phase's request to the nodes that should get it now, and sets the timer.
    fn send(&mut self, cx: &mut Context, shared: &Shared) {
        let order = |nodes| shared.liveness.order(cx, nodes, self.id.number);
        let mut silence_us = (SILENCE_US << self.retries.min(4)).min(SILENCE_MAX_US);
        let mut missing = self.replicas();
        missing.retain(|node| !self.done.contains(node));
        let (nodes, kind) = match &self.phase {
            Phase::Read(_) => {
                let mut nodes = order(missing);
                if self.retries == 0 && self.group.target.is_empty() {
                    nodes.truncate(self.plan.quorum.r as usize);
                }
                (nodes, self.read_call())
            }
            Phase::Issue => {
                let members: Vec<NodeId> = nodes_of(&self.group.members).collect();
                let last = members.iter().position(|node| Some(*node) == self.issuer);
                let issuer = match last {
                    Some(at) if self.retries == 0 => Some(members[at]),
                    // Another member, and if possible one that is not suspected. Those that were
                    // asked least go first, or the attempts could alternate between two that fail.
                    Some(at) => {
                        self.earlier_issuers.push(members[at]);
                        let asked = |node| {
                            self.earlier_issuers
                                .iter()
                                .filter(|it| **it == node)
                                .count()
                        };
                        (1..members.len().max(2))
                            .map(|offset| members[(at + offset) % members.len()])
                            .min_by_key(|node| {
                                (shared.liveness.is_suspect(cx, *node), asked(*node))
                            })
                    }
                    None => order(members).first().copied(),
                };
                self.issuer = issuer;
                // Once all attempts are rejected, a duplicate of such a rejection must not count.
                self.step += u32::from(self.attempts == 0);
                self.attempts += 1;
                if issuer == Some(cx.config.node) {
                    silence_us = SILENCE_MAX_US;
                }
                let write = self.write.as_ref().map(|(write, _)| write.clone());
                (issuer.into_iter().collect(), write.map(ReplicaCall::Issue))
            }
            Phase::Replicate { rows, .. } => (missing, Some(ReplicaCall::Merge(rows.clone()))),
        };
        self.until_us = (cx.now.mono_us + silence_us).min(self.deadline_us);
        self.awaited.clear();
        self.call_all(cx, nodes, kind);
        self.send_hints(cx, shared);
    }

    fn call_all(&mut self, cx: &mut Context, nodes: Vec<NodeId>, kind: Option<ReplicaCall>) {
        let id = CallId {
            operation: self.id,
            step: self.step,
        };
        for (node, kind) in nodes.into_iter().zip(kind.iter().cycle()) {
            call(cx, node, &self.group, id, kind.clone());
            self.awaited.push(node);
        }
    }

    fn uses_hints(&self) -> bool {
        self.plan.quorum.sloppy_quorum && matches!(self.operation, Operation::Write(_))
    }

    /// Asks one other node to store the write for each replica that is unlikely to get it.
    fn send_hints(&mut self, cx: &mut Context, shared: &Shared) {
        let Phase::Replicate { rows, .. } = &self.phase else {
            return;
        };
        let is_absent = |node: &&NodeId| {
            !self.done.contains(node)
                && (self.retries > 0 || shared.liveness.is_suspect(cx, **node))
        };
        let absent = self.replicas().iter().filter(is_absent).count();
        let lacking = absent.saturating_sub(self.hints());
        if lacking == 0 || !self.uses_hints() {
            return;
        }
        let mut nodes = shared.liveness.fallbacks(cx, &self.group);
        nodes.retain(|node| !self.done.contains(node));
        // Each retry widens the choice, because the first nodes may keep rejecting hints.
        nodes.truncate(lacking + self.retries.saturating_sub(1) as usize);
        let hint = ReplicaCall::StoreHints(rows.clone());
        self.call_all(cx, nodes, Some(hint));
    }

    /// The number of nodes without a replica that have stored the write.
    fn hints(&self) -> usize {
        let has_replica = |node: NodeId| {
            self.group.replica_on(node).is_some() || self.group.target_replica_on(node).is_some()
        };
        self.done.iter().filter(|node| !has_replica(**node)).count()
    }

    /// Whether `needed` nodes have succeeded, of which `hints` have no replica.
    fn has_quorum(&self, needed: u32, hints: usize) -> bool {
        let suffices = |members: &[Member]| {
            let done = nodes_of(members)
                .filter(|it| self.done.contains(it))
                .count();
            done > 0 && done + hints >= needed as usize
        };
        let target = &self.group.target;
        suffices(&self.group.members)
            && (target.is_empty() || suffices(target) || active(Mutant::MovesWithoutJointQuorum))
    }

    /// Ends the current phase if it has its quorum.
    fn check(&mut self, cx: &mut Context, shared: &mut Shared) -> Progress {
        match self.phase {
            Phase::Read(_) => {
                // A sloppy put or delete replaces what the reachable replicas have.
                let is_suspect = |node: &NodeId| shared.liveness.is_suspect(cx, *node);
                let is_hopeless = self.retries > 0 || self.awaited.iter().all(is_suspect);
                let makes_do = self.uses_hints()
                    && !is_update(&self.operation)
                    && is_hopeless
                    && self.has_quorum(1, 0);
                if makes_do || self.has_quorum(self.plan.quorum.r, 0) {
                    self.end_read(cx, shared)
                } else {
                    Progress::Waiting
                }
            }
            Phase::Issue => Progress::Waiting,
            Phase::Replicate { needed, .. } => {
                if self.token.is_some() && (needed == 0 || self.has_quorum(needed, self.hints())) {
                    let is_sloppy = needed > 0 && !self.has_quorum(needed, 0);
                    shared.counts.sloppy_writes += u64::from(is_sloppy);
                    if let Phase::Replicate { response, .. } = &mut self.phase
                        && let Some(response) = response.take()
                    {
                        self.reply(cx, Ok(response));
                    }
                }
                // A sloppy write stays for one timer, to store hints for the silent replicas.
                let needs_hints = self.uses_hints() && self.retries == 0;
                if self.token.is_some() || needs_hints && !self.awaited.is_empty() {
                    Progress::Waiting
                } else {
                    Progress::Done
                }
            }
        }
    }

    fn end_read(&mut self, cx: &mut Context, shared: &mut Shared) -> Progress {
        let Phase::Read(responses) = std::mem::replace(&mut self.phase, Phase::Issue) else {
            return Progress::Waiting;
        };
        let reverse = matches!(&self.operation, Operation::Page(page) if page.reverse);
        let Some(mut merged) = results::merge(&responses, reverse) else {
            let message = "a replica returned a row that cannot be decoded";
            return self.fail(cx, Error::Unavailable(message.into()));
        };
        let mut item = || merged.rows.pop_first().unwrap_or_default().1;
        let state = || results::partition_state(&cx.view, &self.group, cx.now);
        let response = match &self.operation {
            Operation::Write(_) => {
                // A replica may read quickly, and yet be slow to store the dot.
                self.issuer = self.done.iter().copied().find(|node| {
                    self.group.replica_on(*node).is_some() && !cx.health.avoided.contains(node)
                });
                return self.prepare_write(cx, shared, &item());
            }
            Operation::Get(_) => Response::Get(results::get_response(&item(), self.plan.is_causal)),
            Operation::Rows(rows) if rows.source() == RowSource::ChangeLog => {
                Response::Rows(results::count_response(&responses, state()))
            }
            // Together the replicas have every loaded item, so each has all once they are equal.
            Operation::Archive(_) if results::have_equal_trees(&responses) => {
                Response::Rows(results::count_response(&responses, state()))
            }
            Operation::Archive(_) => {
                let message = "the replicas of a restored partition are still being repaired";
                return self.fail(cx, Error::Unavailable(message.into()));
            }
            _ => Response::Rows(results::rows_response(&merged, state())),
        };
        if merged.repairs.is_empty() {
            self.reply(cx, Ok(response));
            return Progress::Done;
        }
        shared.counts.read_repairs += merged.repairs.len() as u64;
        let needed = self.plan.write_back_quorum();
        self.replicate(
            cx,
            shared,
            merged.repairs,
            &merged.current,
            needed,
            response,
        )
    }

    /// Evaluates a write against what was read, and fixes its context and its timestamp.
    fn prepare_write(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        old: &SiblingSet,
    ) -> Progress {
        let Operation::Write(write) = &self.operation else {
            return Progress::Waiting;
        };
        let mutation = match evaluate(old.item().map(|it| &it[..]), write, &self.plan.parsed) {
            Ok(mutation) => mutation,
            Err(error) => return self.fail(cx, error),
        };
        let context = match &self.plan.context {
            Some(context) if !active(Mutant::RetryRereadsContext) || self.attempts == 0 => {
                context.clone()
            }
            _ => old.context(),
        };
        let timestamp = shared.next_timestamp(cx, context.timestamp);
        let response = WriteResponse {
            attributes: mutation.attributes,
            old_size: mutation.old_size,
            new_size: mutation.new_size,
            version: timestamp,
            ..WriteResponse::default()
        };
        if mutation.new.is_none() && !matches!(write.action, Some(Action::Delete(_))) {
            self.reply(cx, Ok(Response::Write(response)));
            return Progress::Done;
        }
        let issue = IssueDot {
            row: write.row.clone(),
            context: context.encode_to_vec().into(),
            timestamp,
            item: mutation.new,
            size: mutation.new_size,
        };
        self.write = Some((issue, response));
        self.enter(cx, shared, Phase::Issue)
    }

    /// Sends rows to all replicas except `holders`, and responds once `needed` nodes have them.
    fn replicate(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        rows: Vec<Row>,
        holders: &[NodeId],
        needed: u32,
        response: Response,
    ) -> Progress {
        self.done = holders.to_vec();
        let phase = Phase::Replicate {
            rows: RowList { rows },
            needed,
            response: Some(response),
        };
        self.enter(cx, shared, phase)
    }

    pub fn on_response(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        from: NodeId,
        response: ReplicaResponse,
    ) -> Progress {
        if response.call.step != self.step || self.done.contains(&from) {
            return Progress::Waiting;
        }
        let was_awaited = self.awaited.contains(&from);
        self.awaited.retain(|node| *node != from);
        if response.rejection.is_some() {
            return if was_awaited {
                self.on_rejection(cx, shared, response)
            } else {
                Progress::Waiting
            };
        }
        let bytes = response.encoded_len();
        if bytes > UNCHARGED_BYTES_MAX {
            let admission = &cx.config.admission;
            // The row of a write that has its dot cannot be dropped.
            let memory = match self.phase {
                Phase::Issue => Some(admission.charge(MemoryKind::Responses, bytes)),
                _ => admission.try_charge(MemoryKind::Responses, bytes),
            };
            let Some(memory) = memory else {
                let error = admission.reject(Throttle::ReadMemory).into();
                return self.fail(cx, error);
            };
            self.memory.push(memory);
        }
        match &mut self.phase {
            Phase::Read(responses) => responses.push((from, response)),
            Phase::Issue => return self.on_issued(cx, shared, from, response),
            Phase::Replicate { .. } => {}
        }
        self.done.push(from);
        self.check(cx, shared)
    }

    fn on_issued(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        from: NodeId,
        issued: ReplicaResponse,
    ) -> Progress {
        let rows = issued.rows;
        let set = rows
            .first()
            .and_then(|it| SiblingSet::from_record(&it.value));
        let Some((set, (_, response))) = set.zip(self.write.as_ref()) else {
            return Progress::Waiting;
        };
        // A context that covered another sibling would let the client replace it unseen.
        let is_alone = set.siblings.iter().all(|it| it.request == self.id)
            || active(Mutant::ReplyCoversUnseen);
        let response = Response::Write(WriteResponse {
            causality: (self.plan.is_causal && is_alone).then(|| results::causality(&set, false)),
            // A write with a context has read nothing.
            old_size: response.old_size.max(issued.bytes),
            ..response.clone()
        });
        self.issuer = Some(from);
        self.replicate(cx, shared, rows, &[from], self.plan.quorum.w, response)
    }

    fn on_rejection(
        &mut self,
        cx: &mut Context,
        shared: &mut Shared,
        response: ReplicaResponse,
    ) -> Progress {
        let is_issue = matches!(self.phase, Phase::Issue);
        // After a retry at the same replica, the rejection may be that of the earlier attempt.
        if is_issue && self.attempts == 1 {
            self.attempts = 0;
        }
        match response.rejection() {
            // The write has had no effect, so it may read again and replace the new siblings too.
            ReplicaRejection::TooManySiblings
                if self.plan.context.is_none() && self.attempts == 0 =>
            {
                self.write = None;
                self.throttled = Some("too many concurrent writes to one item".into());
            }
            ReplicaRejection::TooManySiblings => {
                let message = format!(
                    "The item would have more than {SIBLINGS_MAX} concurrent versions, or more \
                     than {SIBLING_BYTES_MAX} bytes of them. Read the item, and write it with the \
                     new context."
                );
                return self.fail(cx, Error::Validation(message));
            }
            ReplicaRejection::Late => {
                let clock = response.watermarks.unwrap_or_default().clock;
                // An attempt that may still succeed must not have another timestamp than the next.
                if self.attempts == 0
                    && let Some((write, response)) = &mut self.write
                {
                    write.timestamp = shared.next_timestamp(cx, clock);
                    response.version = write.timestamp;
                }
            }
            ReplicaRejection::Throttled => {
                let has_asked_all = self.retries as usize + 1 >= self.group.members.len();
                if is_issue && has_asked_all && self.attempts == 0 {
                    return self.fail(cx, Error::Throttled(response.message));
                }
                self.throttled = Some(response.message);
            }
            ReplicaRejection::NotReady => {}
        }
        let pauses = (self.retries + self.restarts).min(6);
        let pause_us = (BACK_OFF_US << pauses).min(BACK_OFF_MAX_US);
        self.until_us = self.until_us.min(cx.now.mono_us + pause_us);
        // The other nodes have not had their time to respond.
        self.awaited.clear();
        Progress::Waiting
    }

    pub fn on_timer(&mut self, cx: &mut Context, shared: &mut Shared) -> Progress {
        let backlog = &cx.gateway.backlog;
        let is_shed = backlog.admit(self.group.group(), cx.now.mono_us).is_err();
        if cx.now.mono_us >= self.deadline_us || is_shed {
            shared.counts.failures += u64::from(self.token.is_some());
            let error = self.timeout_error();
            return self.fail(cx, error);
        }
        for node in self.awaited.iter().filter(|it| **it != cx.config.node) {
            shared.liveness.on_silence(*node);
        }
        let epoch = self.route(&cx.view).map(|group| group.quorum_epoch());
        let rereads = matches!(self.phase, Phase::Issue)
            && (self.write.is_none() || active(Mutant::RetryRereadsContext));
        if epoch != Some(self.group.quorum_epoch()) || rereads {
            self.restarts += 1;
            return match self.token {
                Some(_) => self.begin(cx, shared),
                None => Progress::Done,
            };
        }
        self.retries += 1;
        self.send(cx, shared);
        self.check(cx, shared)
    }

    fn timeout_error(&mut self) -> Error {
        let (got, quorum) = (self.done.len(), self.plan.quorum);
        match (&self.phase, self.throttled.take()) {
            (Phase::Read(_), _) if is_update(&self.operation) => Error::Unavailable(format!(
                "{got} of the {} replicas that an update must read responded in time; a put reads fewer if R is lower",
                quorum.r
            )),
            (Phase::Read(_), _) => Error::Unavailable(format!(
                "{got} of the {} replicas that the read needs responded in time",
                quorum.r
            )),
            (Phase::Issue, Some(message)) => Error::Throttled(message),
            (Phase::Issue, None) => Error::Unavailable("no replica responded in time".into()),
            (Phase::Replicate { needed, .. }, _) => Error::Unavailable(format!(
                "{got} of the {needed} nodes that must store the item responded in time"
            )),
        }
    }

    /// Ends the request with an error. A write that may have a dot has an unknown outcome.
    fn fail(&mut self, cx: &mut Context, error: Error) -> Progress {
        let error = match error {
            _ if self.attempts == 0 => error,
            Error::Unavailable(why) => Error::OutcomeUnknown(why),
            other => Error::OutcomeUnknown(other.to_string()),
        };
        self.reply(cx, Err(error));
        Progress::Done
    }

    fn reply(&mut self, cx: &mut Context, result: Result<Response, Error>) {
        if let Some(permit) = self.permit.take() {
            cx.gateway
                .backlog
                .leave(permit, result.is_ok(), cx.now.mono_us);
        }
        if let Some(token) = self.token.take() {
            cx.outbox.push(Output::Reply { token, result });
        }
    }
}
