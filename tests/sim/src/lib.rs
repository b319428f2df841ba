//! A deterministic simulator. It runs whole clusters of the real `kv-core` on one thread, with a
//! network, clocks, disks and crashes that are derived from a seed.
//!
//! ```text
//! schedule ── faults ───┐
//! workload ── requests ─┼─► event queue ─► Reactor::step ─► outputs ─► disk, network, clients
//! network, clock, disk ─┘        │              │                                      │
//!                              trace        invariants                               checkers
//! ```
//! A run is a function of its seed, and returns an [`Outcome`].
//!
//! - Event loop: [`World`], [`random`], [`trace`] and [`Counts`].
//! - Environment: [`node`], [`clock`], [`disk`], [`network`] and `bootstrap`.
//! - Faults: [`schedule`] plans them, and `faults` injects them. `copies` runs copies of disks.
//! - Clients: [`workload`] for single items, [`ledger`] for transactions, and `barriers` for
//!   metadata reads.
//! - Administration: `operator`, `restart_locks`, `splits` and `topology`.
//! - Checks: [`invariants`] during a run, and the [`linearizability`] and [`serializability`] of
//!   the [`history`] at its end.
//! - Other scenarios: `backfill`, [`backup`], `capacity`, `contention`, `corruption`, `growth`,
//!   `lasting`, [`leaderless`], `overload`, `regions`, `scale_out` and `searches`.
//! - Measurements: [`traffic`] counts the frames of large clusters.

mod backfill;
pub mod backup;
mod barriers;
mod bootstrap;
mod capacity;
pub mod clock;
mod contention;
mod copies;
pub mod corruption;
mod counts;
pub mod disk;
mod faults;
mod growth;
pub mod history;
pub mod invariants;
mod lasting;
pub mod leaderless;
pub mod ledger;
pub mod linearizability;
#[cfg(test)]
mod meta_leader;
pub mod network;
pub mod node;
mod operator;
mod overload;
pub mod random;
mod regions;
mod restart_locks;
mod scale_out;
pub mod schedule;
mod searches;
pub mod serializability;
mod splits;
mod topology;
pub mod trace;
pub mod traffic;
pub mod workload;
mod world;

use std::panic::{UnwindSafe, catch_unwind};

pub use counts::Counts;
pub use world::World;

/// With the system's allocator, the simulator spends a fifth of its time allocating.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// The length of a run, in simulated µs.
pub const RUN_US: u64 = 60_000_000;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    pub seed: u64,
    /// Whether to keep the text of the trace.
    pub with_text: bool,
}

/// The result of a run.
#[derive(Debug)]
pub struct Outcome {
    pub seed: u64,
    pub counts: Counts,
    /// The number of verified entries, at the end of the run, in indexes that were added to a live
    /// table.
    pub entries_built: u64,
    /// What the backup scenario has covered.
    pub backups: backup::Tally,
    /// What the scenario of leaderless tables has covered.
    pub leaderless: leaderless::Tally,
    /// The checksum of the trace and its number of lines.
    pub digest: (u64, u64),
    pub text: Option<String>,
    /// The first failure, if any.
    pub failure: Option<String>,
}

/// Runs one seed. A panic counts as a failure.
pub fn run(options: Options) -> Outcome {
    run_world(options, || World::new(options).run())
}

/// Runs one seed in which gossip suspects random nodes, so that first attempts go to the wrong
/// replica.
pub fn run_with_lying_gossip(options: Options) -> Outcome {
    run_world(options, || World::new(options).with_lying_gossip().run())
}

/// Runs one seed without faults that raises the replication factor under constant writes to one
/// partition.
pub fn run_with_growth(options: Options) -> Outcome {
    run_world(options, || World::growing(options).run())
}

/// Runs one seed in which three nodes become six, and checks their balance.
pub fn run_with_scale_out(options: Options) -> Outcome {
    run_world(options, || World::scaling_out(options).run())
}

/// Runs one seed with the usual faults that also creates and deletes global indexes on a table that
/// receives writes.
pub fn run_with_backfill(options: Options) -> Outcome {
    run_world(options, || World::backfilling(options).run())
}

/// Runs one seed with the usual faults that also takes backups and restores them.
pub fn run_with_backups(options: Options) -> Outcome {
    run_world(options, || {
        let mut world = World::backing_up(options);
        world.run_to_end();
        if world.failure.is_none() {
            let found = world.check_index_verification(options.seed.is_multiple_of(2));
            world.check(found);
        }
        world.outcome()
    })
}

/// Runs one seed of the backup scenario in which all disks are rolled back (an odd seed), or a copy
/// of them runs beside the original (an even seed).
pub fn run_with_forks(options: Options) -> Outcome {
    run_world(options, || backup::forks::run(options))
}

/// Runs one seed that measures the speed of background work while clients compete with it.
pub fn run_with_contention(options: Options) -> Outcome {
    run_world(options, || contention::run(options))
}

/// Runs one seed in which three clusters with their own faults share a global table.
pub fn run_with_regions(options: Options) -> Outcome {
    run_world(options, || regions::run(options))
}

/// Runs one seed in which many nodes share a throughput limit.
pub fn run_with_capacity(options: Options) -> Outcome {
    run_world(options, || capacity::run(options))
}

/// Runs one seed with the usual faults in which clients use leaderless tables.
pub fn run_with_leaderless(options: Options) -> Outcome {
    run_world(options, || leaderless::run(options))
}

/// Runs one seed in which a node or a link is impaired for good, and all requests must succeed.
pub fn run_with_lasting_fault(options: Options) -> Outcome {
    run_world(options, || lasting::run(options))
}

/// Runs one seed in which partitions split and move during vector searches.
pub fn run_with_searches(options: Options) -> Outcome {
    run_world(options, || searches::run(options))
}

/// Runs one seed in which compactions stop while clients keep writing.
pub fn run_with_overload(options: Options) -> Outcome {
    run_world(options, || overload::run(options))
}

/// Runs one seed of the scenario with corrupt disks.
pub fn run_with_corruption(options: Options) -> Outcome {
    run_world(options, || corruption::run(options))
}

fn run_world(options: Options, run: impl FnOnce() -> Outcome + UnwindSafe) -> Outcome {
    catch_unwind(run).unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|s| (*s).to_owned()));
        let failure = Some(format!("panic: {}", message.unwrap_or_default()));
        Outcome {
            seed: options.seed,
            counts: Counts::default(),
            entries_built: 0,
            backups: backup::Tally::default(),
            leaderless: leaderless::Tally::default(),
            digest: (0, 0),
            text: None,
            failure,
        }
    })
}
