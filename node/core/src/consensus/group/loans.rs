//! Loans: a leader lends its lease to followers, which then serve strong reads by themselves (after Moraru et al., "Paxos Quorum Leases", 2014).
//!
//! ```text
//!   follower, all applied ── Borrow{term, index} ──► leader, all applied, with a lease ── Loan{for so long} ──► follower reads while its log ends there
//!   an entry behind that index ── append ──► follower: its log ends elsewhere ── answer ──► leader: that loan is back
//!                                            others' answers wait at the leader until each loan is back or has run out
//! ```
//! So an append is the recall too, and a write costs no round more: it waits for every borrower instead of a majority.
//!
//! Invariant: while a follower reads by a loan, nothing behind its index is committed anywhere.
//! - By this leader: raft sees no answer that would let it, and so hands over to nobody either.
//! - By another: a loan ends within the lease, and the lender, whose own vote the lease counts on, grants none until then even if it is deposed.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};

use super::{Group, next_random};
use crate::ids::{NodeId, ReplicaId};
use crate::mutants::{Mutant, active};
use crate::time::{DRIFT_US, ELECTION_TICKS, Now, TICK_US};
use crate::wire::{Borrow, Loan};

/// The longest loan, µs: it is asked for at each tick, and outlasts one that is late. So long, and up to a tick, writes wait for a borrower that died.
pub const LOAN_US: u64 = 5 * TICK_US / 2;

/// What a leader has lent. It outlives the term: the vote is held back until all of it has run out.
#[derive(Debug, Default)]
pub(super) struct Lent {
    /// Where the log ended.
    index: u64,
    /// By borrower: until when, monotonic µs.
    until: BTreeMap<ReplicaId, u64>,
    /// The furthest answer of each replica that raft has yet to see.
    held: BTreeMap<ReplicaId, Message>,
}

/// What a follower has asked for, and got.
#[derive(Debug, Default)]
pub(super) struct Borrowed {
    /// The last question, and when it was asked, monotonic µs.
    asked: Option<(Question, u64)>,
    /// One that was answered, and until when that holds, monotonic µs.
    got: Option<(Question, u64)>,
}

#[derive(Clone, Copy, Debug)]
struct Question {
    /// Random, so that the answer to one of an earlier life of the process is none.
    number: u64,
    term: u64,
    index: u64,
}

impl Group {
    // ---- the follower ----

    /// The question for a loan and whom to ask, if this replica has applied all that it has.
    pub fn borrow(&mut self, now: Now) -> Option<(NodeId, Borrow)> {
        let (_, leader) = self.leader().filter(|_| !self.is_leader())?;
        if !self.has_applied_all() {
            return None;
        }
        let question = Question {
            number: next_random(&mut self.random),
            term: self.term(),
            index: self.last_index(),
        };
        self.borrowed.asked = Some((question, now.mono_us));
        let borrow = Borrow {
            group: self.id.0,
            replica: self.replica.0,
            number: question.number,
            term: question.term,
            index: question.index,
            served: None,
        };
        Some((leader, borrow))
    }

    /// The leader's answer. It counts from the question on, and is the shorter for clocks that drift.
    pub fn take_loan(&mut self, loan: &Loan) {
        let asked = self.borrowed.asked;
        if let Some((question, at_us)) = asked.filter(|(asked, _)| asked.number == loan.number) {
            let for_us = loan.for_us.min(LOAN_US);
            let drift_us = (for_us * DRIFT_US).div_ceil(TICK_US * ELECTION_TICKS as u64);
            self.borrowed.got = Some((question, at_us + for_us - drift_us));
        }
    }

    /// Until when this follower may serve strong reads by a loan, monotonic µs; 0: not at all.
    pub fn borrowed_until(&self) -> u64 {
        match self.borrowed.got {
            Some((loan, until)) if (loan.term, loan.index) == (self.term(), self.last_index()) => {
                until
            }
            _ => 0,
        }
    }

    /// Whether the leader's writes may still wait for this replica.
    pub fn may_owe(&self, now: Now) -> bool {
        let asked = self.borrowed.asked;
        asked.is_some_and(|(_, at_us)| now.mono_us < at_us + LOAN_US)
    }

    // ---- the leader ----

    /// Lends to a voter whose log ends where this one does. `lease_until` is until when this leader may serve strong reads itself.
    pub fn lend(&mut self, borrow: &Borrow, lease_until: u64, now: Now) -> Option<Loan> {
        let for_us = lease_until.saturating_sub(now.mono_us).min(LOAN_US);
        let may = for_us > 0
            && self.may_propose()
            && (borrow.term, borrow.index) == (self.term(), self.last_index())
            && self.has_applied_all()
            && !self.is_changing()
            && borrow.replica != self.replica.0
            && self.voters().contains(&borrow.replica);
        if !may {
            return None;
        }
        // Loans at an earlier index are over, or this one would not be committed.
        self.lent.index = borrow.index;
        let until = self.lent.until.entry(ReplicaId(borrow.replica));
        let until = until.or_default();
        *until = (now.mono_us + for_us).max(*until);
        Some(Loan {
            group: self.id.0,
            number: borrow.number,
            for_us,
        })
    }

    /// Until when somebody may read by a loan of this replica, monotonic µs.
    pub(super) fn lent_until(&self) -> u64 {
        self.lent.until.values().copied().max().unwrap_or(0)
    }

    /// Keeps an answer from raft that could commit something behind a loan; gives any other message back.
    pub(super) fn hold_for_loans(&mut self, message: Message) -> Option<Message> {
        let is_behind = !self.lent.until.is_empty()
            && self.is_leader()
            && message.get_msg_type() == MessageType::MsgAppendResponse
            && !message.reject
            && message.term == self.term()
            && message.index > self.lent.index;
        if !is_behind || active(Mutant::CommitsPastLoans) {
            return Some(message);
        }
        let from = ReplicaId(message.from);
        self.lent.until.remove(&from);
        let held = self.lent.held.get(&from);
        if self.progress(from).is_some() && held.is_none_or(|held| held.index < message.index) {
            self.lent.held.insert(from, message);
        }
        None
    }

    /// Forgets loans that have run out; once none is left raft gets the answers that waited.
    pub(super) fn settle_loans(&mut self, now: Now) {
        if self.lent.until.is_empty() && self.lent.held.is_empty() {
            return;
        }
        self.lent.until.retain(|_, until| now.mono_us < *until);
        if !self.lent.until.is_empty() {
            return;
        }
        for message in std::mem::take(&mut self.lent.held).into_values() {
            let before = self.turn();
            // One of a term that has ended meanwhile is refused as any that is late.
            let _ = self.raw.step(message);
            self.after(before);
        }
    }

    /// Has loans come back before a successor is told to campaign: raft tells it once it has the whole log, so the log gets an empty entry.
    pub(super) fn recall_loans(&mut self) {
        if !self.lent.until.is_empty() && !active(Mutant::HandsOverWithLoans) {
            // Refused only where much waits to be committed, which is behind the loans as well.
            let _ = self.propose(Bytes::new());
        }
    }

    fn has_applied_all(&self) -> bool {
        !self.is_restoring() && self.log().applied().0 == self.last_index()
    }
}

#[cfg(test)]
mod tests {
    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::{GroupLog, Tick};
    use crate::ids::GroupId;
    use crate::time::LEASE_US;
    use crate::wire::RaftMessage;

    /// Three replicas of which the first leads, and the third may be cut off.
    struct Three {
        groups: Vec<Group>,
        now: Now,
        is_cut: bool,
    }

    impl Three {
        fn new() -> Three {
            let now = Now {
                mono_us: 10_000_000,
                wall_ms: 0,
            };
            let group = |replica| {
                let conf = ConfState {
                    voters: vec![1, 2, 3],
                    ..Default::default()
                };
                let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
                let members = (1..=3).map(|n| (ReplicaId(n), NodeId(n))).collect();
                Group::new(GroupId(5), ReplicaId(replica), log, members, 7, false, now).unwrap()
            };
            let mut three = Three {
                groups: (1..=3).map(group).collect(),
                now,
                is_cut: false,
            };
            three.groups[0].campaign(now);
            three.talk();
            three
        }

        /// Until nobody has anything to say.
        fn talk(&mut self) {
            while let Some(group) = self.groups.iter_mut().find(|group| group.has_work()) {
                let work = group.ready(1).unwrap();
                if let Some(last) = work.committed.last() {
                    group.applied(last.index, last.term);
                }
                let messages = [work.messages, group.persisted(1)].concat();
                let stamped = messages
                    .into_iter()
                    .map(|m| (group.stamps(&m, self.now), m));
                for (stamps, message) in stamped.collect::<Vec<_>>() {
                    self.deliver(stamps, message);
                }
            }
        }

        fn deliver(&mut self, (sent_at, echo): (u64, u64), message: Message) {
            let (from, to) = (message.from, message.to);
            let incoming = RaftMessage {
                group: GroupId(5),
                sent_at,
                echo,
                message,
            };
            if !self.is_cut || from != 3 && to != 3 {
                self.groups[to as usize - 1].step(NodeId(from), incoming, self.now);
            }
        }

        /// The third asks for a loan.
        fn borrow(&mut self) -> Option<Loan> {
            let (_, borrow) = self.groups[2].borrow(self.now)?;
            let lease = self.groups[0].lease_until();
            let loan = self.groups[0].lend(&borrow, lease, self.now)?;
            self.groups[2].take_loan(&loan);
            Some(loan)
        }

        fn write(&mut self) -> u64 {
            let (index, _) = self.groups[0].propose(Bytes::from_static(b"x")).unwrap();
            self.talk();
            index
        }

        /// The leader has a tick so much later, µs.
        fn pass(&mut self, us: u64) {
            self.now.mono_us += us;
            let now = self.now;
            self.groups[0].tick_or_rest(Tick { number: 1, now }, false);
            self.talk();
        }
    }

    #[test]
    fn a_write_ends_a_loan_and_takes_no_time_for_that() {
        let mut three = Three::new();
        three.borrow().unwrap();
        let until = three.now.mono_us + LOAN_US * 9 / 10;
        assert_eq!(three.groups[2].borrowed_until(), until);
        let index = three.write();
        assert_eq!(three.groups[0].committed(), index);
        assert_eq!(three.groups[2].borrowed_until(), 0);
    }

    #[test]
    fn a_write_waits_for_a_borrower_that_is_away_until_its_loan_has_run_out() {
        let mut three = Three::new();
        three.borrow().unwrap();
        three.is_cut = true;
        let index = three.write();
        three.pass(LOAN_US - 1);
        assert_eq!(three.groups[0].committed(), index - 1);
        assert!(three.borrow().is_none(), "its log ends before the write");
        three.pass(1);
        assert_eq!(three.groups[0].committed(), index);
    }

    #[test]
    fn a_hand_over_waits_likewise() {
        let mut three = Three::new();
        three.borrow().unwrap();
        three.is_cut = true;
        three.groups[0].transfer(ReplicaId(2));
        three.pass(LOAN_US - 1);
        assert!(three.groups[0].is_leader());
        three.pass(1);
        assert!(three.groups[1].is_leader());
    }

    #[test]
    fn a_loan_ends_within_the_lease() {
        let mut three = Three::new();
        three.now.mono_us += LEASE_US - 1000;
        assert_eq!(three.borrow().unwrap().for_us, 1000);
        three.now.mono_us += 1000;
        assert!(three.borrow().is_none());
    }

    #[test]
    fn the_answer_to_an_earlier_question_is_no_loan() {
        let mut three = Three::new();
        let late = three.borrow().unwrap();
        let until = three.groups[2].borrowed_until();
        three.now.mono_us += TICK_US;
        three.groups[2].borrow(three.now).unwrap();
        three.groups[2].take_loan(&late);
        assert_eq!(three.groups[2].borrowed_until(), until);
    }

    #[test]
    fn a_lender_that_is_deposed_grants_no_vote_until_its_loans_have_run_out() {
        let mut three = Three::new();
        three.borrow().unwrap();
        let hear = |three: &mut Three, kind, term| {
            let mut message = Message {
                from: 2,
                to: 1,
                term,
                log_term: 1,
                index: 1,
                ..Default::default()
            };
            message.set_msg_type(kind);
            three.deliver((0, 0), message);
            (three.groups[0].term(), three.groups[0].hard_state().vote)
        };
        assert_eq!(hear(&mut three, MessageType::MsgAppendResponse, 2), (2, 0));
        three.now.mono_us += LOAN_US - 1;
        assert_eq!(hear(&mut three, MessageType::MsgRequestVote, 3), (2, 0));
        three.now.mono_us += 1;
        assert_eq!(hear(&mut three, MessageType::MsgRequestVote, 3), (3, 2));
    }
}
