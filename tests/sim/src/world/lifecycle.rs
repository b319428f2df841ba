//! The lifecycle of nodes: starting, crashing, waking and stepping.

use super::LocalEvent;
use super::MILLISECOND;
use super::World;
use super::describe::describe_input;
use crate::disk::RETRY_US;
use crate::invariants::ReactorContext;
use crate::node::Process;
use crate::node::REACTORS;
use crate::node::StartError;
use kv_core::reactor::Input;
use kv_core::reactor::Output;
use kv_core::reactor::RecoverError;
use kv_core::store::Error;

impl World {
    pub(crate) fn start(&mut self, id: u64) {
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
            Err(StartError::Corrupt(_)) if node.flipped => {
                node.process = Process::Gone;
                self.counts.bit_flips_detected += 1;
                return;
            }
            Err(StartError::Core(RecoverError::Store(error))) if node.disk.is_corrupt => {
                return self.stop_on_error(id, &error);
            }
            Err(why) => return self.fail(format!("node {id} failed to start: {why:?}")),
        }
        self.note_process(id);
        if self.node(id).generation > 1 {
            self.counts.restarts += 1;
            // The node counts as down meanwhile, and must not be replaced for that.
            let is_kept = self.plan.repair_after_ms == 0 && self.plan.operator_requests.is_empty();
            if is_kept && !self.plan.faults.is_empty() && random.chance(400) {
                let until_us = at + random.between(4_000, 12_000) * MILLISECOND;
                self.node(id).unregistered_until_us = until_us;
            }
        }
        self.trace
            .note(at, &[2, id], || format!("node {id} starts"));
        for reactor in 0..REACTORS {
            if id == 1 && reactor == 0 && !self.bootstrapped {
                let state = Box::new(self.first_metadata());
                self.node(id).slots[0].inbox.push(Input::Bootstrap(state));
            }
            self.wake(id, reactor, 0);
        }
        self.push_at(0, id, LocalEvent::HealthTick);
    }

    pub(crate) fn crash(&mut self, id: u64) {
        if !matches!(self.node(id).process, Process::Running | Process::Suspended) {
            return;
        }
        let at = self.at_us;
        self.trace
            .note(at, &[3, id], || format!("node {id} crashes"));
        self.counts.crashes += 1;
        self.abandon_direct_reads(id);
        let cores: Vec<_> = self
            .node(id)
            .slots
            .iter()
            .map(|c| *c.reactor.counts())
            .collect();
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
                self.schedule_client(client);
            }
        }
        self.abandon_transactions(id);
    }

    /// Removes a node and its data permanently.
    pub(crate) fn lose_disk(&mut self, id: u64) {
        self.crash(id);
        self.node(id).process = Process::Gone;
    }

    /// Stops a node after a storage error. If the engine is corrupt, the node never restarts.
    pub(crate) fn stop_on_error(&mut self, id: u64, error: &Error) {
        match error {
            Error::Corrupt { .. } if self.node(id).disk.is_corrupt => self.lose_disk(id),
            // A disk that is merely full or corrupt never returns this error.
            Error::Failed(why) => self.fail(format!("node {id}: {why}")),
            _ => self.crash(id),
        }
    }

    /// Returns whether a node continues after a failed read, which makes it damaged.
    pub(crate) fn survives(&mut self, id: u64, error: &Error) -> bool {
        let node = self.node(id);
        let survives = node.disk.is_corrupt && matches!(error, Error::Corrupt { .. });
        if survives {
            node.health.on_damage(&error.to_string());
            let is_new = node.disk.damage.replace(error.to_string()).is_none();
            self.counts.corrupt_blocks_detected += u64::from(is_new);
        }
        survives
    }

    pub(crate) fn wake(&mut self, node: u64, reactor: u32, after_us: u64) {
        let after_us = after_us + self.node(node).cpu_wait_us;
        let at = self.at_us + after_us;
        let slot = &mut self.node(node).slots[reactor as usize];
        if slot.wake_at.is_none_or(|wake| at < wake) {
            slot.wake_at = Some(at);
            self.push_at(after_us, node, LocalEvent::Wake { reactor });
        }
    }

    /// Queues an input for a reactor. The reactor steps shortly afterwards, with all inputs that
    /// have arrived by then.
    pub(crate) fn deliver(&mut self, node: u64, reactor: u32, input: Input) {
        self.node(node).slots[reactor as usize].inbox.push(input);
        let most = if self.random.chance(10) {
            3 * MILLISECOND
        } else {
            40
        };
        let after = 1 + self.random.below(most);
        self.wake(node, reactor, after);
    }

    /// Like [`Self::deliver`], but the input also waits while the node is suspended.
    pub(crate) fn deliver_later(&mut self, node: u64, reactor: u32, input: Input) {
        let input = Box::new(input);
        self.push_at(0, node, LocalEvent::Input { reactor, input });
    }

    pub(super) fn step(&mut self, id: u64, reactor: u32) {
        let at = self.at_us;
        let waits = !self.node(id).slots[reactor as usize].outputs.is_empty();
        if waits && !self.execute_all(id, reactor) {
            return;
        }
        let node = self.node(id);
        let now = node.clock.now(at);
        let inputs = node.take_inputs(reactor, at);
        let numbers = [4, id, u64::from(reactor), inputs.len() as u64];
        let inputs_text = self
            .trace
            .has_text()
            .then(|| inputs.iter().map(describe_input).collect::<Vec<_>>());
        let slot = &mut self.node(id).slots[reactor as usize];
        slot.outputs = slot.reactor.step(inputs, now).into();
        // Events are only logged. They must not shift crashes or change the trace's checksum.
        slot.outputs
            .retain(|output| !matches!(output, Output::Event(_)));
        self.trace.note(at, &numbers, || {
            format!("node {id}.{reactor} steps on {inputs_text:?}")
        });
        if !self.execute_all(id, reactor) {
            return;
        }
        let slot = &self.node(id).slots[reactor as usize];
        let next = slot.reactor.next_time();
        let due = self.node(id).clock.when(next, at);
        self.wake(id, reactor, due.max(at + 1) - at);
    }

    /// Executes the outputs of the last step in order. Returns false if the node stops or the
    /// reactor has to wait for disk space or for compactions.
    fn execute_all(&mut self, id: u64, reactor: u32) -> bool {
        let generation = self.node(id).generation;
        while self.node(id).generation == generation {
            let node = self.node(id);
            let outputs = &mut node.slots[reactor as usize].outputs;
            let blocks = node.disk.is_full() || node.disk.compactions.stalls();
            if blocks && outputs.front().is_some_and(needs_space) {
                self.counts.waits_for_space += 1;
                self.wake(id, reactor, RETRY_US);
                return false;
            }
            let Some(output) = outputs.pop_front() else {
                self.observe(id, reactor);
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
            self.execute(id, reactor, output);
        }
        false
    }

    pub(super) fn observe(&mut self, id: u64, reactor: u32) {
        let node = &self.nodes[id as usize - 1];
        let context = ReactorContext {
            node: id,
            generation: node.generation,
            reactor,
            clock: &node.clock,
        };
        let slot = &node.slots[reactor as usize];
        let result = self.invariants.on_step(context, &slot.reactor, self.at_us);
        self.check(result);
    }
}

/// Returns whether the output is a write that blocks the reactor until it completes.
fn needs_space(output: &Output) -> bool {
    matches!(output, Output::Write(_) | Output::Stage { .. })
}
