//! Tests of scaling out and in, and of the conditions that delay it.

use super::*;

#[test]
fn a_node_that_never_started_is_not_an_initial_member() {
    // Some of six nodes start, the spec is reduced to three, and the response to a later step is
    // lost. That step may be the one that marks the cluster as bootstrapped.
    for failed in 2..9 {
        for lost in failed + 1..14 {
            let mut run = Run::new(spec(6));
            let mut deliveries = vec![Delivery::Done; lost + 1];
            (deliveries[failed], deliveries[lost]) = (Delivery::Failed, Delivery::ResponseLost);
            deliveries.reverse();
            run.shared.get().deliveries = deliveries;
            run.reconcile();
            run.apply(spec(3));
            let status = run.reconcile_times(40);
            run.check_converged(&status)
                .unwrap_or_else(|why| panic!("step {failed} failed, {lost} lost: {why}"));
        }
    }
}

#[test]
fn changing_group_counts_causes_no_endless_replacement() {
    let grouped = |nodes, big| KvClusterSpec {
        node_groups: Some(vec![
            group("big", Some(big), Some(1)),
            group("rest", None, None),
        ]),
        ..spec(nodes)
    };
    let mut run = Run::new(spec(1));
    for (reconcile_times, next) in [
        (3, spec(2)),
        (2, grouped(3, 1)),
        (1, grouped(4, 3)),
        (6, grouped(3, 3)),
    ] {
        run.reconcile_times(reconcile_times);
        run.apply(next);
    }
    run.object.spec.disruption = Some(kv_crd::Disruption {
        allow_unavailable: Some(true),
        max_concurrent_restarts: None,
    });
    let status = run.reconcile_times(60);
    run.check_converged(&status).expect("three");
    let world = run.shared.get();
    assert!(
        world.model.nodes.keys().all(|&id| id <= 5),
        "few nodes were added"
    );
}

#[test]
fn scaling_in_removes_the_newest_nodes() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(spec(5));
    let status = run.reconcile_times(30);
    run.check_converged(&status).expect("five");
    assert_eq!((status.nodes_ready.as_str(), status.zones), ("5/5", 3));
    assert_eq!(
        run.data_nodes().values().copied().collect::<Vec<_>>(),
        [2, 2, 1]
    );
    run.apply(spec(3));
    let status = run.reconcile_times(30);
    run.check_converged(&status).expect("three");
    let ids: Vec<u64> = run
        .shared
        .get()
        .inventory
        .nodes
        .keys()
        .map(|id| id.0)
        .collect();
    assert_eq!(ids, [1, 2, 3]);
    run.apply(spec(4));
    let status = run.reconcile_times(30);
    run.check_converged(&status).expect("four");
    let ids: Vec<u64> = run
        .shared
        .get()
        .inventory
        .nodes
        .keys()
        .map(|id| id.0)
        .collect();
    assert_eq!(ids, [1, 2, 3, 6], "ids are never used again");
}

/// The pod is stuck, so the exit of its process is never reported.
#[test]
fn a_removed_node_on_a_lost_machine_blocks_nothing() {
    let mut run = Run::new(spec(4));
    run.reconcile_times(10);
    run.apply(spec(3));
    let is_removed = |run: &Run| run.shared.get().model.nodes[&4].state == MemberState::Removed;
    while !is_removed(&run) {
        run.reconcile();
    }
    let phase = |run: &Run, phase| {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&NodeId(4));
        node.expect("not forgotten").phase = phase;
    };
    phase(&run, Phase::Terminating);
    let status = run.reconcile_times(3);
    let reason = |status: &KvClusterStatus| {
        let progressing = find(&status.conditions, ConditionType::Progressing);
        progressing.expect("present").reason.clone()
    };
    assert_eq!(reason(&status), Reason::Scaling.to_string());
    phase(&run, Phase::Unknown);
    let status = run.reconcile_times(3);
    assert_eq!(reason(&status), Reason::UpToDate.to_string());
    assert_eq!(status.plan, None);
    // When the machine returns, the node's remaining objects are deleted.
    phase(&run, Phase::Running);
    let status = run.reconcile_times(5);
    run.check_converged(&status).expect("three");
}

#[test]
fn scaling_can_be_cancelled_after_any_reconcile() {
    for reconcile in 0..20 {
        let mut run = Run::new(spec(3));
        run.reconcile_times(10);
        run.apply(spec(6));
        (0..reconcile).for_each(|_| drop(run.reconcile()));
        run.apply(spec(3));
        let status = run.reconcile_times(40);
        run.check_converged(&status)
            .unwrap_or_else(|why| panic!("cancelled after {reconcile} reconciles: {why}"));
        let ids: Vec<u64> = run
            .shared
            .get()
            .inventory
            .nodes
            .keys()
            .map(|id| id.0)
            .collect();
        assert_eq!(ids, [1, 2, 3]);
    }
}

#[test]
fn does_not_drain_while_a_remaining_node_is_down() {
    for comes_back in [true, false] {
        let mut run = Run::new(spec(4));
        run.reconcile_times(15);
        // The node is down and the state of its disk is unknown, so it is not started.
        let set = |run: &Run, phase, disk| {
            let mut world = run.shared.get();
            let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("present");
            (node.phase, node.disk) = (phase, disk);
        };
        set(&run, Phase::Absent, Disk::Unknown);
        run.reconcile_times(2);
        run.apply(spec(3));
        let status = run.reconcile_times(10);
        let (reason, message) = progressing(&status);
        assert_eq!(reason, "Waiting");
        assert!(
            message.contains("rides-4 will be drained once rides-2 is up again"),
            "{message}"
        );
        assert_eq!(run.shared.get().model.nodes[&4].state, MemberState::Up);
        if comes_back {
            set(&run, Phase::Running, Disk::Used);
        } else {
            run.shared.get().now_ms += 600_000;
        }
        let status = run.reconcile_times(40);
        run.check_converged(&status).expect("three");
        let left = run.shared.get().inventory.nodes.len();
        assert_eq!(left, 3);
        let gone = if comes_back { 4 } else { 2 };
        assert_eq!(
            run.shared.get().model.nodes[&gone].state,
            MemberState::Removed
        );
    }
}

#[test]
fn does_not_drain_without_enough_disk_space() {
    let mut run = Run::new(spec(4));
    run.reconcile_times(15);
    run.shared.get().disk = (1 << 30, 256 << 20);
    run.apply(spec(3));
    let status = run.reconcile_times(10);
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "Waiting");
    assert!(
        message.contains("not enough disk space to drain rides-4: rides-1 would receive")
            && message.contains("has 0 MiB available"),
        "{message}"
    );
    assert_eq!(run.shared.get().model.nodes[&4].state, MemberState::Up);
    assert_eq!(
        run.reconcile_times(5).conditions,
        status.conditions,
        "the status is stable"
    );
    run.shared.get().model.balancing = 2;
    assert_eq!(
        run.reconcile_times(2).conditions,
        status.conditions,
        "also during rebalancing"
    );
    run.shared.get().model.balancing = 0;
    run.shared.get().disk = (2 << 30, 1 << 30);
    let status = run.reconcile_times(40);
    run.check_converged(&status).expect("three");
}

#[test]
fn does_not_drain_if_the_replacement_cannot_start() {
    let zones = |zones: [&str; 3]| KvClusterSpec {
        zones: Some(zones.map(str::to_owned).to_vec()),
        ..spec(6)
    };
    let mut run = Run::new(zones(["a", "b", "c"]));
    run.reconcile_times(20);
    run.apply(zones(["a", "b", "typo"]));
    let set = |run: &Run, disk, not_running_reason: Option<NotRunningReason>| {
        let mut world = run.shared.get();
        let new_nodes = world.inventory.nodes.range_mut(NodeId(7)..);
        for (_, node) in new_nodes {
            (node.phase, node.disk, node.not_running_reason) =
                (Phase::Absent, disk, not_running_reason.clone());
        }
    };
    let unschedulable = NotRunningReason {
        reason: Reason::CannotStart,
        message: "cannot be scheduled".into(),
    };
    for _ in 0..20 {
        run.reconcile();
        set(&run, Disk::Unknown, Some(unschedulable.clone()));
    }
    let status = run.reconcile();
    let (_, message) = progressing(&status);
    assert!(
        message.contains("will be drained once rides-7"),
        "{message}"
    );
    let states: Vec<_> = (1..=6)
        .map(|id| run.shared.get().model.nodes[&id].state)
        .collect();
    assert_eq!(states, [MemberState::Up; 6]);
    set(&run, Disk::Empty, None);
    let status = run.reconcile_times(60);
    run.check_converged(&status).expect("in the other zone");
}

#[test]
fn a_rejected_node_does_not_block_others_from_joining() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().uncreatable.insert(NodeId(5));
    run.apply(spec(5));
    run.reconcile_times(20);
    assert_eq!(run.data_nodes().values().sum::<usize>(), 4);
    run.shared.get().uncreatable.clear();
    let status = run.reconcile_times(30);
    run.check_converged(&status).expect("five");
}

#[test]
fn does_not_drain_if_the_replacement_cannot_be_created() {
    let zones = |zones: [&str; 3]| KvClusterSpec {
        zones: Some(zones.map(str::to_owned).to_vec()),
        ..spec(6)
    };
    let mut run = Run::new(zones(["a", "b", "c"]));
    run.reconcile_times(20);
    run.shared.get().uncreatable.extend([7, 8].map(NodeId));
    run.apply(zones(["a", "b", "d"]));
    let status = run.reconcile_times(20);
    let waits = status.plan.and_then(|plan| plan.waiting_for);
    let waits = waits.expect("present");
    assert!(
        waits.contains("will be drained once rides-7, rides-8"),
        "{waits}"
    );
    let states: Vec<_> = (1..=6)
        .map(|id| run.shared.get().model.nodes[&id].state)
        .collect();
    assert_eq!(states, [MemberState::Up; 6]);
    run.shared.get().uncreatable.clear();
    let status = run.reconcile_times(60);
    run.check_converged(&status).expect("in the other zone");
}

#[test]
fn scaling_in_removes_an_unschedulable_new_node_first() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(spec(5));
    for _ in 0..20 {
        run.reconcile();
        let mut world = run.shared.get();
        if let Some(node) = world.inventory.nodes.get_mut(&NodeId(4)) {
            (node.phase, node.disk) = (Phase::Absent, Disk::Unknown);
            node.not_running_reason = Some(NotRunningReason {
                reason: Reason::CannotStart,
                message: "cannot be scheduled".into(),
            });
        }
    }
    assert_eq!(run.data_nodes().values().sum::<usize>(), 4);
    run.apply(spec(4));
    let status = run.reconcile_times(20);
    run.check_converged(&status).expect("four");
    assert!(!run.shared.get().inventory.nodes.contains_key(&NodeId(4)));
}

#[test]
fn a_terminating_node_gets_tokens_only_after_it_restarts() {
    let mut run = Run::new(spec(4));
    run.reconcile_times(15);
    run.apply(spec(3));
    let phase = |run: &Run| run.shared.get().inventory.nodes[&NodeId(4)].phase;
    while phase(&run) != Phase::Absent {
        run.reconcile();
    }
    let set = |run: &Run, phase| {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&NodeId(4));
        node.expect("present").phase = phase;
    };
    // The node is terminating, but still serves requests.
    set(&run, Phase::Terminating);
    run.apply(spec(4));
    let status = run.reconcile_times(5);
    assert!(holds(&status.conditions, ConditionType::Ready));
    let peer = run.shared.get().model.nodes[&4].clone();
    assert_eq!((peer.state, peer.tokens.len()), (MemberState::Up, 0));
    set(&run, Phase::Absent);
    let status = run.reconcile_times(20);
    run.check_converged(&status).expect("four");
    assert_eq!(
        run.shared.get().model.nodes.len(),
        4,
        "no other node was added"
    );
}
