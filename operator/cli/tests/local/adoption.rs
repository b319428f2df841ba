//! Nodes outlive the operator. The next operator adopts them, but no unrelated processes.

use std::process::{Command, Stdio};

use kv_crd::condition::{self, ConditionType};
use kv_local::process::Process;
use rustix::process::Signal;

use crate::harness::{Cluster, eventually, send, stderr};

#[test]
fn adopts_the_nodes_of_a_killed_operator() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let pids = [1, 2, 3].map(|id| cluster.pid(id));
    cluster.kill_operator();
    assert!([1, 2, 3].into_iter().all(|id| cluster.is_alive(id)));
    send(pids[1], Signal::KILL);
    eventually("the node is gone", || (!cluster.is_alive(2)).then_some(()));
    let dry_run_status = cluster.dry_run_status();
    let degraded =
        condition::find(&dry_run_status.conditions, ConditionType::Degraded).expect("a condition");
    assert_eq!(
        degraded.message,
        "rides-2 is down, and no operator is running to restart it"
    );

    cluster.start();
    cluster.wait_for_line(&format!(
        "rides-1 is already running (pid {}); adopted it",
        pids[0]
    ));
    cluster.wait_for_line(&format!(
        "rides-3 is already running (pid {}); adopted it",
        pids[2]
    ));
    cluster.wait_for_line("rides-2 started");
    let up = || cluster.is_alive(2).then_some(());
    eventually("the dead node is back", up);
    cluster.wait_until_ready();
    assert_eq!((cluster.pid(1), cluster.pid(3)), (pids[0], pids[2]));
    assert_ne!(cluster.pid(2), pids[1]);
    // The exit of an adopted node is detected, although it is not the operator's child.
    send(pids[0], Signal::KILL);
    cluster.wait_for_line("rides-1 terminated: exit status unknown");
    cluster.wait_for_line("rides-1 started");
    cluster.wait_until_ready();
    cluster.stop();
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));
}

#[test]
fn ignores_a_reused_pid() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    let mut unrelated = Command::new("sleep")
        .arg("600")
        .stdout(Stdio::null())
        .spawn()
        .expect("spawned");
    let real = Process::of(unrelated.id()).expect("alive");
    // First a different start time, as after PID reuse. Then the right start time, but the wrong
    // command line.
    for process in [
        Process {
            start_ticks: real.start_ticks - 1,
            ..real.clone()
        },
        real,
    ] {
        process
            .write(&cluster.node_file(1, "pid"))
            .expect("written");
        cluster.start();
        cluster.wait_for_line("rides-1 started");
        cluster.wait_until_ready();
        assert_ne!(cluster.pid(1), unrelated.id());
        cluster.stop();
    }
    assert_eq!(
        unrelated.try_wait().expect("waited"),
        None,
        "the unrelated process keeps running"
    );
    unrelated
        .kill()
        .and_then(|()| unrelated.wait())
        .expect("killed");
}

#[test]
fn rejects_a_second_operator() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    let second = cluster.command().output().expect("ran");
    assert_eq!(second.status.code(), Some(75));
    let text = stderr(&second);
    assert!(
        text.contains(&format!(
            "in use by another kv-operator (pid {})",
            cluster.operator_pid()
        )),
        "{text}"
    );
    cluster.stop();
}
