//! DynamoDB's responses for backups and Kinesis destinations that do not exist (ack-api-quirks).

use serde_json::{Value, json};

use crate::support::Server;

const BACKUP: &str = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash/backup/01";
const STREAM: &str = "arn:aws:kinesis:eu-test-1:000000000000:stream/abcdefghijklmnop";

/// Returns the backup ARN in another, existing region.
fn elsewhere() -> String {
    BACKUP.replace("eu-test-1", "us-east-1")
}

fn restore(backup: &str) -> Value {
    json!({"BackupArn": backup, "TargetTableName": "new"})
}

#[tokio::test]
async fn lists_no_backups() {
    let server = Server::start().await;
    for body in [
        json!({}),
        json!({"TableName": "none", "BackupType": "ALL", "Limit": 100}),
        json!({"TimeRangeLowerBound": 1, "TimeRangeUpperBound": 1.0}),
        json!({"ExclusiveStartBackupArn": BACKUP}),
    ] {
        let response = server.call("ListBackups", body).await;
        assert_eq!(response, json!({"BackupSummaries": []}));
    }
    for (body, message) in [
        (
            json!({"Limit": 101}),
            "1 validation error detected: Value '101' at 'limit' failed to satisfy constraint: Member must have value less than or equal to 100",
        ),
        (
            json!({"TimeRangeLowerBound": 1.5, "TimeRangeUpperBound": 1}),
            "One or more parameter values were invalid: Time range lower bound must be less than or equal to upper bound",
        ),
        (
            json!({"ExclusiveStartBackupArn": elsewhere()}),
            "Invalid Request: The supplied ExclusiveStartBackupArn does not match the region",
        ),
        (
            json!({"ExclusiveStartBackupArn": STREAM}),
            "Invalid Backup ARN",
        ),
    ] {
        server.assert_invalid("ListBackups", body, message).await;
    }
}

#[tokio::test]
async fn no_backup_is_found() {
    let server = Server::start().await;
    for backup in [BACKUP.to_owned(), elsewhere()] {
        let expected_message = format!("Backup not found: {backup}");
        let mut encrypted = restore(&backup);
        encrypted["SSESpecificationOverride"] = json!({"Enabled": true});
        for (operation, body) in [
            ("DescribeBackup", json!({"BackupArn": backup})),
            ("DeleteBackup", json!({"BackupArn": backup})),
            ("RestoreTableFromBackup", encrypted),
        ] {
            let (name, message) = server.call_err(operation, body).await;
            assert_eq!(name, "BackupNotFoundException", "{operation}");
            assert_eq!(message, expected_message, "{operation}");
        }
    }
    let (name, _) = server
        .call_err("RestoreTableFromBackup", restore(BACKUP))
        .await;
    assert_eq!(name, "BackupNotFoundException");
    for (backup, expected_message) in [
        (
            elsewhere(),
            "Invalid Request: sseSpecificationOverride must be provided for cross-region restores",
        ),
        (BACKUP.replace("/backup/01", ""), "Invalid Backup ARN"),
    ] {
        server
            .assert_invalid("RestoreTableFromBackup", restore(&backup), expected_message)
            .await;
    }
}

#[tokio::test]
async fn reports_no_kinesis_destinations() {
    let server = Server::start().await;
    server.hash_table().await;
    let described = json!({"TableName": "hash", "KinesisDataStreamDestinations": []});
    let arn = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";
    for name in ["hash", arn] {
        let body = json!({"TableName": name});
        let response = server.call("DescribeKinesisStreamingDestination", body);
        assert_eq!(response.await, described);
    }
    let disable = "DisableKinesisStreamingDestination";
    let update = "UpdateKinesisStreamingDestination";
    // Each operation reads its own configuration and ignores the other's.
    let streaming = |table: &str, configuration: Value| {
        json!({
            "TableName": table, "StreamArn": STREAM,
            "EnableKinesisStreamingConfiguration": configuration, "UpdateKinesisStreamingConfiguration": configuration,
        })
    };
    let precise = || json!({"ApproximateCreationDateTimePrecision": "MICROSECOND"});
    let absent = format!(
        "Table is not in a valid state to enable Kinesis Streaming Destination: No streaming destination with streamArn: {STREAM}"
    );
    for (operation, configuration, expected_message) in [
        (update, precise(), &*absent),
        (
            update,
            json!({}),
            "Streaming destination cannot be updated with given parameters: UpdateKinesisStreamingConfiguration cannot be null or contain only null values",
        ),
        (
            disable,
            Value::Null,
            "Table is not in a valid state to enable Kinesis Streaming Destination: KinesisStreamingDestination must be ACTIVE to perform DISABLE operation.",
        ),
        (
            disable,
            precise(),
            "Stream cannot be disabled using EnableKinesisStreamingConfiguration parameters",
        ),
    ] {
        let body = streaming("hash", configuration);
        server
            .assert_invalid(operation, body, expected_message)
            .await;
    }
    for (operation, configuration) in [
        ("DescribeKinesisStreamingDestination", Value::Null),
        (disable, Value::Null),
        (update, precise()),
    ] {
        let body = streaming("none", configuration);
        let (name, message) = server.call_err(operation, body).await;
        let expected_message = "Requested resource not found: Table: none not found";
        assert_eq!(name, "ResourceNotFoundException", "{operation}");
        assert_eq!(message, expected_message, "{operation}");
    }
}
