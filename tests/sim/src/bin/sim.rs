//! The simulator's command line. `sim --seed N [--world NAME] [--trace]` runs one seed.
//! `sim --soak` runs seeds until it is stopped or a seed fails. `sim --traffic NODES` counts
//! frames.

use std::io::{self, Write as _};
use std::process::ExitCode;

use clap::Parser;
use kv_sim::{Counts, Options, Outcome, Scenario};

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
    /// The scenario to run.
    #[arg(long, value_name = "NAME", default_value = "main")]
    world: Scenario,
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
        world,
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
    let mut total = Counts::default();
    let mut failed = false;
    for (done, seed) in (1..).zip(seed..end) {
        let Outcome {
            counts,
            digest,
            text,
            failure,
            ..
        } = world.run(Options {
            seed,
            with_text: trace,
        });
        total.add(&counts);
        if let Some(text) = text {
            out.write_all(text.as_bytes())?;
        }
        if let Some(why) = failure {
            let replay = world.replay_command(seed);
            writeln!(out, "seed {seed}: {why}\nreplay it with: {replay}")?;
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
