//! When the version of a cluster is raised.

use super::*;

#[test]
fn a_newer_version_is_used_within_a_window_only() {
    let mut run = Run::new(to_restart_at("23:00", "1h"));
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    assert_eq!(progressing(&run.reconcile_times(5)).0, "Upgrading");
    run.set_clock("2023-11-14T22:30:00Z");
    let status = run.reconcile_times(5);
    let (reason, message) = progressing(&status);
    assert_eq!(reason, "OutsideWindow");
    assert!(
        message.starts_with("activation of version 2 is waiting for")
            && message.contains("T23:00:00Z"),
        "{message}"
    );
    assert_eq!(run.shared.get().model.version, 1);
    run.set_clock("2023-11-14T23:59:00Z");
    run.reconcile_times(5);
    assert_eq!(run.shared.get().model.version, 2);
}

/// Who has ordered the way back while the window was closed finds the way open.
#[test]
fn a_newer_version_is_not_used_while_nodes_are_to_be_restarted() {
    let mut run = Run::new(to_restart_at("23:00", "1h"));
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    run.reconcile_times(5);
    run.set_clock("2023-11-14T22:30:00Z");
    run.apply(KvClusterSpec {
        restarted_at: Some("back".into()),
        ..to_restart_at("23:00", "1h")
    });
    assert_eq!(progressing(&run.reconcile_times(5)).0, "OutsideWindow");
    run.set_clock("2023-11-14T23:00:00Z");
    run.reconcile();
    assert_eq!(run.shared.get().model.version, 1);
    // The first is back, as a build that can write no more than version 1.
    run.shared.get().newer = 0;
    run.reconcile_times(30);
    assert_eq!(run.incarnations(), [2, 2, 2]);
    assert_eq!(run.shared.get().model.version, 1);
}

/// As after `helm rollback`: the operator is the one of before, and the nodes are not.
#[test]
fn a_newer_version_is_not_used_while_nodes_run_another_image_than_they_would_start_with() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    run.reconcile_times(5);
    run.shared.get().inventory.other_image = [1, 2].map(NodeId).into();
    run.shared.get().now_ms += 600_000;
    let status = run.reconcile_times(5);
    let waits =
        "activation of version 2 is waiting for rides-1, rides-2 to run the current default image";
    let (reason, message) = progressing(&status);
    assert!(
        reason == "Waiting" && message.starts_with(waits),
        "{message}"
    );
    let told = status.plan.and_then(|plan| plan.waiting_for);
    assert!(told.is_some_and(|told| told.starts_with(waits)));
    assert!(holds(&status.conditions, ConditionType::Ready));
    assert_eq!(run.shared.get().model.version, 1);
    run.shared.get().inventory.other_image.clear();
    run.reconcile_times(2);
    assert_eq!(run.shared.get().model.version, 2);
}

#[test]
fn a_soak_goes_on_though_answers_are_late_and_ends_once_all_answer_that_have_run_for_so_long() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    let since = |status: KvClusterStatus| status.upgrade.map(|upgrade| upgrade.since);
    let begun = since(run.reconcile_times(5));
    assert!(begun.is_some());
    for late in [vec![2], vec![1, 2, 3]] {
        run.shared.get().late = late.into_iter().map(NodeId).collect();
        assert_eq!(since(run.reconcile_times(3)), begun);
    }
    run.shared.get().late.clear();
    run.shared.get().silent = Some(NodeId(3));
    run.shared.get().now_ms += 600_000;
    assert_eq!(since(run.reconcile_times(3)), begun);
    assert_eq!(run.shared.get().model.version, 1, "one may have gone back");
    run.shared.get().silent = None;
    // One that has begun just now may end again and again.
    for (seconds, version) in [(599, 1), (600, 2)] {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&NodeId(2));
        node.expect("there").runs_for = Some(Duration::from_secs(seconds));
        drop(world);
        run.reconcile_times(2);
        assert_eq!(run.shared.get().model.version, version, "{seconds}");
    }
}

/// Where each maintenance window begins with restarts, a long soak does not fit in what is left of it.
#[test]
fn a_version_that_has_soaked_waits_ten_minutes_for_who_was_restarted_and_says_for_whom() {
    let mut run = Run::new(KvClusterSpec {
        upgrade: Some(Upgrade {
            soak: Some("2h".into()),
        }),
        ..spec(3)
    });
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    run.reconcile_times(5);
    run.shared.get().now_ms += 7_200_000;
    let runs_for = |run: &Run, seconds| {
        let mut world = run.shared.get();
        let node = world.inventory.nodes.get_mut(&NodeId(2));
        node.expect("there").runs_for = Some(Duration::from_secs(seconds));
    };
    runs_for(&run, 599);
    run.shared.get().late = [NodeId(3)].into();
    let told = run
        .reconcile_times(2)
        .plan
        .and_then(|plan| plan.waiting_for);
    let waits = "activation of version 2 is waiting for rides-2, rides-3 to respond and to have been running for 600 s";
    assert_eq!(told.as_deref(), Some(waits));
    assert_eq!(run.shared.get().model.version, 1);
    run.shared.get().late.clear();
    runs_for(&run, 600);
    run.reconcile_times(2);
    assert_eq!(run.shared.get().model.version, 2);
}

#[test]
fn a_soak_begins_anew_with_a_node_that_can_write_less_or_that_comes() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().newer = 1;
    assert!(run.reconcile_times(5).upgrade.is_some());
    run.shared.get().newer = 0;
    assert!(run.reconcile_times(1).upgrade.is_none());
    run.shared.get().newer = 1;
    assert!(run.reconcile_times(1).upgrade.is_some());
    run.apply(spec(4));
    assert!(run.reconcile_times(1).upgrade.is_none());
}
