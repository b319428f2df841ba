//! DynamoDB's errors for the global table parameters of `UpdateTable`.

use serde_json::{Value, json};

use crate::support::{Server, create};

fn create_in(region: &str) -> Value {
    json!({"Create": {"RegionName": region}})
}

fn delete_in(region: &str) -> Value {
    json!({"Delete": {"RegionName": region}})
}

fn update(updates: &[Value]) -> Value {
    json!({"TableName": "hash", "ReplicaUpdates": updates})
}

fn strong(updates: &[Value], witness: Option<&str>) -> Value {
    let mut body = update(updates);
    body["MultiRegionConsistency"] = json!("STRONG");
    if let Some(region) = witness {
        body["GlobalTableWitnessUpdates"] = json!([create_in(region)]);
    }
    body
}

const NOT_OFFERED: &str =
    "One or more parameter values were invalid: ReplicaUpdates is not supported yet";

#[tokio::test]
async fn validates_replica_updates() {
    let server = Server::start().await;
    server.hash_table().await;
    let mut protected = update(&[create_in("us-east-1"), create_in("us-east-2")]);
    protected["DeletionProtectionEnabled"] = json!(true);
    let both =
        json!({"Create": {"RegionName": "us-east-1"}, "Delete": {"RegionName": "us-east-2"}});
    let class = json!({"Update": {"RegionName": "eu-west-1", "TableClassOverride": "STANDARD"}});
    let local = "Cannot add or delete the local region through ReplicaUpdates. Use CreateTable, DeleteTable, or UpdateTable as required.";
    let nothing = "There are no actions specified in the Replica Update Action of the request.";
    let many =
        "Update table operation with more than one create or delete replica actions not allowed";
    let unknown = |region: &str| {
        format!(
            "Update global table operation failed because one or more replicas were not part of the global table. Please retry the request without these replicas: [{region}]."
        )
    };
    for (body, message) in [
        (
            protected,
            "One or more parameter values were invalid: Replica modification must be the only operation in the request",
        ),
        (update(&[json!({})]), nothing),
        (
            update(&[json!({"Update": {"RegionName": "eu-west-1"}})]),
            nothing,
        ),
        (
            update(&[both]),
            "Update table operation with more than one type of replica actions not allowed.",
        ),
        (
            update(&[create_in("us-east-1"), create_in("us-east-2")]),
            many,
        ),
        (
            update(&[delete_in("us-east-1"), delete_in("us-east-2")]),
            many,
        ),
        (update(&[create_in("eu-test-1")]), local),
        (update(&[delete_in("eu-test-1")]), local),
        (
            update(&[delete_in("ca-central-1")]),
            &unknown("ca-central-1"),
        ),
        (update(&[class]), &unknown("eu-west-1")),
        (update(&[create_in("us-east-1")]), NOT_OFFERED),
        // Duplicate actions count as one.
        (
            update(&[create_in("us-east-1"), create_in("us-east-1")]),
            NOT_OFFERED,
        ),
        (
            json!({"TableName": "hash", "GlobalTableSettingsReplicationMode": "ENABLED_WITH_OVERRIDES"}),
            "Value 'ENABLED_WITH_OVERRIDES' at 'GlobalTableSettingsReplicationMode' failed to satisfy constraint: Only ENABLED and DISABLED settings replication are supported for a Regional Table.",
        ),
    ] {
        server.assert_invalid("UpdateTable", body, message).await;
    }
    for region in ["us-fake-1", "EU-WEST-1", ""] {
        let body = update(&[delete_in(region)]);
        let (name, message) = server.call_err("UpdateTable", body).await;
        assert_eq!(name, "ValidationException");
        let reported = format!(
            "Region {region} is not supported. The latest version of global tables are only supported in the following regions: [ap-south-2, ap-south-1, "
        );
        assert!(message.starts_with(&reported), "{message}");
    }
    let mut absent = update(&[create_in("us-east-1")]);
    absent["TableName"] = json!("none");
    let (name, _) = server.call_err("UpdateTable", absent).await;
    assert_eq!(name, "ResourceNotFoundException");
}

#[tokio::test]
async fn provisioned_replicas_require_auto_scaling() {
    let server = Server::start().await;
    let mut new = create("hash", &[("a", "S")]);
    new["BillingMode"] = json!("PROVISIONED");
    new["ProvisionedThroughput"] = json!({"ReadCapacityUnits": 1, "WriteCapacityUnits": 1});
    server.call("CreateTable", new).await;
    let message = "Table write capacity should either be Pay-Per-Request or AutoScaled.";
    server
        .assert_invalid("UpdateTable", update(&[create_in("us-east-1")]), message)
        .await;
}

#[tokio::test]
async fn strong_consistency_requires_three_regions() {
    let server = Server::start().await;
    server.hash_table().await;
    let mut weak = strong(&[create_in("us-east-1")], Some("us-east-2"));
    weak["MultiRegionConsistency"] = json!("EVENTUAL");
    for (body, message) in [
        (
            weak,
            "MultiRegionConsistency must be set as STRONG when GlobalTableWitnessUpdates parameter is present.",
        ),
        (
            strong(&[create_in("us-east-1")], None),
            "Unsupported replica count for global tables with MultiRegionConsistency set to STRONG.",
        ),
        (
            strong(&[delete_in("us-east-1")], None),
            "Only Replica Create actions are supported when MultiRegionConsistency parameter is provided.",
        ),
        (
            strong(&[create_in("us-west-1")], Some("us-west-1")),
            "Unsupported Region(s) specified for global tables with MultiRegionConsistency set to STRONG: [us-west-1].",
        ),
        (
            strong(&[create_in("us-east-1")], Some("us-east-1")),
            "Cannot target multiple regions with the same action",
        ),
        (
            strong(&[create_in("us-east-1")], Some("eu-test-1")),
            "Cannot add a witness in the same region as an existing replica when creating a global table with MultiRegionConsistency set to STRONG.",
        ),
        (
            strong(&[create_in("us-east-1"), create_in("us-east-2")], None),
            NOT_OFFERED,
        ),
        (
            strong(&[create_in("us-east-1")], Some("us-east-2")),
            NOT_OFFERED,
        ),
    ] {
        server.assert_invalid("UpdateTable", body, message).await;
    }
}
