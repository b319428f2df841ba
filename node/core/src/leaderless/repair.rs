//! One round of anti-entropy for one local replica. The same round fills a new replica.
//!
//! ```text
//!   [Hints] ─► for each member: Promise ─► Blocks ─► Leaves ─► Own ─► [Digest] ─► Fetch ─► Merge
//!           ─► Advance ─► Sweep
//! ```
//! A round has one request in flight. It pulls the rows that differ, and sends none. It reaches the
//! local replica through the same requests as the other members. Each page waits for the background
//! scheduler. The other requests read no rows, and do not count as background work.
//!
//! Invariant: `pulled` advances only after complete pulls from all members under one epoch, and
//! only to the earliest clock that they had promised before. The replica then has every dot up to
//! that clock. The horizon is the earliest `pulled` of all members.
//!
//! Invariant: no member's horizon is later than another member's durable `pulled`. A new replica
//! keeps this true by adopting both from its sources. A member that finds it false has lost data.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message as _;

use super::gateway::Shared;
use super::peers::{call, event, nodes_of};
use super::replica::{FANOUT, LocalReplica, expires_items};
use crate::admission::background::Work;
use crate::changefeed::ttl::pass_pause_us;
use crate::context::Context;
use crate::context::config::Config;
use crate::context::io::{Fatal, Output};
use crate::events::{Kind, Reason};
use crate::ids::{NodeId, RequestId};
use crate::meta::leaderless::{leaf_of, leaf_start};
use crate::meta::records::{GroupRecord, TtlSettings};
use crate::mutants::{Mutant, active};
use crate::scheduler::plan::needs_repair;
use crate::store::key_after;
use crate::wire::quorum::{
    CallId, ReplicaCall, ReplicaResponse, RowList, ScanOutput, ScanRows, TreeNode, Watermarks,
};

/// The timeout of a request, in µs. It doubles with each attempt.
const TIMEOUT_US: u64 = 500_000;
/// The pause after a rejection, in µs.
const BACK_OFF_US: u64 = 100_000;
const ATTEMPTS_MAX: u32 = 4;
/// The maximum number of rows in a page.
const PAGE_ROWS: u32 = 512;
/// If more leaves of a block differ, the small gaps between them are compared in the same pass.
const SEPARATE_LEAVES_MAX: usize = 16;
/// The hashes of large leaves are compared up to this often before their rows are, because a write
/// in flight also makes a leaf differ.
const SAMPLES_MAX: u32 = 3;
/// The least time between two such comparisons, in µs.
const SAMPLE_INTERVAL_US: u64 = 50_000;
/// The longest pause of a move for its bandwidth limit, in µs.
const PAUSE_MAX_US: u64 = 5_000_000;
/// Shorter pauses are added up, because they end only at a tick.
const PAUSE_MIN_US: u64 = 100_000;
/// Tombstones are looked for this often per period of their retention.
const SWEEPS_PER_RETENTION: u64 = 5;

/// A repair is reported as stalled after this many incomplete rounds in a row. One is normal while
/// the nodes learn of a change.
const STALLED_ROUNDS: u32 = 2;

/// The request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Asks a node whether it has hints for the partition.
    Hints,
    Promise,
    Blocks,
    Leaves(u32),
    /// Reads the hashes of the next page of local rows.
    Own,
    /// Asks whether that page differs. It is used in leaves that have more than one page.
    Digest,
    Fetch,
    Merge,
    Advance,
    Sweep,
}

impl Stage {
    fn begins_page(self) -> bool {
        matches!(self, Stage::Own | Stage::Sweep)
    }

    fn is_part_of_page(self) -> bool {
        self.begins_page() || matches!(self, Stage::Digest | Stage::Fetch | Stage::Merge)
    }
}

/// What a partition's rounds pass on to each other.
#[derive(Clone, Debug, Default)]
pub struct Memory {
    /// The epoch under which no node was found to have hints.
    hintless_epoch: u64,
    /// The row at which the sweep continues.
    sweep_from: Option<Bytes>,
    /// When the last sweep reached the end of the partition, in monotonic µs.
    swept_at_us: Option<u64>,
    /// The number of rounds in a row in which a source has failed.
    failed_rounds: u32,
    /// The running or the last sweep for expired items.
    expiry: Option<ExpirySweep>,
}

/// A sweep of all rows. It is repeated only if they have changed, or if an item can have expired.
#[derive(Clone, Debug)]
struct ExpirySweep {
    /// The table's settings and the hash of the replica's tree at its beginning.
    covers: (TtlSettings, u64),
    /// The earliest expiry that it has seen, in seconds since the Unix epoch.
    earliest_s: u64,
    /// The pages that had nothing to delete. The first sweep counts none.
    sparse_pages: Option<u64>,
    /// When it ended, in monotonic µs.
    ended_us: Option<u64>,
}

#[derive(Debug)]
pub struct Round {
    id: RequestId,
    pub group: Arc<GroupRecord>,
    pub memory: Memory,
    /// Whether every pull so far has succeeded.
    pub is_complete: bool,
    pub is_done: bool,
    /// The last source from which a pull has failed.
    failed_source: Option<NodeId>,
    /// Whether the round may advance `pulled` and the horizon.
    advances: bool,
    stage: Stage,
    request: (NodeId, ReplicaCall),
    step: u32,
    attempts: u32,
    /// When the request is sent again, or for the first time after a pause, in monotonic µs.
    until_us: u64,
    /// The start of the work since the last pause, and the size of the rows that it has fetched.
    fetched: (u64, u64),
    hint_nodes: Vec<NodeId>,
    /// The members that are left. The last one is the current source.
    sources: Vec<NodeId>,
    promises: Vec<Watermarks>,
    blocks: Vec<u32>,
    /// By block, the leaves that have differed in each of the `samples` comparisons so far.
    suspects: BTreeMap<u32, Vec<u32>>,
    samples: u32,
    /// The ranges of rows that may differ. `page_end` is within the first.
    spans: VecDeque<Range<Bytes>>,
    page_end: Bytes,
    known: Vec<u64>,
    sweep_until_us: u64,
}

/// The arguments of every step of a round.
pub struct Env<'a> {
    pub cx: &'a mut Context,
    pub shared: &'a mut Shared,
    pub replica: &'a LocalReplica,
}

impl Round {
    pub fn start(env: &mut Env, group: Arc<GroupRecord>, memory: Memory) -> Round {
        let (id, me) = (env.cx.request_id(), env.cx.config.node);
        let state = &env.cx.view.state;
        let table = state.tables.get(&group.table);
        let advances = group.target.is_empty() && table.is_some_and(|it| !it.is_loading());
        // A member that has left may have issued dots that only hints hold.
        let checks_hints = advances
            && group.member_version > 1
            && memory.hintless_epoch != group.quorum_epoch()
            && { state.leaderless(group.table) }.is_some_and(|it| it.may_have_hints)
            && !active(Mutant::HorizonPassesHints);
        let nodes = state.nodes.values();
        let nodes = nodes.filter(|node| checks_hints && node.incarnation > 0 && !node.is_lost());
        let mut sources: Vec<NodeId> = nodes_of(&group.members).collect();
        if group.replica_on(me).is_none() {
            // A copy of the leaving replica takes its place in every quorum. If that replica is
            // lost, only all the others together have what it had.
            // They also stand in for one that is overdue, unless it may hold the only copies.
            // A node that has never registered has no rows, and is never reported down.
            let table = state.leaderless(group.table);
            sources.retain(|id| {
                let is_dispensable = |node| {
                    table.is_some_and(|it| !it.may_have_only_copies_on(node))
                        && group.target_replica_on(*id).is_none()
                };
                let node = env.cx.view.node(*id).filter(|node| node.incarnation > 0);
                node.is_some_and(|node| !(node.is_lost() || node.overdue && is_dispensable(node)))
            });
            if let Some(leaving) = sources
                .iter()
                .find(|it| group.target_replica_on(**it).is_none())
            {
                sources = vec![*leaving];
            }
        }
        let mut sources = env.shared.liveness.order(env.cx, sources, id.number);
        sources.reverse();
        let mut round = Round {
            id,
            is_complete: !sources.is_empty(),
            is_done: false,
            failed_source: None,
            advances,
            stage: Stage::Hints,
            request: (me, ReplicaCall::Promise(true)),
            step: 0,
            attempts: 0,
            until_us: 0,
            fetched: (env.cx.now.mono_us, 0),
            hint_nodes: nodes.map(|node| NodeId(node.id)).collect(),
            sources,
            promises: Vec::new(),
            blocks: Vec::new(),
            suspects: BTreeMap::new(),
            samples: 0,
            spans: VecDeque::new(),
            page_end: Bytes::new(),
            known: Vec::new(),
            sweep_until_us: 0,
            group,
            memory,
        };
        round.next_hint_node(env);
        round
    }

    pub fn id(&self) -> RequestId {
        self.id
    }

    /// Whether the local replica is being filled, and is not a member yet.
    pub fn is_filling(&self, config: &Config) -> bool {
        self.group.replica_on(config.node).is_none()
    }

    fn source(&self, env: &Env) -> NodeId {
        self.sources.last().copied().unwrap_or(env.cx.config.node)
    }

    fn prepare(&mut self, stage: Stage, to: NodeId, request: ReplicaCall) {
        (self.stage, self.request) = (stage, (to, request));
        (self.step, self.attempts) = (self.step + 1, 0);
    }

    fn ask(&mut self, env: &mut Env, stage: Stage, to: NodeId, request: ReplicaCall) {
        self.prepare(stage, to, request);
        self.until_us = env.cx.now.mono_us;
        let pause_us = self.bandwidth_pause_us(env.cx);
        if stage == Stage::Own && pause_us >= PAUSE_MIN_US {
            self.until_us += pause_us.min(PAUSE_MAX_US);
            self.fetched = (self.until_us, 0);
        }
        self.tick(env);
    }

    /// The pause that keeps a move within its part of the bandwidth, in µs.
    fn bandwidth_pause_us(&self, cx: &Context) -> u64 {
        let (since_us, bytes) = self.fetched;
        let settings = cx.view.state.cluster.settings.as_ref();
        let limited =
            settings.filter(|it| it.move_bytes_per_second > 0 && self.is_filling(&cx.config));
        let sending_us = limited.map_or(0, |it| {
            bytes * 1_000_000 * u64::from(it.moves_per_node.max(2)) / it.move_bytes_per_second
        });
        sending_us.saturating_sub(cx.now.mono_us.saturating_sub(since_us))
    }

    /// Whether a page is in flight. Retries do not count, because a node that is down would use up
    /// the time of all other rounds.
    pub fn has_page_in_flight(&self) -> bool {
        self.stage.is_part_of_page() && self.attempts == 1 && !self.is_done
    }

    fn send(&mut self, env: &mut Env) {
        let (to, request) = self.request.clone();
        if self.attempts == ATTEMPTS_MAX || env.shared.liveness.is_down(env.cx, to) {
            return self.on_failure(env);
        }
        self.until_us = env.cx.now.mono_us + (TIMEOUT_US << self.attempts);
        self.attempts += 1;
        if to != env.cx.config.node {
            env.shared.counts.repair_bytes += request.encoded_len() as u64;
        }
        let id = CallId {
            operation: self.id,
            step: self.step,
        };
        call(env.cx, to, &self.group, id, request);
    }

    /// Sends the request if its pause or its timeout is over.
    pub fn tick(&mut self, env: &mut Env) {
        let now_us = env.cx.now.mono_us;
        if now_us < self.until_us {
            return;
        }
        let is_new_page = self.stage.begins_page() && self.attempts == 0;
        if !is_new_page || may_begin_page(env.cx, Work::Repair, &self.group) {
            self.send(env);
        } else if self.bandwidth_pause_us(env.cx) == 0 {
            // A move must not make up for this wait by exceeding its bandwidth later.
            self.fetched = (now_us, 0);
        }
    }

    fn on_failure(&mut self, env: &mut Env) {
        self.fetched = (env.cx.now.mono_us, 0);
        match self.stage {
            Stage::Hints => {
                self.advances = false;
                self.next_source(env);
            }
            Stage::Advance => (self.is_complete, self.is_done) = (false, true),
            Stage::Sweep => self.is_done = true,
            _ => {
                self.is_complete = false;
                self.failed_source = self.sources.pop();
                self.next_source(env);
            }
        }
    }

    pub fn on_response(&mut self, env: &mut Env, from: NodeId, response: ReplicaResponse) {
        if response.call.step != self.step || from != self.request.0 || self.is_done {
            return;
        }
        if response.rejection.is_some() {
            self.until_us = self.until_us.min(env.cx.now.mono_us + BACK_OFF_US);
            return;
        }
        if from != env.cx.config.node {
            env.shared.counts.repair_bytes += response.encoded_len() as u64;
        }
        match self.stage {
            Stage::Hints if response.rows.is_empty() && response.count == 0 => {
                self.next_hint_node(env);
            }
            Stage::Hints => self.on_failure(env),
            Stage::Promise => self.on_promise(env, &response),
            Stage::Blocks => {
                self.blocks = differing(env.replica, None, &response.hashes);
                self.samples = 1;
                self.next_page(env);
            }
            Stage::Leaves(block) => {
                self.on_leaves(env, block, &response.hashes);
                self.next_page(env);
            }
            Stage::Own => self.on_own_page(env, response),
            Stage::Digest => {
                let digest = self.known.iter().fold(0, |a, b| a ^ b);
                if response.last.is_none() && response.hashes == [digest] {
                    self.end_page(env, None)
                } else {
                    self.fetch(env)
                }
            }
            Stage::Fetch if response.rows.is_empty() => self.end_page(env, response.last),
            Stage::Fetch => {
                self.fetched.1 += response.encoded_len() as u64;
                self.page_end = response
                    .last
                    .as_deref()
                    .map_or(self.page_end.clone(), key_after);
                let (me, rows) = (env.cx.config.node, response.rows);
                self.ask(env, Stage::Merge, me, ReplicaCall::Merge(RowList { rows }));
            }
            Stage::Merge => {
                if !self.is_filling(&env.cx.config) {
                    env.shared.counts.repaired_rows += response.count;
                }
                self.end_page(env, None);
            }
            Stage::Advance => self.begin_sweep(env),
            Stage::Sweep => {
                let next = response
                    .last
                    .as_deref()
                    .map_or(self.page_end.clone(), key_after);
                self.memory.sweep_from = Some(next);
                if let Some(sweep) = self
                    .memory
                    .expiry
                    .as_mut()
                    .filter(|it| it.ended_us.is_none())
                {
                    sweep.earliest_s = sweep
                        .earliest_s
                        .min(response.next_expiry_s.unwrap_or(u64::MAX));
                    sweep.sparse_pages = sweep
                        .sparse_pages
                        .map(|it| it + u64::from(response.count == 0));
                }
                self.sweep(env);
            }
        }
    }

    fn next_hint_node(&mut self, env: &mut Env) {
        let Some(node) = self.hint_nodes.pop() else {
            if self.advances {
                self.memory.hintless_epoch = self.group.quorum_epoch();
            }
            return self.next_source(env);
        };
        let scan = ScanRows {
            max_rows: 1,
            ..scan(
                &env.cx.config,
                self.group.start.clone(),
                self.group.end.clone(),
            )
        };
        self.ask(env, Stage::Hints, node, ReplicaCall::ScanHints(scan));
    }

    fn next_source(&mut self, env: &mut Env) {
        self.blocks.clear();
        self.suspects.clear();
        self.spans.clear();
        match self.sources.last() {
            Some(node) => self.ask(env, Stage::Promise, *node, ReplicaCall::Promise(true)),
            None => self.advance(env),
        }
    }

    fn on_promise(&mut self, env: &mut Env, response: &ReplicaResponse) {
        let (source, marks) = (self.source(env), response.watermarks.unwrap_or_default());
        // The source may have purged tombstones that this replica lacks, so no pull can repair it.
        if marks.horizon > env.replica.state.pulled && !self.is_filling(&env.cx.config) {
            let why = format!(
                "its replica of leaderless partition {} lacks writes that it had confirmed to \
                 node {source}",
                self.group.id
            );
            let fatal = Fatal::DiskRolledBack(why);
            env.cx.outbox.push(Output::Fatal(fatal));
            (self.is_complete, self.is_done) = (false, true);
            return;
        }
        self.promises.push(marks);
        self.fetched = (env.cx.now.mono_us, 0);
        if source == env.cx.config.node || response.hashes == [env.replica.tree.root().hash] {
            return self.next_page(env);
        }
        let root = ReplicaCall::Hashes(TreeNode { block: None });
        self.ask(env, Stage::Blocks, source, root);
    }

    /// A leaf that is equal once after the promise has every dot up to that promise.
    fn on_leaves(&mut self, env: &Env, block: u32, hashes: &[u64]) {
        let children = differing(env.replica, Some(block), hashes).into_iter();
        let mut leaves: Vec<u32> = children.map(|child| block * FANOUT + child).collect();
        if let Some(before) = self.suspects.remove(&block) {
            leaves.retain(|leaf| before.contains(leaf));
        }
        if !leaves.is_empty() {
            self.suspects.insert(block, leaves);
        }
    }

    /// Compares the suspected leaves again if that is cheaper than reading them, or reads them.
    fn end_sample(&mut self, env: &mut Env) {
        let leaves = self.suspects.values().flatten();
        let sizes = leaves.map(|leaf| env.replica.tree.stored_bytes(*leaf..leaf + 1));
        let is_large = sizes.sum::<u64>() > env.cx.config.tuning.leaderless.page_bytes;
        if is_large && self.samples < SAMPLES_MAX {
            self.samples += 1;
            self.blocks = self.suspects.keys().copied().collect();
        }
        if let Some(block) = self.blocks.pop() {
            let leaves = ReplicaCall::Hashes(TreeNode { block: Some(block) });
            self.prepare(Stage::Leaves(block), self.source(env), leaves);
            self.until_us = env.cx.now.mono_us + SAMPLE_INTERVAL_US;
            self.fetched = (self.until_us, 0);
            return;
        }
        for leaves in std::mem::take(&mut self.suspects).into_values() {
            self.add_spans(env, &leaves);
        }
        self.next_page(env);
    }

    /// Adds the rows of some leaves of one block to those that are compared.
    fn add_spans(&mut self, env: &Env, leaves: &[u32]) {
        let page_bytes = env.cx.config.tuning.leaderless.page_bytes;
        let bridges = |gap: Range<u32>| {
            leaves.len() > SEPARATE_LEAVES_MAX && env.replica.tree.stored_bytes(gap) <= page_bytes
        };
        let mut runs: Vec<Range<u32>> = Vec::new();
        for &leaf in leaves {
            match runs.last_mut() {
                Some(run) if run.end == leaf || bridges(run.end..leaf) => run.end = leaf + 1,
                _ => runs.push(leaf..leaf + 1),
            }
        }
        let spans = runs.into_iter().map(|run| rows_of(&self.group, run));
        self.spans.extend(spans.filter(|it| it.start < it.end));
    }

    /// Continues with the next page, block or source.
    fn next_page(&mut self, env: &mut Env) {
        if let Some(span) = self.spans.front() {
            let own = ScanRows {
                output: ScanOutput::Hashes as i32,
                ..scan(&env.cx.config, span.start.clone(), span.end.clone())
            };
            let me = env.cx.config.node;
            self.ask(env, Stage::Own, me, ReplicaCall::Scan(own));
        } else if let Some(block) = self.blocks.pop() {
            let leaves = ReplicaCall::Hashes(TreeNode { block: Some(block) });
            self.ask(env, Stage::Leaves(block), self.source(env), leaves);
        } else if !self.suspects.is_empty() {
            self.end_sample(env);
        } else {
            self.sources.pop();
            self.next_source(env);
        }
    }

    fn on_own_page(&mut self, env: &mut Env, response: ReplicaResponse) {
        let Some(span) = self.spans.front().cloned() else {
            return self.next_page(env);
        };
        self.page_end = response.last.as_deref().map_or(span.end, key_after);
        self.known = response.hashes;
        if response.last.is_none() {
            return self.fetch(env);
        }
        let mut digest = scan(&env.cx.config, span.start, self.page_end.clone());
        // An equal page must not end at a limit.
        (digest.max_rows, digest.max_bytes) = (2 * digest.max_rows, 2 * digest.max_bytes);
        digest.set_output(ScanOutput::Digest);
        self.ask(
            env,
            Stage::Digest,
            self.source(env),
            ReplicaCall::Scan(digest),
        );
    }

    fn fetch(&mut self, env: &mut Env) {
        let start = self.spans.front().map(|span| span.start.clone());
        let mut unknown = scan(
            &env.cx.config,
            start.unwrap_or_default(),
            self.page_end.clone(),
        );
        unknown.max_rows *= 2;
        unknown.known = std::mem::take(&mut self.known);
        unknown.set_output(ScanOutput::Unknown);
        self.ask(
            env,
            Stage::Fetch,
            self.source(env),
            ReplicaCall::Scan(unknown),
        );
    }

    /// Moves past the current page, or only past `last` if the source's scan has ended there.
    fn end_page(&mut self, env: &mut Env, last: Option<Bytes>) {
        if let Some(span) = self.spans.front_mut() {
            span.start = last.as_deref().map_or(self.page_end.clone(), key_after);
            if span.start >= span.end {
                self.spans.pop_front();
            }
        }
        self.next_page(env);
    }

    /// Emits an event if the pulls have begun to fail, or have succeeded again.
    fn report_pulls(&mut self, cx: &mut Context) {
        let before = self.memory.failed_rounds;
        self.memory.failed_rounds = self.failed_source.map_or(0, |_| before.saturating_add(1));
        let (kind, reason, node) = match self.failed_source {
            Some(node) if self.memory.failed_rounds == STALLED_ROUNDS => {
                (Kind::RepairStalled, Reason::Unreachable, node)
            }
            None if before >= STALLED_ROUNDS => {
                (Kind::RepairResumed, Reason::Reachable, cx.config.node)
            }
            _ => return,
        };
        let event = event(&cx.view, kind, reason, &self.group, node);
        cx.emit(event);
    }

    fn advance(&mut self, env: &mut Env) {
        self.report_pulls(env.cx);
        let all = |mark: fn(&Watermarks) -> u64| self.promises.iter().map(mark);
        let marks = if self.is_filling(&env.cx.config) {
            // The new replica has all that its sources had, and takes over their guarantees.
            Some(Watermarks {
                clock: all(|it| it.clock).max().unwrap_or(0),
                pulled: all(|it| it.pulled).max().unwrap_or(0),
                horizon: all(|it| it.horizon).max().unwrap_or(0),
            })
        } else {
            self.advances.then(|| Watermarks {
                clock: 0,
                pulled: all(|it| it.clock).min().unwrap_or(0),
                horizon: all(|it| it.pulled).min().unwrap_or(0),
            })
        };
        let me = env.cx.config.node;
        match marks.filter(|_| self.is_complete) {
            Some(marks) => self.ask(env, Stage::Advance, me, ReplicaCall::Advance(marks)),
            None => self.begin_sweep(env),
        }
    }

    /// A sweep takes at most half of the interval, so that a long one does not delay repairs.
    fn begin_sweep(&mut self, env: &mut Env) {
        let (now_us, tuning) = (env.cx.now.mono_us, env.cx.config.tuning.leaderless);
        self.sweep_until_us = now_us + tuning.repair_interval_us / 2;
        self.sweep(env);
    }

    /// Returns whether a sweep for expired items is running, and begins one if it is due.
    fn sweeps_for_expiry(&mut self, env: &Env) -> bool {
        let (cx, memory) = (&*env.cx, &mut self.memory);
        let table = cx.view.state.tables.get(&self.group.table);
        let ttl = table.and_then(|table| table.ttl.clone());
        let Some(ttl) = ttl.filter(|_| expires_items(cx, &self.group)) else {
            memory.expiry = None;
            return false;
        };
        let covers = (ttl, env.replica.tree.root().hash);
        if let Some(last) = &memory.expiry {
            let Some(ended_us) = last.ended_us else {
                return true;
            };
            let pause_us = pass_pause_us(cx, last.sparse_pages.unwrap_or(0));
            let is_current = last.covers == covers && last.earliest_s >= cx.trusted_ms() / 1000;
            if is_current || cx.now.mono_us < ended_us + pause_us {
                return false;
            }
        }
        memory.sweep_from = None;
        memory.expiry = Some(ExpirySweep {
            covers,
            earliest_s: u64::MAX,
            sparse_pages: memory.expiry.as_ref().map(|_| 0),
            ended_us: None,
        });
        true
    }

    fn sweep(&mut self, env: &mut Env) {
        let (now_us, expires) = (env.cx.now.mono_us, self.sweeps_for_expiry(env));
        let (group, tuning) = (&self.group, env.cx.config.tuning);
        let interval_us = tuning.leaderless.tombstone_ms * 1000 / SWEEPS_PER_RETENTION;
        let is_due = { self.memory.swept_at_us }.is_none_or(|at_us| now_us >= at_us + interval_us);
        if !(is_due || expires) || self.is_filling(&env.cx.config) || now_us >= self.sweep_until_us
        {
            self.is_done = true;
            return;
        }
        let from = { self.memory.sweep_from.take() }.unwrap_or_else(|| group.start.clone());
        let span = if expires {
            Some(from..group.end.clone())
        } else {
            (env.replica.tree)
                .next_with_deleted(leaf_of(group.table, &from))
                .map(|leaves| rows_of(group, leaves))
                .map(|rows| rows.start.max(from)..rows.end)
        };
        let Some(span) = span.filter(|span| span.start < span.end) else {
            self.memory.swept_at_us = Some(now_us);
            if let Some(sweep) = &mut self.memory.expiry {
                sweep.ended_us.get_or_insert(now_us);
            }
            self.is_done = true;
            return;
        };
        self.page_end = span.end.clone();
        let (me, rows) = (
            env.cx.config.node,
            scan(&env.cx.config, span.start, span.end),
        );
        self.ask(env, Stage::Sweep, me, ReplicaCall::Sweep(rows));
    }
}

/// Whether a page of `work` may begin. The work of an under-replicated partition never waits,
/// because its data is at risk.
pub(super) fn may_begin_page(cx: &Context, work: Work, group: &GroupRecord) -> bool {
    cx.admission.background.admits(work) || needs_repair(&cx.view.state, group)
}

/// A request for one page of background work.
pub(super) fn scan(config: &Config, start: Bytes, end: Bytes) -> ScanRows {
    ScanRows {
        start,
        end,
        max_rows: PAGE_ROWS,
        max_bytes: config.tuning.leaderless.page_bytes,
        ..ScanRows::default()
    }
}

/// The rows that a partition has in some leaves.
fn rows_of(group: &GroupRecord, leaves: Range<u32>) -> Range<Bytes> {
    let start = leaf_start(group.table, leaves.start).max(group.start.clone());
    start..leaf_start(group.table, leaves.end).min(group.end.clone())
}

/// The children of a node of the tree in which the source has rows that may differ.
fn differing(replica: &LocalReplica, block: Option<u32>, theirs: &[u64]) -> Vec<u32> {
    let own = replica.tree.children(block);
    let children = (0..).zip(own.into_iter().zip(theirs));
    let differs = children.filter(|(_, (own, theirs))| own != *theirs && **theirs != 0);
    differs.map(|(child, _)| child).collect()
}

#[cfg(test)]
mod tests;
