//! Starts nodes from copies of their disks.
//!
//! A copy either replaces a node that is down and receives its frames, or runs beside the original
//! and receives nothing, because peers send to the original's address. The real transport would
//! also refuse the second kind. The simulator delivers its frames, to test the core alone.
//!
//! Invariant: a copy never registers, and its metadata replica never votes or accepts an entry
//! (docs/architecture/copies.md).

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::ids::{GroupId, NodeId};
use kv_core::reactor::{Fatal, Input, Output, Reactor};
use kv_core::rollback::stored_marks;
use kv_core::store::LogStore as _;
use kv_core::wire::receivers;

use crate::disk::Disk;
use crate::node::{Node, REACTORS};
use crate::world::{Event, World};

/// How long a copy runs unless it stops by itself, in µs.
const LIFETIME_US: u64 = 3_000_000;
/// The interval between the steps of a copy, in µs.
const STEP_US: u64 = 20_000;

/// The copies of disks, and the processes that run on them, by node ID.
#[derive(Default)]
pub(crate) struct Copies {
    disks: BTreeMap<u64, Disk>,
    running: BTreeMap<u64, RunningCopy>,
}

/// A process that runs on a copy. Only its first reactor runs, which hosts the metadata replica.
struct RunningCopy {
    node: Node,
    until_us: u64,
    /// Whether the copy receives the frames for its node.
    replaces_original: bool,
    metadata_at_start: Option<RaftState>,
}

/// The term, the vote and the last index of a replica.
type RaftState = (u64, u64, u64);

fn metadata_state(reactor: &Reactor) -> Option<RaftState> {
    let (group, _) = reactor.inspect().find(|(it, _)| it.id == GroupId::META)?;
    Some((group.term(), group.hard_state().vote, group.last_index()))
}

impl World {
    pub(super) fn copy_disk(&mut self, id: u64) {
        if self.node(id).is_running() && !self.node(id).disk.is_corrupt {
            let disk = self.node(id).disk.copy();
            self.copies.disks.insert(id, disk);
        }
    }

    /// Starts a node from the copy of its disk, if there is one and the rollback is one of
    /// those that must be detected.
    pub(super) fn restore_copy(&mut self, id: u64) {
        let Some(disk) = self.copies.disks.remove(&id) else {
            return;
        };
        let mark_on = |disk: &Disk| {
            let logs = disk.log.copy().recover().ok()?;
            stored_marks(&logs).ok()?.remove(&id)
        };
        let copied = mark_on(&disk).unwrap_or_default();
        let views = self.nodes.iter().map(|node| &node.view);
        let voters = views.flat_map(|view| view.meta_replicas());
        let mut witnesses = voters.filter(|voter| voter.0 != id).peekable();
        let is_detectable = witnesses.peek().is_some()
            && witnesses.all(|voter| {
                let disk = &self.nodes[voter.0 as usize - 1].disk;
                mark_on(disk).is_some_and(|known| known.is_after(&copied))
            });
        if is_detectable {
            self.start_copy(id, disk);
        }
    }

    /// Starts a second process of a running node, on a new copy of its disk.
    pub(super) fn run_copy_beside(&mut self, id: u64) {
        if self.node(id).is_running() && !self.node(id).disk.is_corrupt {
            let disk = self.node(id).disk.copy();
            self.counts.copies_beside_original += u64::from(self.start_copy(id, disk));
        }
    }

    pub(super) fn start_copy(&mut self, id: u64, disk: Disk) -> bool {
        let clock = self.node(id).clock.clone();
        let mut node = Node::new(id, clock, &self.plan);
        node.disk = disk;
        let mut random = self.random.fork();
        if let Err(error) = node.start(self.ids(), self.at_us, &mut random) {
            self.fail(format!("a copy of node {id} failed to start: {error:?}"));
            return false;
        }
        let reactor = &node.slots[0].reactor;
        // A sole voter needs no peer to confirm it, so only the transport can stop its copy.
        let metadata = reactor.inspect().find(|(it, _)| it.id == GroupId::META);
        if metadata.is_some_and(|(group, _)| group.voters().len() < 2) {
            return false;
        }
        let copy = RunningCopy {
            metadata_at_start: metadata_state(reactor),
            until_us: self.at_us + LIFETIME_US,
            replaces_original: !self.node(id).is_running(),
            node,
        };
        if self.copies.running.insert(id, copy).is_none() {
            self.push(self.at_us, Event::StepCopy(id));
        }
        true
    }

    /// Passes a frame for a node that is down to the copy that has taken its place.
    pub(super) fn deliver_to_copy(&mut self, id: u64, from: u64, frame: Bytes) {
        if let Some(copy) = self.copies.running.get_mut(&id)
            && copy.replaces_original
            && receivers(&frame, REACTORS).is_ok_and(|reactors| reactors.contains(&0))
        {
            let inbox = &mut copy.node.slots[0].inbox;
            inbox.push(Input::Frame(NodeId(from), frame));
        }
    }

    pub(super) fn step_copy(&mut self, id: u64) {
        let Some(mut copy) = self.copies.running.remove(&id) else {
            return;
        };
        let inputs = copy.node.take_inputs(0, self.at_us);
        let now = copy.node.clock.now(self.at_us);
        let slot = &mut copy.node.slots[0];
        let mut has_stopped = self.at_us >= copy.until_us;
        for output in slot.reactor.step(inputs, now) {
            match output {
                Output::Send { to, frame, .. } if to.0 != id => self.send(id, to, frame),
                Output::Append { number, .. } => slot.inbox.push(Input::Appended(number)),
                Output::Fatal(fatal) => {
                    let is_rollback = matches!(fatal, Fatal::DiskRolledBack(_));
                    self.counts.rollbacks_detected += u64::from(is_rollback);
                    has_stopped = true;
                    break;
                }
                _ => {}
            }
        }
        if metadata_state(&slot.reactor).is_some_and(|it| Some(it) != copy.metadata_at_start) {
            self.fail(format!(
                "a copy of node {id} took part in the metadata group"
            ));
        }
        let views = self.nodes.iter().map(|node| &node.view);
        let mut records = views.filter_map(|view| view.node(NodeId(id)));
        if records.any(|record| record.nonce == copy.node.disk.nonce) {
            self.fail(format!("a copy of node {id} was registered"));
        }
        if !has_stopped {
            self.copies.running.insert(id, copy);
            self.push(self.at_us + STEP_US, Event::StepCopy(id));
        }
    }
}
