//! Tests of a node and a leader that exchange their messages without delay. The simulator covers
//! several nodes, faults and elections.

use std::task::Waker;

use super::*;
use crate::api::capacity::{Direction, LimitKind};
use crate::ids::NodeId;
use crate::meta::MetaState;
use crate::meta::fixtures::{apply, attribute, named, single_node_cluster};
use crate::meta::records::{AutoScaling, Enforcement, Index, ScalingPolicy, Settings};
use crate::meta::wire::{
    Change, Configure, CreateTable, MetaRejection, ScaleUnits, SetAutoScaling, TableName,
};
use crate::time::{Now, TICK_US};
use crate::wire::capacity::{
    BucketId, CapacityRequest, Grant, LeaseReport, UnitUsage, UsageReport,
};

/// The keyspaces of the fixture.
const TABLE: u64 = 1;
const INDEX: u64 = 2;
const NEIGHBOUR: u64 = 3;

struct Node {
    state: MetaState,
    quotas: Quotas,
    broker: parking_lot::Mutex<Broker>,
}

/// Returns a node with a table of 10 units that has an index of 1 unit, and an on-demand table.
fn node(enforcement: Enforcement, table_limit: u64) -> Node {
    let mut state = single_node_cluster();
    let settings = Settings {
        enforcement: enforcement as i32,
        table_read_units_max: table_limit,
        ..Settings::default()
    };
    let configure = Configure {
        replication_factor: 0,
        settings: Some(settings),
    };
    apply(&mut state, Change::Configure(configure));
    let index = Index {
        name: "i".into(),
        hash: vec![attribute("g")],
        read_units: 1,
        write_units: 1,
        ..Index::default()
    };
    let table = CreateTable {
        table: named(),
        hash: attribute("k"),
        read_units: 10,
        write_units: 10,
        indexes: vec![index],
        ..CreateTable::default()
    };
    apply(&mut state, Change::CreateTable(table));
    apply(&mut state, Change::TableReady(TABLE));
    let neighbour = CreateTable {
        table: TableName {
            name: "neighbour".into(),
            ..named()
        },
        hash: attribute("k"),
        ..CreateTable::default()
    };
    apply(&mut state, Change::CreateTable(neighbour));
    Node {
        state,
        quotas: Quotas::default(),
        broker: Default::default(),
    }
}

impl Node {
    fn exchange(&self, now_us: u64) {
        while let Some(request) = self.quotas.next_request(1, now_us) {
            let mut broker = self.broker.lock();
            let response = broker.on_request(&self.state, 1, NodeId(1), &request, now_us);
            self.quotas
                .on_response(&self.state, 1, &response.unwrap(), now_us);
        }
    }

    fn tick(&self, now_us: u64) {
        self.quotas.tick(&self.state, 0, 1, now_us);
        self.exchange(now_us);
    }

    fn open(
        &self,
        keyspace: u64,
        direction: Direction,
        now_us: u64,
    ) -> (Reservation<'_>, Admission) {
        let demand = Demand {
            keyspace,
            direction,
            shape: Shape::Items,
            items: 1,
            units_min: 1.0,
        };
        let (mut reservation, mut admission) =
            self.quotas.reserve(&self.state, demand, now_us).unwrap();
        self.exchange(now_us);
        if matches!(admission, Admission::Wait { .. }) {
            admission = reservation.poll(now_us, Waker::noop());
        }
        (reservation, admission)
    }

    /// Sends up to `count` requests at one instant, each of which costs one unit, and one more in
    /// the index. Returns the number that were admitted before the first rejection.
    fn flood(&self, keyspace: u64, direction: Direction, count: u32) -> (u32, Option<Rejected>) {
        for admitted in 0..count {
            match self.open(keyspace, direction, SECOND_US) {
                (reservation, Admission::Admitted { .. }) => {
                    reservation.finish(1.0, |_| 1.0, SECOND_US)
                }
                (_, Admission::Rejected(rejected)) => return (admitted, Some(rejected)),
                (_, Admission::Wait { .. }) => panic!("the leader has not decided"),
            }
        }
        (count, None)
    }
}

fn limit_of(rejected: Option<Rejected>) -> (LimitKind, Option<String>) {
    match rejected {
        Some(Rejected::Limit(exceeded)) => (exceeded.kind, exceeded.index),
        other => panic!("no limit was exceeded: {other:?}"),
    }
}

#[test]
fn a_new_table_has_its_full_burst() {
    let (admitted, rejected) = node(Enforcement::All, 0).flood(TABLE, Direction::Read, 9000);
    assert_eq!(admitted, 3000);
    assert_eq!(limit_of(rejected), (LimitKind::Provisioned, None));
}

#[test]
fn an_index_without_capacity_throttles_writes_to_its_table() {
    let node = node(Enforcement::All, 0);
    let (admitted, rejected) = node.flood(TABLE, Direction::Write, 9000);
    assert!((300..=301).contains(&admitted), "{admitted}");
    let index = Some("i".to_owned());
    assert_eq!(limit_of(rejected), (LimitKind::Provisioned, index));
    assert_eq!(node.flood(INDEX, Direction::Read, 9000).0, 300);
    assert_eq!(node.flood(TABLE, Direction::Read, 9000).0, 3000);
}

#[test]
fn each_mode_enforces_its_limits_and_counts_the_others() {
    let limits = node(Enforcement::Limits, 0);
    assert_eq!(limits.flood(TABLE, Direction::Read, 4000), (4000, None));
    let reading = limits.quotas.readings(10).remove(0);
    assert_eq!(reading.total.consumed, 4000.0);
    assert_eq!(reading.total.throttled_requests, 0);
    assert!((999..=1000).contains(&reading.unenforced_requests));

    let (admitted, rejected) = node(Enforcement::Limits, 50).flood(NEIGHBOUR, Direction::Read, 99);
    assert_eq!(admitted, 50);
    assert_eq!(limit_of(rejected), (LimitKind::TableLimit, None));
    let off = node(Enforcement::Off, 50);
    assert_eq!(off.flood(NEIGHBOUR, Direction::Read, 99), (99, None));
}

#[test]
fn an_idle_node_stops_sending_once_the_bucket_is_full_again() {
    let node = node(Enforcement::All, 0);
    node.flood(TABLE, Direction::Read, 1000);
    let mut last_request_s = 0;
    for second in 2..200 {
        let now_us = second * SECOND_US;
        node.quotas.tick(&node.state, 0, 1, now_us);
        if let Some(request) = node.quotas.next_request(1, now_us) {
            let mut broker = node.broker.lock();
            let response = broker.on_request(&node.state, 1, NodeId(1), &request, now_us);
            let quotas = &node.quotas;
            quotas.on_response(&node.state, 1, &response.unwrap(), now_us);
            last_request_s = second;
        }
    }
    assert!((100..=102).contains(&last_request_s), "{last_request_s}");
}

/// Returns what the leader of term 2 grants to a node that wants 50 units of the table, after the
/// leader of term 1 has announced that the bucket holds `heard_level`.
fn grant_after_election(heard_level: f64) -> Grant {
    let report = LeaseReport {
        bucket: BucketId {
            keyspace: TABLE,
            ..BucketId::default()
        },
        wanted: 50.0,
        demand: 50.0,
        heard_term: 1,
        heard_level,
        ..LeaseReport::default()
    };
    let request = CapacityRequest {
        sequence: 1,
        leases: vec![report],
        ..CapacityRequest::default()
    };
    let state = node(Enforcement::All, 0).state;
    let response = Broker::default().on_request(&state, 2, NodeId(1), &request, 0);
    response.unwrap().grants[0]
}

#[test]
fn an_election_does_not_refill_a_bucket() {
    assert_eq!(grant_after_election(20.0).tokens, 20.0);
}

/// Otherwise a small rate would starve many nodes.
#[test]
fn a_grant_may_be_less_than_a_unit() {
    assert_eq!(grant_after_election(0.5).tokens, 0.5);
}

#[test]
fn a_repeated_response_adds_no_tokens() {
    let admitted = |responses| {
        let node = node(Enforcement::Limits, 50);
        let demand = Demand {
            keyspace: NEIGHBOUR,
            direction: Direction::Read,
            shape: Shape::Items,
            items: 1,
            units_min: 1.0,
        };
        let reserve = |_| node.quotas.reserve(&node.state, demand, 0).unwrap().0;
        let mut batch: Vec<_> = (0..99).map(reserve).collect();
        let request = node.quotas.next_request(1, 0).unwrap();
        let mut broker = node.broker.lock();
        let response = broker.on_request(&node.state, 1, NodeId(1), &request, 0);
        let response = response.unwrap();
        (0..responses).for_each(|_| node.quotas.on_response(&node.state, 1, &response, 0));
        let polled = batch.iter_mut().map(|r| r.poll(0, Waker::noop()));
        let admitted = polled.filter(|admission| matches!(admission, Admission::Admitted { .. }));
        admitted.count()
    };
    assert_eq!([1, 2].map(admitted), [25, 25]);
}

#[test]
fn a_batch_is_admitted_on_credit_if_the_grant_is_late() {
    let node = node(Enforcement::All, 0);
    let demand = Demand {
        keyspace: INDEX,
        direction: Direction::Read,
        shape: Shape::Items,
        items: 1,
        units_min: 1.0,
    };
    let reserve = |_| node.quotas.reserve(&node.state, demand, 0).unwrap().0;
    let mut batch: Vec<_> = (0..40).map(reserve).collect();
    let polled = batch.iter_mut().map(|r| r.poll(50_000, Waker::noop()));
    let admitted = polled.filter(|admission| matches!(admission, Admission::Admitted { .. }));
    assert!((25..=26).contains(&admitted.count()));
}

#[test]
fn a_batch_waits_for_a_grant_if_the_bucket_was_empty_a_second_ago() {
    let node = node(Enforcement::Limits, 100);
    assert!(node.flood(NEIGHBOUR, Direction::Read, 200).1.is_some());
    let demand = Demand {
        keyspace: NEIGHBOUR,
        direction: Direction::Read,
        shape: Shape::Items,
        items: 1,
        units_min: 1.0,
    };
    // The node holds 50 tokens by now, and the bucket has the other 50.
    let now_us = 2 * SECOND_US;
    let reserve = |_| node.quotas.reserve(&node.state, demand, now_us).unwrap().0;
    let mut batch: Vec<_> = (0..75).map(reserve).collect();
    node.exchange(now_us);
    let polled = batch.iter_mut().map(|r| r.poll(now_us, Waker::noop()));
    let admitted = polled.filter(|admission| matches!(admission, Admission::Admitted { .. }));
    assert_eq!(admitted.count(), 75);
}

#[test]
fn a_stream_read_waits_in_the_queue_of_its_table_but_uses_no_capacity() {
    let read = |keyspace: u64| Demand {
        keyspace,
        direction: Direction::Read,
        shape: Shape::Stream,
        items: 1,
        units_min: 0.0,
    };
    let limited = node(Enforcement::All, 0);
    assert!(limited.flood(TABLE, Direction::Read, 9000).1.is_some());
    let (quotas, before) = (&limited.quotas, limited.quotas.readings(10));
    let (reservation, admission) = quotas
        .reserve(&limited.state, read(TABLE), SECOND_US)
        .unwrap();
    assert_eq!(admission, Admission::Admitted { must_yield: false });
    reservation.finish(5.0, |_| 0.0, SECOND_US);
    assert_eq!(quotas.readings(10), before);

    let busy = node(Enforcement::Off, 0);
    let now_us = overload(&busy, true, 1_000);
    let open = |_| {
        busy.quotas
            .reserve(&busy.state, read(NEIGHBOUR), now_us)
            .unwrap()
    };
    let reads: Vec<_> = (0..17).map(open).collect();
    assert!(matches!(reads[15].1, Admission::Admitted { .. }));
    assert!(matches!(reads[16].1, Admission::Wait { .. }));
}

#[test]
fn a_failed_write_pays_for_the_work_that_it_may_have_done() {
    let consumed = |failure| {
        let node = node(Enforcement::Off, 0);
        node.open(TABLE, Direction::Write, 0)
            .0
            .finish(50.0, |_| 50.0, 0);
        node.open(TABLE, Direction::Write, 0).0.fail(failure, 0);
        let readings = node.quotas.readings(10);
        [0, 1].map(|at| readings[at].total.consumed.round() - 50.0)
    };
    assert_eq!(consumed(Failure::NotRun), [0.0, 0.0]);
    assert_eq!(consumed(Failure::Measured(3.0)), [3.0, 0.0]);
    assert_eq!(consumed(Failure::AtLeast(3.0)), [10.0, 0.0]);
    assert_eq!(consumed(Failure::Unknown), [10.0, 10.0]);
}

/// Runs 100 requests of 50 ms at a time for three seconds, after one that took `alone_us`. They
/// all fail. Returns the time at the end.
fn overload(node: &Node, with_neighbour: bool, alone_us: u64) -> u64 {
    let mut now_us = 0;
    let (alone, _) = node.open(NEIGHBOUR, Direction::Write, now_us);
    alone.finish(1.0, |_| 0.0, alone_us);
    for _ in 0..30 {
        let reservations: Vec<_> = (0..100)
            .map(|_| node.open(NEIGHBOUR, Direction::Write, now_us))
            .collect();
        for (reservation, admission) in reservations {
            if matches!(admission, Admission::Admitted { .. }) {
                reservation.fail(Failure::AtLeast(1.0), now_us + 50_000);
            }
        }
        if with_neighbour {
            let (_, admission) = node.open(TABLE, Direction::Read, now_us);
            assert_eq!(admission, Admission::Admitted { must_yield: false });
        }
        now_us += TICK_US;
        node.tick(now_us);
    }
    now_us
}

#[test]
fn a_table_without_a_limit_is_counted_exactly_without_its_shared_lock() {
    let node = node(Enforcement::All, 0);
    let open = || node.open(NEIGHBOUR, Direction::Read, 0).0;
    let [first, second] = [open(), open()];
    assert!(second.table.lock().original.is_some(), "it is in a copy");
    for reservation in [first, second] {
        reservation.finish(1.0, |_| 0.0, 0);
    }
    std::thread::scope(|scope| {
        let flood = || node.flood(NEIGHBOUR, Direction::Read, 5_000);
        let threads = [(); 3].map(|()| scope.spawn(flood));
        while !threads.iter().all(|thread| thread.is_finished()) {
            node.quotas.tick(&node.state, 0, 1, 0);
            std::thread::yield_now();
        }
    });
    assert_eq!(node.quotas.readings(10)[0].total.consumed, 15_002.0);
}

#[test]
fn requests_that_began_without_a_limit_count_toward_it() {
    let node = node(Enforcement::Off, 0);
    node.open(TABLE, Direction::Read, 0);
    let open = |now_us| node.open(NEIGHBOUR, Direction::Write, now_us);
    let stuck: Vec<_> = (0..1024).map(|_| open(0).0).collect();
    (1..20).for_each(|tick| node.tick(tick * TICK_US));
    let (mut next, admission) = open(20 * TICK_US);
    assert!(matches!(admission, Admission::Wait { .. }));
    drop(stuck);
    let admission = next.poll(20 * TICK_US, Waker::noop());
    assert!(matches!(admission, Admission::Admitted { .. }));
    let others: Vec<_> = (0..1023).map(|_| open(20 * TICK_US)).collect();
    assert!(matches!(others[1022].1, Admission::Admitted { .. }));
}

#[test]
fn a_new_limit_applies_to_the_next_request() {
    let mut node = node(Enforcement::Limits, 0);
    assert_eq!(node.flood(NEIGHBOUR, Direction::Read, 99), (99, None));
    let configure = Configure {
        replication_factor: 0,
        settings: Some(Settings {
            enforcement: Enforcement::Limits as i32,
            table_read_units_max: 50,
            ..Settings::default()
        }),
    };
    apply(&mut node.state, Change::Configure(configure));
    assert_eq!(node.flood(NEIGHBOUR, Direction::Read, 99).0, 50);
    assert_eq!(node.quotas.readings(10)[0].total.consumed, 149.0);
}

#[test]
fn a_table_without_neighbours_may_use_the_whole_node() {
    let node = node(Enforcement::Off, 0);
    overload(&node, false, 1_000);
    assert_eq!(node.quotas.concurrency_limit(), None);
}

#[test]
fn requests_that_are_always_slow_are_no_overload() {
    let node = node(Enforcement::Off, 0);
    overload(&node, true, 40_000);
    assert_eq!(node.quotas.concurrency_limit(), None);
}

#[test]
fn requests_without_a_response_are_bounded_but_leave_room_for_other_partitions() {
    let node = node(Enforcement::Off, 0);
    node.open(TABLE, Direction::Read, 0);
    let open = |_| node.open(NEIGHBOUR, Direction::Write, 0).0;
    let mut stuck: Vec<_> = (0..100).map(open).collect();
    for tick in 1..40 {
        if tick >= 10 {
            stuck.pop().unwrap().fail(Failure::Unknown, tick * TICK_US);
        }
        if tick == 36 {
            // A single slow request does not make the others count as an overload.
            open(0).fail(Failure::AtLeast(1.0), 50_000);
        }
        node.tick(tick * TICK_US);
    }
    assert_eq!(node.quotas.concurrency_limit(), Some(1024));
    let (_, admission) = node.open(NEIGHBOUR, Direction::Read, 40 * TICK_US);
    assert_eq!(admission, Admission::Admitted { must_yield: false });
}

#[test]
fn a_transaction_holds_no_slots_while_it_waits_for_another_table() {
    let node = node(Enforcement::Off, 0);
    let now_us = overload(&node, true, 1_000);
    let open = || node.open(TABLE, Direction::Write, now_us);
    let mut transactions: Vec<_> = (0..16).map(|_| open().0).collect();
    assert!(matches!(open().1, Admission::Wait { .. }));
    transactions.iter_mut().for_each(|one| one.pause());
    assert!(matches!(open().1, Admission::Admitted { .. }));
    transactions.iter_mut().for_each(|one| one.resume(now_us));
    assert!(matches!(open().1, Admission::Wait { .. }));
    transactions[0].pause();
    drop(transactions);
    assert!(matches!(open().1, Admission::Admitted { .. }));
}

#[test]
fn usage_from_a_long_outage_is_not_reported_as_a_peak() {
    let node = node(Enforcement::Off, 0);
    for second in 1..=60 {
        let now_us = second * SECOND_US;
        let demand = Demand {
            keyspace: TABLE,
            direction: Direction::Read,
            shape: Shape::Items,
            items: 1,
            units_min: 1.0,
        };
        let (reservation, _) = node.quotas.reserve(&node.state, demand, now_us).unwrap();
        reservation.finish(1.0, |_| 0.0, now_us);
        node.quotas.tick(&node.state, 0, 1, now_us);
        assert!(node.quotas.next_request(1, now_us).is_some());
    }
    node.tick(61 * SECOND_US);
    let (reservation, _) = node.open(TABLE, Direction::Read, 61 * SECOND_US);
    reservation.finish(1.0, |_| 0.0, 61 * SECOND_US);
    node.quotas.tick(&node.state, 0, 1, 62 * SECOND_US);
    let request = node.quotas.next_request(1, 62 * SECOND_US).unwrap();
    let reported: f64 = request.usage.iter().map(|one| one.usage.consumed).sum();
    assert_eq!(reported, 1.0);
}

#[test]
fn under_overload_the_busy_table_queues_and_is_throttled_first() {
    let node = node(Enforcement::Off, 0);
    let mut now_us = overload(&node, true, 1_000);
    assert_eq!(node.quotas.concurrency_limit(), Some(16));

    let open = || node.open(NEIGHBOUR, Direction::Write, now_us);
    let mut running: Vec<_> = (0..16).map(|_| open().0).collect();
    let [(mut first, _), (mut second, waits)] = [open(), open()];
    let until_us = now_us + SECOND_US;
    assert_eq!(waits, Admission::Wait { until_us });
    running.pop();
    assert_eq!(second.poll(now_us, Waker::noop()), waits);
    let admitted = first.poll(now_us, Waker::noop());
    assert!(matches!(admitted, Admission::Admitted { .. }));
    let overload = Admission::Rejected(Rejected::Overload);
    assert_eq!(second.poll(until_us, Waker::noop()), overload);
    let queued: Vec<_> = (0..511).map(|_| open().0).collect();
    let last = open();
    assert_eq!((&last.1, open().1), (&waits, overload));
    // The longest queue is full, but another table can still wait.
    let other = |_| node.open(TABLE, Direction::Read, now_us);
    let others: Vec<_> = (0..17).map(other).collect();
    assert_eq!(others[16].1, waits);

    drop((running, first, second, queued, last, others));
    for _ in 0..30 {
        now_us += TICK_US;
        node.open(TABLE, Direction::Read, now_us);
        node.open(NEIGHBOUR, Direction::Read, now_us);
        node.tick(now_us);
    }
    assert_eq!(node.quotas.concurrency_limit(), None);
}

#[test]
fn the_leader_scales_a_table_and_its_index_by_their_demand() {
    let mut state = node(Enforcement::All, 0).state;
    let mut set = |min, target_percent| {
        let policy = ScalingPolicy {
            min,
            max: 100,
            target_percent,
        };
        let auto_scaling = Some(AutoScaling {
            read: None,
            write: Some(policy),
        });
        let change = SetAutoScaling {
            table: named(),
            auto_scaling,
        };
        apply(&mut state, Change::SetAutoScaling(change)).rejection()
    };
    for (min, target) in [(0, 50), (101, 50), (1, 19), (1, 91)] {
        assert_eq!(set(min, target), MetaRejection::Invalid);
    }
    assert_eq!(set(1, 50), MetaRejection::None);

    let (mut ledger, mut scaler) = (UsageLedger::default(), scaling::AutoScaler::default());
    let report = |keyspace, consumed, throttled| UsageReport {
        keyspace,
        direction: Direction::Write as i32,
        usage: UnitUsage {
            consumed,
            throttled,
            throttled_requests: 0,
        },
    };
    let at = |minute: u64| Now {
        mono_us: minute * 60 * SECOND_US,
        wall_ms: minute * 60_000,
    };
    assert_eq!(ledger.close_minute(at(1)), None);
    let mut changes = Vec::new();
    for minute in 2..=3 {
        let reports = [report(TABLE, 480.0, 0.0), report(INDEX, 20.0, 460.0)];
        ledger.record(&state, &reports, at(minute).mono_us);
        changes = scaler.on_minute(&state, &ledger.close_minute(at(minute)).unwrap());
    }
    let scale = ScaleUnits { changes, at_ms: 7 };
    apply(&mut state, Change::ScaleUnits(scale.clone()));
    let table = state.tables.get(&TABLE).unwrap();
    assert_eq!((table.read_units, table.write_units), (10, 16));
    assert_eq!(table.indexes[0].write_units, 2);
    let history = table.settings.as_ref().unwrap().index_settings("i");
    assert_eq!(history.unwrap().units.unwrap().increased_ms, 7);

    let revision = state.revision();
    apply(&mut state, Change::ScaleUnits(scale));
    assert_eq!(
        state.revision(),
        revision,
        "the units are no longer the same"
    );
}
