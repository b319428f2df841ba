//! Tests of the coordinator with hand-written responses.

use std::collections::BTreeSet;

use bytes::Bytes;

use super::record_queries::status_in;
use super::{Purpose, WriteTransaction};
use crate::admission::TRANSACTION_READ_BYTES_MAX;
use crate::api::{Action, Caller, Error, Get, GetResponse, PageResponse, Response, WriteResponse};
use crate::context::io::{Output, TransactError, TransactRead, TransactResult};
use crate::context::partitions::RecordQuery;
use crate::ids::GroupId;
use crate::meta::MetaState;
use crate::meta::records::{Record, TRANSACTIONS_ACCOUNT, TRANSACTIONS_TABLE, Table, TableState};
use crate::partition::intents::AttemptStatus;
use crate::reactor::{Reactor, fixtures};
use crate::store::memory::MemoryStore;
use crate::stored::fixtures::GARBAGE;
use crate::time::{HlcTimestamp, Now};
use crate::transactions::record;
use crate::transactions::record::ItemLocation;

const NUMBER: u64 = 1;
const DEADLINE_US: u64 = 10_000_000;

fn start() -> Reactor {
    let store = MemoryStore::default();
    Reactor::start(fixtures::config(), &store, &[], Now::default()).unwrap()
}

/// A reactor with a transaction of `items` items, none of which has responded.
fn with_transaction(items: usize, has_client_token: bool) -> Reactor {
    let mut reactor = start();
    let place = |row| ItemLocation {
        table: 1,
        row: vec![row].into(),
    };
    let running = WriteTransaction {
        token: Some(9),
        caller: Caller::default(),
        has_client_token,
        digest: Bytes::new(),
        attempt: record::attempt(7, "account", None, Bytes::from_static(b"me")),
        locations: (0..items as u8).map(place).collect(),
        started: 0,
        deadline_us: DEADLINE_US,
        commit: false,
        prepared: vec![None; items],
        left: items,
        aborted: BTreeSet::new(),
        finishing: 0,
        ending: false,
        unfinished: false,
        committed: HlcTimestamp::default(),
        commit_timestamp: HlcTimestamp::default(),
        version: None,
        earlier_commit: None,
        request: None,
        sizes: Vec::new(),
        result: None,
    };
    reactor.coordinator.running.insert(NUMBER, running);
    reactor
}

fn prepared() -> Result<WriteResponse, Error> {
    Ok(WriteResponse::default())
}

fn failed() -> Result<WriteResponse, Error> {
    Err(Error::ConditionFailed { item: None })
}

/// The items that were sent a finish, and whether the record was sent an abort.
fn finishes_sent(reactor: &Reactor) -> (Vec<usize>, bool) {
    let sends = || reactor.coordinator.sends.values();
    let finish = |purpose: &Purpose| match purpose {
        Purpose::Finish(_, at) => Some(*at),
        _ => None,
    };
    let aborts = sends().any(|purpose| matches!(purpose, Purpose::Abort(_)));
    (sends().filter_map(finish).collect(), aborts)
}

/// Completes all finish requests, and returns the response to the client.
fn end(reactor: &mut Reactor) -> Option<Result<TransactResult, TransactError>> {
    for at in finishes_sent(reactor).0 {
        reactor
            .coordinator
            .on_finished(&mut reactor.cx, NUMBER, at, prepared());
    }
    response(reactor)
}

fn response(reactor: &mut Reactor) -> Option<Result<TransactResult, TransactError>> {
    reactor
        .cx
        .outbox
        .outputs
        .drain(..)
        .find_map(|output| match output {
            Output::TransactResult { result, .. } => Some(result),
            _ => None,
        })
}

#[test]
fn rejection_releases_prepared_items_immediately() {
    let mut reactor = with_transaction(3, false);
    reactor
        .coordinator
        .on_prepared(&mut reactor.cx, NUMBER, 0, prepared());
    assert_eq!(finishes_sent(&reactor), (vec![], false));
    reactor
        .coordinator
        .on_prepared(&mut reactor.cx, NUMBER, 1, failed());
    assert_eq!(finishes_sent(&reactor), (vec![0], false));
    reactor
        .coordinator
        .on_prepared(&mut reactor.cx, NUMBER, 2, prepared());
    assert_eq!(
        finishes_sent(&reactor),
        (vec![0, 2], false),
        "each item is finished once"
    );
    let errors = vec![None, failed().err(), None];
    assert_eq!(
        end(&mut reactor),
        Some(Err(TransactError::Cancelled(errors)))
    );
}

#[test]
fn definite_commit_failure_releases_items() {
    for (error, aborts) in [
        (Error::Throttled(String::new()), false),
        (Error::Unavailable(String::new()), false),
        (Error::OutcomeUnknown(String::new()), true),
    ] {
        let mut reactor = with_transaction(2, false);
        reactor
            .coordinator
            .on_prepared(&mut reactor.cx, NUMBER, 0, prepared());
        reactor
            .coordinator
            .on_prepared(&mut reactor.cx, NUMBER, 1, prepared());
        reactor
            .coordinator
            .on_committed(&mut reactor.cx, NUMBER, Err(error.clone()));
        if aborts {
            assert_eq!(finishes_sent(&reactor), (vec![], true));
            continue;
        }
        assert_eq!(finishes_sent(&reactor), (vec![0, 1], false));
        assert_eq!(end(&mut reactor), Some(Err(TransactError::Failed(error))));
    }
}

#[test]
fn outcome_is_unknown_if_token_record_is_unreadable() {
    let is_unknown = |record_read| {
        let mut reactor = with_transaction(2, true);
        reactor
            .coordinator
            .on_prepared(&mut reactor.cx, NUMBER, 0, prepared());
        reactor
            .coordinator
            .on_prepared(&mut reactor.cx, NUMBER, 1, failed());
        assert_eq!(
            response(&mut reactor),
            None,
            "an earlier attempt may have committed"
        );
        reactor
            .coordinator
            .on_record_read(&mut reactor.cx, NUMBER, record_read);
        match end(&mut reactor) {
            Some(Err(TransactError::Failed(Error::OutcomeUnknown(_)))) => true,
            Some(Err(TransactError::Cancelled(_))) => false,
            other => panic!("{other:?}"),
        }
    };
    assert!(is_unknown(Err(Error::Unavailable(String::new()))));
    assert!(is_unknown(Ok(Some(Bytes::from_static(b"no record")))));
    assert!(!is_unknown(Ok(None)));
}

#[test]
fn repeated_transaction_responds_after_its_intents_are_gone() {
    let mut reactor = with_transaction(1, true);
    reactor
        .coordinator
        .on_prepared(&mut reactor.cx, NUMBER, 0, prepared());
    let attempt = record::attempt(7, "account", None, Bytes::from_static(b"the first"));
    let locations = reactor.coordinator.running[&NUMBER].locations.clone();
    let Some(Action::Put(open)) = record::commit(
        &attempt,
        &Bytes::new(),
        locations,
        &[9000],
        HlcTimestamp(1),
        0,
    )
    .unwrap()
    .action
    else {
        panic!("a commit is a put");
    };
    reactor.coordinator.next = NUMBER;
    reactor.coordinator.on_committed(
        &mut reactor.cx,
        NUMBER,
        Err(Error::ConditionFailed { item: Some(open) }),
    );
    let first = NUMBER + 1;
    reactor
        .coordinator
        .on_finished(&mut reactor.cx, first, 0, prepared());
    assert_eq!(response(&mut reactor), None);
    reactor
        .coordinator
        .on_finished(&mut reactor.cx, NUMBER, 0, prepared());
    assert_eq!(
        response(&mut reactor),
        None,
        "the first attempt may be incomplete"
    );
    reactor
        .coordinator
        .on_finished(&mut reactor.cx, first, 0, prepared());
    assert_eq!(
        response(&mut reactor),
        Some(Ok(TransactResult::AlreadyCommitted(vec![9000])))
    );
}

#[test]
fn retries_closing_a_limited_number_of_times() {
    let mut reactor = with_transaction(1, false);
    reactor
        .coordinator
        .on_prepared(&mut reactor.cx, NUMBER, 0, prepared());
    reactor
        .coordinator
        .on_committed(&mut reactor.cx, NUMBER, prepared());
    assert!(matches!(end(&mut reactor), Some(Ok(_))));
    let sent_again = |reactor: &mut Reactor, result| {
        let closing = std::mem::take(&mut reactor.coordinator.closing);
        reactor.coordinator.on_closed(closing, &result);
        !reactor.coordinator.closing.is_empty()
    };
    let rejected = || Err(Error::Throttled(String::new()));
    let retries = (0..100).take_while(|_| sent_again(&mut reactor, rejected()));
    assert_eq!(retries.count(), 9);
}

/// A reactor with a read transaction of `items` items.
fn reads(items: u8) -> Reactor {
    let mut reactor = start();
    let get = |row| Get {
        row: vec![row].into(),
        transactional: true,
        ..Default::default()
    };
    reactor.coordinator.on_transact_read(
        &mut reactor.cx,
        TransactRead {
            token: 9,
            caller: Caller::default(),
            gets: (0..items).map(get).collect(),
            deadline_us: DEADLINE_US,
        },
    );
    reactor
}

fn got(item: Option<&Bytes>, version: u64) -> GetResponse {
    GetResponse {
        item: item.cloned(),
        version,
        causality: None,
    }
}

#[test]
fn rereads_only_changed_items() {
    let mut reactor = reads(2);
    let [a, b, c] = ["a", "b", "c"].map(Bytes::from);
    for round in [
        [got(Some(&a), 1), got(Some(&b), 2)],
        [got(None, 1), got(None, 3)],
        [got(None, 1), got(Some(&c), 3)],
    ] {
        assert_eq!(response(&mut reactor), None);
        for (at, got) in round.into_iter().enumerate() {
            reactor
                .coordinator
                .on_transaction_read(&mut reactor.cx, NUMBER, at, Ok(got));
        }
    }
    let found = vec![got(Some(&a), 1), got(Some(&c), 3)];
    assert_eq!(
        response(&mut reactor),
        Some(Ok(TransactResult::Read(found)))
    );
    assert_eq!(reactor.coordinator.read_bytes, 0);
}

#[test]
fn bounds_memory_of_read_transactions() {
    let mut reactor = reads(3);
    let half = Bytes::from(vec![0; TRANSACTION_READ_BYTES_MAX / 2]);
    for at in 0..2 {
        reactor.coordinator.on_transaction_read(
            &mut reactor.cx,
            NUMBER,
            at,
            Ok(got(Some(&half), 1)),
        );
    }
    assert_eq!(response(&mut reactor), None);
    reactor
        .coordinator
        .on_transaction_read(&mut reactor.cx, NUMBER, 2, Ok(got(Some(&half), 1)));
    assert!(matches!(
        response(&mut reactor),
        Some(Err(TransactError::Failed(Error::Throttled(_))))
    ));
    assert_eq!(reactor.coordinator.read_bytes, 0);
}

#[test]
fn undecodable_record_decides_no_transaction() {
    let mut reactor = with_transaction(1, true);
    let (coordinator, cx) = (&mut reactor.coordinator, &mut reactor.cx);
    coordinator.on_prepared(cx, NUMBER, 0, prepared());
    let item = Some(GARBAGE);
    coordinator.on_committed(cx, NUMBER, Err(Error::ConditionFailed { item }));
    assert!(fixtures::has_reported_undecodable(cx));
    assert_eq!(finishes_sent(&reactor), (vec![], false));
    assert!(matches!(
        response(&mut reactor),
        Some(Err(TransactError::Failed(Error::OutcomeUnknown(_))))
    ));
}

#[test]
fn undecodable_record_of_a_client_token_is_reported() {
    let mut reactor = with_transaction(1, true);
    let (coordinator, cx) = (&mut reactor.coordinator, &mut reactor.cx);
    coordinator.on_record_read(cx, NUMBER, Ok(Some(GARBAGE)));
    assert!(fixtures::has_reported_undecodable(cx));
}

#[test]
fn undecodable_record_resolves_no_intent() {
    let cx = &mut start().cx;
    let attempt = record::attempt(7, "account", None, "me".into());
    assert_eq!(
        status_in(cx, Some(GARBAGE), &attempt),
        AttemptStatus::Unknown
    );
    assert!(fixtures::has_reported_undecodable(cx));
}

#[test]
fn intent_with_undecodable_record_key_is_not_aborted() {
    let mut reactor = start();
    let mut attempt = record::attempt(7, "account", None, "me".into());
    attempt.key = GARBAGE;
    let query = RecordQuery {
        group: GroupId(3),
        row: "row".into(),
        number: 1,
        attempt,
        abort: true,
    };
    reactor.coordinator.query_record(&mut reactor.cx, query);
    assert_eq!(reactor.coordinator.next_token, 0, "nothing was sent");
    assert!(fixtures::has_reported_undecodable(&reactor.cx));
}

#[test]
fn undecodable_orphan_is_reported() {
    let (mut reactor, mut state) = (start(), MetaState::default());
    let table = Record::Table(Table {
        account: TRANSACTIONS_ACCOUNT.into(),
        name: TRANSACTIONS_TABLE.into(),
        state: TableState::Active as i32,
        ..Default::default()
    });
    state
        .put_row(&table.key().encode(), Some(table.encode()))
        .unwrap();
    let (coordinator, cx) = (&mut reactor.coordinator, &mut reactor.cx);
    cx.view = cx.view.next(state, None).into();
    let page = PageResponse {
        items: vec![GARBAGE],
        ..Default::default()
    };
    coordinator.on_orphans_scanned(cx, GroupId(3), Ok(Response::Page(page)));
    assert!(fixtures::has_reported_undecodable(cx) && coordinator.len() == 0);
}
