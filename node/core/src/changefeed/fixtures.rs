//! A leader with consumers, for the tests of the jobs.

use std::collections::BTreeMap;

use bytes::Bytes;
use raft::eraftpb::{ConfState, Entry, HardState};

use crate::api::{Row, RowsResponse};
use crate::consensus::GroupLog;
use crate::context::Context;
use crate::context::io::{Input, Output};
use crate::context::replicas::StateMachine;
use crate::ids::{GroupId, ReplicaId};
use crate::meta::MetaState;
use crate::meta::records::Table;
use crate::meta::state::table_end;
use crate::partition::Partition;
use crate::partition::command::ReplicaState;
use crate::partition::consumers::{Consumer, ConsumerKind, log_position};
use crate::reactor::{Reactor, fixtures};
use crate::store::memory::MemoryStore;
use crate::time::{Now, TICK_US};

pub(super) const GROUP: GroupId = GroupId(3);

pub(super) const WALL_MS: u64 = 1_700_000_000_000;

pub(super) fn consumer(id: u64, kind: ConsumerKind) -> Consumer {
    Consumer {
        id,
        kind: kind as i32,
        checkpoint: log_position(1, 7, 0),
        logged_bytes: 70,
        ..Default::default()
    }
}

/// A reactor that leads a partition with these consumers, which lag behind its change log.
pub(crate) fn leader(consumers: Vec<Consumer>) -> Reactor {
    let at = |ticks: u64| Now {
        mono_us: ticks * TICK_US,
        wall_ms: WALL_MS + ticks * TICK_US / 1000,
    };
    let store = MemoryStore::default();
    let mut reactor =
        Reactor::start(fixtures::config(), &store, &[], at(0)).expect("the reactor starts");
    reactor.cx.registration.is_complete = true;
    let entry = Entry {
        index: 2,
        term: 1,
        ..Default::default()
    };
    let hard_state = HardState {
        term: 1,
        commit: 2,
        ..Default::default()
    };
    let conf = ConfState {
        voters: vec![1],
        ..Default::default()
    };
    let log = GroupLog::new((1, 1), vec![entry], hard_state, conf, (2, 1));
    let state = ReplicaState {
        group: GROUP.0,
        replica: 1,
        applied_index: 2,
        applied_term: 1,
        ..Default::default()
    };
    let machine = StateMachine::Partition(Box::new(Partition::new(state)));
    assert!(
        reactor
            .cx
            .add_replica(GROUP, ReplicaId(1), log, BTreeMap::new(), false, machine)
    );
    let replica = reactor
        .cx
        .replicas
        .get_mut(&GROUP)
        .expect("the replica exists");
    replica.group.campaign(at(0));
    let mut appended = 0;
    for tick in 1..=20 {
        for output in reactor.step([Input::Tick, Input::Appended(appended)], at(tick)) {
            if let Output::Append { number, .. } = output {
                appended = number;
            }
        }
    }
    let replica = reactor
        .cx
        .replicas
        .get_mut(&GROUP)
        .expect("the replica exists");
    let partition = replica.partition_mut().expect("the replica is a partition");
    assert!(partition.is_serving());
    let state = partition.state.replica_mut();
    (state.consumers, state.logged_bytes) = (consumers, 100);
    reactor
}

pub(super) fn read(rows: usize, value: Vec<u8>) -> RowsResponse {
    let row = Row {
        key: Bytes::new(),
        value: value.into(),
    };
    RowsResponse {
        rows: vec![row; rows],
        ..Default::default()
    }
}

/// Makes the partition of [`leader`] one of this table, whose id becomes 1.
pub(crate) fn define_table(cx: &mut Context, table: Table) {
    let mut state = MetaState::default();
    state.cluster.revision = 1;
    state.tables.insert(1, Table { id: 1, ..table });
    cx.view = cx.view.next(state, None).into();
    let replica = cx.replicas.get_mut(&GROUP).expect("the replica exists");
    let partition = replica.partition_mut().expect("the replica is a partition");
    let state = partition.state.replica_mut();
    (state.table, state.end) = (1, table_end(1));
    cx.refresh_definition(GROUP);
}
