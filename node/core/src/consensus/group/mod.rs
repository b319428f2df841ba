//! One replica of a Raft group: raft-rs with seeded timeouts, deferred fsyncs and a leader lease.
//!
//! - [`follower_leases`] implements follower leases.
//! - `messages` classifies and merges Raft messages.
//! - `quiesce` quiesces idle groups.
//! - `workarounds` avoids bugs of raft-rs.

pub mod follower_leases;
mod messages;
mod quiesce;
mod workarounds;

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use raft::eraftpb::{ConfChangeV2, ConfState, Entry, HardState, Message, MessageType, Snapshot};
use raft::{Progress, RawNode, StateRole};

use self::follower_leases::{GrantedLeases, HeldLease};
use self::messages::{has_gap, has_only_normal_entries, merge_appends};
pub use self::messages::{is_leader_transfer, is_vote};
pub use self::quiesce::Tick;
use super::lease::Lease;
use super::log::{GroupLog, SPARE_ENTRIES};
use crate::ids::{GroupId, NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::time::{DRIFT_US, ELECTION_TICKS, ELECTION_TICKS_MAX, LEASE_US, Now, TICK_US};
use crate::wire::RaftMessage;

const APPEND_BYTES_MAX: u64 = 1 << 20;
const APPENDS_IN_FLIGHT: usize = 256;
const UNCOMMITTED_BYTES_MAX: u64 = 32 << 20;
const APPLY_BYTES_MAX: u64 = 8 << 20;
/// A peer is considered unreachable after this long without a message, in µs.
const PEER_TIMEOUT_US: u64 = 2 * TICK_US * ELECTION_TICKS as u64;
/// The maximum number of entries by which a replica may lag and still count as caught up.
const CAUGHT_UP_LAG_MAX: u64 = 256;

/// The work that a replica needs done after it was stepped.
#[derive(Debug, Default)]
pub struct Ready {
    /// Messages that may be sent immediately.
    pub messages: Vec<Message>,
    /// Entries to append to the log. Call [`RaftGroup::persisted`] once they are durable.
    pub entries: Vec<Entry>,
    pub hard_state: Option<HardState>,
    /// Whether the append must be synced.
    pub sync: bool,
    /// Committed entries to apply, in order.
    pub committed: Vec<Entry>,
    /// A snapshot to install before all other work.
    pub snapshot: Option<Snapshot>,
    /// Completed ReadIndex requests: the context, and the index that must be applied before
    /// reading.
    pub reads: Vec<(u64, u64)>,
    /// The role or the leader changed.
    pub role_changed: bool,
}

#[derive(Debug)]
struct Unsynced {
    append: u64,
    ready: u64,
    messages: Vec<Message>,
}

/// The Raft state of one replica.
pub struct RaftGroup {
    pub id: GroupId,
    pub replica: ReplicaId,
    raw: RawNode<GroupLog>,
    /// The node of each replica.
    members: BTreeMap<ReplicaId, NodeId>,
    random: u64,
    timeout: usize,
    lease: Lease,
    granted_leases: GrantedLeases,
    held_lease: HeldLease,
    /// The term and id of the latest leader, and the greatest `sent_at` received from it.
    leader_contact: (u64, ReplicaId, u64),
    leader_contact_at: u64,
    /// The last time at which this replica received a message as leader, in monotonic µs. 0 if
    /// never.
    led_at: u64,
    /// The last time at which this replica had applied the commit index that the leader announced,
    /// in monotonic µs.
    caught_up_at: u64,
    /// The first commit index announced since then that was not yet applied, and its arrival time.
    unapplied_commit: Option<(u64, u64)>,
    /// The time of the last message from each peer, in monotonic µs.
    peer_contact_at: BTreeMap<ReplicaId, u64>,
    /// No vote is granted before this time, because a promise from before a restart may still hold.
    no_vote_until: u64,
    /// The replica does not campaign until it has replayed its log up to this index.
    replay_to: u64,
    /// No voter needs the entries up to this index, as far as this replica knows. Leaders announce
    /// it, so that the next leader has what an absent voter lacks.
    voters_index: u64,
    unsynced: VecDeque<Unsynced>,
    /// The hard state that was last returned for writing.
    written: HardState,
    /// A snapshot installation or its append is in progress. No ready is taken until it ends.
    installing: bool,
    transferring: bool,
    /// The reactor tick at which a heartbeat last found the group idle. `None` if it has woken
    /// since.
    quiesced_at: Option<u64>,
}

impl std::fmt::Debug for RaftGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let raft = &self.raw.raft;
        write!(
            f,
            "Group {} replica {} {:?} term {} commit {} applied {} last {}",
            self.id,
            self.replica,
            raft.state,
            raft.term,
            raft.raft_log.committed,
            raft.raft_log.applied,
            raft.raft_log.last_index()
        )
    }
}

/// Returns the next number of xorshift64* (Vigna, 2016), the core's seeded random generator.
pub fn next_random(state: &mut u64) -> u64 {
    *state ^= *state >> 12;
    *state ^= *state << 25;
    *state ^= *state >> 27;
    state.wrapping_mul(0x2545_F491_4F6C_DD1D)
}

impl RaftGroup {
    /// Like [`Self::with_logger`], but discards the warnings of raft-rs.
    pub fn new(
        id: GroupId,
        replica: ReplicaId,
        log: GroupLog,
        members: BTreeMap<ReplicaId, NodeId>,
        seed: u64,
        restarted: bool,
        now: Now,
    ) -> raft::Result<RaftGroup> {
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        RaftGroup::with_logger(id, replica, log, members, seed, restarted, now, &logger)
    }

    /// Creates a replica. `restarted` means that it may have made promises before the process
    /// restarted.
    pub fn with_logger(
        id: GroupId,
        replica: ReplicaId,
        log: GroupLog,
        members: BTreeMap<ReplicaId, NodeId>,
        seed: u64,
        restarted: bool,
        now: Now,
        logger: &slog::Logger,
    ) -> raft::Result<RaftGroup> {
        let config = raft::Config {
            id: replica.0,
            election_tick: ELECTION_TICKS,
            // `tick_or_quiesce` sends the heartbeats instead, for all groups on the same tick.
            heartbeat_tick: ELECTION_TICKS - 1,
            applied: log.applied().0,
            max_size_per_msg: APPEND_BYTES_MAX,
            max_inflight_msgs: APPENDS_IN_FLIGHT,
            check_quorum: true,
            pre_vote: true,
            // raft-rs adds entries to an unsent append without checking that they are contiguous.
            // After a rejection, an empty append at index 9 may get entry 9, and its receiver
            // responds as if it had entry 10. `merge_appends` batches with that check.
            batch_append: false,
            max_uncommitted_size: UNCOMMITTED_BYTES_MAX,
            max_committed_size_per_ready: APPLY_BYTES_MAX,
            ..Default::default()
        };
        // The storage engine may lag behind the log, so its membership may be out of date.
        let is_sole_voter = log.conf_state().voters == [replica.0]
            && log.conf_state().voters_outgoing.is_empty()
            && !log.has_unapplied_conf_change();
        let replay_to = log.applied().0;
        let written = log.hard_state().clone();
        let raw = RawNode::new(&config, log, logger)?;
        let replay_to = replay_to.max(raw.raft.raft_log.committed);
        let withholds_vote =
            restarted && !is_sole_voter && !active(Mutant::VotesWithinLeaseAfterRestart);
        let mut group = RaftGroup {
            id,
            replica,
            raw,
            members,
            random: seed ^ replica.0.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1,
            timeout: 0,
            lease: Lease::default(),
            granted_leases: GrantedLeases::default(),
            held_lease: HeldLease::default(),
            leader_contact: (0, ReplicaId(0), 0),
            leader_contact_at: 0,
            led_at: 0,
            caught_up_at: 0,
            unapplied_commit: None,
            peer_contact_at: BTreeMap::new(),
            no_vote_until: if withholds_vote {
                now.mono_us + TICK_US * ELECTION_TICKS as u64 + DRIFT_US
            } else {
                0
            },
            replay_to,
            voters_index: 0,
            unsynced: VecDeque::new(),
            written,
            installing: false,
            transferring: false,
            quiesced_at: None,
        };
        next_random(&mut group.random);
        group.draw_timeout();
        Ok(group)
    }

    // ---- Queries ----

    pub fn is_leader(&self) -> bool {
        self.raw.raft.state == StateRole::Leader
    }

    /// Whether this replica is the leader, is not transferring leadership, and is still a member.
    /// Raft drops the proposals of a removed leader that has not stepped down yet.
    pub fn may_propose(&self) -> bool {
        let raft = &self.raw.raft;
        self.is_leader()
            && raft.lead_transferee.is_none()
            && raft.prs().get(self.replica.0).is_some()
    }

    /// Whether this replica is the leader and is transferring its leadership.
    pub fn is_transferring_leader(&self) -> bool {
        self.is_leader() && self.raw.raft.lead_transferee.is_some()
    }

    pub fn term(&self) -> u64 {
        self.raw.raft.term
    }

    pub fn committed(&self) -> u64 {
        self.raw.raft.raft_log.committed
    }

    pub fn last_index(&self) -> u64 {
        self.raw.raft.raft_log.last_index()
    }

    pub fn log(&self) -> &GroupLog {
        self.raw.store()
    }

    pub fn log_mut(&mut self) -> &mut GroupLog {
        self.raw.mut_store()
    }

    pub fn members(&self) -> &BTreeMap<ReplicaId, NodeId> {
        &self.members
    }

    /// Returns the leader, if this replica knows it.
    pub fn leader(&self) -> Option<(ReplicaId, NodeId)> {
        let leader = ReplicaId(self.raw.raft.leader_id);
        self.members.get(&leader).map(|&node| (leader, node))
    }

    /// Whether to report that the group has no leader. This ignores the short gap between two
    /// leaders, which every leader transfer has. It also ignores replicas that are not members,
    /// because a leader need not contact them.
    pub fn lacks_leader(&self, now: Now) -> bool {
        let last = self.leader_contact_at.max(self.led_at);
        let had_leader_recently = last > 0 && now.mono_us < last + PEER_TIMEOUT_US;
        self.leader().is_none() && self.progress(self.replica).is_some() && !had_leader_recently
    }

    /// Returns the time of the last message from the leader, in monotonic µs. A leader returns the
    /// current time, or the end of its lease if that is later.
    pub fn last_leader_contact(&self, now: Now) -> u64 {
        if self.is_leader() {
            now.mono_us.max(self.lease_until())
        } else {
            self.leader_contact_at
        }
    }

    /// Returns the last time at which this replica had applied everything that its leader had
    /// committed, in monotonic µs. Returns 0 if that is unknown or a snapshot is being installed.
    ///
    /// A replica that was offline receives messages from its leader long before it has caught up.
    pub fn caught_up_at(&self, now: Now) -> u64 {
        if self.is_installing() || !self.is_initialized() {
            return 0;
        }
        if self.is_leader() {
            return self.last_leader_contact(now);
        }
        match self.unapplied_commit {
            Some((index, at)) if index <= self.log().applied().0 => at,
            _ => self.caught_up_at,
        }
    }

    /// Records that the leader has committed all entries up to `index`.
    fn record_leader_commit(&mut self, index: u64, now: Now) {
        let applied = self.log().applied().0;
        if let Some((_, at)) = self
            .unapplied_commit
            .filter(|(commit, _)| *commit <= applied)
        {
            (self.caught_up_at, self.unapplied_commit) = (at, None);
        }
        if index <= applied {
            (self.caught_up_at, self.unapplied_commit) = (now.mono_us, None);
        } else {
            _ = self.unapplied_commit.get_or_insert((index, now.mono_us));
        }
    }

    /// Whether the replica has a configuration, so that it can participate in Raft.
    pub fn is_initialized(&self) -> bool {
        let conf = self.log().conf_state();
        !conf.voters.is_empty() || !conf.learners.is_empty()
    }

    /// Whether the replica withholds its vote because promises from before a restart may still
    /// hold.
    pub fn withholds_vote(&self, now: Now) -> bool {
        now.mono_us < self.no_vote_until
    }

    /// Returns the time until which this replica must not vote, in monotonic µs. The lease of its
    /// last leader depends on this, as do the follower leases that it has granted.
    ///
    /// Raft's own rule is not enough. It applies only while the replica knows a leader, and any
    /// message of a later term clears that: for example, a candidate's rejection that a slow disk
    /// delayed for seconds.
    fn promised_until(&self) -> u64 {
        let to_leader = if self.leader_contact.0 > 0 && !self.is_leader() {
            self.leader_contact_at + LEASE_US + DRIFT_US
        } else {
            0
        };
        to_leader.max(self.granted_leases_until())
    }

    /// Returns the in-memory term, vote and commit index.
    pub fn hard_state(&self) -> HardState {
        self.raw.raft.hard_state()
    }

    /// Whether a leader's lease may depend on a promise of this replica, including one made before
    /// a restart.
    pub fn has_promised(&self, now: Now) -> bool {
        self.leader_contact.0 > 0 || self.withholds_vote(now)
    }

    /// Returns the hard state with a commit index that covers all applied entries. The caller must
    /// write it before anything depends on those entries.
    pub fn commit_state(&mut self) -> HardState {
        let mut state = self.raw.store().hard_state().clone();
        state.commit = state.commit.max(self.log().applied().0);
        self.written = state.clone();
        state
    }

    pub fn is_installing(&self) -> bool {
        self.installing
    }

    /// Returns the end of the leader lease in monotonic µs, or 0 if there is none.
    pub fn lease_until(&self) -> u64 {
        if !self.is_leader() {
            0
        } else {
            self.lease.until(self.replica, self.log().conf_state())
        }
    }

    /// Returns the index after which other replicas may need entries from this one. A leader leaves
    /// out the excluded replicas, and those that need a snapshot anyway.
    pub fn needed_index(&self, is_excluded: impl Fn(ReplicaId) -> bool) -> u64 {
        let base = self.log().retained_base();
        if !self.is_leader() {
            return self.voters_index.max(base);
        }
        let others = self.raw.raft.prs().iter().filter(|(id, progress)| {
            **id != self.replica.0 && progress.next_idx > base && !is_excluded(ReplicaId(**id))
        });
        let matched = others.map(|(id, progress)| match progress.matched {
            0 if self.voters().contains(id) => self.voters_index,
            matched => matched,
        });
        matched.fold(self.committed(), u64::min).max(base)
    }

    /// Tells the receiver of an append or a heartbeat which entries the voters no longer need. Raft
    /// uses the field `commit_term` only in elections.
    pub fn announce_voters_index(&mut self, message: &mut Message) {
        if matches!(
            message.get_msg_type(),
            MessageType::MsgAppend | MessageType::MsgHeartbeat
        ) {
            self.record_voters_index(self.needed_index(|id| !self.voters().contains(&id.0)));
            message.commit_term = self.voters_index;
        }
    }

    /// Notes that no voter needs the entries up to `index`.
    pub fn record_voters_index(&mut self, index: u64) {
        self.voters_index = index;
    }

    /// Returns a replica's progress as this leader sees it, or `None` if it is not a member.
    pub fn progress(&self, replica: ReplicaId) -> Option<&Progress> {
        self.raw.raft.prs().get(replica.0)
    }

    /// Builds an append from entries that are applied and may have been truncated from the log.
    /// `kept` has one append per entry, with the index and term of the preceding entry.
    pub fn catch_up_append(&self, to: ReplicaId, kept: Vec<Message>) -> Option<Message> {
        let merged = merge_appends(kept).into_iter().next()?;
        Some(Message {
            from: self.replica.0,
            to: to.0,
            term: self.term(),
            commit: self.committed(),
            ..merged
        })
    }

    /// Whether this replica is the leader, and `replica` is reachable and has almost all of the
    /// log.
    pub fn is_caught_up(&self, replica: ReplicaId, now: Now) -> bool {
        if !self.is_leader() {
            return false;
        }
        if replica == self.replica {
            return true;
        }
        let contact_at = self.peer_contact_at.get(&replica).copied().unwrap_or(0);
        let raft = &self.raw.raft;
        let matched = raft.prs().get(replica.0).map_or(0, |p| p.matched);
        contact_at > 0
            && now.mono_us < contact_at + PEER_TIMEOUT_US
            && matched > 0
            && matched + CAUGHT_UP_LAG_MAX >= raft.raft_log.committed
    }

    /// Whether a message from `replica` arrived recently, by the monotonic clock.
    pub fn is_reachable(&self, replica: ReplicaId, now: Now) -> bool {
        let at = self.peer_contact_at.get(&replica);
        at.is_some_and(|at| now.mono_us < at + PEER_TIMEOUT_US)
    }

    /// Whether this replica is the leader and has recently received messages from a majority of the
    /// voters (both majorities in a joint configuration). If so, it is unlikely to be deposed. The
    /// role alone is not enough: a leader that was paused keeps it until it learns of a later term.
    pub fn has_recent_quorum(&self, now: Now) -> bool {
        let is_reachable =
            |id: &u64| *id == self.replica.0 || self.is_reachable(ReplicaId(*id), now);
        let has_majority = |voters: &[u64]| {
            voters.is_empty()
                || voters.iter().filter(|id| is_reachable(id)).count() * 2 > voters.len()
        };
        let conf = self.log().conf_state();
        self.is_leader() && has_majority(&conf.voters) && has_majority(&conf.voters_outgoing)
    }

    /// Whether the voters that are caught up are a majority.
    pub fn can_commit(&self, now: Now) -> bool {
        let voters = self.voters().iter();
        2 * voters
            .filter(|id| self.is_caught_up(ReplicaId(**id), now))
            .count()
            > self.voters().len()
    }

    /// Whether a membership change is in progress.
    pub fn is_changing_membership(&self) -> bool {
        self.raw.raft.has_pending_conf() || !self.log().conf_state().voters_outgoing.is_empty()
    }

    pub fn voters(&self) -> &[u64] {
        &self.log().conf_state().voters
    }

    /// Whether a snapshot is being installed, or is not yet durable and so not applied in Raft's
    /// view. This can last long on a slow disk. The replica must not campaign meanwhile, because
    /// Raft would look for the entries before the snapshot.
    fn is_restoring(&self) -> bool {
        self.installing || self.raw.raft.raft_log.applied < self.log().applied().0
    }

    // ---- Inputs ----

    fn tick(&mut self, now: Now) {
        let before = self.term_and_role();
        let must_wait = now.mono_us < self.no_vote_until
            || self.log().applied().0 < self.replay_to
            || self.must_delay_campaign();
        // A replica that may not vote must not campaign either. Its other timers keep running.
        if must_wait && !self.is_leader() {
            self.raw.raft.election_elapsed = self
                .raw
                .raft
                .election_elapsed
                .min(self.timeout.saturating_sub(2));
        }
        self.raw.tick();
        self.after_step(before);
        if self.transferring && self.raw.raft.lead_transferee.is_none() {
            self.transferring = false;
            self.lease.transfer_aborted();
        }
    }

    /// Campaigns without waiting for a timeout. Used by a sole voter and by the first replica of a
    /// new group.
    pub fn campaign(&mut self, now: Now) {
        let may_vote = now.mono_us >= self.promised_until() && !self.must_delay_campaign();
        // raft-rs would let a learner campaign, and win.
        let is_eligible = self.raw.raft.promotable() && !self.is_leader();
        if self.log().applied().0 >= self.replay_to && is_eligible && may_vote {
            let before = self.term_and_role();
            let _ = self.raw.campaign();
            self.after_step(before);
        }
    }

    /// Whether a heartbeat shows that this replica has lost entries that it had acknowledged, which
    /// means that its disk was rolled back. raft-rs would panic on the message.
    pub fn has_lost_entries(&self, message: &Message) -> bool {
        message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= self.term()
            && message.commit > self.last_index()
    }

    /// Whether an append shows that the leader lacks entries that this replica has applied, which
    /// means that the disks of a majority were rolled back. raft-rs would acknowledge the append.
    ///
    /// Terms never decrease along a log (Raft §5.3), so an entry up to the applied index cannot
    /// have a later term than the applied entry.
    pub fn has_diverged(&self, message: &Message) -> bool {
        let (applied_index, applied_term) = self.log().applied();
        let entries = message.entries.iter().map(|it| (it.index, it.term));
        message.get_msg_type() == MessageType::MsgAppend
            && message.term >= self.term()
            && std::iter::once((message.index, message.log_term))
                .chain(entries)
                .take_while(|(index, _)| *index <= applied_index)
                .any(|(_, term)| term > applied_term)
    }

    pub fn step(&mut self, from: NodeId, incoming: RaftMessage, now: Now) {
        let RaftMessage {
            sent_at,
            echo,
            message,
            ..
        } = incoming;
        let kind = message.get_msg_type();
        let peer = ReplicaId(message.from);
        if message.to != self.replica.0
            || raft::raw_node::is_local_msg(kind)
            || kind == MessageType::MsgPropose
                && !(self.is_leader() && has_only_normal_entries(&message))
            || kind == MessageType::MsgTimeoutNow && self.must_delay_campaign()
            || has_gap(&message)
            || self.is_stale_rejection(&message)
        {
            return;
        }
        // A leader that transfers leadership has released the voters from their promises.
        let is_promised = now.mono_us < self.promised_until() && !is_leader_transfer(&message);
        if is_vote(kind) && (self.withholds_vote(now) || is_promised) {
            return;
        }
        self.members.entry(peer).or_insert(from);
        self.peer_contact_at.insert(peer, now.mono_us);
        if self.is_leader() {
            self.led_at = now.mono_us;
        }
        let (term, voters_index) = (message.term, message.commit_term);
        let committed = match kind {
            MessageType::MsgAppend => Some(message.commit),
            // A heartbeat's `commit` is capped at the receiver's match index, so use `index`.
            MessageType::MsgHeartbeat => Some(message.index),
            _ => None,
        };
        let before = self.term_and_role();
        if let Some(message) = self.withhold_for_leases(message) {
            // Errors are caused by stale or misdirected messages. Raft peers retry.
            let _ = self.raw.step(message);
        }
        let raft = &self.raw.raft;
        let from_leader = matches!(
            kind,
            MessageType::MsgAppend | MessageType::MsgHeartbeat | MessageType::MsgSnapshot
        );
        if from_leader && term == raft.term && raft.leader_id == peer.0 {
            self.record_leader_contact(term, peer, sent_at, now);
            if let Some(index) = committed {
                self.record_leader_commit(index, now);
                self.record_voters_index(voters_index);
            }
        }
        self.after_step(before);
        if self.is_leader() && term == self.term() {
            self.lease.echo(term, peer, echo);
        }
        self.expire_follower_leases(now);
    }

    fn record_leader_contact(&mut self, term: u64, leader: ReplicaId, sent_at: u64, now: Now) {
        let (last_term, last_leader, at) = self.leader_contact;
        let at = if (last_term, last_leader) == (term, leader) {
            at.max(sent_at)
        } else {
            sent_at
        };
        self.leader_contact = (term, leader, at);
        self.leader_contact_at = now.mono_us;
    }

    /// Appends a command to the leader's log. Returns its index and term, or `None` if the replica
    /// cannot propose now.
    pub fn propose(&mut self, data: Bytes) -> Option<(u64, u64)> {
        if !self.may_propose() && !active(Mutant::CommitsDeposedCommand) {
            return None;
        }
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgPropose);
        message.from = self.replica.0;
        message.entries = vec![Entry {
            data,
            ..Default::default()
        }]
        .into();
        let before = self.term_and_role();
        let result = self.raw.raft.step(message);
        self.after_step(before);
        result.ok()?;
        Some((self.last_index(), self.term()))
    }

    pub fn propose_conf_change(
        &mut self,
        context: Vec<u8>,
        change: ConfChangeV2,
    ) -> Option<(u64, u64)> {
        if !self.may_propose() || self.raw.raft.has_pending_conf() {
            return None;
        }
        self.raw.propose_conf_change(context, change).ok()?;
        Some((self.last_index(), self.term()))
    }

    /// Applies a committed membership change and returns the new configuration.
    pub fn apply_conf_change(
        &mut self,
        change: &ConfChangeV2,
        members: BTreeMap<ReplicaId, NodeId>,
    ) -> raft::Result<ConfState> {
        let before = self.term_and_role();
        let mut state = self.raw.apply_conf_change(change)?;
        // raft-rs stores the ids in hash sets, whose order differs between replicas.
        for ids in [
            &mut state.voters,
            &mut state.voters_outgoing,
            &mut state.learners,
            &mut state.learners_next,
        ] {
            ids.sort_unstable();
        }
        self.after_step(before);
        self.raw.mut_store().set_conf_state(state.clone());
        self.members = members;
        self.peer_contact_at
            .retain(|id, _| self.members.contains_key(id));
        Ok(state)
    }

    /// Starts a ReadIndex request. Its result arrives in [`Ready::reads`].
    pub fn read_index(&mut self, context: u64) {
        self.quiesced_at = None;
        let context = context.to_be_bytes().to_vec();
        if self.is_leader() && !self.raw.raft.promotable() {
            self.read_index_as_learner(context);
        } else {
            self.raw.read_index(context);
        }
    }

    /// Starts a leader transfer, and revokes the lease for the rest of the term.
    pub fn transfer_leader(&mut self, to: ReplicaId) {
        if self.may_propose() && to != self.replica && self.members.contains_key(&to) {
            self.revoke_follower_leases();
            self.quiesced_at = None;
            self.lease.revoke();
            self.transferring = true;
            self.raw.transfer_leader(to.0);
        }
    }

    pub fn snapshot_failed(&mut self, to: ReplicaId) {
        self.raw
            .report_snapshot(to.0, raft::SnapshotStatus::Failure);
    }

    /// Reports that a replica has received a whole snapshot. If its Raft response has not arrived,
    /// the leader resumes sending entries to learn its state. Otherwise the leader would wait for
    /// that response for the rest of its term.
    pub fn snapshot_done(&mut self, to: ReplicaId) {
        let progress = self.raw.raft.prs().get(to.0);
        if progress.is_some_and(|progress| progress.state == raft::ProgressState::Snapshot) {
            self.raw.report_snapshot(to.0, raft::SnapshotStatus::Finish);
        }
    }

    /// Takes the pending work. `append` is the number of the log append that will carry its writes,
    /// if it has any.
    pub fn ready(&mut self, append: u64) -> Option<Ready> {
        if self.installing || !self.raw.has_ready() {
            return None;
        }
        let mut ready = self.raw.ready();
        let number = ready.number();
        let mut work = Ready {
            messages: merge_appends(ready.take_messages()),
            entries: ready.take_entries(),
            hard_state: None,
            sync: ready.must_sync(),
            committed: ready.take_committed_entries(),
            snapshot: (!ready.snapshot().is_empty()).then(|| ready.snapshot().clone()),
            reads: ready
                .take_read_states()
                .iter()
                .filter_map(|r| {
                    Some((
                        u64::from_be_bytes(r.request_ctx.as_slice().try_into().ok()?),
                        r.index,
                    ))
                })
                .collect(),
            role_changed: ready.ss().is_some(),
        };
        if let Some(state) = ready.hs() {
            self.raw.mut_store().set_hard_state(state.clone());
        }
        // A new commit index alone is not written, because it can be learned again. It is written
        // with the next entries, though. A replica with an entry that follows a membership change
        // must know after a restart that the change was committed, or it would campaign with the
        // old membership.
        if work.sync || !work.entries.is_empty() {
            let state = self.raw.store().hard_state();
            if *state != self.written {
                self.written = state.clone();
                work.hard_state = Some(state.clone());
            }
        }
        let waiting = ready.take_persisted_messages();
        if let Some(snapshot) = &work.snapshot {
            let metadata = snapshot.get_metadata();
            self.raw.mut_store().reset(
                (metadata.index, metadata.term),
                metadata.get_conf_state().clone(),
            );
            self.installing = true;
        }
        self.raw.mut_store().append(&work.entries);
        self.raw.advance_append_async(ready);
        // raft-rs empties this buffer, but would keep the capacity of its largest append forever.
        let unstable = &mut self.raw.raft.raft_log.unstable;
        unstable.entries.shrink_to(SPARE_ENTRIES);
        let written = work.sync || !work.entries.is_empty() || work.hard_state.is_some();
        if written || !self.unsynced.is_empty() {
            let append = if written {
                append
            } else {
                self.unsynced.back().map_or(append, |u| u.append)
            };
            self.unsynced.push_back(Unsynced {
                append,
                ready: number,
                messages: waiting,
            });
        } else {
            self.raw.on_persist_ready(number);
            work.messages.extend(waiting);
        }
        Some(work)
    }

    /// Suspends readies until [`RaftGroup::installed`] is called, while the group's initial state
    /// is written to the storage engine.
    pub fn await_installation(&mut self) {
        self.installing = true;
    }

    /// Reports that a snapshot is installed. `append` is the number of its log append.
    pub fn installed(&mut self, append: u64) {
        self.installing = false;
        if let Some(last) = self.unsynced.back_mut() {
            last.append = append;
        }
    }

    /// Reports that the appends up to this number are durable. Returns the messages that were
    /// waiting for them.
    pub fn persisted(&mut self, append: u64) -> Vec<Message> {
        let mut messages = Vec::new();
        while self
            .unsynced
            .front()
            .is_some_and(|u| u.append <= append && !(self.installing && self.unsynced.len() == 1))
        {
            let done = self
                .unsynced
                .pop_front()
                .expect("the loop has just seen it");
            let before = self.term_and_role();
            self.raw.on_persist_ready(done.ready);
            let applied = self.raw.store().applied().0;
            let log = &self.raw.raft.raft_log;
            if applied > log.applied && applied <= log.persisted {
                // The snapshot itself is now durable, not only the appends that preceded it.
                self.raw.advance_apply_to(applied);
            }
            self.after_step(before);
            messages.extend(done.messages);
        }
        messages
    }

    /// Whether [`RaftGroup::ready`] would return work.
    pub fn has_ready(&self) -> bool {
        !self.installing && self.raw.has_ready()
    }

    /// Returns the node of a replica, if it is known.
    pub fn node_of_replica(&self, replica: ReplicaId) -> Option<NodeId> {
        self.members.get(&replica).copied()
    }

    /// Returns the candidate whose node has the greatest `standing`, and then the longest log.
    fn best_of<S: Ord>(
        &self,
        candidates: impl Iterator<Item = ReplicaId>,
        standing: impl Fn(NodeId) -> S,
    ) -> Option<ReplicaId> {
        candidates.max_by_key(|id| {
            let matched = self.progress(*id).map_or(0, |it| it.matched);
            (
                self.node_of_replica(*id).map(&standing),
                matched,
                std::cmp::Reverse(*id),
            )
        })
    }

    /// Returns the other active voter whose node has the greatest `standing`, and then the longest
    /// log. Returns `None` if there is none, if this replica is not the leader, or if a transfer is
    /// already in progress.
    pub fn best_successor<S: Ord>(&self, standing: impl Fn(NodeId) -> S) -> Option<ReplicaId> {
        if !self.may_propose() {
            return None;
        }
        let voters = self.voters().to_vec();
        let progress = self
            .raw
            .raft
            .prs()
            .iter()
            .filter(|(id, p)| **id != self.replica.0 && voters.contains(id) && p.recent_active);
        self.best_of(progress.map(|(id, _)| ReplicaId(*id)), standing)
    }

    /// Like [`Self::best_successor`], for the voters in `among` that are reachable and caught up.
    pub fn best_successor_among<S: Ord>(
        &self,
        among: &[ReplicaId],
        standing: impl Fn(NodeId) -> S,
        now: Now,
    ) -> Option<ReplicaId> {
        let caught_up = among.iter().filter(|id| self.is_caught_up(**id, now));
        self.best_of(caught_up.copied(), standing)
    }

    /// Sets the node of each replica from a snapshot.
    pub fn set_members(&mut self, members: BTreeMap<ReplicaId, NodeId>) {
        self.members = members;
    }

    /// Records that a snapshot has applied all entries up to `index`.
    pub fn applied_by_snapshot(&mut self, index: u64, term: u64) {
        self.raw.mut_store().set_applied((index, term));
        self.replay_to = self.replay_to.max(index);
    }

    /// Records that all entries up to `index` are applied.
    pub fn applied(&mut self, index: u64, term: u64) {
        self.raw.mut_store().set_applied((index, term));
        self.raw.advance_apply_to(index);
    }

    /// Returns the lease timestamps for an outgoing message: `sent_at` and `echo`.
    pub fn lease_timestamps(&self, message: &Message, now: Now) -> (u64, u64) {
        let (term, leader, at) = self.leader_contact;
        let echo = if term == self.term() && leader.0 == message.to && message.term == term {
            at
        } else {
            0
        };
        (if self.is_leader() { now.mono_us } else { 0 }, echo)
    }

    /// Returns the node that a message is addressed to.
    pub fn node_of(&self, message: &Message) -> Option<NodeId> {
        self.node_of_replica(ReplicaId(message.to))
    }

    // ---- Helpers ----

    fn term_and_role(&self) -> (u64, StateRole) {
        (self.raw.raft.term, self.raw.raft.state)
    }

    /// Runs after each call into Raft. Wakes the group, handles a change of term or role, and
    /// restores the seeded election timeout, which raft-rs redraws from a thread-local generator on
    /// each reset.
    fn after_step(&mut self, before: (u64, StateRole)) {
        self.quiesced_at = None;
        if self.term_and_role() != before {
            if self.is_leader() {
                let term = self.term();
                self.lease.begin(term);
            }
            self.transferring = false;
            self.draw_timeout();
        } else if self.raw.raft.randomized_election_timeout() != self.timeout {
            self.raw.raft.set_randomized_election_timeout(self.timeout);
        }
    }

    fn draw_timeout(&mut self) {
        let span = (ELECTION_TICKS_MAX - ELECTION_TICKS) as u64;
        self.timeout = ELECTION_TICKS + (next_random(&mut self.random) % span) as usize;
        self.raw.raft.set_randomized_election_timeout(self.timeout);
    }
}

#[cfg(test)]
mod tests;
