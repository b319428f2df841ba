//! The effects of indexes on writes: item sizes, key validation and item collections.

use super::*;

/// According to the developer guide, an item's local index entries count towards its 400 KB.
#[tokio::test(flavor = "multi_thread")]
async fn local_index_entries_count_towards_the_item_size() {
    let server = Server::start().await;
    let mut table = table();
    table["LocalSecondaryIndexes"] = json!([index("lsi", "a", Some("c"), all())]);
    table["GlobalSecondaryIndexes"] = json!([index("gsi", "d", None, all())]);
    server.call("CreateTable", table).await;
    let put = |name: &str, bytes: usize| {
        json!({
            "TableName": "t_indexed",
            "Item": {"a": {"S": "k"}, "b": {"S": "1"}, name: {"S": "1"}, "v": {"S": "x".repeat(bytes)}},
        })
    };
    // All names and values except the value of v take seven bytes, in the index and in the table.
    let largest = 200 * 1024 - 7;
    server.call("PutItem", put("c", largest)).await;
    let message = "Item size has exceeded the maximum allowed size";
    server
        .assert_invalid("PutItem", put("c", largest + 1), message)
        .await;
    server.call("PutItem", put("other", largest + 1)).await;
    let update = json!({
        "TableName": "t_indexed", "Key": {"a": {"S": "k"}, "b": {"S": "1"}}, "UpdateExpression": "SET c = :v",
        "ExpressionAttributeValues": {":v": {"S": "1"}},
    });
    let message = "Item size to update has exceeded the maximum allowed size";
    server.assert_invalid("UpdateItem", update, message).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_index_key_errors_name_the_index() {
    let server = Server::start().await;
    let mut table = table();
    table["GlobalSecondaryIndexes"] = json!([index("gsi", "c", Some("d"), all())]);
    table["LocalSecondaryIndexes"].take();
    server.call("CreateTable", table).await;
    let put = |c: usize, d: usize| {
        json!({
            "TableName": "t_indexed",
            "Item": {"a": {"S": "k"}, "b": {"S": "1"}, "c": {"S": "x".repeat(c)}, "d": {"S": "x".repeat(d)}},
        })
    };
    server.call("PutItem", put(2048, 1024)).await;
    for (request, message) in [
        (put(2049, 1), "c Actual Size: 2049 bytes Max Size: 2048"),
        (put(1, 1025), "d Actual Size: 1025 bytes Max Size: 1024"),
    ] {
        let message = format!(
            "One or more parameter values were invalid: Size limit exceeded for Index Key {message} bytes IndexName: gsi"
        );
        server.assert_invalid("PutItem", request, &message).await;
    }
    let query = json!({
        "TableName": "t_indexed", "IndexName": "gsi", "KeyConditionExpression": "c = :v",
        "ExpressionAttributeValues": {":v": {"S": ""}},
    });
    let message = "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: gsi, IndexKey: c";
    server.assert_invalid("Query", query, message).await;
}

/// Recorded by paritysuite/dynamodb-conformance, `error-messages/indexKeyValues` and
/// `transactIndexKeys`.
#[tokio::test(flavor = "multi_thread")]
async fn errors_name_the_alphabetically_first_index() {
    let server = Server::start().await;
    let mut table = table();
    table["LocalSecondaryIndexes"] = json!([
        index("lsi1", "a", Some("c"), all()),
        index("lsi2", "a", Some("d"), all())
    ]);
    table["GlobalSecondaryIndexes"] = json!([
        index("gsi2", "c", Some("d"), all()),
        index("gsi1", "c", None, all())
    ]);
    server.call("CreateTable", table).await;
    let put = |value: &Value| json!({"TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "1"}, "c": value}});
    let update = |value: &Value| {
        json!({
            "TableName": "t_indexed", "Key": {"a": {"S": "k"}, "b": {"S": "1"}}, "UpdateExpression": "SET c = :v",
            "ExpressionAttributeValues": {":v": value},
        })
    };
    for (value, kind) in [
        (json!({"N": "5"}), "N"),
        (json!({"L": [{"S": "x"}]}), "L"),
        (json!({"M": {}}), "M"),
    ] {
        let message = format!(
            "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: {kind} IndexName: gsi1"
        );
        server
            .assert_invalid("PutItem", put(&value), &message)
            .await;
        server
            .assert_invalid("UpdateItem", update(&value), &message)
            .await;
        for item in [
            json!({"Put": put(&value)}),
            json!({"Update": update(&value)}),
        ] {
            let body = json!({"TransactItems": [item]}).to_string();
            let response = server.call_text("TransactWriteItems", &body).await.json();
            let reasons = json!([{"Code": "ValidationError", "Message": message}]);
            assert_eq!(response["CancellationReasons"], reasons);
        }
    }
    let empty = json!({"S": ""});
    let message = "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: gsi1, IndexKey: c";
    server.assert_invalid("PutItem", put(&empty), message).await;
    let transaction = json!({"TransactItems": [{"Put": put(&empty)}]});
    server
        .assert_invalid("TransactWriteItems", transaction, message)
        .await;
    let message = "One or more parameter values are not valid. The update expression attempted to update a secondary index key to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty string value.";
    server
        .assert_invalid("UpdateItem", update(&empty), message)
        .await;
    let transaction = json!({"TransactItems": [{"Update": update(&empty)}]});
    server
        .assert_invalid("TransactWriteItems", transaction, message)
        .await;
    let long = update(&json!({"S": "x".repeat(2049)}));
    let message = "The update expression attempted to update the secondary index key beyond allowed size limits";
    server.assert_invalid("UpdateItem", long, message).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_a_full_item_collection() {
    let server = populated_server().await;
    *server.database.write_error.lock() = Some(Error::CollectionFull);
    let put = json!({"TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "1"}}});
    let batch = json!({"RequestItems": {"t_indexed": [{"PutRequest": {"Item": put["Item"]}}]}});
    for (operation, request) in [("PutItem", put), ("BatchWriteItem", batch)] {
        assert_eq!(
            server.call_err(operation, request).await,
            (
                "ItemCollectionSizeLimitExceededException".into(),
                "Collection size exceeded".into()
            ),
            "{operation}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn reports_item_collection_metrics() {
    let server = populated_server().await;
    let put = json!({
        "TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "1"}}, "ReturnItemCollectionMetrics": "SIZE",
    });
    let response = server.call("PutItem", put).await;
    assert_eq!(
        response["ItemCollectionMetrics"],
        json!({"ItemCollectionKey": {"a": {"S": "k"}}, "SizeEstimateRangeGB": [0.0, 1.0]})
    );
    server
        .database
        .collection_bytes
        .store((7 << 30) + 5, Ordering::Relaxed);
    let large = json!({"ItemCollectionKey": {"a": {"S": "k"}}, "SizeEstimateRangeGB": [7.0, 8.0]});
    let write = json!({"Item": {"a": {"S": "k"}, "b": {"S": "1"}}});
    let batch = json!({
        "RequestItems": {"t_indexed": [{"PutRequest": write}]}, "ReturnItemCollectionMetrics": "SIZE",
    });
    let transaction = json!({
        "TransactItems": [{"Put": with(write, json!({"TableName": "t_indexed"}))}], "ReturnItemCollectionMetrics": "SIZE",
    });
    for (operation, request) in [
        ("BatchWriteItem", batch),
        ("TransactWriteItems", transaction),
    ] {
        let response = server.call(operation, request).await;
        assert_eq!(
            response["ItemCollectionMetrics"],
            json!({"t_indexed": [large]}),
            "{operation}"
        );
    }
    let put = |a: &str, b: &str| json!({"a": {"S": a}, "b": {"S": b}});
    let items = [put("k", "1"), put("l", "1"), put("k", "2")];
    let batch: Vec<Value> = items
        .iter()
        .map(|item| json!({"PutRequest": {"Item": item}}))
        .collect();
    let mut transaction: Vec<Value> = items
        .iter()
        .map(|item| json!({"Put": {"TableName": "t_indexed", "Item": item}}))
        .collect();
    transaction.push(json!({"ConditionCheck": {
        "TableName": "t_indexed", "Key": put("none", "1"), "ConditionExpression": "attribute_not_exists(a)",
    }}));
    for (operation, mut request) in [
        (
            "BatchWriteItem",
            json!({"RequestItems": {"t_indexed": batch}}),
        ),
        ("TransactWriteItems", json!({"TransactItems": transaction})),
    ] {
        request["ReturnItemCollectionMetrics"] = json!("SIZE");
        let response = server.call(operation, request).await;
        let reported = response["ItemCollectionMetrics"]["t_indexed"].clone();
        let reported = reported.as_array().expect("a list").iter();
        let reported: Vec<&Value> = reported
            .map(|one| &one["ItemCollectionKey"]["a"]["S"])
            .collect();
        assert_eq!(reported, ["k", "l"], "{operation}: each collection once");
    }
    server.hash_table().await;
    let put = json!({"TableName": "hash", "Item": {"a": {"S": "k"}}, "ReturnItemCollectionMetrics": "SIZE"});
    assert!(
        server
            .call("PutItem", put)
            .await
            .get("ItemCollectionMetrics")
            .is_none()
    );
}

/// Runs on one thread, whose cache holds the expressions from a table for which they were valid.
#[tokio::test]
async fn checks_cached_expressions_against_the_keys() {
    let server = populated_server().await;
    let mut plain = create("t_plain", &[("k", "S")]);
    plain["KeySchema"] = keys("k", None);
    server.call("CreateTable", plain).await;
    let update = |table: &str, key: &Value, text: &str, condition: &str, value: &Value| {
        json!({
            "TableName": table, "Key": key, "UpdateExpression": text, "ConditionExpression": condition,
            "ExpressionAttributeValues": {":v": value},
        })
    };
    let (here, there) = (
        json!({"k": {"S": "k"}}),
        json!({"a": {"S": "k"}, "b": {"S": "1"}}),
    );
    let (free, inside) = ("attribute_not_exists(z)", "attribute_not_exists(d.z)");
    let (text, number) = (json!({"S": "v"}), json!({"N": "1"}));
    for (change, condition, right, wrong, message) in [
        ("SET b = :v", free, &text, &text, "is part of the key"),
        ("SET c = :v", free, &number, &number, "Type mismatch"),
        ("SET c = :v", free, &text, &json!({"S": ""}), "empty string"),
        ("SET e = :v", inside, &text, &text, "must be scalars"),
        (
            "SET e = if_not_exists(d.z, :v)",
            free,
            &text,
            &text,
            "must be scalars",
        ),
    ] {
        let request = update("t_indexed", &there, change, condition, wrong);
        let right = update("t_plain", &here, change, condition, right);
        server.call("UpdateItem", right).await;
        let response = server.call_text("UpdateItem", &request.to_string()).await;
        assert!(response.text.contains(message), "{request}: {response:?}");
    }
}
