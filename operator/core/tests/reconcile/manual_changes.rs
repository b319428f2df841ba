//! Tests of manual changes to a running cluster: deleted volumes, and zones removed from the spec.

use super::*;

/// A deleted volume remains while a pod uses it.
#[test]
fn replaces_a_node_with_a_deleted_volume_without_restarting_it() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.shared.get().inventory.volume_deleted.insert(NodeId(2));
    run.apply(KvClusterSpec {
        restarted_at: Some("now".into()),
        ..spec(3)
    });
    let status = run.reconcile();
    let (reason, message) = degraded(&status);
    assert_eq!(reason, "NodesLost");
    assert!(
        message.starts_with("the volume of rides-2 was deleted"),
        "{message}"
    );
    let status = run.reconcile_times(80);
    run.check_converged(&status).expect("replaced");
    assert_eq!(degraded(&status).0, "AsExpected");
    let world = run.shared.get();
    assert_eq!(world.model.nodes[&4].zone, "b");
    let gone = &world.model.nodes[&2];
    assert_eq!((gone.state, gone.incarnation), (MemberState::Removed, 1));
}

/// Simulates `kubectl delete pvc`, followed at once by the deletion of the pod.
#[test]
fn replaces_a_node_without_volume_and_pod_at_once() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    let mut world = run.shared.get();
    world.inventory.volume_deleted.insert(NodeId(2));
    let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("present");
    (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    drop(world);
    for _ in 0..3 {
        let status = run.reconcile();
        assert_eq!(degraded(&status).0, "NodesLost");
    }
    let status = run.reconcile_times(80);
    run.check_converged(&status).expect("replaced");
    assert!(run.shared.get().model.nodes[&2].lost);
}

#[test]
fn ignores_zones_after_they_are_removed_from_the_spec() {
    let zones = ["d", "b", "c"].map(str::to_owned).to_vec();
    let mut run = Run::new(KvClusterSpec {
        zones: Some(zones),
        ..spec(5)
    });
    run.reconcile_times(15);
    run.apply(spec(5));
    let status = run.reconcile_times(15);
    run.check_converged(&status).expect("as before");
    assert_eq!(run.shared.get().model.nodes.len(), 5, "no node was added");
    // Node 3 is the only node in its zone.
    run.operations.drain.insert(3);
    run.reconcile_times(10);
    assert_eq!(
        run.shared.get().model.nodes[&3].state,
        MemberState::Draining
    );
}
