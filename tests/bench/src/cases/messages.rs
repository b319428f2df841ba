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

/// A rate per second for each kind of frame.
type Rates = BTreeMap<String, f64>;

/// The frames or the bytes that each node sends and receives per second.
#[derive(Debug, Default)]
struct ByNode(BTreeMap<u64, Rates>);

/// The traffic of a cluster in one phase.
#[derive(Debug, Default)]
struct Phase {
    frames: ByNode,
    kib: ByNode,
}

impl ByNode {
    fn insert(&mut self, node: u64, kind: &str, rate: f64) {
        self.0
            .entry(node)
            .or_default()
            .insert(kind.to_owned(), rate);
    }

    fn total(&self) -> f64 {
        self.0.values().flat_map(Rates::values).sum()
    }

    fn busiest(&self) -> f64 {
        let totals = self.0.values().map(|rates| rates.values().sum());
        totals.fold(0.0, f64::max)
    }

    /// Returns the highest rate of a kind on any node.
    fn highest(&self, kind: &str) -> f64 {
        let rates = self.0.values().filter_map(|rates| rates.get(kind));
        rates.copied().fold(0.0, f64::max)
    }

    /// Returns the kind whose highest rate exceeds that in `smaller` by the most, and both rates.
    fn fastest_growing(&self, smaller: &ByNode) -> anyhow::Result<(&str, f64, f64)> {
        let kinds = self.0.values().flat_map(Rates::keys);
        let changes = kinds.map(|kind| (kind.as_str(), smaller.highest(kind), self.highest(kind)));
        let fastest = changes.max_by(|a, b| (a.2 - a.1).total_cmp(&(b.2 - b.1)));
        fastest.context("the simulator counted no frames")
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
        let node = node.parse()?;
        phase.frames.insert(node, kind, frames.parse()?);
        phase.kib.insert(node, kind, bytes.parse::<f64>()? / 1024.0);
    }
    Ok([idle, writing])
}

fn report_phase(report: &mut Report, title: &str, sizes: &[Phase]) -> anyhow::Result<()> {
    report.heading(title);
    report.plot(&[MEAN, BUSIEST]);
    for (nodes, phase) in SIZES.into_iter().zip(sizes) {
        let values = [
            (MEAN, phase.frames.total() / nodes as f64),
            (BUSIEST, phase.frames.busiest()),
            ("KiB per second, mean", phase.kib.total() / nodes as f64),
            ("KiB per second, busiest node", phase.kib.busiest()),
        ];
        report.row(&format!("{nodes} nodes"), &values);
    }
    // In smaller clusters, the share of requests that need no forwarding still falls quickly.
    let [.., smaller, larger] = sizes else {
        bail!("two cluster sizes are needed");
    };
    let [.., few, many] = SIZES;
    let (kind, from, to) = larger.frames.fastest_growing(&smaller.frames)?;
    let (by_size, from_kib, to_kib) = larger.kib.fastest_growing(&smaller.kib)?;
    report.note(&format!(
        "From {few} to {many} nodes, the number of `{kind}` frames grows most: from {from:.0} to \
         {to:.0} per second on the node with the most of them. In bytes, `{by_size}` frames grow \
         most: from {from_kib:.0} to {to_kib:.0} KiB per second."
    ));
    Ok(())
}
