//! Classic bugs, brought back one at a time: the simulation must catch each within 300 seeds, those that need a move, a split or a permit at
//! the right moment within 500. `MUTANT` picks one by name, `SAMPLE` says of how many seeds the rate is reported as
//! well, which takes as many runs of each.

use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use kv_core::mutants::{Mutant, activate};
use kv_tests::sim::{Options, Outcome, run, run_with_backfill, run_with_growth};

/// The first seeds, within which a mutant must be caught. They hold without one: what fails there is the mutant's doing.
fn seeds_max(mutant: Mutant) -> u64 {
    match mutant {
        Mutant::ReplicaIdUsedAgain
        | Mutant::FourVoters
        | Mutant::RemovesBeforeJoint
        | Mutant::LeaseKeptOverSplit
        | Mutant::RequestIdsLostAtSplit
        | Mutant::SplitReplayedOverChild
        | Mutant::ChildForgetsVote
        | Mutant::SnapshotAcrossRangeChange
        | Mutant::PermitBelowQuorum
        | Mutant::PermitForgotten => 500,
        _ => 300,
    }
}

/// The seed that caught it when this was written, where that is a late one. It is tried first, which spares those before; if it catches it no
/// more, they all have their turn.
fn likely_seed(mutant: Mutant) -> u64 {
    match mutant {
        Mutant::EvaluatesBeforeOwnTerm => 25,
        Mutant::HandsOverWithLoans => 48,
        Mutant::VotesWithinLeaseAfterRestart => 50,
        Mutant::StaysFullOfRequests => 45,
        Mutant::DeadlinesOfWallClock => 17,
        Mutant::RequestIdsLostAtSplit => 26,
        Mutant::LeaseKeptOverSplit => 16,
        Mutant::PermitForgotten => 32,
        _ => 1,
    }
}

/// The world that shows it.
fn world(mutant: Mutant) -> fn(Options) -> Outcome {
    match mutant {
        Mutant::KeepsNoTail => run_with_growth,
        Mutant::LogsNothingWhileFilling
        | Mutant::LogsNoOldItems
        | Mutant::FillsOnePage
        | Mutant::SweepsPastTombstones
        | Mutant::NamesReadersBesideIntents
        | Mutant::FillsBeyondReach => run_with_backfill,
        _ => run,
    }
}

/// How a mutant fared.
struct Hunt {
    mutant: Mutant,
    /// A seed that caught it, and by what.
    caught: Option<(u64, String)>,
    /// Seeds of the sample that did.
    rate: (u64, u64),
}

fn hunt(mutant: Mutant, sample: u64) -> Hunt {
    activate(Some(mutant));
    let mut hunt = Hunt {
        mutant,
        caught: None,
        rate: (0, 0),
    };
    let first = if sample == 0 { likely_seed(mutant) } else { 1 };
    let others = (1..=seeds_max(mutant)).filter(|seed| *seed != first);
    for seed in [first].into_iter().chain(others) {
        if hunt.caught.is_some() && seed > sample {
            break;
        }
        let failure = world(mutant)(Options {
            seed,
            with_text: false,
        })
        .failure;
        if seed <= sample {
            hunt.rate = (hunt.rate.0 + u64::from(failure.is_some()), seed);
        }
        if let (Some(why), None) = (failure, &hunt.caught) {
            hunt.caught = Some((seed, why));
        }
    }
    activate(None);
    hunt
}

#[test]
fn every_mutant_is_caught() {
    let wanted = std::env::var("MUTANT").ok();
    let sample = std::env::var("SAMPLE")
        .ok()
        .and_then(|s| s.parse().ok())
        .unwrap_or(0);
    let mutants: Vec<Mutant> = Mutant::ALL
        .iter()
        .copied()
        .filter(|m| wanted.as_ref().is_none_or(|w| *w == format!("{m:?}")))
        .collect();
    let next = AtomicUsize::new(0);
    let hunts = Mutex::new(Vec::new());
    let threads = std::thread::available_parallelism().map_or(2, |n| n.get());
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                while let Some(mutant) = mutants.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let hunt = hunt(*mutant, sample);
                    hunts.lock().unwrap().push(hunt);
                }
            });
        }
    });
    let mut hunts = hunts.into_inner().unwrap();
    hunts.sort_by_key(|h| h.mutant as u32);
    for Hunt {
        mutant,
        caught,
        rate,
    } in &hunts
    {
        match caught {
            Some((seed, why)) if sample == 0 => {
                println!("{mutant:?}: caught by seed {seed}: {why}")
            }
            Some((seed, why)) => println!(
                "{mutant:?}: caught by seed {seed}, by {} of {} seeds; first: {why}",
                rate.0, rate.1
            ),
            None => println!("{mutant:?}: NOT caught by {} seeds", seeds_max(*mutant)),
        }
    }
    let free: Vec<Mutant> = hunts
        .iter()
        .filter(|h| h.caught.is_none())
        .map(|h| h.mutant)
        .collect();
    assert!(free.is_empty(), "not caught: {free:?}");
}
