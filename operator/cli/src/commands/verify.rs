//! `verify`: runs a scrub at once, and prints what it has found.

use std::io::Write as _;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};
use kv_operator_core::plural::plural;
use kv_proto::admin::{GetScrubRequest, GetScrubResponse, StartScrubRequest};
use tokio::time::sleep;

use super::{Error, ObservedCluster};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Without a terminal, the progress is printed at this interval.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);
/// The command gives up after the metadata leader has not responded for this long.
const UNREACHABLE_MAX: Duration = Duration::from_secs(60);

/// Starts a scrub and waits for it. Returns the message to print if all data is consistent.
///
/// # Errors
/// Fails if the scrub cannot run, has found damage, or could not compare every replica.
pub async fn verify(
    cluster: &mut ObservedCluster,
    request: StartScrubRequest,
) -> Result<String, Error> {
    let (addresses, checks_indexes) = (cluster.addresses()?, request.indexes);
    let started = cluster.clients.start_scrub(&addresses, request).await;
    let started = started.map_err(|error| Error::request("start a scrub", &error))?;
    let scrub = started.scrub.unwrap_or_default();
    print_line(&format!(
        "started scrub {}; it continues if you stop this command",
        scrub.pass
    ));
    let bar = ProgressBar::new(100);
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos}% done, {eta} left {msg}") {
        bar.set_style(style);
    }
    let result = follow(cluster, addresses, scrub, &bar).await;
    bar.finish_and_clear();
    conclude(&result?, checks_indexes).map_err(|cause| Error::WorkFailed {
        subject: format!("scrub {}", scrub.pass),
        cause,
    })
}

fn print_line(line: &str) {
    // A closed standard error must not stop the command.
    let _ = writeln!(std::io::stderr(), "{line}");
}

async fn follow(
    cluster: &mut ObservedCluster,
    mut addresses: Vec<String>,
    scrub: GetScrubRequest,
    bar: &ProgressBar,
) -> Result<GetScrubResponse, Error> {
    let (mut printed, mut reached) = (Instant::now(), Instant::now());
    loop {
        sleep(POLL_INTERVAL).await;
        match cluster.clients.scrub(&addresses, scrub).await {
            Ok(status) if status.done => return Ok(status),
            Ok(status) => {
                reached = Instant::now();
                bar.set_position(status.percent_done.into());
                bar.set_message(status.index_error);
            }
            Err(error) if error.is_rejection() || reached.elapsed() > UNREACHABLE_MAX => {
                let action = format!("follow scrub {}", scrub.pass);
                return Err(Error::request(&action, &error));
            }
            // A call tries only the first few nodes, and the metadata leader may be another.
            Err(_) => addresses.rotate_left(1),
        }
        if bar.is_hidden() && printed.elapsed() >= PRINT_INTERVAL {
            let line = format!("{}% done {}", bar.position(), bar.message());
            print_line(line.trim_end());
            printed = Instant::now();
        }
    }
}

/// Returns the summary of a finished scrub, or its problems.
fn conclude(status: &GetScrubResponse, checks_indexes: bool) -> Result<String, String> {
    let mut problems = status.findings.clone();
    if status.unverified > 0 {
        problems.push(format!(
            "{} a replica that is down or could not be read",
            plural(status.unverified, "partition has", "partitions have")
        ));
    }
    if !status.index_error.is_empty() {
        problems.push(format!(
            "the indexes were not compared: {}",
            status.index_error
        ));
    }
    if !problems.is_empty() {
        return Err(format!(
            "{}; see docs/operations/disaster-recovery.md",
            problems.join("; ")
        ));
    }
    let partitions = plural(status.partitions, "partition", "partitions");
    let indexes = match (checks_indexes, status.indexes) {
        (false, _) => String::new(),
        (true, 0) => ", and there is no active index to compare".to_owned(),
        (true, count) => format!(
            ", and {}",
            plural(
                count,
                "index matches its table",
                "indexes match their tables"
            )
        ),
    };
    Ok(format!("all replicas of {partitions} are intact{indexes}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_that_was_not_compared_fails_the_command() {
        let mut status = GetScrubResponse {
            partitions: 4,
            indexes: 1,
            ..GetScrubResponse::default()
        };
        let summary = "all replicas of 4 partitions are intact, and 1 index matches its table";
        assert_eq!(conclude(&status, true).as_deref(), Ok(summary));
        status.unverified = 1;
        let problem = conclude(&status, true).unwrap_err();
        assert!(problem.starts_with("1 partition has a replica that is down"));
    }
}
