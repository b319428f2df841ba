//! Measures backups, restores, imports and point-in-time recovery on three nodes, each relative to
//! the DynamoDB operations that would do the same work. The items have 1 KB and do not compress.
//!
//! The backup location is a directory, because an S3 server would take its CPU time from the nodes.
//! An import needs such a server, so its rate is a lower bound. A backup counts as done once it has
//! been read back.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use memchr::memmem;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::local::Local;
use crate::Setup;
use crate::clients::bulk::put_all;
use crate::clients::http::{Http, Link, Requests, TABLE, create_table};
use crate::clients::{key_name, value_of};
use crate::load::{Measured, drive, median};
use crate::process::{Server, free_port};
use crate::report::Report;

const LAG_MAX_SECONDS: f64 = 60.0;
const BACKUP_RATIO_MIN: f64 = 0.5;
const LOAD_RATIO_MIN: f64 = 2.0;
const WRITE_RATIO_MIN: f64 = 0.85;
/// The length of a value in base64, which is 999 bytes.
const VALUE_CHARS: usize = 1332;
const SCAN_SEGMENTS: usize = 12;
/// The number of items that are overwritten.
const KEYS_MAX: u64 = 50_000;
/// Writes are measured for this many times `--seconds`. By default, that is two uploads of the log.
const WRITE_PERIODS: u32 = 12;
const RESTORED: &str = "restored";
/// The time for compactions to finish before each measurement.
const SETTLE: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(1800);

pub(super) fn item(n: u64) -> String {
    let (name, value) = (key_name(n), value_of(n, VALUE_CHARS));
    format!(r#"{{"id":{{"S":"{name}"}},"v":{{"B":"{value}"}}}}"#)
}

async fn call(server: SocketAddr, operation: &'static str, body: Value) -> anyhow::Result<Value> {
    let mut link = Link::to(server).await?;
    link.call_json(operation, body.to_string()).await
}

/// Repeats a request until the status at the JSON pointer `at` is no longer `pending`.
async fn finish(
    server: SocketAddr,
    (operation, body): (&'static str, Value),
    at: &str,
    [pending, done]: [&str; 2],
) -> anyhow::Result<Value> {
    let began = Instant::now();
    loop {
        let response = call(server, operation, body.clone()).await?;
        match response.pointer(at).and_then(Value::as_str) {
            Some(status) if status == done => return Ok(response),
            Some(status) if status == pending && began.elapsed() < TIMEOUT => sleep(POLL).await,
            _ => bail!("{operation}: {response}"),
        }
    }
}

/// Waits for compactions, and then returns the result of `work` and its duration in seconds.
async fn timed<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<(T, f64)> {
    sleep(SETTLE).await;
    let began = Instant::now();
    Ok((work.await?, began.elapsed().as_secs_f64()))
}

/// Scans one segment and returns its number of items. It does not parse them, so that the client
/// takes little CPU time.
async fn scan(server: SocketAddr, segment: usize) -> anyhow::Result<u64> {
    let (mut link, mut items) = (Link::to(server).await?, 0);
    let mut request =
        json!({"TableName": TABLE, "Segment": segment, "TotalSegments": SCAN_SEGMENTS});
    let member = |page: &[u8], name: &str| {
        let name = format!("\"{name}\":");
        let rest = &page[memmem::rfind(page, name.as_bytes())? + name.len()..];
        let length = rest.iter().position(|byte| b",}".contains(byte))?;
        // The key is an object with one object in it.
        let length = if rest[0] == b'{' { length + 2 } else { length };
        serde_json::from_slice::<Value>(&rest[..length]).ok()
    };
    loop {
        let (status, page) = link.call("Scan", request.to_string()).await?;
        ensure!(status == 200, "{}", String::from_utf8_lossy(&page));
        items += member(&page, "Count")
            .and_then(|count| count.as_u64())
            .context("Count")?;
        match member(&page, "LastEvaluatedKey") {
            Some(key) => request["ExclusiveStartKey"] = key,
            None => return Ok(items),
        }
    }
}

async fn back_up(server: SocketAddr) -> anyhow::Result<Value> {
    let mut created = call(
        server,
        "CreateBackup",
        json!({"TableName": TABLE, "BackupName": "bench"}),
    )
    .await?;
    let arn = created["BackupDetails"]["BackupArn"].take();
    let status = "/BackupDescription/BackupDetails/BackupStatus";
    finish(
        server,
        ("DescribeBackup", json!({"BackupArn": arn})),
        status,
        ["CREATING", "AVAILABLE"],
    )
    .await?;
    Ok(arn)
}

/// Restores the backup, and returns the number of items in the new table.
async fn restore(server: SocketAddr, backup: Value) -> anyhow::Result<Value> {
    call(
        server,
        "RestoreTableFromBackup",
        json!({"BackupArn": backup, "TargetTableName": RESTORED}),
    )
    .await?;
    let describe = ("DescribeTable", json!({"TableName": RESTORED}));
    let mut table = finish(
        server,
        describe,
        "/Table/TableStatus",
        ["CREATING", "ACTIVE"],
    )
    .await?;
    Ok(table["Table"]["ItemCount"].take())
}

/// Exports the table, and returns the prefix of the data files.
async fn export(server: SocketAddr) -> anyhow::Result<String> {
    let table = call(server, "DescribeTable", json!({"TableName": TABLE})).await?;
    let request = json!({"TableArn": table["Table"]["TableArn"], "S3Bucket": "exchange"});
    let started = call(server, "ExportTableToPointInTime", request).await?;
    let describe = (
        "DescribeExport",
        json!({"ExportArn": started["ExportDescription"]["ExportArn"]}),
    );
    let done = finish(
        server,
        describe,
        "/ExportDescription/ExportStatus",
        ["IN_PROGRESS", "COMPLETED"],
    )
    .await?;
    let manifest = done["ExportDescription"]["ExportManifest"]
        .as_str()
        .context("a manifest")?;
    Ok(manifest.replace("manifest-summary.json", "data/"))
}

/// Imports the files, and returns the number of items.
async fn import(server: SocketAddr, prefix: String) -> anyhow::Result<Value> {
    let request = json!({
        "ClientToken": "bench", "InputFormat": "DYNAMODB_JSON", "InputCompressionType": "GZIP",
        "S3BucketSource": {"S3Bucket": "exchange", "S3KeyPrefix": prefix},
        "TableCreationParameters": {
            "TableName": "imported", "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        },
    });
    let started = call(server, "ImportTable", request).await?;
    let describe = (
        "DescribeImport",
        json!({"ImportArn": started["ImportTableDescription"]["ImportArn"]}),
    );
    let status = "/ImportTableDescription/ImportStatus";
    let mut done = finish(server, describe, status, ["IN_PROGRESS", "COMPLETED"]).await?;
    Ok(done["ImportTableDescription"]["ImportedItemCount"].take())
}

fn now_seconds() -> f64 {
    let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH);
    since_epoch.unwrap_or_default().as_secs_f64()
}

async fn latest_restorable(server: SocketAddr) -> anyhow::Result<f64> {
    let response = call(
        server,
        "DescribeContinuousBackups",
        json!({"TableName": TABLE}),
    )
    .await?;
    let window = &response["ContinuousBackupsDescription"]["PointInTimeRecoveryDescription"];
    window["LatestRestorableDateTime"]
        .as_f64()
        .context("a time")
}

/// Overwrites items of a table. The first half of the load is not measured, so that the measurement
/// includes as many uploads as it causes.
async fn write(setup: &Setup, cluster: &Local, table: &str) -> anyhow::Result<Measured> {
    let nodes = cluster.nodes()?;
    let (servers, pids): (Vec<_>, Vec<_>) = nodes.iter().map(|n| (n.address, n.pid)).unzip();
    let keys = setup.backup_items.min(KEYS_MAX);
    let body = |n| format!(r#"{{"TableName":"{table}","Item":{}}}"#, item(n)).into();
    let puts: Arc<Requests> = Requests::of("PutItem", (0..keys).map(body).collect(), Vec::new());
    let time = setup.time() * WRITE_PERIODS;
    let connect = || Http::connect(&servers, setup.connections, &puts);
    drive(connect().await?, keys, &pids, time / 2).await?;
    drive(connect().await?, keys, &pids, time).await
}

/// Compares writes to the table that has point-in-time recovery with writes to its copy.
async fn compare_writes(setup: &Setup, cluster: &Local, report: &mut Report) -> anyhow::Result<()> {
    let server = cluster.nodes()?[0].address;
    let (mut with, mut without, mut lag) = (Vec::new(), Vec::new(), 0.0_f64);
    for _ in 0..setup.runs {
        without.push(write(setup, cluster, RESTORED).await?);
        let watch = async {
            loop {
                match latest_restorable(server).await {
                    Ok(latest) => lag = lag.max(now_seconds() - latest),
                    Err(error) => return error,
                }
                sleep(POLL * 5).await;
            }
        };
        with.push(tokio::select! {
            measured = write(setup, cluster, TABLE) => measured?,
            error = watch => return Err(error),
        });
        let ended = now_seconds();
        while latest_restorable(server).await? < ended {
            ensure!(
                now_seconds() - ended < TIMEOUT.as_secs_f64(),
                "the log is not archived"
            );
            sleep(POLL).await;
        }
    }
    let (with, without) = (median(with), median(without));
    report.side("PutItem without recovery", &without);
    report.side("PutItem with recovery", &with);
    let ratio = with.per_second / without.per_second;
    report_ratio(
        report,
        "recovery: write throughput, relative to none",
        ratio,
        WRITE_RATIO_MIN,
    );
    report.target(
        &format!(
            "recovery: greatest age of the latest restorable time (under {LAG_MAX_SECONDS} s)"
        ),
        format!("{lag:.1} s"),
        lag < LAG_MAX_SECONDS,
    );
    Ok(())
}

fn report_ratio(report: &mut Report, what: &str, ratio: f64, least: f64) {
    let what = format!("{what} (at least {least})");
    report.target(&what, format!("{ratio:.2}"), ratio >= least);
}

/// Starts SeaweedFS, which creates a bucket on its first use.
async fn s3_server(setup: &Setup) -> anyhow::Result<(Server, SocketAddr)> {
    let program = setup.seaweedfs.as_ref().context("--seaweedfs is missing")?;
    let (dir, address) = (setup.dir("s3")?, free_port()?);
    let keys = json!({"identities": [{
        "name": "bench", "credentials": [{"accessKey": "bench", "secretKey": "bench"}], "actions": ["Admin"],
    }]});
    std::fs::write(dir.join("s3.json"), keys.to_string())?;
    let mut arguments: Vec<String> = [
        "server",
        "-s3",
        "-ip=127.0.0.1",
        "-s3.port.iceberg=0",
        "-volume.max=100",
        "-volume.preStopSeconds=0",
    ]
    .map(String::from)
    .into();
    arguments.push(format!("-dir={}", dir.display()));
    arguments.push(format!("-s3.config={}/s3.json", dir.display()));
    arguments.push(format!("-s3.port={}", address.port()));
    arguments.push(format!("-s3.port.grpc={}", free_port()?.port()));
    for part in ["master", "volume", "filer"] {
        arguments.push(format!("-{part}.port={}", free_port()?.port()));
        arguments.push(format!("-{part}.port.grpc={}", free_port()?.port()));
    }
    let mut server = Server::start(program, arguments, &dir.join("log"))?;
    server.wait_for_listener(address).await?;
    Ok((server, address))
}

pub async fn run(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (_s3, endpoint) = s3_server(setup).await?;
    let cluster = Local::start(setup).await?;
    cluster.write_secret(
        "s3",
        &[
            ("AWS_ACCESS_KEY_ID", "bench"),
            ("AWS_SECRET_ACCESS_KEY", "bench"),
        ],
    )?;
    let backup = json!({
        "location": {
            "url": format!("file://{}", setup.dir("backups")?.display()),
            "endpoint": format!("http://{endpoint}"), "secretName": "s3",
        },
        "transferUrls": ["s3://exchange"],
    });
    cluster.change(&format!("  nodes: 3\n  backup: {backup}\n"))?;
    let servers: Vec<SocketAddr> = cluster.nodes()?.iter().map(|node| node.address).collect();
    let (server, items) = (servers[0], setup.backup_items);
    create_table(server, TABLE).await?;

    let ((), loading) = timed(put_all(&servers, setup.connections, items, item)).await?;
    let segments = (0..SCAN_SEGMENTS).map(|n| scan(servers[n % servers.len()], n));
    let (counts, scanning) = timed(try_join_all(segments)).await?;
    let items_found: u64 = counts.iter().sum();
    ensure!(items_found >= items, "the scan found {items_found} items");
    let (backup, backing_up) = timed(back_up(server)).await?;
    let (restored, restoring) = timed(restore(server, backup)).await?;
    let enable = json!({"TableName": TABLE, "PointInTimeRecoverySpecification": {"PointInTimeRecoveryEnabled": true}});
    call(server, "UpdateContinuousBackups", enable).await?;
    // The export also waits for the first scan of point-in-time recovery.
    let prefix = export(server).await?;
    let (imported, importing) = timed(import(server, prefix)).await?;
    ensure!(
        restored == items_found && imported == items_found,
        "{restored} restored, {imported} imported"
    );
    call(server, "DeleteTable", json!({"TableName": "imported"})).await?;

    report.heading("Backups of items of 1 KB on three nodes");
    compare_writes(setup, &cluster, report).await?;
    for (what, seconds) in [
        ("BatchWriteItem", loading),
        ("parallel Scan", scanning),
        ("backup with verification", backing_up),
        ("restore", restoring),
        ("import", importing),
    ] {
        let rate = items_found as f64 / seconds;
        report.note(&format!(
            "{what}: {seconds:.1} s, {rate:.0} items per second"
        ));
    }
    report_ratio(
        report,
        "backup: rate, relative to a parallel Scan",
        scanning / backing_up,
        BACKUP_RATIO_MIN,
    );
    report_ratio(
        report,
        "restore: rate, relative to BatchWriteItem",
        loading / restoring,
        LOAD_RATIO_MIN,
    );
    report_ratio(
        report,
        "import: rate, relative to BatchWriteItem",
        loading / importing,
        LOAD_RATIO_MIN,
    );
    Ok(())
}
