//! Tests of the commands for regions and global tables.

use super::*;
use crate::meta::MetaState;
use crate::meta::fixtures::{apply, attribute, named, single_node_cluster};
use crate::meta::records::{AutoScaling, Index, ScalingPolicy, Table, TableState, TtlSettings};
use crate::meta::wire::{
    Change, CreateTable, IndexChange, MetaRejection, Outcome, Register, UpdateTable,
};

fn peer(name: &str) -> Peer {
    Peer {
        name: name.into(),
        cluster_id: name.into(),
        ca_bundle: "configured".into(),
        ..Default::default()
    }
}

fn configuration(name: &str, peers: Vec<Peer>) -> RegionChange {
    RegionChange::Configure(Regions {
        name: name.into(),
        peers,
        ..Default::default()
    })
}

fn member(id: u64, region: &str, state: MemberState) -> TableMember {
    TableMember {
        id,
        region: region.into(),
        state: state as i32,
    }
}

fn definition(key: &str) -> CreateTable {
    CreateTable {
        table: named(),
        uuid: "uuid".into(),
        hash: attribute(key),
        ..Default::default()
    }
}

fn succeed(state: &mut MetaState, change: impl Into<Change>) -> u64 {
    let outcome = apply(state, change.into());
    assert_eq!(outcome.rejection(), MetaRejection::None, "{outcome:?}");
    outcome.value
}

fn fail(state: &mut MetaState, change: impl Into<Change>) -> Outcome {
    let before = state.clone();
    let outcome = apply(state, change.into());
    assert_ne!(outcome.rejection(), MetaRejection::None);
    assert!(*state == before, "a rejected command has changed the state");
    outcome
}

fn east() -> MetaState {
    let mut state = single_node_cluster();
    let peers = vec![peer("south"), peer("west")];
    succeed(&mut state, configuration("east", peers));
    state
}

fn merge(state: &mut MetaState, member: TableMember) {
    let merge = MergeMember {
        table: table(state).id,
        member,
    };
    succeed(state, RegionChange::MergeMember(merge));
}

/// Returns a region with a table that has active replicas in two others.
fn with_replicas() -> MetaState {
    let mut state = east();
    let id = succeed(&mut state, Change::CreateTable(definition("k")));
    succeed(&mut state, Change::TableReady(id));
    merge(&mut state, member(5, "west", MemberState::Active));
    merge(&mut state, member(7, "south", MemberState::Active));
    state
}

fn table(state: &MetaState) -> &Table {
    state.table_named("a", "t").expect("the table exists")
}

fn global(state: &MetaState) -> GlobalTable {
    table(state).live_global().expect("it is global").clone()
}

fn update(state: &mut MetaState, global: GlobalTable) {
    let tables = vec![GlobalUpdate {
        table: table(state).id,
        global,
        deletes: false,
    }];
    succeed(state, RegionChange::Update(GlobalUpdates { tables }));
}

#[test]
fn a_peer_with_replicas_keeps_its_identity() {
    let mut state = with_replicas();
    let rebuilt = Peer {
        cluster_id: "other".into(),
        ..peer("west")
    };
    for change in [
        configuration("north", vec![peer("south"), peer("west")]),
        configuration("east", vec![peer("south")]),
        configuration("east", vec![peer("south"), rebuilt.clone()]),
    ] {
        let rejection = fail(&mut state, change).rejection();
        assert_eq!(rejection, MetaRejection::FailedPrecondition);
    }
    fail(&mut state, RegionChange::RemovePeer("mars".into()));
    succeed(&mut state, RegionChange::RemovePeer("west".into()));
    succeed(
        &mut state,
        configuration("east", vec![peer("south"), rebuilt]),
    );
}

#[test]
fn a_history_records_the_start_of_a_node_until_its_next_mark() {
    let mut state = with_replicas();
    let mark = RegionChange::AdvanceHistories(AdvanceHistories {
        writer: 1,
        peers: vec![PeerMarks {
            region: "west".into(),
            ..Default::default()
        }],
    });
    let start = Register {
        node: 1,
        incarnation: 1,
        ..Default::default()
    };
    let mut has_restarted_after = |change: Change| {
        succeed(&mut state, change);
        let mut histories = state.regions.peers.iter().flat_map(|peer| &peer.history);
        histories.next().expect("west has a history").has_restarted
    };
    assert!(!has_restarted_after(mark.clone().into()));
    assert!(has_restarted_after(Change::Register(start)));
    assert!(!has_restarted_after(mark.into()));
}

#[test]
fn an_announced_ca_lasts_until_another_is_configured() {
    let mut state = east();
    let learned = LearnCa {
        region: "west".into(),
        cluster_id: "west".into(),
        ca: "announced".into(),
    };
    succeed(&mut state, RegionChange::LearnCa(learned));
    succeed(&mut state, configuration("east", vec![peer("west")]));
    assert_eq!(state.regions.peers[0].learned_ca, "announced");

    let mut copy = MetaState::default();
    for row in state.rows() {
        copy.put_row(&row.key, row.value).expect("the row decodes");
    }
    assert_eq!(copy.regions, state.regions);

    let exported = Peer {
        ca_bundle: "new".into(),
        ..peer("west")
    };
    succeed(&mut state, configuration("east", vec![exported]));
    assert_eq!(state.regions.peers[0].learned_ca, "");
}

#[test]
fn only_an_earlier_attempt_may_have_created_the_table_of_a_replica() {
    let request = |id, global: &str, key| {
        RegionChange::CreateReplica(CreateReplica {
            table: definition(key),
            id: global.into(),
            member: member(id, "east", MemberState::Joining),
            members: vec![member(0, "west", MemberState::Active)],
            registers: Vec::new(),
            auto_scaling: None,
        })
    };
    let mut state = east();
    assert_eq!(succeed(&mut state, request(3, "first", "k")), 3);
    assert_eq!(succeed(&mut state, request(4, "first", "k")), 3);
    let same_keys = fail(&mut state, request(4, "second", "k")).message;
    assert!(same_keys.contains("a table named t."), "{same_keys}");
    let other_keys = fail(&mut state, request(4, "second", "other")).message;
    assert!(other_keys.contains("with other keys"), "{other_keys}");
}

#[test]
fn a_removal_restarts_the_scans_and_keeps_the_other_feeds() {
    let mut state = with_replicas();
    let before = global(&state);
    update(
        &mut state,
        GlobalTable {
            resolved: 9,
            ..before.clone()
        },
    );
    assert_eq!(
        (global(&state).resolved, global(&state).epoch),
        (9, before.epoch)
    );
    succeed(&mut state, RegionChange::RemovePeer("south".into()));
    let after = global(&state);
    assert_eq!((after.resolved, &after.unannounced[..]), (0, &[7][..]));
    let expected = Link {
        scan: after.epoch,
        ..before.links[0]
    };
    assert_eq!(after.links, [expected]);

    update(&mut state, before);
    assert_eq!(global(&state), after, "an outdated update was applied");
}

#[test]
fn a_removed_region_removes_only_the_region_that_tells_it() {
    let mut global = global(&with_replicas());
    let cut_off = [
        member(0, "east", MemberState::Removed),
        member(5, "west", MemberState::Active),
        member(7, "south", MemberState::Removed),
    ];
    assert!(!global.merge_members(5, &cut_off));
    assert_eq!(global.peers().map(|m| m.id).collect::<Vec<_>>(), [7]);
    assert!(!global.merge_members(5, &cut_off[1..]));
    assert_eq!(global.state_of(7), MemberState::Active);
}

#[test]
fn deleting_a_global_table_first_sends_its_changes() {
    let mut state = with_replicas();
    let protect = |is_protected| {
        Change::UpdateTable(UpdateTable {
            table: named(),
            deletion_protection: Some(is_protected),
            ..Default::default()
        })
    };
    succeed(&mut state, protect(true));
    let leave = Leave {
        table: table(&state).id,
        deletes: true,
    };
    fail(&mut state, RegionChange::Leave(leave));
    succeed(&mut state, protect(false));
    succeed(&mut state, Change::DeleteTable(named()));
    assert_eq!(table(&state).state(), TableState::Active);
    assert!(table(&state).is_leaving_for_deletion());
    assert_eq!(table(&state).region_feeds().count(), 2);
}

#[test]
fn a_table_follows_the_registers_of_another_region() {
    let (mut east, mut west) = (with_replicas(), with_replicas());
    let index = Index {
        name: "i".into(),
        hash: vec![attribute("other")],
        ..Default::default()
    };
    let ttl = TtlSettings {
        attribute: "at".into(),
        enabled: true,
        changed_ms: 1,
    };
    let change = UpdateTable {
        table: named(),
        ttl: Some(ttl.clone()),
        index: Some(IndexChange {
            create: Some(index.clone()),
            ..Default::default()
        }),
        ..Default::default()
    };
    succeed(&mut west, Change::UpdateTable(change));
    assert_eq!(table(&west).next_schema_change(1), None);

    let mut merged = global(&east);
    merged.merge_registers(&global(&west).registers);
    update(&mut east, merged);
    let reconcile = ReconcileSchema {
        table: table(&east).id,
        at_ms: 1,
    };
    for _ in 0..3 {
        succeed(&mut east, RegionChange::ReconcileSchema(reconcile));
    }
    assert_eq!(table(&east).ttl, Some(ttl));
    let indexes: Vec<Index> = table(&east).indexes.iter().map(Index::portable).collect();
    assert_eq!(indexes, [index]);
    assert_eq!(global(&east).registers, global(&west).registers);
}

#[test]
fn the_first_table_overrides_the_schema_of_an_earlier_attempt() {
    let mut first = global(&with_replicas());
    let stale = ["index/dropped", "stream"].map(|name| SchemaRegister {
        name: name.into(),
        index: Some(Index::default()),
        stream: Some(1),
        ..Default::default()
    });
    let mut replica = GlobalTable {
        member: 5,
        registers: stale.to_vec(),
        ..Default::default()
    };
    first.merge_registers(&replica.registers);
    replica.merge_registers(&first.registers);
    assert_eq!(replica.registers, first.registers);
    assert!((replica.registers.iter()).all(|r| r.index.is_none() && r.stream.is_none()));
}

#[test]
fn a_replica_starts_with_the_auto_scaling_of_its_source_if_that_is_valid() {
    let scaling = |min| AutoScaling {
        read: None,
        write: Some(ScalingPolicy {
            min,
            max: 100,
            target_percent: 70,
        }),
    };
    let request = |min| {
        RegionChange::CreateReplica(CreateReplica {
            table: definition("k"),
            member: member(3, "east", MemberState::Joining),
            auto_scaling: Some(scaling(min)),
            ..Default::default()
        })
    };
    let mut state = east();
    fail(&mut state, request(101));
    succeed(&mut state, request(5));
    assert_eq!(table(&state).auto_scaling, Some(scaling(5)));
}

#[test]
fn an_index_from_another_region_gets_the_billing_mode_of_this_one() {
    let state = with_replicas();
    for (own, other, expected) in [(0, 5, 0), (9, 0, 9), (9, 5, 5)] {
        let mut table = table(&state).clone();
        (table.read_units, table.write_units) = (own, own);
        let register = SchemaRegister {
            name: "index/i".into(),
            clock: 2,
            index: Some(Index {
                name: "i".into(),
                read_units: other,
                write_units: other,
                ..Default::default()
            }),
            ..Default::default()
        };
        table.global.as_mut().unwrap().merge_registers(&[register]);
        let change = table.next_schema_change(1).unwrap();
        let index = change.index.unwrap().create.unwrap();
        assert_eq!((index.read_units, index.write_units), (expected, expected));
    }
}
