//! What each role may do.

use kv_dynamo::OperationKind;
use serde_json::json;

use super::{DENIED, Fixture, arn};

/// The expectation follows from the names, and not from the table that the server uses.
#[tokio::test]
async fn every_operation_needs_its_role() {
    let fixture = Fixture::start().await;
    for operation in OperationKind::ALL.iter().map(|operation| operation.name()) {
        let has = |words: &[&str]| words.iter().any(|word| operation.contains(word));
        let reads = has(&[
            "Get", "List", "Describe", "Query", "Scan", "Search", "Execute",
        ]);
        let writes_items = has(&["Item"]) && !has(&["Bulk"]);
        for (id, is_allowed) in [
            ("READER", reads),
            ("WRITER", reads || writes_items),
            ("ADMIN", true),
        ] {
            let (error, response) = fixture.call(id, operation, &json!({})).await;
            assert_eq!(error != DENIED, is_allowed, "{id} {operation}: {response}");
            assert!(!error.contains("Signature"), "{response}");
        }
    }
}

#[tokio::test]
async fn a_reader_runs_only_select_statements() {
    let fixture = Fixture::start().await;
    let insert = json!({"Statement": "INSERT INTO hash VALUE {'a': 'kept', 'n': 1}"});
    fixture.ok("WRITER", "ExecuteStatement", &insert).await;
    for text in [
        "INSERT INTO hash VALUE {'a': 'new'}",
        "UPDATE hash SET n = 2 WHERE a = 'kept'",
        "DELETE FROM hash WHERE a = 'kept'",
    ] {
        let statement = json!({"Statement": text});
        fixture
            .denied("READER", "ExecuteStatement", &statement)
            .await;
        let transaction = json!({"TransactStatements": [statement]});
        fixture
            .denied("READER", "ExecuteTransaction", &transaction)
            .await;
        let batch = json!({"Statements": [statement]});
        let batch = fixture.ok("READER", "BatchExecuteStatement", &batch).await;
        assert_eq!(
            batch["Responses"][0]["Error"]["Code"], "AccessDenied",
            "{text}"
        );
    }
    let item = json!({"a": {"S": "kept"}, "n": {"N": "1"}});
    let all = json!({"Statement": "SELECT * FROM hash"});
    let all = fixture.ok("READER", "ExecuteStatement", &all).await;
    assert_eq!(all["Items"], json!([item]));
    let one = json!([{"Statement": "SELECT * FROM hash WHERE a = 'kept'"}]);
    for (operation, member) in [
        ("BatchExecuteStatement", "Statements"),
        ("ExecuteTransaction", "TransactStatements"),
    ] {
        let found = fixture.ok("READER", operation, &json!({member: one})).await;
        assert_eq!(found["Responses"][0]["Item"], item, "{operation}");
    }
}

#[tokio::test]
async fn a_policy_cannot_extend_a_role() {
    let fixture = Fixture::start().await;
    let policy = json!({"Version": "2012-10-17", "Statement": {
        "Effect": "Allow", "Action": "dynamodb:*", "Resource": arn("hash"),
        "Principal": {"AWS": "arn:aws:iam::111111111111:user/reader"},
    }});
    let put = json!({"ResourceArn": arn("hash"), "Policy": policy.to_string()});
    fixture.ok("ADMIN", "PutResourcePolicy", &put).await;
    let item = json!({"TableName": "hash", "Item": {"a": {"S": "x"}}});
    assert_eq!(
        fixture.denied("READER", "PutItem", &item).await,
        "User: arn:aws:iam::111111111111:user/reader is not authorized to perform: \
         dynamodb:PutItem because its access key has the role ReadOnly"
    );
}
