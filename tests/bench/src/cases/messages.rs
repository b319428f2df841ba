//! Counts the frames between the nodes of clusters that are too large for one machine, with the
//! simulator, and names the traffic that grows fastest.

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context, bail, ensure};

use crate::Setup;
use crate::report::Report;

/// The simulator's invariants support up to 63 nodes.
const SIZES: [u64; 5] = [3, 6, 9, 24, 48];
const MEAN: &str = "Frames per second, mean";
const BUSIEST: &str = "Frames per second, busiest node";

/// The frames that one node sends and receives per second, by kind.
type Rates = BTreeMap<String, f64>;

/// The traffic of a cluster in one phase.
#[derive(Debug, Default)]
struct Phase {
    frames: BTreeMap<u64, Rates>,
    bytes_per_second: f64,
}

impl Phase {
    fn busiest(&self) -> f64 {
        let totals = self.frames.values().map(|rates| rates.values().sum());
        totals.fold(0.0, f64::max)
    }

    /// Returns the highest rate of each kind on any node.
    fn highest_rates(&self) -> Rates {
        let mut highest = Rates::new();
        for (kind, rate) in self.frames.values().flatten() {
            let known = highest.entry(kind.clone()).or_default();
            *known = known.max(*rate);
        }
        highest
    }
}

pub fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (mut idle, mut writing) = (Vec::new(), Vec::new());
    for nodes in SIZES {
        let [without, with] = simulate(setup, nodes)?;
        idle.push(without);
        writing.push(with);
    }
    report_phase(report, "Simulated traffic per node, idle", &idle)?;
    report.note(
        "The simulated clusters have 20 partitions per node. A frame counts for its sender and for \
         its receiver. Gossip is not simulated.",
    );
    let title = "Simulated traffic per node, with 100 writes per node and second";
    report_phase(report, title, &writing)
}

/// Returns the idle phase and the phase with writes.
fn simulate(setup: &Setup, nodes: u64) -> anyhow::Result<[Phase; 2]> {
    let mut command = Command::new(setup.bin.join("sim"));
    let output = command.args(["--traffic", &nodes.to_string()]).output();
    let output = output.context("cannot run the simulator")?;
    let text = String::from_utf8(output.stdout)?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{nodes} nodes: {text}{errors}");
    let (mut idle, mut writing) = (Phase::default(), Phase::default());
    for line in text.lines() {
        let fields: Vec<&str> = line.split('\t').collect();
        let [phase, node, kind, frames, bytes] = fields[..] else {
            bail!("the simulator printed an unexpected line: {line}");
        };
        let phase = if phase == "idle" {
            &mut idle
        } else {
            &mut writing
        };
        let rates = phase.frames.entry(node.parse()?).or_default();
        rates.insert(kind.to_owned(), frames.parse()?);
        phase.bytes_per_second += bytes.parse::<f64>()?;
    }
    Ok([idle, writing])
}

fn report_phase(report: &mut Report, title: &str, sizes: &[Phase]) -> anyhow::Result<()> {
    report.heading(title);
    report.plot(&[MEAN, BUSIEST]);
    for (nodes, phase) in SIZES.into_iter().zip(sizes) {
        let frames: f64 = phase.frames.values().flat_map(Rates::values).sum();
        let kib = phase.bytes_per_second / 1024.0;
        let values = [
            (MEAN, frames / nodes as f64),
            (BUSIEST, phase.busiest()),
            ("KiB per second, mean", kib / nodes as f64),
        ];
        report.row(&format!("{nodes} nodes"), &values);
    }
    // In smaller clusters, the share of requests that need no forwarding still falls quickly.
    let [.., smaller, larger] = sizes else {
        bail!("two cluster sizes are needed");
    };
    let before = smaller.highest_rates();
    let changes = larger.highest_rates().into_iter();
    let changes = changes.map(|(kind, to)| (before.get(&kind).copied().unwrap_or(0.0), to, kind));
    let fastest = changes.max_by(|a, b| (a.1 - a.0).total_cmp(&(b.1 - b.0)));
    let (from, to, kind) = fastest.context("the simulator counted no frames")?;
    let [.., few, many] = SIZES;
    report.note(&format!(
        "The first bottleneck is the `{kind}` frames, which grow fastest. The node with the most \
         of them handles {from:.0} per second with {few} nodes, and {to:.0} with {many} nodes."
    ));
    Ok(())
}
