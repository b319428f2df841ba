//! `status`, `stop`, `delete`, and the exit status of what can't work.

use std::fs;
use std::process::Stdio;
use std::time::Duration;

use kv_operator::crd::condition::{ConditionType, holds};
use kv_operator::crd::{KvCluster, NodeState};
use kv_operator::platform::local::dir::Dir;

use crate::harness::{Cluster, operator, stderr};

#[test]
fn status_stop_and_delete() {
    let mut cluster = Cluster::new(3);
    let dir = cluster.dir();
    assert_eq!(operator(&["status"], &dir).status.code(), Some(66));
    cluster.start();
    cluster.is_ready();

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

    let refused = operator(&["delete", "--yes"], &dir);
    assert_eq!(refused.status.code(), Some(75), "{}", stderr(&refused));
    let stopped = operator(&["stop"], &dir);
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert_eq!(
        cluster.ended().code(),
        Some(0),
        "the operator was told to stop"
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
    let unasked = operator(&["delete"], &dir);
    assert_eq!(unasked.status.code(), Some(64), "{}", stderr(&unasked));
    fs::write(dir.join("keep.txt"), "mine").expect("written");
    // Cut short, a delete is done again.
    fs::remove_dir_all(dir.join("nodes")).expect("removed");
    fs::remove_file(dir.join("cluster.json")).expect("removed");
    assert_eq!(operator(&["delete", "--yes"], &dir).status.code(), Some(0));
    let left = fs::read_dir(&dir).expect("others have files there");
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
    cluster.is_ready();
    cluster.kill_operator();
    let dry_run_status = cluster.dry_run_status();
    assert_eq!(
        dry_run_status.nodes_up, 3,
        "status looks for itself: {dry_run_status:#?}"
    );
    let refused = operator(&["delete", "--yes"], &dir);
    assert!(
        stderr(&refused).contains("rides-1, rides-2, rides-3 still runs"),
        "{}",
        stderr(&refused)
    );
    let stopped = operator(&["stop"], &dir);
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert_eq!(
        cluster.lines_of("stopped"),
        ["rides-3", "rides-2", "rides-1"]
    );
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));

    // Another command that works there is waited for, and not ended.
    let lock = Dir::open(&dir).and_then(|dir| dir.lock()).expect("free");
    let again = std::thread::spawn(move || operator(&["stop"], &dir));
    std::thread::park_timeout(Duration::from_millis(300));
    assert!(!again.is_finished());
    drop(lock);
    let stopped = again.join().expect("no panic");
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
}

#[test]
fn a_stop_needs_nobody_who_listens_and_no_room_for_the_status() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.is_ready();
    cluster.kill_operator();
    fs::create_dir(cluster.dir().join("status.json.new")).expect("created");
    let mut command = cluster.subcommand("stop");
    let mut stop = command.stderr(Stdio::piped()).spawn().expect("started");
    drop(stop.stderr.take());
    assert_eq!(stop.wait().expect("waited").code(), Some(0));
    assert!([1, 2, 3].into_iter().all(|id| !cluster.is_alive(id)));
    let stopped = operator(&["stop"], &cluster.dir());
    let said = stderr(&stopped);
    assert_eq!(stopped.status.code(), Some(0), "{said}");
    assert!(said.contains("the status can't say so"), "{said}");
}

#[test]
fn nodes_are_found_whatever_became_of_the_files_beside_them() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.is_ready();
    let processes = [1, 2, 3].map(|id| cluster.process(id).expect("a pid file"));
    cluster.kill_operator();
    fs::remove_file(cluster.node_file(1, "pid")).expect("removed");
    let damaged = ["cluster.json", "status.json", "nodes/rides-2/node.json"];
    for file in damaged {
        fs::write(cluster.dir().join(file), "{").expect("written");
    }
    let away = cluster.dir().with_file_name("away");
    fs::rename(cluster.dir(), &away).expect("moved");
    let refused = operator(&["delete", "--yes"], &away);
    let stopped = operator(&["stop"], &away);
    // Where they are ended if this fails.
    fs::rename(&away, cluster.dir()).expect("moved back");
    let said = stderr(&refused);
    assert_eq!(refused.status.code(), Some(75), "{said}");
    assert!(
        said.contains("rides-1, rides-2, rides-3 still runs"),
        "{said}"
    );
    assert_eq!(stopped.status.code(), Some(0), "{}", stderr(&stopped));
    assert!(!processes.iter().any(|process| process.is_alive()));
    let deleted = operator(&["delete", "--yes"], &cluster.dir());
    assert_eq!(deleted.status.code(), Some(0), "{}", stderr(&deleted));
}

#[test]
fn what_cannot_work_ends_with_a_sentence_and_its_status() {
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
    identity("{\"format\": 1, \"clusterId\": \"c\", \"name\": \"walks\", \"isFormed\": true}");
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
    assert!(code == Some(65) && text.contains("is damaged"), "{text}");

    fs::write(cluster.file(), b"\xff").expect("written");
    let (code, text) = run(&|_| {});
    assert!(code == Some(65) && text.contains("can't read"), "{text}");

    fs::remove_file(cluster.file()).expect("removed");
    let (code, text) = run(&|_| {});
    assert!(
        code == Some(66) && text.contains("does not exist"),
        "{text}"
    );
}
