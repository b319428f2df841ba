//! Benchmarks for the project's performance targets (`make bench`).
//!
//! Every system runs with its default settings, values are incompressible, requests are signed,
//! every response is checked, and results are medians of three runs. The server's CPU time per
//! request is reported next to the throughput, because the load generator shares the cores.
//!
//! - [`cases`]: the benchmarks, including the comparisons with etcd.
//! - [`process`]: starts servers and measures their CPU time and memory.
//! - [`cgroup`]: limits the memory and the CPU time of servers.
//! - [`clients`]: clients for the DynamoDB API and for etcd.
//! - [`load`]: closed and open loops, with 64 connections by default.
//! - [`proxy`]: a slow link between regions.
//! - [`report`]: prints and saves the results, and whether they meet the targets.
//! - [`slow_disk`]: adds a delay to the syncs of servers, or models a cloud volume.

mod cases;
mod cgroup;
mod clients;
mod load;
mod process;
mod proxy;
mod report;
mod slow_disk;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::Context;
use clap::{Parser, Subcommand, ValueEnum};

use report::Report;

/// kv-node uses the same allocator, so the constant handler differs from it only in the work per
/// request.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

#[derive(Debug, Parser)]
#[command(name = "bench", about)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a benchmark.
    Run(Setup),
    /// Run a baseline HTTP server that returns a constant.
    Constant {
        #[arg(long)]
        bytes: usize,
    },
}

/// A benchmark that can run on its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Part {
    /// Strong GetItem of 1 KB on one node, against the constant handler.
    Get,
    /// Durable PutItem of 1 KB on one node.
    Put,
    /// Three nodes: durable puts and linearizable reads of 100 B and 1 KB, against etcd.
    Cluster,
    /// Three nodes: 95% linearizable reads and 5% puts, against etcd.
    Mixed,
    /// Three nodes: the latency at a fixed rate of half the capacity, against etcd.
    Latency,
    /// Three nodes: durable puts, against PostgreSQL with two standbys.
    Postgres,
    /// The throughput of 3, 6 and 12 nodes that each have a tenth of a core. Needs root.
    Scaling,
    /// The Raft entries and the throughput of writes with indexes, and of transactions.
    Entries,
    /// ADD on one item, on Zipfian keys and on uniform keys, with slow syncs.
    Counters,
    /// The rate at which writes return items, on nodes with 512 MiB. Needs root.
    Returned,
    /// Loading three nodes with BatchWriteItem, against single puts.
    Batch,
    /// A Scan that counts items, from one client.
    Scan,
    /// The YCSB workloads A to F, with Zipfian and uniform keys.
    Ycsb,
    /// YCSB B with strongly and with eventually consistent reads.
    Consistency,
    /// An exact search among vectors of 768 dimensions on six nodes.
    Vectors,
    /// A data set that is four times as large as the nodes' memory. Needs root.
    Large,
    /// Writes, the restart after kill -9, and reads of one node with 20 GiB. Needs root.
    Volume,
    /// Requests and background work on a modelled cloud volume. Needs root.
    Cloud,
    /// The cost of requests and of rebalancing with 3, 6 and 9 nodes.
    Nodes,
    /// The same with three nodes, from 10 partitions to the most that the machine sustains.
    Partitions,
    /// The simulator's frame counts for clusters of up to 48 nodes.
    Messages,
    /// Query of 100 items of 1 KB on one node, against the constant handler.
    Query,
    /// Backups, restores, imports and point-in-time recovery, against scans and writes.
    Backup,
    /// The latency of clients during a scrub, and the rate of a salvage against that of a backup.
    Recovery,
    /// The delay and the throughput of a webhook, and the writes and the memory of an aggregation.
    Pipeline,
    /// The lag, the write latency and the catch-up of a global table in two regions.
    Regions,
    /// Hits, repeated queries and invalidations of a proxy, against the cluster.
    Cache,
    /// Puts to one item through a proxy with each write policy, against direct puts.
    Writeback,
    /// Leaderless tables: puts against a Raft table, kill -9, and a repair.
    Leaderless,
}

/// The benchmark options.
#[derive(Clone, Debug, clap::Args)]
pub struct Setup {
    /// The benchmark to run.
    part: Part,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// The duration of each measurement, in seconds.
    #[arg(long, default_value_t = 5.0)]
    seconds: f64,
    /// The number of runs per system. Systems alternate, and medians are reported.
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// The number of reactors of each node of a cluster [default: a third of the cores, rounded
    /// up, or all cores for `volume`].
    #[arg(long)]
    reactors: Option<usize>,
    /// The number of keys in the comparisons with etcd. With the default and values of 1 KB, the
    /// memtables and the row cache of a small machine hold only some of them.
    #[arg(long, default_value_t = 100_000)]
    cluster_keys: u64,
    /// The delay that `counters` and `writeback` add to each sync, in ms.
    #[arg(long, default_value_t = 2)]
    sync_ms: u32,
    /// The number of vectors that are searched.
    #[arg(long, default_value_t = 50_000)]
    vectors: u64,
    /// The numbers of partitions that `partitions` tries in turn, as multiples of 10. A node holds
    /// at most 32,768 replicas.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "10,1000,8000,16000,32000"
    )]
    partitions: Vec<usize>,
    /// The longest time for which `nodes` and `partitions` wait for rebalancing, in seconds.
    #[arg(long, default_value_t = 600)]
    rebalance_seconds: u64,
    /// The number of items of 1 KB in the table that is backed up.
    #[arg(long, default_value_t = 1_050_000)]
    backup_items: u64,
    /// The number of distinct keys with which the memory of a pipeline is measured.
    #[arg(long, default_value_t = 10_000_000)]
    pipeline_keys: u64,
    /// The number of items in the leaderless table that is repaired.
    #[arg(long, default_value_t = 1_000_000)]
    repair_items: u64,
    /// The size of the large data set, in MiB. Each of three nodes stores all of it.
    #[arg(long, default_value_t = 2048)]
    large_mib: u64,
    /// The size of the data on the node of `volume`, in MiB.
    #[arg(long, default_value_t = 20 * 1024)]
    volume_mib: u64,
    /// The measurements that `cloud` runs [default: all].
    #[arg(long, value_delimiter = ',')]
    cloud_rows: Vec<cases::cloud::Row>,
    /// The size of the data sets of `cloud`, in percent. Its targets are for the default.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u64).range(1..))]
    cloud_percent: u64,
    /// The number of nodes on which `cloud` runs YCSB. Each stores all data, so three nodes take
    /// three times as long to load.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=3))]
    cloud_nodes: u64,
    /// The directory that contains kv-node, kv-operator and sim.
    #[arg(long)]
    bin: PathBuf,
    /// The etcd binary.
    #[arg(long)]
    etcd: Option<PathBuf>,
    /// The directory of PostgreSQL's programs.
    #[arg(long)]
    postgres: Option<PathBuf>,
    /// The SeaweedFS binary.
    #[arg(long)]
    seaweedfs: Option<PathBuf>,
    /// An empty directory on a real disk.
    #[arg(long)]
    data: PathBuf,
    /// The file to which the results are written as JSON.
    #[arg(long)]
    results: Option<PathBuf>,
}

impl Setup {
    fn time(&self) -> Duration {
        Duration::from_secs_f64(self.seconds)
    }

    /// Returns the number of reactors of a node. By default, `nodes` nodes share the cores.
    fn reactors(&self, nodes: usize) -> usize {
        let cores = std::thread::available_parallelism().map_or(1, |n| n.get());
        self.reactors.unwrap_or(cores.div_ceil(nodes))
    }

    fn kv_node(&self) -> PathBuf {
        self.bin.join("kv-node")
    }

    fn kv_operator(&self) -> PathBuf {
        self.bin.join("kv-operator")
    }

    /// Creates a new directory whose name starts with `name`.
    fn dir(&self, name: &str) -> anyhow::Result<PathBuf> {
        for n in 0.. {
            let dir = self.data.join(format!("{name}-{n}"));
            if !dir.exists() {
                std::fs::create_dir_all(&dir).with_context(|| dir.display().to_string())?;
                return Ok(dir);
            }
        }
        unreachable!("the range is unbounded")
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
    let report = &mut Report::new();
    report.environment();
    match setup.part {
        Part::Get => cases::get::run(setup, report).await,
        Part::Put => cases::put::run(setup, report).await,
        Part::Cluster => cases::cluster::run(setup, report).await,
        Part::Mixed => cases::cluster::mixed(setup, report).await,
        Part::Latency => cases::cluster::latency(setup, report).await,
        Part::Postgres => cases::postgres::run(setup, report).await,
        Part::Scaling => cases::scaling::run(setup, report).await,
        Part::Entries => cases::entries::run(setup, report).await,
        Part::Counters => cases::counters::run(setup, report).await,
        Part::Returned => cases::returned::run(setup, report).await,
        Part::Batch => cases::batch::run(setup, report).await,
        Part::Scan => cases::scan::run(setup, report).await,
        Part::Ycsb => cases::ycsb::run(setup, report).await,
        Part::Consistency => cases::ycsb::by_consistency(setup, report).await,
        Part::Vectors => cases::vectors::run(setup, report).await,
        Part::Large => cases::large::run(setup, report).await,
        Part::Volume => cases::volume::run(setup, report).await,
        Part::Cloud => cases::cloud::run(setup, report).await,
        Part::Nodes => cases::growth::by_nodes(setup, report).await,
        Part::Partitions => cases::growth::by_partitions(setup, report).await,
        Part::Messages => cases::messages::run(setup, report),
        Part::Query => cases::query::run(setup, report).await,
        Part::Backup => cases::backup::run(setup, report).await,
        Part::Recovery => cases::recovery::run(setup, report).await,
        Part::Pipeline => cases::pipeline::run(setup, report).await,
        Part::Regions => cases::regions::run(setup, report).await,
        Part::Cache => cases::cache::run(setup, report).await,
        Part::Writeback => cases::cache::write_back(setup, report).await,
        Part::Leaderless => cases::leaderless::run(setup, report).await,
    }?;
    report.end();
    match &setup.results {
        Some(file) => report.save(file),
        None => Ok(()),
    }
}
