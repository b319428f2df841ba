//! What the reactors of one node have reported. Each reports by itself, so the last report alone
//! does not describe the node.

use std::collections::BTreeMap;

use super::reports::FRESH_US;
use crate::ids::{GroupId, REACTORS_MAX};
use crate::meta::wire::{ChildReactor, NodeReport};
use crate::wire::reactor_of;

/// A reactor is saturated if it is busy for this long per second, in µs.
const SATURATED_US: u64 = 800_000;
/// Up to this time per second, in µs, a reactor has room for half the work of a saturated one.
const IDLE_US: u64 = 400_000;
/// A node can run another busy reactor if it has this much unused CPU time per second, in µs.
const SPARE_CPU_US: u64 = 500_000;

#[derive(Clone, Copy, Debug)]
struct ReactorStatus {
    at_us: u64,
    busy_us: u64,
    evicts_leaders: bool,
}

/// The latest report of each reactor of a node.
#[derive(Debug, Default)]
pub struct NodeReactors {
    incarnation: u64,
    /// The number of reactors that the node runs.
    count: u32,
    cores: u32,
    /// The node's CPU time per second, in µs.
    cpu_us: u64,
    reactors: BTreeMap<u32, ReactorStatus>,
}

impl NodeReactors {
    /// Stores the report of one reactor. `now_us` is monotonic time.
    pub fn record(&mut self, report: &NodeReport, now_us: u64) {
        if std::mem::replace(&mut self.incarnation, report.incarnation) != report.incarnation {
            self.reactors.clear();
        }
        (self.count, self.cores, self.cpu_us) = (report.reactors, report.cores, report.cpu_us);
        let status = ReactorStatus {
            at_us: now_us,
            busy_us: report.busy_us,
            evicts_leaders: report.evicts_leaders,
        };
        self.reactors.insert(report.reactor % REACTORS_MAX, status);
    }

    fn fresh(&self, now_us: u64) -> impl Iterator<Item = (u32, ReactorStatus)> {
        let all = self.reactors.iter().map(|(number, it)| (*number, *it));
        all.filter(move |(_, status)| now_us < status.at_us + FRESH_US)
    }

    /// Whether any reactor rejects leaders. They can disagree, because only a reactor that hears
    /// from several peers can tell that the node's clock is ahead.
    pub fn evict_leaders(&self, now_us: u64) -> bool {
        self.fresh(now_us).any(|(_, status)| status.evicts_leaders)
    }

    /// Returns the reactor that should take over a part of `group`, if the group's own reactor is
    /// saturated and the node has both an idle reactor and the CPU time to run it.
    pub fn idle_reactor_for(&self, group: GroupId, now_us: u64) -> Option<ChildReactor> {
        let has_spare_cpu =
            self.cpu_us.saturating_add(SPARE_CPU_US) <= u64::from(self.cores) * 1_000_000;
        // A reactor that is busy without using a CPU waits for the disk, which all of them share.
        if self.count < 2 || !has_spare_cpu || self.cpu_us < SATURATED_US {
            return None;
        }
        let own = reactor_of(group, self.count);
        let (_, own) = self.fresh(now_us).find(|(number, _)| *number == own)?;
        let (reactor, idlest) = self.fresh(now_us).min_by_key(|(_, it)| it.busy_us)?;
        (own.busy_us >= SATURATED_US && idlest.busy_us <= IDLE_US).then_some(ChildReactor {
            reactor,
            reactors: self.count,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scheduler::fixtures::cluster;
    use crate::scheduler::reports::Reports;

    #[test]
    fn relieves_only_a_saturated_reactor_beside_an_idle_one_and_an_idle_core() {
        for (busy_percent, cpu_percent, expected) in [
            (&[30, 95, 10][..], 200, Some(2)),
            (&[10, 95, 30], 250, Some(0)),
            (&[95, 70, 10], 200, None),
            (&[60, 95, 60], 250, None),
            (&[10, 95, 10], 290, None),
            (&[0, 95, 0], 20, None),
            (&[95], 100, None),
        ] {
            let mut node = NodeReactors::default();
            for (reactor, percent) in (0..).zip(busy_percent) {
                let report = NodeReport {
                    reactor,
                    reactors: busy_percent.len() as u32,
                    cores: 3,
                    cpu_us: cpu_percent * 10_000,
                    busy_us: percent * 10_000,
                    ..Default::default()
                };
                node.record(&report, 0);
            }
            let idle = |now_us| {
                node.idle_reactor_for(GroupId(4), now_us)
                    .map(|it| it.reactor)
            };
            assert_eq!(idle(0), expected, "{busy_percent:?} at {cpu_percent}");
            assert_eq!(idle(FRESH_US), None);
        }
    }

    #[test]
    fn a_node_rejects_leaders_while_any_of_its_reactors_does() {
        let (state, mut reports) = (cluster(3), Reports::default());
        let mut evicts_after = |incarnation, reactor, evicts_leaders, now_us| {
            let report = NodeReport {
                node: 1,
                incarnation,
                reactor,
                reactors: 2,
                evicts_leaders,
                ..Default::default()
            };
            reports.record(report, &state, now_us);
            reports.evicts_leaders(1)
        };
        assert!(evicts_after(1, 0, true, 0) && evicts_after(1, 1, false, 0));
        assert!(!evicts_after(1, 0, false, 0));
        assert!(evicts_after(1, 1, true, 0));
        assert!(!evicts_after(2, 0, false, 0), "the node has restarted");
        assert!(evicts_after(2, 1, true, 0));
        assert!(!evicts_after(2, 0, false, FRESH_US), "the report is stale");
    }
}
