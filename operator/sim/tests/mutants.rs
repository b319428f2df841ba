//! Classic bugs of operators, brought back one at a time: the simulation must catch each. `MUTANT` picks one by name.
#![cfg(feature = "mutants")]

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_operator::mutants::{Mutant, activate};
use kv_operator_sim::sim::{Options, run};

/// Seeds that hold without a mutant: what fails there is the mutant's doing.
const SEEDS_MAX: u64 = 200;

/// Where the hunt begins: at the seed that caught it when this was written, if that is a late one. Those before come last.
fn likely_seed(mutant: Mutant) -> u64 {
    match mutant {
        Mutant::ActsOnStaleCache => 102,
        _ => 1,
    }
}

/// A seed that catches it, tried by all cores: some bugs need one moment in a hundred seeds.
fn hunt(mutant: Mutant) -> Option<(u64, String)> {
    let tried = AtomicU64::new(0);
    let caught = Mutex::new(None);
    let work = || {
        activate(Some(mutant));
        loop {
            let turn = tried.fetch_add(1, Ordering::Relaxed);
            if turn >= SEEDS_MAX || caught.lock().unwrap().is_some() {
                break;
            }
            let seed = (likely_seed(mutant) - 1 + turn) % SEEDS_MAX + 1;
            let outcome = run(Options {
                seed,
                with_text: false,
            });
            if let Some(why) = outcome.failure {
                *caught.lock().unwrap() = Some((seed, why));
            }
        }
    };
    let threads = std::thread::available_parallelism().map_or(2, |n| n.get());
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    caught.into_inner().unwrap()
}

#[test]
fn every_mutant_is_caught() {
    let wanted = std::env::var("MUTANT").ok();
    let mut free = Vec::new();
    for &mutant in Mutant::ALL {
        if wanted
            .as_ref()
            .is_some_and(|name| *name != format!("{mutant:?}"))
        {
            continue;
        }
        match hunt(mutant) {
            Some((seed, why)) => println!("{mutant:?}: caught by seed {seed}: {why}"),
            None => free.push(mutant),
        }
    }
    assert!(free.is_empty(), "not caught by {SEEDS_MAX} seeds: {free:?}");
}
