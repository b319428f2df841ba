//! Creating, stopping and restarting a cluster.

use std::process::{Command, Stdio};

use kv_crd::NodeState;
use kv_crd::condition::ConditionType;
use kv_local::node_config;
use rustix::process::Signal;

use crate::harness::{Cluster, send};

#[test]
fn three_nodes_start_stop_in_order_and_restart() {
    let mut cluster = Cluster::new(3);
    cluster.start();
    cluster.wait_until_ready();
    cluster.wait_for_condition(ConditionType::Progressing, "False", "UpToDate");
    let status = cluster.status().expect("a status");
    assert_eq!(
        (status.nodes_up, status.replicas, status.cluster_version),
        (3, 3, Some(1))
    );
    assert_eq!(
        status
            .endpoints
            .iter()
            .filter(|end| end.name == "dynamodb")
            .count(),
        3
    );
    let zones: Vec<&str> = status.nodes.iter().map(|node| node.zone.as_str()).collect();
    assert_eq!(zones, ["a", "b", "c"]);
    for node in &status.nodes {
        assert_eq!(
            (node.state, node.leaders, node.partitions),
            (NodeState::Up, 1, 3)
        );
        assert_eq!(node.pid, Some(cluster.pid(node.id)));
        assert!((node.share - 1.0 / 3.0).abs() < 0.05, "{}", node.share);
    }
    for line in [
        "created certificates",
        "rides-1 started (pid ",
        "rides-3 joined",
        "ready in ",
        "aws dynamodb put-item",
    ] {
        cluster.wait_for_line(line);
    }
    assert_eq!(cluster.lines_of("bootstraps").len(), 1);
    let config = |id| {
        node_config::read(&cluster.node_file(id, "node.json"))
            .expect("read")
            .expect("exists")
    };
    let before = [1, 2, 3].map(config);
    let cluster_id = status.cluster_id.clone();

    cluster.stop();
    assert_eq!(
        cluster.lines_of("stopped"),
        ["rides-3", "rides-2", "rides-1"]
    );
    cluster.wait_for_condition(ConditionType::Ready, "False", "Stopped");
    let down = cluster.status().expect("a status");
    assert!(
        down.nodes
            .iter()
            .all(|node| node.state == NodeState::Down && node.pid.is_none())
    );

    cluster.start();
    cluster.wait_until_ready();
    let config = |id| {
        node_config::read(&cluster.node_file(id, "node.json"))
            .expect("read")
            .expect("exists")
    };
    assert_eq!([1, 2, 3].map(config), before, "ports are kept");
    assert_eq!(cluster.status().expect("a status").cluster_id, cluster_id);
    assert_eq!(
        cluster.lines_of("bootstraps").len(),
        1,
        "the cluster is bootstrapped once"
    );
    cluster.stop();
}

#[test]
fn second_ctrl_c_exits_and_lists_running_nodes() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    cluster.stop();
    std::fs::write(cluster.node_file(1, "ignore-term"), "").expect("written");
    cluster.start();
    cluster.wait_until_ready();
    cluster.signal_operator(Signal::INT);
    cluster.wait_for_line("rides-1: stopping");
    cluster.signal_operator(Signal::INT);
    assert_eq!(cluster.wait_for_exit().code(), Some(130));
    cluster.wait_for_line("shutdown interrupted: rides-1 may still be running");
    assert!(cluster.is_alive(1));
}

#[test]
fn other_signals_do_not_interrupt_the_shutdown() {
    let mut cluster = Cluster::new(1);
    cluster.start();
    cluster.wait_until_ready();
    // Pause the node, so that it cannot exit before SIGCONT.
    let node = cluster.pid(1);
    send(node, Signal::STOP);
    cluster.signal_operator(Signal::INT);
    cluster.wait_for_line("rides-1: stopping");
    for signal in [Signal::TERM, Signal::HUP] {
        cluster.signal_operator(signal);
    }
    send(node, Signal::CONT);
    assert_eq!(
        cluster.wait_for_exit().code(),
        Some(0),
        "{:?}",
        cluster.output()
    );
    assert!(!cluster.is_alive(1));
}

#[test]
fn ignores_sighup_under_nohup() {
    let mut cluster = Cluster::new(1);
    let plain = cluster.command();
    let mut command = Command::new("nohup");
    command.arg(plain.get_program()).args(plain.get_args());
    command.stdin(Stdio::null()).stdout(Stdio::null());
    cluster.start_with(command);
    cluster.wait_until_ready();
    cluster.signal_operator(Signal::HUP);
    send(cluster.pid(1), Signal::KILL);
    cluster.wait_for_line("rides-1 terminated: signal: 9 (SIGKILL)");
    cluster.wait_until_ready();
    cluster.stop();
}

#[test]
fn starts_clusters_of_one_and_five_nodes() {
    for nodes in [1, 5] {
        let mut cluster = Cluster::new(nodes);
        cluster.start();
        cluster.wait_until_ready();
        assert_eq!(cluster.status().expect("a status").nodes.len(), nodes);
        cluster.stop();
    }
}
