//! Seeds of sixty simulated seconds, and a look at what happened in them. `SEEDS` says how many, `FIRST_SEED` from where on.
//! Made for the release profile; there a seed takes one to three seconds of a core of 2 GHz.

use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use kv_tests::sim::{
    Counts, Options, run, run_with_backfill, run_with_growth, run_with_lying_gossip,
};

/// Seeds by default, unless they take longer than their share: what CI runs.
const SEEDS: u64 = 1000;
/// A slow machine runs fewer seeds rather than end too late. They have so long, unless `UNTIL` names their end in seconds since 1970, as
/// `scripts/test` does: a moment, since cargo may wait minutes for another build before this begins.
const SHARE: Duration = Duration::from_secs(30 * 60);
/// Fewer seeds need not have seen everything.
const SEEDS_THAT_SEE_ALL: u64 = 200;
const FAILURES_MAX: usize = 5;

fn number(name: &str, default: u64) -> u64 {
    std::env::var(name)
        .ok()
        .and_then(|value| value.parse().ok())
        .unwrap_or(default)
}

/// Runs a failed seed again and writes down everything that happens in it.
fn write_trace(seed: u64) -> String {
    let path = format!(
        "{}/simulation-seed-{seed}.trace",
        env!("CARGO_TARGET_TMPDIR")
    );
    let text = run(Options {
        seed,
        with_text: true,
    })
    .text
    .unwrap_or_default();
    match std::fs::write(&path, text) {
        Ok(()) => format!("its trace is in {path}"),
        Err(error) => format!("its trace could not be written: {error}"),
    }
}

#[test]
fn all_seeds_of_the_nodes_hold_and_everything_happened() {
    let (seeds, first) = (number("SEEDS", SEEDS), number("FIRST_SEED", 1));
    let (begin, is_asked) = (Instant::now(), std::env::var_os("SEEDS").is_some());
    let share = match number("UNTIL", 0) {
        0 => SHARE,
        until => (UNIX_EPOCH + Duration::from_secs(until))
            .duration_since(SystemTime::now())
            .unwrap_or_default(),
    };
    let is_over = |seed| {
        seed >= first + seeds
            || !is_asked && seed >= first + SEEDS_THAT_SEE_ALL && begin.elapsed() > share
    };
    let done = AtomicU64::new(0);
    let next = AtomicU64::new(first);
    let total = Mutex::new(Counts::default());
    let failures: Mutex<Vec<(u64, String)>> = Mutex::new(Vec::new());
    let work = || {
        let mut mine = Counts::default();
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if is_over(seed) || failures.lock().unwrap().len() >= FAILURES_MAX {
                break;
            }
            done.fetch_add(1, Ordering::Relaxed);
            let outcome = run(Options {
                seed,
                with_text: false,
            });
            mine.add(&outcome.counts);
            if let Some(why) = outcome.failure {
                failures.lock().unwrap().push((seed, why));
            }
        }
        total.lock().unwrap().add(&mine);
    };
    let threads = std::thread::available_parallelism().map_or(2, |n| n.get());
    std::thread::scope(|scope| (0..threads).for_each(|_| drop(scope.spawn(work))));
    let total = total.into_inner().unwrap();
    println!("{} of {seeds} seeds:", done.load(Ordering::Relaxed));
    for (name, count) in total.list() {
        println!("{count:>12} {}", name.replace('_', " "));
    }
    let failures = failures.into_inner().unwrap();
    for (seed, why) in &failures {
        println!(
            "seed {seed}: {why}\n  replay it with: make sim SEED={seed}; {}",
            write_trace(*seed)
        );
    }
    assert!(failures.is_empty(), "{} seeds failed", failures.len());
    if seeds >= SEEDS_THAT_SEE_ALL {
        let never: Vec<&str> = total
            .list()
            .into_iter()
            .filter(|(_, count)| *count == 0)
            .map(|(name, _)| name)
            .collect();
        assert!(
            never.is_empty(),
            "this never happened, so nothing was proven about it: {never:?}"
        );
    }
}

/// Silent gossip is what all other runs have.
#[test]
fn with_lying_gossip_all_is_as_correct() {
    for seed in 1..=number("LYING_SEEDS", 24) {
        let options = Options {
            seed,
            with_text: false,
        };
        let outcome = run_with_lying_gossip(options);
        assert_ne!(
            outcome.digest,
            run(options).digest,
            "seed {seed}: nobody heard the lies"
        );
        assert!(
            outcome.failure.is_none(),
            "seed {seed}: {:?}",
            outcome.failure
        );
    }
}

/// The mutant that keeps nothing for a copy on its way ends none of them.
#[test]
fn a_partition_that_is_written_to_all_the_time_gets_more_copies() {
    for seed in 1..=number("GROWTH_SEEDS", 4) {
        let options = Options {
            seed,
            with_text: false,
        };
        let outcome = run_with_growth(options);
        assert_eq!(outcome.failure, None, "seed {seed}");
        let (grown, pages) = (outcome.counts.refactored, outcome.counts.pages_sent);
        assert!(grown > 0 && pages > 0, "seed {seed}: nothing was copied");
    }
}

#[test]
fn indexes_that_are_added_to_a_live_table_are_right() {
    let mut entries = 0;
    for seed in 1..=number("BACKFILL_SEEDS", 24) {
        let outcome = run_with_backfill(Options {
            seed,
            with_text: false,
        });
        let replay = format!("make sim SEED={seed} WORLD=backfill");
        assert_eq!(outcome.failure, None, "replay it with: {replay}");
        entries += outcome.entries_built;
    }
    assert!(entries > 0, "no index was built");
}

#[test]
fn a_seed_replays_byte_for_byte() {
    for seed in [2, 3, 5, 8] {
        let runs = [(); 2].map(|()| {
            run(Options {
                seed,
                with_text: true,
            })
        });
        let [first, second] = &runs;
        assert_eq!(first.digest, second.digest, "seed {seed}");
        assert!(
            first.text == second.text,
            "the traces of seed {seed} differ"
        );
        assert!(
            first.text.as_ref().is_some_and(|text| text.len() > 100_000),
            "seed {seed} has hardly a trace"
        );
    }
}
