use super::*;
use crate::time::TICK_US;

const START_MS: u64 = 1_800_000_000_000;
const DAY_MS: i64 = 86_400_000;
const WAIT_S: u64 = 120;
const GAP_WAIT_S: u64 = WAIT_S / GAP_WAIT_DIVISOR;

#[derive(Default)]
struct Node {
    /// `None` while the node is down.
    clock: Option<ClusterClock>,
    error_ms: i64,
    /// How long its monotonic clock has stood still.
    paused_us: u64,
    recorded_ms: u64,
}

struct Cluster {
    nodes: Vec<Node>,
    at_us: u64,
}

impl Cluster {
    fn new(size: usize) -> Cluster {
        let nodes = (0..size).map(|_| Node::default()).collect();
        let mut cluster = Cluster {
            nodes,
            at_us: 1 << 40,
        };
        (0..size).for_each(|node| cluster.start(node));
        cluster.clock(0).bootstrap(cluster.local(0));
        cluster.run(1);
        cluster
    }

    fn clock(&self, node: usize) -> &ClusterClock {
        self.nodes[node].clock.as_ref().unwrap()
    }

    fn true_ms(&self) -> u64 {
        START_MS + self.at_us / 1000
    }

    fn local(&self, node: usize) -> Now {
        Now {
            mono_us: self.at_us - self.nodes[node].paused_us,
            wall_ms: self
                .true_ms()
                .saturating_add_signed(self.nodes[node].error_ms),
        }
    }

    fn running(&self) -> impl Iterator<Item = usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].clock.is_some())
    }

    fn start(&mut self, node: usize) {
        let clock = ClusterClock::default();
        clock.start(
            self.nodes[node].recorded_ms,
            WAIT_S * 1_000_000,
            self.local(node),
        );
        self.nodes[node].clock = Some(clock);
    }

    fn stop(&mut self, node: usize) {
        let reading = self.clock(node).reading(self.local(node).mono_us);
        (self.nodes[node].recorded_ms, self.nodes[node].clock) = (reading.trusted_ms, None);
    }

    fn set_errors(&mut self, errors: &[i64]) {
        for (node, error_ms) in self.nodes.iter_mut().zip(errors) {
            node.error_ms = *error_ms;
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds * 1_000_000 / TICK_US {
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.at_us += TICK_US;
        for from in self.running() {
            let (clock, local) = (self.clock(from), self.local(from));
            clock.update(Some(self.nodes.len()), local);
            for to in self.running().filter(|to| *to != from) {
                let (reading, at_us) = (clock.reading(local.mono_us), self.local(to).mono_us);
                self.clock(to)
                    .observe(NodeId(from as u64), reading, Some(0), at_us);
            }
        }
    }

    /// Asserts how far the cluster time and the trusted time of all nodes are ahead of real time.
    #[track_caller]
    fn assert_ahead(&self, cluster_ms: i64, trusted_ms: i64) {
        for node in self.running() {
            let now = self.clock(node).now(self.local(node));
            let times = [now.wall_ms, self.clock(node).trusted_ms(now)];
            let ahead = times.map(|time| time as i64 - self.true_ms() as i64);
            let is_near = |at: usize, wanted: i64| (ahead[at] - wanted).abs() <= 2 * STEP_MS;
            assert!(
                is_near(0, cluster_ms) && is_near(1, trusted_ms),
                "node {node}: {ahead:?}"
            );
        }
    }
}

#[test]
fn a_minority_never_moves_the_time() {
    for error_ms in [DAY_MS, -DAY_MS] {
        for down in [None, Some(1)] {
            let mut cluster = Cluster::new(3);
            down.inspect(|node| cluster.stop(*node));
            cluster.set_errors(&[error_ms]);
            cluster.assert_ahead(0, 0);
            cluster.run(2 * WAIT_S);
            cluster.assert_ahead(0, 0);
            assert_eq!(cluster.clock(0).status().skew_ms, error_ms);
            assert_eq!(cluster.clock(2).status(), Status::default());

            cluster.stop(0);
            cluster.start(0);
            cluster.tick();
            cluster.assert_ahead(0, 0);
        }
    }
}

#[test]
fn the_first_node_does_not_decide_the_time() {
    for error_ms in [DAY_MS, -DAY_MS] {
        let mut cluster = Cluster::new(1);
        cluster.set_errors(&[error_ms]);
        cluster.start(0);
        cluster.clock(0).bootstrap(cluster.local(0));
        for node in 1..3 {
            cluster.run(1);
            cluster.nodes.push(Node::default());
            cluster.start(node);
        }
        cluster.run(1);
        cluster.assert_ahead(0, 0);
    }
}

#[test]
fn a_step_of_the_majority_is_held_until_it_has_lasted() {
    for errors in [&[DAY_MS][..], &[DAY_MS, DAY_MS, 0], &[DAY_MS; 3]] {
        let mut cluster = Cluster::new(errors.len());
        for _ in 0..2 {
            cluster.set_errors(errors);
            cluster.run(WAIT_S - 1);
            cluster.assert_ahead(0, 0);
            assert_eq!(cluster.clock(0).status().step_ms, DAY_MS as u64);
            cluster.set_errors(&[0; 3]);
            cluster.run(1);
            assert_eq!(cluster.clock(0).status(), Status::default());
        }
        cluster.set_errors(errors);
        cluster.run(WAIT_S + 1);
        cluster.assert_ahead(DAY_MS, DAY_MS);
    }
}

#[test]
fn a_restart_does_not_end_the_hold() {
    let mut cluster = Cluster::new(3);
    cluster.set_errors(&[DAY_MS; 3]);
    for node in 0..3 {
        cluster.run(5);
        cluster.stop(node);
        cluster.start(node);
    }
    cluster.run(GAP_WAIT_S + 1);
    cluster.assert_ahead(0, 0);
}

#[test]
fn a_step_back_and_its_correction_are_followed_at_once() {
    let mut cluster = Cluster::new(3);
    cluster.set_errors(&[-DAY_MS; 3]);
    cluster.run(GAP_WAIT_S - 1);
    cluster.assert_ahead(-DAY_MS, -DAY_MS);
    cluster.set_errors(&[0; 3]);
    cluster.run(1);
    cluster.assert_ahead(0, 0);
}

#[test]
fn deletions_wait_after_a_start_of_all_nodes_at_a_later_time() {
    let mut cluster = Cluster::new(3);
    cluster.set_errors(&[DAY_MS; 3]);
    // The second start must not trust what the first one has seen.
    for _ in 0..2 {
        (0..3).for_each(|node| cluster.stop(node));
        (0..3).for_each(|node| cluster.start(node));
        cluster.run(GAP_WAIT_S - 1);
        cluster.assert_ahead(DAY_MS, 0);
    }
    let status = cluster.clock(0).status();
    assert_eq!(
        (status.step_ms, status.deletion_delay_ms),
        (0, DAY_MS as u64)
    );
    cluster.run(2);
    cluster.assert_ahead(DAY_MS, DAY_MS);
}

#[test]
fn a_new_node_does_not_vouch_for_the_time() {
    let mut cluster = Cluster::new(3);
    (0..3).for_each(|node| cluster.stop(node));
    cluster.nodes[0].recorded_ms = 0;
    cluster.set_errors(&[DAY_MS; 3]);
    (0..3).for_each(|node| cluster.start(node));
    cluster.run(1);
    cluster.assert_ahead(DAY_MS, 0);
}

#[test]
fn of_two_clocks_at_a_start_the_earlier_counts() {
    let mut cluster = Cluster::new(3);
    (0..3).for_each(|node| cluster.stop(node));
    cluster.set_errors(&[DAY_MS]);
    (0..2).for_each(|node| cluster.start(node));
    for (seconds, is_confirmed) in [(1, false), (2 * WAIT_S, true)] {
        cluster.run(seconds);
        cluster.assert_ahead(0, 0);
        assert_eq!(cluster.clock(0).is_confirmed(), is_confirmed);
    }
}

#[test]
fn many_small_steps_are_held_like_a_large_one() {
    let mut cluster = Cluster::new(3);
    cluster.run(2 * WAIT_S);
    for step in 1..=100 {
        cluster.set_errors(&[400 * step; 3]);
        cluster.tick();
    }
    cluster.assert_ahead(0, 0);
}

#[test]
fn a_paused_machine_catches_up_with_its_peers() {
    let mut cluster = Cluster::new(3);
    cluster.nodes[0].paused_us = 600_000_000;
    cluster.run(1);
    cluster.assert_ahead(0, 0);
}

#[test]
fn a_late_reading_does_not_set_the_time_back() {
    let cluster = Cluster::new(3);
    let (clock, local) = (cluster.clock(0), cluster.local(0));
    for (peer, transit_us) in [(1, None), (2, Some(5_000_000))] {
        let old = cluster.clock(peer).reading(local.mono_us - 5_000_000);
        clock.observe(NodeId(peer as u64), old, transit_us, local.mono_us);
    }
    clock.update(Some(3), local);
    cluster.assert_ahead(0, 0);
}

#[test]
fn one_fast_clock_is_not_followed_while_a_peer_is_down() {
    let mut cluster = Cluster::new(3);
    cluster.stop(2);
    for tick in 0..6_000 {
        cluster.set_errors(&[5 * tick]);
        cluster.tick();
    }
    cluster.assert_ahead(0, 0);
}

#[test]
fn a_majority_that_restarts_learns_of_the_step_from_a_survivor() {
    let mut cluster = Cluster::new(3);
    cluster.set_errors(&[DAY_MS; 3]);
    cluster.run(2 * GAP_WAIT_S);
    let survivor = cluster.nodes[2].clock.take();
    (0..2).for_each(|node| cluster.stop(node));
    (0..2).for_each(|node| cluster.start(node));
    cluster.run(1);
    cluster.nodes[2].clock = survivor;
    cluster.run(2 * GAP_WAIT_S);
    cluster.assert_ahead(0, 0);
}
