//! The simulator's command line. `sim --seed N [--trace]` runs one seed. `sim --soak` runs seeds
//! until it is stopped or a seed fails. `sim --traffic NODES` counts frames.

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::Parser;
use kv_sim::{
    Counts, Options, Outcome, run, run_with_backfill, run_with_backups, run_with_capacity,
    run_with_contention, run_with_corruption, run_with_forks, run_with_growth,
    run_with_lasting_fault, run_with_leaderless, run_with_lying_gossip, run_with_overload,
    run_with_regions, run_with_scale_out, run_with_searches,
};

/// Runs deterministic simulations of a cluster.
#[derive(Debug, Parser)]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The number of consecutive seeds to run.
    #[arg(long, default_value_t = 1)]
    count: u64,
    /// Print a trace of all events.
    #[arg(long)]
    trace: bool,
    /// Make gossip report wrong node liveness.
    #[arg(long)]
    lying_gossip: bool,
    /// Raise the replication factor under constant writes to one partition, without faults.
    #[arg(long, conflicts_with = "lying_gossip")]
    growth: bool,
    /// Create and delete global indexes on a table that receives writes.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth"])]
    backfill: bool,
    /// Clients compete with background work, whose speed is measured.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill"])]
    contention: bool,
    /// Scale out from three nodes to six.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention"])]
    scale_out: bool,
    /// Run three clusters that share a global table.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out"])]
    regions: bool,
    /// Take backups and restore them, with a bucket that fails.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions"])]
    backup: bool,
    /// Many nodes share a throughput limit.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup"])]
    capacity: bool,
    /// Use leaderless tables, and divide the network.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity"])]
    leaderless: bool,
    /// Take backups while all disks are rolled back, or a copy of them uses the same bucket.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity", "leaderless"])]
    forks: bool,
    /// Impair one node or link for good, and require progress during the fault.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity", "leaderless", "forks"])]
    lasting: bool,
    /// Run the scenario with bad blocks and changed rows.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity", "leaderless", "forks", "lasting"])]
    corruption: bool,
    /// Stop compactions while clients keep writing.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity", "leaderless", "forks", "lasting", "corruption"])]
    overload: bool,
    /// Run vector searches while partitions split and move.
    #[arg(long, conflicts_with_all = ["lying_gossip", "growth", "backfill", "contention", "scale_out", "regions", "backup", "capacity", "leaderless", "forks", "lasting", "corruption"])]
    searches: bool,
    /// Run seeds until one fails.
    #[arg(long)]
    soak: bool,
    /// Count the frames in a cluster of this many nodes. Prints the phase, the node, the kind of
    /// frame, and the frames and bytes per second, separated by tabs.
    #[arg(long, value_name = "NODES", value_parser = clap::value_parser!(u64).range(3..=63))]
    traffic: Option<u64>,
}

fn main() -> ExitCode {
    // Output fails if the reader closes the pipe early, as `head` does.
    simulate_all(Arguments::parse()).unwrap_or(ExitCode::FAILURE)
}

fn print_traffic(seed: u64, nodes: u64) -> io::Result<ExitCode> {
    let mut out = io::stdout();
    let phases = match kv_sim::traffic::measure(seed, nodes) {
        Ok(phases) => phases,
        Err(why) => return writeln!(out, "seed {seed}: {why}").map(|()| ExitCode::FAILURE),
    };
    for (phase, traffic) in ["idle", "writes"].into_iter().zip(phases) {
        for ((node, kind), rate) in traffic.rates {
            let (frames, bytes) = (rate.frames, rate.bytes);
            writeln!(out, "{phase}\t{node}\t{kind}\t{frames:.1}\t{bytes:.0}")?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn simulate_all(arguments: Arguments) -> io::Result<ExitCode> {
    let mut out = io::stdout();
    let Arguments {
        seed,
        count,
        trace,
        lying_gossip,
        growth,
        backfill,
        contention,
        scale_out,
        regions,
        backup,
        capacity,
        leaderless,
        forks,
        lasting,
        corruption,
        overload,
        searches,
        soak,
        traffic,
    } = arguments;
    if let Some(nodes) = traffic {
        return print_traffic(seed, nodes);
    }
    let end = if soak {
        u64::MAX
    } else {
        seed.saturating_add(count)
    };
    let (simulate, world): (fn(Options) -> Outcome, _) = match (lying_gossip, growth, backfill) {
        (true, _, _) => (run_with_lying_gossip, " WORLD=lying-gossip"),
        (_, true, _) => (run_with_growth, " WORLD=growth"),
        (_, _, true) => (run_with_backfill, " WORLD=backfill"),
        _ if contention => (run_with_contention, " WORLD=contention"),
        _ if scale_out => (run_with_scale_out, " WORLD=scale-out"),
        _ if regions => (run_with_regions, " WORLD=regions"),
        _ if backup => (run_with_backups, " WORLD=backup"),
        _ if capacity => (run_with_capacity, " WORLD=capacity"),
        _ if leaderless => (run_with_leaderless, " WORLD=leaderless"),
        _ if forks => (run_with_forks, " WORLD=forks"),
        _ if corruption => (run_with_corruption, " WORLD=corruption"),
        _ if searches => (run_with_searches, " WORLD=searches"),
        _ if overload => (run_with_overload, " WORLD=overload"),
        _ if lasting => (run_with_lasting_fault, " WORLD=lasting"),
        _ => (run, ""),
    };
    let mut total = Counts::default();
    let mut failed = false;
    for (done, seed) in (1..).zip(seed..end) {
        let Outcome {
            counts,
            digest,
            text,
            failure,
            ..
        } = simulate(Options {
            seed,
            with_text: trace,
        });
        total.add(&counts);
        if let Some(text) = text {
            out.write_all(text.as_bytes())?;
        }
        if let Some(why) = failure {
            writeln!(
                out,
                "seed {seed}: {why}\nreplay it with: make sim SEED={seed}{world}"
            )?;
            failed = true;
            if soak {
                break;
            }
        }
        if !soak && count == 1 {
            writeln!(
                out,
                "seed {seed}: {} events, trace {:016x}",
                counts.events, digest.0
            )?;
        } else if done % 100 == 0 {
            writeln!(out, "{done} seeds")?;
        }
    }
    for (name, number) in total.list() {
        writeln!(out, "{number:>12} {}", name.replace('_', " "))?;
    }
    Ok(if failed {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
