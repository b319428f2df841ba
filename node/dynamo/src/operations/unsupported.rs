//! Unsupported features: bulk operations, global tables and Kinesis.
//!
//! The input is validated as in DynamoDB. Requests that list, read, change or delete such resources
//! get DynamoDB's response for a disabled feature or a missing resource. Requests that would create
//! one get [`Error::Unsupported`], so no response falsely reports success.

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{OperationContext, OperationKind};
use crate::error::Error;
use crate::input::{self, Text, of_generated, table_name_of};
use crate::output;

/// The members that affect the responses. The rest of the input is validated and then ignored.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Request<'a> {
    #[serde(borrow)]
    table_name: Option<Text<'a>>,
    #[serde(borrow)]
    global_table_name: Option<Text<'a>>,
    #[serde(borrow)]
    bulk_operation_arn: Option<Text<'a>>,
    replica_updates: Option<Vec<ReplicaUpdate>>,
    /// The ARN of a Kinesis stream.
    #[serde(borrow)]
    stream_arn: Option<Text<'a>>,
    enable_kinesis_streaming_configuration: Option<Streaming>,
    update_kinesis_streaming_configuration: Option<Streaming>,
}

/// A replica update of a legacy (2017.11.29) global table.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ReplicaUpdate {
    create: Option<IgnoredAny>,
    delete: Option<IgnoredAny>,
}

/// The configuration of a Kinesis streaming destination.
#[derive(Deserialize)]
struct Streaming {
    #[serde(rename = "ApproximateCreationDateTimePrecision")]
    precision: Option<IgnoredAny>,
}

pub async fn run(
    operation: OperationKind,
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    input::check(of_generated(operation.name())?, body)?;
    let request: Request<'_> =
        serde_json::from_slice(body).map_err(|_| Error::Serialization(None))?;
    let table = text(&request.table_name);
    match operation {
        OperationKind::ListGlobalTables => return empty_list("GlobalTables", out),
        OperationKind::ListBulkOperations => return empty_list("BulkOperationsSummaryList", out),
        OperationKind::DescribeKinesisStreamingDestination => {
            // DynamoDB's response for a table that never had one (ack-api-quirks, DDB-TABLE-299).
            let table = context.table(table).await?;
            output::object(out, |o| {
                o.string("TableName", &table.name);
                o.array("KinesisDataStreamDestinations", [(); 0], |(), _| {});
            });
            return Ok(());
        }
        OperationKind::DisableKinesisStreamingDestination
        | OperationKind::UpdateKinesisStreamingDestination => {
            return Err(kinesis_destination_error(operation, context, &request).await?);
        }
        OperationKind::EnableKinesisStreamingDestination | OperationKind::StartBulkPutItems => {
            context.table(table).await?;
        }
        _ => return Err(resource_not_found(operation, &request)),
    }
    Err(Error::Unsupported(operation.name()))
}

/// Returns a string member, or `""`. Validation has checked that required members are present.
fn text<'r>(member: &'r Option<Text<'_>>) -> &'r str {
    member.as_deref().unwrap_or_default()
}

fn empty_list(member: &str, out: &mut Vec<u8>) -> Result<(), Error> {
    output::object(out, |o| o.array(member, [(); 0], |(), _| {}));
    Ok(())
}

/// Returns the error for disabling or updating a Kinesis destination: either the request is
/// invalid, or the table has no destination (ack-api-quirks, DDB-TABLE-300, -301, -302).
async fn kinesis_destination_error(
    operation: OperationKind,
    context: &OperationContext<'_>,
    request: &Request<'_>,
) -> Result<Error, Error> {
    let disables = operation == OperationKind::DisableKinesisStreamingDestination;
    let given = if disables {
        &request.enable_kinesis_streaming_configuration
    } else {
        &request.update_kinesis_streaming_configuration
    };
    let is_set = given.as_ref().and_then(|one| one.precision).is_some();
    if disables && is_set {
        return Err(Error::validation(
            "Stream cannot be disabled using EnableKinesisStreamingConfiguration parameters",
        ));
    }
    if !disables && !is_set {
        return Err(Error::validation(
            "Streaming destination cannot be updated with given parameters: UpdateKinesisStreamingConfiguration cannot be null \
             or contain only null values",
        ));
    }
    context.table(text(&request.table_name)).await?;
    let state = "Table is not in a valid state to enable Kinesis Streaming Destination";
    let arn = text(&request.stream_arn);
    Ok(Error::validation(if disables {
        format!("{state}: KinesisStreamingDestination must be ACTIVE to perform DISABLE operation.")
    } else {
        // The recorded message is truncated within the ARN.
        format!("{state}: No streaming destination with streamArn: {arn}")
    }))
}

/// Returns the error for a resource of a kind that cannot exist in ringkv.
fn resource_not_found(operation: OperationKind, request: &Request<'_>) -> Error {
    match operation {
        OperationKind::DescribeBulkOperation | OperationKind::CancelBulkOperation => {
            Error::ResourceNotFound(format!(
                "Requested resource not found: Bulk operation: {} not found",
                text(&request.bulk_operation_arn)
            ))
        }
        // DynamoDB's error for a table that has no replicas or does not exist (ack-api-quirks,
        // DDB-TABLE-187, -254, -446).
        OperationKind::DescribeTableReplicaAutoScaling
        | OperationKind::UpdateTableReplicaAutoScaling => Error::ResourceNotFound(
            missing_global_table_message(table_name_of(text(&request.table_name))),
        ),
        _ => global_table_not_found(operation, request),
    }
}

fn missing_global_table_message(name: &str) -> String {
    format!("Global table with name: '{name}' does not exist.")
}

/// Returns the error for an operation on a legacy global table, which can neither exist nor be
/// created (ack-api-quirks, DDB-GLOBALTABLE-002, -004, DDB-TABLE-457).
fn global_table_not_found(operation: OperationKind, request: &Request<'_>) -> Error {
    let updates = request.replica_updates.as_deref().unwrap_or_default();
    let creates = updates.iter().any(|update| update.create.is_some());
    let deletes = updates.iter().any(|update| update.delete.is_some());
    let message = missing_global_table_message(text(&request.global_table_name));
    let message = match operation {
        OperationKind::CreateGlobalTable => return legacy_version_error(),
        OperationKind::UpdateGlobalTable if creates => return legacy_version_error(),
        OperationKind::UpdateGlobalTable if !deletes => {
            return Error::validation("One or more parameter values were invalid");
        }
        OperationKind::DescribeGlobalTable => format!("Global table not found: {message}"),
        _ => message,
    };
    Error::Named("GlobalTableNotFoundException", message)
}

fn legacy_version_error() -> Error {
    Error::invalid(
        "DynamoDB global tables version 2017.11.29 is not supported. We recommend using DynamoDB global tables version \
         2019.11.21, instead of version 2017.11.29 (Legacy).",
    )
}
