//! Runs the YCSB workloads A to F on three nodes, with Zipfian and with uniform keys. Also
//! compares strongly and eventually consistent reads in workload B.

use std::sync::Arc;

use kv_bench::ycsb::{Keys, Workload};

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{TABLE, create_table};
use crate::clients::ycsb::{Records, Ycsb, record};
use crate::load::{drive, median};
use crate::process::wait_until_written;
use crate::report::{P99, Report, THROUGHPUT};

const RECORDS: u64 = 100_000;

/// Starts three nodes and loads the records.
async fn load(setup: &Setup) -> anyhow::Result<Local> {
    let cluster = Local::start(setup).await?;
    let (servers, _) = cluster.servers()?;
    create_table(servers[0], TABLE).await?;
    put_all(&servers, setup.connections, RECORDS, record).await?;
    Ok(cluster)
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = load(setup).await?;
    let (servers, pids) = cluster.servers()?;
    let records = Records::new(RECORDS);
    let distributions = [Keys::zipfian(RECORDS), Keys::Uniform].map(Arc::new);
    report.heading("YCSB with 100,000 records of 1 KB, three nodes");
    report.plot(&[THROUGHPUT, P99]);
    for workload in Workload::ALL {
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..setup.runs {
            for (keys, runs) in distributions.iter().zip(&mut runs) {
                let clients = Ycsb::connect(&servers, setup.connections, workload, keys, &records);
                runs.push(drive(clients.await?, 1, &pids, setup.time()).await?);
            }
        }
        for (keys, runs) in distributions.iter().zip(runs) {
            report.side(
                &format!("{}, {}", workload.name, keys.name()),
                &median(runs),
            );
        }
    }
    report.note(
        "A has 50% reads and 50% updates, B has 95% reads and 5% updates, and C has only reads. D \
         has 95% reads and 5% inserts, and its Zipfian keys favor the newest records. E has 95% \
         scans of 1 to 100 records and 5% inserts. F has 50% reads and 50% read-modify-writes. All \
         reads are strongly consistent.",
    );
    report.note(
        "The client is our own. It runs the workloads in this order on one table, its scans follow \
         the order of the keys' hashes, and its updates rewrite a field's value. With Zipfian \
         keys, the most popular record gets 7.8% of the requests. Like an SDK, the client retries \
         a throttled request, and the latency includes the retries.",
    );
    Ok(())
}

/// Runs workload B with strongly and with eventually consistent reads.
pub async fn by_consistency(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let cluster = load(setup).await?;
    let (servers, pids) = cluster.servers()?;
    // An eventually consistent read must find its record on every replica.
    wait_until_written(&pids).await?;
    let records = Records::new(RECORDS);
    report.heading("YCSB B with strongly and eventually consistent reads, three nodes");
    report.plot(&[THROUGHPUT, P99]);
    let mut ratios = Vec::new();
    for keys in [Keys::zipfian(RECORDS), Keys::Uniform].map(Arc::new) {
        let mut runs = [Vec::new(), Vec::new()];
        for _ in 0..setup.runs {
            for (is_strong, runs) in [true, false].into_iter().zip(&mut runs) {
                let mut clients =
                    Ycsb::connect(&servers, setup.connections, Workload::B, &keys, &records)
                        .await?;
                for client in &mut clients {
                    client.is_strong = is_strong;
                }
                runs.push(drive(clients, 1, &pids, setup.time()).await?);
            }
        }
        let ([strong, eventual], name) = (runs.map(median), keys.name());
        report.side(&format!("Strongly consistent, {name}"), &strong);
        report.side(&format!("Eventually consistent, {name}"), &eventual);
        let ratio = eventual.per_second / strong.per_second;
        ratios.push(format!("{ratio:.2} times as fast with {name} keys"));
    }
    report.note(&format!(
        "With eventually consistent reads, the workload is {}. Every replica serves such reads, so \
         this is the most that follower leases for single keys could gain. A factor of 1.3 would \
         justify them.",
        ratios.join(", and ")
    ));
    Ok(())
}
