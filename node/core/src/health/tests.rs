use super::*;
use crate::time::TICK_US;

const SECOND: u64 = 1_000_000;
const PROBATION_US: u64 = 30 * SECOND;

/// The monitors of nodes 1 to n, which append to their logs without a pause.
struct Cluster {
    monitors: Vec<Monitor>,
    now_us: u64,
    /// By node: the duration of a sync, and the bytes that it writes.
    syncs: Vec<(u64, usize)>,
    began_us: Vec<u64>,
    cut: BTreeSet<(u64, u64)>,
    /// The nodes whose probes are retransmitted.
    late: BTreeSet<u64>,
    exits: BTreeSet<u64>,
    probes: u64,
}

impl Cluster {
    fn new(nodes: u64) -> Cluster {
        let seeds: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let monitor = |node: &NodeId| Monitor::new(*node, 1, seeds.clone(), PROBATION_US);
        let mut cluster = Cluster {
            monitors: seeds.iter().map(monitor).collect(),
            now_us: SECOND,
            syncs: vec![(1_000, 100); nodes as usize],
            began_us: vec![SECOND; nodes as usize],
            cut: BTreeSet::new(),
            late: BTreeSet::new(),
            exits: BTreeSet::new(),
            probes: 0,
        };
        cluster.run(3 * SECOND);
        cluster
    }

    fn run(&mut self, for_us: u64) {
        for _ in 0..for_us / TICK_US {
            self.now_us += TICK_US;
            (0..self.monitors.len()).for_each(|at| self.tick(at));
        }
    }

    fn tick(&mut self, at: usize) {
        let (monitor, (sync_us, bytes)) = (&self.monitors[at], self.syncs[at]);
        let ends_us = self.began_us[at].saturating_add(sync_us);
        if ends_us <= self.now_us {
            monitor.end_append(bytes, true, ends_us);
            monitor.begin_append(self.now_us);
            self.began_us[at] = self.now_us;
        }
        let now = Now {
            mono_us: self.now_us,
            wall_ms: 0,
        };
        for action in monitor.tick(&View::default(), 0, now) {
            match action {
                MonitorAction::Send(to, frame) if !self.cut.contains(&(monitor.node.0, to.0)) => {
                    let is_late = self.late.contains(&monitor.node.0) || self.late.contains(&to.0);
                    let arrives_us = self.now_us + if is_late { 200_000 } else { 0 };
                    self.probes += 1;
                    let probe = Probe::of_frame(&frame).unwrap();
                    self.monitors[to.0 as usize - 1].on_probe(monitor.node, probe, arrives_us);
                }
                MonitorAction::Exit(_) => drop(self.exits.insert(monitor.node.0)),
                _ => {}
            }
        }
    }

    fn of(&self, node: usize) -> Assessment {
        Assessment::clone(&self.monitors[node - 1].assessment())
    }

    fn unhealthy(&self) -> Vec<usize> {
        let nodes = 1..=self.monitors.len();
        nodes.filter(|it| self.of(*it).symptom.is_some()).collect()
    }
}

#[test]
fn only_a_slow_minority_is_unhealthy() {
    for (nodes, slow, expected) in [(3, 1, 1), (3, 2, 0), (3, 3, 0), (5, 2, 2), (5, 3, 0)] {
        let mut cluster = Cluster::new(nodes);
        cluster.syncs[..slow].fill((300_000, 100));
        cluster.run(5 * SECOND);
        assert_eq!(cluster.unhealthy().len(), expected, "{slow} of {nodes}");
    }
}

#[test]
fn a_busy_disk_is_not_compared_with_idle_ones() {
    let mut cluster = Cluster::new(7);
    cluster.syncs[..3].fill((80_000, 8 << 20));
    cluster.run(10 * SECOND);
    assert_eq!(cluster.unhealthy(), [0; 0]);
    cluster.syncs[0] = (900_000, 8 << 20);
    cluster.run(10 * SECOND);
    assert_eq!(cluster.unhealthy(), [1]);
}

#[test]
fn a_stalled_node_exits_unless_all_are_stalled() {
    for (stalled, exits) in [(1, vec![1]), (3, vec![])] {
        let mut cluster = Cluster::new(3);
        cluster.syncs[..stalled].fill((u64::MAX, 0));
        cluster.run(55 * SECOND);
        assert_eq!(cluster.of(1).is_stalled(), stalled == 1);
        assert!(cluster.exits.is_empty());
        cluster.run(10 * SECOND);
        assert_eq!(Vec::from_iter(cluster.exits), exits);
    }
}

#[test]
fn the_probation_doubles_after_a_relapse() {
    let mut cluster = Cluster::new(3);
    for probation_us in [PROBATION_US, 2 * PROBATION_US] {
        cluster.syncs[0].0 = 300_000;
        cluster.run(5 * SECOND);
        assert_eq!(cluster.of(2).standing(NodeId(1)), Standing::Unfit);
        cluster.syncs[0].0 = 1_000;
        cluster.run(probation_us);
        assert_eq!(cluster.unhealthy(), [0; 0]);
        assert_eq!(cluster.of(2).avoided, [NodeId(1)].into());
        assert_eq!(cluster.of(2).standing(NodeId(1)), Standing::OnProbation);
        cluster.run(6 * SECOND);
        assert!(cluster.of(2).avoided.is_empty());
    }
}

#[test]
fn a_damaged_node_is_avoided_and_never_on_probation() {
    let mut cluster = Cluster::new(3);
    cluster.monitors[0].on_damage("a block is corrupt");
    cluster.run(2 * SECOND);
    assert_eq!(cluster.of(2).avoided, [NodeId(1)].into());
    assert!(cluster.of(2).on_probation.is_empty());
}

#[test]
fn both_ends_of_a_one_way_link_use_a_relay() {
    let mut cluster = Cluster::new(3);
    cluster.cut.insert((1, 2));
    cluster.run(8 * SECOND);
    assert_eq!(cluster.of(1).relays, [(NodeId(2), NodeId(3))].into());
    assert_eq!(cluster.of(2).relays, [(NodeId(1), NodeId(3))].into());
    assert_eq!(cluster.of(2).broken_links, [NodeId(1)].into());
    assert!(cluster.of(3).relays.is_empty());
    cluster.cut.clear();
    cluster.run(2 * SECOND);
    assert!(cluster.of(1).relays.is_empty() && cluster.of(2).broken_links.is_empty());
}

#[test]
fn a_large_cluster_probes_rarely_but_relays_as_soon_as_a_small_one() {
    let mut cluster = Cluster::new(100);
    cluster.run(10 * SECOND);
    cluster.probes = 0;
    cluster.run(10 * SECOND);
    assert!(cluster.probes < 100 * 10 * 50, "{}", cluster.probes);
    for (a, b) in [(1, 2), (30, 60), (99, 7)] {
        cluster.cut.extend([(a, b), (b, a)]);
        cluster.monitors[a as usize - 1].on_late_response(NodeId(b));
        cluster.run(17 * TICK_US);
        assert!(cluster.of(a as usize).relays.contains_key(&NodeId(b)));
        cluster.monitors[b as usize - 1].on_relayed(NodeId(a));
        cluster.run(TICK_US);
        assert!(cluster.of(b as usize).relays.contains_key(&NodeId(a)));
    }
    cluster.cut.clear();
    cluster.run(3 * SECOND);
    assert!((1..=100).all(|node| cluster.of(node).relays.is_empty()));
}

#[test]
fn all_nodes_of_a_large_cluster_learn_of_a_failed_node_and_of_a_slow_one() {
    let mut cluster = Cluster::new(60);
    cluster.run(10 * SECOND);
    cluster
        .cut
        .extend((1..60).flat_map(|node| [(node, 60), (60, node)]));
    cluster.monitors[0].on_late_response(NodeId(60));
    cluster.run(4 * SECOND);
    assert!((1..60).all(|node| cluster.of(node).unreachable == [NodeId(60)].into()));
    cluster.monitors[4].on_damage("a block is corrupt");
    cluster.run(SECOND);
    assert!((1..60).all(|node| cluster.of(node).avoided == [NodeId(5)].into()));
}

#[test]
fn a_node_is_isolated_only_if_its_peers_may_be_running() {
    let mut cluster = Cluster::new(3);
    cluster.cut.extend([(1, 2), (1, 3), (2, 1), (3, 1)]);
    cluster.run(8 * SECOND);
    assert_eq!(cluster.of(2).unreachable, [NodeId(1)].into());
    assert!(cluster.of(2).relays.is_empty() && !cluster.of(2).is_isolated);
    assert!(cluster.of(1).is_isolated);
    cluster.monitors[0].on_refused(NodeId(2));
    cluster.run(TICK_US);
    assert!(!cluster.of(1).is_isolated);
}

#[test]
fn a_node_whose_links_keep_failing_is_unhealthy() {
    let mut cluster = Cluster::new(3);
    for _ in 0..4 {
        assert_eq!(cluster.unhealthy(), [0; 0]);
        cluster.cut.extend([(1, 2), (1, 3)]);
        cluster.run(3 * SECOND);
        cluster.cut.clear();
        cluster.run(2 * SECOND);
    }
    assert_eq!(cluster.of(1).symptom, Some(Symptom::UnreliableNetwork));
    assert_eq!(cluster.unhealthy(), [1]);
}

#[test]
fn a_node_is_healthy_if_the_other_links_are_nearly_as_late() {
    let mut cluster = Cluster::new(3);
    for late in [1, 2, 1, 2, 1, 1] {
        cluster.late.insert(late);
        cluster.run(800_000);
        cluster.late.clear();
        cluster.run(1_200_000);
        assert_eq!(cluster.unhealthy(), [0; 0]);
    }
}

#[test]
fn retransmissions_reveal_packet_loss() {
    let mut cluster = Cluster::new(3);
    for _ in 0..5 {
        cluster.late.insert(1);
        cluster.run(800_000);
        cluster.late.clear();
        cluster.run(1_200_000);
    }
    assert_eq!(cluster.of(1).symptom, Some(Symptom::UnreliableNetwork));
    assert_eq!(cluster.unhealthy(), [1]);
}

#[test]
fn only_an_engine_that_is_behind_its_peers_gives_up_leaders() {
    let behind = EngineBacklog {
        level0_depth: 32,
        ..EngineBacklog::default()
    };
    for (nodes_behind, lags) in [(1, true), (3, false)] {
        let mut cluster = Cluster::new(3);
        for monitor in &cluster.monitors[..nodes_behind] {
            monitor.on_engine_backlog(behind);
        }
        cluster.run(4 * SECOND);
        let (own, peer) = (&cluster.monitors[0], &cluster.monitors[1]);
        let (own, peer) = (own.assessment(), peer.assessment());
        assert_eq!((own.has_lagging_engine, own.symptom), (lags, None));
        assert_eq!(peer.avoided.contains(&NodeId(1)), lags);
        assert_eq!(peer.peer_pressures[&NodeId(1)], Pressure::FULL);
    }
}
