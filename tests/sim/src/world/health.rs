//! Drives the health monitors, as the runtime's health, backlog and log threads do.

use kv_core::health::MonitorAction;
use kv_core::time::TICK_US;

use super::{LocalEvent, World};
use crate::disk::Pending;

impl World {
    pub(super) fn tick_health(&mut self, id: u64) {
        let at = self.at_us;
        let node = self.node(id);
        node.disk.slow_reads.retain(|(_, ends)| *ends > at);
        let oldest = node.disk.slow_reads.first();
        let read_us = oldest.map_or(0, |(began, _)| at - began);
        node.health.on_engine_backlog(node.disk.compactions.tick());
        let pause_us = TICK_US + node.cpu_wait_us;
        for action in node.health.tick(&node.view, read_us, node.clock.now(at)) {
            match action {
                MonitorAction::Send(to, frame) => self.send(id, to, frame),
                MonitorAction::Exit(_) => return self.crash(id),
                MonitorAction::Event(event) => {
                    self.counts.health_events += 1;
                    self.trace
                        .note(at, &[12, id], || format!("node {id}: {event:?}"));
                }
            }
        }
        self.push_at(pause_us, id, LocalEvent::HealthTick);
    }

    /// Schedules the end of the sync that has just begun, or a retry on a full disk.
    pub(super) fn begin_sync(&mut self, id: u64, after_us: u64) {
        let at = self.at_us;
        let node = self.node(id);
        if !node.disk.is_full() {
            node.health.begin_append(node.clock.mono_us(at));
        }
        self.push_at(after_us, id, LocalEvent::Synced);
    }

    pub(super) fn end_sync(&mut self, id: u64, done: &[Pending]) {
        let at = self.at_us;
        let entries = done
            .iter()
            .flat_map(|it| &it.writes)
            .flat_map(|it| &it.entries);
        let bytes = entries.map(|entry| entry.data.len()).sum();
        let (node, is_synced) = (self.node(id), done.iter().any(|it| it.sync));
        node.health
            .end_append(bytes, is_synced, node.clock.mono_us(at));
    }
}
