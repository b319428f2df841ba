//! The periodic work of a reactor, and the share of time that its background work may use.

use std::sync::Arc;

use super::Reactor;
use crate::admission::background::Work;
use crate::context::tick_sets::poll_ticks;
use crate::meta_client::requests::has_live_metadata_replica;
use crate::replica::backpressure::tick_backpressure;
use crate::replica::heartbeats::tick_groups;
use crate::replica::membership::drive_members;
use crate::replica::metadata::{expire_metadata_state, run_control_loops};
use crate::replica::split::parent::drive_splits;
use crate::reporting::reports::{report_pending_tables, report_stored_deletions};
use crate::time::TICK_US;

/// Ticks between attempts to transfer leadership away from a node that is low on disk space.
const LOW_SPACE_TRANSFER_TICKS: u64 = 300;
/// Ticks between a reactor's reports to the metadata leader.
const REPORT_TICKS: u64 = 10;

impl Reactor {
    /// Runs the periodic work. The groups that it marks dirty are driven later in the same step.
    pub(super) fn on_tick(&mut self) {
        // An early tick would shorten the election timeouts that leases depend on.
        if self.cx.now.mono_us < self.last_tick + TICK_US && self.cx.ticks > 0 {
            return;
        }
        // This measures how late the tick is, and sets the share for the work below.
        let delay_us = self.cx.now.mono_us.saturating_sub(self.last_tick + TICK_US);
        self.tick_background(delay_us);
        self.tick_capacity(delay_us);
        self.last_tick = self.cx.now.mono_us;
        self.cx.ticks += 1;
        self.tick_health();
        // Heartbeats precede other messages, and the work below sees role changes.
        tick_groups(&mut self.cx);
        // Transfer leadership only occasionally for low disk space. If all disks are full, it would
        // otherwise circulate forever.
        let is_full = self.cx.admission.state.reject_writes
            && self.cx.ticks.is_multiple_of(LOW_SPACE_TRANSFER_TICKS);
        if self.cx.is_shutting_down || is_full {
            self.cx.transfer_all_leaders();
        } else if self.cx.health.is_impaired() || self.cx.health.has_lagging_engine {
            self.cx.transfer_leaders_to_healthy_nodes();
        }
        if self.lifecycle.end_deferral(&self.cx) {
            self.reapply_view();
        }
        self.tick_meta();
        self.reporter.follow_leaders(&mut self.cx);
        self.changefeed.tick(&mut self.cx);
        self.regions.tick(&mut self.cx, &mut self.meta_client);
        self.leaderless.tick(&mut self.cx, &mut self.meta_client);
        self.coordinator.tick(&mut self.cx);
        self.cx.expire_dedup_entries();
        tick_backpressure(&mut self.cx);
        self.reporter
            .report_moves(&mut self.cx, &self.snapshots, &self.meta_client);
        drive_members(&mut self.cx);
        drive_splits(&mut self.cx);
        self.reporter.tick_sizes(&mut self.cx);
        self.reporter
            .tick_heat(&mut self.cx, &self.snapshots, &self.meta_client);
        self.follower_leases.tick(&mut self.cx);
        self.snapshots.tick(&mut self.cx);
        self.scrubber.tick(&mut self.cx);
        self.cx.emit_raft_warnings();
        self.flush
            .maybe_flush(&mut self.cx, self.lifecycle.waits_for_flush());
        self.on_flush_begun();
    }

    /// Lets the journals read their indexes for a flush that has just begun, if there is one.
    pub(super) fn on_flush_begun(&mut self) {
        if let Some(number) = self.flush.running() {
            self.leaderless.replicas.on_flush(number);
        }
    }

    fn tick_health(&mut self) {
        let (config, now_us) = (&self.cx.config, self.cx.now.mono_us);
        let monitor = &config.health;
        monitor.on_reactor_tick(config.reactor, self.reporter.cpu_us, now_us);
        self.cx.health = Arc::clone(&monitor.assessment());
        self.cx.gateway.health = self.cx.health.clone();
        self.cx.refresh_engine_pressure();
    }

    /// Runs the metadata client, the metadata leader's control loops and the reports.
    fn tick_meta(&mut self) {
        self.meta_client.retry_requests(&mut self.cx);
        // Reactor 0 hosts the node's metadata replica, or watches the metadata in its place.
        if self.cx.config.reactor == 0 {
            expire_metadata_state(&mut self.cx);
            if has_live_metadata_replica(&self.cx) {
                self.meta_client.note_leader(self.cx.now);
                self.meta_client.stop_watch();
                run_control_loops(&mut self.cx);
            } else {
                self.meta_client.tick_watch(&mut self.cx);
            }
            let leader = self.meta_client.meta_leader(&self.cx);
            self.publish_meta_leader(leader.or(self.cx.view.meta_leader));
            self.rollback.tick(&mut self.cx, &self.meta_client);
            let is_leader_silent = self.meta_client.is_leader_silent(&self.cx);
            self.peer_views.tick(&mut self.cx, is_leader_silent);
            self.publish_admitted_nodes();
            self.meta_client.register(&mut self.cx);
            report_stored_deletions(&mut self.cx, &self.meta_client, self.views.stored());
        }
        report_pending_tables(&mut self.cx, &self.meta_client);
        if self.reporter.follow_meta_leader(&self.cx.view) || self.cx.ticks % REPORT_TICKS == 1 {
            self.lifecycle.expire_replica_tombstones(&mut self.cx);
            let marks = self.rollback.to_report(&self.cx);
            self.reporter
                .report(&mut self.cx, &self.snapshots, &self.meta_client, marks);
        }
    }

    /// Charges the work that was in flight since the previous step of the reactor.
    pub(super) fn charge_background(&mut self) {
        let busy = Work::ALL.map(|work| self.background_busy_percent(work));
        let now_us = self.cx.now.mono_us;
        self.cx
            .admission
            .background
            .advance(now_us, |work| busy[work as usize]);
        self.snapshots.pause_moves(&self.cx.admission);
    }

    /// Adjusts the share of background work. `delay_us` is how late this tick is.
    fn tick_background(&mut self, delay_us: u64) {
        let settings = self.cx.view.state.cluster.settings.as_ref();
        let guaranteed = settings.map_or(0, |settings| settings.background_share_percent);
        // Followers count too, because they serve eventually consistent reads.
        let has_served_reads = || {
            let (replicas, view, ticks) = (&self.cx.replicas, &self.cx.view, self.cx.ticks);
            if ticks >= self.served_reads.1 {
                let delegates = replicas.keys().filter_map(|id| view.read_delegate(*id));
                let served = delegates.filter(|delegate| delegate.meter.take_served());
                self.served_reads = (served.count() > 0, ticks + poll_ticks(replicas.len()));
            }
            self.served_reads.0
        };
        self.cx
            .admission
            .background
            .tick(delay_us, guaranteed, has_served_reads);
    }
}

#[cfg(test)]
mod tests {
    use crate::context::io::Input;
    use crate::ids::GroupId;
    use crate::meta::View;
    use crate::reactor::fixtures;
    use crate::store::backlog::{EngineBacklog, Pressure};

    #[test]
    fn an_impaired_node_transfers_all_its_leaders() {
        for id in [GroupId::META, GroupId(5)] {
            for is_impaired in [false, true] {
                let mut reactor = fixtures::leader_of_three(id);
                let monitor = &reactor.cx.config.health;
                if is_impaired {
                    monitor.on_damage("a block is corrupt");
                }
                monitor.tick(&View::default(), 0, reactor.cx.now);
                reactor.on_tick();
                let group = &reactor.cx.replicas[&id].group;
                assert_eq!(group.is_transferring_leader(), is_impaired, "{id}");
            }
        }
    }

    #[test]
    fn a_leader_that_cannot_read_its_rows_transfers_at_once() {
        let id = GroupId(5);
        let mut reactor = fixtures::leader_of_three(id);
        reactor.step([Input::Corrupt(id)], reactor.cx.now);
        assert!(reactor.cx.replicas[&id].group.is_transferring_leader());
    }

    /// Throttled writes cause no flush, so a measurement at each flush would throttle forever.
    #[test]
    fn a_tick_measures_the_pressure_of_the_engine() {
        let mut reactor = fixtures::sole_leader_of(5..6);
        reactor.cx.admission.engine_pressure = Pressure::FULL;
        reactor.cx.config.health.on_engine_backlog(EngineBacklog {
            level0_depth: 26,
            ..EngineBacklog::default()
        });
        reactor.on_tick();
        assert_eq!(reactor.cx.admission.engine_pressure, Pressure(50));
    }
}
