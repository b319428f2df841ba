//! Runs seeds of the node simulator. Each seed covers sixty simulated seconds.
//!
//! The defaults are the few seeds of `make check`. The other tiers raise them with `SEEDS`,
//! `LYING_SEEDS`, `GROWTH_SEEDS`, `BACKFILL_SEEDS`, `BACKUP_SEEDS`, `CONTENTION_SEEDS`,
//! `SCALE_OUT_SEEDS`, `REGIONS_SEEDS`, `CAPACITY_SEEDS`, `LEADERLESS_SEEDS`, `LASTING_SEEDS`,
//! `CORRUPTION_SEEDS`, `OUTAGE_SEEDS`, `OVERLOAD_SEEDS`, `SEARCH_SEEDS`, `ABSENCE_SEEDS` and
//! `REPLAY_SEEDS`. `FIRST_SEED` sets the first seed of the main scenario. The test runner selects
//! these tests by the prefix `simulation_`.

use kv_sim::backup::Tally;
use kv_sim::{Counts, Options, Outcome, Scenario};
use rayon::prelude::*;

/// From this many seeds on, every counted event must have happened at least once.
const SEEDS_FOR_COVERAGE: u64 = 200;
/// The same for the backup scenario.
const BACKUP_SEEDS_FOR_COVERAGE: u64 = 100;
/// The same for the fork scenario.
const FORK_SEEDS_FOR_COVERAGE: u64 = 8;

fn setting(name: &str, default: u64) -> u64 {
    std::env::var(name).map_or(default, |value| value.parse().expect("a number"))
}

fn untraced(seed: u64) -> Options {
    Options {
        seed,
        with_text: false,
    }
}

/// Runs `count` seeds from `first` on all cores.
///
/// # Panics
/// If a seed fails. The message contains the command that replays the seed with a trace.
fn run_seeds(scenario: Scenario, first: u64, count: u64) -> Vec<Outcome> {
    let outcomes: Result<_, String> = (first..first + count)
        .par_bridge()
        .map(|seed| {
            let outcome = scenario.run(untraced(seed));
            match &outcome.failure {
                None => Ok(outcome),
                Some(reason) => Err(format!(
                    "seed {seed}: {reason}\nreplay it with: {}",
                    scenario.replay_command(seed)
                )),
            }
        })
        .collect();
    outcomes.unwrap_or_else(|failure| panic!("{failure}"))
}

#[test]
fn simulation_with_faults_keeps_all_invariants() {
    let seeds = setting("SEEDS", 4);
    let mut total = Counts::default();
    for outcome in run_seeds(Scenario::Main, setting("FIRST_SEED", 1), seeds) {
        total.add(&outcome.counts);
    }

    println!("Events in {seeds} seeds of the node simulator:");
    let mut events = total.list();
    for (name, count) in &events {
        println!("{count:>12} {}", name.replace('_', " "));
    }
    if seeds >= SEEDS_FOR_COVERAGE {
        events.retain(|(_, count)| *count == 0);
        assert!(events.is_empty(), "no seed covered {events:?}");
    }
}

/// Gossip is silent in all other scenarios.
#[test]
fn simulation_with_wrong_gossip_keeps_all_invariants() {
    let seeds = setting("LYING_SEEDS", 1);
    let outcomes = run_seeds(Scenario::LyingGossip, 1, seeds);
    outcomes.par_iter().for_each(|outcome| {
        let seed = outcome.seed;
        assert_ne!(
            outcome.digest,
            Scenario::Main.run(untraced(seed)).digest,
            "seed {seed}: the wrong gossip had no effect"
        );
    });
}

/// Without a catch-up log, no new replica of such a partition ever catches up.
#[test]
fn simulation_adds_replicas_under_constant_writes() {
    let seeds = setting("GROWTH_SEEDS", 1);
    for Outcome { seed, counts, .. } in run_seeds(Scenario::Growth, 1, seeds) {
        let copied = counts.replication_factor_changes > 0 && counts.catch_up_pages_sent > 0;
        assert!(copied, "seed {seed}: nothing was copied");
    }
}

#[test]
fn simulation_sends_an_absent_node_only_what_it_has_missed() {
    run_seeds(Scenario::Absence, 1, setting("ABSENCE_SEEDS", 1));
}

#[test]
fn simulation_gives_new_nodes_their_share() {
    let seeds = setting("SCALE_OUT_SEEDS", 1);
    run_seeds(Scenario::ScaleOut, 1, seeds);
}

#[test]
fn simulation_builds_correct_indexes_on_a_live_table() {
    let seeds = setting("BACKFILL_SEEDS", 2);
    let outcomes = run_seeds(Scenario::Backfill, 1, seeds);
    let built = outcomes.iter().any(|outcome| outcome.entries_built > 0);
    assert!(built, "no index was built");
}

#[test]
fn simulation_restores_the_recorded_history() {
    let seeds = setting("BACKUP_SEEDS", 1);
    let outcomes = run_seeds(Scenario::Backup, 1, seeds);
    let sum = |count: fn(&Tally) -> u64| {
        outcomes
            .iter()
            .map(|outcome| count(&outcome.backups))
            .sum::<u64>()
    };
    let common = [
        sum(|t| t.backups),
        sum(|t| t.tables_restored),
        sum(|t| t.times_read),
        sum(|t| t.items_compared),
    ];
    let rare = [
        sum(|t| t.late_loads),
        sum(|t| t.damaged_restores),
        sum(|t| t.gaps),
        sum(|t| t.deleted_tables),
        sum(|t| t.expired_archives),
    ];
    assert!(!common.contains(&0), "the seeds covered only {common:?}");
    assert!(
        seeds < BACKUP_SEEDS_FOR_COVERAGE || !rare.contains(&0),
        "the seeds covered only {rare:?}"
    );
}

/// A seed runs two clusters, so this takes half of `BACKUP_SEEDS`.
#[test]
fn simulation_keeps_the_backups_of_two_histories_apart() {
    let seeds = setting("BACKUP_SEEDS", 1).div_ceil(2);
    let outcomes = run_seeds(Scenario::Forks, 1, seeds);
    let tallies = outcomes.iter().map(|outcome| outcome.backups);
    let forks: u64 = tallies.clone().map(|tally| tally.forks).sum();
    let discarded: u64 = tallies.map(|tally| tally.discarded_times_read).sum();
    assert!(
        seeds < FORK_SEEDS_FOR_COVERAGE || forks.min(discarded) > 0,
        "the seeds covered only {forks} forks and {discarded} discarded times"
    );
}

#[test]
fn simulation_gives_background_work_its_guaranteed_share() {
    let seeds = setting("CONTENTION_SEEDS", 1);
    run_seeds(Scenario::Contention, 0, seeds);
}

/// These seeds run the repair, the handoff and the scan for another region.
#[test]
fn simulation_divides_one_background_share_among_partitions() {
    run_seeds(Scenario::Contention, 6, 3);
}

#[test]
fn simulation_keeps_three_regions_identical() {
    let seeds = setting("REGIONS_SEEDS", 1);
    run_seeds(Scenario::Regions, 1, seeds);
}

#[test]
fn simulation_holds_throughput_to_its_limit() {
    let seeds = setting("CAPACITY_SEEDS", 9);
    run_seeds(Scenario::Capacity, 0, seeds);
}

#[test]
fn simulation_keeps_the_causal_history_of_leaderless_tables() {
    let seeds = setting("LEADERLESS_SEEDS", 3);
    let outcomes = run_seeds(Scenario::Leaderless, 1, seeds);
    let covered = outcomes.iter().fold([0; 5], |sums, outcome| {
        let t = outcome.leaderless;
        let own = [t.reads_with_siblings, t.hints, t.purges, t.moves, t.splits];
        std::array::from_fn(|at| sums[at] + own[at])
    });
    assert!(!covered.contains(&0), "the seeds covered only {covered:?}");
}

#[test]
fn simulation_serves_all_requests_during_a_lasting_fault() {
    let seeds = setting("LASTING_SEEDS", 9);
    run_seeds(Scenario::Lasting, 0, seeds);
}

#[test]
fn simulation_uses_nodes_on_probation_when_another_stalls() {
    // In seed 37, both other nodes are on probation. In seed 64, one is, and the other is drained.
    // In seed 352, the drained node is the leader, and must choose between the other two.
    // In seed 488, only the node on probation can accept a leaderless write.
    for seed in [37, 64, 352, 488] {
        run_seeds(Scenario::Lasting, seed, 1);
    }
}

#[test]
fn simulation_serves_after_restarts_without_a_metadata_quorum() {
    run_seeds(Scenario::Outage, 0, setting("OUTAGE_SEEDS", 2));
}

#[test]
fn simulation_throttles_writes_before_an_engine_stalls() {
    let seeds = setting("OVERLOAD_SEEDS", 2);
    run_seeds(Scenario::Overload, 0, seeds);
}

#[test]
fn simulation_finds_corruption_and_keeps_serving() {
    let seeds = setting("CORRUPTION_SEEDS", 7);
    run_seeds(Scenario::Corruption, 0, seeds);
}

#[test]
fn simulation_searches_every_vector_once_while_partitions_split() {
    let seeds = setting("SEARCH_SEEDS", 1);
    run_seeds(Scenario::Searches, 1, seeds);
}

#[test]
fn simulation_counts_the_frames_of_every_node() {
    let [idle, writing] = kv_sim::traffic::measure(1, 6).expect("the cluster serves the writes");
    for node in 1..=6 {
        assert!(idle.rates.contains_key(&(node, "heartbeats")));
        assert!(!idle.rates.contains_key(&(node, "request")));
        // A node sends 100 writes per second, most of them to other nodes, and receives as many.
        let requests = writing.rates[&(node, "request")].frames;
        assert!((100.0..300.0).contains(&requests), "{requests}");
    }
}

#[test]
fn simulation_replays_a_seed_byte_for_byte() {
    let seeds = [2, 3, 5, 8].into_iter();
    for seed in seeds.take(setting("REPLAY_SEEDS", 1) as usize) {
        let traced = || {
            Scenario::Main.run(Options {
                seed,
                with_text: true,
            })
        };
        let (first, second) = rayon::join(traced, traced);
        assert_eq!(first.digest, second.digest, "seed {seed}");
        assert!(
            first.text == second.text,
            "the traces of seed {seed} differ"
        );
        assert!(
            first.text.is_some_and(|text| text.len() > 100_000),
            "the trace of seed {seed} is nearly empty"
        );
    }
}

#[test]
fn simulation_of_a_broken_link_pauses_a_large_cluster_as_briefly_as_a_small_one() {
    for (seed, nodes) in [(1, 6), (2, 42)] {
        let pause_us = kv_sim::lasting::pause_after_broken_link(seed, nodes).unwrap();
        println!("{nodes} nodes: writes paused for {} ms", pause_us / 1000);
        assert!((500_000..2_200_000).contains(&pause_us), "{nodes} nodes");
    }
}
