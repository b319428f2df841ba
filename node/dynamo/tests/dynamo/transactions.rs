//! `TransactWriteItems`, `TransactGetItems` and `ExecuteTransaction`.

use kv_api::TransactError;
use kv_api::{Error, ThrottleReason};
use serde_json::{Value, json};

use crate::support::{Server, create};

fn put(key: &str, n: u32) -> Value {
    json!({"Put": {"TableName": "hash", "Item": {"a": {"S": key}, "n": {"N": n.to_string()}}}})
}

fn get(key: &str) -> Value {
    json!({"Get": {"TableName": "hash", "Key": {"a": {"S": key}}}})
}

async fn server() -> Server {
    let server = Server::start().await;
    server.hash_table().await;
    server
}

async fn write(server: &Server, items: Value) -> Value {
    server
        .call("TransactWriteItems", json!({"TransactItems": items}))
        .await
}

#[tokio::test]
async fn commits_all_four_kinds_of_writes() {
    let server = server().await;
    write(&server, json!([put("x", 1), put("y", 2), put("z", 3)])).await;
    let key = |key: &str| json!({"a": {"S": key}});
    let items = json!([
        {"ConditionCheck": {"TableName": "hash", "Key": key("x"), "ConditionExpression": "n = :one",
                            "ExpressionAttributeValues": {":one": {"N": "1"}}}},
        {"Update": {"TableName": "hash", "Key": key("y"), "UpdateExpression": "ADD n :one",
                    "ExpressionAttributeValues": {":one": {"N": "1"}}}},
        {"Delete": {"TableName": "hash", "Key": key("z")}},
        put("w", 9),
    ]);
    assert_eq!(write(&server, items).await, json!({}));
    let reads = json!({"TransactItems": [get("x"), get("y"), get("z"), get("w")], "ReturnConsumedCapacity": "TOTAL"});
    assert_eq!(
        server.call("TransactGetItems", reads).await,
        json!({
            "ConsumedCapacity": [{"TableName": "hash", "CapacityUnits": 8.0, "ReadCapacityUnits": 8.0}],
            "Responses": [
                {"Item": {"a": {"S": "x"}, "n": {"N": "1"}}},
                {"Item": {"a": {"S": "y"}, "n": {"N": "3"}}},
                {},
                {"Item": {"a": {"S": "w"}, "n": {"N": "9"}}},
            ],
        })
    );
}

/// Other operations reject such placeholders (see `errors.rs`).
#[tokio::test]
async fn accepts_placeholders_without_an_expression() {
    let server = server().await;
    let mut alone = put("x", 1);
    alone["Put"]["ExpressionAttributeNames"] = json!({"#n": "n"});
    alone["Put"]["ExpressionAttributeValues"] = json!({":n": {"N": "1"}});
    assert_eq!(write(&server, json!([alone.clone()])).await, json!({}));
    let mut read = get("x");
    read["Get"]["ExpressionAttributeNames"] = json!({"#n": "n"});
    let response = server
        .call("TransactGetItems", json!({"TransactItems": [read]}))
        .await;
    assert_eq!(response["Responses"][0]["Item"]["n"], json!({"N": "1"}));

    alone["Put"]["ConditionExpression"] = json!("#n = :n");
    alone["Put"]["ExpressionAttributeNames"]["#m"] = json!("m");
    server
        .assert_invalid(
            "TransactWriteItems",
            json!({"TransactItems": [alone]}),
            "Value provided in ExpressionAttributeNames unused in expressions: keys: {#m}",
        )
        .await;
}

#[tokio::test]
async fn a_reason_is_given_for_each_item() {
    let server = server().await;
    write(&server, json!([put("x", 1)])).await;
    let mut new = put("x", 2);
    new["Put"]["ConditionExpression"] = json!("attribute_not_exists(a)");
    new["Put"]["ReturnValuesOnConditionCheckFailure"] = json!("ALL_OLD");
    let body = json!({"TransactItems": [put("y", 5), new]}).to_string();
    let response = server.call_text("TransactWriteItems", &body).await;
    assert_eq!(
        (response.status, response.json()),
        (
            400,
            json!({
                "__type": "com.amazonaws.dynamodb.v20120810#TransactionCanceledException",
                "CancellationReasons": [
                    {"Code": "None"},
                    {"Code": "ConditionalCheckFailed", "Item": {"a": {"S": "x"}, "n": {"N": "1"}},
                     "Message": "The conditional request failed"},
                ],
                "Message": "Transaction cancelled, please refer cancellation reasons for specific reasons [None, ConditionalCheckFailed]",
            })
        )
    );
    let reads = json!({"TransactItems": [get("y")]});
    assert_eq!(
        server.call("TransactGetItems", reads).await,
        json!({"Responses": [{}]})
    );
    let wrong = json!({"TransactItems": [
        {"Put": {"TableName": "hash", "Item": {"a": {"N": "1"}}}}, put("y", 1),
    ]});
    let (name, message) = server.call_err("TransactWriteItems", wrong).await;
    assert_eq!(name, "TransactionCanceledException");
    assert!(message.ends_with("[ValidationError, None]"), "{message}");
    // Of several invalid items, only the first gets a reason.
    let wrong = json!({"Put": {"TableName": "hash", "Item": {"a": {"N": "1"}}}});
    let twice = json!({"TransactItems": [wrong, wrong, put("y", 1)]});
    let (_, message) = server.call_err("TransactWriteItems", twice).await;
    assert!(
        message.ends_with("[ValidationError, None, None]"),
        "{message}"
    );
}

#[tokio::test]
async fn a_repetition_is_charged_by_the_stored_items() {
    let server = server().await;
    let key = json!({"a": {"S": "x"}});
    let item = json!({"a": {"S": "x"}, "v": {"S": "v".repeat(9000)}});
    for (token, write) in [
        (
            "delete",
            json!({"Delete": {"TableName": "hash", "Key": key}}),
        ),
        (
            "update",
            json!({"Update": {"TableName": "hash", "Key": key, "UpdateExpression": "REMOVE w"}}),
        ),
        (
            "check",
            json!({"ConditionCheck": {"TableName": "hash", "Key": key, "ConditionExpression": "attribute_exists(v)"}}),
        ),
    ] {
        server
            .call("PutItem", json!({"TableName": "hash", "Item": item}))
            .await;
        let request = json!({"TransactItems": [write], "ClientRequestToken": token, "ReturnConsumedCapacity": "TOTAL"});
        for (kind, units) in [("WriteCapacityUnits", 18.0), ("ReadCapacityUnits", 6.0)] {
            let response = server.call("TransactWriteItems", request.clone()).await;
            assert_eq!(response["ConsumedCapacity"][0][kind], units, "{token}");
        }
    }
}

#[tokio::test]
async fn an_update_with_a_value_that_is_nested_too_deep_cancels_the_transaction() {
    let server = server().await;
    let request = |maps: usize, expression: &str| {
        let value = (0..maps).fold(json!({"S": "leaf"}), |inner, _| json!({"M": {"n": inner}}));
        json!({"TransactItems": [put("y", 1), {"Update": {
            "TableName": "hash", "Key": {"a": {"S": "x"}}, "UpdateExpression": expression,
            "ExpressionAttributeValues": {":v": value},
        }}]})
    };
    server
        .call("TransactWriteItems", request(31, "SET d = :v"))
        .await;
    for (maps, expression) in [
        (32, "SET d=:v"),
        (50, "SET d = if_not_exists(e,:v)"),
        (31, "SET d.n = :v"),
    ] {
        let (name, message) = server
            .call_err("TransactWriteItems", request(maps, expression))
            .await;
        assert_eq!(name, "TransactionCanceledException", "{maps}: {message}");
        assert!(message.ends_with("[None, ValidationError]"), "{message}");
    }
    let (name, _) = server
        .call_err("TransactWriteItems", request(32, "SET d = = :v"))
        .await;
    assert_eq!(name, "ValidationException");
}

#[tokio::test]
async fn a_request_token_makes_writes_idempotent() {
    let server = server().await;
    let request = |n: u32| {
        json!({"TransactItems": [{"Update": {
            "TableName": "hash", "Key": {"a": {"S": "x"}}, "UpdateExpression": "ADD n :n",
            "ExpressionAttributeValues": {":n": {"N": n.to_string()}},
        }}], "ClientRequestToken": "token", "ReturnConsumedCapacity": "TOTAL"})
    };
    let first = server.call("TransactWriteItems", request(1)).await;
    assert_eq!(first["ConsumedCapacity"][0]["WriteCapacityUnits"], 2.0);
    let again = server.call("TransactWriteItems", request(1)).await;
    assert_eq!(again["ConsumedCapacity"][0]["ReadCapacityUnits"], 2.0);
    let (name, _) = server.call_err("TransactWriteItems", request(2)).await;
    assert_eq!(name, "IdempotentParameterMismatchException");
    let reads = json!({"TransactItems": [get("x")]});
    let found = server.call("TransactGetItems", reads).await;
    assert_eq!(found["Responses"][0]["Item"]["n"]["N"], "1");
}

#[tokio::test]
async fn maps_transaction_failures_to_dynamodb_errors() {
    let server = server().await;
    let mut paid = create("paid", &[("a", "S")]);
    paid["BillingMode"] = json!("PROVISIONED");
    paid["ProvisionedThroughput"] = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    server.call("CreateTable", paid).await;
    let mut of_paid = put("x", 1);
    of_paid["Put"]["TableName"] = json!("paid");
    let body = json!({"TransactItems": [put("x", 1), of_paid]}).to_string();
    let throttled = || Some(Error::ThrottledBy(ThrottleReason::Item));
    let named = |name: &str| format!("com.amazonaws.dynamodb.v20120810#{name}");
    // Clients in typed languages read `Message`, as DynamoDB's service model spells it.
    for (error, expected) in [
        (
            TransactError::InProgress,
            json!({
                "__type": named("TransactionInProgressException"),
                "Message": "Transaction from previous request is still in progress",
            }),
        ),
        (
            TransactError::Mismatch,
            json!({"__type": named("IdempotentParameterMismatchException"), "Message": ""}),
        ),
    ] {
        *server.database.transaction_error.lock() = Some(error);
        let response = server.call_text("TransactWriteItems", &body).await;
        assert_eq!(response.json(), expected);
    }
    let cancelled = TransactError::Cancelled(vec![throttled(), throttled()]);
    *server.database.transaction_error.lock() = Some(cancelled);
    let response = server.call_text("TransactWriteItems", &body).await.json();
    let reason = |at: usize| response["CancellationReasons"][at].clone();
    assert_eq!(reason(0)["Code"], "ThrottlingError");
    assert_eq!(
        reason(1),
        json!({
            "Code": "ProvisionedThroughputExceeded",
            "Message": "The level of configured provisioned throughput for the table was exceeded. Consider increasing your provisioning level with the UpdateTable API.",
        })
    );
}

#[tokio::test]
async fn rejects_invalid_transactions() {
    let server = server().await;
    let many: Vec<Value> = (0..101).map(|n| put(&n.to_string(), n)).collect();
    for (items, expected_message) in [
        (
            json!([]),
            "1 validation error detected: Value '[]' at 'transactItems' failed to satisfy constraint: Member must have length greater than or equal to 1",
        ),
        (
            json!([{}]),
            "Invalid Request: TransactWriteRequest should contain Delete or Put or Update request",
        ),
        (
            json!([{"Put": put("x", 1)["Put"], "Delete": {"TableName": "hash", "Key": {"a": {"S": "x"}}}}]),
            "TransactItems can only contain one of Check, Put, Update or Delete",
        ),
        (
            json!([put("x", 1), put("x", 2)]),
            "Transaction request cannot include multiple operations on one item",
        ),
        (
            json!([{"Put": {"TableName": "hash", "Item": {"a": {"S": "x"}}, "ConditionExpression": "b = :v"}}]),
            "Invalid ConditionExpression: An expression attribute value used in expression is not defined; attribute value: :v",
        ),
        (
            json!([{"ConditionCheck": {"TableName": "hash", "Key": {"a": {"S": "x"}}}}]),
            "1 validation error detected: Value null at 'transactItems.1.member.conditionCheck.conditionExpression' failed to satisfy constraint: Member must not be null",
        ),
    ] {
        server
            .assert_invalid(
                "TransactWriteItems",
                json!({"TransactItems": items}),
                expected_message,
            )
            .await;
    }
    let (name, message) = server
        .call_err("TransactWriteItems", json!({"TransactItems": many}))
        .await;
    assert_eq!(name, "ValidationException");
    assert!(
        message.ends_with("Member must have length less than or equal to 100"),
        "{message}"
    );
    let big = "x".repeat(390_000);
    let large: Vec<Value> = (0..12)
        .map(|n| json!({"Put": {"TableName": "hash", "Item": {"a": {"S": n.to_string()}, "x": {"S": big}}}}))
        .collect();
    let (_, message) = server
        .call_err("TransactWriteItems", json!({"TransactItems": large}))
        .await;
    assert!(
        message.starts_with("Transaction payload size cannot exceed 4MB."),
        "{message}"
    );
    let (name, _) = server
        .call_err(
            "TransactGetItems",
            json!({"TransactItems": [{"Get": {"TableName": "nope", "Key": {"a": {"S": "x"}}}}]}),
        )
        .await;
    assert_eq!(name, "ResourceNotFoundException");
    let twice = json!({"TransactItems": [get("x"), get("x")]});
    let expected_message = "Transaction request cannot include multiple operations on one item";
    server
        .assert_invalid("TransactGetItems", twice, expected_message)
        .await;
}

#[tokio::test]
async fn statements_are_planned_into_items() {
    let server = server().await;
    let run = |statements: &[&str]| {
        let statements: Vec<Value> = statements.iter().map(|s| json!({"Statement": s})).collect();
        json!({"TransactStatements": statements})
    };
    let insert = run(&[
        "INSERT INTO hash VALUE {'a': 'x', 'n': 1}",
        "INSERT INTO hash VALUE {'a': 'y', 'n': 2}",
    ]);
    assert_eq!(
        server.call("ExecuteTransaction", insert).await,
        json!({"Responses": []})
    );
    let change = run(&[
        "UPDATE hash SET n = 5 WHERE a = 'x'",
        "EXISTS(SELECT * FROM hash WHERE a = 'y' AND (n = 1 OR n = 2))",
        "DELETE FROM hash WHERE a = 'none' AND (n = 1 OR n = 2)",
    ]);
    server.call("ExecuteTransaction", change).await;
    let select = run(&[
        "SELECT n FROM hash WHERE a = 'x'",
        "SELECT * FROM hash WHERE a = 'zz'",
    ]);
    assert_eq!(
        server.call("ExecuteTransaction", select).await,
        json!({"Responses": [{"Item": {"n": {"N": "5"}}}, {}]})
    );
    for (statements, code) in [
        (
            run(&[
                "INSERT INTO hash VALUE {'a': 'x'}",
                "UPDATE hash SET n = 7 WHERE a = 'y'",
            ]),
            "[DuplicateItem, None]",
        ),
        (
            run(&["UPDATE hash SET n = 7 WHERE a = 'none'"]),
            "[ConditionalCheckFailed]",
        ),
        (
            run(&[
                "UPDATE hash SET n = 7 WHERE a = 'y'",
                "EXISTS(SELECT * FROM hash WHERE a = 'x' AND n = 1)",
            ]),
            "[None, ConditionalCheckFailed]",
        ),
    ] {
        let (name, message) = server.call_err("ExecuteTransaction", statements).await;
        assert_eq!(name, "TransactionCanceledException");
        assert!(message.ends_with(code), "{message}");
    }
    for (statements, expected_message) in [
        (
            run(&[
                "SELECT * FROM hash WHERE a = 'x'",
                "DELETE FROM hash WHERE a = 'x'",
            ]),
            "ExecuteTransaction API does not support both read and write operations in the same request.",
        ),
        (
            run(&["SELECT * FROM hash"]),
            "Validation failed in TransactStatements[0]: Select statements within ExecuteTransaction must specify the primary key in the where clause.",
        ),
        (
            run(&["DELETE FROM hash WHERE a = 'x' RETURNING ALL OLD *"]),
            "Validation failed in TransactStatements[0]: RETURNING clause is not supported in ExecuteTransaction.",
        ),
    ] {
        server
            .assert_invalid("ExecuteTransaction", statements, expected_message)
            .await;
    }
}

#[tokio::test]
async fn statements_project_nested_attributes() {
    let server = server().await;
    let item = json!({
        "a": {"S": "x"}, "l": {"L": [{"S": "p"}, {"S": "q"}]}, "m": {"M": {"x": {"N": "1"}, "y": {"N": "2"}}},
    });
    server
        .call("PutItem", json!({"TableName": "hash", "Item": item}))
        .await;
    let read = json!({"TransactStatements": [
        {"Statement": "SELECT m.x, l[1] FROM hash WHERE a = 'x'"},
        {"Statement": "SELECT * FROM hash WHERE a = 'none'"},
    ]});
    assert_eq!(
        server.call("ExecuteTransaction", read).await,
        json!({"Responses": [{"Item": {"l": {"L": [{"S": "q"}]}, "m": {"M": {"x": {"N": "1"}}}}}, {}]})
    );
}

#[tokio::test]
async fn reports_every_invalid_statement() {
    let server = server().await;
    let wrong = json!({"TransactStatements": [
        {"Statement": "INSERT INTO hash VALUE {'a': 1}"},
        {"Statement": "INSERT INTO hash VALUE {'a': 'x'}"},
        {"Statement": "UPDATE hash SET n = 1 WHERE a = 2"},
    ]});
    let (name, message) = server.call_err("ExecuteTransaction", wrong).await;
    assert_eq!(name, "TransactionCanceledException");
    assert!(
        message.ends_with("[ValidationError, None, ValidationError]"),
        "{message}"
    );
}

#[tokio::test]
async fn request_tokens_are_scoped_by_operation() {
    let server = server().await;
    let items = json!({"TransactItems": [put("x", 1)], "ClientRequestToken": "token"});
    let statements = json!({
        "TransactStatements": [{"Statement": "INSERT INTO hash VALUE {'a': 'y'}"}], "ClientRequestToken": "token",
    });
    for _ in 0..2 {
        server.call("TransactWriteItems", items.clone()).await;
        // If the insert ran again, it would fail on the existing item.
        server.call("ExecuteTransaction", statements.clone()).await;
    }
}

#[tokio::test]
async fn reports_an_overlong_token_first() {
    let server = server().await;
    let token = "x".repeat(37);
    let request = json!({
        "TransactItems": [put("x", 1)], "ClientRequestToken": token, "ReturnConsumedCapacity": "BOGUS",
    });
    let message = format!(
        "2 validation errors detected: Value '{token}' at 'clientRequestToken' failed to satisfy constraint: Member must have length less than or equal to 36; \
         Value 'BOGUS' at 'returnConsumedCapacity' failed to satisfy constraint: Member must satisfy enum value set: [INDEXES, TOTAL, NONE]"
    );
    server
        .assert_invalid("TransactWriteItems", request, &message)
        .await;
}

#[tokio::test]
async fn limits_the_size_of_a_read_transaction() {
    let server = server().await;
    // Names and values count by their length, as does the member name in the response.
    let limit = (4 << 20) - 11 * "Item".len();
    let put = |n: usize, bytes: usize| {
        let item = json!({"a": {"S": n.to_string()}, "x": {"S": "x".repeat(bytes - 4)}});
        json!({"TableName": "hash", "Item": item})
    };
    let each = limit / 11;
    for n in 10..21 {
        let bytes = if n == 20 { limit - 10 * each } else { each };
        server.call("PutItem", put(n, bytes)).await;
    }
    let read = |more: Value| {
        let gets = (10..21).map(|n| {
            let mut get = get(&n.to_string());
            let members = more.as_object().cloned().unwrap_or_default();
            get["Get"].as_object_mut().expect("members").extend(members);
            get
        });
        json!({"TransactItems": gets.collect::<Vec<_>>()})
    };
    let found = server.call("TransactGetItems", read(json!({}))).await;
    assert_eq!(found["Responses"].as_array().map(Vec::len), Some(11));
    server.call("PutItem", put(10, each + 1)).await;
    let message = "Payload in response is too large.4194305";
    server
        .assert_invalid("TransactGetItems", read(json!({})), message)
        .await;
    let keys = read(json!({"ProjectionExpression": "a"}));
    server.call("TransactGetItems", keys).await;
}

/// See `ConsumedCapacity` and `ItemResponse` in DynamoDB's API reference.
#[tokio::test]
async fn reports_tables_in_request_order_and_omits_empty_items() {
    let server = server().await;
    server
        .call("CreateTable", create("earlier", &[("a", "S")]))
        .await;
    let mut other = put("x", 1);
    other["Put"]["TableName"] = json!("earlier");
    let both = json!({"TransactItems": [put("x", 1), other], "ReturnConsumedCapacity": "TOTAL"});
    let written = server.call("TransactWriteItems", both).await;
    let tables = written["ConsumedCapacity"].as_array().expect("tables");
    let names: Vec<_> = tables.iter().map(|one| &one["TableName"]).collect();
    assert_eq!(names, ["hash", "earlier"]);
    // The response repeats a table's ARN if the request used it.
    let arn = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";
    let (mut read, mut write) = (get("x"), put("x", 2));
    read["Get"]["TableName"] = json!(arn);
    write["Put"]["TableName"] = json!(arn);
    for (operation, item) in [("TransactWriteItems", write), ("TransactGetItems", read)] {
        let one = json!({"TransactItems": [item], "ReturnConsumedCapacity": "TOTAL"});
        let response = server.call(operation, one).await;
        assert_eq!(response["ConsumedCapacity"][0]["TableName"], arn);
    }
    let mut nothing = get("x");
    nothing["Get"]["ProjectionExpression"] = json!("qq");
    let read = server.call("TransactGetItems", json!({"TransactItems": [nothing]}));
    assert_eq!(read.await, json!({"Responses": [{}]}));
}
