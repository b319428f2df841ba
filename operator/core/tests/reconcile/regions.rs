//! Tests of peer regions: their configuration, their status, and their effect on other conditions.

use kv_crd::Regions;
use kv_crd::{Peer, PeerState};
use kv_proto::admin::RegionPeer;

use super::*;

impl Run {
    /// Sets the spec's only peer, `west`, and the platform's lookup of its cluster ID.
    fn set_peer(&mut self, lookup: Option<Result<&str, &str>>) {
        let peer = lookup.map(|_| Peer {
            name: "west".into(),
            endpoint: Some("west:7002".into()),
            secret_name: Some("west".into()),
            ..Peer::default()
        });
        self.apply(KvClusterSpec {
            regions: Some(Regions {
                name: "east".into(),
                peers: Some(peer.into_iter().collect()),
                ..Regions::default()
            }),
            ..spec(3)
        });
        let resolved = |cluster_id: &str| RegionPeer {
            name: "west".into(),
            cluster_id: cluster_id.into(),
            ..RegionPeer::default()
        };
        let lookup = lookup.map(|it| ("west".to_owned(), it.map(resolved).map_err(String::from)));
        self.shared.get().inventory.peers = Some(lookup.into_iter().collect());
    }

    /// Returns the reasons of `RegionsReady` and `Degraded` after a few reconciles.
    fn reasons(&mut self) -> [String; 2] {
        let status = self.reconcile_times(3);
        assert!(holds(&status.conditions, ConditionType::Ready));
        assert_eq!(progressing(&status).0, "UpToDate");
        [ConditionType::RegionsReady, ConditionType::Degraded]
            .map(|type_| find(&status.conditions, type_).expect("set").reason.clone())
    }

    fn stored_id(&self) -> Option<String> {
        let world = self.shared.get();
        Some(world.model.regions.peers.get("west")?.cluster_id.clone())
    }
}

#[test]
fn a_name_that_the_nodes_do_not_have_is_reported_and_can_be_taken_back() {
    let mut run = Run::new(spec(3));
    run.reconcile_times(10);
    run.set_peer(None);
    let mut rename = |name: &str| {
        let regions = Regions {
            name: name.into(),
            ..Regions::default()
        };
        run.apply(KvClusterSpec {
            regions: Some(regions),
            ..spec(3)
        });
        run.reconcile_times(30);
        run.reasons()
    };
    assert_eq!(rename("east"), ["AllRegionsUp", "AsExpected"]);
    assert_eq!(rename("north"), ["RegionMisconfigured"; 2]);
    assert_eq!(rename("east"), ["AllRegionsUp", "AsExpected"]);
}

#[test]
fn a_region_restarts_the_nodes_once_and_its_peers_never() {
    let mut run = Run::new(spec(3));
    let plain = run.reconcile_times(10);
    assert!(find(&plain.conditions, ConditionType::RegionsReady).is_none());
    run.set_peer(None);
    run.reconcile_times(30);
    assert_eq!(run.incarnations(), [2, 2, 2]);

    run.set_peer(Some(Err("the Secret west does not exist")));
    assert_eq!(run.reasons(), ["RegionMisconfigured"; 2]);
    let status = run.reconcile();
    assert_eq!(status.regions[0].state, PeerState::Unconfigured);
    let message = "region west: the Secret west does not exist";
    assert_eq!(degraded(&status).1, message);

    run.shared.get().deliveries = vec![Delivery::ResponseLost, Delivery::Failed];
    run.set_peer(Some(Ok("w-1")));
    assert_eq!(run.reasons(), ["AllRegionsUp", "AsExpected"]);
    let (settled, events) = (run.reconcile(), run.events.len());
    assert_eq!(
        (run.reconcile_times(10), run.events.len()),
        (settled, events)
    );
    assert_eq!(run.incarnations(), [2, 2, 2]);
}

#[test]
fn a_lost_region_degrades_the_cluster_until_it_is_removed_and_replaced() {
    let mut run = Run::new(spec(3));
    run.set_peer(Some(Ok("w-1")));
    run.reconcile_times(10);
    run.shared.get().model.regions.down.insert("west".into());
    assert_eq!(run.reasons(), ["RegionUnreachable", "AsExpected"]);
    run.shared.get().model.regions.members.insert("west".into());
    assert_eq!(run.reasons(), ["RegionUnreachable"; 2]);
    assert!(degraded(&run.reconcile()).1.contains("connection refused"));

    for lookup in [None, Some(Ok("w-2"))] {
        run.set_peer(lookup);
        assert_eq!(run.reasons(), ["RegionInUse"; 2]);
        assert_eq!(run.stored_id().as_deref(), Some("w-1"));
    }
    run.shared.get().model.regions.members.clear();
    run.shared.get().model.regions.down.clear();
    assert_eq!(run.reasons(), ["AllRegionsUp", "AsExpected"]);
    assert_eq!(run.stored_id().as_deref(), Some("w-2"));
    run.set_peer(None);
    assert_eq!(run.reconcile_times(3).regions, []);
    assert_eq!(run.stored_id(), None);
}
