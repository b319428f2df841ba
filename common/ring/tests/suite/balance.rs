//! Balance after a scale-out of clusters that have too few partitions for tokens to balance.

use std::collections::BTreeMap;

use crate::common::*;
use kv_ring::balance::{Options, Partition};
use kv_ring::{MemberState, NodeId, NodeSpec, Ring, Token, ideal_loads, plan};
use proptest::prelude::*;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

/// A cluster whose new nodes have tokens but no data yet.
struct ScaleOut {
    ring: Ring,
    partitions: Vec<Partition<usize>>,
    options: Options,
}

impl ScaleOut {
    /// The first `old` nodes hold partitions of the given sizes, and the first three the metadata.
    fn new(nodes: &[NodeSpec], old: usize, replicas: usize, sizes: &[u64], seed: u64) -> Self {
        let before = ring_of(&nodes[..old], replicas);
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let options = Options {
            fixed: nodes.iter().take(3).map(|node| node.id).collect(),
            ..Options::new(replicas)
        };
        let partitions = sizes.iter().enumerate().map(|(key, &bytes)| Partition {
            key,
            placement_token: Token(random.random()),
            bytes,
            holders: Vec::new(),
        });
        let mut partitions: Vec<_> = partitions.collect();
        partitions = repositioned(&partitions, &positions(&before, &partitions, &options));
        for partition in &mut partitions {
            partition.holders = before.placement(partition.placement_token, replicas);
        }
        let mut ring = before;
        for node in &nodes[old..] {
            let member = node.member(MemberState::Joining, Vec::new());
            ring = ring.with_member(member).unwrap();
        }
        let delta = plan::join(&ring, &nodes[old..], replicas).unwrap();
        Self {
            ring: ring.apply(&delta).unwrap(),
            partitions,
            options,
        }
    }

    /// Applies one plan, checks that it is final, and returns the number of copied replicas.
    fn balance(&mut self) -> usize {
        let moved = positions(&self.ring, &self.partitions, &self.options);
        let after = repositioned(&self.partitions, &moved);
        assert_eq!(positions(&self.ring, &after, &self.options), []);
        let copies = after.iter().zip(&self.partitions).map(|(new, old)| {
            let nodes = self
                .ring
                .placement(new.placement_token, self.options.replicas);
            nodes.iter().filter(|id| !old.holders.contains(id)).count()
        });
        let copies = copies.sum();
        self.partitions = after;
        copies
    }

    /// The replicas and the bytes of each node.
    fn held(&self) -> BTreeMap<NodeId, (usize, u64)> {
        let fixed = |id| usize::from(self.options.fixed.contains(&id));
        let nodes = specs(&self.ring).into_iter();
        let mut held: BTreeMap<_, _> = nodes.map(|node| (node.id, (fixed(node.id), 0))).collect();
        for partition in &self.partitions {
            for id in self
                .ring
                .placement(partition.placement_token, self.options.replicas)
            {
                let (replicas, bytes) = held.get_mut(&id).unwrap();
                *replicas += 1;
                *bytes += partition.bytes;
            }
        }
        held
    }

    /// The largest difference in replicas between equally weighted nodes in one zone, with or
    /// without the metadata.
    fn spread(&self) -> usize {
        let (held, nodes) = (self.held(), specs(&self.ring));
        let pairs = nodes.iter().flat_map(|a| nodes.iter().map(move |b| (a, b)));
        let alike = pairs.filter(|(a, b)| a.zone == b.zone && a.weight == b.weight);
        let all = |node: &NodeSpec| held[&node.id].0;
        let placed =
            |node: &NodeSpec| all(node) - usize::from(self.options.fixed.contains(&node.id));
        let differences =
            alike.map(|(a, b)| all(a).abs_diff(all(b)).max(placed(a).abs_diff(placed(b))));
        differences.max().unwrap()
    }

    /// The largest ratio of a node's bytes to its share.
    fn worst_bytes(&self) -> f64 {
        let best = ideal_loads(&specs(&self.ring), self.options.replicas).unwrap();
        let total: u64 = self
            .partitions
            .iter()
            .map(|partition| partition.bytes)
            .sum();
        let ratio =
            |(id, (_, bytes)): (NodeId, (usize, u64))| bytes as f64 / total as f64 / best[&id];
        self.held().into_iter().map(ratio).fold(0.0, f64::max)
    }
}

/// Returns nodes that are assigned to zones round-robin, as the operator does.
fn round_robin(count: usize, zones: usize, weights: &[u32]) -> Vec<NodeSpec> {
    let spec = |at: usize| node(at as u64 + 1, at % zones, at, weights[at % weights.len()]);
    (0..count).map(spec).collect()
}

#[test]
fn scale_out_copies_each_replica_at_most_once() {
    // A table, a smaller index, and six empty partitions.
    let sizes = [[50 << 20; 4].as_slice(), &[20 << 20; 4], &[0; 6]].concat();
    for zones in [1, 3] {
        for seed in 0..20 {
            let mut cluster = ScaleOut::new(&round_robin(6, zones, &[1]), 3, 3, &sizes, seed);
            let copies = cluster.balance();
            let held = cluster.held();
            assert!(cluster.spread() <= 1, "{held:?}");
            assert!(cluster.worst_bytes() <= 1.25, "{held:?}");
            let on_new_nodes: usize = held.values().skip(3).map(|held| held.0).sum();
            assert_eq!(copies, on_new_nodes);
        }
    }
}

proptest! {
    #![proptest_config(config(150))]

    #[test]
    fn equal_nodes_in_a_zone_differ_by_at_most_one_replica(
        (old, added, zones) in (3..=9_usize, 1..=9_usize, 1..=4_usize),
        weights in prop::sample::select(vec![vec![1], vec![1], vec![1, 1, 1, 1, 2]]),
        replicas in prop::sample::select(vec![1, 3, 3]),
        sizes in prop::collection::vec(prop_oneof![Just(0), 0..1_u64 << 30], 4..48),
        seed in any::<u64>(),
    ) {
        let nodes = round_robin(old + added, zones, &weights);
        let mut cluster = ScaleOut::new(&nodes, old, replicas, &sizes, seed);
        cluster.balance();
        prop_assert!(cluster.spread() <= 1, "{:?}", cluster.held());
    }

    /// One table has been split to two partitions per node or more, beside some empty ones.
    #[test]
    fn bytes_are_within_a_quarter_of_the_share(
        (old, added, zones) in (3..=9_usize, 1..=9_usize, 1..=4_usize),
        (per_node, empty) in (2..=4_usize, 0..20_usize),
        seed in any::<u64>(),
    ) {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let table = (0..per_node * (old + added)).map(|_| random.random_range(64 << 20..256 << 20));
        let sizes: Vec<u64> = table.chain(vec![0; empty]).collect();
        let mut cluster = ScaleOut::new(&round_robin(old + added, zones, &[1]), old, 3, &sizes, seed);
        cluster.balance();
        prop_assert!(cluster.worst_bytes() <= 1.25, "{:?}", cluster.held());

        // The estimates of the sizes fluctuate by 2 %. That may tip a node that was at its bound.
        let mut moved = 0;
        for _ in 0..20 {
            for (partition, size) in cluster.partitions.iter_mut().zip(&sizes) {
                partition.bytes = size / 1000 * random.random_range(980..=1020);
            }
            let found = positions(&cluster.ring, &cluster.partitions, &cluster.options);
            cluster.partitions = repositioned(&cluster.partitions, &found);
            moved += usize::from(!found.is_empty());
        }
        prop_assert!(moved <= 4, "{moved} plans");
    }
}
