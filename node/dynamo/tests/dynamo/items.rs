//! Operations on single items.

use serde_json::{Value, json};

use crate::support::Server;

/// The request has a byte order mark, a duplicate member and a lone surrogate.
#[tokio::test]
async fn accepts_lenient_json_like_dynamodb() {
    let server = Server::start().await;
    server.hash_table().await;
    let put = r#"{"TableName": "none", "Item": {"a": {"S": "party \ud83c"}}, "TableName": "hash"}"#;
    let response = server.call_text("PutItem", &format!("\u{feff}{put}")).await;
    assert_eq!(response.status, 200, "{}", response.text);
    let key = json!({"a": {"S": "party ?"}});
    let get = json!({"TableName": "hash", "Key": key});
    assert_eq!(server.call("GetItem", get).await, json!({"Item": key}));
}

#[tokio::test]
async fn all_attribute_types_round_trip() {
    let server = Server::start().await;
    server.hash_table().await;
    let item = json!({
        "a": {"S": "k\u{e9}y \"quoted\"\n"},
        "n": {"N": "-12.5"},
        "b": {"B": "AP8="},
        "t": {"BOOL": true},
        "z": {"NULL": true},
        "m": {"M": {"x": {"L": [{"S": ""}, {"M": {}}]}}},
        "ss": {"SS": ["a", "b"]},
        "ns": {"NS": ["1", "2"]},
        "bs": {"BS": ["AA==", "AQ=="]},
    });
    assert_eq!(
        server
            .call("PutItem", json!({"TableName": "hash", "Item": item}))
            .await,
        json!({})
    );
    let get = json!({"TableName": "hash", "Key": {"a": item["a"]}});
    assert_eq!(server.call("GetItem", get).await, json!({"Item": item}));
    let nothing = json!({"TableName": "hash", "Key": {"a": {"S": "other"}}});
    assert_eq!(server.call("GetItem", nothing).await, json!({}));
    let projected = json!({
        "TableName": "hash",
        "Key": {"a": item["a"]},
        "ProjectionExpression": "m.x[0], #n",
        "ExpressionAttributeNames": {"#n": "n"},
    });
    let expected = json!({"Item": {"n": {"N": "-12.5"}, "m": {"M": {"x": {"L": [{"S": ""}]}}}}});
    assert_eq!(server.call("GetItem", projected).await, expected);
    let legacy =
        json!({"TableName": "hash", "Key": {"a": item["a"]}, "AttributesToGet": ["t", "none"]});
    assert_eq!(
        server.call("GetItem", legacy).await,
        json!({"Item": {"t": {"BOOL": true}}})
    );
}

#[tokio::test]
async fn updates_honour_return_values() {
    let server = Server::start().await;
    server.hash_table().await;
    let put =
        json!({"TableName": "hash", "Item": {"a": {"S": "k"}, "n": {"N": "1"}, "x": {"S": "x"}}});
    server.call("PutItem", put).await;
    let update = |returns: &str| {
        json!({
            "TableName": "hash",
            "Key": {"a": {"S": "k"}},
            "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": {":one": {"N": "1"}},
            "ReturnValues": returns,
        })
    };
    let whole = |n: &str| json!({"a": {"S": "k"}, "n": {"N": n}, "x": {"S": "x"}});
    for (returns, expected) in [
        ("NONE", Value::Null),
        ("UPDATED_OLD", json!({"n": {"N": "2"}})),
        ("UPDATED_NEW", json!({"n": {"N": "4"}})),
        ("ALL_OLD", whole("4")),
        ("ALL_NEW", whole("6")),
    ] {
        let response = server.call("UpdateItem", update(returns)).await;
        assert_eq!(response["Attributes"], expected, "{returns}");
    }
    let created =
        json!({"TableName": "hash", "Key": {"a": {"S": "new"}}, "ReturnValues": "ALL_NEW"});
    let response = server.call("UpdateItem", created).await;
    assert_eq!(response, json!({"Attributes": {"a": {"S": "new"}}}));
}

#[tokio::test]
async fn conditions_guard_writes() {
    let server = Server::start().await;
    server.hash_table().await;
    let put = |n: &str| {
        json!({
            "TableName": "hash",
            "Item": {"a": {"S": "k"}, "n": {"N": n}},
            "ConditionExpression": "attribute_not_exists(a) OR n < :n",
            "ExpressionAttributeValues": {":n": {"N": n}},
            "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
        })
    };
    server.call("PutItem", put("5")).await;
    let response = server.call_text("PutItem", &put("4").to_string()).await;
    assert_eq!(response.status, 400);
    assert_eq!(
        response.json(),
        json!({
            "__type": "com.amazonaws.dynamodb.v20120810#ConditionalCheckFailedException",
            "message": "The conditional request failed",
            "Item": {"a": {"S": "k"}, "n": {"N": "5"}},
        })
    );
    let delete = |condition: &str| json!({"TableName": "hash", "Key": {"a": {"S": "k"}}, "ConditionExpression": condition, "ReturnValues": "ALL_OLD"});
    let error = server
        .call_err("DeleteItem", delete("attribute_exists(zz)"))
        .await;
    assert_eq!(error.0, "ConditionalCheckFailedException");
    let deleted = server
        .call("DeleteItem", delete("attribute_exists(n)"))
        .await;
    assert_eq!(deleted["Attributes"]["n"], json!({"N": "5"}));
    let again = json!({"TableName": "hash", "Key": {"a": {"S": "k"}}, "ReturnValues": "ALL_OLD"});
    assert_eq!(server.call("DeleteItem", again).await, json!({}));
}

#[tokio::test]
async fn rounds_capacity_up() {
    let server = Server::start().await;
    server.hash_table().await;
    let big = "x".repeat(5000);
    let put = json!({"TableName": "hash", "Item": {"a": {"S": "k"}, "v": {"S": big}}, "ReturnConsumedCapacity": "TOTAL"});
    let response = server.call("PutItem", put).await;
    assert_eq!(
        response,
        json!({"ConsumedCapacity": {"CapacityUnits": 5.0, "TableName": "hash"}})
    );
    let get = |consistent: bool| {
        json!({
            "TableName": "hash",
            "Key": {"a": {"S": "k"}},
            "ProjectionExpression": "a",
            "ConsistentRead": consistent,
            "ReturnConsumedCapacity": "INDEXES",
        })
    };
    for (consistent, units) in [(true, 2.0), (false, 1.0)] {
        let response = server.call("GetItem", get(consistent)).await;
        assert_eq!(
            response["ConsumedCapacity"],
            json!({"CapacityUnits": units, "TableName": "hash", "Table": {"CapacityUnits": units}})
        );
    }
    // The larger of the old and the new item is charged.
    let delete =
        json!({"TableName": "hash", "Key": {"a": {"S": "k"}}, "ReturnConsumedCapacity": "TOTAL"});
    let response = server.call("DeleteItem", delete).await;
    assert_eq!(response["ConsumedCapacity"]["CapacityUnits"], 5.0);
}

#[tokio::test]
async fn items_have_a_size_limit() {
    let server = Server::start().await;
    server.hash_table().await;
    let item = |bytes: usize| json!({"TableName": "hash", "Item": {"a": {"S": "k"}, "b": {"S": "x".repeat(bytes)}}});
    // The other names and values (a, k, b) take three bytes.
    server.call("PutItem", item(400 * 1024 - 3)).await;
    server
        .assert_invalid(
            "PutItem",
            item(400 * 1024 - 2),
            "1 validation error detected: Item size has exceeded the maximum allowed size",
        )
        .await;
    let grow = json!({
        "TableName": "hash",
        "Key": {"a": {"S": "k"}},
        "UpdateExpression": "SET c = :c",
        "ExpressionAttributeValues": {":c": {"S": "c"}},
    });
    let message = "Item size to update has exceeded the maximum allowed size";
    server.assert_invalid("UpdateItem", grow, message).await;
}

#[tokio::test]
async fn limits_the_size_of_update_expressions() {
    let server = Server::start().await;
    server.hash_table().await;
    // The expression counts 3 bytes, plus 19 and the name for SET. That exceeds the key and the
    // name, which the item holds besides the value.
    let largest = 400 * 1024 - 23;
    let value = |bytes: usize| json!({"S": "x".repeat(bytes)});
    let update = |key: &str, bytes: usize| {
        json!({
            "TableName": "hash",
            "Key": {"a": {"S": key}},
            "UpdateExpression": "SET b = :b",
            "ExpressionAttributeValues": {":b": value(bytes)},
        })
    };
    server.call("UpdateItem", update("u", largest)).await;
    let message = "Item size to update has exceeded the maximum allowed size";
    server
        .assert_invalid("UpdateItem", update("u", largest + 1), message)
        .await;
    let mut failing = update("u", largest + 1);
    failing["ConditionExpression"] = json!("attribute_not_exists(a)");
    server.assert_invalid("UpdateItem", failing, message).await;
    let legacy = json!({
        "TableName": "hash",
        "Key": {"a": {"S": "v"}},
        "AttributeUpdates": {"b": {"Action": "PUT", "Value": value(largest + 1)}},
    });
    server.call("UpdateItem", legacy).await;
    let statement = json!({
        "Statement": "UPDATE hash SET b = ? WHERE a = 'v'",
        "Parameters": [value(largest + 2)],
    });
    server.call("ExecuteStatement", statement).await;
    let transaction = json!({"TransactItems": [{"Update": update("w", largest + 1)}]});
    server.call("TransactWriteItems", transaction).await;
}

/// DynamoDB's limits on expressions do not apply to the legacy parameters.
#[tokio::test]
async fn legacy_parameters_ignore_expression_limits() {
    let server = Server::start().await;
    server.hash_table().await;
    let each = |value: fn(usize) -> Value| -> Value {
        let all = (0..500).map(|number| (format!("x{number}"), value(number)));
        Value::Object(all.collect())
    };
    let key = json!({"a": {"S": "k"}});
    let update = json!({
        "TableName": "hash",
        "Key": key,
        "AttributeUpdates": each(|n| json!({"Action": "PUT", "Value": {"N": n.to_string()}})),
        "Expected": each(|_| json!({"ComparisonOperator": "NULL"})),
    });
    server.call("UpdateItem", update).await;
    let scan = json!({
        "TableName": "hash",
        "ScanFilter": each(|n| json!({"ComparisonOperator": "EQ", "AttributeValueList": [{"N": n.to_string()}]})),
    });
    let found = server.call("Scan", scan).await;
    let items = found["Items"].as_array().expect("items");
    assert_eq!(items.len(), 1);
    assert_eq!(items[0]["x499"], json!({"N": "499"}));
    let delete = json!({
        "TableName": "hash",
        "Key": key,
        "Expected": each(|n| json!({"Value": {"N": n.to_string()}})),
        "ReturnValues": "ALL_OLD",
    });
    let deleted = server.call("DeleteItem", delete).await;
    assert_eq!(deleted["Attributes"], items[0]);
}

#[tokio::test]
async fn an_undecodable_item_fails_the_request() {
    let server = Server::start().await;
    server.hash_table().await;
    let key = json!({"a": {"S": "x"}});
    let put = json!({"TableName": "hash", "Item": key});
    server.call("PutItem", put.clone()).await;
    server.database.damage(|_, record| record.push(0xff));
    let failed = kv_api::Error::ConditionFailed {
        item: Some("?".into()),
    };
    *server.database.write_error.lock() = Some(failed.clone());
    let cancelled = kv_api::TransactError::Cancelled(vec![Some(failed)]);
    *server.database.transaction_error.lock() = Some(cancelled);
    for (operation, body) in [
        ("GetItem", json!({"TableName": "hash", "Key": key})),
        (
            "BatchGetItem",
            json!({"RequestItems": {"hash": {"Keys": [key]}}}),
        ),
        (
            "TransactWriteItems",
            json!({"TransactItems": [{"Put": put}]}),
        ),
        ("PutItem", put),
    ] {
        server.assert_undecodable(operation, body, "item").await;
    }
}

#[tokio::test]
async fn an_undecodable_last_key_does_not_end_a_scan() {
    let server = Server::start().await;
    server.hash_table().await;
    let put = json!({"TableName": "hash", "Item": {"a": {"S": "x"}}});
    server.call("PutItem", put).await;
    server.database.damage(|key, _| key.push(0xff));
    let scan = json!({"TableName": "hash", "Limit": 1});
    server.assert_undecodable("Scan", scan, "key").await;
}
