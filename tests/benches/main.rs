//! The floors of the project, measured (`make bench`): each side with its shipped defaults, every answer checked, medians of
//! three runs, and the server's CPU time a request beside the throughput, since here the loader shares the cores.
//!
//! ```text
//!   parts (get, put, cluster, …) ─► process: starts servers ─► load: 64 connections, closed loop ─► report: table, floors
//!                                   rivals: DynamoDB Local, etcd     (http: DynamoDB API, etcd: gRPC)
//! ```

mod cgroup;
mod clients;
mod load;
mod parts;
mod process;
mod report;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand, ValueEnum};

use report::Report;

#[derive(Debug, Parser)]
#[command(name = "bench", about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Measure.
    Run(Setup),
    /// A server of the same HTTP stack that answers a constant.
    Constant {
        #[arg(long)]
        bytes: usize,
    },
}

/// What can be measured alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Strong GetItem of 1 KB on one node, against the constant handler.
    Get,
    /// Durable PutItem of 1 KB on one node, against DynamoDB Local on disk.
    Put,
    /// Three nodes: durable puts and linearizable reads of 100 B and 1 KB, against etcd.
    Cluster,
    /// kill -9 of a node that leads.
    Kill,
    /// A thousand idle partitions.
    Idle,
    /// From the start to Ready.
    Start,
    /// A hundred splits under writes.
    Splits,
    /// Three nodes become five and three again.
    Moves,
    /// How evenly five nodes bear what there is.
    Balance,
    /// Planned restarts of all nodes.
    Restart,
    /// Load that is too much for one node.
    Heat,
    /// A partition of 1 GiB copied to a new node, against a bare stream.
    Snapshot,
    /// Query of 100 items of 1 KB on one node, against DynamoDB Local on disk.
    Query,
    /// What two global indexes add to a put.
    Indexes,
    /// The rate of an index build beside a light load, relative to its idle rate.
    Backfill,
    /// Transactions of two items on three nodes, against single puts.
    Transactions,
    /// What requests take over many partitions, against few.
    Spread,
    /// How far indexes and streams are behind writes.
    Lag,
    /// Parsing and checking an UpdateItem.
    Parse,
}

/// What is measured, how, and where everything is.
#[derive(Clone, Debug, clap::Args)]
pub struct Setup {
    /// This part alone; may be given again.
    #[arg(long)]
    only: Vec<Part>,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Seconds that a run measures.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// Runs of each side, in turns; medians are shown.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// MiB that the snapshot holds.
    #[arg(long, default_value_t = 1024)]
    snapshot_mib: u64,
    /// Items in the table on which an index is built.
    #[arg(long, default_value_t = 200_000)]
    backfill_items: u64,
    /// Of the loads on a hot range, those whose name has these words, such as "reads at leaders".
    #[arg(long, default_value = "")]
    heat_load: String,
    /// Where kv-node and kv-operator are.
    #[arg(long)]
    bin: PathBuf,
    /// DynamoDB Local's jars.
    #[arg(long)]
    dynamodb_local: Option<PathBuf>,
    /// The etcd binary.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// An empty directory on a real disk.
    #[arg(long)]
    data: PathBuf,
}

impl Setup {
    fn wants(&self, part: Part) -> bool {
        self.only.is_empty() || self.only.contains(&part)
    }

    fn time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    fn kv_node(&self) -> PathBuf {
        self.bin.join("kv-node")
    }

    fn kv_operator(&self) -> PathBuf {
        self.bin.join("kv-operator")
    }

    /// A directory that did not exist before.
    fn dir(&self, name: &str) -> anyhow::Result<PathBuf> {
        for n in 0.. {
            let dir = self.data.join(format!("{name}-{n}"));
            if !dir.exists() {
                std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
                return Ok(dir);
            }
        }
        unreachable!("numbers don't end")
    }
}

fn main() -> anyhow::Result<()> {
    let cli = Cli::parse();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?;
    match cli.command {
        Command::Constant { bytes } => runtime.block_on(clients::constant::serve(bytes)),
        Command::Run(setup) => runtime.block_on(run(&setup)),
    }
}

async fn run(setup: &Setup) -> anyhow::Result<()> {
    let mut report = Report::new();
    report.environment();
    if setup.wants(Part::Get) {
        parts::get::run(setup, &mut report).await.context("get")?;
    }
    if setup.wants(Part::Put) {
        parts::put::run(setup, &mut report).await.context("put")?;
    }
    if setup.wants(Part::Cluster) {
        parts::cluster::run(setup, &mut report)
            .await
            .context("cluster")?;
    }
    if setup.wants(Part::Kill) {
        parts::kill::run(setup, &mut report).await.context("kill")?;
    }
    if setup.wants(Part::Idle) {
        parts::idle::run(setup, &mut report).await.context("idle")?;
    }
    if setup.wants(Part::Start) {
        parts::start::run(setup, &mut report)
            .await
            .context("start")?;
    }
    if setup.wants(Part::Splits) {
        parts::splits::run(setup, &mut report)
            .await
            .context("splits")?;
    }
    if setup.wants(Part::Moves) {
        parts::moves::run(setup, &mut report)
            .await
            .context("moves")?;
    }
    if setup.wants(Part::Balance) {
        parts::balance::run(setup, &mut report)
            .await
            .context("balance")?;
    }
    if setup.wants(Part::Restart) {
        parts::restart::run(setup, &mut report)
            .await
            .context("restart")?;
    }
    if setup.wants(Part::Heat) {
        parts::heat::run(setup, &mut report).await.context("heat")?;
    }
    if setup.wants(Part::Snapshot) {
        parts::snapshot::run(setup, &mut report)
            .await
            .context("snapshot")?;
    }
    if setup.wants(Part::Query) {
        parts::query::run(setup, &mut report)
            .await
            .context("query")?;
    }
    if setup.wants(Part::Indexes) {
        parts::indexes::run(setup, &mut report)
            .await
            .context("indexes")?;
    }
    if setup.wants(Part::Backfill) {
        parts::backfill::run(setup, &mut report)
            .await
            .context("backfill")?;
    }
    if setup.wants(Part::Transactions) {
        parts::transactions::run(setup, &mut report)
            .await
            .context("transactions")?;
    }
    if setup.wants(Part::Spread) {
        parts::spread::run(setup, &mut report)
            .await
            .context("spread")?;
    }
    if setup.wants(Part::Lag) {
        parts::lag::run(setup, &mut report).await.context("lag")?;
    }
    if setup.wants(Part::Parse) {
        parts::parse::run(setup, &mut report).context("parse")?;
    }
    report.end();
    Ok(())
}
