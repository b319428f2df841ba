//! What people take away from a cluster that runs: volumes, and zones of its spec.

use super::*;

/// A volume that was deleted stays for as long as a pod uses it.
#[test]
fn a_node_whose_volume_was_deleted_is_replaced_while_it_serves_and_never_restarted() {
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
    run.is_as_asked(&status).expect("replaced");
    assert_eq!(degraded(&status).0, "AsExpected");
    let world = run.shared.get();
    assert_eq!(world.model.nodes[&4].zone, "b");
    let gone = &world.model.nodes[&2];
    assert_eq!((gone.state.as_str(), gone.incarnation), ("Removed", 1));
}

/// `kubectl delete pvc`, and its pod right after.
#[test]
fn a_node_whose_volume_is_gone_with_its_pod_is_replaced_without_waiting_for_it() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    let mut world = run.shared.get();
    world.inventory.volume_deleted.insert(NodeId(2));
    let node = world.inventory.nodes.get_mut(&NodeId(2)).expect("there");
    (node.phase, node.disk) = (Phase::Absent, Disk::Empty);
    drop(world);
    for _ in 0..3 {
        let status = run.reconcile();
        assert_eq!(degraded(&status).0, "NodesLost");
    }
    let status = run.reconcile_times(80);
    run.is_as_asked(&status).expect("replaced");
    assert!(run.shared.get().model.nodes[&2].lost);
}

#[test]
fn once_a_spec_names_no_zones_nobody_is_replaced_for_its_zone_or_held_in_it() {
    let zones = ["d", "b", "c"].map(str::to_owned).to_vec();
    let mut run = Run::new(KvClusterSpec {
        zones: Some(zones),
        ..spec(5)
    });
    run.reconcile_times(15);
    run.apply(spec(5));
    let status = run.reconcile_times(15);
    run.is_as_asked(&status).expect("as before");
    assert_eq!(run.shared.get().model.nodes.len(), 5, "nobody came");
    // The only one in its zone.
    run.operations.drain.insert(3);
    run.reconcile_times(10);
    assert_eq!(run.shared.get().model.nodes[&3].state, "Draining");
}
