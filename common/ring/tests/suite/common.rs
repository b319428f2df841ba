//! Test clusters, and the metrics by which plans are checked.

use std::collections::BTreeMap;

use kv_ring::balance::{self, Options, Partition};
use kv_ring::{MemberState, NodeId, NodeSpec, Ring, Token, ideal_loads, loads, plan, shares};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};

/// Returns a configuration that generates the same cases in every run.
pub fn config(cases: u32) -> Config {
    Config {
        cases,
        rng_seed: RngSeed::Fixed(0x72_69_6e_67),
        failure_persistence: None,
        ..Config::default()
    }
}

pub fn node(id: u64, zone: usize, host: usize, weight: u32) -> NodeSpec {
    NodeSpec {
        id: NodeId(id),
        zone: format!("z{zone}").into(),
        host: format!("h{host}").into(),
        weight,
    }
}

/// Returns zones with the given numbers of nodes, each node on its own host.
pub fn zones(counts: &[usize]) -> Vec<NodeSpec> {
    let zones = counts
        .iter()
        .enumerate()
        .flat_map(|(zone, &count)| std::iter::repeat_n(zone, count));
    zones
        .zip(1..)
        .map(|(zone, id)| node(id, zone, id as usize, 1))
        .collect()
}

/// Generates clusters of 1 to 12 nodes in up to 5 zones, on dedicated or shared hosts, with weights
/// from 1 to 4.
pub fn clusters() -> impl Strategy<Value = Vec<NodeSpec>> {
    let node_parts = (0..5_usize, 0..12_usize, 1..=4_u32);
    (
        prop::collection::vec(node_parts, 1..=12),
        1..=5_usize,
        any::<bool>(),
        any::<bool>(),
    )
        .prop_map(|(parts, zone_count, has_weights, has_shared_hosts)| {
            let specs = parts
                .into_iter()
                .zip(1..)
                .map(|((zone, host, weight), id)| {
                    let host = if has_shared_hosts {
                        host / 2
                    } else {
                        id as usize
                    };
                    node(
                        id,
                        zone % zone_count,
                        host,
                        if has_weights { weight } else { 1 },
                    )
                });
            specs.collect()
        })
}

pub fn ring_of(nodes: &[NodeSpec], replicas: usize) -> Ring {
    let mut tokens = plan::initial(nodes, replicas).unwrap();
    let members = nodes
        .iter()
        .map(|node| node.member(MemberState::Up, tokens.remove(&node.id).unwrap()));
    Ring::new(1, members.collect()).unwrap()
}

pub fn specs(ring: &Ring) -> Vec<NodeSpec> {
    ring.members()
        .iter()
        .filter(|member| member.is_placeable())
        .map(NodeSpec::from)
        .collect()
}

pub fn join(ring: &Ring, new: &NodeSpec, replicas: usize) -> Ring {
    let with = ring
        .with_member(new.member(MemberState::Joining, Vec::new()))
        .unwrap();
    with.apply(&plan::join(&with, std::slice::from_ref(new), replicas).unwrap())
        .unwrap()
}

pub fn leave(ring: &Ring, id: NodeId, replicas: usize) -> Ring {
    ring.apply(&plan::leave(ring, &[id], replicas).unwrap())
        .unwrap()
}

/// Returns the greatest ratio of a node's load to its ideal load.
pub fn worst_load(ring: &Ring, replicas: usize) -> f64 {
    let best = ideal_loads(&specs(ring), replicas).unwrap();
    loads(ring, replicas)
        .iter()
        .map(|(id, load)| load / best[id])
        .fold(0.0, f64::max)
}

/// Returns the greatest ratio of a node's share to its fraction of the total weight.
pub fn worst_share(ring: &Ring) -> f64 {
    let weights: BTreeMap<NodeId, f64> = specs(ring)
        .iter()
        .map(|node| (node.id, f64::from(node.weight)))
        .collect();
    let total: f64 = weights.values().sum();
    shares(ring)
        .iter()
        .map(|(id, share)| share * total / weights[id])
        .fold(0.0, f64::max)
}

/// Returns the minimum data that must move between two rings if both have ideal loads.
pub fn ideal_move(old: &Ring, new: &Ring, replicas: usize) -> f64 {
    let before = ideal_loads(&specs(old), replicas).unwrap();
    let after = ideal_loads(&specs(new), replicas).unwrap();
    after
        .iter()
        .map(|(id, load)| (load - before.get(id).unwrap_or(&0.0)).max(0.0))
        .sum()
}

/// Returns the baseline ring, with 256 random tokens per unit of weight.
pub fn naive_ring(nodes: &[NodeSpec], seed: u64) -> Ring {
    use rand::{Rng, SeedableRng};
    let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(seed);
    let members = nodes.iter().map(|node| {
        let tokens = (0..256 * node.weight).map(|_| Token(random.random()));
        node.member(MemberState::Up, tokens.collect())
    });
    Ring::new(1, members.collect()).unwrap()
}

pub fn positions<K: Clone + Ord>(
    ring: &Ring,
    partitions: &[Partition<K>],
    options: &Options,
) -> Vec<(K, Token)> {
    balance::plan(ring, partitions, options)
        .unwrap()
        .placement_tokens
}

/// Returns the partitions after they have moved to their new placement tokens.
pub fn repositioned<K: Clone + Ord>(
    partitions: &[Partition<K>],
    moved: &[(K, Token)],
) -> Vec<Partition<K>> {
    let moved: BTreeMap<&K, Token> = moved
        .iter()
        .map(|(key, position)| (key, *position))
        .collect();
    let at = |partition: &Partition<K>| {
        moved
            .get(&partition.key)
            .copied()
            .unwrap_or(partition.placement_token)
    };
    partitions
        .iter()
        .map(|partition| Partition {
            placement_token: at(partition),
            holders: Vec::new(),
            ..partition.clone()
        })
        .collect()
}
