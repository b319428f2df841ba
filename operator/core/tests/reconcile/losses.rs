//! Tests of how lost nodes, Kubernetes nodes and whole clusters are reported and replaced.

use super::*;

/// A terminating pod on a lost Kubernetes node never reports whether its process has exited.
#[test]
fn reports_an_unreachable_node_until_it_returns() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    let set = |run: &Run, phase| {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&NodeId(2));
        node.expect("present").phase = phase;
    };
    set(&run, Phase::Terminating);
    let status = run.reconcile_times(2);
    assert_eq!(degraded(&status).0, "AsExpected", "a graceful stop");
    set(&run, Phase::Running);
    run.reconcile();
    run.shared.get().silent = Some(NodeId(2));
    for (phase, expected) in [
        (Phase::Running, "although its process is running"),
        (Phase::Terminating, "although its process is running"),
        (Phase::Unknown, "the state of its process is unknown"),
        (Phase::Terminating, "the state of its process is unknown"),
    ] {
        set(&run, phase);
        let status = run.reconcile_times(2);
        let (reason, message) = degraded(&status);
        assert_eq!(reason, "NodesUnresponsive", "{phase:?}");
        assert!(message.starts_with("rides-2 does not respond"), "{message}");
        assert!(message.contains(expected), "{message}");
    }
    set(&run, Phase::Running);
    run.shared.get().silent = None;
    assert_eq!(degraded(&run.reconcile_times(3)).0, "AsExpected");
}

#[test]
fn a_node_marked_as_failed_is_reported_as_lost() {
    let mut run = Run::new(spec(4));
    run.reconcile_times(15);
    let mut world = run.shared.get();
    let node = world.inventory.nodes.get_mut(&NodeId(4)).expect("present");
    (node.phase, node.disk) = (Phase::Absent, Disk::Unknown);
    node.not_running_reason = Some(NotRunningReason {
        reason: Reason::NodesDown,
        message: "keeps exiting".into(),
    });
    drop(world);
    assert_eq!(degraded(&run.reconcile()).0, "NodesDown");
    run.shared.get().now_ms += 600_000;
    let is_lost = |run: &Run| run.shared.get().model.nodes[&4].lost;
    while !is_lost(&run) {
        run.reconcile();
    }
    let status = run.reconcile();
    let (reason, message) = degraded(&status);
    assert_eq!(reason, "NodesLost");
    assert!(message.contains("keep its volume until"), "{message}");
}

#[test]
fn is_not_ready_while_failed_nodes_cost_a_quorum() {
    let mut run = Run::new(spec(5));
    run.reconcile_times(20);
    let gone = [4, 5].map(NodeId);
    for id in gone {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&id).expect("present");
        (node.phase, node.disk) = (Phase::Absent, Disk::Unknown);
    }
    run.reconcile_times(2);
    run.shared.get().now_ms += 600_000;
    let status = run.reconcile_times(30);
    assert_eq!(degraded(&status).0, "QuorumLost");
    let ready = find(&status.conditions, ConditionType::Ready).expect("present");
    assert_eq!(
        (ready.status.as_str(), ready.reason.as_str()),
        ("False", "Leaderless")
    );
    assert!(ready.message.contains("rides-4"), "{}", ready.message);
    for id in gone {
        let mut world = run.shared.get();
        world.inventory.nodes.get_mut(&id).expect("kept").disk = Disk::Used;
    }
    let status = run.reconcile_times(40);
    assert!(holds(&status.conditions, ConditionType::Ready));
}

#[test]
fn replaces_an_overdue_node_in_its_zone() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    // A node with an empty disk is not started again.
    let mut world = run.shared.get();
    let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("present");
    (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    drop(world);
    let status = run.reconcile_times(10);
    assert_eq!(status.nodes_up, 2, "not before the repair delay");
    run.shared.get().now_ms += 600_000;
    let status = run.reconcile_times(40);
    run.check_converged(&status).expect("replaced");
    let world = run.shared.get();
    assert_eq!(world.model.nodes[&4].zone, "b");
    assert_eq!(world.model.nodes[&2].state, MemberState::Removed);
}

#[test]
fn a_node_whose_disk_is_retired_is_replaced_at_once() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    let mut world = run.shared.get();
    let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("present");
    (node.phase, node.is_retired) = (Phase::Absent, true);
    drop(world);
    // Each reconcile takes one second, so this is long before `spec.repair.after`.
    let status = run.reconcile_times(40);
    run.check_converged(&status).expect("replaced");
    let world = run.shared.get();
    assert_eq!(world.model.nodes[&4].zone, "b");
    assert_eq!(world.model.nodes[&2].state, MemberState::Removed);
}

#[test]
fn messages_name_the_next_step_for_both_platforms() {
    let mut run = Run::new(spec(3));
    let id = run.reconcile_times(10).cluster_id.expect("an id");
    let told = |status: &KvClusterStatus, type_| {
        let found = find(&status.conditions, type_).expect("present");
        found.message.clone()
    };
    let identity = run.shared.get().inventory.identity.take();
    let missing = told(&run.reconcile_times(2), ConditionType::Degraded);
    for what in ["the Secret rides-identity", "the file cluster.json"] {
        assert!(missing.contains(what), "{missing}");
    }
    run.shared.get().inventory.identity = identity;
    for node in run.shared.get().inventory.nodes.values_mut() {
        (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    }
    let lost = told(&run.reconcile_times(5), ConditionType::DataLost);
    let command = format!("`kubectl ringkv reinitialize --confirm-data-loss {id}`");
    for what in [&command, "`kv-operator local reinitialize`"] {
        assert!(lost.contains(what), "{lost}");
    }
}

#[test]
fn reinitializes_a_lost_cluster_on_request() {
    let mut run = Run::new(spec(3));
    let old = run.reconcile_times(10).cluster_id.expect("an id");
    for node in run.shared.get().inventory.nodes.values_mut() {
        (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    }
    let status = run.reconcile_times(5);
    assert!(holds(&status.conditions, ConditionType::DataLost));
    run.operations.reinitialize = Some("another".into());
    assert!(holds(
        &run.reconcile_times(5).conditions,
        ConditionType::DataLost
    ));
    run.operations.reinitialize = Some(old.clone());
    let status = run.reconcile_times(20);
    run.check_converged(&status).expect("reinitialized");
    assert_ne!(status.cluster_id, Some(old));
}

/// Reconciles with a change to the metadata that the model cannot produce.
fn reconcile_with(run: &mut Run, change: impl Fn(&mut GetClusterResponse)) -> KvClusterStatus {
    let mut world = run.shared.get();
    world.past.iter_mut().for_each(change);
    world.lag = LAG_MAX;
    drop(world);
    run.reconcile()
}

#[test]
fn the_advice_for_lost_partitions_warns_before_it_is_cut_off() {
    let mut run = Run::new(spec(5));
    run.reconcile_times(20);
    for id in [4, 5].map(NodeId) {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&id).expect("present");
        (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    }
    let status = reconcile_with(&mut run, |known| {
        for node in &mut known.nodes {
            node.blocks_quorum = node.id >= 4;
        }
        known.unavailable = vec![format!("table {}", "t".repeat(255)); 7];
    });
    let lost = find(&status.conditions, ConditionType::DataLost).expect("present");
    let steps = [
        "stop all writes",
        "`kubectl ringkv salvage`",
        "`discard-lost",
        "deletes each affected table in full",
        "Lost nodes: rides-4, rides-5. Affected: table t",
    ];
    let positions = steps.map(|step| lost.message.find(step));
    assert!(
        positions[0].is_some() && positions.is_sorted(),
        "{}",
        lost.message
    );
}

#[test]
fn names_a_node_with_only_copies_once_its_replacement_is_overdue() {
    for is_overdue in [false, true] {
        let mut run = Run::new(spec(3));
        run.reconcile_times(10);
        let status = reconcile_with(&mut run, |known| {
            for node in known.nodes.iter_mut().filter(|node| node.id == 2) {
                (node.down_since_ms, node.overdue) = (1, is_overdue);
                node.only_copies_table = "carts".into();
            }
        });
        let (_, message) = degraded(&status);
        let advice = "`replace --confirm-data-loss`";
        assert_eq!(message.contains(advice), is_overdue, "{message}");
    }
}
