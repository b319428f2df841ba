//! Connects a reactor's background work to its [scheduler](crate::admission::background).

use super::Reactor;
use crate::admission::background::Work;
use crate::scheduler::plan;

impl Reactor {
    /// The percentage of time that each kind of background work may currently use.
    pub fn background_share_percent(&self) -> u32 {
        self.background.share_percent()
    }

    /// Charges the work that was in flight since the previous step of the reactor.
    pub(super) fn charge_background(&mut self) {
        self.background
            .advance(self.now.mono_us, |work| match work {
                Work::IndexBuild | Work::Expiry => {
                    100 * u32::from(self.changefeed.is_running(work))
                }
                Work::Rebalance => self.senders.busy_percent(),
            });
        self.pause_moves();
    }

    /// Adjusts the share of background work. `delay_us` is how late this tick is.
    pub(super) fn tick_background(&mut self, delay_us: u64) {
        let settings = self.view.state.cluster.settings.as_ref();
        let guaranteed = settings.map_or(0, |settings| settings.background_share_percent);
        // Followers count too, because they serve eventually consistent reads.
        let has_served_reads = || {
            let delegates = self
                .replicas
                .keys()
                .filter_map(|id| self.view.read_delegate(*id));
            delegates
                .filter(|delegate| delegate.meter.take_served())
                .count()
                > 0
        };
        self.background.tick(delay_us, guaranteed, has_served_reads);
    }

    /// Resumes the snapshots that wait for the scheduler or for the node's bandwidth limit.
    pub(super) fn throttle_moves(&mut self) {
        let state = &self.view.state;
        let sends = self.senders.is_limited();
        self.repairs =
            sends && plan::in_progress(state).any(|group| plan::needs_repair(state, group));
        let settings = state.cluster.settings.as_ref();
        let limit = settings.map_or(0, |settings| settings.move_bytes_per_second);
        let (reactor, reactors) = (self.config.reactor, self.config.reactors);
        let part = self
            .config
            .snapshot_bandwidth
            .part(limit, reactor, reactors, sends);
        self.pause_moves();
        self.senders.throttle(part, self.now, &mut self.out);
    }

    /// Moves never pause while a partition is under-replicated, because its data is at risk.
    fn pause_moves(&mut self) {
        let is_admitted = self.repairs || self.background.admits(Work::Rebalance);
        self.senders.set_paused(!is_admitted);
    }
}
