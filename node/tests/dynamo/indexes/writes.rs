//! The effects of indexes on writes: item sizes, key validation and item collections.

use super::*;

/// According to the developer guide, an item's local index entries count towards its 400 KB.
#[tokio::test(flavor = "multi_thread")]
async fn entries_in_local_indexes_count_for_the_size_of_an_item() {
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
    let words = "Item size has exceeded the maximum allowed size";
    server
        .invalid("PutItem", put("c", largest + 1), words)
        .await;
    server.call("PutItem", put("other", largest + 1)).await;
    let update = json!({
        "TableName": "t_indexed", "Key": {"a": {"S": "k"}, "b": {"S": "1"}}, "UpdateExpression": "SET c = :v",
        "ExpressionAttributeValues": {":v": {"S": "1"}},
    });
    let words = "Item size to update has exceeded the maximum allowed size";
    server.invalid("UpdateItem", update, words).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_no_key_of_an_index_can_be_is_told_with_the_index() {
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
    for (request, words) in [
        (put(2049, 1), "c Actual Size: 2049 bytes Max Size: 2048"),
        (put(1, 1025), "d Actual Size: 1025 bytes Max Size: 1024"),
    ] {
        let words = format!(
            "One or more parameter values were invalid: Size limit exceeded for Index Key {words} bytes IndexName: gsi"
        );
        server.invalid("PutItem", request, &words).await;
    }
    let query = json!({
        "TableName": "t_indexed", "IndexName": "gsi", "KeyConditionExpression": "c = :v",
        "ExpressionAttributeValues": {":v": {"S": ""}},
    });
    let words = "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: gsi, IndexKey: c";
    server.invalid("Query", query, words).await;
}

/// Recorded by paritysuite/dynamodb-conformance, `error-messages/indexKeyValues` and `transactIndexKeys`.
#[tokio::test(flavor = "multi_thread")]
async fn of_several_indexes_the_first_by_name_is_told_of() {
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
        let words = format!(
            "One or more parameter values were invalid: Type mismatch for Index Key c Expected: S Actual: {kind} IndexName: gsi1"
        );
        server.invalid("PutItem", put(&value), &words).await;
        server.invalid("UpdateItem", update(&value), &words).await;
        for item in [
            json!({"Put": put(&value)}),
            json!({"Update": update(&value)}),
        ] {
            let body = json!({"TransactItems": [item]}).to_string();
            let answer = server.call_text("TransactWriteItems", &body).await.json();
            let reasons = json!([{"Code": "ValidationError", "Message": words}]);
            assert_eq!(answer["CancellationReasons"], reasons);
        }
    }
    let empty = json!({"S": ""});
    let words = "One or more parameter values are not valid. A value specified for a secondary index key is not supported. The AttributeValue for a key attribute cannot contain an empty string value. IndexName: gsi1, IndexKey: c";
    server.invalid("PutItem", put(&empty), words).await;
    let transaction = json!({"TransactItems": [{"Put": put(&empty)}]});
    server
        .invalid("TransactWriteItems", transaction, words)
        .await;
    let words = "One or more parameter values are not valid. The update expression attempted to update a secondary index key to a value that is not supported. The AttributeValue for a key attribute cannot contain an empty string value.";
    server.invalid("UpdateItem", update(&empty), words).await;
    let transaction = json!({"TransactItems": [{"Update": update(&empty)}]});
    server
        .invalid("TransactWriteItems", transaction, words)
        .await;
    let long = update(&json!({"S": "x".repeat(2049)}));
    let words = "The update expression attempted to update the secondary index key beyond allowed size limits";
    server.invalid("UpdateItem", long, words).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_collection_has_an_exception_of_its_own() {
    let server = filled().await;
    *server.database.refuses.lock() = Some(Error::CollectionFull);
    let put = json!({"TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "1"}}});
    let batch = json!({"RequestItems": {"t_indexed": [{"PutRequest": {"Item": put["Item"]}}]}});
    for (operation, request) in [("PutItem", put), ("BatchWriteItem", batch)] {
        assert_eq!(
            server.refused(operation, request).await,
            (
                "ItemCollectionSizeLimitExceededException".into(),
                "Collection size exceeded".into()
            ),
            "{operation}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn writes_tell_of_their_collection_where_there_are_local_indexes() {
    let server = filled().await;
    let put = json!({
        "TableName": "t_indexed", "Item": {"a": {"S": "k"}, "b": {"S": "1"}}, "ReturnItemCollectionMetrics": "SIZE",
    });
    let answer = server.call("PutItem", put).await;
    assert_eq!(
        answer["ItemCollectionMetrics"],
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
        let answer = server.call(operation, request).await;
        assert_eq!(
            answer["ItemCollectionMetrics"],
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
        let answer = server.call(operation, request).await;
        let told = answer["ItemCollectionMetrics"]["t_indexed"].clone();
        let told = told.as_array().expect("a list").iter();
        let told: Vec<&Value> = told
            .map(|one| &one["ItemCollectionKey"]["a"]["S"])
            .collect();
        assert_eq!(told, ["k", "l"], "{operation}: each collection once");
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
async fn expressions_that_were_right_before_are_held_against_the_keys_again() {
    let server = filled().await;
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
    for (change, condition, right, wrong, words) in [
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
        let answer = server.call_text("UpdateItem", &request.to_string()).await;
        assert!(answer.text.contains(words), "{request}: {answer:?}");
    }
}
