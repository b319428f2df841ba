//! Requests that expand to much more memory or CPU time than their size. Each call is checked
//! against its reservation.

use kv_dynamo::OperationKind;
use rand::{Rng, SeedableRng};
use rand_chacha::ChaCha8Rng;

use kv_fuzz_targets::operations::{self, Node, joined};

const KEY: &str = r#""TableName":"hash","Key":{"a":{"S":"0"}}"#;

fn list(count: usize, element: &str) -> String {
    format!(r#"{{"L":[{}]}}"#, joined(count, |_| element.into()))
}

#[test]
fn generated_requests_stay_within_their_reservations() {
    let cases = std::env::var("RINGKV_CASES").map_or(200, |text| text.parse().expect("a number"));
    let fails = |seed: &u64| {
        let mut bytes = [0; 64];
        ChaCha8Rng::seed_from_u64(*seed).fill(&mut bytes);
        std::panic::catch_unwind(|| operations::run(&bytes, 128 << 10)).is_err()
    };
    let failed: Vec<u64> = (0..cases).filter(fails).collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn an_update_that_copies_a_large_value_is_rejected_before_it_makes_the_copies() {
    let mut node = Node::start();
    assert_eq!(
        node.store(0, &list(55_000, r#"{"M":{"a":{"NULL":true}}}"#)),
        200
    );
    let copies = joined(520, |at| format!("a{at}=v"));
    let appends = joined(150, |at| format!("a{at}=list_append(v,v)"));
    for actions in [copies, appends] {
        let body = format!(r#"{{{KEY},"UpdateExpression":"SET {actions}"}}"#);
        let (_, text) = node.call(OperationKind::UpdateItem, &body);
        assert!(text.contains("Item size to update has exceeded"), "{text}");
    }
    let rename = format!(r#"{{{KEY},"UpdateExpression":"SET w=v REMOVE v"}}"#);
    assert_eq!(node.call(OperationKind::UpdateItem, &rename).0, 200);
}

#[test]
fn long_names_are_shared_and_their_repetition_is_limited() {
    let node = Node::start();
    let transaction = |uses: usize| {
        let paths = joined(uses, |at| format!("a{at}.#n"));
        let names = format!(r##"{{"#n":"{}"}}"##, "n".repeat(65_000));
        let gets = joined(100, |key| {
            format!(
                r#"{{"Get":{{"TableName":"hash","Key":{{"a":{{"S":"{key}"}}}},
                "ProjectionExpression":"{paths}","ExpressionAttributeNames":{names}}}}}"#
            )
        });
        node.call(
            OperationKind::TransactGetItems,
            &format!(r#"{{"TransactItems":[{gets}]}}"#),
        )
    };
    assert_eq!(transaction(30).0, 200);
    let (_, text) = transaction(400);
    assert!(text.contains("exceeds 2 MB"), "{text}");
}

#[test]
fn a_request_with_too_many_values_is_rejected_before_it_is_decoded() {
    let values = joined(500_000, |at| format!(r#"{{"N":"{at}"}}"#));
    let body = format!(
        r#"{{"TableName":"hash","ScanFilter":{{"v":{{"ComparisonOperator":"IN","AttributeValueList":[{values}]}}}}}}"#
    );
    let (status, text) = Node::start().call(OperationKind::Scan, &body);
    assert!(status == 400 && text.contains("MiB per request"), "{text}");
}

#[test]
fn placeholders_are_limited_to_2_mb() {
    let value = "x".repeat(2 << 20);
    let values = format!(r#""ExpressionAttributeValues":{{":v":{{"S":"{value}"}}}}"#);
    for (operation, members) in [
        (
            OperationKind::DeleteItem,
            format!(r#"{KEY},"ConditionExpression":"v=:v""#),
        ),
        (
            OperationKind::Scan,
            r#""TableName":"hash","FilterExpression":"v=:v""#.into(),
        ),
    ] {
        let (_, text) = Node::start().call(operation, &format!("{{{members},{values}}}"));
        assert!(text.contains("must not exceed 2 MB"), "{text}");
    }
}

#[test]
fn a_batch_whose_json_is_much_larger_than_its_items_leaves_keys_unprocessed() {
    let mut node = Node::start();
    let value = list(20_000, r#"{"N":"1E125"}"#);
    (0..12).for_each(|key| assert_eq!(node.store(key, &value), 200));
    let keys = joined(12, |key| format!(r#"{{"a":{{"S":"{key}"}}}}"#));
    let body = format!(r#"{{"RequestItems":{{"hash":{{"Keys":[{keys}]}}}}}}"#);
    let (status, text) = node.call(OperationKind::BatchGetItem, &body);
    assert_eq!(status, 200, "{text}");
    let (items, unprocessed) = text.split_once("UnprocessedKeys").expect("a batch");
    let count = |text: &str| text.matches(r#""a":"#).count();
    assert_eq!((count(items), count(unprocessed)), (9, 3));
}

#[test]
fn a_condition_that_compares_large_attributes_too_often_is_rejected() {
    let mut node = Node::start();
    assert_eq!(node.store(0, &list(100_000, r#"{"NULL":true}"#)), 200);
    let test = r#""v":{"ComparisonOperator":"NOT_CONTAINS","AttributeValueList":[{"S":"x"}]}"#;
    for (count, is_rejected) in [(3, false), (2000, true)] {
        let tests = joined(count, |_| test.into());
        for (operation, members) in [
            (
                OperationKind::Scan,
                r#""TableName":"hash","ScanFilter""#.into(),
            ),
            (OperationKind::UpdateItem, format!(r#"{KEY},"Expected""#)),
        ] {
            let (status, text) = node.call(operation, &format!("{{{members}:{{{tests}}}}}"));
            let is_too_expensive = text.contains("too many times");
            assert_eq!(
                (status != 200, is_too_expensive),
                (is_rejected, is_rejected),
                "{text:.200}"
            );
        }
    }
}

#[test]
fn the_largest_batches_fit_on_the_smallest_node() {
    let node = Node::with_memory(512 << 20);
    let value = format!(r#"{{"B":"{}"}}"#, "AAAA".repeat(136_000));
    let puts = joined(25, |key| {
        format!(r#"{{"PutRequest":{{"Item":{{"a":{{"S":"{key}"}},"v":{value}}}}}}}"#)
    });
    let batch = format!(r#"{{"RequestItems":{{"hash":[{puts}]}}}}"#);
    assert_eq!(node.call(OperationKind::BatchWriteItem, &batch).0, 200);

    let value = format!(r#"{{"S":"{}"}}"#, "x".repeat(409_000));
    let inserts = joined(25, |key| {
        format!(
            r#"{{"Statement":"INSERT INTO hash VALUE {{'a':'s{key}','v':?}}","Parameters":[{value}]}}"#
        )
    });
    let (status, text) = node.call(
        OperationKind::BatchExecuteStatement,
        &format!(r#"{{"Statements":[{inserts}]}}"#),
    );
    assert!(status == 200 && !text.contains("Error"), "{text}");
}

#[test]
fn long_lists_in_table_operations_stay_within_their_reservations() {
    use OperationKind::{CreateTable, RestoreTableToPointInTime as Restore, UpdateTable};
    let key = r#""KeySchema":[{"AttributeName":"a","KeyType":"HASH"}]"#;
    let index = format!(r#"{{"IndexName":"abc",{key},"Projection":{{}}}}"#);
    let required = format!(
        r#""TableName":"hash","SourceTableName":"hash","TargetTableName":"copy",{key},
        "AttributeDefinitions":[{{"AttributeName":"a","AttributeType":"S"}}]"#
    );
    let mut failed = Vec::new();
    for (operation, name) in [
        (UpdateTable, "GlobalSecondaryIndexUpdates"),
        (UpdateTable, "GlobalTableWitnessUpdates"),
        (UpdateTable, "ReplicaUpdates"),
        (UpdateTable, "VectorIndexUpdates"),
        (CreateTable, "GlobalSecondaryIndexes"),
        (CreateTable, "LocalSecondaryIndexes"),
        (CreateTable, "VectorIndexes"),
        (CreateTable, "Tags"),
        (Restore, "GlobalSecondaryIndexOverride"),
        (Restore, "LocalSecondaryIndexOverride"),
        (Restore, "VectorIndexOverride"),
    ] {
        for element in ["{}", "null", r#"{"Key":"a","Value":""}"#, &index] {
            // A vector has the most unused room just after it has doubled.
            let elements = joined(8193, |_| element.into());
            let body = format!(r#"{{{required},"{name}":[{elements}]}}"#);
            if std::panic::catch_unwind(|| Node::start().call(operation, &body)).is_err() {
                failed.push((name, element));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}
