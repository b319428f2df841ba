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
async fn no_backups_are_listed() {
    let server = Server::start().await;
    for body in [
        json!({}),
        json!({"TableName": "none", "BackupType": "ALL", "Limit": 100}),
        json!({"TimeRangeLowerBound": 1, "TimeRangeUpperBound": 1.0}),
        json!({"ExclusiveStartBackupArn": BACKUP}),
    ] {
        let answer = server.call("ListBackups", body).await;
        assert_eq!(answer, json!({"BackupSummaries": []}));
    }
    for (body, words) in [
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
        server.invalid("ListBackups", body, words).await;
    }
}

#[tokio::test]
async fn no_backup_is_found() {
    let server = Server::start().await;
    for backup in [BACKUP.to_owned(), elsewhere()] {
        let words = format!("Backup not found: {backup}");
        let mut encrypted = restore(&backup);
        encrypted["SSESpecificationOverride"] = json!({"Enabled": true});
        for (operation, body) in [
            ("DescribeBackup", json!({"BackupArn": backup})),
            ("DeleteBackup", json!({"BackupArn": backup})),
            ("RestoreTableFromBackup", encrypted),
        ] {
            let (name, message) = server.refused(operation, body).await;
            assert_eq!(name, "BackupNotFoundException", "{operation}");
            assert_eq!(message, words, "{operation}");
        }
    }
    let (name, _) = server
        .refused("RestoreTableFromBackup", restore(BACKUP))
        .await;
    assert_eq!(name, "BackupNotFoundException");
    for (backup, words) in [
        (
            elsewhere(),
            "Invalid Request: sseSpecificationOverride must be provided for cross-region restores",
        ),
        (BACKUP.replace("/backup/01", ""), "Invalid Backup ARN"),
    ] {
        server
            .invalid("RestoreTableFromBackup", restore(&backup), words)
            .await;
    }
}

#[tokio::test]
async fn no_table_streams_to_kinesis() {
    let server = Server::start().await;
    server.hash_table().await;
    let described = json!({"TableName": "hash", "KinesisDataStreamDestinations": []});
    let arn = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";
    for name in ["hash", arn] {
        let body = json!({"TableName": name});
        let answer = server.call("DescribeKinesisStreamingDestination", body);
        assert_eq!(answer.await, described);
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
    for (operation, configuration, words) in [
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
        server.invalid(operation, body, words).await;
    }
    for (operation, configuration) in [
        ("DescribeKinesisStreamingDestination", Value::Null),
        (disable, Value::Null),
        (update, precise()),
    ] {
        let body = streaming("none", configuration);
        let (name, message) = server.refused(operation, body).await;
        let words = "Requested resource not found: Table: none not found";
        assert_eq!(name, "ResourceNotFoundException", "{operation}");
        assert_eq!(message, words, "{operation}");
    }
}
