//! Recommends a number of nodes from the use of CPUs and disks. The operator only publishes the
//! number. A HorizontalPodAutoscaler or an administrator can act on it.
//!
//! The *load* is the number of nodes that the cluster would fill completely: the sum of the nodes'
//! CPU utilization, or of their disk utilization if that is higher. A sum ignores how the load is
//! spread, so a hot key, which more nodes cannot help, does not raise the recommendation.
//!
//! Three rules keep the recommendation from oscillating:
//! - Nothing is measured during moves and outages, or just after them. Rebalancing uses CPU time
//!   and disk space, and would otherwise ask for the next scale-out.
//! - It rises after five minutes above 70%, and falls only after an hour.
//! - It falls only so far that the hour's peak uses 50%, which is far from the next rise.

use std::collections::{BTreeMap, VecDeque};

use crate::model::{Cluster, ClusterView};
use crate::mutants::{Mutant, active};

/// The length of one measurement, in seconds.
const INTERVAL_S: i64 = 60;
/// How long after a move or an outage nothing is measured, in seconds. Compactions follow a move.
const COOLDOWN_S: i64 = 180;
/// The measurements in a row that must be too high, and the number that must be low.
const RAISE_INTERVALS: usize = 5;
const LOWER_INTERVALS: usize = 60;
/// The utilization above which nodes are added, and the one that they are added for.
const RAISE_ABOVE: f64 = 0.7;
const RAISE_TO: f64 = 0.6;
/// The peak utilization that a smaller cluster may have.
const LOWER_TO: f64 = 0.5;
/// The maximum of `spec.nodes`.
const NODES_MAX: u32 = 1000;

/// The counters of one node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NodeUsage {
    /// The CPU time of the node's process, in µs.
    pub cpu_time_us: u64,
    /// The node's monotonic clock, in µs.
    pub clock_us: u64,
    /// The cores that the node may use.
    pub cores: u32,
    /// The fraction of its disk that the node uses.
    pub disk: f64,
}

/// What the operator has observed in one reconcile.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The time, in seconds since the Unix epoch.
    pub now_s: i64,
    /// `spec.nodes`.
    pub nodes: u32,
    /// The number of zones. A new recommendation is a multiple of it.
    pub zones: u32,
    /// The replication factor, below which the recommendation never falls.
    pub nodes_min: u32,
    /// Whether the cluster is healthy, and no data is being moved or indexed.
    pub is_steady: bool,
    /// The counters of the nodes that responded, by node ID.
    pub usage: BTreeMap<u64, NodeUsage>,
}

impl Sample {
    /// Reads the sample from the responses of the nodes. `is_idle` is whether the operator has
    /// nothing to do. Disks are ignored while `volumes_grow`, because that needs no new nodes.
    #[must_use]
    pub fn of(
        cluster: &Cluster,
        view: &ClusterView,
        is_idle: bool,
        volumes_grow: bool,
        now_s: i64,
    ) -> Self {
        let members = view.cluster.iter().flat_map(|known| &known.nodes);
        let bytes: BTreeMap<u64, u64> = members.map(|node| (node.id, node.bytes)).collect();
        let usage = view.members().filter_map(|(id, node)| {
            let status = node.status.as_ref().filter(|status| status.cores > 0)?;
            let used = status
                .disk_total_bytes
                .saturating_sub(status.disk_free_bytes);
            // More nodes free no space that other programs use on a shared file system.
            let own = used.min(bytes.get(&id.0)?.saturating_mul(2));
            let disk = own as f64 / status.disk_total_bytes.max(1) as f64;
            let usage = NodeUsage {
                cpu_time_us: status.cpu_time_us,
                clock_us: status.clock_us,
                cores: status.cores,
                disk: if volumes_grow { 0.0 } else { disk },
            };
            Some((id.0, usage))
        });
        let usage: BTreeMap<u64, NodeUsage> = usage.collect();
        let is_settled = view.cluster.as_ref().is_some_and(|known| {
            known.has_all_reports
                && known.moves_left == 0
                && known.under_replicated == 0
                && known.without_quorum == 0
        });
        let builds = view
            .progress
            .as_ref()
            .map(|progress| &progress.index_builds);
        Self {
            now_s,
            nodes: cluster.nodes,
            zones: u32::try_from(cluster.zones.len()).unwrap_or(1).max(1),
            nodes_min: cluster.replication_factor(),
            is_steady: is_idle
                && is_settled
                && builds.is_none_or(Vec::is_empty)
                && usage.len() >= cluster.nodes as usize,
            usage,
        }
    }

    /// Returns the smallest allowed number of nodes that is at least `nodes`.
    fn round_up(&self, nodes: f64) -> u32 {
        let nodes = (nodes.ceil() as u32).clamp(self.nodes_min.min(NODES_MAX), NODES_MAX);
        let rounded = nodes.next_multiple_of(self.zones);
        if rounded > NODES_MAX {
            rounded - self.zones
        } else {
            rounded
        }
    }
}

/// The measurements of one cluster. Losing them is safe, because that only delays a change.
#[derive(Debug, Default)]
pub struct Recommender {
    /// `spec.nodes` in the previous sample.
    nodes: Option<u32>,
    hold_until_s: i64,
    /// The sample with which the current measurement began.
    start: Option<Sample>,
    /// The loads since the last change, oldest first, and the number of them since the last hold.
    loads: VecDeque<f64>,
    consecutive: usize,
}

impl Recommender {
    /// Returns the recommendation that follows `previous`.
    pub fn observe(&mut self, previous: Option<u32>, sample: Sample) -> u32 {
        let mut recommended = previous.unwrap_or(sample.nodes);
        if self
            .nodes
            .replace(sample.nodes)
            .is_some_and(|n| n < sample.nodes)
        {
            // Nodes that an administrator has added are not taken away on older evidence.
            recommended = recommended.max(sample.nodes);
            self.loads.clear();
            self.consecutive = 0;
        }
        if !sample.is_steady && !active(Mutant::RecommendsDuringMoves) {
            self.hold_until_s = sample.now_s + COOLDOWN_S;
        }
        if sample.now_s < self.hold_until_s {
            (self.start, self.consecutive) = (None, 0);
            return recommended;
        }
        if let Some(start) = &self.start {
            if (0..INTERVAL_S).contains(&(sample.now_s - start.now_s)) {
                return recommended;
            }
            match load_between(start, &sample) {
                Some(load) => recommended = self.on_load(load, recommended, &sample),
                None => self.consecutive = 0,
            }
        }
        self.start = Some(sample);
        recommended
    }

    fn on_load(&mut self, load: f64, recommended: u32, sample: &Sample) -> u32 {
        if self.loads.len() == LOWER_INTERVALS {
            self.loads.pop_front();
        }
        self.loads.push_back(load);
        self.consecutive += 1;
        let recent = self.loads.iter().rev().take(RAISE_INTERVALS);
        let sustained = recent.copied().fold(f64::INFINITY, f64::min);
        let peak = self.loads.iter().copied().fold(0.0, f64::max);
        let is_high = sustained > f64::from(recommended) * RAISE_ABOVE;
        let next = if self.consecutive >= RAISE_INTERVALS && is_high {
            sample.round_up(sustained / RAISE_TO).max(recommended)
        } else if self.loads.len() == LOWER_INTERVALS {
            sample.round_up(peak / LOWER_TO).min(recommended)
        } else {
            recommended
        };
        if next != recommended {
            self.loads.clear();
            self.consecutive = 0;
        }
        next
    }
}

/// Returns the load between two samples, or `None` if a node has joined or restarted.
fn load_between(start: &Sample, end: &Sample) -> Option<f64> {
    let (mut cpu, mut disk) = (0.0, 0.0);
    for (id, now) in &end.usage {
        let before = start.usage.get(id)?;
        let used_us = now.cpu_time_us.checked_sub(before.cpu_time_us)?;
        let elapsed_us = now.clock_us.checked_sub(before.clock_us)?.max(1);
        cpu += (used_us as f64 / elapsed_us as f64 / f64::from(now.cores)).min(1.0);
        disk += now.disk;
    }
    Some(f64::max(cpu, disk))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes `nodes` nodes in three zones once per minute, and returns each recommendation.
    fn observe(nodes: u32, cpu: f64, disk: f64, minutes: u64) -> Vec<u32> {
        let (mut recommender, mut previous) = (Recommender::default(), None);
        let step = |minute: u64| {
            let usage = NodeUsage {
                cpu_time_us: (minute as f64 * 120e6 * cpu) as u64,
                clock_us: minute * 60_000_000,
                cores: 2,
                disk,
            };
            let sample = Sample {
                now_s: minute as i64 * 60,
                nodes,
                zones: 3,
                nodes_min: 3,
                is_steady: true,
                usage: (0..nodes).map(|id| (u64::from(id), usage)).collect(),
            };
            *previous.insert(recommender.observe(previous, sample))
        };
        (0..=minutes).map(step).collect()
    }

    #[test]
    fn rises_after_five_minutes_to_a_multiple_of_the_zones() {
        assert_eq!(observe(4, 0.8, 0.0, 6), [4, 4, 4, 4, 4, 6, 6]);
        assert_eq!(observe(6, 0.1, 0.75, 200).last(), Some(&9));
        assert_eq!(observe(4, 0.65, 0.0, 200), [4; 201]);
    }

    #[test]
    fn falls_after_an_hour_and_keeps_the_replication_factor() {
        assert_eq!(observe(12, 0.2, 0.1, 61)[59..], [12, 6, 6]);
        assert_eq!(observe(12, 0.0, 0.0, 200).last(), Some(&3));
    }
}
