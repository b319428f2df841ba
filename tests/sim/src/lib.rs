//! A deterministic simulator. It runs whole clusters of the real `kv-core` on one thread, with a
//! network, clocks, disks and crashes that are derived from a seed.
//!
//! ```text
//! schedule ── faults ───┐
//! workload ── requests ─┼─► event queue ─► Reactor::step ─► outputs ─► disk, network, clients
//! network, clock, disk ─┘        │              │                                      │
//!                              trace        invariants                               checkers
//! ```
//! A run is a function of its [`Scenario`] and its seed, and returns an [`Outcome`].
//!
//! - Event loop: [`World`], [`random`], [`trace`] and [`Counts`].
//! - Environment: [`node`], [`clock`], [`disk`], [`network`] and `bootstrap`.
//! - Faults: [`schedule`] plans them, and `faults` injects them. `copies` runs copies of disks.
//! - Clients: [`workload`] for single items, [`ledger`] for transactions, and `barriers` for
//!   metadata reads.
//! - Administration: `operator`, `restart_locks`, `splits` and `topology`.
//! - Checks: [`invariants`] during a run, and the [`linearizability`] and [`serializability`] of
//!   the [`history`] at its end.
//! - Other scenarios: most variants of [`Scenario`] have a module of the same name.
//! - Measurements: [`traffic`] counts the frames of large clusters.

mod absence;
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
pub mod lasting;
pub mod leaderless;
pub mod ledger;
pub mod linearizability;
#[cfg(test)]
mod meta_leader;
pub mod network;
pub mod node;
mod operator;
mod outage;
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

use std::panic::catch_unwind;

use clap::ValueEnum;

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

/// What a run simulates. The command line and the Makefile call it a world.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Scenario {
    /// The usual workload and faults.
    Main,
    /// A node misses many writes, and must catch up without a snapshot.
    Absence,
    /// The usual faults, while global indexes are created and deleted on a table that receives
    /// writes.
    Backfill,
    /// The usual faults, while backups are taken and restored with a bucket that fails.
    Backup,
    /// Many nodes share a throughput limit.
    Capacity,
    /// Clients compete with background work, whose speed is measured.
    Contention,
    /// Disks have bad blocks and changed rows.
    Corruption,
    /// Backups are taken while all disks are rolled back (an odd seed), or a copy of them runs
    /// beside the original (an even seed).
    Forks,
    /// The replication factor rises under constant writes to one partition, without faults.
    Growth,
    /// A node or a link is impaired for good, and all requests must succeed.
    Lasting,
    /// The usual faults, while clients use leaderless tables.
    Leaderless,
    /// Gossip suspects random nodes, so that first attempts go to the wrong replica.
    LyingGossip,
    /// Nodes restart while the metadata has no quorum.
    Outage,
    /// Compactions stop while clients keep writing.
    Overload,
    /// Three clusters with their own faults share a global table.
    Regions,
    /// Three nodes become six, and their balance is checked.
    ScaleOut,
    /// Partitions split and move during vector searches.
    Searches,
}

impl Scenario {
    /// Runs one seed. A panic counts as a failure.
    pub fn run(self, options: Options) -> Outcome {
        let run = || match self {
            Scenario::Main => World::new(options).run(),
            Scenario::Absence => absence::run(options),
            Scenario::Backfill => World::backfilling(options).run(),
            Scenario::Backup => run_with_backups(options),
            Scenario::Capacity => capacity::run(options),
            Scenario::Contention => contention::run(options),
            Scenario::Corruption => corruption::run(options),
            Scenario::Forks => backup::forks::run(options),
            Scenario::Growth => World::growing(options).run(),
            Scenario::Lasting => lasting::run(options),
            Scenario::Leaderless => leaderless::run(options),
            Scenario::LyingGossip => World::new(options).with_lying_gossip().run(),
            Scenario::Outage => outage::run(options),
            Scenario::Overload => overload::run(options),
            Scenario::Regions => regions::run(options),
            Scenario::ScaleOut => World::scaling_out(options).run(),
            Scenario::Searches => searches::run(options),
        };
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

    /// Returns the command that replays a seed with a trace.
    pub fn replay_command(self, seed: u64) -> String {
        match self.to_possible_value().filter(|_| self != Scenario::Main) {
            Some(world) => format!("make sim SEED={seed} WORLD={}", world.get_name()),
            None => format!("make sim SEED={seed}"),
        }
    }
}

fn run_with_backups(options: Options) -> Outcome {
    let mut world = World::backing_up(options);
    world.run_to_end();
    if world.failure.is_none() {
        let found = world.check_index_verification(options.seed.is_multiple_of(2));
        world.check(found);
    }
    world.outcome()
}
