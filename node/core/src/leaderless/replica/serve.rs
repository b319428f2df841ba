//! Checks and executes the requests to the local replicas.
//!
//! Invariant: a request has an effect or a result only while its epoch is that of the node's view.
//! The epoch is checked again after each read of the engine. Once a node has responded under one
//! epoch, no write of an earlier epoch can therefore count it towards a quorum.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::journal::wall_ms_for;
use super::rows::{
    CachedRow, RowChange, SweepRules, expires_items, hint_key, row_of_hint, with_horizon,
};
use super::{Replicas, Requester, respond};
use crate::admission::{Charge, MemoryKind, Throttle};
use crate::api::{Get, Operation, Response, Row, Rows, RowsResponse};
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{Lane, Output};
use crate::context::outbox::Outbox;
use crate::ids::{GroupId, NodeId};
use crate::leaderless::siblings::{CausalContext, SiblingSet};
use crate::meta::records::{GroupRecord, NodeState};
use crate::mutants::{Mutant, active};
use crate::partition::ReadResult;
use crate::stored::Undecodable;
use crate::time::HlcTimestamp;
use crate::wire::quorum::{
    IssueDot, ReplicaCall, ReplicaRejection, ReplicaRequest, ReplicaResponse, ScanOutput, ScanRows,
    Watermarks,
};

/// The maximum number of requests that wait for the engine in one reactor.
const JOBS_MAX: usize = 20_000;
/// The limit on a scan, in bytes. Its last row may exceed it.
const SCAN_BYTES_MAX: u64 = 1 << 20;
/// The hints of a node may take its volume's size divided by this number.
const HINT_VOLUME_DIVISOR: u64 = 20;
/// Their limit until the size of the volume is known, in bytes.
const HINT_BYTES_DEFAULT: u64 = 16 << 20;
/// An idle replica advances its clock this often per retention of tombstones. Each time costs a
/// sync.
const PROMISES_PER_RETENTION: u64 = 10;
/// The memory of a row's change apart from its data, in bytes.
const CHANGE_BYTES: usize = 512;

/// A request that waits for the engine.
#[derive(Debug)]
pub(super) struct Job {
    to: Requester,
    group: Arc<GroupRecord>,
    /// The number of its row changes that have not been executed.
    changes: usize,
    response: ReplicaResponse,
    memory: Charge,
}

#[derive(Debug)]
pub(super) enum PendingRead {
    /// A row of a journal is read into the cache.
    Row { root: u64, key: Bytes },
    /// `horizon` is from before the read, so that the result has every dot up to it.
    Query {
        job: u64,
        call: ReplicaCall,
        horizon: u64,
    },
}

/// Why a request is not served.
enum Failure {
    NotReady,
    Throttled(Throttle),
}

impl From<Failure> for ReplicaResponse {
    fn from(failure: Failure) -> ReplicaResponse {
        match failure {
            Failure::NotReady => rejected(ReplicaRejection::NotReady),
            Failure::Throttled(reason) => ReplicaResponse {
                message: reason.message().to_owned(),
                ..rejected(ReplicaRejection::Throttled)
            },
        }
    }
}

fn rejected(why: ReplicaRejection) -> ReplicaResponse {
    ReplicaResponse {
        rejection: Some(why as i32),
        ..ReplicaResponse::default()
    }
}

/// Returns a partition's record if the node serves it under `epoch`.
fn record_at(cx: &Context, group: u64, epoch: u64) -> Option<Arc<GroupRecord>> {
    let record = cx.view.state.groups.get_shared(&group)?;
    let is_current = record.quorum_epoch() == epoch
        || active(Mutant::CopiesBeforeEpoch) && record.quorum_epoch() > epoch;
    let is_own = record.is_leaderless() && cx.owns(GroupId(record.root));
    let is_open = (cx.view.state.tables.get(&record.table)).is_some_and(|it| !it.is_closed());
    (cx.serves_partitions() && is_own && is_current && is_open).then(|| record.clone())
}

fn is_current(cx: &Context, group: &GroupRecord) -> bool {
    record_at(cx, group.id, group.quorum_epoch()).is_some()
}

fn holds(group: &GroupRecord, row: &Bytes) -> bool {
    group.start <= *row && *row < group.end
}

impl Replicas {
    pub fn on_request(&mut self, cx: &mut Context, from: NodeId, request: ReplicaRequest) {
        let is_repair = |scan: &ScanRows| scan.output() == ScanOutput::Unknown;
        let to = Requester {
            node: from,
            reactor: request.reply_reactor,
            call: request.call,
            lane: match &request.kind {
                Some(ReplicaCall::Scan(scan)) if is_repair(scan) => Lane::Bulk,
                _ => Lane::Small,
            },
        };
        let served = match (record_at(cx, request.group, request.epoch), request.kind) {
            _ if self.jobs.len() >= JOBS_MAX => Err(throttled(&cx.config, Throttle::NodeQueue)),
            (Some(group), Some(call)) if cx.serves_partitions_with(from) => {
                self.serve(cx, to, group, call)
            }
            _ => Err(Failure::NotReady),
        };
        if let Err(failure) = served {
            respond(cx, to, failure.into());
        }
    }

    fn serve(
        &mut self,
        cx: &mut Context,
        to: Requester,
        group: Arc<GroupRecord>,
        call: ReplicaCall,
    ) -> Result<(), Failure> {
        let is_about_hints = matches!(
            call,
            ReplicaCall::StoreHints(_) | ReplicaCall::ScanHints(_) | ReplicaCall::DeleteHints(_)
        );
        let is_local_only = matches!(
            call,
            ReplicaCall::Advance(_) | ReplicaCall::Sweep(_) | ReplicaCall::DeleteHints(_)
        );
        if is_local_only && to.node != cx.config.node {
            return Err(Failure::NotReady);
        }
        let journal = self.journals.get(&group.root);
        let replica = self.of(&group);
        if journal.is_some_and(|it| !it.is_ready()) || replica.is_none() && !is_about_hints {
            return Err(Failure::NotReady);
        }
        let horizon = replica.map_or(0, |replica| replica.state.horizon);
        let root = replica.map(|it| it.tree.root()).unwrap_or_default();
        let mut response = ReplicaResponse::default();
        let changes = match call {
            ReplicaCall::Count(_) => {
                (response.count, response.bytes) = (root.items, root.bytes);
                response.hashes.push(root.hash);
                respond(cx, to, response);
                return Ok(());
            }
            ReplicaCall::Hashes(node) => {
                response.hashes = replica.map_or_else(Vec::new, |it| it.tree.children(node.block));
                respond(cx, to, response);
                return Ok(());
            }
            ReplicaCall::Promise(_) => return self.promise(cx, to, &group, Watermarks::default()),
            ReplicaCall::Advance(marks) => return self.promise(cx, to, &group, marks),
            ReplicaCall::Get(_)
            | ReplicaCall::Scan(_)
            | ReplicaCall::ScanHints(_)
            | ReplicaCall::Sweep(_) => return self.query(cx, to, group, call, horizon),
            ReplicaCall::Issue(write) => vec![check_issue(cx, to, &group, write)?],
            ReplicaCall::Merge(_) | ReplicaCall::StoreHints(_)
                if cx.admission.engine_pressure.rejects_entries() =>
            {
                return Err(throttled(&cx.config, Throttle::EngineBacklog));
            }
            ReplicaCall::Merge(list) => {
                // Repairs and moves wait for space. The writes of clients are rejected where their
                // dots are issued.
                let is_repair = to.node == cx.config.node && group.replica_on(to.node).is_none();
                if cx.admission.state.reject_entries
                    || cx.admission.state.reject_writes && is_repair
                {
                    return Err(throttled(&cx.config, Throttle::LowDiskSpace));
                }
                decode_rows(&group, list.rows, false, RowChange::Merge)?
            }
            ReplicaCall::StoreHints(list) => {
                self.check_hint_space(cx)?;
                decode_rows(&group, list.rows, true, RowChange::StoreHint)?
            }
            ReplicaCall::DeleteHints(list) => {
                decode_rows(&group, list.rows, true, RowChange::DeleteHint)?
            }
        };
        let bytes = changes.iter().map(|(_, change)| memory_of(change)).sum();
        let memory = cx.config.admission.try_charge(MemoryKind::Writes, bytes);
        let memory = memory.ok_or_else(|| throttled(&cx.config, Throttle::WriteMemory))?;
        let job = self.add_job(to, group, response, memory);
        self.change_rows(cx, job, changes);
        Ok(())
    }

    /// Hints are never dropped, so a node that is leaving or has too many takes no more.
    fn check_hint_space(&self, cx: &Context) -> Result<(), Failure> {
        let limit = match self.volume_bytes {
            0 => HINT_BYTES_DEFAULT,
            bytes => bytes / HINT_VOLUME_DIVISOR,
        };
        let bytes: u64 = self.hints().map(|(_, bytes)| bytes).sum();
        let node = cx.view.node(cx.config.node);
        if node.is_none_or(|node| node.state() == NodeState::Draining) {
            return Err(Failure::NotReady);
        }
        if cx.admission.state.reject_writes || bytes >= limit / u64::from(cx.config.reactors) {
            Err(throttled(&cx.config, Throttle::LowDiskSpace))
        } else {
            Ok(())
        }
    }

    /// Raises a replica's watermarks to `marks`, and returns them once they are durable.
    fn promise(
        &mut self,
        cx: &mut Context,
        to: Requester,
        group: &GroupRecord,
        marks: Watermarks,
    ) -> Result<(), Failure> {
        let journal = self.journal_for(cx.now, group);
        let clock = journal.state.clock;
        let interval_ms = cx.config.tuning.leaderless.tombstone_ms / PROMISES_PER_RETENTION;
        // The wall clock may also be behind, in which case the clock follows the monotonic one.
        let is_old = |wall_ms: u64| HlcTimestamp(clock).wall_ms().abs_diff(wall_ms) >= interval_ms;
        if marks.clock > clock || wall_ms_for(cx, group).is_some_and(is_old) {
            journal.tick(cx, group, marks.clock);
        }
        let replica = journal.replicas.get_mut(&group.start);
        let replica = replica.ok_or(Failure::NotReady)?;
        let old = replica.state.clone();
        replica.state.pulled = old.pulled.max(marks.pulled);
        replica.state.horizon = old.horizon.max(marks.horizon);
        let state = replica.state.clone();
        let response = ReplicaResponse {
            hashes: vec![replica.tree.root().hash],
            watermarks: Some(Watermarks {
                clock: journal.state.clock,
                pulled: state.pulled,
                horizon: state.horizon,
            }),
            ..ReplicaResponse::default()
        };
        if state != old {
            journal.save(&state);
        }
        journal.respond_when_applied(cx, to, response, Charge::default());
        Ok(())
    }

    fn add_job(
        &mut self,
        to: Requester,
        group: Arc<GroupRecord>,
        response: ReplicaResponse,
        memory: Charge,
    ) -> u64 {
        self.last_job += 1;
        let job = Job {
            to,
            group,
            changes: 0,
            response,
            memory,
        };
        self.jobs.insert(self.last_job, job);
        self.last_job
    }

    fn read(&mut self, outbox: &mut Outbox, root: u64, operation: Operation, read: PendingRead) {
        outbox.next_read += 1;
        let id = outbox.next_read;
        self.reads.insert(id, read);
        outbox.push(Output::Read {
            id,
            group: GroupId(root),
            operation,
            raw: true,
        });
    }

    /// Starts a request that begins with a read of the engine.
    fn query(
        &mut self,
        cx: &mut Context,
        to: Requester,
        group: Arc<GroupRecord>,
        call: ReplicaCall,
        horizon: u64,
    ) -> Result<(), Failure> {
        let mut response = ReplicaResponse::default();
        let is_inside = |scan: &ScanRows| holds(&group, &scan.start) && scan.end <= group.end;
        let operation = match &call {
            ReplicaCall::Get(row) if holds(&group, row) => get(row.clone()),
            ReplicaCall::Scan(scan) | ReplicaCall::Sweep(scan)
                if is_inside(scan) && scan.start < scan.end =>
            {
                // The engine may lack rows that the tree already has.
                let mut cached = self
                    .journals
                    .get(&group.root)
                    .into_iter()
                    .flat_map(|it| it.rows.range::<Bytes, _>(&scan.start..&scan.end));
                response.next_expiry_s = cached.next().map(|_| 0);
                rows(scan, scan.start.clone(), scan.end.clone())
            }
            ReplicaCall::ScanHints(scan) if is_inside(scan) && scan.start < scan.end => {
                let (start, end) = (hint_key(&scan.start), hint_key(&scan.end));
                let journal = self.journals.get(&group.root);
                let cached =
                    journal.and_then(|it| it.rows.range(start.clone()..end.clone()).next());
                response.count = u64::from(cached.is_some());
                rows(scan, start, end)
            }
            _ => return Err(Failure::NotReady),
        };
        // Each scan may get a thread, and the runtime counts its result only once it is complete.
        let memory = match &operation {
            Operation::Rows(rows) => {
                let limit = cx.config.admission.limit_bytes(MemoryKind::Responses);
                if self.scan_memory.bytes() >= limit / cx.config.reactors as usize {
                    return Err(throttled(&cx.config, Throttle::ReadMemory));
                }
                self.scan_memory.charge(rows.max_bytes as usize)
            }
            _ => Charge::default(),
        };
        let root = group.root;
        let job = self.add_job(to, group, response, memory);
        let read = PendingRead::Query { job, call, horizon };
        self.read(&mut cx.outbox, root, operation, read);
        Ok(())
    }

    /// Executes a job's changes, each once its row is loaded.
    fn change_rows(&mut self, cx: &mut Context, id: u64, changes: Vec<(Bytes, RowChange)>) {
        let job = self
            .jobs
            .get_mut(&id)
            .expect("the caller has just added the job");
        // The extra count keeps the job until all its changes are queued.
        job.changes = changes.len() + 1;
        let group = job.group.clone();
        for (key, change) in changes {
            let journal = self.journal_for(cx.now, &group);
            match journal.rows.get_mut(&key) {
                Some(CachedRow::Loading(waiting)) => waiting.push((id, change)),
                Some(CachedRow::Loaded(..)) => self.execute(cx, id, &key, change),
                None => {
                    let row = CachedRow::Loading(vec![(id, change)]);
                    journal.rows.insert(key.clone(), row);
                    let (root, operation) = (group.root, get(key.clone()));
                    self.read(
                        &mut cx.outbox,
                        root,
                        operation,
                        PendingRead::Row { root, key },
                    );
                }
            }
        }
        self.end_change(cx, id);
    }

    fn execute(&mut self, cx: &mut Context, id: u64, key: &Bytes, change: RowChange) {
        let Some(job) = self.jobs.get_mut(&id) else {
            return;
        };
        let journal = self.journals.get_mut(&job.group.root);
        let changed = match journal.filter(|_| is_current(cx, &job.group)) {
            Some(journal) => journal.change_row(cx, &job.group, key, change, &mut job.response),
            None => Err(ReplicaRejection::NotReady),
        };
        if let Err(why) = changed {
            job.response.rejection = Some(why as i32);
        }
        self.busy.insert(job.group.root);
        self.end_change(cx, id);
    }

    /// Responds to a job once its last change has been executed and is in the engine.
    fn end_change(&mut self, cx: &mut Context, id: u64) {
        let is_last = self.jobs.get_mut(&id).is_some_and(|job| {
            job.changes -= 1;
            job.changes == 0
        });
        let Some(job) = is_last.then(|| self.jobs.remove(&id)).flatten() else {
            return;
        };
        let is_early = active(Mutant::SendsDotBeforeSync) && !job.response.rows.is_empty();
        match self.journals.get_mut(&job.group.root).filter(|_| !is_early) {
            Some(journal) => journal.respond_when_applied(cx, job.to, job.response, job.memory),
            None => respond(cx, job.to, job.response),
        }
    }

    pub fn is_read(&self, id: u64) -> bool {
        self.reads.contains_key(&id)
    }

    pub fn on_read(&mut self, cx: &mut Context, id: u64, result: ReadResult) {
        match self.reads.remove(&id) {
            Some(PendingRead::Row { root, key }) => self.on_row(cx, root, &key, result),
            Some(PendingRead::Query { job, call, horizon }) => {
                self.on_query(cx, job, call, horizon, result);
            }
            None => {}
        }
    }

    fn on_row(&mut self, cx: &mut Context, root: u64, key: &Bytes, result: ReadResult) {
        let loaded = match result {
            ReadResult::Record(None) => Some(None),
            ReadResult::Record(Some(record)) => decode_stored(cx, GroupId(root), &record).map(Some),
            _ => None,
        };
        let Some(journal) = self.journals.get_mut(&root) else {
            return;
        };
        // Without the row in the cache, its changes are rejected.
        let waiting = match loaded {
            Some(set) => journal.rows.insert(key.clone(), CachedRow::Loaded(set, 0)),
            None => journal.rows.remove(key),
        };
        if let Some(CachedRow::Loading(waiting)) = waiting {
            for (job, change) in waiting {
                self.execute(cx, job, key, change);
            }
        }
        if let Some(journal) = self.journals.get_mut(&root) {
            journal.evict_row(key);
        }
    }

    fn on_query(
        &mut self,
        cx: &mut Context,
        id: u64,
        call: ReplicaCall,
        horizon: u64,
        result: ReadResult,
    ) {
        let Some(mut job) = self.jobs.remove(&id) else {
            return;
        };
        let found = match result {
            ReadResult::Record(record) => Some((record, RowsResponse::default())),
            ReadResult::Response(Response::Rows(page)) => Some((None, page)),
            _ => None,
        };
        let found = found.filter(|_| is_current(cx, &job.group));
        let decoded = found.and_then(|(record, page)| {
            let get = match &call {
                ReplicaCall::Get(row) => record.map(|value| (row.clone(), value)),
                _ => None,
            };
            let rows = page.rows.into_iter().map(|row| (row.key, row.value));
            let rows = get.into_iter().chain(rows);
            let sets =
                rows.map(|(key, value)| Some((key, decode_stored(cx, job.group.group(), &value)?)));
            Some((sets.collect::<Option<Vec<_>>>()?, page.last))
        });
        let Some((mut sets, last)) = decoded else {
            return respond(cx, job.to, Failure::NotReady.into());
        };
        let row = |key, set: SiblingSet| Row {
            key,
            value: set.to_record(),
        };
        job.response.last = last;
        match call {
            ReplicaCall::Get(key) => {
                let set = with_horizon(sets.pop().map(|(_, set)| set), horizon);
                job.response.rows.push(row(key, set));
            }
            ReplicaCall::Scan(scan) => add_scanned(&mut job.response, &scan, sets, horizon),
            ReplicaCall::ScanHints(_) => {
                let hints = sets.into_iter();
                job.response.rows = hints
                    .map(|(key, set)| row(row_of_hint(&key), set))
                    .collect();
                job.response.last = job.response.last.as_deref().map(row_of_hint);
            }
            _ => {
                let rules = SweepRules::new(cx, &job.group, horizon, expires_items(cx, &job.group));
                let mut changes = Vec::new();
                for (key, set) in sets {
                    let times = set
                        .siblings
                        .iter()
                        .flat_map(|it| rules.expiry_s(it))
                        .flatten();
                    job.response.next_expiry_s = times.chain(job.response.next_expiry_s).min();
                    match rules.applies_to(&set) {
                        Ok(is_due) => changes.extend(is_due.then_some((key, RowChange::Sweep))),
                        Err(error) => {
                            cx.report_damage(job.group.group(), &error);
                            return respond(cx, job.to, Failure::NotReady.into());
                        }
                    }
                }
                job.response.count = changes.len() as u64;
                self.jobs.insert(id, job);
                return self.change_rows(cx, id, changes);
            }
        }
        respond(cx, job.to, job.response);
    }
}

fn throttled(config: &Config, reason: Throttle) -> Failure {
    Failure::Throttled(config.admission.reject(reason))
}

fn get(row: Bytes) -> Operation {
    Operation::Get(Get {
        row,
        ..Get::default()
    })
}

fn rows(scan: &ScanRows, start: Bytes, end: Bytes) -> Operation {
    Operation::Rows(Rows {
        start,
        end,
        reverse: scan.reverse,
        max_rows: scan.max_rows,
        is_page: scan.is_page,
        max_bytes: scan.max_bytes.clamp(1, SCAN_BYTES_MAX),
        ..Rows::default()
    })
}

/// A change holds its data in the request, the cache, the batch and the log.
fn memory_of(change: &RowChange) -> usize {
    let bytes = match change {
        RowChange::Issue(write, ..) => write.encoded_len(),
        RowChange::Merge(set) | RowChange::StoreHint(set) | RowChange::DeleteHint(set) => {
            set.encoded_len()
        }
        RowChange::Sweep => 0,
    };
    CHANGE_BYTES + 3 * bytes
}

fn check_issue(
    cx: &Context,
    to: Requester,
    group: &GroupRecord,
    write: IssueDot,
) -> Result<(Bytes, RowChange), Failure> {
    let space = cx.admission.state;
    if space.reject_writes && (space.reject_entries || write.item.is_some()) {
        return Err(throttled(&cx.config, Throttle::LowDiskSpace));
    }
    let nodes = group.members.iter().map(|member| NodeId(member.node));
    if cx.pressure_on(nodes).throttles(cx.now) {
        return Err(throttled(&cx.config, Throttle::EngineBacklog));
    }
    // The dot of a replica that is still being filled would cover versions that it has not seen.
    let is_member = group.replica_on(cx.config.node).is_some();
    let context = CausalContext::decode(write.context.clone()).ok();
    let context = context.filter(|_| is_member && holds(group, &write.row));
    let context = context.ok_or(Failure::NotReady)?;
    let row = write.row.clone();
    Ok((row, RowChange::Issue(write, context, to.call.operation)))
}

/// Decodes the rows of a request, and returns the change of each row or of its hint.
fn decode_rows(
    group: &GroupRecord,
    rows: Vec<Row>,
    is_hint: bool,
    change: fn(SiblingSet) -> RowChange,
) -> Result<Vec<(Bytes, RowChange)>, Failure> {
    let decode = |Row { key, value }| {
        let set = SiblingSet::from_record(&value).filter(|_| holds(group, &key));
        let key = if is_hint { hint_key(&key) } else { key };
        Ok((key, change(set.ok_or(Failure::NotReady)?)))
    };
    rows.into_iter().map(decode).collect()
}

/// Decodes a row of the engine, or marks the node as damaged.
fn decode_stored(cx: &Context, group: GroupId, record: &Bytes) -> Option<SiblingSet> {
    let set = SiblingSet::from_record(record);
    if set.is_none() {
        let error = Undecodable::new("a row of a leaderless table", "its siblings are invalid");
        cx.report_damage(group, &error);
    }
    set
}

fn add_scanned(
    response: &mut ReplicaResponse,
    scan: &ScanRows,
    mut sets: Vec<(Bytes, SiblingSet)>,
    horizon: u64,
) {
    let hashes = sets.iter().map(|(key, set)| set.hash(key));
    match scan.output() {
        ScanOutput::Hashes => return response.hashes.extend(hashes),
        ScanOutput::Digest => return response.hashes.push(hashes.fold(0, |a, b| a ^ b)),
        ScanOutput::Unknown => {
            let known: BTreeSet<u64> = scan.known.iter().copied().collect();
            sets.retain(|(key, set)| !known.contains(&set.hash(key)));
        }
        ScanOutput::Rows if active(Mutant::FiltersBeforeMerge) => {
            sets.retain(|(_, set)| !set.has_only_tombstones());
        }
        ScanOutput::Rows => {}
    }
    let row = |(key, set)| Row {
        key,
        value: with_horizon(Some(set), horizon).to_record(),
    };
    response.rows = sets.into_iter().map(row).collect();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leaderless::siblings::Sibling;
    use crate::meta::fixtures::single_node_cluster;
    use crate::meta::records::{Member, Table, TtlSettings};
    use crate::reactor::fixtures::{config, is_damaged};
    use crate::stored::fixtures::{GARBAGE, item_row};
    use crate::time::Now;
    use crate::wire::PeerMessage;

    /// Sweeps a partition that holds one record. Returns whether the request was rejected, and
    /// whether the node is damaged.
    fn sweep(value: Bytes) -> (bool, bool) {
        let member = Member {
            node: 1,
            ..Default::default()
        };
        let group = GroupRecord {
            id: 7,
            root: 7,
            table: 1,
            members: vec![member],
            ..Default::default()
        };
        let ttl = TtlSettings {
            enabled: true,
            ..Default::default()
        };
        let table = Table {
            id: 1,
            ttl: Some(ttl),
            ..Default::default()
        };
        let (cx, mut state) = (
            &mut Context::new(config(), Now::default()),
            single_node_cluster(),
        );
        state.tables.insert(1, table);
        state.groups.insert(7, group.clone());
        (cx.view, cx.registration.is_complete) = (Arc::new(cx.view.next(state, None)), true);
        let to = Requester {
            node: NodeId(1),
            reactor: 0,
            call: Default::default(),
            lane: Lane::Small,
        };
        let mut replicas = Replicas::default();
        let job = replicas.add_job(to, group.into(), Default::default(), Charge::default());
        let page = RowsResponse {
            rows: vec![Row {
                value,
                ..item_row()
            }],
            ..Default::default()
        };
        let (call, read) = (ReplicaCall::Sweep(Default::default()), Response::Rows(page));
        replicas.on_query(cx, job, call, 0, ReadResult::Response(read));
        let Some(PeerMessage::ReplicaResponse(response)) = cx.outbox.local.pop_front() else {
            panic!("the request has no response");
        };
        (response.rejection.is_some(), is_damaged(cx))
    }

    #[test]
    fn undecodable_row_or_sibling_fails_the_request_and_damages_the_node() {
        let row_with = |item| {
            let mut sibling = Sibling {
                item: Some(item),
                ..Default::default()
            };
            sibling.dot.clock = 1;
            let mut set = SiblingSet::default();
            set.write(&Default::default(), sibling);
            assert!(SiblingSet::from_record(&set.to_record()).is_some());
            set.to_record()
        };
        let item = kv_model::encoding::item::encode(&Default::default());
        assert_eq!(sweep(row_with(item)), (false, false));
        assert_eq!(sweep(row_with(GARBAGE)), (true, true));
        assert_eq!(sweep(GARBAGE), (true, true));
    }
}
