//! `BatchWriteItem` and `BatchGetItem`.

use std::sync::atomic::Ordering;

use kv_api::Error;
use serde_json::{Value, json};

use crate::support::Server;

fn put(hash: &str) -> Value {
    json!({"PutRequest": {"Item": {"a": {"S": hash}, "v": {"N": "1"}}}})
}

#[tokio::test]
async fn batches_write_and_read_several_tables() {
    let server = Server::start().await;
    server.hash_table().await;
    server.range_table().await;
    let write = json!({
        "RequestItems": {
            "hash": [put("p"), put("q")],
            "range": [{"PutRequest": {"Item": {"a": {"S": "r"}, "b": {"N": "1"}}}}],
        },
        "ReturnConsumedCapacity": "TOTAL",
    });
    let response = server.call("BatchWriteItem", write).await;
    assert_eq!(response["UnprocessedItems"], json!({}));
    assert_eq!(
        response["ConsumedCapacity"][0],
        json!({"CapacityUnits": 2.0, "TableName": "hash"})
    );
    let delete = json!({"RequestItems": {"hash": [{"DeleteRequest": {"Key": {"a": {"S": "q"}}}}]}});
    server.call("BatchWriteItem", delete).await;
    let read = json!({
        "RequestItems": {
            "hash": {"Keys": [{"a": {"S": "p"}}, {"a": {"S": "q"}}], "ProjectionExpression": "a"},
            "range": {"Keys": [{"a": {"S": "r"}, "b": {"N": "1.0"}}], "ConsistentRead": true},
        },
        "ReturnConsumedCapacity": "TOTAL",
    });
    let response = server.call("BatchGetItem", read).await;
    assert_eq!(
        response,
        json!({
            "Responses": {"hash": [{"a": {"S": "p"}}], "range": [{"a": {"S": "r"}, "b": {"N": "1"}}]},
            "UnprocessedKeys": {},
            "ConsumedCapacity": [
                {"CapacityUnits": 1.0, "TableName": "hash"},
                {"CapacityUnits": 1.0, "TableName": "range"},
            ],
        })
    );
}

#[tokio::test]
async fn returns_throttled_writes_as_unprocessed() {
    let server = Server::start().await;
    server.hash_table().await;
    server.database.throttles.store(true, Ordering::Relaxed);
    let mut left = json!({"hash": (0..10).map(|i| put(&i.to_string())).collect::<Vec<_>>()});
    let mut rounds = 0;
    while left != json!({}) {
        let response = server
            .call_text("BatchWriteItem", &json!({"RequestItems": left}).to_string())
            .await;
        rounds += 1;
        assert!(rounds < 100, "never done: {}", response.text);
        if response.status == 200 {
            left = response.json()["UnprocessedItems"].clone();
        } else {
            // Every write in the batch was throttled.
            assert_eq!(
                response.json()["__type"],
                "com.amazon.coral.availability#ThrottlingException"
            );
        }
    }
    assert!(rounds > 1);
    let found = server
        .call("Scan", json!({"TableName": "hash", "Select": "COUNT"}))
        .await;
    assert_eq!(found["Count"], 10);
}

#[tokio::test]
async fn returns_conflicting_writes_as_unprocessed() {
    let server = Server::start().await;
    server.hash_table().await;
    *server.database.write_error.lock() = Some(Error::Conflict { same_token: false });
    let writes = json!({"hash": [put("x"), put("y")]});
    let response = server.call("BatchWriteItem", json!({"RequestItems": writes}));
    assert_eq!(response.await["UnprocessedItems"], writes);
}

#[tokio::test]
async fn limits_a_batch_response_to_16_mib() {
    let server = Server::start().await;
    server.hash_table().await;
    let mut keys = Vec::new();
    for i in 0..45 {
        let item = json!({"a": {"S": i.to_string()}, "v": {"S": "v".repeat(400_000)}});
        server
            .call("PutItem", json!({"TableName": "hash", "Item": item}))
            .await;
        keys.push(json!({"a": {"S": i.to_string()}}));
    }
    let read = json!({"RequestItems": {"hash": {"Keys": keys, "ConsistentRead": true}}});
    let response = server.call("BatchGetItem", read).await;
    assert_eq!(
        response["Responses"]["hash"].as_array().map(Vec::len),
        Some(41)
    );
    let left = &response["UnprocessedKeys"]["hash"];
    assert_eq!(
        left["Keys"],
        json!([{"a": {"S": "41"}}, {"a": {"S": "42"}}, {"a": {"S": "43"}}, {"a": {"S": "44"}}])
    );
    assert_eq!(left["ConsistentRead"], true);
}

#[tokio::test]
async fn invalid_batches_have_no_effect() {
    let server = Server::start().await;
    server.hash_table().await;
    let twice = json!({"RequestItems": {"hash": [put("p"), {"DeleteRequest": {"Key": {"a": {"S": "p"}}}}]}});
    let message = "Provided list of item keys contains duplicates";
    server
        .assert_invalid("BatchWriteItem", twice, message)
        .await;
    let keys = json!([{"a": {"S": "p"}}, {"a": {"S": "p"}}]);
    server
        .assert_invalid(
            "BatchGetItem",
            json!({"RequestItems": {"hash": {"Keys": keys}}}),
            message,
        )
        .await;
    let empty = "Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes";
    server
        .assert_invalid(
            "BatchWriteItem",
            json!({"RequestItems": {"hash": [put("p"), {}]}}),
            empty,
        )
        .await;
    let key = |i: usize| json!({"a": {"S": i.to_string()}});
    let many: Vec<_> = (0..100).map(key).collect();
    let over = json!({"RequestItems": {"hash": {"Keys": many}, "hash2": {"Keys": [key(100)]}}});
    server
        .assert_invalid(
            "BatchGetItem",
            over,
            "Too many items requested for the BatchGetItem call",
        )
        .await;
    let found = server.call("Scan", json!({"TableName": "hash"})).await;
    assert_eq!(found["Count"], 0);
}

/// Recorded by paritysuite/dynamodb-conformance, `error-messages/batchGetItem`.
#[tokio::test]
async fn rejects_expressions_mixed_with_legacy_parameters() {
    let server = Server::start().await;
    server.hash_table().await;
    server.range_table().await;
    let read = json!({"RequestItems": {
        "hash": {"Keys": [{"a": {"S": "p"}}], "ProjectionExpression": "a"},
        "range": {"Keys": [{"a": {"S": "r"}, "b": {"N": "1"}}], "AttributesToGet": ["a"]},
    }});
    let message = "Can not use both expression and non-expression parameters in the same request: Non-expression parameters: {AttributesToGet} Expression parameters: {ProjectionExpression}";
    server.assert_invalid("BatchGetItem", read, message).await;
}
