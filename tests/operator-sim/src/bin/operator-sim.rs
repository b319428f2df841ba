//! The command line of the operator simulator. `--seed N [--trace]` runs one seed, and `--soak`
//! runs seeds until one fails or the process is stopped.

use std::io::Write as _;
use std::process::ExitCode;

use clap::Parser;
use kv_operator_sim::sim::{Counts, Options, run};

/// Runs the operator simulator.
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
    /// Run seeds until one fails.
    #[arg(long)]
    soak: bool,
}

fn main() -> ExitCode {
    let Arguments {
        seed,
        count,
        trace,
        soak,
    } = Arguments::parse();
    let end = if soak {
        u64::MAX
    } else {
        seed.saturating_add(count)
    };
    let mut total = Counts::default();
    for (done, seed) in (1_u64..).zip(seed..end) {
        let outcome = run(Options {
            seed,
            with_text: trace,
        });
        total.add(&outcome.counts);
        // The write fails if the reader, such as `head`, has closed the pipe.
        if let Some(text) = outcome.text
            && std::io::stdout().write_all(text.as_bytes()).is_err()
        {
            return ExitCode::FAILURE;
        }
        if let Some(why) = outcome.failure {
            println!("seed {seed}: {why}\nreplay it with: make operator-sim SEED={seed}");
            return ExitCode::FAILURE;
        }
        if !soak && count == 1 {
            println!(
                "seed {seed}: {} s, trace {:016x}",
                outcome.elapsed_ms / 1_000,
                outcome.digest
            );
        } else if done % 100 == 0 {
            println!("{done} seeds");
        }
    }
    for (name, count) in total.list() {
        println!("{count:>12} {}", name.replace('_', " "));
    }
    ExitCode::SUCCESS
}
