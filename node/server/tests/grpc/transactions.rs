//! Transactions over gRPC. They behave as over HTTP, but have typed cancellation reasons.

use std::time::Duration;

use kv_core::store::{ColumnFamily, KeyRange};
use kv_core::transactions::record::EXPIRES;
use kv_core::transactions::{ACCOUNT, TABLE};
use kv_model::encoding::{self, record::Record};
use kv_proto::kv::transact_write::Action;
use kv_proto::kv::*;
use prost::Message;
use tonic::{Code, Status};

use crate::support::{Server, detail, item, key, number, reason, text};

fn write(action: Action) -> TransactWrite {
    TransactWrite {
        table: "hash".into(),
        action: Some(action),
        ..Default::default()
    }
}

fn put(id: &str, n: &str) -> TransactWrite {
    write(Action::Put(item(&[("a", text(id)), ("n", number(n))])))
}

/// Returns placeholders that define `:v`.
fn values(v: &str) -> Option<Placeholders> {
    Some(Placeholders {
        values: item(&[(":v", number(v))]).attributes,
        ..Default::default()
    })
}

fn add(id: &str, n: &str) -> TransactWrite {
    let update = TransactUpdate {
        key: Some(key(id)),
        update: "ADD n :v".into(),
    };
    TransactWrite {
        placeholders: values(n),
        ..write(Action::Update(update))
    }
}

async fn send(
    server: &mut Server,
    writes: Vec<TransactWrite>,
    token: &str,
) -> Result<TransactWriteResponse, Status> {
    let request = TransactWriteRequest {
        writes,
        token: token.into(),
        return_consumed: true,
    };
    let response = server.kv.transact_write(request).await;
    response.map(tonic::Response::into_inner)
}

/// Reads items of `hash` in one transaction.
async fn read(server: &mut Server, ids: &[&str]) -> Vec<Option<Item>> {
    let get = |id: &&str| TransactGet {
        table: "hash".into(),
        key: Some(key(id)),
        ..Default::default()
    };
    let request = TransactGetRequest {
        gets: ids.iter().map(get).collect(),
        return_consumed: false,
    };
    let response = server.kv.transact_get(request).await.expect("read");
    let items = response.into_inner().items;
    items.into_iter().map(|got| got.item).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn transactions_are_atomic() {
    let mut server = Server::start(&[]).await;
    send(&mut server, vec![put("check", "1"), put("gone", "1")], "")
        .await
        .expect("written");
    let writes = |expected: &str| {
        let check = TransactWrite {
            condition: "n = :v".into(),
            placeholders: values(expected),
            return_on_failure: true,
            ..write(Action::Check(key("check")))
        };
        let delete = TransactWrite {
            condition: "attribute_exists(a)".into(),
            ..write(Action::Delete(key("gone")))
        };
        vec![check, put("put", "2"), add("update", "3"), delete]
    };
    let error = send(&mut server, writes("2"), "")
        .await
        .expect_err("n is 1");
    assert_eq!(error.code(), Code::Aborted);
    assert_eq!(reason(&error), "TransactionCanceledException");
    assert_eq!(
        error.message(),
        "Transaction cancelled, please refer cancellation reasons for specific reasons [ConditionalCheckFailed, None, None, None]"
    );
    let why = detail(&error, "ringkv.kv.v1.TransactionCanceled").expect("reasons");
    let why = TransactionCanceled::decode(&why[..]).expect("a message");
    assert_eq!(why.reasons.len(), 4);
    let failed = CancellationReason {
        code: "ConditionalCheckFailed".into(),
        message: "The conditional request failed".into(),
        item: Some(item(&[("a", text("check")), ("n", number("1"))])),
    };
    let none = CancellationReason {
        code: "None".into(),
        ..Default::default()
    };
    assert_eq!(why.reasons, [failed, none.clone(), none.clone(), none]);
    assert_eq!(read(&mut server, &["put", "update"]).await, [None, None]);

    let done = send(&mut server, writes("1"), "").await.expect("written");
    let consumed = (done.consumed[0].table.as_str(), done.consumed[0].units);
    assert_eq!((done.consumed.len(), consumed), (1, ("hash", 8.0)));
    assert_eq!(
        read(&mut server, &["put", "gone", "update"]).await,
        [
            Some(item(&[("a", text("put")), ("n", number("2"))])),
            None,
            Some(item(&[("a", text("update")), ("n", number("3"))])),
        ]
    );
    let part = TransactGet {
        table: "hash".into(),
        key: Some(key("put")),
        projection: "#n".into(),
        names: [("#n".to_owned(), "n".to_owned())].into(),
    };
    let request = TransactGetRequest {
        gets: vec![part],
        return_consumed: true,
    };
    let got = server.kv.transact_get(request).await.expect("read");
    let got = got.into_inner();
    assert_eq!(got.items[0].item, Some(item(&[("n", number("2"))])));
    assert_eq!(got.consumed[0].units, 2.0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_makes_a_transaction_idempotent() {
    let mut server = Server::start(&[]).await;
    for _ in 0..3 {
        let sent = send(&mut server, vec![add("k", "1")], "token-1").await;
        sent.expect("done, once");
    }
    let found = read(&mut server, &["k"]).await;
    assert_eq!(found, [Some(item(&[("a", text("k")), ("n", number("1"))]))]);
    let other = send(&mut server, vec![add("k", "2")], "token-1").await;
    let other = other.expect_err("another transaction");
    assert_eq!(other.code(), Code::InvalidArgument);
    assert_eq!(reason(&other), "IdempotentParameterMismatchException");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rejects_invalid_transactions_as_over_http() {
    let mut server = Server::start(&[]).await;
    let no_action = TransactWrite {
        table: "hash".into(),
        ..Default::default()
    };
    let many = (0..101).map(|n| put(&n.to_string(), "1")).collect();
    let no_condition = write(Action::Check(key("k")));
    for (writes, token, message) in [
        (
            vec![no_action],
            "",
            "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request",
        ),
        (
            vec![put("k", "1"), add("k", "1")],
            "",
            "Transaction request cannot include multiple operations on one item",
        ),
        (
            many,
            "",
            "Member must have length less than or equal to 100",
        ),
        (vec![no_condition], "", "Member must not be null"),
        (
            vec![put("k", "1")],
            "a token that is longer than is allowed of one",
            "Member must have length less than or equal to 36",
        ),
    ] {
        let error = send(&mut server, writes, token).await.expect_err(message);
        assert_eq!(error.code(), Code::InvalidArgument, "{error:?}");
        assert_eq!(reason(&error), "ValidationException");
        assert!(error.message().contains(message), "{}", error.message());
    }
    assert_eq!(read(&mut server, &["k"]).await, [None]);
    let nowhere = TransactWrite {
        table: "nowhere".into(),
        ..put("k", "1")
    };
    let error = send(&mut server, vec![nowhere], "").await;
    let error = error.expect_err("no such table");
    assert_eq!(error.code(), Code::NotFound);
    let empty = server.kv.transact_get(TransactGetRequest::default()).await;
    let empty = empty.expect_err("nothing to read");
    assert_eq!(empty.code(), Code::InvalidArgument);
}

/// Returns, for each transaction record, whether it has an expiry time.
fn closed_records(server: &Server) -> Vec<bool> {
    let control = &server.control;
    let view = control.mailboxes.view.load();
    let table = view.state.table_named(ACCOUNT, TABLE).expect("the records");
    let range = KeyRange {
        column_family: ColumnFamily::Data,
        start: table.id.to_be_bytes().to_vec().into(),
        end: (table.id + 1).to_be_bytes().to_vec().into(),
    };
    let mut closed = Vec::new();
    let scanned = control.store.scan(&range, false, &mut |_, stored| {
        let record = Record::parse(stored).expect("a record");
        let expires = encoding::item::get(record.payload, EXPIRES).expect("an item");
        closed.push(expires.is_some());
        true
    });
    scanned.expect("reads");
    closed
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_are_closed_by_their_coordinator_and_still_hold_their_tokens() {
    let mut server = Server::start(&[]).await;
    let tokens = || (0..20).map(|number| format!("token-{number}"));
    for token in tokens() {
        let sent = send(&mut server, vec![add("x", "1")], &token).await;
        sent.expect("done");
    }
    let mut interval = tokio::time::interval(Duration::from_millis(20));
    let all_closed = async {
        while closed_records(&server) != [true; 20] {
            interval.tick().await;
        }
    };
    let waited = tokio::time::timeout(Duration::from_secs(30), all_closed).await;
    waited.expect("all are closed");
    let mailboxes = &server.control.mailboxes;
    let orphans = mailboxes
        .inspect(|shard| shard.counts().orphans_found)
        .await;
    assert_eq!(orphans.into_iter().sum::<u64>(), 0);
    for token in tokens() {
        let sent = send(&mut server, vec![add("x", "1")], &token).await;
        sent.expect("done before");
    }
    let counted = item(&[("a", text("x")), ("n", number("20"))]);
    assert_eq!(read(&mut server, &["x"]).await, [Some(counted)]);
}
