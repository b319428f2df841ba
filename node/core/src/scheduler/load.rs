//! The load-based scheduler. It transfers leaders and splits hot partitions, based on the leaders'
//! reports, so that no node is much busier than the others.
//!
//! It first transfers leaders to replicas on colder nodes. A partition that overloads its node on
//! its own is split, and the leaders of the two halves are then separated. A transfer must narrow
//! the gap between two nodes by more than the noise in the measured rates, so steady load causes no
//! lasting movement. Finally, the number of leaders per node is evened out with transfers that do
//! not make the load less even.
//!
//! A partition runs on one reactor, so it is also split if it saturates that reactor while another
//! one is idle. Its child then gets an ID that maps to the idle reactor.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_ring::Token;

use super::leaders::{self, Count, Transfer};
use super::reports::Reports;
use super::split_cooldown::SplitCooldowns;
use super::split_placement::ProjectedLoads;
use crate::events::Reason;
use crate::heat::cost;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::MetaState;
use crate::meta::records::{GroupRecord, Member, Node, NodeState, Role};
use crate::meta::wire::{ChildReactor, GroupReport, Heat};
use crate::wire::reactor_of;

/// The cooldown after a leader transfer, in microseconds.
const TRANSFER_COOLDOWN_US: u64 = 20_000_000;
/// A transfer shows in the reports within this time, in microseconds.
const REPORTED_US: u64 = 2_000_000;
/// After the last replica move, the status reports leader transfers as due for at most this time,
/// in microseconds.
const FOLLOW_US: u64 = 30_000_000;
/// Fractions of the load of a hot partition. A leader is transferred for its load only above the
/// first, and regardless of the nodes' loads only below the second. The gap keeps the two rules
/// from undoing each other.
const BUSY: f64 = 0.04;
const QUIET: f64 = 0.004;
/// The number of steps after which a scheduling pass stops.
const STEPS_MAX: usize = 8;
/// The maximum number of quiet leaders that one pass transfers together.
const QUIET_TRANSFERS_MAX: usize = 64;
/// How long a partition must be hot before it is split, in microseconds.
const HOT_US: u64 = 2_000_000;
/// The load of an idle leader, in requests per second.
const IDLE_LEADER_LOAD: f64 = 1.0;
/// A node is hot if its load exceeds this multiple of the mean.
const HOT_RATIO: f64 = 1.25;
/// A split relieves a reactor only if the partition has this fraction of the load that it leads.
const REACTOR_SHARE_MIN: f64 = 0.125;
/// A split shows in the reported busy times of a node's reactors within this time, in microseconds.
const REACTOR_SPLIT_COOLDOWN_US: u64 = 5_000_000;

/// An action of the load-based scheduler.
#[derive(Clone, Debug, PartialEq)]
pub enum Step {
    /// Transfer a group's leadership from node `from` to replica `to`, if the term is still `term`.
    TransferLeader {
        group: GroupId,
        from: u64,
        term: u64,
        to: ReplicaId,
        to_node: u64,
        /// `None` if the old leader has asked for the transfer, and so knows the reason itself.
        reason: Option<Reason>,
    },
    /// Split a partition at row `at`.
    Split {
        group: GroupId,
        at: Bytes,
        /// The child's placement token, which selects the coldest nodes.
        placement_token: Option<Token>,
        /// The idle reactor for the child, if the partition's own reactor is saturated.
        child_reactor: Option<ChildReactor>,
    },
}

/// A leader transfer that was requested.
#[derive(Clone, Copy, Debug)]
struct Requested {
    at_us: u64,
    /// The term of the old leader.
    term: u64,
    to: u64,
}

/// The state of the load-based scheduler on the metadata leader.
#[derive(Debug, Default)]
pub struct LoadScheduler {
    /// The transfers of the last [`TRANSFER_COOLDOWN_US`], by group.
    transfers: BTreeMap<u64, Requested>,
    /// When a replica last moved, in microseconds. Cleared once the leaders have been spread
    /// afterwards.
    moved_at_us: Option<u64>,
    /// The time since which each hot partition has overloaded its node, in microseconds.
    hot: BTreeMap<u64, u64>,
    /// The nodes on which a reactor was relieved in the last [`REACTOR_SPLIT_COOLDOWN_US`], with
    /// that time.
    relieved: BTreeMap<u64, u64>,
    /// The cooldowns of recently split partitions.
    split_cooldowns: SplitCooldowns,
    /// The hot keys that no split can relieve, as a row per partition.
    pub hot_keys: BTreeMap<u64, Bytes>,
}

/// Returns a group's requests per second, and their cost in equivalent small requests per second.
pub(super) fn request_load(report: &GroupReport) -> (f64, f64) {
    let heat = report.heat.as_ref();
    heat.map_or((0.0, 0.0), |heat| {
        let requests = heat.reads_per_second + heat.writes_per_second;
        (requests, cost(requests, heat.bytes_per_second))
    })
}

/// Returns a group's load: the cost of its requests plus that of an idle leader.
fn load(report: &GroupReport) -> f64 {
    IDLE_LEADER_LOAD + request_load(report).1
}

/// Returns the load difference that noise alone may cause. Rates cover about one second, and
/// requests arrive at random.
fn noise_margin(load: f64, variance: f64) -> f64 {
    0.5 + 0.03 * load + 3.0 * variance.max(0.0).sqrt()
}

/// The combined load of the leaders on a node.
#[derive(Clone, Copy, Debug, Default)]
struct NodeLoad {
    load: f64,
    /// The variance of the load over one second, if requests arrive as a Poisson process.
    variance: f64,
}

impl NodeLoad {
    fn add(&mut self, report: &GroupReport, sign: f64) {
        self.load += sign * load(report);
        let (requests, cost) = request_load(report);
        if requests > 0.0 {
            self.variance += sign * cost * cost / requests;
        }
    }
}

type NodeLoads = BTreeMap<u64, NodeLoad>;

/// Returns the nodes that may receive leaders.
fn eligible_nodes(state: &MetaState, rejects_leaders: impl Fn(u64) -> bool) -> BTreeSet<u64> {
    let fit = |node: &&Node| {
        node.state() == NodeState::Up
            && node.down_since_ms == 0
            && !node.failed
            && state.cluster.restart_lock(node.id).is_none()
            && !rejects_leaders(node.id)
    };
    let fit: Vec<&Node> = state.nodes.values().filter(fit).collect();
    let zones = state.cluster.settings.as_ref();
    let zones = zones.map_or(&[][..], |settings| &settings.leader_zones);
    let is_preferred = |node: &Node| zones.contains(&node.zone);
    // Ignore the preferred zones if they have no eligible node.
    let any = fit.iter().any(|node| is_preferred(node));
    let fit = fit.into_iter().filter(|node| !any || is_preferred(node));
    fit.map(|node| node.id).collect()
}

/// Returns why a leader leaves node `from`, if not to even out the number of leaders. The cases
/// mirror [`eligible_nodes`].
fn transfer_reason(
    state: &MetaState,
    reports: &Reports,
    from: u64,
    is_eligible: bool,
) -> Option<Reason> {
    let node = state.nodes.get(&from)?;
    match node.state() {
        _ if is_eligible => Some(Reason::Load),
        _ if reports.evicts_leaders(from) => None,
        _ if state.cluster.restart_lock(from).is_some() => Some(Reason::Restart),
        NodeState::Up => Some(Reason::LeaderZones),
        NodeState::Draining | NodeState::Removed => Some(Reason::NodeDraining),
        NodeState::Joining | NodeState::Down => Some(Reason::NodeDown),
    }
}

impl LoadScheduler {
    pub fn clear(&mut self) {
        *self = LoadScheduler::default();
    }

    /// Notes that a replica begins to move. A small one may arrive before the next pass.
    pub fn on_move(&mut self, now_us: u64) {
        self.moved_at_us = Some(now_us);
    }

    /// Whether replicas have just moved and their leaders may still have to be spread.
    pub fn is_following_moves(&self) -> bool {
        self.moved_at_us.is_some()
    }

    /// Returns the next steps, or none if the load cannot be made more even. A partition with a
    /// load below `hot` requests per second is not split.
    pub fn steps(
        &mut self,
        state: &MetaState,
        reports: &Reports,
        hot: f64,
        now_us: u64,
    ) -> Vec<Step> {
        let known = |id: &u64| state.groups.contains_key(id);
        self.transfers
            .retain(|id, recent| known(id) && now_us < recent.at_us + TRANSFER_COOLDOWN_US);
        let load_of = |group| Some(request_load(reports.fresh(group, now_us)?.1).1);
        self.split_cooldowns.update(state, load_of, now_us);
        let eligible = eligible_nodes(state, |node| reports.evicts_leaders(node));
        let led: Vec<(&GroupRecord, u64, &GroupReport)> = state
            .groups
            .values()
            .filter(|group| group.id != GroupId::META.0 && !group.is_leaderless())
            .filter_map(|group| {
                let (node, report) = reports.fresh(group.id, now_us)?;
                Some((group, node, report))
            })
            .collect();
        let idle = |node: &u64| (*node, NodeLoad::default());
        let mut loads: NodeLoads = eligible.iter().map(idle).collect();
        for (_, node, report) in &led {
            loads.entry(*node).or_default().add(report, 1.0);
        }
        let mut steps = Vec::new();
        let mut moved = BTreeSet::new();
        while steps.len() < STEPS_MAX {
            let best = led
                .iter()
                .filter(|(group, ..)| !moved.contains(&group.id))
                .filter(|(group, ..)| !self.transfers.contains_key(&group.id))
                .filter(|(_, from, report)| {
                    request_load(report).1 >= hot * BUSY || !eligible.contains(from)
                })
                .filter_map(|(group, from, report)| {
                    let (to, gain) = best_target(group, *from, report, &eligible, &loads)?;
                    Some((gain, group.id, *from, report, to))
                })
                .max_by(|a, b| a.0.total_cmp(&b.0).then(b.1.cmp(&a.1)));
            let Some((_, group, from, report, to)) = best else {
                break;
            };
            moved.insert(group);
            loads.entry(from).or_default().add(report, -1.0);
            loads.entry(to.node).or_default().add(report, 1.0);
            let (term, to) = (report.term, *to);
            steps.push(self.request(
                Transfer {
                    group,
                    term,
                    from,
                    to,
                },
                transfer_reason(state, reports, from, eligible.contains(&from)),
                now_us,
            ));
        }
        let weight = |node: &u64| state.nodes.get(node).map_or(1, |node| node.weight.max(1));
        let weights = eligible
            .iter()
            .map(|node| (*node, weight(node).into()))
            .collect();
        while steps.len() < STEPS_MAX {
            let Some(chain) = self.next_by_count(&led, &weights, &loads, hot, now_us) else {
                break;
            };
            for transfer in chain {
                if let Some((_, report)) = reports.group(transfer.group) {
                    loads.entry(transfer.from).or_default().add(report, -1.0);
                    loads.entry(transfer.to.node).or_default().add(report, 1.0);
                }
                moved.insert(transfer.group);
                steps.push(self.request(transfer, Some(Reason::LeaderBalancing), now_us));
            }
        }
        self.follow_moves(state, now_us);
        let may_split =
            |group: u64, partition_load: f64| partition_load >= hot && !moved.contains(&group);
        self.split_hot(state, reports, &led, &loads, may_split, now_us, &mut steps);
        steps
    }

    fn request(&mut self, transfer: Transfer, reason: Option<Reason>, at_us: u64) -> Step {
        let Transfer {
            group,
            term,
            from,
            to,
        } = transfer;
        self.transfers.insert(
            group,
            Requested {
                at_us,
                term,
                to: to.node,
            },
        );
        Step::TransferLeader {
            group: GroupId(group),
            from,
            term,
            to: ReplicaId(to.replica),
            to_node: to.node,
            reason,
        }
    }

    /// The next transfers that even out the number of leaders over the nodes in `weights`.
    fn next_by_count(
        &self,
        led: &[(&GroupRecord, u64, &GroupReport)],
        weights: &BTreeMap<u64, u64>,
        loads: &NodeLoads,
        hot: f64,
        now_us: u64,
    ) -> Option<Vec<Transfer>> {
        let none = |(node, &weight): (&u64, &u64)| (*node, Count { leaders: 0, weight });
        let mut counts: BTreeMap<u64, Count> = weights.iter().map(none).collect();
        let mut possible: BTreeMap<u64, Vec<Transfer>> = BTreeMap::new();
        let mut busy = BTreeSet::new();
        let load_of = |node: u64| loads.get(&node).map_or(0.0, |node_load| node_load.load);
        for &(group, from, report) in led {
            let recent = self.transfers.get(&group.id);
            let is_recent = |recent: &Requested| now_us < recent.at_us + REPORTED_US;
            let pending = recent.filter(|recent| recent.term == report.term && is_recent(recent));
            if let Some(count) = counts.get_mut(&pending.map_or(from, |recent| recent.to)) {
                count.leaders += 1;
            }
            let is_quiet = request_load(report).1 < hot * QUIET;
            if !is_quiet {
                busy.insert(group.id);
            }
            // A quiet leader may move again soon, unless its last transfer failed.
            if recent
                .is_some_and(|recent| !is_quiet || recent.term == report.term || is_recent(recent))
            {
                continue;
            }
            // In a steady state, noise in the rates must not cause a transfer that the load undoes.
            let margin = match loads.get(&from) {
                Some(node_load) if !self.is_following_moves() => {
                    noise_margin(node_load.load, node_load.variance)
                }
                _ => 0.0,
            };
            let fits = |to: &&Member| {
                let keeps_load_even = load_of(to.node) + load(report) + margin <= load_of(from);
                weights.contains_key(&to.node) && (is_quiet || keeps_load_even)
            };
            let transfers = successors(group, from, report)
                .filter(fits)
                .map(|to| Transfer {
                    group: group.id,
                    term: report.term,
                    from,
                    to: *to,
                });
            possible.entry(from).or_default().extend(transfers);
        }
        // Quiet leaders hardly change the loads, so many can move without another pass.
        let is_quiet = |group| !busy.contains(&group);
        let direct = leaders::direct(&counts, &possible, is_quiet, QUIET_TRANSFERS_MAX);
        if direct.len() > STEPS_MAX {
            return Some(direct);
        }
        leaders::chain(&counts, &possible)
    }

    /// Updates [`Self::is_following_moves`].
    fn follow_moves(&mut self, state: &MetaState, now_us: u64) {
        let is_moving = |group: &GroupRecord| group.table > 0 && !group.target.is_empty();
        if state.groups.values().any(is_moving) {
            self.moved_at_us = Some(now_us);
        }
        let transferred_at_us = self.transfers.values().map(|recent| recent.at_us).max();
        self.moved_at_us.take_if(|moved_at_us| {
            let last_us = transferred_at_us.unwrap_or(0).max(*moved_at_us);
            now_us >= (last_us + REPORTED_US).min(*moved_at_us + FOLLOW_US)
        });
    }

    /// Splits the partitions that overload their leader's node or reactor, and records hot keys.
    fn split_hot(
        &mut self,
        state: &MetaState,
        reports: &Reports,
        led: &[(&GroupRecord, u64, &GroupReport)],
        loads: &NodeLoads,
        may_split: impl Fn(u64, f64) -> bool,
        now_us: u64,
        steps: &mut Vec<Step>,
    ) {
        let sum: f64 = loads.values().map(|node_load| node_load.load).sum();
        let mean = sum / loads.len().max(1) as f64;
        let mut hot = BTreeMap::new();
        let mut projected = None;
        self.hot_keys.clear();
        self.relieved
            .retain(|_, at_us| now_us < *at_us + REACTOR_SPLIT_COOLDOWN_US);
        let mut heaviest = led.to_vec();
        heaviest.retain(|(group, _, report)| may_split(group.id, load(report)));
        heaviest.sort_by(|a, b| load(b.2).total_cmp(&load(a.2)));
        let mut splitting_nodes = BTreeSet::new();
        for (group, node, report) in &heaviest {
            let (partition_load, all) = (load(report), loads.get(node).map_or(0.0, |w| w.load));
            let overloads_node = all > mean * HOT_RATIO && partition_load > (all - mean) / 2.0;
            let child_reactor =
                idle_reactor_for(group, *node, partition_load, reports, led, now_us)
                    .filter(|_| !self.relieved.contains_key(node));
            let is_hot = overloads_node || child_reactor.is_some();
            let heat = report.heat.as_ref();
            let nodes = if overloads_node {
                partition_load / mean
            } else {
                1.0
            };
            let cut = heat.and_then(|heat| split_point(heat, nodes));
            let is_unsplittable =
                cut.is_none() || self.split_cooldowns.ineffective_splits(group.id) > 0;
            // One split may be enough for a node, and splits cannot be undone, so its other
            // partitions must qualify as hot again. Hot keys stay reported.
            if !is_hot || splitting_nodes.contains(node) && !is_unsplittable {
                continue;
            }
            let since = self.hot.get(&group.id).copied().unwrap_or(now_us);
            hot.insert(group.id, since);
            if now_us < since + HOT_US {
                continue;
            }
            if is_unsplittable {
                let key = heat.map(|heat| heat.hot.clone()).filter(|k| !k.is_empty());
                self.hot_keys.extend(key.map(|key| (group.id, key)));
            }
            let Some((at, parts)) = cut else {
                continue;
            };
            let settings = state.cluster.settings.as_ref();
            let free = !settings.is_some_and(|settings| settings.split_paused)
                && group.split.is_none()
                && group.target.is_empty()
                && !self.split_cooldowns.is_cooling_down(group.id, now_us);
            if free && steps.len() < STEPS_MAX && splitting_nodes.insert(*node) {
                self.split_cooldowns.begin(group.id, at.clone(), now_us);
                self.relieved.extend(child_reactor.map(|_| (*node, now_us)));
                let projected = projected.get_or_insert_with(|| projected_loads(state, led, loads));
                let position = projected
                    .as_mut()
                    .map(|p| p.choose(at, partition_load / parts));
                let (group, at) = (GroupId(group.id), at.clone());
                steps.push(Step::Split {
                    group,
                    at,
                    placement_token: position,
                    child_reactor,
                });
            }
        }
        self.hot = hot;
    }
}

/// Returns the idle reactor of `node` that should get half of a partition, if the partition has a
/// considerable part in saturating its own.
fn idle_reactor_for(
    group: &GroupRecord,
    node: u64,
    partition_load: f64,
    reports: &Reports,
    led: &[(&GroupRecord, u64, &GroupReport)],
    now_us: u64,
) -> Option<ChildReactor> {
    let idle = reports
        .reactors(node)?
        .idle_reactor_for(group.group(), now_us)?;
    let reactor = |group: &GroupRecord| reactor_of(group.group(), idle.reactors);
    let neighbours = led
        .iter()
        .filter(|(other, leader, _)| *leader == node && reactor(other) == reactor(group));
    let reactor_load: f64 = neighbours.map(|(_, _, report)| load(report)).sum();
    (partition_load >= reactor_load * REACTOR_SHARE_MIN).then_some(idle)
}

/// Returns the split row for a partition that has the mean load of `nodes` nodes, and the divisor
/// of the load that the child takes. The load of three nodes is split at a third, because both
/// halves and then their halves would be split again. Each extra partition has its own messages and
/// engine writes, which would cancel the benefit.
fn split_point(heat: &Heat, nodes: f64) -> Option<(&Bytes, f64)> {
    let cut = if nodes.round() == 3.0 && !heat.third_split_key.is_empty() {
        (&heat.third_split_key, 3.0)
    } else {
        (&heat.split_key, 2.0)
    };
    (!cut.0.is_empty()).then_some(cut)
}

/// Returns the projected loads for placing children, or `None` if the ring has no choice of nodes.
fn projected_loads(
    state: &MetaState,
    led: &[(&GroupRecord, u64, &GroupReport)],
    loads: &NodeLoads,
) -> Option<ProjectedLoads> {
    let replicas = state.cluster.replication_factor as usize;
    if loads.len() <= replicas {
        return None;
    }
    let led = led.iter();
    let led = led.map(|(group, node, report)| (*group, *node, load(report)));
    Some(ProjectedLoads::new(state.ring().ok()?, replicas, led))
}

/// The healthy voters that could take over from the leader on `from`; none during a move or split.
fn successors<'a>(
    group: &GroupRecord,
    from: u64,
    report: &'a GroupReport,
) -> impl Iterator<Item = &'a Member> + use<'a> {
    let is_steady = !report.joint && group.target.is_empty() && group.split.is_none();
    report.members.iter().filter(move |m| {
        is_steady
            && m.node != from
            && m.role() == Role::Voter
            && report.healthy.contains(&m.replica)
    })
}

/// Returns the healthy voter that is the best target for a leader transfer and the gain, if a
/// transfer is worthwhile.
fn best_target<'a>(
    group: &GroupRecord,
    from: u64,
    report: &'a GroupReport,
    eligible: &BTreeSet<u64>,
    loads: &NodeLoads,
) -> Option<(&'a Member, f64)> {
    let load_of = |node: u64| loads.get(&node).map_or(0.0, |node_load| node_load.load);
    let busy = loads.get(&from).map_or(0.0, |node_load| node_load.variance);
    let (partition_load, before) = (load(report), load_of(from));
    let leaves = !eligible.contains(&from);
    successors(group, from, report)
        .filter(|m| eligible.contains(&m.node))
        .filter_map(|to| {
            let gap = before - load_of(to.node);
            // How much the transfer narrows the gap between the two nodes.
            let gain = gap - (gap - 2.0 * partition_load).abs();
            let is_worthwhile =
                gap - partition_load > noise_margin(before, busy) && gain > 0.02 * before;
            (is_worthwhile || leaves).then_some((to, if leaves { f64::MAX } else { gain }))
        })
        .max_by(|a, b| {
            let colder = load_of(b.0.node).total_cmp(&load_of(a.0.node));
            a.1.total_cmp(&b.1).then(colder)
        })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::wire::NodeReport;

    const SECOND: u64 = 1_000_000;

    struct Cluster {
        state: MetaState,
        reports: Reports,
        scheduler: LoadScheduler,
        /// The leader's node and the load of each group.
        led: BTreeMap<u64, (u64, f64)>,
        now_us: u64,
        cut: Bytes,
        third: Bytes,
        /// A group whose load comes from a single key.
        hot_key_group: Option<u64>,
        /// The size of a request in bytes.
        bytes: f64,
        /// The number of reactors of each node, or 0 if the nodes do not report on them.
        reactors: u32,
    }

    impl Cluster {
        /// Creates three nodes, each with a replica of every group.
        fn new(led: &[(u64, f64)]) -> Cluster {
            let node = |id| Node {
                id,
                state: NodeState::Up as i32,
                ..Default::default()
            };
            let mut state = MetaState::default();
            state.nodes = (1..=3).map(|id| (id, node(id))).collect();
            for number in 0..led.len() as u64 {
                let id = 10 + number;
                let group = GroupRecord {
                    id,
                    table: 1,
                    ..Default::default()
                };
                state.groups.insert(id, group);
            }
            state.cluster.replication_factor = 3;
            let led = led.iter().enumerate();
            Cluster {
                state,
                reports: Reports::default(),
                scheduler: LoadScheduler::default(),
                led: led.map(|(n, led)| (10 + n as u64, *led)).collect(),
                now_us: SECOND,
                cut: Bytes::new(),
                third: Bytes::new(),
                hot_key_group: None,
                bytes: 0.0,
                reactors: 0,
            }
        }

        /// Reports each reactor of a node with one core per reactor. A request takes 100 µs.
        fn report_reactors(&mut self, node: u64) {
            let busy_us = |reactor| {
                let own = self.led.iter().filter(|(id, led)| {
                    led.0 == node && reactor_of(GroupId(**id), self.reactors) == reactor
                });
                (own.map(|(_, led)| led.1 as u64).sum::<u64>() * 100).min(SECOND)
            };
            let busy: Vec<u64> = (0..self.reactors).map(busy_us).collect();
            for (reactor, busy_us) in (0..).zip(&busy) {
                let report = NodeReport {
                    node,
                    reactor,
                    reactors: self.reactors,
                    cores: self.reactors,
                    cpu_us: busy.iter().sum(),
                    busy_us: *busy_us,
                    ..Default::default()
                };
                self.reports.record(report, &self.state, self.now_us);
            }
        }

        /// Runs for two minutes, and halves each partition that the scheduler splits. Returns the
        /// number of splits.
        fn split_for_reactors(&mut self) -> u64 {
            let mut splits = 0;
            for round in 0..240 {
                self.cut = Bytes::from(format!("{round:04}"));
                for step in self.schedule(|load| load) {
                    let Step::Split {
                        group,
                        at,
                        child_reactor: Some(idle),
                        ..
                    } = step
                    else {
                        continue;
                    };
                    splits += 1;
                    let child = GroupRecord {
                        id: 100 * splits * u64::from(idle.reactors) + u64::from(idle.reactor),
                        table: 1,
                        start: at,
                        ..Default::default()
                    };
                    let parent = self.led.get_mut(&group.0).unwrap();
                    parent.1 /= 2.0;
                    let half = *parent;
                    self.led.insert(child.id, half);
                    self.state.groups.insert(child.id, child);
                }
            }
            splits
        }

        /// Runs one scheduling pass: sends reports, computes the steps and applies the leader
        /// transfers.
        fn schedule(&mut self, noise: impl Fn(f64) -> f64) -> Vec<Step> {
            self.now_us += SECOND / 2;
            for node in 1..=3 {
                let report = NodeReport {
                    node,
                    ..Default::default()
                };
                self.reports.record(report, &self.state, self.now_us);
            }
            for (group, (node, load)) in &self.led {
                let members = (1..=3).map(|node| Member {
                    node,
                    replica: group * 10 + node,
                    role: Role::Voter as i32,
                });
                let report = GroupReport {
                    group: *group,
                    members: members.collect(),
                    healthy: (1..=3).map(|node| group * 10 + node).collect(),
                    heat: Some(Heat {
                        reads_per_second: noise(*load),
                        bytes_per_second: *load * self.bytes,
                        split_key: if self.hot_key_group == Some(*group) {
                            Bytes::new()
                        } else {
                            self.cut.clone()
                        },
                        third_split_key: self.third.clone(),
                        hot: Bytes::from_static(b"key"),
                        ..Default::default()
                    }),
                    ..Default::default()
                };
                let report = NodeReport {
                    node: *node,
                    groups: vec![report],
                    ..Default::default()
                };
                self.reports.record(report, &self.state, self.now_us);
            }
            (1..=3).for_each(|node| self.report_reactors(node));
            let steps = self
                .scheduler
                .steps(&self.state, &self.reports, 500.0, self.now_us);
            for step in &steps {
                if let Step::TransferLeader { group, to, .. } = step {
                    self.led.get_mut(&group.0).unwrap().0 = to.0 % 10;
                }
            }
            steps
        }

        fn loads(&self) -> Vec<f64> {
            let of = |node| self.led.values().filter(move |led| led.0 == node);
            (1..=3)
                .map(|node| of(node).map(|led| led.1).sum())
                .collect()
        }
    }

    fn leads(steps: &[Step]) -> usize {
        let lead = |step: &&Step| matches!(step, Step::TransferLeader { .. });
        steps.iter().filter(lead).count()
    }

    #[test]
    fn spreads_idle_leaders_by_count() {
        let mut cluster = Cluster::new(&[(1, 0.0); 12]);
        for _ in 0..10 {
            cluster.schedule(|load| load);
        }
        for node in 1..=3 {
            let led = cluster.led.values().filter(|led| led.0 == node).count();
            assert!((3..=5).contains(&led), "{:?}", cluster.led);
        }
        assert_eq!(leads(&cluster.schedule(|load| load)), 0);
    }

    #[test]
    fn spreads_many_idle_leaders_in_few_passes() {
        let mut cluster = Cluster::new(&[(1, 0.0); 300]);
        let transfers: Vec<usize> = (0..5)
            .map(|_| leads(&cluster.schedule(|load| load)))
            .collect();
        assert_eq!(transfers, [64, 64, 64, 8, 0], "no leader moves twice");
        for node in 1..=3 {
            assert_eq!(
                cluster.led.values().filter(|led| led.0 == node).count(),
                100
            );
        }
    }

    #[test]
    fn spreads_idle_leaders_beside_busy_ones() {
        for busy in [
            [75.0, 75.0, 0.0],
            [400.0, 400.0, 400.0],
            [300.0, 10.0, 10.0],
        ] {
            let mut led = vec![(1, 0.0); 12];
            led.extend((1..).zip(busy));
            let mut cluster = Cluster::new(&led);
            for _ in 0..100 {
                cluster.schedule(|load| load);
            }
            for node in 1..=3 {
                let led = cluster.led.values().filter(|led| led.0 == node).count();
                assert_eq!(led, 5, "{:?}", cluster.led);
            }
            let moves: usize = (0..200)
                .map(|_| leads(&cluster.schedule(|load| load)))
                .sum();
            assert_eq!(moves, 0);
        }
    }

    #[test]
    fn spreads_light_leaders_after_replica_move() {
        let mut cluster = Cluster::new(&[
            (1, 10.0),
            (1, 10.0),
            (1, 10.0),
            (2, 10.0),
            (2, 10.0),
            (3, 10.0),
        ]);
        cluster.state.groups.get_mut(&10).unwrap().target = vec![Member::default()];
        cluster.schedule(|load| load);
        cluster.state.groups.get_mut(&10).unwrap().target.clear();
        assert!(cluster.scheduler.is_following_moves());
        for _ in 0..10 {
            cluster.schedule(|load| load);
        }
        assert!(!cluster.scheduler.is_following_moves());
        assert_eq!(cluster.loads(), [20.0; 3]);
    }

    #[test]
    fn transfers_hot_leader_immediately() {
        let mut cluster = Cluster::new(&[(1, 2000.0), (1, 1800.0), (2, 10.0), (3, 10.0)]);
        assert_eq!(leads(&cluster.schedule(|load| load)), 1);
        let loads = cluster.loads();
        assert!(loads.iter().all(|load| *load < 2500.0), "{loads:?}");
    }

    #[test]
    fn steady_skewed_load_moves_nothing_for_an_hour() {
        let loads = [
            900.0, 700.0, 500.0, 300.0, 200.0, 120.0, 60.0, 30.0, 5.0, 0.0,
        ];
        let led: Vec<(u64, f64)> = loads.iter().map(|load| (1, *load)).collect();
        let mut cluster = Cluster::new(&led);
        let mut random = 1_u64;
        let mut round = |cluster: &mut Cluster| {
            random = random.wrapping_mul(6364136223846793005).wrapping_add(1);
            let seed = random;
            // Add about as much noise as a Poisson process has over one second.
            cluster.schedule(|load| {
                let mut mixed = seed ^ load.to_bits();
                mixed = (mixed ^ (mixed >> 31)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                let unit = (mixed >> 11) as f64 / (1_u64 << 53) as f64;
                (load + (unit - 0.5) * 3.0 * load.sqrt()).max(0.0)
            })
        };
        for _ in 0..200 {
            round(&mut cluster);
        }
        let moves: usize = (0..7200).map(|_| leads(&round(&mut cluster))).sum();
        assert_eq!(moves, 0, "{:?}", cluster.led);
        let loads = cluster.loads();
        assert!(
            loads.iter().all(|load| *load < 2815.0 / 3.0 * 1.2),
            "{loads:?}"
        );
    }

    #[test]
    fn splits_hot_partition_or_reports_hot_key() {
        let mut cluster = Cluster::new(&[(1, 3000.0), (2, 10.0), (3, 10.0)]);
        cluster.cut = Bytes::from_static(b"m");
        let steps: Vec<Step> = (0..6).flat_map(|_| cluster.schedule(|load| load)).collect();
        let (group, at) = (GroupId(10), Bytes::from_static(b"m"));
        let position = None;
        assert_eq!(
            steps,
            [Step::Split {
                group,
                at,
                placement_token: position,
                child_reactor: None,
            }]
        );
        let mut cluster = Cluster::new(&[(1, 3000.0), (2, 10.0), (3, 10.0)]);
        for _ in 0..6 {
            assert_eq!(cluster.schedule(|load| load), []);
        }
        assert_eq!(cluster.scheduler.hot_keys[&10], "key");
    }

    #[test]
    fn splits_even_load_until_no_reactor_is_idle_or_none_is_saturated() {
        for (reactors, load, splits_per_node) in [
            (1, 100_000.0, 0),
            (4, 7_000.0, 0),
            (4, 12_000.0, 1),
            (4, 1_000_000.0, 3),
        ] {
            let mut cluster = Cluster::new(&[(1, load), (2, load), (3, load)]);
            cluster.reactors = reactors;
            assert_eq!(cluster.split_for_reactors(), 3 * splits_per_node, "{load}");
            let places = cluster.led.iter();
            let places = places.map(|(id, led)| (led.0, reactor_of(GroupId(*id), reactors)));
            assert_eq!(places.collect::<BTreeSet<_>>().len(), cluster.led.len());
        }
    }

    #[test]
    fn uses_fewest_splits() {
        let cuts = |led: &[(u64, f64)]| {
            let mut cluster = Cluster::new(led);
            (cluster.cut, cluster.third) = ("half".into(), "third".into());
            let steps = (0..7).flat_map(|_| cluster.schedule(|load| load));
            let cut = |step| match step {
                Step::Split { group, at, .. } => Some((group.0, at)),
                Step::TransferLeader { .. } => None,
            };
            steps.filter_map(cut).collect::<Vec<_>>()
        };
        assert_eq!(cuts(&[(1, 3000.0)]), [(10, "third".into())]);
        assert_eq!(cuts(&[(1, 2000.0), (2, 1000.0)]), [(10, "half".into())]);
        let two_at_one = [(1, 980.0), (1, 1000.0), (2, 1000.0), (3, 1000.0)];
        assert_eq!(cuts(&two_at_one), [(11, "half".into())]);
    }

    #[test]
    fn reports_hot_key_during_other_split() {
        let mut cluster = Cluster::new(&[(1, 980.0), (1, 1000.0), (2, 1000.0), (3, 1000.0)]);
        (cluster.cut, cluster.hot_key_group) = ("half".into(), Some(10));
        let is_split =
            (0..7).any(|_| matches!(cluster.schedule(|load| load)[..], [Step::Split { .. }]));
        assert!(is_split && cluster.scheduler.hot_keys.contains_key(&10));
    }

    #[test]
    fn counts_bytes_as_load() {
        let splits = |bytes| {
            let mut cluster = Cluster::new(&[(1, 200.0), (2, 1.0), (3, 1.0)]);
            (cluster.cut, cluster.bytes) = (Bytes::from_static(b"m"), bytes);
            let steps = (0..6).flat_map(|_| cluster.schedule(|load| load));
            steps
                .filter(|step| matches!(step, Step::Split { .. }))
                .count()
        };
        assert_eq!((splits(100.0), splits(1_048_576.0)), (0, 1));
    }

    #[test]
    fn rarely_splits_sequential_writes() {
        let mut cluster = Cluster::new(&[(1, 3000.0), (2, 10.0), (3, 10.0)]);
        let mut splits = 0;
        for round in 0..7200 {
            cluster.cut = Bytes::from(format!("{round:04}"));
            for step in cluster.schedule(|load| load) {
                let Step::Split { group, at, .. } = step else {
                    continue;
                };
                splits += 1;
                let child = GroupRecord {
                    id: 100 + splits,
                    table: 1,
                    start: at,
                    ..Default::default()
                };
                // All later writes go to the child.
                let all = cluster.led.insert(group.0, (1, 0.0)).unwrap();
                cluster.led.insert(child.id, all);
                cluster.state.groups.insert(child.id, child);
            }
        }
        assert!((3..=10).contains(&splits), "{splits} in an hour");
        let named: Vec<u64> = cluster.scheduler.hot_keys.keys().copied().collect();
        assert_eq!(named, [100 + splits]);
    }

    #[test]
    fn moves_leaders_into_preferred_zones() {
        let mut cluster = Cluster::new(&[(1, 5.0), (2, 5.0), (3, 5.0)]);
        for node in cluster.state.nodes.values_mut() {
            node.zone = ["", "a", "b", "b"][node.id as usize].into();
        }
        let settings = crate::meta::records::Settings {
            leader_zones: vec!["b".into()],
            ..Default::default()
        };
        cluster.state.cluster.settings = Some(settings);
        cluster.schedule(|load| load);
        assert!(
            cluster.led.values().all(|led| led.0 != 1),
            "{:?}",
            cluster.led
        );
    }
}
