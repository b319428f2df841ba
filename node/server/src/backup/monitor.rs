//! Keeps the configuration, the node's conditions and the metrics up to date.

use std::sync::Arc;
use std::time::Duration;

use kv_backup::{Host as _, Stats};
use kv_core::meta::View;
use kv_core::meta::backup::ArchiveState;
use kv_core::meta::records::NodeState;
use kv_core::store::Space;

use super::Service;
use super::metrics::BackupMetrics;
use super::objects::spare_bytes;
use crate::storage::SpaceConfig;

const INTERVAL: Duration = Duration::from_secs(1);
/// The limit on the backlog after the configuration has been removed, in percent of the volume.
const BACKLOG_PERCENT_DEFAULT: u32 = 10;

/// A backlog of this size is kept even on a nearly full disk. Dropping it would not help.
const BACKLOG_BYTES_MIN: u64 = 4 << 20;
/// Changes are uploaded early once the backlog exceeds its limit divided by this.
const EARLY_UPLOAD_DIVISOR: u64 = 4;

/// Returns the limit on the node's backlog. It falls with the free space, so that an archive is
/// abandoned before its backlog stops the writes of clients.
fn backlog_bytes_max(space: Space, percent: u64) -> u64 {
    (space.total / 100 * percent).min(spare_bytes(space).max(BACKLOG_BYTES_MIN))
}

impl Service {
    /// Updates the conditions that follow from the node's free space.
    pub(super) fn measure_disk(&self) {
        let percent = self.locations.config().map(|c| c.max_backlog_percent);
        let percent = u64::from(percent.unwrap_or(BACKLOG_PERCENT_DEFAULT));
        let space = self.space.space().ok();
        let state = &self.view().state;
        let is_up = |node: &&kv_core::meta::records::Node| node.state() == NodeState::Up;
        let nodes = state.nodes.values().filter(is_up).count() as u64;
        let replicas = u64::from(state.cluster.replication_factor).max(1);
        let mut conditions = self.conditions.lock();
        conditions.backlog_bytes_max =
            space.map_or(u64::MAX, |space| backlog_bytes_max(space, percent));
        // This assumes that the other nodes have as much free space as this one.
        conditions.free_bytes = space.map(|space| {
            let reserve = SpaceConfig::default().reserve(space.total);
            space.free.saturating_sub(reserve) / replicas * nodes.max(replicas)
        });
    }

    /// Updates the conditions that the reactors know.
    async fn inspect_reactors(&self, view: &View) {
        let mut found = Vec::new();
        if !view.state.archives.is_empty() || !view.state.tasks.is_empty() {
            let mailboxes = &self.mailboxes;
            let reactors =
                mailboxes.inspect(|r| (r.archive_backlogs(), r.background_share_percent()));
            found = reactors.await;
        }
        let mut conditions = self.conditions.lock();
        let shares = found.iter().map(|(_, percent)| *percent);
        conditions.background_share_percent = shares.min().unwrap_or(100);
        conditions.backlogs.clear();
        for (archive, bytes) in found.into_iter().flat_map(|(backlogs, _)| backlogs) {
            *conditions.backlogs.entry(archive).or_default() += bytes;
        }
        let total: u64 = conditions.backlogs.values().sum();
        conditions.is_backlog_high = total > conditions.backlog_bytes_max / EARLY_UPLOAD_DIVISOR;
    }
}

/// Counts the archives that were open in `before` and are interrupted in `after`.
fn new_gaps(before: &View, after: &View) -> u64 {
    let was_open = before.state.archives.values().filter(|old| old.is_open());
    let now = was_open.filter_map(|old| after.state.archives.get(&old.id));
    now.filter(|new| new.state() == ArchiveState::Interrupted)
        .count() as u64
}

pub(super) async fn run(service: Arc<Service>, stats: Arc<Stats>, metrics: BackupMetrics) {
    let mut before = service.view();
    loop {
        let view = service.view();
        service.locations.reload();
        service.measure_disk();
        service.inspect_reactors(&view).await;
        let is_leader = view.meta_leader == Some(service.node());
        let lag_ms = is_leader.then(|| view.state.backup_lag_ms(service.now().wall_ms));
        metrics.lag.set(lag_ms.unwrap_or(0) as f64 / 1000.0);
        let damaged = is_leader.then(|| view.state.backup_damage().count() as u64);
        metrics.damaged.set(damaged.unwrap_or(0));
        if is_leader {
            metrics.gaps.inc_by(new_gaps(&before, &view));
        }
        metrics
            .backlog
            .set(service.conditions().backlogs.values().sum());
        metrics.last_success.set(view.state.last_backup_ms() / 1000);
        metrics.forked.set(view.state.timeline().forked_ms / 1000);
        let is_failing = service
            .locations
            .status()
            .is_some_and(|s| !s.error.is_empty());
        metrics.location_failing.set(is_failing.into());
        let keys = &service.locations.keys;
        metrics.encryption_key.set(keys.status().active.into());
        metrics.key_missing.set(keys.missing().is_some().into());
        metrics
            .failures
            .inc_by(stats.failures() - metrics.failures.get());
        before = view;
        tokio::time::sleep(INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backlog_is_limited_before_the_reserve_is_reached() {
        // The reserve of this volume is 256 MiB.
        let limit_mib = |free_mib: u64| {
            let space = Space {
                total: 10_000 << 20,
                free: free_mib << 20,
            };
            backlog_bytes_max(space, 10) >> 20
        };
        assert_eq!([9000, 420, 300].map(limit_mib), [1000, 100, 4]);
    }
}
