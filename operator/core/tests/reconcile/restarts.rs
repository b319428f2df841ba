//! Tests of rolling restarts and maintenance windows.

use super::*;

#[test]
fn restarts_one_node_at_a_time() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(KvClusterSpec {
        restarted_at: Some("now".into()),
        ..spec(3)
    });
    for _ in 0..20 {
        run.reconcile();
        let down = run
            .shared
            .get()
            .inventory
            .nodes
            .values()
            .filter(|node| node.phase == Phase::Absent)
            .count();
        assert!(down <= 1, "{down} are down at a time");
    }
    let incarnations: Vec<u64> = run
        .shared
        .get()
        .model
        .nodes
        .values()
        .map(|peer| peer.incarnation)
        .collect();
    assert_eq!(incarnations, [2, 2, 2]);
    assert!(run.shared.get().model.restart_locks.is_empty());
}

#[test]
fn waits_for_the_previous_node_to_catch_up() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    // The node reports that it is ready as soon as it runs, but it has not caught up.
    run.shared.get().model.behind.insert(1);
    run.apply(KvClusterSpec {
        restarted_at: Some("now".into()),
        ..spec(3)
    });
    let status = run.reconcile_times(20);
    assert_eq!(run.incarnations(), [2, 1, 1]);
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "Waiting");
    assert!(
        message.contains("another node holds the restart lock"),
        "{message}"
    );
    run.shared.get().model.behind.clear();
    let status = run.reconcile_times(20);
    run.check_converged(&status).expect("rolled");
    assert_eq!(run.incarnations(), [2, 2, 2]);
}

/// Returns a cluster of twelve nodes in three zones, of which three may restart together.
fn twelve_nodes() -> Run {
    let mut run = Run::new(KvClusterSpec {
        disruption: Some(concurrent_restarts(3)),
        ..spec(12)
    });
    run.reconcile_times(10);
    run
}

fn restart_all(run: &mut Run) {
    run.apply(KvClusterSpec {
        restarted_at: Some("now".into()),
        ..run.object.spec.clone()
    });
}

fn holders(run: &Run) -> Vec<u64> {
    let world = run.shared.get();
    world.model.restart_locks.keys().copied().collect()
}

/// Returns a cluster in which node 1 has proven the new revision, and node 2 has just stopped.
fn stopping_the_second_node() -> Run {
    let mut run = twelve_nodes();
    restart_all(&mut run);
    let has_stopped = (0..10).any(|_| {
        run.reconcile();
        holders(&run) == [2]
    });
    assert!(has_stopped);
    run
}

#[test]
fn restarts_nodes_of_one_zone_together() {
    let mut run = stopping_the_second_node();
    run.shared.get().model.behind.extend([2, 5, 8]);
    let status = run.reconcile();
    let message = "restarting up to 3 nodes of one zone at a time";
    assert_eq!(progressing(&status), ("Restarting", message));
    for _ in 0..5 {
        let status = run.reconcile();
        assert_eq!(holders(&run), [2, 5, 8]);
        assert!(holds(&status.conditions, ConditionType::Ready));
        assert!(!holds(&status.conditions, ConditionType::Degraded));
    }
    run.shared.get().model.behind.clear();
    run.reconcile_times(30);
    assert_eq!(run.incarnations(), [2; 12]);
}

#[test]
fn the_first_node_restarts_alone_until_it_has_caught_up() {
    let mut run = twelve_nodes();
    run.shared.get().model.behind.insert(1);
    restart_all(&mut run);
    run.reconcile_times(20);
    assert_eq!(run.incarnations()[0], 2);
    assert_eq!(run.incarnations()[1..], [1; 11]);
}

#[test]
fn no_node_joins_a_restart_while_another_is_not_responding() {
    let mut run = stopping_the_second_node();
    run.shared.get().silent = Some(NodeId(12));
    run.reconcile_times(10);
    assert_eq!(run.incarnations()[2..], [1; 10]);
}

/// The restart may lower the other nodes' resource requests, and so make room for the new node.
#[test]
fn an_unschedulable_new_node_does_not_block_restarts() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(KvClusterSpec {
        restarted_at: Some("now".into()),
        ..spec(4)
    });
    for _ in 0..30 {
        run.reconcile();
        let mut world = run.shared.get();
        if let Some(node) = world.inventory.nodes.get_mut(&NodeId(4)) {
            (node.phase, node.disk) = (Phase::Absent, Disk::Unknown);
            world.inventory.unstartable.insert(NodeId(4));
        }
    }
    assert_eq!(run.incarnations(), [2, 2, 2, 0]);
}

#[test]
fn a_newer_spec_supersedes_an_unfinished_restart() {
    let restarted = |at: &str| KvClusterSpec {
        restarted_at: Some(at.into()),
        ..spec(3)
    };
    for reconcile_times in 0..12 {
        let mut run = Run::new(spec(3));
        run.reconcile_times(10);
        run.apply(restarted("1"));
        (0..reconcile_times).for_each(|_| drop(run.reconcile()));
        let rolled: Vec<u64> = run.incarnations();
        run.apply(restarted("2"));
        let status = run.reconcile_times(40);
        run.check_converged(&status).expect("rolled");
        let ends = run.incarnations();
        // A node that had not begun to restart for the first spec restarts only once, for the
        // second.
        let late = rolled.iter().filter(|&&incarnation| incarnation == 1);
        let once = ends.iter().filter(|&&incarnation| incarnation == 2);
        assert!(
            once.count() + 1 >= late.count(),
            "{reconcile_times}: {rolled:?} {ends:?}"
        );
        assert!(
            ends.iter().all(|incarnation| (2..=3).contains(incarnation)),
            "{ends:?}"
        );
        let world = run.shared.get();
        let nodes = world.inventory.nodes.values();
        let revisions: BTreeSet<_> = nodes.map(|node| node.started_revision.clone()).collect();
        assert_eq!(revisions.len(), 1, "all nodes have the latest revision");
    }
}

#[test]
fn waits_for_the_maintenance_window() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(to_restart_at("23:00", "1h"));
    let status = run.reconcile_times(10);
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "OutsideWindow");
    assert_eq!(
        message,
        "restart of rides-1, rides-2, rides-3 is waiting for the maintenance window that opens at 2023-11-14T23:00:00Z \
         (spec.maintenance)"
    );
    assert!(holds(&status.conditions, ConditionType::Ready));
    assert_eq!(run.reconcile_times(30), status, "the status is stable");
    assert_eq!(run.incarnations(), [1, 1, 1]);
    run.set_clock("2023-11-14T23:00:00Z");
    let status = run.reconcile_times(30);
    run.check_converged(&status).expect("rolled");
    assert_eq!(run.incarnations(), [2, 2, 2]);
}

#[test]
fn finishes_only_the_current_node_after_the_window_closes() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(to_restart_at("22:13", "1m"));
    // The restart lock is granted, and the operator crashes before it stops the process.
    run.shared.get().deliveries = vec![Delivery::Failed, Delivery::Done];
    run.reconcile();
    assert_eq!(run.incarnations(), [1, 1, 1]);
    assert_eq!(run.shared.get().model.restart_locks.len(), 1);
    run.set_clock("2023-11-14T22:14:00Z");
    let status = run.reconcile_times(20);
    assert_eq!(run.incarnations(), [2, 1, 1]);
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "OutsideWindow");
    assert!(
        message.starts_with("restart of rides-2, rides-3 is waiting")
            && message.contains("2023-11-15T22:13:00Z"),
        "{message}"
    );
    assert!(run.shared.get().model.restart_locks.is_empty());
}

#[test]
fn windows_do_not_delay_requests_stopped_nodes_or_scaling() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(to_restart_at("23:00", "1h"));
    run.operations.restart.insert(2, 1);
    run.reconcile_times(10);
    assert_eq!(run.incarnations(), [1, 2, 1], "the requested restart");
    let mut world = run.shared.get();
    world
        .inventory
        .nodes
        .get_mut(&NodeId(3))
        .expect("present")
        .phase = Phase::Absent;
    drop(world);
    let status = run.reconcile_times(10);
    assert_eq!(
        run.incarnations(),
        [1, 2, 2],
        "a stopped node starts with the new revision"
    );
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "OutsideWindow");
    assert!(
        message.starts_with("restart of rides-1 is waiting"),
        "{message}"
    );
    run.apply(KvClusterSpec {
        nodes: 4,
        ..to_restart_at("23:00", "1h")
    });
    run.reconcile_times(30);
    assert_eq!(run.data_nodes().values().sum::<usize>(), 4, "scaled");
    assert_eq!(run.incarnations(), [1, 2, 2, 1]);
}
