//! Keys that are limited to some tables. `tests/e2e/test_access.py` covers the operations that need
//! a backup location.

use kv_api::global_tables::ForwardedResponse;
use serde_json::{Value, json};

use super::{Fixture, arn};
use crate::support::create;

/// Returns a valid request about `table` for each operation on items.
fn item_requests(table: &str) -> Vec<(&'static str, Value)> {
    let key = json!({"a": {"S": "x"}});
    let by_key = json!({"TableName": table, "Key": key});
    let put = json!({"TableName": table, "Item": key});
    let own = json!({"TableName": "hash", "Key": {"a": {"S": "own"}}});
    let query = json!({
        "TableName": table,
        "KeyConditionExpression": "a = :a",
        "ExpressionAttributeValues": {":a": {"S": "x"}},
    });
    let check =
        json!({"TableName": table, "Key": key, "ConditionExpression": "attribute_not_exists(z)"});
    vec![
        ("PutItem", put.clone()),
        ("GetItem", by_key.clone()),
        ("UpdateItem", by_key.clone()),
        ("DeleteItem", by_key.clone()),
        ("Query", query),
        ("Scan", json!({"TableName": table})),
        (
            "BatchGetItem",
            json!({"RequestItems": {table: {"Keys": [key]}}}),
        ),
        (
            "BatchWriteItem",
            json!({"RequestItems": {table: [{"PutRequest": {"Item": key}}]}}),
        ),
        (
            "TransactGetItems",
            json!({"TransactItems": [{"Get": own}, {"Get": by_key}]}),
        ),
        (
            "TransactWriteItems",
            json!({"TransactItems": [{"Delete": own}, {"Put": put}]}),
        ),
        (
            "TransactWriteItems",
            json!({"TransactItems": [{"ConditionCheck": check}]}),
        ),
    ]
}

/// Returns a valid request about `table` for the other operations that name a table.
fn other_requests(table: &str) -> Vec<(&'static str, Value)> {
    let (named, resource) = (
        json!({"TableName": table}),
        json!({"ResourceArn": arn(table)}),
    );
    let with = |base: &Value, member: &str, value: Value| {
        let mut request = base.clone();
        request[member] = value;
        request
    };
    let id = "01700000000000-0123abcd";
    let backup = json!({"BackupArn": format!("{}/backup/{id}", arn(table))});
    let stream = json!({"StreamArn": format!("{}/stream/2026-01-01T00:00:00.000", arn(table))});
    let select = json!({"Statement": format!("SELECT * FROM \"{table}\" WHERE a = 'x'")});
    let delete = json!({"Statement": format!("DELETE FROM \"{table}\" WHERE a = 'x'")});
    let ttl = json!({"Enabled": true, "AttributeName": "t"});
    let recovery = json!({"PointInTimeRecoveryEnabled": true});
    let replicas = json!([{"Create": {"RegionName": "moon"}}]);
    let restore = json!({"SourceTableName": table, "TargetTableName": "own-copy", "UseLatestRestorableTime": true});
    vec![
        ("ExecuteStatement", select.clone()),
        ("ExecuteStatement", delete.clone()),
        (
            "ExecuteTransaction",
            json!({"TransactStatements": [select]}),
        ),
        (
            "ExecuteTransaction",
            json!({"TransactStatements": [delete]}),
        ),
        ("CreateTable", create(table, &[("a", "S")])),
        ("DescribeTable", named.clone()),
        ("DeleteTable", named.clone()),
        (
            "UpdateTable",
            with(&named, "DeletionProtectionEnabled", json!(true)),
        ),
        ("UpdateTable", with(&named, "ReplicaUpdates", replicas)),
        ("DescribeTimeToLive", named.clone()),
        (
            "UpdateTimeToLive",
            with(&named, "TimeToLiveSpecification", ttl),
        ),
        ("DescribeContributorInsights", named.clone()),
        ("ListContributorInsights", named.clone()),
        (
            "UpdateContributorInsights",
            with(&named, "ContributorInsightsAction", json!("ENABLE")),
        ),
        ("DescribeKinesisStreamingDestination", named.clone()),
        ("ListTagsOfResource", resource.clone()),
        (
            "TagResource",
            with(&resource, "Tags", json!([{"Key": "k", "Value": "v"}])),
        ),
        ("UntagResource", with(&resource, "TagKeys", json!(["k"]))),
        ("GetResourcePolicy", resource.clone()),
        ("DeleteResourcePolicy", resource.clone()),
        ("ListStreams", named.clone()),
        ("DescribeStream", stream),
        ("CreateBackup", with(&named, "BackupName", json!("nightly"))),
        ("DescribeBackup", backup.clone()),
        ("DeleteBackup", backup.clone()),
        (
            "RestoreTableFromBackup",
            with(&backup, "TargetTableName", json!("own-copy")),
        ),
        ("RestoreTableToPointInTime", restore),
        ("DescribeContinuousBackups", named.clone()),
        (
            "UpdateContinuousBackups",
            with(&named, "PointInTimeRecoverySpecification", recovery),
        ),
        (
            "ExportTableToPointInTime",
            json!({"TableArn": arn(table), "S3Bucket": "bucket"}),
        ),
        (
            "DescribeExport",
            json!({"ExportArn": format!("{}/export/{id}", arn(table))}),
        ),
        (
            "DescribeImport",
            json!({"ImportArn": format!("{}/import/{id}", arn(table))}),
        ),
    ]
}

async fn add_peer(fixture: &Fixture, peer: &str) {
    {
        let mut regions = fixture.server.database.regions.lock();
        regions.names.own = "home".into();
        regions.names.peers = vec![peer.into()];
    }
    let update =
        json!({"TableName": "foreign", "ReplicaUpdates": [{"Create": {"RegionName": peer}}]});
    fixture.ok("ADMIN", "UpdateTable", &update).await;
}

#[tokio::test]
async fn a_limited_key_is_denied_alike_for_existing_and_missing_tables() {
    let fixture = Fixture::start().await;
    {
        let mut regions = fixture.server.database.regions.lock();
        regions.names.own = "eu-test-1".into();
        regions.names.peers = vec!["moon".into()];
    }
    let all = |table| {
        item_requests(table)
            .into_iter()
            .chain(other_requests(table))
    };
    for ((operation, existing), (_, missing)) in all("foreign").zip(all("missing")) {
        let existing = fixture.denied("TENANT", operation, &existing).await;
        let missing = fixture.denied("TENANT", operation, &missing).await;
        assert_eq!(existing.replace("foreign", "missing"), missing);
    }
    for (operation, request) in item_requests(&arn("foreign")) {
        fixture.denied("TENANT", operation, &request).await;
    }
    let scan = json!({"TableName": "foreign"});
    assert_eq!(fixture.ok("ADMIN", "Scan", &scan).await["Count"], 0);
}

#[tokio::test]
async fn a_limited_key_uses_its_own_tables() {
    let fixture = Fixture::start().await;
    let table = create("own-orders", &[("a", "S")]);
    fixture.ok("TENANT", "CreateTable", &table).await;
    for (operation, request) in item_requests("own-orders") {
        fixture.ok("TENANT", operation, &request).await;
    }
    let statements = ["hash", "foreign"]
        .map(|table| json!({"Statement": format!("INSERT INTO \"{table}\" VALUE {{'a': 'b'}}")}));
    let batch = json!({"Statements": statements});
    let batch = fixture.ok("TENANT", "BatchExecuteStatement", &batch).await;
    let code = |index: usize| batch["Responses"][index]["Error"]["Code"].as_str();
    assert_eq!([code(0), code(1)], [None, Some("AccessDenied")]);
}

#[tokio::test]
async fn listings_show_only_covered_tables() {
    let fixture = Fixture::start().await;
    for name in ["aaa", "bbb", "ccc", "own-1", "own-2", "zzz"] {
        let table = create(name, &[("a", "S")]);
        fixture.ok("ADMIN", "CreateTable", &table).await;
    }
    let first = fixture
        .ok("TENANT", "ListTables", &json!({"Limit": 2}))
        .await;
    let expected = json!({"TableNames": ["hash", "own-1"], "LastEvaluatedTableName": "own-1"});
    assert_eq!(first, expected);
    let next = json!({"Limit": 2, "ExclusiveStartTableName": "own-1"});
    let last = fixture.ok("TENANT", "ListTables", &next).await;
    assert_eq!(last, json!({"TableNames": ["own-2"]}));

    for table in ["hash", "foreign"] {
        let enable = json!({"TableName": table, "ContributorInsightsAction": "ENABLE"});
        fixture
            .ok("ADMIN", "UpdateContributorInsights", &enable)
            .await;
    }
    for operation in ["ListStreams", "ListContributorInsights"] {
        let shown = async |id| fixture.ok(id, operation, &json!({})).await.to_string();
        let (all, own) = (shown("ADMIN").await, shown("TENANT").await);
        assert!(all.contains("foreign"), "{all}");
        assert!(own.contains("hash") && !own.contains("foreign"), "{own}");
    }
}

#[tokio::test]
async fn only_calls_that_the_key_allows_are_forwarded_to_a_replica() {
    let fixture = Fixture::start().await;
    // The tests sign their requests for this region.
    add_peer(&fixture, "eu-test-1").await;
    let regions = &fixture.server.database.regions;
    regions.lock().response = Some(ForwardedResponse {
        status: 200,
        body: "{}".into(),
    });
    let table = json!({"TableName": "foreign"});
    fixture.denied("TENANT", "DescribeTable", &table).await;
    fixture.denied("WRITER", "DeleteTable", &table).await;
    assert!(regions.lock().forwarded.is_empty());
    fixture.ok("READER", "DescribeTable", &table).await;
    let (_, call) = regions.lock().forwarded.pop().expect("forwarded");
    assert!(!String::from_utf8_lossy(&call.grant).contains("Admin"));
}
