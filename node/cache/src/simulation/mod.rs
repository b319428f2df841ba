//! Simulates a proxy's cache and the rings of three nodes, with a model of the partitions.
//!
//! A seed determines the requests, the delays and the faults: lost and slow messages, isolated and
//! restarted nodes, snapshots, splits, and changes to a policy. The simulation checks every value
//! that the cache serves or shares.
//!
//! - `cluster`: the model of the partitions and their replicas.
//! - `world`: the proxy, its clients and the network.

mod cluster;
mod world;

use self::world::{Counts, World};
use crate::mutants::{ACTIVE, Mutant};

const SEEDS: u64 = 100;

#[test]
fn hits_keep_their_guarantees() {
    let mut counts = Counts::new();
    for seed in 0..SEEDS {
        match World::new(seed).run() {
            Ok(more) => more.into_iter().for_each(|(event, count)| {
                *counts.entry(event).or_default() += count;
            }),
            Err(violation) => panic!("seed {seed}: {violation}"),
        }
    }
    let expected = [
        "item hit",
        "query hit",
        "scan hit",
        "join",
        "fill",
        "bypass",
        "reset",
        "split",
        "snapshot",
        "restart",
        "denial",
    ];
    for event in expected {
        assert!(counts.contains_key(event), "no {event} in {counts:?}");
    }
    // A cache that never hits would keep every guarantee.
    assert!(counts["item hit"] > counts["fill"] / 2, "{counts:?}");
}

#[test]
fn a_seed_replays() {
    assert_eq!(World::new(7).run(), World::new(7).run());
}

#[test]
fn every_mutant_is_caught() {
    let mutants = [
        Mutant::StoresInvalidatedFill,
        Mutant::StoresInvalidatedWrite,
        Mutant::KeepsAbsentItem,
        Mutant::KeepsQuery,
        Mutant::KeepsScan,
        Mutant::ConfirmsWithoutBarrier,
        Mutant::ConfirmsLaggingCursor,
        Mutant::IgnoresSplit,
        Mutant::IgnoresGap,
        Mutant::IgnoresStaleDefinition,
        Mutant::StoresFillAcrossOwnWrite,
        Mutant::JoinsInvalidatedFill,
    ];
    let survives = |mutant: &Mutant| {
        ACTIVE.set(Some(*mutant));
        (0..SEEDS).all(|seed| World::new(seed).run().is_ok())
    };
    let survivors: Vec<Mutant> = mutants.into_iter().filter(survives).collect();
    ACTIVE.set(None);
    assert_eq!(survivors, []);
}
