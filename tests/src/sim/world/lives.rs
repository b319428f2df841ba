//! The lives of nodes: they start, crash, are suspended and woken, and step.

use super::Event;
use super::MILLISECOND;
use super::World;
use super::words::input_words;
use crate::sim::disk::RETRY_US;
use crate::sim::invariants::Place;
use crate::sim::node::Process;
use crate::sim::node::Refused;
use crate::sim::node::SHARDS;
use kv_core::shard::Input;
use kv_core::shard::Output;
use kv_core::shard::RecoverError;
use kv_core::store::Error;

impl World {
    pub(in crate::sim) fn start(&mut self, id: u64) {
        let (seeds, at) = (self.ids(), self.at_us);
        if self.node(id).process != Process::Off {
            return;
        }
        let mut random = self.random.fork();
        let node = self.node(id);
        match node.start(seeds, at, &mut random) {
            Ok(_) if node.flipped => {
                return self.fail(format!("node {id} started on a log with a flipped bit"));
            }
            Ok(logs) => {
                let result = self.invariants.on_recovered(id, &logs);
                self.check(result);
            }
            Err(Refused::Corrupt(_)) if node.flipped => {
                node.process = Process::Gone;
                self.counts.bits_flipped_and_refused += 1;
                return;
            }
            Err(Refused::Core(RecoverError::Store(error))) if node.disk.is_spoilt => {
                return self.end_by(id, &error);
            }
            Err(why) => return self.fail(format!("node {id} does not start: {why:?}")),
        }
        self.note_process(id);
        if self.node(id).life > 1 {
            self.counts.restarts += 1;
        }
        self.trace
            .note(at, &[2, id], || format!("node {id} starts"));
        for shard in 0..SHARDS {
            if id == 1 && shard == 0 && !self.bootstrapped {
                let state = Box::new(self.first_metadata());
                self.node(id).cells[0].inbox.push(Input::Bootstrap(state));
            }
            self.wake(id, shard, 0);
        }
    }

    pub(in crate::sim) fn crash(&mut self, id: u64) {
        if !matches!(self.node(id).process, Process::Running | Process::Suspended) {
            return;
        }
        let at = self.at_us;
        self.trace
            .note(at, &[3, id], || format!("node {id} crashes"));
        self.counts.crashes += 1;
        let cores: Vec<_> = self.node(id).cells.iter().map(|c| c.shard.counts).collect();
        cores.iter().for_each(|core| self.counts.add_core(core));
        let mut random = self.random.fork();
        self.node(id).crash(&mut random);
        if random.chance(300) {
            self.node(id)
                .clock
                .reboot(at, 1_000_000 * random.between(1, 1_000_000));
        }
        self.parked.remove(&id);
        self.invariants.on_crash(id);
        self.note_process(id);
        let lost: Vec<u64> = self
            .workload
            .open
            .iter()
            .filter(|(_, open)| open.node == id)
            .map(|(token, _)| *token)
            .collect();
        for token in lost {
            if let Some(client) = self.workload.abandon(token) {
                self.think(client);
            }
        }
        self.abandon_transactions(id);
    }

    /// The node is no more, and so is what it had.
    pub(in crate::sim) fn lose_disk(&mut self, id: u64) {
        self.crash(id);
        self.node(id).process = Process::Gone;
    }

    /// Its disk did not do what it was asked: the process ends, for good if the engine is not as it was written.
    pub(in crate::sim) fn end_by(&mut self, id: u64, error: &Error) {
        match error {
            Error::Corrupt { .. } if self.node(id).disk.is_spoilt => {
                self.lose_disk(id);
                self.counts.blocks_spoilt_and_met += 1;
            }
            // No disk that is only full or spoilt says that.
            Error::Failed(why) => self.fail(format!("node {id}: {why}")),
            _ => self.crash(id),
        }
    }

    pub(in crate::sim) fn wake(&mut self, node: u64, shard: u32, after_us: u64) {
        let after_us = after_us + self.node(node).cpu_wait_us;
        let at = self.at_us + after_us;
        let cell = &mut self.node(node).cells[shard as usize];
        if cell.wake_at.is_none_or(|wake| at < wake) {
            cell.wake_at = Some(at);
            self.push_at(after_us, node, Event::Wake { shard });
        }
    }

    /// Gives a shard an input; it is stepped a moment later, with whatever else has come by then.
    pub(in crate::sim) fn feed(&mut self, node: u64, shard: u32, input: Input) {
        self.node(node).cells[shard as usize].inbox.push(input);
        let most = if self.random.chance(10) {
            3 * MILLISECOND
        } else {
            40
        };
        let after = 1 + self.random.below(most);
        self.wake(node, shard, after);
    }

    pub(super) fn step(&mut self, id: u64, shard: u32) {
        let at = self.at_us;
        let waits = !self.node(id).cells[shard as usize].outputs.is_empty();
        if waits && !self.execute_all(id, shard) {
            return;
        }
        let node = self.node(id);
        let now = node.clock.now(at);
        let inputs = node.take_inputs(shard, at);
        let numbers = [4, id, u64::from(shard), inputs.len() as u64];
        let words = self
            .trace
            .has_text()
            .then(|| inputs.iter().map(input_words).collect::<Vec<_>>());
        let cell = &mut self.node(id).cells[shard as usize];
        cell.outputs = cell.shard.step(inputs, now).into();
        self.trace.note(at, &numbers, || {
            format!("node {id}.{shard} steps on {words:?}")
        });
        if !self.execute_all(id, shard) {
            return;
        }
        let cell = &self.node(id).cells[shard as usize];
        let next = cell.shard.next_time();
        let due = self.node(id).clock.when(next, at);
        self.wake(id, shard, due.max(at + 1) - at);
    }

    /// Does what the last step asked for, in its order; false if the node ends meanwhile, or the shard waits for space on its disk.
    fn execute_all(&mut self, id: u64, shard: u32) -> bool {
        let life = self.node(id).life;
        while self.node(id).life == life {
            let node = self.node(id);
            let outputs = &mut node.cells[shard as usize].outputs;
            if node.disk.is_full() && outputs.front().is_some_and(needs_space) {
                self.counts.waits_for_space += 1;
                self.wake(id, shard, RETRY_US);
                return false;
            }
            let Some(output) = outputs.pop_front() else {
                self.observe(id, shard);
                return true;
            };
            if let Some(left) = &mut node.crash_after {
                *left = left.saturating_sub(1);
                if *left == 0 {
                    self.counts.crashes_between_outputs += 1;
                    self.crash(id);
                    return false;
                }
            }
            self.execute(id, shard, output);
        }
        false
    }

    pub(super) fn observe(&mut self, id: u64, shard: u32) {
        let node = &self.nodes[id as usize - 1];
        let place = Place {
            node: id,
            life: node.life,
            shard,
            clock: &node.clock,
        };
        let cell = &node.cells[shard as usize];
        let result = self.invariants.on_step(place, &cell.shard, self.at_us);
        self.check(result);
    }
}

/// What a shard's own thread writes: it does nothing else before that is done.
fn needs_space(output: &Output) -> bool {
    matches!(output, Output::Write(_) | Output::Stage { .. })
}
