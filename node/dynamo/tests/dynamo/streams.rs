//! DynamoDB Streams, tested with change logs that the tests write directly.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kv_api::ChangeLogState;
use kv_api::change_log::{
    ChangeRecord, ClosedVersion, Consumer, ConsumerKind, STREAM_VISIBLE_MS, log_position,
};
use kv_api::time::HlcTimestamp;
use kv_model::encoding::item;
use kv_model::value::AttributeValue;
use prost::Message as _;
use serde_json::{Value, json};
use tokio::sync::Barrier;

use crate::support::{Server, create};
use kv_fake_database::{CREATED_MS, Logged};

/// Creates a table with a stream and returns the stream's ARN.
async fn create_with_stream(server: &Server) -> Value {
    let mut table = create("streamed", &[("a", "S")]);
    table["StreamSpecification"] = json!({"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"});
    let created = server.call("CreateTable", table).await;
    created["TableDescription"]["LatestStreamArn"].clone()
}

/// Returns the stream's consumer state in a partition, starting at `at`.
fn consumer(at: Bytes) -> Consumer {
    Consumer {
        id: 1,
        kind: ConsumerKind::Stream as i32,
        start_version: 1,
        start_position: at.clone(),
        checkpoint: at,
        ..Default::default()
    }
}

fn log(consumer: Consumer, range_version: u64) -> ChangeLogState {
    ChangeLogState {
        range_version,
        consumers: vec![consumer],
        applied: log_position(range_version, 9_999, u32::MAX),
        ..Default::default()
    }
}

/// Gives the table the single partition 7, with this consumer state.
fn set_consumer(server: &Server, consumer: Consumer) {
    *server.database.logged.lock() = Logged {
        logs: [(7, log(consumer, 1))].into(),
        known: vec![(7, 1)],
        newest: vec![(7, 1)],
    };
}

/// Gives the table `count` partitions, numbered from 7.
fn set_partitions(server: &Server, count: u64) {
    let groups = || 7..7 + count;
    let known: Vec<(u64, u64)> = groups().map(|group| (group, 1)).collect();
    *server.database.logged.lock() = Logged {
        logs: groups()
            .map(|group| (group, log(consumer(log_position(1, 3, 0)), 1)))
            .collect(),
        known: known.clone(),
        newest: known,
    };
}

/// Appends changes to the log of partition 7. Each is a log index and a time in milliseconds.
fn write(server: &Server, changes: impl Iterator<Item = (u64, u64)>) {
    for (index, wall_ms) in changes {
        let name = AttributeValue::S(index.to_string());
        let item = item::encode(&[("a".to_owned(), name)].into());
        let at = log_position(1, index, 0);
        server.database.log(7, &at, wall_ms, &item);
    }
}

async fn shards(server: &Server, stream: &Value) -> Vec<Value> {
    let described = server
        .call("DescribeStream", json!({"StreamArn": stream}))
        .await;
    let shards = described["StreamDescription"]["Shards"].as_array();
    shards.expect("shards").clone()
}

async fn oldest(server: &Server, stream: &Value, shard: &Value) -> Value {
    let request = json!({"StreamArn": stream, "ShardId": shard["ShardId"], "ShardIteratorType": "TRIM_HORIZON"});
    server.call("GetShardIterator", request).await["ShardIterator"].clone()
}

/// Reads the next records, advances the iterator and returns the keys of their items.
async fn records(server: &Server, iterator: &mut Value, limit: u32) -> Vec<String> {
    let request = json!({"ShardIterator": iterator, "Limit": limit});
    let read = server.call("GetRecords", request).await;
    *iterator = read["NextShardIterator"].clone();
    let records = read["Records"].as_array().expect("records");
    let names = records.iter().map(|record| {
        let name = record["dynamodb"]["NewImage"]["a"]["S"].as_str();
        name.expect("a name").to_owned()
    });
    names.collect()
}

#[tokio::test]
async fn lists_both_children_of_a_split() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    let split_at = HlcTimestamp::from_wall(CREATED_MS + 10).0;
    let closed = ClosedVersion {
        range_version: 1,
        end: log_position(1, 90, u32::MAX),
        timestamp: split_at,
        next: 2,
        logged_bytes: 0,
    };
    let parent = Consumer {
        closed: vec![closed],
        ..consumer(log_position(1, 3, 0))
    };
    let child = Consumer {
        start_version: 2,
        parent_group: 7,
        parent_version: 1,
        started_at: split_at,
        ..consumer(Bytes::new())
    };
    let is_behind = || server.database.logged.lock().known = vec![(7, 1)];
    *server.database.logged.lock() = Logged {
        logs: [(7, log(parent, 2)), (8, log(child, 2))].into(),
        newest: vec![(7, 2), (8, 2)],
        ..Default::default()
    };
    is_behind();
    let shards = shards(&server, &stream).await;
    let parents: Vec<&Value> = shards.iter().map(|shard| &shard["ParentShardId"]).collect();
    let whole = &shards[0]["ShardId"];
    assert_eq!(parents, [&Value::Null, whole, whole]);
    // The client learned of the shards from another node, and this node's metadata is stale.
    for shard in &shards {
        is_behind();
        oldest(&server, &stream, shard).await;
    }
}

#[tokio::test]
async fn skips_changes_from_before_the_stream() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    write(&server, (1..=2_501).map(|index| (index, CREATED_MS)));
    set_consumer(&server, consumer(log_position(1, 2_500, 0)));
    let shard = &shards(&server, &stream).await[0];
    let mut iterator = oldest(&server, &stream, shard).await;
    assert_eq!(records(&server, &mut iterator, 1_000).await, ["2501"]);
}

#[tokio::test]
async fn trim_horizon_starts_ahead_of_trimming() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    let created = [1, 2, 60_000, 60_001].map(|after_ms| CREATED_MS + after_ms);
    write(&server, (4..).zip(created));
    let trimmed = |index| Consumer {
        checkpoint: log_position(1, index, 0),
        ..consumer(log_position(1, 3, 0))
    };
    set_consumer(&server, trimmed(3));
    let ahead_ms = &server.database.ahead_ms;
    ahead_ms.store(STREAM_VISIBLE_MS, Ordering::Relaxed);
    let shard = &shards(&server, &stream).await[0];
    let mut iterator = oldest(&server, &stream, shard).await;
    assert_eq!(records(&server, &mut iterator, 1).await, ["6"]);
    set_consumer(&server, trimmed(5));
    assert_eq!(records(&server, &mut iterator, 1).await, ["7"]);
    // A consumer that has fallen behind gets an error.
    set_consumer(&server, trimmed(8));
    let request = json!({"ShardIterator": iterator});
    let (kind, _) = server.call_err("GetRecords", request).await;
    assert_eq!(kind, "TrimmedDataAccessException");
}

#[tokio::test]
async fn a_consumer_that_has_missed_trimmed_records_gets_an_error() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    write(&server, (4..=7).map(|index| (index, CREATED_MS)));
    let trimmed = Consumer {
        checkpoint: log_position(1, 6, 0),
        ..consumer(log_position(1, 3, 0))
    };
    for ended in [Bytes::new(), log_position(1, 8, 0)] {
        set_consumer(
            &server,
            Consumer {
                end_position: ended,
                ..trimmed.clone()
            },
        );
        let shard = &shards(&server, &stream).await[0];
        let request = |kind, index: u128| {
            json!({
                "StreamArn": stream,
                "ShardId": shard["ShardId"],
                "ShardIteratorType": kind,
                "SequenceNumber": (1 << 96 | index << 32).to_string(),
            })
        };
        for missed in [
            request("AFTER_SEQUENCE_NUMBER", 5),
            request("AT_SEQUENCE_NUMBER", 6),
        ] {
            let (error, _) = server.call_err("GetShardIterator", missed).await;
            assert_eq!(error, "TrimmedDataAccessException");
        }
        // This consumer has read the last trimmed record, so it has lost nothing.
        let caught_up = request("AFTER_SEQUENCE_NUMBER", 6);
        let mut iterator = server.call("GetShardIterator", caught_up).await["ShardIterator"].take();
        assert_eq!(records(&server, &mut iterator, 9).await, ["7"]);
    }
}

#[tokio::test]
async fn reports_progress_on_request() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_consumer(&server, consumer(log_position(1, 3, 0)));
    let shard = &shards(&server, &stream).await[0];
    let iterator = oldest(&server, &stream, shard).await;
    let read = async |limit: u32| {
        let request = json!({"ShardIterator": iterator, "Limit": limit, "RingkvProgress": true});
        server.call("GetRecords", request).await
    };
    let start = &shard["SequenceNumberRange"]["StartingSequenceNumber"];
    assert_eq!(read(9).await["RingkvProgress"]["SequenceNumber"], *start);

    write(
        &server,
        (4..=6).map(|index| (index, CREATED_MS - 9 + index)),
    );
    let page = read(2).await;
    let last = &page["Records"][1]["dynamodb"]["SequenceNumber"];
    let expected = json!({"SequenceNumber": last, "CaughtUp": false, "TimeMillis": CREATED_MS - 4});
    assert_eq!(page["RingkvProgress"], expected);
    assert_eq!(read(9).await["RingkvProgress"]["CaughtUp"], true);
    let plain = json!({"ShardIterator": iterator});
    let plain = server.call("GetRecords", plain).await;
    assert_eq!(plain.get("RingkvProgress"), None);
}

#[tokio::test]
async fn queries_partitions_concurrently() {
    const PARTITIONS: u64 = 32;
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_partitions(&server, PARTITIONS);
    let barrier = Barrier::new(PARTITIONS as usize);
    *server.database.log_read_barrier.lock() = Some(Arc::new(barrier));
    let shards = tokio::time::timeout(Duration::from_secs(20), shards(&server, &stream)).await;
    assert_eq!(shards.expect("a response").len(), PARTITIONS as usize);
}

#[tokio::test]
async fn reports_an_unknown_shard() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    for shard in [
        "shardId-00000001500000000000-0000000a",
        "shardId-of-no-shard-that-there-is",
    ] {
        let request =
            json!({"StreamArn": stream, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON"});
        let message = "Requested resource not found: Shard does not exist";
        assert_eq!(
            server.call_err("GetShardIterator", request).await,
            ("ResourceNotFoundException".into(), message.into())
        );
    }
}

#[tokio::test]
async fn a_forged_iterator_is_a_validation_error() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_consumer(&server, consumer(log_position(1, 3, 0)));
    let arn = stream.as_str().expect("an ARN");
    let request = |shard_ms: u64, group: u64, version: u64, made_ms: u64| {
        let fields = format!("shardId-{shard_ms:020}-{group:08x}{version:08x}||0|{made_ms}");
        json!({"ShardIterator": format!("{arn}|1|{}", STANDARD.encode(fields))})
    };
    server
        .call("GetRecords", request(CREATED_MS, 7, 1, CREATED_MS))
        .await;
    for forged in [
        request(CREATED_MS + 1, 7, 1, CREATED_MS),
        request(CREATED_MS, 8, 1, CREATED_MS),
        request(CREATED_MS, u64::MAX, 1, CREATED_MS),
        request(CREATED_MS, 7, 0, CREATED_MS),
        request(CREATED_MS, 7, 2, CREATED_MS),
        request(CREATED_MS, 7, 1, u64::MAX),
    ] {
        server
            .assert_invalid("GetRecords", forged, "Invalid ShardIterator")
            .await;
    }
}

#[tokio::test]
async fn records_of_two_shards_have_different_event_ids() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_partitions(&server, 2);
    let item = item::encode(&[("a".to_owned(), AttributeValue::S("x".into()))].into());
    for group in [7, 8] {
        server
            .database
            .log(group, &log_position(1, 4, 0), CREATED_MS, &item);
    }
    let mut ids = Vec::new();
    for shard in shards(&server, &stream).await {
        let request = json!({"ShardIterator": oldest(&server, &stream, &shard).await});
        ids.push(server.call("GetRecords", request).await["Records"][0]["eventID"].take());
    }
    assert!(
        ids.iter()
            .all(|id| id.as_str().is_some_and(|id| id.len() == 32))
    );
    assert_ne!(ids[0], ids[1]);
}

#[tokio::test]
async fn a_stream_is_disabling_until_all_of_its_shards_are_closed() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_partitions(&server, 2);
    server.database.change_elsewhere("streamed", |table| {
        table.streams[0].ended_ms = Some(CREATED_MS + 1);
    });
    for (closed, status) in [(7, "DISABLING"), (8, "DISABLED")] {
        let ended = log_position(1, 9, 0);
        let consumer = Consumer {
            end_position: ended,
            ..consumer(log_position(1, 3, 0))
        };
        server
            .database
            .logged
            .lock()
            .logs
            .insert(closed, log(consumer, 1));
        let described = server
            .call("DescribeStream", json!({"StreamArn": stream}))
            .await;
        assert_eq!(described["StreamDescription"]["StreamStatus"], status);
    }
}

#[tokio::test]
async fn an_undecodable_change_fails_the_request() {
    let server = Server::start().await;
    let stream = create_with_stream(&server).await;
    set_partitions(&server, 1);
    let shard = &shards(&server, &stream).await[0];
    let read = json!({"ShardIterator": oldest(&server, &stream, shard).await});
    let fails = |operation, body| server.assert_undecodable(operation, body, "stream record");
    write(&server, [(5, CREATED_MS)].into_iter());
    let intact = server.call("GetRecords", read.clone()).await;
    let damages: [fn(&mut ChangeRecord); 4] = [
        |change| change.row.clear(),
        |change| change.old = Some("?".into()),
        |change| change.new = Some("?".into()),
        |change| change.new = change.new.take().map(|it| it.slice(..it.len() - 1)),
    ];
    for damage in damages {
        write(&server, [(5, CREATED_MS)].into_iter());
        server.database.damage(|_, value| {
            let mut change = ChangeRecord::decode(&value[..]).expect("a change");
            damage(&mut change);
            *value = change.encode_to_vec();
        });
        fails("GetRecords", read.clone()).await;
    }
    server.database.damage(|_, value| value.push(0xff));
    let number = &intact["Records"][0]["dynamodb"]["SequenceNumber"];
    for (kind, member, value) in [
        ("AT_TIMESTAMP", "Timestamp", json!(CREATED_MS / 1000 + 1)),
        ("AT_SEQUENCE_NUMBER", "SequenceNumber", number.clone()),
    ] {
        let seek = json!({
            "StreamArn": stream, "ShardId": shard["ShardId"], "ShardIteratorType": kind,
            member: value,
        });
        fails("GetShardIterator", seek).await;
    }
}
