//! Unsupported features: input validation, and the responses for disabled or missing resources.

use serde_json::{Value, json};

use crate::support::{Server, create};

const ARN: &str = "arn:aws:dynamodb:eu-test-1:000000000000:table/hash";
const ELSEWHERE: &str = "arn:aws:dynamodb:eu-test-2:000000000000:table/hash";
const FOREIGN: &str = "arn:aws:dynamodb:eu-test-1:123456789012:table/hash";

/// Returns `body` with the members of `more` added.
fn with(mut body: Value, more: Value) -> Value {
    let more = more.as_object().cloned().unwrap_or_default();
    body.as_object_mut().expect("an object").extend(more);
    body
}

fn invalid(message: &str) -> String {
    format!("One or more parameter values were invalid: {message}")
}

async fn assert_error(server: &Server, operation: &str, body: Value, name: &str, message: &str) {
    let expected = (name.to_owned(), message.to_owned());
    assert_eq!(
        server.call_err(operation, body).await,
        expected,
        "{operation}"
    );
}

async fn assert_unsupported(server: &Server, operation: &str, body: Value) {
    let reason = match operation {
        "CreateBackup" | "UpdateContinuousBackups" | "ImportTable" => {
            ", because the cluster has no backup location. Set spec.backup.location."
        }
        _ => "",
    };
    let message = format!("The operation {operation} is not offered here{reason}");
    assert_error(
        server,
        operation,
        body,
        "UnknownOperationException",
        &message,
    )
    .await;
}

#[tokio::test]
async fn reports_disabled_features_and_missing_resources() {
    let server = Server::start().await;
    server.hash_table().await;
    let latest = json!({"UseLatestRestorableTime": true, "TargetTableName": "new"});
    for (operation, body, name) in [
        (
            "CreateBackup",
            json!({"TableName": "none", "BackupName": "abc"}),
            "TableNotFoundException",
        ),
        (
            "ExportTableToPointInTime",
            json!({"TableArn": ARN, "S3Bucket": "abc"}),
            "PointInTimeRecoveryUnavailableException",
        ),
        (
            "DescribeContinuousBackups",
            json!({"TableName": "none"}),
            "TableNotFoundException",
        ),
        (
            "DescribeImport",
            json!({"ImportArn": format!("{ARN}/import/01")}),
            "ImportNotFoundException",
        ),
        (
            "RestoreTableToPointInTime",
            with(latest, json!({"SourceTableName": "hash"})),
            "PointInTimeRecoveryUnavailableException",
        ),
        ("DescribeBackup", json!({}), "ValidationException"),
        ("CreateVault", json!({}), "UnknownOperationException"),
    ] {
        let (error, _) = server.call_err(operation, body).await;
        assert_eq!(error, name, "{operation}");
    }
    for (operation, body, response) in [
        ("ListExports", json!({}), json!({"ExportSummaries": []})),
        ("ListImports", json!({}), json!({"ImportSummaryList": []})),
        ("ListGlobalTables", json!({}), json!({"GlobalTables": []})),
    ] {
        assert_eq!(server.call(operation, body).await, response, "{operation}");
    }
    server
        .assert_invalid(
            "ListBackups",
            json!({"Limit": 0, "BackupType": "x"}),
            "2 validation errors detected: Value '0' at 'limit' failed to satisfy constraint: Member must have value greater than or equal to 1; \
             Value 'x' at 'backupType' failed to satisfy constraint: Member must satisfy enum value set: [USER, SYSTEM, AWS_BACKUP, ALL]",
        )
        .await;
}

/// The error must not say "unavailable", because Terraform would retry for minutes.
#[tokio::test]
async fn rejects_creating_unsupported_resources() {
    let server = Server::start().await;
    server.hash_table().await;
    let stream = "arn:aws:kinesis:eu-test-1:000000000000:stream/abcdefghijklmnop";
    let recovery = |recovery: Value| json!({"TableName": "hash", "PointInTimeRecoverySpecification": recovery});
    for (operation, body) in [
        (
            "CreateBackup",
            json!({"TableName": "hash", "BackupName": "abc"}),
        ),
        (
            "UpdateContinuousBackups",
            recovery(json!({"PointInTimeRecoveryEnabled": true})),
        ),
        (
            "EnableKinesisStreamingDestination",
            json!({"TableName": "hash", "StreamArn": stream}),
        ),
    ] {
        assert_unsupported(&server, operation, body).await;
    }
    let off = recovery(json!({"PointInTimeRecoveryEnabled": false}));
    let off = server.call("UpdateContinuousBackups", off).await;
    let backups = &off["ContinuousBackupsDescription"];
    assert_eq!(backups["ContinuousBackupsStatus"], "ENABLED");
    server
        .assert_invalid(
            "UpdateContinuousBackups",
            recovery(json!({"PointInTimeRecoveryEnabled": false, "RecoveryPeriodInDays": 7})),
            "Invalid Request: Cannot specify RecoveryPeriodInDays when disabling point-in-time recovery.",
        )
        .await;
}

#[tokio::test]
async fn validates_arns_of_missing_resources() {
    let server = Server::start().await;
    server.hash_table().await;
    let none = "xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx";
    for (operation, member, part, message) in [
        (
            "DescribeBackup",
            "BackupArn",
            "backup",
            "Invalid Backup ARN",
        ),
        ("DeleteBackup", "BackupArn", "backup", "Invalid Backup ARN"),
        (
            "DescribeExport",
            "ExportArn",
            "export",
            "Invalid Export ARN",
        ),
        (
            "DescribeImport",
            "ImportArn",
            "import",
            "Invalid Import ARN",
        ),
    ] {
        for arn in [none.to_owned(), ARN.into(), format!("{ARN}/other/01")] {
            server
                .assert_invalid(operation, json!({member: arn}), message)
                .await;
        }
        let foreign = json!({member: format!("{FOREIGN}/{part}/01")});
        let message = "Access is denied";
        assert_error(
            &server,
            operation,
            foreign,
            "AccessDeniedException",
            message,
        )
        .await;
    }
    for wrong in [
        "aws:dynamodb:xx-fake-1",
        "aws-cn:dynamodb:us-east-1",
        "aws:s3:us-east-1",
    ] {
        let arn = format!("arn:{wrong}:000000000000:table/hash/backup/01");
        let message = "Invalid Request: BackupArn is not valid";
        server
            .assert_invalid("DescribeBackup", json!({"BackupArn": arn}), message)
            .await;
    }
    let export = format!("{ARN}/export/01");
    for (arn, message) in [
        (
            export.clone(),
            format!("Export not found: Export not found: {export}"),
        ),
        (
            format!("{ELSEWHERE}/export/01"),
            "Export not found: Invalid export arn".into(),
        ),
    ] {
        let body = json!({"ExportArn": arn});
        assert_error(
            &server,
            "DescribeExport",
            body,
            "ExportNotFoundException",
            &message,
        )
        .await;
    }
}

#[tokio::test]
async fn validates_export_requests() {
    let server = Server::start().await;
    server.hash_table().await;
    let export = |more: Value| with(json!({"TableArn": ARN, "S3Bucket": "abc"}), more);
    let incremental = |times: Value| {
        export(json!({"ExportType": "INCREMENTAL_EXPORT", "IncrementalExportSpecification": times}))
    };
    for (body, message) in [
        (
            export(json!({"TableArn": "hash"})),
            invalid("tableArn is not a valid ARN"),
        ),
        (
            export(json!({"TableArn": format!("{ARN}/index/by_b")})),
            "Invalid Request: Table ARN is invalid.".into(),
        ),
        (
            export(json!({"S3Prefix": ""})),
            "1 validation error detected: Value '' at 's3Prefix' failed to satisfy constraint: Member must have length greater than or equal to 1".into(),
        ),
        (
            export(json!({"ExportType": "INCREMENTAL_EXPORT"})),
            "Invalid Request: Incremental Export Specification expected when export type is set as Incremental Export".into(),
        ),
        (
            export(json!({"ExportType": "FULL_EXPORT", "IncrementalExportSpecification": {}})),
            "Invalid Request: When Export Type is Full Export , Incremental Export Specification should not be provided".into(),
        ),
        (
            export(json!({"IncrementalExportSpecification": {}})),
            "Invalid Request: Export Type expected to be Incremental Export when incremental export specification is provided".into(),
        ),
        (
            incremental(json!({"ExportToTime": 1})),
            "Invalid Request: ExportFromTime must be provided in IncrementalExportSpecification".into(),
        ),
        (
            export(json!({"S3SseKmsKeyId": "a"})),
            "Invalid Request: KMS Key Id is not supported for this encryption type".into(),
        ),
        (
            export(json!({"FilterSpecification": {}})),
            "Invalid Request: Invalid FilterSpecification: The specification can not be empty".into(),
        ),
    ] {
        server.assert_invalid("ExportTableToPointInTime", body, &message).await;
    }
    // The table was created at 22:13:20.5, and the current time is 22:13:22.
    for (body, message) in [
        (export(json!({"ExportTime": -1})), "Export Time is invalid"),
        (
            incremental(json!({"ExportFromTime": 1_700_000_001, "ExportToTime": 1_700_000_060})),
            "Incremental export period to time cannot be greater than the current time : 2023-11-14T22:14:20Z",
        ),
        (
            incremental(json!({"ExportFromTime": 1_700_000_000})),
            "Incremental export period from time cannot be less than the table creation time : 2023-11-14T22:13:20Z",
        ),
        (
            incremental(json!({"ExportFromTime": 1_700_000_001})),
            "Difference between export period from time and export period to time is less than 15 minutes",
        ),
    ] {
        let name = "InvalidExportTimeException";
        assert_error(&server, "ExportTableToPointInTime", body, name, message).await;
    }
    for (arn, name, message) in [
        (FOREIGN, "AccessDeniedException", "Access is denied".into()),
        (
            ELSEWHERE,
            "TableNotFoundException",
            format!("Table not found: {ELSEWHERE}"),
        ),
        (
            "arn:aws:dynamodb:eu-test-1:000000000000:table/none",
            "TableNotFoundException",
            "Table not found: arn:aws:dynamodb:eu-test-1:000000000000:table/none".into(),
        ),
    ] {
        let body = export(json!({"TableArn": arn}));
        assert_error(&server, "ExportTableToPointInTime", body, name, &message).await;
    }
}

#[tokio::test]
async fn validates_import_requests() {
    let server = Server::start().await;
    server.hash_table().await;
    let import = |table: Value| {
        json!({
            "ClientToken": "a", "InputFormat": "DYNAMODB_JSON", "S3BucketSource": {"S3Bucket": "abc"},
            "TableCreationParameters": table,
        })
    };
    let new = || create("new", &[("a", "S")]);
    let csv = with(import(new()), json!({"InputFormatOptions": {"Csv": {}}}));
    let mut tokenless = import(new());
    tokenless.as_object_mut().unwrap().remove("ClientToken");
    let mut uncovered = new();
    uncovered["KeySchema"][0]["AttributeName"] = json!("b");
    let mut unpaid = new();
    unpaid.as_object_mut().unwrap().remove("BillingMode");
    let token = "0123456789abcdef".repeat(7);
    let unknown = format!("Invalid Request: Provided nextToken is invalid: {token}");
    for (operation, body, message) in [
        ("ListExports", json!({"NextToken": token}), &*unknown),
        ("ListImports", json!({"NextToken": token}), &unknown),
        (
            "ImportTable",
            tokenless,
            "1 validation error detected: Value null at 'clientToken' failed to satisfy constraint: Member must not be null",
        ),
        (
            "ImportTable",
            csv,
            "Invalid Request: Unsupported InputFormatOptions for the given input format: DYNAMODB_JSON.",
        ),
        (
            "ImportTable",
            import(uncovered),
            "One or more parameter values were invalid: Some index key attributes are not defined in AttributeDefinitions. Keys: [b], AttributeDefinitions: [a]",
        ),
        (
            "ImportTable",
            import(unpaid),
            "One or more parameter values were invalid: ReadCapacityUnits and WriteCapacityUnits must both be specified when BillingMode is PROVISIONED",
        ),
    ] {
        server.assert_invalid(operation, body, message).await;
    }
    assert_unsupported(&server, "ImportTable", import(new())).await;
    let taken = import(create("hash", &[("a", "S")]));
    let message = "Table already exists: hash";
    assert_error(
        &server,
        "ImportTable",
        taken,
        "ResourceInUseException",
        message,
    )
    .await;
}

#[tokio::test]
async fn validates_restore_requests() {
    let server = Server::start().await;
    server.hash_table().await;
    let restore = |more: Value| with(json!({"TargetTableName": "new"}), more);
    let latest = |more: Value| with(restore(json!({"UseLatestRestorableTime": true})), more);
    for (body, message) in [
        (
            latest(json!({"SourceTableName": "none", "RestoreDateTime": 1})),
            "Invalid Request: Both RestoreDateTime and UseLatestRestorableTime cannot be set for point-in-time restore request.".to_owned(),
        ),
        (
            restore(json!({"SourceTableName": "none", "UseLatestRestorableTime": false})),
            "Invalid Request: Either one of RestoreDateTime or UseLatestRestorableTime must be specified, but not both".into(),
        ),
        (
            latest(json!({"SourceTableName": "hash", "SourceTableArn": ARN})),
            "Invalid Request: Must provide exactly one of: sourceTableArn, sourceTableName".into(),
        ),
        (
            latest(json!({})),
            "The parameter 'TableName' is required but was not present in the request".into(),
        ),
        (
            latest(json!({"SourceTableArn": "hash"})),
            invalid("ARNs must start with 'arn:': hash"),
        ),
        (
            latest(json!({"SourceTableArn": "arn:aws:dynamodb:hash"})),
            invalid("sourceTableArn is not a valid ARN"),
        ),
        (
            latest(json!({"SourceTableArn": FOREIGN})),
            "This action is only supported by accounts that match the resource owner\u{2019}s account.".into(),
        ),
        (
            latest(json!({"SourceTableArn": ELSEWHERE})),
            "Invalid Request: sseSpecificationOverride must be provided for cross-region restores".into(),
        ),
    ] {
        server.assert_invalid("RestoreTableToPointInTime", body, &message).await;
    }
    let none = "arn:aws:dynamodb:eu-test-1:000000000000:table/none";
    for (source, message) in [
        (json!({"SourceTableName": "none"}), "Table not found: none"),
        (json!({"SourceTableArn": none}), "Table not found"),
        (
            json!({"SourceTableArn": ELSEWHERE, "SSESpecificationOverride": {"Enabled": true}}),
            "Table not found",
        ),
    ] {
        let name = "TableNotFoundException";
        assert_error(
            &server,
            "RestoreTableToPointInTime",
            latest(source),
            name,
            message,
        )
        .await;
    }
}

#[tokio::test]
async fn there_are_no_global_tables() {
    let server = Server::start().await;
    server.hash_table().await;
    let group = [json!({"RegionName": "eu-test-1"})];
    let update = |updates: Value| json!({"GlobalTableName": "hash", "ReplicaUpdates": updates});
    let old = invalid(
        "DynamoDB global tables version 2017.11.29 is not supported. We recommend using DynamoDB global tables version 2019.11.21, instead of version 2017.11.29 (Legacy).",
    );
    for (operation, body, message) in [
        (
            "CreateGlobalTable",
            json!({"GlobalTableName": "none", "ReplicationGroup": group}),
            &*old,
        ),
        (
            "UpdateGlobalTable",
            update(json!([{"Create": {"RegionName": "us-east-1"}}])),
            &old,
        ),
        (
            "UpdateGlobalTable",
            update(json!([])),
            "One or more parameter values were invalid",
        ),
        (
            "UpdateGlobalTable",
            update(json!([{}])),
            "One or more parameter values were invalid",
        ),
    ] {
        server.assert_invalid(operation, body, message).await;
    }
    let absent = "Global table with name: 'hash' does not exist.";
    let reported = format!("Global table not found: {absent}");
    let legacy = "GlobalTableNotFoundException";
    let hash = || json!({"GlobalTableName": "hash"});
    for (operation, body, name, message) in [
        ("DescribeGlobalTable", hash(), legacy, &*reported),
        ("DescribeGlobalTableSettings", hash(), legacy, absent),
        ("UpdateGlobalTableSettings", hash(), legacy, absent),
        (
            "UpdateGlobalTable",
            update(json!([{"Delete": {"RegionName": "us-east-1"}}])),
            legacy,
            absent,
        ),
        (
            "DescribeTableReplicaAutoScaling",
            json!({"TableName": ARN}),
            "ResourceNotFoundException",
            absent,
        ),
        (
            "UpdateTableReplicaAutoScaling",
            json!({"TableName": "none"}),
            "ResourceNotFoundException",
            "Global table with name: 'none' does not exist.",
        ),
    ] {
        assert_error(&server, operation, body, name, message).await;
    }
}

#[tokio::test]
async fn rejects_empty_names() {
    let server = Server::start().await;
    let short = "TableName must be at least 3 characters long and at most 255 characters long";
    let backup = format!("{ARN}/backup/01");
    for (operation, body, message) in [
        ("DescribeGlobalTable", json!({"GlobalTableName": ""}), short),
        (
            "RestoreTableFromBackup",
            json!({"BackupArn": backup, "TargetTableName": ""}),
            short,
        ),
        (
            "DescribeBackup",
            json!({"BackupArn": ""}),
            "Invalid Backup ARN",
        ),
        (
            "ExportTableToPointInTime",
            json!({"TableArn": "", "S3Bucket": "abc"}),
            "Invalid TableArn: Invalid Table ARN",
        ),
    ] {
        server.assert_invalid(operation, body, message).await;
    }
}
