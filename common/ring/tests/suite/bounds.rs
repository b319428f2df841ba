//! Checks the design's bounds against the ideal loads and against a baseline of random tokens.

use std::collections::BTreeMap;

use crate::common::*;
use kv_ring::balance::{Options, Partition};
use kv_ring::diff::moved_fraction;
use kv_ring::{
    Member, NodeId, NodeSpec, Ring, Token, ideal_loads, initial_placement_token, loads, plan,
};
use proptest::prelude::*;

/// The maximum ratio of a planned load to the ideal load. The next two bound shares and moved data
/// in the same way.
const LOAD_MAX: f64 = 1.10;
const SHARE_MAX: f64 = 1.10;
const MOVED_MAX: f64 = 1.10;

proptest! {
    #![proptest_config(config(40))]

    #[test]
    fn best_loads_sum_to_replication_factor(nodes in clusters(), replicas in 1..6_usize) {
        let best = ideal_loads(&nodes, replicas).unwrap();
        let total: f64 = best.values().sum();
        prop_assert!((total - replicas.min(nodes.len()) as f64).abs() < 1e-6, "{total}");
        prop_assert!(best.values().all(|load| (0.0..=1.0 + 1e-9).contains(load)));
    }

    /// No choice of tokens gives a lower maximum load per weight than the ideal loads do.
    #[test]
    fn best_loads_are_a_lower_bound(nodes in clusters(), replicas in 1..6_usize, seed in any::<u64>()) {
        let best = ideal_loads(&nodes, replicas).unwrap();
        let loads = kv_ring::loads(&naive_ring(&nodes, seed), replicas);
        let worst = |loads: &BTreeMap<NodeId, f64>| {
            nodes.iter().map(|node| loads[&node.id] / f64::from(node.weight)).fold(0.0, f64::max)
        };
        prop_assert!(worst(&best) <= worst(&loads) + 1e-9);
    }

    /// For some zones and weights, no order of tokens fits well. The balancer corrects the rest.
    #[test]
    fn balanced_clusters_are_within_bounds(
        nodes in clusters(), replicas in 1..=4_usize, seed in any::<u64>(),
    ) {
        let ring = ring_of(&nodes, replicas);
        prop_assert_eq!(&ring_of(&nodes, replicas), &ring, "deterministic");
        prop_assert!(worst_load(&ring, replicas) <= LOAD_MAX, "load {}", worst_load(&ring, replicas));
        let partitions = partitions(100 * nodes.len(), seed);
        let moved = positions(&ring, &partitions, &Options::new(replicas));
        prop_assert_eq!(&positions(&ring, &partitions, &Options::new(replicas)), &moved, "deterministic");
        let after = repositioned(&partitions, &moved);
        prop_assert!(positions(&ring, &after, &Options::new(replicas)).is_empty(), "a balanced cluster needs no moves");
        let over = over_bounds(&ring, &after, replicas);
        prop_assert!(over.is_empty(), "{over:?} {nodes:?}");
    }

    #[test]
    fn joins_and_leaves_stay_within_bounds(
        nodes in clusters(),
        steps in prop::collection::vec((any::<prop::sample::Index>(), 0..5_usize, 1..=4_u32, any::<bool>()), 1..5),
        replicas in 1..=3_usize,
    ) {
        let mut ring = ring_of(&nodes, replicas);
        let has_weights = nodes.iter().any(|node| node.weight > 1);
        for ((index, zone, weight, is_join), id) in steps.into_iter().zip(100..) {
            let (next, had) = if is_join || specs(&ring).len() == 1 {
                let new = node(id, zone, id as usize, if has_weights { weight } else { 1 });
                (join(&ring, &new, replicas), 0.0)
            } else {
                let id = index.get(&specs(&ring)).id;
                (leave(&ring, id, replicas), loads(&ring, replicas)[&id])
            };
            // A node that held more than its ideal load has more data to move.
            let (moved, ideal) = (moved_fraction(&ring, &next, replicas), ideal_move(&ring, &next, replicas).max(had));
            prop_assert!(moved <= MOVED_MAX * ideal + 1e-3, "{moved} {ideal} {nodes:?}");
            let partitions = partitions(100 * specs(&next).len(), id);
            let moved = positions(&next, &partitions, &Options::new(replicas));
            let over = over_bounds(&next, &repositioned(&partitions, &moved), replicas);
            prop_assert!(over.is_empty(), "{over:?} {:?}", specs(&next));
            ring = next;
        }
    }
}

/// Returns at least `count` partitions of 1 to 10 GiB, in evenly split tables of 4 to 64
/// partitions.
fn partitions(count: usize, seed: u64) -> Vec<Partition<(u64, usize)>> {
    use rand::{Rng, SeedableRng};
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let mut partitions = Vec::new();
    for table in 1.. {
        if partitions.len() >= count {
            break;
        }
        for (index, start) in Token::evenly_spaced(1 << random.random_range(2..=6))
            .into_iter()
            .enumerate()
        {
            let (position, bytes) = (
                initial_placement_token(start, seed ^ table),
                random.random_range(1 << 30..10 << 30),
            );
            partitions.push(Partition {
                key: (table, index),
                placement_token: position,
                bytes,
                holders: Vec::new(),
            });
        }
    }
    partitions
}

/// All partitions start with the same placement token. Plans of a few steps each must reach the
/// bounds, and give every moved partition its own token.
#[test]
fn spreads_colocated_partitions_incrementally() {
    let ring = ring_of(&zones(&[2, 2, 1]), 3);
    let shared_token = Token::of(b"heap");
    let mut partitions: Vec<Partition<u64>> = (0..200)
        .map(|key| Partition {
            key,
            placement_token: shared_token,
            bytes: 1 << 30,
            holders: Vec::new(),
        })
        .collect();
    let options = Options {
        steps_max: 16,
        ..Options::new(3)
    };
    let mut rounds = 0;
    loop {
        let moved = positions(&ring, &partitions, &options);
        if moved.is_empty() {
            break;
        }
        assert!(moved.len() <= 32);
        partitions = repositioned(&partitions, &moved);
        rounds += 1;
    }
    assert_eq!(over_bounds(&ring, &partitions, 3), []);
    let mut places: Vec<Token> = partitions.iter().map(|p| p.placement_token).collect();
    places.retain(|place| *place != shared_token);
    let count = places.len();
    places.sort_unstable();
    places.dedup();
    assert_eq!(places.len(), count);
    assert!(
        (80..=130).contains(&count) && rounds <= 10,
        "{count} in {rounds} rounds"
    );
}

/// Returns the nodes that exceed their ideal replica count or bytes by both 10% and one replica,
/// each with its actual and its ideal amount.
fn over_bounds<K>(
    ring: &Ring,
    partitions: &[Partition<K>],
    replicas: usize,
) -> Vec<(NodeId, f64, f64)> {
    let best = ideal_loads(&specs(ring), replicas).unwrap();
    let mut over = Vec::new();
    for weigh in [|_: u64| 1.0, |bytes: u64| bytes as f64] {
        let mut held: BTreeMap<NodeId, f64> = BTreeMap::new();
        for partition in partitions {
            for id in ring.placement(partition.placement_token, replicas) {
                *held.entry(id).or_default() += weigh(partition.bytes);
            }
        }
        let total: f64 = partitions
            .iter()
            .map(|partition| weigh(partition.bytes))
            .sum();
        let largest = partitions
            .iter()
            .map(|partition| weigh(partition.bytes))
            .fold(0.0, f64::max);
        over.extend(
            held.into_iter()
                .map(|(id, held)| (id, held, best[&id] * total))
                .filter(|(_, held, best)| {
                    *held > (best * LOAD_MAX).max(best + largest) * (1.0 + 1e-9)
                }),
        );
    }
    over
}

/// Returns typical cluster shapes.
fn examples() -> Vec<(Vec<NodeSpec>, &'static str)> {
    let weighted = |counts: &[usize], weights: &[u32]| {
        let specs = zones(counts).into_iter().zip(weights.iter().cycle());
        specs
            .map(|(node, &weight)| NodeSpec { weight, ..node })
            .collect::<Vec<_>>()
    };
    vec![
        (zones(&[1]), "1"),
        (zones(&[1, 1, 1]), "1+1+1"),
        (zones(&[2, 1, 1]), "2+1+1"),
        (zones(&[2, 2, 1]), "2+2+1"),
        (zones(&[3, 2]), "3+2"),
        (zones(&[5]), "5"),
        (zones(&[2, 2, 2]), "2+2+2"),
        (zones(&[3, 3, 3]), "3+3+3"),
        (zones(&[4, 4, 4]), "4+4+4"),
        (zones(&[12]), "12"),
        (weighted(&[3, 3, 3], &[1, 2, 3, 4]), "3+3+3, weights 1 to 4"),
        (weighted(&[12], &[1, 2, 3, 4]), "12, weights 1 to 4"),
        (weighted(&[4, 2, 3], &[1, 4]), "4+2+3, weights 1 and 4"),
    ]
}

#[test]
fn initial_tokens_are_near_ideal() {
    for (nodes, name) in examples() {
        for replicas in [1, 3] {
            let ring = ring_of(&nodes, replicas);
            let (load, share) = (worst_load(&ring, replicas), worst_share(&ring));
            assert!(
                load <= 1.01 && share <= 1.01,
                "{name}: load {load}, share {share}"
            );
        }
    }
}

/// Every node joins and leaves each example cluster.
#[test]
fn tokens_stay_near_ideal_after_join_and_leave() {
    let replicas = 3;
    for (nodes, name) in examples() {
        let ring = ring_of(&nodes, replicas);
        let check = |old: &Ring, new: &Ring, label: &str| {
            let (moved, ideal) = (
                moved_fraction(old, new, replicas),
                ideal_move(old, new, replicas),
            );
            assert!(
                moved <= MOVED_MAX * ideal + 1e-9,
                "{name} {label}: moved {moved}, ideal {ideal}"
            );
            let (load, share) = (worst_load(new, replicas), worst_share(new));
            assert!(
                load <= LOAD_MAX && share <= SHARE_MAX,
                "{name} {label}: load {load}, share {share}"
            );
        };
        let zones = nodes
            .iter()
            .map(|node| node.zone.clone())
            .collect::<std::collections::BTreeSet<_>>();
        for zone in 0..zones.len() {
            let bigger = join(&ring, &node(50, zone, 50, 1), replicas);
            check(&ring, &bigger, &format!("joined by one in zone {zone}"));
            for leaver in specs(&bigger) {
                check(
                    &bigger,
                    &leave(&bigger, leaver.id, replicas),
                    &format!("joined in zone {zone}, left by {}", leaver.id),
                );
            }
        }
    }
}

/// Scales from 3 to 12 nodes and back, removing the oldest first, with one to three zones. Errors
/// must not accumulate.
#[test]
fn repeated_scaling_stays_near_ideal() {
    let replicas = 3;
    for zone_count in 1..=3 {
        let spec = |id: u64| node(id, id as usize % zone_count, id as usize, 1);
        let mut ring = ring_of(&(1..=3).map(spec).collect::<Vec<_>>(), replicas);
        let check = |old: &Ring, new: &Ring, label: &str| {
            let (moved, ideal) = (
                moved_fraction(old, new, replicas),
                ideal_move(old, new, replicas),
            );
            assert!(
                moved <= MOVED_MAX * ideal,
                "{zone_count} zones, {label}: moved {moved}, ideal {ideal}"
            );
            let (load, share) = (worst_load(new, replicas), worst_share(new));
            assert!(
                load <= 1.05 && share <= 1.05,
                "{zone_count} zones, {label}: load {load}, share {share}"
            );
        };
        for id in 4..=12 {
            let next = join(&ring, &spec(id), replicas);
            check(&ring, &next, &format!("+{id}"));
            ring = next;
        }
        for id in 1..=9 {
            let next = leave(&ring, NodeId(id), replicas);
            check(&ring, &next, &format!("-{id}"));
            ring = next;
        }
        let tokens = ring
            .members()
            .iter()
            .map(|member| member.tokens.len())
            .max()
            .unwrap();
        assert!(
            tokens <= 2 * plan::TOKENS_PER_NODE,
            "tokens accumulated: {tokens}"
        );
    }
}

/// Raises and lowers a weight, planning either before or after the member's weight changes.
#[test]
fn reweight_moves_little_data() {
    let replicas = 3;
    let reweighted = |ring: &Ring, weight: u32, is_planned_first: bool| {
        let id = NodeId(5);
        let with_weight = |ring: &Ring| {
            ring.with_member(Member {
                weight,
                ..ring.member(id).unwrap().clone()
            })
            .unwrap()
        };
        if is_planned_first {
            return with_weight(
                &ring
                    .apply(&plan::reweight(ring, id, weight, replicas).unwrap())
                    .unwrap(),
            );
        }
        let ring = with_weight(ring);
        ring.apply(&plan::reweight(&ring, id, weight, replicas).unwrap())
            .unwrap()
    };
    let check = |old: &Ring, new: &Ring, label: &str| {
        let (moved, ideal) = (
            moved_fraction(old, new, replicas),
            ideal_move(old, new, replicas),
        );
        assert!(
            moved <= MOVED_MAX * ideal + 1e-9,
            "{label}: moved {moved}, ideal {ideal}"
        );
        assert!(
            worst_load(new, replicas) <= 1.05,
            "{label}: load {}",
            worst_load(new, replicas)
        );
    };
    for is_planned_first in [true, false] {
        let ring = ring_of(&zones(&[3, 3, 3]), replicas);
        for weight in [2, 4] {
            let up = reweighted(&ring, weight, is_planned_first);
            check(&ring, &up, &format!("to {weight}"));
            check(
                &up,
                &reweighted(&up, 1, is_planned_first),
                &format!("back from {weight}"),
            );
        }
        assert_eq!(
            ring.members(),
            reweighted(&ring, 1, is_planned_first).members(),
            "an unchanged weight gives an empty plan"
        );
    }
}

/// Even with four times as many tokens, random tokens are several times further from the ideal.
#[test]
fn planned_tokens_beat_random_ones() {
    for (nodes, name) in examples().into_iter().filter(|(nodes, _)| nodes.len() > 3) {
        let excess = |ring: &Ring| worst_load(ring, 3) - 1.0;
        let naive = (0..5)
            .map(|seed| excess(&naive_ring(&nodes, seed)))
            .fold(f64::INFINITY, f64::min);
        let planned = excess(&ring_of(&nodes, 3));
        assert!(
            planned * 4.0 < naive,
            "{name}: planned {planned}, the best of five random rings {naive}"
        );
    }
}

#[test]
fn large_clusters_are_planned_and_placed() {
    let nodes: Vec<NodeSpec> = zones(&[334, 333, 333]);
    let ring = ring_of(&nodes, 3);
    assert!(worst_load(&ring, 3) <= 1.01 && worst_share(&ring) <= 1.01);
    let next = join(&ring, &node(5_000, 1, 5_000, 1), 3);
    assert!(moved_fraction(&ring, &next, 3) <= MOVED_MAX * ideal_move(&ring, &next, 3));
    assert!(worst_load(&next, 3) <= 1.05);
    let next = leave(&next, NodeId(77), 3);
    assert!(worst_load(&next, 3) <= 1.05 && worst_share(&next) <= 1.10);
}
