//! Runs YCSB workloads on three nodes whose data is at least four times as large as their caches.
//! Measures the tail latency, the write amplification and the memory.
//!
//! Each node runs in a cgroup with a memory limit. The limit includes the kernel's page cache, so
//! it bounds all caches together.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

use kv_bench::ycsb::{Keys, Workload};

use super::check_space;
use super::local::Local;
use crate::Setup;
use crate::cgroup::MemoryLimits;
use crate::clients::bulk::put_all;
use crate::clients::http::{TABLE, create_table};
use crate::clients::ycsb::{RECORD_BYTES, Records, Ycsb, record};
use crate::load::{drive, throttled};
use crate::process::{anonymous_bytes, peak_resident_bytes, read_bytes, wait_until_written};
use crate::report::{ELECTIONS, P999, Report, THROTTLED, THROUGHPUT};

const MEMORY_MIB: u64 = 512;
const REPLICAS: u64 = 3;
/// A workload runs for this many times `--seconds`, so that it includes flushes and compactions.
const PERIODS: u32 = 8;

/// The disk traffic of one phase, and its signs of overload.
struct Traffic {
    name: String,
    /// The bytes written to the disk, per byte of the records that each replica has written.
    amplification: Option<f64>,
    read_bytes: u64,
    throttled: u64,
    elections: u64,
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let count = (setup.large_mib << 20).div_ceil(RECORD_BYTES);
    // Compactions and logs take half as much again.
    check_space(setup, REPLICAS * setup.large_mib * 3 / 2, "--large-mib")?;
    // The cgroups are removed last, after the nodes have exited.
    let limits = MemoryLimits::new(MEMORY_MIB << 20)?;
    let cluster = Local::start_after(setup, "  nodes: 3\n", &limits.script()).await?;
    let (servers, pids) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    let load = async {
        let began = Instant::now();
        put_all(&servers, setup.connections, count, record).await?;
        anyhow::Ok((count as f64 / began.elapsed().as_secs_f64(), count))
    };
    let (load_rate, loading) = with_traffic("Load".to_owned(), &cluster, &pids, load).await?;
    report.heading(&format!(
        "{} MiB of records on each of three nodes with {MEMORY_MIB} MiB of memory",
        setup.large_mib
    ));
    report.note(&format!(
        "A node's memory limit includes the kernel's page cache. Each row is one run of {} s. The \
         cluster loaded {load_rate:.0} records per second.",
        (PERIODS * setup.time()).as_secs()
    ));
    let mut phases = vec![loading];
    phases.extend(workloads(setup, report, &cluster, &servers, &pids, count).await?);
    report_traffic(report, &phases);
    report_memory(report, &pids)
}

async fn workloads(
    setup: &Setup,
    report: &mut Report,
    cluster: &Local,
    servers: &[SocketAddr],
    pids: &[u32],
    count: u64,
) -> anyhow::Result<Vec<Traffic>> {
    report.plot(&[THROUGHPUT, P999]);
    let distributions = [Keys::zipfian(count), Keys::Uniform].map(Arc::new);
    let mut phases = Vec::new();
    for workload in [Workload::C, Workload::A] {
        for keys in &distributions {
            let records = Records::new(count);
            let run = async {
                let clients = Ycsb::connect(servers, setup.connections, workload, keys, &records);
                let measured = drive(clients.await?, 1, pids, PERIODS * setup.time()).await?;
                anyhow::Ok((measured, records.writes.load(Ordering::Relaxed)))
            };
            let name = format!("YCSB {}, {}", workload.name, keys.name());
            let (measured, traffic) = with_traffic(name, cluster, pids, run).await?;
            report.side(&traffic.name, &measured);
            phases.push(traffic);
        }
    }
    Ok(phases)
}

/// Measures the disk traffic of `work` and of the compactions that follow it. `work` returns its
/// result and the number of records that it has written.
async fn with_traffic<T>(
    name: String,
    cluster: &Local,
    pids: &[u32],
    work: impl Future<Output = anyhow::Result<(T, u64)>>,
) -> anyhow::Result<(T, Traffic)> {
    let (written_before, read_before) = (wait_until_written(pids).await?, read_bytes(pids)?);
    let (throttled_before, elections_before) = (throttled(), cluster.elections()?);
    let (result, records) = work.await?;
    let written = wait_until_written(pids).await? - written_before;
    let logical = records * RECORD_BYTES * REPLICAS;
    let traffic = Traffic {
        name,
        amplification: (records > 0).then(|| written as f64 / logical as f64),
        read_bytes: read_bytes(pids)? - read_before,
        throttled: throttled() - throttled_before,
        elections: cluster.elections()? - elections_before,
    };
    Ok((result, traffic))
}

fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

fn report_traffic(report: &mut Report, phases: &[Traffic]) {
    report.heading("Disk traffic with the large data set");
    for phase in phases {
        let mut values = vec![
            (THROTTLED, phase.throttled as f64),
            (ELECTIONS, phase.elections as f64),
            ("MiB read", mib(phase.read_bytes)),
        ];
        values.extend(
            phase
                .amplification
                .map(|factor| ("Write amplification", factor)),
        );
        report.row(&phase.name, &values);
    }
    report.note(
        "Write amplification is the number of bytes that a node writes to its disk for each byte \
         of the records that clients insert or update. It includes the Raft log, flushes and \
         compactions. An update counts with the size of its whole record, although it replaces \
         only a tenth of it. The elections include leader transfers and splits.",
    );
}

fn report_memory(report: &mut Report, pids: &[u32]) -> anyhow::Result<()> {
    report.heading("Memory with the large data set");
    for (number, pid) in (1..).zip(pids) {
        let values = [
            ("Peak resident MiB", mib(peak_resident_bytes(*pid)?)),
            ("Anonymous MiB at the end", mib(anonymous_bytes(*pid)?)),
        ];
        report.row(&format!("Node {number}"), &values);
    }
    Ok(())
}
