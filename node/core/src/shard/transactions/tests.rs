//! Tests of the coordinator with hand-written responses.

use super::*;
use crate::api::Action;
use crate::shard::Output;
use crate::shard::example;
use crate::shard::io::TransactRead;
use crate::store::memory::MemoryStore;
use crate::time::Now;
use crate::transactions::record;

const NUMBER: u64 = 1;
const DEADLINE_US: u64 = 10_000_000;

fn start() -> Shard {
    let store = MemoryStore::default();
    Shard::start(example::config(), &store, &[], Now::default()).unwrap()
}

/// A reactor with a transaction of `items` items, none of which has responded.
fn begun(items: usize, has_client_token: bool) -> Shard {
    let mut shard = start();
    let place = |row| Place {
        table: 1,
        row: vec![row].into(),
    };
    let running = Running {
        token: Some(9),
        caller: Caller::default(),
        has_client_token,
        digest: Bytes::new(),
        attempt: record::attempt(7, "account", None, Bytes::from_static(b"me")),
        places: (0..items as u8).map(place).collect(),
        started: 0,
        deadline_us: DEADLINE_US,
        commit: false,
        prepared: vec![None; items],
        left: items,
        freed: BTreeSet::new(),
        finishing: 0,
        ending: false,
        unfinished: false,
        committed: Hybrid::default(),
        version: None,
        done_before: None,
        sizes: Vec::new(),
        result: None,
    };
    shard.coordinator.running.insert(NUMBER, running);
    shard
}

fn prepared() -> Result<Written, Error> {
    Ok(Written::default())
}

fn failed() -> Result<Written, Error> {
    Err(Error::ConditionFailed { item: None })
}

/// The items that were sent a finish, and whether the record was sent an abort.
fn told(shard: &Shard) -> (Vec<usize>, bool) {
    let sent = || shard.coordinator.sends.values();
    let finish = |sent: &Sent| match sent {
        Sent::Finish(_, at) => Some(*at),
        _ => None,
    };
    let settles = sent().any(|sent| matches!(sent, Sent::Settle(_)));
    (sent().filter_map(finish).collect(), settles)
}

/// Completes all finish requests, and returns the response to the client.
fn end(shard: &mut Shard) -> Option<Result<Transacted, TransactError>> {
    for at in told(shard).0 {
        shard.on_finished(NUMBER, at, prepared());
    }
    answer(shard)
}

fn answer(shard: &mut Shard) -> Option<Result<Transacted, TransactError>> {
    shard.out.drain(..).find_map(|output| match output {
        Output::Transacted { result, .. } => Some(result),
        _ => None,
    })
}

#[test]
fn a_refusal_frees_what_is_prepared_though_others_are_waited_for() {
    let mut shard = begun(3, false);
    shard.on_prepared(NUMBER, 0, prepared());
    assert_eq!(told(&shard), (vec![], false));
    shard.on_prepared(NUMBER, 1, failed());
    assert_eq!(told(&shard), (vec![0], false));
    shard.on_prepared(NUMBER, 2, prepared());
    assert_eq!(told(&shard), (vec![0, 2], false), "each once");
    let errors = vec![None, failed().err(), None];
    assert_eq!(end(&mut shard), Some(Err(TransactError::Cancelled(errors))));
}

#[test]
fn a_commit_that_surely_did_not_happen_frees_the_items_at_once() {
    for (error, settles) in [
        (Error::Throttled(String::new()), false),
        (Error::Unavailable(String::new()), false),
        (Error::OutcomeUnknown(String::new()), true),
    ] {
        let mut shard = begun(2, false);
        shard.on_prepared(NUMBER, 0, prepared());
        shard.on_prepared(NUMBER, 1, prepared());
        shard.on_committed(NUMBER, Err(error.clone()));
        if settles {
            assert_eq!(told(&shard), (vec![], true));
            continue;
        }
        assert_eq!(told(&shard), (vec![0, 1], false));
        assert_eq!(end(&mut shard), Some(Err(TransactError::Failed(error))));
    }
}

#[test]
fn a_refusal_under_a_token_is_none_as_long_as_its_record_can_not_be_read() {
    let is_unknown = |looked| {
        let mut shard = begun(2, true);
        shard.on_prepared(NUMBER, 0, prepared());
        shard.on_prepared(NUMBER, 1, failed());
        assert_eq!(answer(&mut shard), None, "it may have been done before");
        shard.on_looked(NUMBER, looked);
        match end(&mut shard) {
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
fn a_repetition_is_answered_only_once_its_own_intents_are_gone() {
    let mut shard = begun(1, true);
    shard.on_prepared(NUMBER, 0, prepared());
    let attempt = record::attempt(7, "account", None, Bytes::from_static(b"the first"));
    let places = shard.coordinator.running[&NUMBER].places.clone();
    let Some(Action::Put(open)) =
        record::commit(&attempt, &Bytes::new(), places, &[9000], 0).action
    else {
        panic!("a commit is a put");
    };
    shard.coordinator.next = NUMBER;
    shard.on_committed(NUMBER, Err(Error::ConditionFailed { item: Some(open) }));
    let first = NUMBER + 1;
    shard.on_finished(first, 0, prepared());
    assert_eq!(answer(&mut shard), None);
    shard.on_finished(NUMBER, 0, prepared());
    assert_eq!(answer(&mut shard), None, "the first may not have ended");
    shard.on_finished(first, 0, prepared());
    assert_eq!(answer(&mut shard), Some(Ok(Transacted::Before(vec![9000]))));
}

#[test]
fn a_record_that_was_refused_is_closed_again_but_not_for_ever() {
    let mut shard = begun(1, false);
    shard.on_prepared(NUMBER, 0, prepared());
    shard.on_committed(NUMBER, prepared());
    assert!(matches!(end(&mut shard), Some(Ok(_))));
    let sent_again = |shard: &mut Shard, result| {
        let closing = std::mem::take(&mut shard.coordinator.closing);
        shard.on_closed(closing, &result);
        !shard.coordinator.closing.is_empty()
    };
    let refused = || Err(Error::Throttled(String::new()));
    let again = (0..100).take_while(|_| sent_again(&mut shard, refused()));
    assert_eq!(again.count(), 9);
}

/// A reactor with a read transaction of `items` items.
fn reads(items: u8) -> Shard {
    let mut shard = start();
    let get = |row| Get {
        row: vec![row].into(),
        transactional: true,
        ..Default::default()
    };
    shard.on_transact_read(TransactRead {
        token: 9,
        caller: Caller::default(),
        gets: (0..items).map(get).collect(),
        deadline_us: DEADLINE_US,
    });
    shard
}

fn got(item: Option<&Bytes>, version: u64) -> Got {
    Got {
        item: item.cloned(),
        version,
    }
}

#[test]
fn an_item_is_read_again_only_if_it_has_changed() {
    let mut shard = reads(2);
    let [a, b, c] = ["a", "b", "c"].map(Bytes::from);
    for round in [
        [got(Some(&a), 1), got(Some(&b), 2)],
        [got(None, 1), got(None, 3)],
        [got(None, 1), got(Some(&c), 3)],
    ] {
        assert_eq!(answer(&mut shard), None);
        for (at, got) in round.into_iter().enumerate() {
            shard.on_transaction_read(NUMBER, at, Ok(got));
        }
    }
    let found = vec![got(Some(&a), 1), got(Some(&c), 3)];
    assert_eq!(answer(&mut shard), Some(Ok(Transacted::Read(found))));
    assert_eq!(shard.coordinator.read_bytes, 0);
}

#[test]
fn what_reads_hold_together_is_bounded() {
    let mut shard = reads(3);
    let half = Bytes::from(vec![0; READ_BYTES_MAX / 2]);
    for at in 0..2 {
        shard.on_transaction_read(NUMBER, at, Ok(got(Some(&half), 1)));
    }
    assert_eq!(answer(&mut shard), None);
    shard.on_transaction_read(NUMBER, 2, Ok(got(Some(&half), 1)));
    assert!(matches!(
        answer(&mut shard),
        Some(Err(TransactError::Failed(Error::Throttled(_))))
    ));
    assert_eq!(shard.coordinator.read_bytes, 0);
}
