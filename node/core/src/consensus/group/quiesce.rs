//! Quiescence: an idle group skips Raft for ticks and heartbeats whose effect is known in advance.
//!
//! Heartbeats, their responses, leases and elections work as usual, but cost less. Any event wakes
//! only the local replica. A heartbeat that no longer matches the replica's state is then passed to
//! Raft.

use raft::{ProgressState, StateRole};

use super::RaftGroup;
use crate::ids::{NodeId, ReplicaId};
use crate::time::{HEARTBEAT_TICKS, Now, TICK_US};
use crate::wire::Heartbeat;

/// A leader quiesces only if all followers have responded within this time (two heartbeats), in µs.
const RESPONSE_AGE_MAX_US: u64 = 2 * HEARTBEAT_TICKS as u64 * TICK_US;
/// The ticks that a quiesced follower skips after a heartbeat. The next one is due by then.
const SKIPPED_TICKS: u64 = HEARTBEAT_TICKS as u64 + 1;

/// A tick of the reactor that owns a group.
#[derive(Clone, Copy, Debug)]
pub struct Tick {
    pub number: u64,
    pub now: Now,
}

impl Tick {
    /// Whether this is a heartbeat tick. All leaders send their heartbeats on the same tick.
    pub fn is_heartbeat(self) -> bool {
        self.number.is_multiple_of(HEARTBEAT_TICKS as u64)
    }
}

impl RaftGroup {
    /// Ticks the group. Returns true if it is quiesced, or false if Raft was ticked.
    ///
    /// `is_idle` means that the group's state machine has nothing to do. A quiesced group needs
    /// only the heartbeat ticks.
    pub fn tick_or_quiesce(&mut self, tick: Tick, is_idle: bool) -> bool {
        if self.is_leader() {
            self.expire_follower_leases(tick.now);
            if tick.is_heartbeat() {
                let quiesces = is_idle && self.can_quiesce(tick.now);
                self.quiesced_at = quiesces.then_some(tick.number);
            }
            if self.is_quiesced() {
                return true;
            }
            if tick.is_heartbeat() {
                self.raw.ping();
            }
        } else if let Some(since) = self.quiesced_at {
            if tick.number < since + SKIPPED_TICKS {
                return true;
            }
            self.wake(tick.number - 1);
        }
        self.tick(tick.now);
        false
    }

    /// Wakes the group at reactor tick `ticks`. A follower counts the ticks that it skipped toward
    /// its election timeout.
    pub fn wake(&mut self, ticks: u64) {
        if let Some(since) = self.quiesced_at.take()
            && !self.is_leader()
        {
            self.raw.raft.election_elapsed = ticks.saturating_sub(since) as usize;
        }
    }

    /// Whether all replicas have the whole log and have responded recently, and nothing is pending.
    fn can_quiesce(&self, now: Now) -> bool {
        let raft = &self.raw.raft;
        let log = &raft.raft_log;
        let last = log.last_index();
        let contact_at = |id: u64| {
            self.peer_contact_at
                .get(&ReplicaId(id))
                .copied()
                .unwrap_or(0)
        };
        let mut others = raft.prs().iter().filter(|(id, _)| **id != self.replica.0);
        !self.has_pending_work()
            && (log.committed, log.applied) == (last, last)
            && raft.lead_transferee.is_none()
            && raft.pending_read_count() == 0
            && !self.is_changing_membership()
            && others.all(|(id, progress)| {
                progress.state == ProgressState::Replicate
                    && progress.matched == last
                    && now.mono_us < contact_at(*id) + RESPONSE_AGE_MAX_US
            })
    }

    /// Whether anything remains to be written, sent or installed.
    fn has_pending_work(&self) -> bool {
        self.installing || !self.unsynced.is_empty() || self.raw.has_ready()
    }

    pub fn is_quiesced(&self) -> bool {
        self.quiesced_at.is_some()
    }

    /// Returns the heartbeats of a quiesced leader, each with its destination node.
    pub fn heartbeats(&self) -> impl Iterator<Item = (NodeId, Heartbeat)> + '_ {
        let others = self.raw.raft.prs().iter().map(|(id, _)| ReplicaId(*id));
        others.filter(|id| *id != self.replica).filter_map(|to| {
            let heartbeat = Heartbeat {
                group: self.id,
                from: self.replica,
                to,
                term: self.term(),
                commit: self.committed(),
            };
            Some((*self.members.get(&to)?, heartbeat))
        })
    }

    /// Handles a heartbeat that only confirms that the leader is alive. Returns false if the
    /// heartbeat must be passed to Raft instead.
    pub fn handle_heartbeat(
        &mut self,
        heartbeat: &Heartbeat,
        sent_at: u64,
        is_idle: bool,
        tick: Tick,
    ) -> bool {
        let raft = &self.raw.raft;
        let log = &raft.raft_log;
        let is_unchanged = (heartbeat.to, heartbeat.from.0, heartbeat.term)
            == (self.replica, raft.leader_id, raft.term)
            && raft.state == StateRole::Follower
            && (log.committed, log.last_index()) == (heartbeat.commit, heartbeat.commit)
            && !self.has_pending_work();
        if !is_unchanged {
            return false;
        }
        self.raw.raft.election_elapsed = 0;
        self.peer_contact_at
            .insert(heartbeat.from, tick.now.mono_us);
        self.record_leader_contact(heartbeat.term, heartbeat.from, sent_at, tick.now);
        self.record_leader_commit(heartbeat.commit, tick.now);
        self.record_voters_index(heartbeat.commit);
        self.quiesced_at = is_idle.then_some(tick.number);
        true
    }

    /// Handles a heartbeat response on a quiesced leader. Returns false if the response must be
    /// passed to Raft instead.
    pub fn handle_heartbeat_response(
        &mut self,
        heartbeat: &Heartbeat,
        echo: u64,
        now: Now,
    ) -> bool {
        let is_unchanged = self.is_quiesced()
            && self.is_leader()
            && (heartbeat.to, heartbeat.term, heartbeat.commit)
                == (self.replica, self.term(), self.last_index());
        let raft = &mut self.raw.raft;
        let progress = raft
            .mut_prs()
            .get_mut(heartbeat.from.0)
            .filter(|_| is_unchanged);
        let Some(progress) = progress else {
            return false;
        };
        progress.recent_active = true;
        self.peer_contact_at.insert(heartbeat.from, now.mono_us);
        self.lease.echo(heartbeat.term, heartbeat.from, echo);
        true
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use raft::eraftpb::{ConfState, HardState};

    use super::*;
    use crate::consensus::GroupLog;
    use crate::ids::GroupId;

    const LEADER: ReplicaId = ReplicaId(2);

    fn tick(number: u64) -> Tick {
        let now = Now {
            mono_us: number * TICK_US,
            wall_ms: 0,
        };
        Tick { number, now }
    }

    fn heartbeat(commit: u64) -> Heartbeat {
        Heartbeat {
            group: GroupId(5),
            from: LEADER,
            to: ReplicaId(1),
            term: 5,
            commit,
        }
    }

    /// Returns a follower that received a full Raft heartbeat on the first tick.
    fn follower() -> RaftGroup {
        let conf = ConfState {
            voters: vec![1, 2, 3],
            ..Default::default()
        };
        let log = GroupLog::new((0, 0), Vec::new(), HardState::default(), conf, (0, 0));
        let (id, replica) = (GroupId(5), ReplicaId(1));
        let now = tick(0).now;
        let mut group = RaftGroup::new(id, replica, log, BTreeMap::new(), 7, false, now).unwrap();
        receive_heartbeat(&mut group, tick(1));
        group
    }

    fn receive_heartbeat(group: &mut RaftGroup, tick: Tick) {
        let heartbeat = heartbeat(0).message(tick.now.mono_us, 0);
        group.step(NodeId(2), heartbeat, tick.now);
        while group.ready(1).is_some() {
            group.persisted(1);
        }
    }

    #[test]
    fn quiescence_does_not_change_the_election_timeout() {
        let campaigns_at = |quiesces: bool, wakes_at: u64| {
            let mut group = follower();
            let last = tick(6);
            if quiesces {
                assert!(group.handle_heartbeat(&heartbeat(0), last.now.mono_us, true, last))
            } else {
                receive_heartbeat(&mut group, last)
            }
            let ticks = (7..).find(|number| {
                if *number == wakes_at {
                    group.wake(number - 1);
                }
                let tick = tick(*number);
                // A quiesced group gets only the heartbeat ticks.
                if tick.is_heartbeat() || !group.is_quiesced() {
                    group.tick_or_quiesce(tick, true);
                }
                group.leader().is_none() && group.raw.raft.state != StateRole::Follower
            });
            ticks.unwrap()
        };
        let baseline = campaigns_at(false, 0);
        assert!((16..23).contains(&baseline), "{baseline}");
        for wakes_at in [0, 7, 9, 12] {
            assert_eq!(campaigns_at(true, wakes_at), baseline, "{wakes_at}");
        }
    }

    #[test]
    fn passes_mismatched_heartbeats_to_raft() {
        let at = tick(6);
        let handles = |heartbeat: &Heartbeat| follower().handle_heartbeat(heartbeat, 1, true, at);
        assert!(handles(&heartbeat(0)));
        assert!(!handles(&heartbeat(1)), "an entry is missing");
        let (term, from) = (6, ReplicaId(3));
        assert!(
            !handles(&Heartbeat {
                term,
                ..heartbeat(0)
            }),
            "a later term"
        );
        assert!(
            !handles(&Heartbeat {
                from,
                ..heartbeat(0)
            }),
            "another leader"
        );
        let mut group = follower();
        assert!(
            !group.handle_heartbeat_response(&heartbeat(0), 1, at.now),
            "not the leader"
        );
        // A vote that has not been written yet could be lost.
        let message = heartbeat(0).message(1, 0);
        let later = crate::wire::RaftMessage {
            message: raft::eraftpb::Message {
                term: 6,
                ..message.message.clone()
            },
            ..message
        };
        group.step(NodeId(2), later, at.now);
        assert!(!group.handle_heartbeat(
            &Heartbeat {
                term: 6,
                ..heartbeat(0)
            },
            1,
            true,
            at
        ));
    }
}
