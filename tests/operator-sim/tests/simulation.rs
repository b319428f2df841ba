//! Runs seeds of the operator simulator.
//!
//! `OPERATOR_SEEDS` sets the number of seeds and `FIRST_SEED` the first one. The test runner
//! selects these tests by the prefix `simulation_`.

use kv_operator_sim::sim::{Counts, Options, Outcome, run};
use rayon::prelude::*;

/// From this many seeds on, every counted event must have happened at least once.
const SEEDS_FOR_COVERAGE: u64 = 100;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

fn run_seed(seed: u64) -> Outcome {
    run(Options {
        seed,
        with_text: false,
    })
}

#[test]
fn simulation_of_the_operator_keeps_all_invariants() {
    let (seeds, first) = (setting("OPERATOR_SEEDS", 4), setting("FIRST_SEED", 1));
    let counts: Vec<Counts> = (first..first + seeds)
        .par_bridge()
        .map(|seed| {
            let outcome = run_seed(seed);
            let replay = format!("make operator-sim SEED={seed}");
            assert_eq!(outcome.failure, None, "replay it with: {replay}");
            outcome.counts
        })
        .collect();
    let mut total = Counts::default();
    counts.iter().for_each(|counts| total.add(counts));

    println!("Events in {seeds} seeds of the operator simulator:");
    let mut events = total.list();
    for (name, count) in &events {
        println!("{count:>12} {}", name.replace('_', " "));
    }
    if seeds >= SEEDS_FOR_COVERAGE {
        events.retain(|(_, count)| *count == 0);
        assert!(events.is_empty(), "no seed covered {events:?}");
    }
}

#[test]
fn simulation_of_the_operator_is_deterministic() {
    // Seed 3 has peer regions, seed 4 has backups and suspensions, and seed 8 has none of these.
    for seed in [3, 4, 8] {
        let [first, again] = [run_seed(seed), run_seed(seed)];
        assert_eq!(
            (first.digest, first.counts),
            (again.digest, again.counts),
            "seed {seed}"
        );
    }
}

#[test]
fn simulation_of_an_autoscaler_is_stable() {
    let sizes = (0..30).map(|seed| {
        let sizes = kv_operator_sim::autoscaling::run(seed);
        sizes.unwrap_or_else(|reason| panic!("seed {seed}: {reason}"))
    });
    let changes: usize = sizes.map(|sizes| sizes.len() - 1).sum();
    assert!(changes > 100, "the size changed only {changes} times");
}
