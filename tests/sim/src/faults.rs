//! Fault injection. [`super::schedule`] decides which faults occur and when.

use std::collections::BTreeSet;

use kv_core::ids::{GroupId, NodeId};
use kv_core::reactor::Input;

use super::network::NetworkConditions;
use super::node::{Process, REACTORS};
use super::schedule::{Fault, add_clock_steps};
use super::world::{Event, World};

impl World {
    /// Adds the usual steps of the clocks to a world with a plan of its own. They must change no
    /// result and no speed.
    pub(super) fn with_clock_steps(mut self) -> World {
        let mut faults = Vec::new();
        add_clock_steps(self.seed, self.plan.nodes, &mut faults);
        for (at, fault) in faults {
            self.push(at, Event::Fault(fault));
        }
        self
    }

    pub(super) fn inject(&mut self, fault: Fault) {
        // These faults must not disturb even a healthy cluster.
        if self.healed && !matches!(fault, Fault::Gossip { .. } | Fault::WallClockOffset { .. }) {
            return;
        }
        self.trace
            .note(self.at_us, &[10], || format!("fault: {fault:?}"));
        match fault {
            Fault::Crash { node } => self.crash(node),
            Fault::CrashBetween { node, outputs } => self.node(node).crash_after = Some(outputs),
            Fault::CrashAll => self.ids().for_each(|node| self.crash(node)),
            Fault::Start { node } => self.start(node),
            Fault::CopyDisk { node } => self.copy_disk(node),
            Fault::RestoreCopy { node } => self.restore_copy(node),
            Fault::RunCopy { node } => self.run_copy_beside(node),
            Fault::LoseDisk { node } => {
                self.lose_disk(node);
                self.counts.disks_lost += 1;
            }
            Fault::FlipBit { node, choice } => {
                self.crash(node);
                let node = self.node(node);
                node.flipped |= node.disk.log.flip(choice);
            }
            // Before the first commit, this disk may hold the only replica of the metadata.
            Fault::BreakSector { .. } if self.nodes.iter().all(|n| n.view.revision() <= 1) => {}
            Fault::BreakSector { node, choice } => {
                let done = self.node(node).disk.break_sector(choice);
                self.check(done.map_err(|error| error.to_string()));
            }
            Fault::Suspend { node } => self.suspend(node),
            Fault::Resume { node } => self.resume(node),
            Fault::NetworkConditions(conditions) => self.network.conditions = conditions,
            Fault::Drift { node, ppm } => {
                let at = self.at_us;
                self.node(node).clock.drift(at, ppm);
            }
            Fault::WallClockOffset { node, offset_ms } => {
                self.node(node).clock.set_wall_offset(offset_ms);
                let ahead = self
                    .nodes
                    .iter()
                    .filter(|it| it.clock.is_far_ahead(self.at_us));
                self.invariants.were_clocks_ahead |= ahead.count() > 1;
            }
            Fault::Heal => self.heal(),
            other => self.inject_other(other),
        }
    }

    fn inject_other(&mut self, fault: Fault) {
        match fault {
            Fault::Cut { from, to } => self.network.cut(from, to),
            Fault::Break { from, to } => drop(self.network.broken.insert((from, to))),
            Fault::Restore { from, to } => self.network.restore(from, to),
            Fault::Isolate { node } => self.isolate(node, true),
            Fault::Reconnect { node } => self.isolate(node, false),
            Fault::SlowDisk { node } => self.node(node).disk.speed = super::disk::Speed::SLOW,
            Fault::NormalDisk { node } => self.node(node).disk.speed = super::disk::Speed::NORMAL,
            Fault::LowSpace { node } => self.broadcast(node, || Input::RejectWrites(true)),
            Fault::Full { node } => {
                self.counts.disks_full += 1;
                self.node(node).disk.set_full(true);
                self.broadcast(node, || Input::RejectWrites(true));
                self.reject_entries(node, true);
            }
            Fault::FreeSpace { node } => {
                self.node(node).disk.set_full(false);
                self.reject_entries(node, false);
                self.broadcast(node, || Input::RejectWrites(false));
            }
            Fault::WantFlush { node } => self.broadcast(node, || Input::WantFlush),
            Fault::TransferAllLeaders { node } => {
                self.counts.graceful_stops += 1;
                self.node(node).is_stopping = true;
                self.broadcast(node, || Input::TransferAllLeaders);
            }
            Fault::Gossip { node, suspects } => {
                let suspects: BTreeSet<NodeId> = self
                    .ids()
                    .filter(|id| suspects >> id & 1 == 1)
                    .map(NodeId)
                    .collect();
                self.broadcast(node, || Input::Suspects(suspects.clone()));
            }
            Fault::Transfer { pick } => drop(self.transfer(pick)),
            Fault::LateTransfer { pick, late_us } => self.late_transfer(pick, late_us),
            Fault::IsolateLeader { pick, for_us } => self.isolate_leader(pick, for_us),
            Fault::SuspendLeader { pick, for_us } => {
                if let Some((_, leader)) = self.leader(pick) {
                    self.suspend(leader);
                    self.push(
                        self.at_us + for_us,
                        Event::Fault(Fault::Resume { node: leader }),
                    );
                }
            }
            Fault::RestartLeaseVoter {
                pick,
                isolated_us,
                for_us,
            } => self.restart_lease_voter(pick, isolated_us, for_us),
            Fault::SplitWithStalledDisk { pick, for_us } => {
                self.split_with_stalled_disk(pick, for_us)
            }
            Fault::SplitWithLostResponses { pick, for_us } => {
                self.split_with_lost_responses(pick, for_us)
            }
            Fault::SplitWithoutFollower { pick, for_us } => {
                self.split_without_follower(pick, for_us)
            }
            other => self.fail(format!("unknown fault: {other:?}")),
        }
    }

    /// Sends an input to all reactors of a node, if the node is running.
    fn broadcast(&mut self, node: u64, input: impl Fn() -> Input) {
        if self.node(node).is_running() {
            for reactor in 0..REACTORS {
                self.deliver(node, reactor, input());
            }
        }
    }

    /// Tells all reactors of a node whether the disk has only the space left that is reserved for
    /// recovery. They receive this in their next step.
    fn reject_entries(&mut self, node: u64, reject: bool) {
        for slot in &mut self.node(node).slots {
            slot.inbox.push(Input::RejectEntries(reject));
        }
    }

    pub(crate) fn suspend(&mut self, node: u64) {
        if self.node(node).is_running() {
            self.node(node).process = Process::Suspended;
            self.counts.suspensions += 1;
        }
    }

    fn isolate(&mut self, node: u64, cut: bool) {
        for other in self.ids().filter(|other| *other != node) {
            for (from, to) in [(node, other), (other, node)] {
                if cut {
                    self.network.cut(from, to)
                } else {
                    self.network.restore(from, to)
                }
            }
        }
    }

    /// Ends all faults. Permanently lost nodes stay lost.
    fn heal(&mut self) {
        self.healed = true;
        self.network.restore_all();
        let at = self.at_us;
        for id in self.ids() {
            let node = self.node(id);
            node.crash_after = None;
            node.clock.set_wall_offset(0);
            node.clock.drift(at, 0);
            node.disk.speed = super::disk::Speed::NORMAL;
            node.disk.set_full(false);
            self.resume(id);
            // Otherwise the node could hit the corruption later, when no more faults may occur.
            if self.node(id).disk.is_corrupt {
                self.lose_disk(id);
            }
            // A node that is transferring all its leaders is shutting down, so complete the
            // shutdown.
            if self.node(id).is_stopping {
                self.crash(id);
            }
            self.start(id);
            self.reject_entries(id, false);
            self.broadcast(id, || Input::RejectWrites(false));
        }
        self.network.conditions = NetworkConditions::NORMAL;
    }

    // ---- leaders ----

    /// Picks a group whose leader is on a running node. Returns the group and that node.
    fn leader(&mut self, pick: u64) -> Option<(GroupId, u64)> {
        let mut led: Vec<(GroupId, u64)> = Vec::new();
        for node in self.nodes.iter().filter(|n| n.is_running()) {
            let groups = node
                .slots
                .iter()
                .flat_map(|c| c.reactor.inspect())
                .filter(|(g, _)| g.is_leader());
            led.extend(groups.map(|(group, _)| (group.id, node.id)));
        }
        led.sort_unstable();
        led.get((pick % led.len().max(1) as u64) as usize).copied()
    }

    /// Returns the nodes of a group's other voters.
    pub(super) fn followers(&mut self, group: GroupId, leader: u64) -> Vec<u64> {
        let slots = self
            .node(leader)
            .slots
            .iter()
            .flat_map(|c| c.reactor.inspect());
        let mut nodes: Vec<u64> = slots
            .filter(|(g, _)| g.id == group)
            .flat_map(|(g, _)| g.members().values().map(|n| n.0))
            .collect();
        nodes.retain(|node| *node != leader);
        nodes
    }

    fn transfer(&mut self, pick: u64) -> Option<(GroupId, u64, u64)> {
        let (group, leader) = self.leader(pick)?;
        let to = *self
            .followers(group, leader)
            .get((pick >> 32) as usize % 2)?;
        self.transfer_to(group, leader, to);
        self.counts.transfers += 1;
        Some((group, leader, to))
    }

    fn transfer_to(&mut self, group: GroupId, leader: u64, to: u64) {
        let reactor = kv_core::wire::reactor_of(group, REACTORS);
        self.node(leader).slots[reactor as usize]
            .reactor
            .transfer(group, NodeId(to));
        self.wake(leader, reactor, 0);
    }

    /// Delays a leader transfer's message to campaign until the leader has aborted the transfer.
    /// From then on, no follower can reach the leader.
    fn late_transfer(&mut self, pick: u64, late_us: u64) {
        let Some((group, leader)) = self.leader(pick) else {
            return;
        };
        let followers = self.followers(group, leader);
        let Some(to) = followers
            .get((pick >> 32) as usize % followers.len().max(1))
            .copied()
        else {
            return;
        };
        self.counts.late_transfers += 1;
        let release = self.at_us + late_us;
        self.network.hold(leader, to, release);
        self.transfer_to(group, leader, to);
        for other in followers {
            self.push(
                release - 100,
                Event::Fault(Fault::Cut {
                    from: other,
                    to: leader,
                }),
            );
            self.push(
                release + 1_500_000,
                Event::Fault(Fault::Restore {
                    from: other,
                    to: leader,
                }),
            );
        }
    }

    fn isolate_leader(&mut self, pick: u64, for_us: u64) {
        let Some((_, leader)) = self.leader(pick) else {
            return;
        };
        self.counts.leaders_isolated += 1;
        let end = self.at_us + for_us;
        let (outwards, inwards) =
            [(true, true), (true, true), (true, false), (false, true)][(pick >> 40) as usize % 4];
        for other in self.ids().filter(|other| *other != leader) {
            for (from, to, cut) in [(leader, other, outwards), (other, leader, inwards)] {
                if cut {
                    self.network.cut(from, to);
                    self.push(end, Event::Fault(Fault::Restore { from, to }));
                }
            }
        }
    }

    /// Cuts one follower off from the leader for about an election timeout, and then restarts the
    /// other follower, which has kept the lease alive.
    fn restart_lease_voter(&mut self, pick: u64, isolated_us: u64, for_us: u64) {
        let Some((group, leader)) = self.leader(pick) else {
            return;
        };
        let followers = self.followers(group, leader);
        let &[a, b, ..] = followers.as_slice() else {
            return;
        };
        let (isolated, restarted) = if pick >> 33 & 1 == 0 { (a, b) } else { (b, a) };
        self.counts.lease_voters_restarted += 1;
        let (now, end) = (self.at_us, self.at_us + isolated_us + for_us);
        for (from, to) in [(leader, isolated), (isolated, leader)] {
            self.network.cut(from, to);
            self.push(end, Event::Fault(Fault::Restore { from, to }));
        }
        let restart = now + isolated_us;
        self.push(restart, Event::Fault(Fault::Crash { node: restarted }));
        self.push(
            restart + 1_000 + (pick >> 34) % 30_000,
            Event::Fault(Fault::Start { node: restarted }),
        );
        for (from, to) in [(leader, restarted), (restarted, leader)] {
            self.push(restart, Event::Fault(Fault::Cut { from, to }));
            self.push(end, Event::Fault(Fault::Restore { from, to }));
        }
    }
}
