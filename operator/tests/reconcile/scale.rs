//! Nodes that come and go as the spec says, and what that waits for.

use super::*;

#[test]
fn who_was_prepared_and_never_started_is_no_founder() {
    // Some of six start, then three are wanted, and the reply to a later step, be it the mark, is lost.
    for failed in 2..9 {
        for lost in failed + 1..14 {
            let mut run = Run::new(spec(6));
            let mut fates = vec![Fate::Done; lost + 1];
            (fates[failed], fates[lost]) = (Fate::Failed, Fate::ReplyLost);
            fates.reverse();
            run.shared.get().fates = fates;
            run.reconcile();
            run.apply(spec(3));
            let status = run.reconcile_times(40);
            run.is_as_asked(&status)
                .unwrap_or_else(|why| panic!("step {failed} failed, {lost} lost: {why}"));
        }
    }
}

#[test]
fn counts_of_groups_that_change_on_the_way_replace_nobody_without_end() {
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
    run.object.spec.disruption = Some(kv_operator::crd::Disruption {
        allow_unavailable: Some(true),
    });
    let status = run.reconcile_times(60);
    run.is_as_asked(&status).expect("three");
    let world = run.shared.get();
    assert!(world.model.nodes.keys().all(|&id| id <= 5), "few came");
}

#[test]
fn three_to_five_and_back_takes_the_youngest() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(spec(5));
    let status = run.reconcile_times(30);
    run.is_as_asked(&status).expect("five");
    assert_eq!((status.nodes_ready.as_str(), status.zones), ("5/5", 3));
    assert_eq!(
        run.data_nodes().values().copied().collect::<Vec<_>>(),
        [2, 2, 1]
    );
    run.apply(spec(3));
    let status = run.reconcile_times(30);
    run.is_as_asked(&status).expect("three");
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
    run.is_as_asked(&status).expect("four");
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

/// Its pod hangs: nobody says that its process has ended.
#[test]
fn what_is_left_of_a_removed_node_on_a_machine_that_is_gone_keeps_nothing_from_being_done() {
    let mut run = Run::new(spec(4));
    run.reconcile_times(10);
    run.apply(spec(3));
    let is_removed = |run: &Run| run.shared.get().model.nodes[&4].state == "Removed";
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
        progressing.expect("told").reason.clone()
    };
    assert_eq!(reason(&status), Reason::Scaling.to_string());
    phase(&run, Phase::Unknown);
    let status = run.reconcile_times(3);
    assert_eq!(reason(&status), Reason::UpToDate.to_string());
    assert_eq!(status.plan, None);
    // Once the machine is back, what was left is taken away.
    phase(&run, Phase::Running);
    let status = run.reconcile_times(5);
    run.is_as_asked(&status).expect("three");
}

#[test]
fn a_plan_is_cancelled_after_any_round() {
    for reconcile in 0..20 {
        let mut run = Run::new(spec(3));
        run.reconcile_times(10);
        run.apply(spec(6));
        (0..reconcile).for_each(|_| drop(run.reconcile()));
        run.apply(spec(3));
        let status = run.reconcile_times(40);
        run.is_as_asked(&status)
            .unwrap_or_else(|why| panic!("cancelled after {reconcile} rounds: {why}"));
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
fn nobody_is_drained_while_one_that_stays_is_down() {
    for comes_back in [true, false] {
        let mut run = Run::new(spec(4));
        run.reconcile_times(15);
        // Down, and nothing can be said of its disk: it is not started.
        let set = |run: &Run, phase, disk| {
            let mut world = run.shared.get();
            let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("there");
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
        assert_eq!(run.shared.get().model.nodes[&4].state, "Up");
        if comes_back {
            set(&run, Phase::Running, Disk::Used);
        } else {
            run.shared.get().now_ms += 600_000;
        }
        let status = run.reconcile_times(40);
        run.is_as_asked(&status).expect("three");
        let left = run.shared.get().inventory.nodes.len();
        assert_eq!(left, 3);
        let gone = if comes_back { 4 } else { 2 };
        assert_eq!(run.shared.get().model.nodes[&gone].state, "Removed");
    }
}

#[test]
fn nobody_is_drained_whose_data_have_no_room_elsewhere() {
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
    assert_eq!(run.shared.get().model.nodes[&4].state, "Up");
    assert_eq!(
        run.reconcile_times(5).conditions,
        status.conditions,
        "a steady word"
    );
    run.shared.get().model.balancing = 2;
    assert_eq!(
        run.reconcile_times(2).conditions,
        status.conditions,
        "beside moves"
    );
    run.shared.get().model.balancing = 0;
    run.shared.get().disk = (2 << 30, 1 << 30);
    let status = run.reconcile_times(40);
    run.is_as_asked(&status).expect("three");
}

#[test]
fn nobody_is_drained_whose_successor_can_not_be_started() {
    let zones = |zones: [&str; 3]| KvClusterSpec {
        zones: Some(zones.map(str::to_owned).to_vec()),
        ..spec(6)
    };
    let mut run = Run::new(zones(["a", "b", "c"]));
    run.reconcile_times(20);
    run.apply(zones(["a", "b", "typo"]));
    let set = |run: &Run, disk, trouble: Option<Trouble>| {
        let mut world = run.shared.get();
        let newcomers = world.inventory.nodes.range_mut(NodeId(7)..);
        for (_, node) in newcomers {
            (node.phase, node.disk, node.trouble) = (Phase::Absent, disk, trouble.clone());
        }
    };
    let unschedulable = Trouble {
        reason: Reason::CannotStart,
        message: "no worker to run on".into(),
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
    let states: Vec<String> = (1..=6)
        .map(|id| run.shared.get().model.nodes[&id].state.clone())
        .collect();
    assert_eq!(states, ["Up"; 6]);
    set(&run, Disk::Empty, None);
    let status = run.reconcile_times(60);
    run.is_as_asked(&status).expect("in the other zone");
}

#[test]
fn who_can_not_be_made_keeps_no_other_from_bearing_data() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().no_room.insert(NodeId(5));
    run.apply(spec(5));
    run.reconcile_times(20);
    assert_eq!(run.data_nodes().values().sum::<usize>(), 4);
    run.shared.get().no_room.clear();
    let status = run.reconcile_times(30);
    run.is_as_asked(&status).expect("five");
}

#[test]
fn nobody_is_drained_whose_successor_can_not_be_made() {
    let zones = |zones: [&str; 3]| KvClusterSpec {
        zones: Some(zones.map(str::to_owned).to_vec()),
        ..spec(6)
    };
    let mut run = Run::new(zones(["a", "b", "c"]));
    run.reconcile_times(20);
    run.shared.get().no_room.extend([7, 8].map(NodeId));
    run.apply(zones(["a", "b", "d"]));
    let status = run.reconcile_times(20);
    let waits = status.plan.and_then(|plan| plan.waiting_for);
    let waits = waits.expect("told");
    assert!(
        waits.contains("will be drained once rides-7, rides-8"),
        "{waits}"
    );
    let states: Vec<String> = (1..=6)
        .map(|id| run.shared.get().model.nodes[&id].state.clone())
        .collect();
    assert_eq!(states, ["Up"; 6]);
    run.shared.get().no_room.clear();
    let status = run.reconcile_times(60);
    run.is_as_asked(&status).expect("in the other zone");
}

#[test]
fn one_fewer_takes_back_the_newcomer_that_found_no_worker() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.apply(spec(5));
    for _ in 0..20 {
        run.reconcile();
        let mut world = run.shared.get();
        if let Some(node) = world.inventory.nodes.get_mut(&NodeId(4)) {
            (node.phase, node.disk) = (Phase::Absent, Disk::Unknown);
            node.trouble = Some(Trouble {
                reason: Reason::CannotStart,
                message: "no worker to run on".into(),
            });
        }
    }
    assert_eq!(run.data_nodes().values().sum::<usize>(), 4);
    run.apply(spec(4));
    let status = run.reconcile_times(20);
    run.is_as_asked(&status).expect("four");
    assert!(!run.shared.get().inventory.nodes.contains_key(&NodeId(4)));
}

#[test]
fn who_is_wanted_again_while_it_ends_bears_data_only_once_it_is_back() {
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
        node.expect("there").phase = phase;
    };
    // It was told to end, and serves on.
    set(&run, Phase::Terminating);
    run.apply(spec(4));
    let status = run.reconcile_times(5);
    assert!(holds(&status.conditions, ConditionType::Ready));
    let peer = run.shared.get().model.nodes[&4].clone();
    assert_eq!((peer.state.as_str(), peer.tokens.len()), ("Up", 0));
    set(&run, Phase::Absent);
    let status = run.reconcile_times(20);
    run.is_as_asked(&status).expect("four");
    assert_eq!(run.shared.get().model.nodes.len(), 4, "nobody else came");
}
