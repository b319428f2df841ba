//! Crashing nodes, ports that are in use, and lost disks.

use std::fs;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use kv_crd::condition::{self, ConditionType};
use kv_local::dir::Dir;
use kv_local::node_config;
use kv_operator::local::shutdown::{self, Progress};
use rustix::process::Signal;

use crate::harness::{Cluster, eventually, send};

#[test]
fn restarts_a_crashed_node_with_backoff_and_reports_its_last_log_line() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    fs::write(
        cluster.node_file(2, "fail"),
        "76 kv-node: the disk belongs to another cluster",
    )
    .expect("written");
    send(cluster.pid(2), Signal::KILL);
    cluster.wait_for_line("rides-2 terminated: signal: 9 (SIGKILL)");
    let line = cluster.wait_for_line("exit status: 76");
    assert!(
        line.contains("last log line: kv-node: the disk belongs to another cluster; restarting in"),
        "{line}"
    );
    for wait in [
        "restarting in 100 ms",
        "restarting in 200 ms",
        "restarting in 400 ms",
    ] {
        cluster.wait_for_line(wait);
    }
    let message = cluster.wait_for_condition(ConditionType::Degraded, "True", "NodesDown");
    assert!(
        message.contains("rides-2 terminated: exit status: 76"),
        "{message}"
    );
    cluster.wait_for_condition(ConditionType::Ready, "True", "QuorumAvailable");
    let dry_run_status = cluster.dry_run_status();
    let degraded =
        condition::find(&dry_run_status.conditions, ConditionType::Degraded).expect("a condition");
    assert!(
        degraded.status == "True"
            && degraded
                .message
                .contains("rides-2 terminated: exit status: 76"),
        "{degraded:?}"
    );
    cluster.wait_for_condition(ConditionType::Progressing, "False", "UpToDate");
    fs::remove_file(cluster.node_file(2, "fail")).expect("removed");
    cluster.wait_until_ready();
    cluster.wait_for_condition(ConditionType::Degraded, "False", "AsExpected");
    cluster.stop();
}

#[test]
fn caps_the_backoff_when_two_nodes_keep_crashing() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    // Without the cap, the sixth consecutive crash would cause a delay of 3.2 s.
    for _ in 0..6 {
        // A start counts as successful after one second.
        let mut seen = ([None; 2], Instant::now());
        eventually("both have run for more than a second", || {
            let is_alive = cluster.is_alive(2) && cluster.is_alive(3);
            let pids = [2, 3].map(|id| cluster.process(id).map(|process| process.pid));
            if !is_alive || pids != seen.0 {
                seen = (pids, Instant::now());
            }
            (seen.1.elapsed() > Duration::from_millis(1200)).then_some(())
        });
        for id in [2, 3] {
            send(cluster.pid(id), Signal::KILL);
        }
    }
    cluster.wait_for_line("restarting in 2 s");
    cluster.wait_until_ready();
    cluster.stop();
}

#[test]
fn does_not_cap_the_backoff_for_startup_failures() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    for id in [2, 3] {
        fs::write(cluster.node_file(id, "fail"), "70 kv-node: broken").expect("written");
        send(cluster.pid(id), Signal::KILL);
    }
    cluster.wait_for_line("restarting in 3.2 s");
    for id in [2, 3] {
        fs::remove_file(cluster.node_file(id, "fail")).expect("removed");
    }
    cluster.wait_until_ready();
    cluster.stop();
}

#[test]
fn reports_a_hung_node_without_restarting_it() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let pid = cluster.pid(2);
    send(pid, Signal::STOP);
    let message = cluster.wait_for_condition(ConditionType::Degraded, "True", "NodesUnresponsive");
    assert_eq!(
        message,
        "rides-2 does not respond, although its process is running; check its log, or run the `restart` command"
    );
    send(pid, Signal::CONT);
    cluster.wait_until_ready();
    assert_eq!(cluster.pid(2), pid, "the node was not restarted");
    cluster.stop();
}

#[test]
fn reports_and_waits_for_a_port_in_use() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    let config = node_config::read(&cluster.node_file(1, "node.json"))
        .expect("read")
        .expect("exists");
    let listener = TcpListener::bind(&config.listen.dynamo).expect("free again");
    let port = listener.local_addr().expect("address").port();
    cluster.start();
    let message = cluster.wait_for_condition(ConditionType::Degraded, "True", "CannotStart");
    assert!(
        message.starts_with(&format!(
            "port {port} of rides-1 is in use by another program"
        )),
        "{message}"
    );
    drop(listener);
    cluster.wait_until_ready();
    cluster.stop();
}

#[test]
fn when_every_disk_is_empty_nothing_is_started() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    for id in [1, 2, 3] {
        fs::rename(cluster.node_file(id, "data"), cluster.node_file(id, "away")).expect("renamed");
    }
    cluster.start();
    let message = cluster.wait_for_condition(ConditionType::DataLost, "True", "AllVolumesEmpty");
    assert!(
        message.contains(
            &cluster
                .status()
                .and_then(|status| status.cluster_id)
                .expect("an id")
        ),
        "{message}"
    );
    cluster.wait_for_condition(ConditionType::Ready, "False", "Blocked");
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));
    for id in [1, 2, 3] {
        // Restore the disks while the operator is running.
        fs::rename(cluster.node_file(id, "away"), cluster.node_file(id, "data")).expect("renamed");
    }
    cluster.wait_until_ready();
    cluster.wait_for_condition(ConditionType::DataLost, "False", "DataPresent");
    cluster.stop();
}

#[test]
fn one_empty_disk_keeps_its_node_from_starting() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    fs::remove_dir_all(cluster.node_file(2, "data")).expect("removed");
    cluster.start();
    let message = cluster.wait_for_condition(ConditionType::Degraded, "True", "IdentityLost");
    assert!(
        message.starts_with("the disk of rides-2 is empty"),
        "{message}"
    );
    assert!(!cluster.is_alive(2));
    cluster.stop();
}

#[tokio::test]
async fn kills_a_node_that_does_not_stop() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    fs::write(cluster.node_file(1, "ignore-term"), "").expect("written");
    cluster.start();
    cluster.wait_until_ready();
    cluster.kill_operator();
    let dir = Dir::open(&cluster.dir()).expect("opened");
    let mut events = Vec::new();
    let grace = Duration::from_millis(100);
    shutdown::stop_all(&dir, grace, |progress| events.push(progress))
        .await
        .expect("stopped");
    let name = || "rides-1".to_owned();
    assert_eq!(
        events,
        [
            Progress::Stopping(name()),
            Progress::Killed(name()),
            Progress::Stopped(name())
        ]
    );
    assert!(!cluster.is_alive(1));
}

#[test]
fn ignores_unrelated_files_and_recreates_deleted_certificates() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    let nodes = cluster.dir().join("nodes");
    fs::write(nodes.join("notes-1"), "mine").expect("written");
    for name in ["lost+found", "rides-7"] {
        fs::create_dir(nodes.join(name)).expect("created");
    }
    let copy = nodes.join("rides-7/node.json");
    fs::copy(cluster.node_file(1, "node.json"), copy).expect("copied");
    fs::remove_dir_all(cluster.dir().join("tls")).expect("removed");
    cluster.start();
    cluster.wait_until_ready();
    assert_eq!(cluster.status().expect("a status").nodes.len(), 1);
    cluster.stop();
    assert!(nodes.join("notes-1").exists());
}

#[test]
fn stops_a_node_whose_directory_was_deleted() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let process = cluster.process(2).expect("a pid file");
    fs::remove_dir_all(cluster.node_file(2, "")).expect("removed");
    cluster.stop();
    eventually("the node exits", || (!process.is_alive()).then_some(()));
}
