//! Detects that a node has started from an old copy of its disk.
//!
//! ```text
//!   log writes ─► the node syncs a new mark ─► every other node stores the mark
//!
//!   start ─► StartCheck ─► every node ─► the latest mark that it knows ─┬─ later: the node retires
//!                                                                       └─ otherwise: confirmed
//! ```
//!
//! A *mark* is a counter in the node's log. It advances only while the log changes, so an idle node
//! writes nothing. The marks are not part of the metadata, because they must be checked while the
//! metadata group has no leader.
//!
//! Invariants:
//! - A node reports a mark only after it is durable, so an intact disk is never rejected.
//! - Until a node is registered, it takes part in Raft only with peers that have confirmed its
//!   disk, and asks only those peers to register it.
//! - Until then, its partitions also wait for [`OBJECTION_US`] after a peer's confirmation, so that
//!   any other reachable node can reject the disk first.
//! - They do not serve at all on the word of peers that may have missed the node's last marks. The
//!   node needs a *witness*, which knows about the disk's own mark, and it must be *informed*.
//! - A node is informed once it has received the marks of an informed peer, or of a majority of the
//!   nodes. A restart, a pause or isolation ends that, because it may miss marks meanwhile.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use prost::Message as _;
use raft::eraftpb::Entry;

use crate::context::Context;
use crate::context::io::{Fatal, Lane, Output};
use crate::ids::NodeId;
use crate::meta::wire::DiskMark;
use crate::meta_client::MetadataClient;
use crate::mutants::{Mutant, active};
use crate::store::{LogWrite, MARKS_LOG, RecoveredLog};
use crate::stored::{self, Undecodable};
use crate::wire::{PeerMessage, StartCheck, StartCheckResponse, Target};

/// Ticks between two marks. A mark is reported one interval after it was written, so that copies of
/// all volumes that were made at nearly the same moment do not reject each other.
const MARK_TICKS: u64 = 20;
/// Ticks after which a mark is sent again, for the nodes that have missed it.
const RESEND_TICKS: u64 = 10 * MARK_TICKS;
/// How long an unregistered node waits for a rejection before it serves partitions, in µs.
const OBJECTION_US: u64 = 3_000_000;
/// The most marks by which an attentive peer lags: one is not reported yet, and one is in flight.
const LAG_MARKS: u64 = 2;
/// A node that has not run for this long may have missed marks, in µs.
const PAUSE_US: u64 = 4_000_000;
/// Ticks between two requests for marks.
const ASK_TICKS: u64 = 5;
/// Ticks between two writes of the other nodes' marks.
const STORE_TICKS: u64 = 10;
/// The term of all entries in the log of marks.
const TERM: u64 = 1;

/// The only entry in the log of marks.
#[derive(Clone, PartialEq, prost::Message)]
struct StoredMarks {
    /// The node's own mark, and the latest one that it has heard of for each other node.
    #[prost(message, repeated, tag = "1")]
    marks: Vec<DiskMark>,
    /// The node's [trusted time](crate::clock) when it wrote the entry, or 0.
    #[prost(uint64, tag = "2")]
    trusted_ms: u64,
}

/// Returns the marks that the logs of a node hold, by node ID.
///
/// # Errors
/// Fails if the entry cannot be decoded.
pub fn stored_marks(logs: &[RecoveredLog]) -> Result<BTreeMap<u64, DiskMark>, Undecodable> {
    let marks = read(logs)?.marks;
    Ok(marks.into_iter().map(|mark| (mark.node, mark)).collect())
}

/// Returns the latest trusted time that the node has recorded, in ms since the Unix epoch, or 0.
pub(crate) fn recorded_time_ms(logs: &[RecoveredLog]) -> Result<u64, Undecodable> {
    Ok(read(logs)?.trusted_ms)
}

fn read(logs: &[RecoveredLog]) -> Result<StoredMarks, Undecodable> {
    let data = last_entry(logs).map(|entry| entry.data.clone());
    stored::message("the marks of the disk", data.unwrap_or_default())
}

fn last_entry(logs: &[RecoveredLog]) -> Option<&Entry> {
    let log = logs.iter().find(|log| log.replica == MARKS_LOG)?;
    log.entries.last()
}

/// The marks of a node. Only reactor 0 uses them.
#[derive(Debug, Default)]
pub(crate) struct RollbackCheck {
    /// The mark that the disk had at the start.
    at_start: DiskMark,
    /// The latest mark of this node, which may not be durable yet.
    own: DiskMark,
    /// The number of the append that holds `own`.
    own_append: u64,
    /// The durable mark that this node reports.
    reported: Option<DiskMark>,
    /// The latest known mark of each other node, by node ID.
    others: BTreeMap<u64, DiskMark>,
    /// Whether a mark has changed since the last write.
    is_changed: bool,
    /// The index of the last entry in the log of marks.
    index: u64,
    /// The unconfirmed peers whose frames were dropped since the last tick.
    ignored: BTreeSet<NodeId>,
    /// When each node confirmed the disk, in monotonic µs. This node counts as confirming it at its
    /// start, but only if it has a stored view to serve from.
    confirmed_at_us: BTreeMap<NodeId, u64>,
    /// Whether a peer has known one of the last marks that the disk had at the start.
    has_witness: bool,
    is_informed: bool,
    /// The peers that have sent their marks since this node last stopped being informed.
    informants: BTreeSet<NodeId>,
    /// When this node was last known to run, in monotonic µs.
    ran_at_us: u64,
}

impl RollbackCheck {
    pub fn recover(node: NodeId, logs: &[RecoveredLog]) -> Result<Self, Undecodable> {
        let mut others = stored_marks(logs)?;
        let own = others.remove(&node.0).unwrap_or_default();
        Ok(RollbackCheck {
            at_start: own,
            own,
            others,
            index: last_entry(logs).map_or(0, |entry| entry.index),
            ..RollbackCheck::default()
        })
    }

    /// Returns whether Raft messages and snapshots from `peer` may be processed.
    pub fn admits(&mut self, cx: &Context, peer: NodeId) -> bool {
        // The other reactors host only partitions, which have a stricter check of their own.
        let is_admitted = cx.config.reactor != 0 || cx.is_confirmed_by(peer);
        if !is_admitted {
            self.ignored.insert(peer);
        }
        is_admitted
    }

    /// Lets the partitions run even if the node cannot register. Call it at the start.
    pub fn allow_unregistered_service(&mut self, cx: &Context) {
        self.confirmed_at_us.insert(cx.config.node, cx.now.mono_us);
    }

    /// Returns the nodes with which the partitions may run without a registration.
    pub fn admitted_nodes(&self, cx: &Context) -> BTreeSet<NodeId> {
        let is_allowed = self.confirmed_at_us.contains_key(&cx.config.node)
            && (cx.serves_partitions()
                || self.has_witness && self.is_informed
                || active(Mutant::TrustsAbsentPeers));
        let confirmed = self.confirmed_at_us.iter();
        let admitted =
            confirmed.filter(|(_, at)| is_allowed && cx.now.mono_us >= *at + OBJECTION_US);
        admitted.map(|(node, _)| *node).collect()
    }

    fn notice_absence(&mut self, cx: &Context) {
        let ran_at_us = std::mem::replace(&mut self.ran_at_us, cx.now.mono_us);
        if cx.health.is_isolated || cx.now.mono_us >= ran_at_us + PAUSE_US {
            self.is_informed = false;
            self.informants.clear();
        }
    }

    pub fn tick(&mut self, cx: &mut Context, meta_client: &MetadataClient) {
        self.notice_absence(cx);
        let repeats = !self.is_informed && cx.ticks.is_multiple_of(ASK_TICKS);
        if !cx.registration.is_complete || repeats {
            self.ask_peers(cx, meta_client, repeats);
        }
        if cx.serves_partitions() && cx.ticks.is_multiple_of(MARK_TICKS) {
            self.advance(cx);
        }
        if self.is_changed && cx.ticks.is_multiple_of(STORE_TICKS) {
            self.store(cx);
        }
    }

    /// Asks the peers that have not confirmed the disk, or all peers if `repeats`.
    fn ask_peers(&mut self, cx: &mut Context, meta_client: &MetadataClient, repeats: bool) {
        let mut peers = meta_client.leader_candidates(&cx.view);
        peers.extend(started_peers(cx).chain(cx.config.seeds.iter().copied()));
        peers.append(&mut self.ignored);
        peers.retain(|peer| !cx.is_confirmed_by(*peer));
        peers.extend(started_peers(cx).filter(|_| repeats));
        for peer in peers {
            let nonce = cx.config.nonce;
            let check = PeerMessage::StartCheck(StartCheck { nonce });
            cx.send(peer, Target::Reactor(0), Lane::Small, check);
        }
    }

    /// Begins to report the current mark, and replaces it if the log has changed since.
    fn advance(&mut self, cx: &mut Context) {
        if !cx.log.is_appended(self.own_append) {
            return;
        }
        let before = std::mem::replace(&mut self.reported, Some(self.own).filter(is_written));
        let is_due = before != self.reported || cx.ticks.is_multiple_of(RESEND_TICKS);
        if let Some(mark) = self.reported.filter(|_| is_due) {
            send_mark(cx, mark);
        }
        if cx.config.has_synced_writes.swap(false, Ordering::Relaxed) {
            let own = &mut self.own;
            (own.node, own.nonce) = (cx.config.node.0, cx.config.nonce);
            if cx.registration.is_complete {
                own.incarnation = cx.config.incarnation;
                (own.count, own.unregistered_count) = (own.count + 1, 0);
            } else {
                own.unregistered_count += 1;
            }
            self.own_append = cx.log.next_number();
            self.store(cx);
        }
    }

    fn store(&mut self, cx: &mut Context) {
        self.is_changed = false;
        self.others.retain(|id, _| !cx.view.is_removed(NodeId(*id)));
        let own = Some(self.own).filter(is_written);
        let marks = own.into_iter().chain(self.others.values().copied());
        let stored = StoredMarks {
            marks: marks.collect(),
            trusted_ms: cx.config.health.clock.reading(cx.now.mono_us).trusted_ms,
        };
        let truncate = (self.index > 0).then_some((self.index, TERM));
        self.index += 1;
        cx.log.push_node_state(LogWrite {
            replica: MARKS_LOG,
            entries: vec![Entry {
                index: self.index,
                term: TERM,
                data: stored.encode_to_vec().into(),
                ..Default::default()
            }],
            truncate,
            ..Default::default()
        });
    }

    /// Returns the marks for this node's report. Metadata voters share all that they know, so that
    /// a new voter also learns of the nodes that are down.
    pub fn to_report(&self, cx: &Context) -> Vec<DiskMark> {
        let is_voter = cx.view.meta_replicas().contains(&cx.config.node);
        let others = self.others.values().copied().filter(|_| is_voter);
        self.reported.into_iter().chain(others).collect()
    }

    /// Records the marks that another node has sent.
    pub fn on_marks(&mut self, cx: &Context, marks: &[DiskMark]) {
        for mark in marks {
            let node = NodeId(mark.node);
            let is_member = cx.view.node(node).is_some() && !cx.view.is_removed(node);
            let known = self.others.get(&mark.node);
            if is_member && node != cx.config.node && known.is_none_or(|it| mark.is_after(it)) {
                self.others.insert(mark.node, *mark);
                self.is_changed = true;
            }
        }
    }

    pub fn on_check(&mut self, cx: &mut Context, from: NodeId, check: StartCheck) {
        self.notice_absence(cx);
        let response = PeerMessage::StartCheckResponse(StartCheckResponse {
            nonce: check.nonce,
            marks: self.others.values().copied().collect(),
            is_informed: self.is_informed,
            clock: cx.config.health.clock.reading(cx.now.mono_us),
            revision: cx.view.revision(),
        });
        cx.send(from, Target::Reactor(0), Lane::Small, response);
    }

    pub fn on_response(&mut self, cx: &mut Context, from: NodeId, response: StartCheckResponse) {
        // The response is for an earlier start, or for a copy of this node that runs elsewhere.
        if response.nonce != cx.config.nonce {
            return;
        }
        (cx.config.health.clock).observe(from, response.clock, None, cx.now.mono_us);
        if cx.view.state.is_loaded() {
            self.notice_absence(cx);
            self.on_marks(cx, &response.marks);
            self.informants.insert(from);
            self.is_informed |= response.is_informed || is_majority(cx, &self.informants);
        }
        if cx.registration.is_complete {
            return;
        }
        let known = response.marks.iter().find(|it| it.node == cx.config.node.0);
        let known = known.copied().filter(|it| it.nonce != cx.config.nonce);
        match known.filter(|known| known.is_after(&self.at_start)) {
            None => {
                cx.registration.confirmed_by.insert(from);
                self.confirmed_at_us.entry(from).or_insert(cx.now.mono_us);
                let missed = marks_between(&known.unwrap_or_default(), &self.at_start);
                self.has_witness |= missed <= LAG_MARKS;
            }
            Some(known) => cx.outbox.push(Output::Fatal(Fatal::DiskRolledBack(format!(
                "node {from} has seen mark {} of node {}, but the disk has only mark {}",
                describe(&known),
                known.node,
                describe(&self.at_start),
            )))),
        }
    }
}

fn is_written(mark: &DiskMark) -> bool {
    mark.is_after(&DiskMark::default())
}

/// Returns how many marks a node has at least written after `earlier`, up to `later`.
fn marks_between(earlier: &DiskMark, later: &DiskMark) -> u64 {
    match later.count.saturating_sub(earlier.count) {
        0 => (later.unregistered_count).saturating_sub(earlier.unregistered_count),
        registered => registered.saturating_add(later.unregistered_count),
    }
}

fn describe(mark: &DiskMark) -> String {
    let (count, unregistered) = (mark.count, mark.unregistered_count);
    format!("{count}.{unregistered} (start {})", mark.incarnation)
}

fn started_peers(cx: &Context) -> impl Iterator<Item = NodeId> {
    let started = cx.view.state.nodes.values().filter(|it| it.incarnation > 0);
    let ids = started.map(|it| NodeId(it.id));
    ids.filter(|id| *id != cx.config.node && !cx.view.is_removed(*id))
}

/// Whether `peers` and this node are most of the nodes that have not failed.
fn is_majority(cx: &Context, peers: &BTreeSet<NodeId>) -> bool {
    let has_failed = |id: &NodeId| cx.view.node(*id).is_some_and(|it| it.failed);
    let others = started_peers(cx).filter(|id| !has_failed(id));
    let (inside, outside): (Vec<_>, Vec<_>) = others.partition(|id| peers.contains(id));
    inside.len() + 1 > outside.len()
}

fn send_mark(cx: &mut Context, mark: DiskMark) {
    // A peer that may still reject the disk must keep the mark by which it can.
    let peers = started_peers(cx).filter(|peer| cx.is_confirmed_by(*peer));
    let peers = peers.filter(|_| !active(Mutant::MarksOnlyAtVoters));
    for peer in peers.collect::<Vec<_>>() {
        let message = PeerMessage::DiskMark(mark);
        cx.send(peer, Target::Reactor(0), Lane::Small, message);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reactor::fixtures::config;
    use crate::store::LogStore as _;
    use crate::store::memory::MemoryLog;
    use crate::time::Now;

    const PEER: NodeId = NodeId(9);

    struct Node {
        cx: Context,
        check: RollbackCheck,
        log: MemoryLog,
    }

    impl Node {
        fn start(log: MemoryLog, incarnation: u64, nonce: u64) -> Node {
            let mut cx = Context::new(config(), Now::default());
            (cx.config.incarnation, cx.config.nonce) = (incarnation, nonce);
            let check = RollbackCheck::recover(cx.config.node, &log.recover().unwrap()).unwrap();
            Node { cx, check, log }
        }

        /// Runs for some intervals, and returns the number of appends.
        fn run(&mut self, intervals: u64, is_busy: bool) -> u64 {
            let mut appends = 0;
            for _ in 0..intervals * MARK_TICKS {
                self.cx.ticks += 1;
                let has_writes = &self.cx.config.has_synced_writes;
                has_writes.fetch_or(is_busy, Ordering::Relaxed);
                self.check.tick(&mut self.cx, &MetadataClient::default());
                if let Some(Output::Append { number, writes, .. }) = self.cx.log.finish() {
                    self.log.append(&writes, true).unwrap();
                    self.cx.log.on_appended(number);
                    appends += 1;
                }
            }
            appends
        }

        /// Gives the node a view with the nodes 1 to 6.
        fn with_view(mut self) -> Node {
            let mut state = crate::meta::fixtures::single_node_cluster();
            for id in 1..=6 {
                let record = crate::meta::records::Node {
                    id,
                    incarnation: 1,
                    ..Default::default()
                };
                state.nodes.insert(id, record);
            }
            self.cx.view = self.cx.view.next(state, None).into();
            self
        }

        fn hear(&mut self, peer: NodeId, mark: Option<DiskMark>, is_informed: bool) {
            let response = StartCheckResponse {
                nonce: self.cx.config.nonce,
                marks: Vec::from_iter(mark),
                is_informed,
                ..Default::default()
            };
            self.check.on_response(&mut self.cx, peer, response);
        }

        /// Returns whether a peer that knows the node's mark `known` confirms it.
        fn is_confirmed(&mut self, known: Option<DiskMark>) -> bool {
            self.hear(PEER, known, true);
            let last = self.cx.outbox.outputs.pop();
            let is_fatal = matches!(last, Some(Output::Fatal(Fatal::DiskRolledBack(_))));
            assert_ne!(is_fatal, self.check.admits(&self.cx, PEER));
            !is_fatal
        }
    }

    #[test]
    fn rejects_an_old_copy_however_often_it_restarts() {
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        node.cx.registration.is_complete = true;
        node.run(3, true);
        let copy = node.log.copy();
        node.run(1, true);
        let early = node.check.reported;
        node.run(1, true);
        let late = node.check.reported;

        assert!(Node::start(node.log.copy(), 2, 12).is_confirmed(late));
        assert!(Node::start(copy.copy(), 2, 12).is_confirmed(early));
        for incarnation in 2..5 {
            let mut restored = Node::start(copy.clone(), incarnation, 20 + incarnation);
            assert_eq!(restored.run(5, true), 0, "it is not registered");
            assert!(!restored.is_confirmed(late));
        }
        assert!(!Node::start(MemoryLog::default(), 1, 13).is_confirmed(late));
    }

    #[test]
    fn service_without_a_registration_does_not_hide_a_rollback() {
        let unregistered = |log: MemoryLog, incarnation| {
            let mut node = Node::start(log, incarnation, 20 + incarnation);
            let mut view = crate::meta::View::default();
            view.admitted_nodes = BTreeSet::from([node.cx.config.node]).into();
            node.cx.view = view.into();
            assert_eq!(node.run(9, true), 9);
            node
        };
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        node.cx.registration.is_complete = true;
        node.run(3, true);
        let copy = node.log.copy();
        node.run(2, true);
        let restored = unregistered(copy, 7);
        assert!(!Node::start(restored.log, 8, 1).is_confirmed(node.check.reported));

        let restarted = unregistered(node.log.copy(), 2);
        assert!(!Node::start(node.log, 3, 1).is_confirmed(restarted.check.reported));
        assert!(Node::start(restarted.log, 3, 1).is_confirmed(restarted.check.reported));
    }

    #[test]
    fn partitions_wait_for_objections_after_each_confirmation() {
        let mut node = Node::start(MemoryLog::default(), 1, 11).with_view();
        let admitted = |node: &mut Node, waits| {
            node.cx.now.mono_us = waits * OBJECTION_US;
            node.check.admitted_nodes(&node.cx).len()
        };
        assert_eq!(admitted(&mut node, 1), 0);
        assert!(node.is_confirmed(None));
        assert_eq!(admitted(&mut node, 9), 0, "it has no stored view");
        node.cx.now = Now::default();
        node.check.allow_unregistered_service(&node.cx);
        assert_eq!([0, 1, 2].map(|waits| admitted(&mut node, waits)), [0, 1, 2]);
    }

    #[test]
    fn peers_that_may_have_missed_marks_do_not_vouch_for_the_disk() {
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        node.cx.registration.is_complete = true;
        node.run(2, true);
        let old = node.check.reported;
        node.run(LAG_MARKS, true);
        let recent = node.check.reported;
        for (responses, is_vouched_for) in [
            (&[][..], false),
            (&[(recent, true)], true),
            (&[(old, true)], false),
            (&[(recent, false), (recent, false)], false),
            (&[(recent, false), (old, false), (None, false)], true),
            (&[(old, true), (old, false), (None, false)], false),
        ] {
            let mut restarted = Node::start(node.log.copy(), 2, 12).with_view();
            restarted.check.allow_unregistered_service(&restarted.cx);
            for (peer, (known, is_informed)) in (2..).zip(responses) {
                restarted.hear(NodeId(peer), *known, *is_informed);
            }
            restarted.cx.now.mono_us += OBJECTION_US;
            let serves = !restarted.check.admitted_nodes(&restarted.cx).is_empty();
            assert_eq!(serves, is_vouched_for, "{responses:?}");
        }
    }

    #[test]
    fn a_node_takes_over_the_marks_of_its_peers_and_knows_when_it_may_have_missed_some() {
        let mut node = Node::start(MemoryLog::default(), 1, 11).with_view();
        node.cx.registration.is_complete = true;
        let mark = DiskMark {
            node: 6,
            count: 3,
            ..Default::default()
        };
        for is_isolated in [false, true] {
            node.hear(NodeId(2), Some(mark), true);
            assert!(node.check.is_informed && node.check.others[&6] == mark);
            let health = std::mem::take(&mut node.cx.health);
            std::sync::Arc::make_mut(&mut node.cx.health).is_isolated = is_isolated;
            node.cx.now.mono_us += if is_isolated { 0 } else { PAUSE_US };
            node.check.tick(&mut node.cx, &MetadataClient::default());
            node.cx.health = health;
            node.hear(NodeId(3), None, false);
            assert!(!node.check.is_informed);
        }
    }

    #[test]
    fn an_idle_node_writes_no_marks() {
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        node.cx.registration.is_complete = true;
        assert_eq!(node.run(2, true), 2);
        assert_eq!(node.run(10, false), 0);
        assert_eq!(node.check.reported, Some(node.check.own));
    }

    #[test]
    fn a_mark_is_not_reported_before_it_is_durable() {
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        node.cx.registration.is_complete = true;
        for _ in 0..5 {
            let has_writes = &node.cx.config.has_synced_writes;
            has_writes.store(true, Ordering::Relaxed);
            node.check.advance(&mut node.cx);
            node.cx.log.finish();
        }
        assert_eq!(node.check.reported, None);
    }

    #[test]
    fn ignores_a_response_to_another_process() {
        let mut node = Node::start(MemoryLog::default(), 1, 11);
        let response = StartCheckResponse {
            nonce: 12,
            ..Default::default()
        };
        node.check.on_response(&mut node.cx, PEER, response);
        assert!(!node.check.admits(&node.cx, PEER));
    }

    #[test]
    fn undecodable_marks_fail_the_start() {
        let entry = Entry {
            data: stored::fixtures::GARBAGE,
            ..Default::default()
        };
        let log = RecoveredLog {
            replica: MARKS_LOG,
            hard_state: Default::default(),
            base: (0, 0),
            entries: vec![entry],
        };
        assert!(RollbackCheck::recover(NodeId(1), &[log]).is_err());
    }
}
