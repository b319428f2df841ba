//! The errors for invalid requests, in their order: types, constraints, semantics, table, key.
//!
//! dynalite's tests recorded the messages from DynamoDB. Those of its newer validation layer were
//! recorded by paritysuite/dynamodb-conformance in October 2026.

use kv_api::{Error, ThrottleReason};
use serde_json::{Value, json};

use crate::support::{Server, create};

#[tokio::test]
async fn reports_type_errors_first() {
    let server = Server::start().await;
    let map = "Unrecognized collection type java.util.Map<java.lang.String, com.amazonaws.dynamodb.v20120810.AttributeValue>";
    let cases: &[(&str, Value, &str)] = &[
        (
            "GetItem",
            json!({"TableName": true}),
            "TRUE_VALUE cannot be converted to String",
        ),
        (
            "GetItem",
            json!({"TableName": 23}),
            "NUMBER_VALUE cannot be converted to String",
        ),
        (
            "GetItem",
            json!({"TableName": 34.56}),
            "DECIMAL_VALUE cannot be converted to String",
        ),
        (
            "GetItem",
            json!({"TableName": []}),
            "Unrecognized collection type class java.lang.String",
        ),
        (
            "GetItem",
            json!({"TableName": {}}),
            "Start of structure or map found where not expected",
        ),
        (
            "GetItem",
            json!({"ConsistentRead": "23"}),
            "Unexpected token received from parser",
        ),
        (
            "GetItem",
            json!({"ConsistentRead": 1}),
            "NUMBER_VALUE cannot be converted to Boolean",
        ),
        ("GetItem", json!({"Key": "23"}), "Unexpected field type"),
        ("GetItem", json!({"Key": []}), map),
        (
            "GetItem",
            json!({"Key": {"a": "23"}}),
            "Unexpected value type in payload",
        ),
        (
            "GetItem",
            json!({"Key": {"a": []}}),
            "Unrecognized collection type class com.amazonaws.dynamodb.v20120810.AttributeValue",
        ),
        (
            "GetItem",
            json!({"Key": {"a": {"S": 1}}}),
            "NUMBER_VALUE cannot be converted to String",
        ),
        (
            "GetItem",
            json!({"Key": {"a": {"B": 1}}}),
            "only base-64-encoded strings are convertible to bytes",
        ),
        (
            "GetItem",
            json!({"Key": {"a": {"B": "23456"}}}),
            "Base64 encoded length is expected a multiple of 4 bytes but found: 5",
        ),
        (
            "GetItem",
            json!({"Key": {"a": {"B": "+/+="}}}),
            "Invalid last non-pad Base64 character dectected",
        ),
        (
            "GetItem",
            json!({"Key": {"a": {"L": [{"BS": "x"}]}}}),
            "Unexpected field type",
        ),
        (
            "GetItem",
            json!({"AttributesToGet": "23"}),
            "Unexpected field type",
        ),
        (
            "Scan",
            json!({"Limit": "23"}),
            "STRING_VALUE cannot be converted to Integer",
        ),
        (
            "Scan",
            json!({"Limit": []}),
            "Unrecognized collection type class java.lang.Integer",
        ),
        (
            "CreateTable",
            json!({"ProvisionedThroughput": {"ReadCapacityUnits": false}}),
            "FALSE_VALUE cannot be converted to Long",
        ),
        (
            "CreateTable",
            json!({"KeySchema": [[]]}),
            "Unrecognized collection type class com.amazonaws.dynamodb.v20120810.KeySchemaElement",
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": []}),
            "Unrecognized collection type java.util.Map<java.lang.String, java.util.List<com.amazonaws.dynamodb.v20120810.WriteRequest>>",
        ),
        (
            "BatchGetItem",
            json!({"RequestItems": {"a": {"Keys": [[]]}}}),
            map,
        ),
    ];
    for (operation, body, message) in cases {
        let error = server.call_err(operation, body.clone()).await;
        assert_eq!(
            error,
            ("SerializationException".into(), (*message).into()),
            "{operation} {body}"
        );
    }
    let (_, message) = server
        .call_err("BatchWriteItem", json!({"RequestItems": {"a": 1}}))
        .await;
    assert!(
        message.starts_with("class sun.reflect.generics."),
        "{message}"
    );
}

#[tokio::test]
async fn reports_all_constraint_violations_together() {
    let server = Server::start().await;
    let null = |member: &str| {
        format!("Value null at '{member}' failed to satisfy constraint: Member must not be null")
    };
    let pattern = |value: &str| {
        format!(
            "Value '{value}' at 'tableName' failed to satisfy constraint: Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+"
        )
    };
    let short = |value: &str| {
        format!(
            "Value '{value}' at 'tableName' failed to satisfy constraint: Member must have length greater than or equal to 3"
        )
    };
    let returned = "Value 'hi' at 'returnValues' failed to satisfy constraint: Member must satisfy enum value set: [ALL_NEW, UPDATED_OLD, ALL_OLD, NONE, UPDATED_NEW]";
    let capacity = "Value 'hi' at 'returnConsumedCapacity' failed to satisfy constraint: Member must satisfy enum value set: [INDEXES, TOTAL, NONE]";
    let keys = "Map keys must satisfy constraint: [Member must have length less than or equal to 255, Member must have length greater than or equal to 3, Member must satisfy regular expression pattern: [a-zA-Z0-9_.-]+]";
    let cases: &[(&str, Value, &[String])] = &[
        ("PutItem", json!({}), &[null("tableName"), null("item")]),
        (
            "PutItem",
            json!({"TableName": ""}),
            &["Value '' at 'tableName' failed to satisfy constraint: Member must have length greater than or equal to 1".into(), null("item")],
        ),
        ("GetItem", json!({"TableName": ""}), &[pattern(""), short(""), null("key")]),
        ("PutItem", json!({"TableName": "a;"}), &[pattern("a;"), short("a;"), null("item")]),
        (
            "PutItem",
            json!({"TableName": "abc;", "ReturnValues": "hi", "ReturnConsumedCapacity": "hi"}),
            &[capacity.into(), pattern("abc;"), null("item"), returned.into()],
        ),
        ("GetItem", json!({}), &[null("tableName"), null("key")]),
        (
            "UpdateItem",
            json!({"TableName": "abc", "ReturnValues": "hi", "ConditionalOperator": "XOR"}),
            &[
                returned.into(),
                "Value 'XOR' at 'conditionalOperator' failed to satisfy constraint: Member must satisfy enum value set: [OR, AND]".into(),
                null("key"),
            ],
        ),
        (
            "Scan",
            json!({"TableName": "abc", "Limit": 0}),
            &["Value '0' at 'limit' failed to satisfy constraint: Member must have value greater than or equal to 1".into()],
        ),
        (
            "Query",
            json!({"TableName": "abc", "KeyConditions": {"a": {}}}),
            &[null("keyConditions.a.member.comparisonOperator")],
        ),
        (
            "CreateTable",
            json!({"TableName": "abc", "AttributeDefinitions": [{}]}),
            &[
                null("attributeDefinitions.1.member.attributeType"),
                null("attributeDefinitions.1.member.attributeName"),
                null("keySchema"),
            ],
        ),
        (
            "CreateTable",
            json!({"TableName": "a;", "KeySchema": [], "AttributeDefinitions": []}),
            &[
                pattern("a;"),
                short("a;"),
                "Value '[]' at 'keySchema' failed to satisfy constraint: Member must have length greater than or equal to 1".into(),
            ],
        ),
        (
            "CreateTable",
            json!({
                "TableName": "abc",
                "AttributeDefinitions": [],
                "KeySchema": [{"AttributeName": "a", "KeyType": "HASH"}, {"AttributeName": "b", "KeyType": "RANGE"}, {"KeyType": "RANGE", "AttributeName": "c"}],
            }),
            &["Value '[KeySchemaElement(attributeName=a, keyType=HASH), KeySchemaElement(attributeName=b, keyType=RANGE), KeySchemaElement(attributeName=c, keyType=RANGE)]' at 'keySchema' failed to satisfy constraint: Member must have length less than or equal to 2".into()],
        ),
        (
            "BatchGetItem",
            json!({"RequestItems": {"a!": {"Keys": [{"a": {"S": "x"}}]}}, "ReturnConsumedCapacity": "hi"}),
            &[format!("Value '{{\"a!\":{{\"Keys\":[{{\"a\":{{\"S\":\"x\"}}}}]}}}}' at 'requestItems' failed to satisfy constraint: {keys}"), capacity.into()],
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": {"a!": [{"PutRequest": {"Item": {"a": {"S": "x"}}}}]}}),
            &[format!("Value '{{a!=[WriteRequest(putRequest=PutRequest(item={{a=AttributeValue(s=x)}}))]}}' at 'requestItems' failed to satisfy constraint: {keys}")],
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": {"a!": [{"PutRequest": {"Item": {"a": {"S": "x"}}}}]}, "ReturnConsumedCapacity": "hi"}),
            &[capacity.into()],
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": {"abc": []}}),
            &["Value '{abc=[]}' at 'requestItems' failed to satisfy constraint: Map value must satisfy constraint: [Member must have length less than or equal to 25, Member must have length greater than or equal to 1]".into()],
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": {"abc": [{"PutRequest": {}, "DeleteRequest": {}}]}}),
            &[
                null("requestItems.abc.member.1.member.deleteRequest.key"),
                null("requestItems.abc.member.1.member.putRequest.item"),
            ],
        ),
    ];
    for (operation, body, violations) in cases {
        let plural = if violations.len() == 1 { "" } else { "s" };
        let message = format!(
            "{} validation error{plural} detected: {}",
            violations.len(),
            violations.join("; ")
        );
        server
            .assert_invalid(operation, body.clone(), &message)
            .await;
    }
    let early = "The parameter 'TableName' is required but was not present in the request";
    server
        .assert_invalid("DescribeTable", json!({}), early)
        .await;
    server.assert_invalid("CreateTable", json!({}), early).await;
    let early = "TableName must be at least 3 characters long and at most 255 characters long";
    let short = json!({"GlobalTableName": "a;"});
    server
        .assert_invalid("DescribeGlobalTable", short, early)
        .await;
    // The length comes first (ack-api-quirks, DDB-TABLE-457).
    let both = format!(
        "2 validation errors detected: Value 'a;' at 'tableName' failed to satisfy constraint: Member must have length greater than or equal to 3; Value 'a;' at 'tableName' failed to satisfy constraint: Member must satisfy regular expression pattern: {}",
        "[a-zA-Z0-9_.-]+"
    );
    server
        .assert_invalid("DescribeTable", json!({"TableName": "a;"}), &both)
        .await;
    let index = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash/index/of_a";
    let message = format!("1 validation error detected: Invalid resource type in '{index}'");
    server
        .assert_invalid("DescribeTable", json!({"TableName": index}), &message)
        .await;
}

#[tokio::test]
async fn the_newer_layer_reports_one_violation() {
    let server = Server::start().await;
    let at = |place: &str, constraint: &str| {
        format!(
            "1 validation error detected: Value at '{place}' failed to satisfy constraint: Member must have {constraint}"
        )
    };
    let empty = at("TableName", "length greater than or equal to 1");
    let no_items = at("RequestItems", "length greater than or equal to 1");
    let keys = |count: usize| -> Value {
        let key = |n: usize| json!({"a": {"S": n.to_string()}});
        let keys: Vec<Value> = (0..count).map(key).collect();
        json!({"RequestItems": {"abc": {"Keys": keys}}})
    };
    let cases: &[(&str, Value, String)] = &[
        (
            "PutItem",
            json!({"TableName": "", "Item": {}, "ReturnValues": "hi"}),
            empty.clone(),
        ),
        (
            "DeleteItem",
            json!({"TableName": "", "Key": {}}),
            empty.clone(),
        ),
        (
            "UpdateItem",
            json!({"TableName": "", "Key": {}, "ReturnValues": "hi"}),
            empty,
        ),
        (
            "UpdateItem",
            json!({"TableName": "abc", "Key": {}, "ReturnValues": "hi", "ReturnConsumedCapacity": "hi"}),
            "1 validation error detected: Failed to satisfy constraint: Member must satisfy enum value set: [ALL_OLD, UPDATED_OLD, ALL_NEW, UPDATE_NEW, NONE]".into(),
        ),
        (
            "Query",
            json!({"TableName": "abc", "Select": "hi", "QueryFilter": {}, "ConditionalOperator": "XOR"}),
            "Failed to satisfy constraint: Member must satisfy enum value set: [ALL, OR]".into(),
        ),
        (
            "Query",
            json!({"TableName": "abc", "Limit": 0}),
            at("Limit", "value greater than or equal to 1"),
        ),
        ("BatchGetItem", json!({"RequestItems": {}}), no_items.clone()),
        ("BatchWriteItem", json!({"RequestItems": {}}), no_items),
        (
            "BatchGetItem",
            keys(0),
            at("RequestItems.abc.member.Keys", "length greater than or equal to 1"),
        ),
        (
            "BatchGetItem",
            keys(101),
            at("RequestItems.abc.member.Keys", "length less than or equal to 100"),
        ),
    ];
    for (operation, body, message) in cases {
        server
            .assert_invalid(operation, body.clone(), message)
            .await;
    }
}

#[tokio::test]
async fn checks_semantics_before_the_table() {
    let server = Server::start().await;
    let one = json!({":v": {"S": "x"}});
    let cases: &[(&str, Value, &str)] = &[
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {"a": {}}, "Expected": {"a": {}}, "ConditionExpression": ""}),
            "1 validation error detected: Can not use both expression and non-expression parameters in the same request: Non-expression parameters: {Expected} Expression parameters: {ConditionExpression}",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {"a": {}}, "ExpressionAttributeNames": {}}),
            "1 validation error detected: ExpressionAttributeNames can only be specified when using expressions",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {"a": {}}, "ExpressionAttributeValues": one}),
            "1 validation error detected: ExpressionAttributeValues can only be specified when using expressions",
        ),
        (
            "Scan",
            json!({"TableName": "abc", "ExpressionAttributeValues": one}),
            "ExpressionAttributeValues can only be specified when using expressions: FilterExpression is null",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {"a": {"S": "a", "N": "1"}}}),
            "1 validation error detected: Supplied AttributeValue has more than one datatypes set, must contain exactly one of the supported datatypes",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {}, "ReturnValues": "ALL_NEW"}),
            "1 validation error detected: ReturnValues can only be ALL_OLD or NONE",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {}, "ConditionExpression": "a = :v", "ExpressionAttributeValues": {":v": {}}}),
            "1 validation error detected: Supplied AttributeValue is empty, must contain exactly one of the supported datatypes",
        ),
        (
            "Scan",
            json!({"TableName": "abc", "FilterExpression": "a = :v", "ExpressionAttributeValues": {":v": {}}}),
            "ExpressionAttributeValues contains invalid value: Supplied AttributeValue is empty, must contain exactly one of the supported datatypes for key :v",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {}, "ConditionExpression": "attribute_exists(a)", "ExpressionAttributeValues": one}),
            "1 validation error detected: Value provided in ExpressionAttributeValues unused in expressions: keys: {:v}",
        ),
        (
            "GetItem",
            json!({"TableName": "abc", "Key": {}, "AttributesToGet": ["a", "a"]}),
            "One or more parameter values were invalid: Duplicate value in attribute name: a",
        ),
        (
            "GetItem",
            json!({"TableName": "abc", "Key": {}, "ProjectionExpression": ""}),
            "Invalid ProjectionExpression: The expression can not be empty;",
        ),
        (
            "Scan",
            json!({"TableName": "abc", "FilterExpression": ""}),
            "Invalid FilterExpression: The expression can not be empty;",
        ),
        (
            "Scan",
            json!({"TableName": "abc", "Segment": 1, "TotalSegments": 1}),
            "The Segment parameter is zero-based and must be less than parameter TotalSegments: Segment: 1 is not less than TotalSegments: 1",
        ),
        (
            "Query",
            json!({"TableName": "abc"}),
            "Either the KeyConditions or KeyConditionExpression parameter must be specified in the request.",
        ),
        (
            "PutItem",
            json!({"TableName": "abc", "Item": {}, "Expected": {"a": {}}}),
            "1 validation error detected: One or more parameter values were invalid: Value must be provided when Exists is null for Attribute: a",
        ),
        (
            "UpdateItem",
            json!({"TableName": "abc", "Key": {}, "UpdateExpression": ""}),
            "1 validation error detected: Invalid UpdateExpression: The expression can not be empty;",
        ),
        (
            "DeleteItem",
            json!({"TableName": "abc", "Key": {}, "ConditionExpression": "a = :w"}),
            "1 validation error detected: Invalid ConditionExpression: An expression attribute value used in expression is not defined; attribute value: :w",
        ),
        (
            "TransactWriteItems",
            json!({"TransactItems": [{"Delete": {"TableName": "abc", "Key": {}, "ConditionExpression": "a = :w"}}]}),
            "Invalid ConditionExpression: An expression attribute value used in expression is not defined; attribute value: :w",
        ),
    ];
    for (operation, body, message) in cases {
        server
            .assert_invalid(operation, body.clone(), message)
            .await;
    }
}

/// The cases of paritysuite/dynamodb-conformance, `error-messages/valueLayers`.
#[tokio::test]
async fn value_errors_depend_on_the_validation_layer() {
    let server = Server::start().await;
    let numeric = "The parameter cannot be converted to a numeric value";
    let overflow =
        "Number overflow. Attempting to store a number with magnitude larger than supported range";
    let underflow = "Number underflow. Attempting to store a number with magnitude smaller than supported range";
    let sent = |value: &Value| -> Vec<(&str, Value)> {
        let item = json!({"a": value});
        let values = json!({":v": value});
        let get = json!({"TableName": "abc", "Key": item});
        let put = json!({"TableName": "abc", "Item": item});
        let update = json!({"TableName": "abc", "Key": {}, "UpdateExpression": "SET a = :v", "ExpressionAttributeValues": values});
        let delete = json!({"TableName": "abc", "Key": {}, "Expected": {"a": {"Value": value}}});
        let query = json!({"TableName": "abc", "KeyConditionExpression": "a = :v", "ExpressionAttributeValues": values});
        let scan = json!({"TableName": "abc", "FilterExpression": "a = :v", "ExpressionAttributeValues": values});
        vec![
            ("PutItem", put.clone()),
            ("UpdateItem", update.clone()),
            ("DeleteItem", delete),
            ("GetItem", get.clone()),
            (
                "BatchGetItem",
                json!({"RequestItems": {"abc": {"Keys": [item]}}}),
            ),
            ("Query", query),
            (
                "BatchWriteItem",
                json!({"RequestItems": {"abc": [{"PutRequest": {"Item": item}}]}}),
            ),
            ("TransactGetItems", json!({"TransactItems": [{"Get": get}]})),
            (
                "TransactWriteItems",
                json!({"TransactItems": [{"Put": put}]}),
            ),
            (
                "TransactWriteItems",
                json!({"TransactItems": [{"Update": update}]}),
            ),
            ("Scan", scan),
        ]
    };
    let cases = [
        (json!({"N": "one"}), format!("{numeric}: one"), format!("{numeric}: one")),
        (json!({"N": ""}), format!("{numeric}: "), numeric.into()),
        (json!({"N": "1e2147483647"}), overflow.into(), underflow.into()),
        (
            json!({"SS": ["b", "a", "b"]}),
            "One or more parameter values were invalid: Input collection [\"a\", \"b\", \"b\"] contains duplicates.".into(),
            "One or more parameter values were invalid: Input collection [b, a, b] contains duplicates.".into(),
        ),
        (
            json!({"NS": ["2", "1", "2"]}),
            "One or more parameter values were invalid: Input collection contains duplicates.".into(),
            String::from("Input collection contains duplicates"),
        ),
    ];
    for (value, current, older) in &cases {
        for (at, (operation, body)) in sent(value).into_iter().enumerate() {
            let message = match at {
                0..3 => format!("1 validation error detected: {current}"),
                3..6 => current.clone(),
                6..9 => older.clone(),
                _ => {
                    format!("ExpressionAttributeValues contains invalid value: {older} for key :v")
                }
            };
            server.assert_invalid(operation, body, &message).await;
        }
    }
}

#[tokio::test]
async fn checks_the_table_before_the_key() {
    let server = Server::start().await;
    server.range_table().await;
    for (operation, body) in [
        ("GetItem", json!({"TableName": "none", "Key": {}})),
        ("PutItem", json!({"TableName": "none", "Item": {}})),
        (
            "BatchGetItem",
            json!({"RequestItems": {"none": {"Keys": [{}]}}}),
        ),
        ("Scan", json!({"TableName": "none"})),
    ] {
        let error = server.call_err(operation, body).await;
        let expected = (
            "ResourceNotFoundException".into(),
            "Requested resource not found".into(),
        );
        assert_eq!(error, expected, "{operation}");
    }
    let mismatch = "The provided key element does not match the schema";
    for key in [
        json!({}),
        json!({"a": {"S": "x"}}),
        json!({"a": {"S": "x"}, "b": {"S": "1"}}),
        json!({"a": {"S": "x"}, "b": {"N": "1"}, "c": {"N": "1"}}),
    ] {
        server
            .assert_invalid(
                "GetItem",
                json!({"TableName": "range", "Key": key}),
                mismatch,
            )
            .await;
    }
    let missing = "One or more parameter values were invalid: Missing the key b in the item";
    server
        .assert_invalid(
            "PutItem",
            json!({"TableName": "range", "Item": {"a": {"S": "x"}}}),
            missing,
        )
        .await;
    let wrong =
        "One or more parameter values were invalid: Type mismatch for key b expected: N actual: S";
    let item = json!({"a": {"S": "x"}, "b": {"S": "x"}});
    server
        .assert_invalid(
            "PutItem",
            json!({"TableName": "range", "Item": item}),
            wrong,
        )
        .await;
    let batch = json!({"RequestItems": {"range": [{"PutRequest": {"Item": item}}]}});
    server
        .assert_invalid("BatchWriteItem", batch, mismatch)
        .await;
    let update = json!({
        "TableName": "range",
        "Key": {"a": {"S": "x"}, "b": {"N": "1"}},
        "UpdateExpression": "REMOVE b",
    });
    let message = "One or more parameter values were invalid: Cannot update attribute b. This attribute is part of the key";
    server.assert_invalid("UpdateItem", update, message).await;
}

/// Returns a value of `levels` nested maps.
fn deep(levels: usize) -> Value {
    (0..levels).fold(json!({"S": "leaf"}), |inner, _| json!({"M": {"n": inner}}))
}

/// The cases of paritysuite/dynamodb-conformance, `validation-ordering/deepRequests`.
#[tokio::test]
async fn rejects_deeply_nested_bodies_safely() {
    let server = Server::start().await;
    let nested = "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit";
    let item = |value: Value| json!({"TableName": "abc", "Item": {"a": {"S": "k"}, "d": value}});
    // Beyond 62 levels, the older layer reports the error, without an error count.
    let counted = format!("1 validation error detected: {nested}");
    for (levels, message) in [(32, &*counted), (40, &counted), (63, nested), (100, nested)] {
        server
            .assert_invalid("PutItem", item(deep(levels)), message)
            .await;
    }
    let operator = "1 validation error detected: Value 'XOR' at 'conditionalOperator' failed to satisfy constraint: Member must satisfy enum value set: [OR, AND]";
    let mut expecting = item(json!({"S": "x"}));
    expecting["Expected"] = json!({"a": {"Value": deep(100)}, "b": {"Exists": false}});
    expecting["ConditionalOperator"] = json!("XOR");
    server.assert_invalid("PutItem", expecting, operator).await;
    // A deep value is truncated in the error message.
    let put = json!({"PutRequest": {"Item": {"d": deep(100)}}});
    let named = json!({"RequestItems": {"a": [put]}});
    let (name, message) = server.call_err("BatchWriteItem", named).await;
    assert_eq!(name, "ValidationException");
    assert!(message.contains("'requestItems' failed"), "{message}");
    let brackets = "[".repeat(1 << 20);
    for body in [
        brackets.clone(),
        format!("{{\"Unknown\":{brackets}"),
        format!("{{\"TableName\":\"abc\",\"Item\":{{\"a\":{{\"L\":{brackets}"),
        "{\"Item\":{\"a\":".to_owned() + &"{\"M\":{\"a\":".repeat(1 << 17),
    ] {
        let response = server.call_text("PutItem", &body).await;
        assert_eq!(response.status, 400, "{}", response.text);
        let kind = response.json()["__type"]
            .as_str()
            .expect("a type")
            .to_owned();
        assert!(kind.ends_with("#SerializationException"), "{kind}");
    }
}

#[tokio::test]
async fn transactions_report_extreme_nesting_last() {
    let server = Server::start().await;
    let nested = "Nesting Levels have exceeded supported limits: Attributes in the item have nested levels beyond supported limit";
    let put = |item: Value| json!({"Put": {"TableName": "abc", "Item": item}});
    let delete = |levels: usize, condition: &str| json!({"Delete": {"TableName": "abc", "Key": {"a": deep(levels)}, "ConditionExpression": condition}});
    let syntax = "Invalid ConditionExpression: Syntax error; token: \"=\", near: \"= = b\"";
    for (one, message) in [
        (
            put(json!({"a": {"S": "k"}, "": {"S": "x"}, "d": deep(100)})),
            "Empty attribute name",
        ),
        (put(json!({"a": {"S": "k"}, "d": deep(100)})), nested),
        (
            put(json!({"a": {"S": "k"}, "m": {"M": {"": {"S": "x"}}}, "d": deep(40)})),
            nested,
        ),
        (delete(100, "a = = b"), syntax),
        (delete(100, "attribute_exists(a)"), nested),
        (delete(40, "a = = b"), nested),
    ] {
        let request = json!({"TransactItems": [one]});
        server
            .assert_invalid("TransactWriteItems", request, message)
            .await;
    }
}

#[tokio::test]
async fn throttling_errors_name_the_table_or_index() {
    let server = Server::start().await;
    let mut table = create("throttled", &[("a", "S"), ("b", "S")]);
    table["KeySchema"] = json!([{"AttributeName": "a", "KeyType": "HASH"}]);
    table["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "by_b",
        "KeySchema": [{"AttributeName": "b", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"},
    }]);
    server.call("CreateTable", table).await;
    let put = json!({"TableName": "throttled", "Item": {"a": {"S": "k"}}}).to_string();
    let of_table = "arn:aws:dynamodb:eu-test-1:000000000000:table/throttled";
    let provisioned = json!({
        "TableName": "throttled",
        "BillingMode": "PROVISIONED",
        "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
        "GlobalSecondaryIndexUpdates": [{"Update": {
            "IndexName": "by_b",
            "ProvisionedThroughput": {"ReadCapacityUnits": 1, "WriteCapacityUnits": 1},
        }}],
    });
    for (update, exception, member, expected_message) in [
        (
            None,
            "com.amazon.coral.availability#ThrottlingException",
            "throttlingReasons",
            [
                "Throughput exceeds the current capacity of your table or index.",
                "Throughput exceeds the current capacity for one or more global secondary indexes.",
            ],
        ),
        (
            Some(provisioned),
            "com.amazonaws.dynamodb.v20120810#ProvisionedThroughputExceededException",
            "ThrottlingReasons",
            [
                "The level of configured provisioned throughput for the table was exceeded.",
                "The level of configured provisioned throughput for one or more global secondary indexes of the table was exceeded.",
            ],
        ),
    ] {
        if let Some(update) = update {
            server.call("UpdateTable", update).await;
        }
        for (part, expected_message, reason, resource) in [
            (
                ThrottleReason::Item,
                expected_message[0],
                "TableWriteKeyRangeThroughputExceeded",
                of_table.to_owned(),
            ),
            (
                ThrottleReason::Index,
                expected_message[1],
                "IndexWriteKeyRangeThroughputExceeded",
                format!("{of_table}/index/by_b"),
            ),
        ] {
            *server.database.write_error.lock() = Some(Error::ThrottledBy(part));
            let error = server.call_text("PutItem", &put).await;
            assert_eq!(error.status, 400, "{part:?}");
            let error = error.json();
            assert_eq!(error["__type"], exception, "{part:?}");
            let message = error["message"].as_str().expect("a message");
            assert!(message.starts_with(expected_message), "{message}");
            assert_eq!(
                error[member],
                json!([{"reason": reason, "resource": resource}])
            );
        }
    }
}

#[tokio::test]
async fn only_scan_reports_the_expression_size() {
    let server = Server::start().await;
    server.range_table().await;
    let large = format!("{:4097}", "n = :n");
    let one = json!({"N": "1"});
    let put = json!({
        "TableName": "range", "Item": {"a": {"S": "x"}, "b": one}, "ConditionExpression": large,
        "ExpressionAttributeValues": {":n": one},
    });
    let message = "Expression size has exceeded the maximum allowed size;";
    for (operation, request, expected) in [
        (
            "Scan",
            json!({"TableName": "range", "FilterExpression": large, "ExpressionAttributeValues": {":n": one}}),
            format!("Invalid FilterExpression: {message} expression size: 4097"),
        ),
        (
            "Query",
            json!({
                "TableName": "range", "KeyConditionExpression": "a = :a", "FilterExpression": large,
                "ExpressionAttributeValues": {":a": {"S": "x"}, ":n": one},
            }),
            format!("Invalid FilterExpression: {message}"),
        ),
        (
            "TransactWriteItems",
            json!({"TransactItems": [{"Put": put}]}),
            format!("Invalid ConditionExpression: {message}"),
        ),
        (
            "PutItem",
            put,
            format!("1 validation error detected: Invalid ConditionExpression: {message}"),
        ),
    ] {
        server.assert_invalid(operation, request, &expected).await;
    }
}
