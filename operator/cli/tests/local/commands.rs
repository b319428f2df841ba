//! `status`, `stop` and `delete`, and the exit statuses of fatal errors.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use kv_crd::condition::{ConditionType, holds};
use kv_crd::{KvCluster, NodeState};
use kv_local::dir::Dir;

use crate::harness::{Cluster, operator, stderr};

#[test]
fn status_stop_and_delete() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.dir();
    assert_eq!(operator(&["status"], &dir).status.code(), Some(66));
    cluster.start();
    cluster.wait_until_ready();

    let json = operator(&["status", "-o", "json"], &dir);
    let yaml = operator(&["status", "-o", "yaml"], &dir);
    let objects: [KvCluster; 2] = [
        serde_json::from_slice(&json.stdout).expect("JSON"),
        serde_yaml::from_slice(&yaml.stdout).expect("YAML"),
    ];
    for object in objects {
        let status = object.status.expect("a status");
        let is_ready = holds(&status.conditions, ConditionType::Ready);
        assert!(
            is_ready && status.nodes_up == 3,
            "{status:#?} {} {}",
            stderr(&json),
            stderr(&yaml)
        );
    }
    let table = String::from_utf8(operator(&["status"], &dir).stdout).expect("UTF-8");
    assert!(
        table.contains("NAME")
            && table.contains("rides-3  c     Up ")
            && table.contains("Ready True (Serving)"),
        "{table}"
    );

    let rejected = operator(&["delete", "--yes"], &dir);
    assert_eq!(rejected.status.code(), Some(75), "{}", stderr(&rejected));
    let stopped = operator(&["stop"], &dir);
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert_eq!(
        cluster.wait_for_exit().code(),
        Some(0),
        "`stop` signalled the operator"
    );

    let down: KvCluster =
        serde_json::from_slice(&operator(&["status", "-o", "json"], &dir).stdout).expect("JSON");
    assert!(
        down.status
            .expect("a status")
            .nodes
            .iter()
            .all(|node| node.state == NodeState::Down)
    );
    let unconfirmed = operator(&["delete"], &dir);
    assert_eq!(
        unconfirmed.status.code(),
        Some(64),
        "{}",
        stderr(&unconfirmed)
    );
    fs::write(dir.join("keep.txt"), "mine").expect("written");
    // Simulate an interrupted deletion, which can be repeated.
    fs::remove_dir_all(dir.join("nodes")).expect("removed");
    fs::remove_file(dir.join("cluster.json")).expect("removed");
    assert_eq!(operator(&["delete", "--yes"], &dir).status.code(), Some(0));
    let left = fs::read_dir(&dir).expect("unrelated files remain");
    let mut left: Vec<_> = { left.flatten() }
        .map(|entry| entry.file_name().into_string().expect("UTF-8"))
        .collect();
    left.sort();
    let of_fake_nodes = ["bootstraps", "fake-cluster.json", "fake-lock"];
    assert_eq!(
        left,
        [&of_fake_nodes[..], &["keep.txt", "stopped"]].concat()
    );
    assert_eq!(operator(&["delete", "--yes"], &dir).status.code(), Some(66));
}

#[test]
fn stop_and_delete_without_an_operator() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.dir();
    cluster.start();
    cluster.wait_until_ready();
    cluster.kill_operator();
    let dry_run_status = cluster.dry_run_status();
    assert_eq!(
        dry_run_status.nodes_up, 3,
        "`status` observes the nodes directly: {dry_run_status:#?}"
    );
    let rejected = operator(&["delete", "--yes"], &dir);
    assert!(
        stderr(&rejected).contains("still running: rides-1, rides-2, rides-3;"),
        "{}",
        stderr(&rejected)
    );
    let stopped = operator(&["stop"], &dir);
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert_eq!(
        cluster.lines_of("stopped"),
        ["rides-3", "rides-2", "rides-1"]
    );
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));

    // `stop` waits for another command that holds the lock, and does not signal it.
    let lock = Dir::open(&dir).and_then(|dir| dir.lock()).expect("free");
    let again = std::thread::spawn(move || operator(&["stop"], &dir));
    std::thread::park_timeout(Duration::from_millis(300));
    assert!(!again.is_finished());
    drop(lock);
    let stopped = again.join().expect("no panic");
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
}

#[test]
fn stop_tolerates_closed_stderr_and_an_unwritable_status() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    cluster.kill_operator();
    fs::create_dir(cluster.dir().join("status.json.new")).expect("created");
    let mut command = cluster.subcommand("stop");
    let mut stop = command.stderr(Stdio::piped()).spawn().expect("started");
    drop(stop.stderr.take());
    assert_eq!(stop.wait().expect("waited").code(), Some(0));
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));
    let stopped = operator(&["stop"], &cluster.dir());
    let text = stderr(&stopped);
    assert_eq!(stopped.status.code(), Some(0), "{text}");
    assert!(text.contains("the status could not be updated"), "{text}");
}

#[test]
fn stop_finds_nodes_despite_corrupt_or_moved_files() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    let processes = [1, 2, 3].map(|id| cluster.process(id).expect("a pid file"));
    cluster.kill_operator();
    fs::remove_file(cluster.node_file(1, "pid")).expect("removed");
    let corrupt = ["cluster.json", "status.json", "nodes/rides-2/node.json"];
    for file in corrupt {
        fs::write(cluster.dir().join(file), "{").expect("written");
    }
    let away = cluster.dir().with_file_name("away");
    fs::rename(cluster.dir(), &away).expect("moved");
    let rejected = operator(&["delete", "--yes"], &away);
    let stopped = operator(&["stop"], &away);
    // Move the directory back, so that the harness can kill the nodes if an assertion fails.
    fs::rename(&away, cluster.dir()).expect("moved back");
    let text = stderr(&rejected);
    assert_eq!(rejected.status.code(), Some(75), "{text}");
    assert!(
        text.contains("still running: rides-1, rides-2, rides-3;"),
        "{text}"
    );
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert!(!processes.iter().any(|process| process.is_alive()));
    let deleted = operator(&["delete", "--yes"], &cluster.dir());
    assert_eq!(deleted.status.code(), Some(0), "{}", stderr(&deleted));
}

#[test]
fn fatal_errors_print_one_line_and_set_the_exit_status() {
    let cluster = Cluster::new(3);
    let run = |change: &dyn Fn(&mut std::process::Command)| {
        let mut command = cluster.command();
        change(&mut command);
        let output = command.output().expect("ran");
        let text = stderr(&output);
        assert!(
            text.starts_with("kv-operator: ") && text.lines().count() == 1,
            "{text}"
        );
        (output.status.code(), text)
    };
    fs::write(cluster.dir(), "a file").expect("written");
    let (code, text) = run(&|_| {});
    assert!(
        code == Some(74) && text.contains("choose a --dir that is a directory"),
        "{code:?} {text}"
    );
    fs::remove_file(cluster.dir()).expect("removed");

    fs::create_dir(cluster.dir()).expect("created");
    let identity =
        |text: &str| fs::write(cluster.dir().join("cluster.json"), text).expect("written");
    identity(r#"{"format":1,"clusterId":"c","name":"walks","isFormed":true,"initialMembers":[1]}"#);
    let (code, text) = run(&|_| {});
    assert!(
        code == Some(78) && text.contains("holds cluster \"walks\", not \"rides\""),
        "{text}"
    );
    identity("{\"format\": 99}");
    let (code, text) = run(&|_| {});
    assert!(code == Some(78) && text.contains("has format 99"), "{text}");
    identity("{\"format\": ");
    let (code, text) = run(&|_| {});
    assert!(code == Some(65) && text.contains("is corrupt"), "{text}");

    fs::write(cluster.file(), b"\xff").expect("written");
    let (code, text) = run(&|_| {});
    assert!(code == Some(65) && text.contains("cannot read"), "{text}");

    fs::remove_file(cluster.file()).expect("removed");
    let (code, text) = run(&|_| {});
    assert!(
        code == Some(66) && text.contains("does not exist"),
        "{text}"
    );
}
