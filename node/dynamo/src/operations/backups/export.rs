//! `ExportTableToPointInTime`, `DescribeExport` and `ListExports`. The checks and messages were
//! recorded from DynamoDB by Alternator's `test_export.py`, and in a catalogue of its messages of
//! October 2026.

use std::collections::BTreeMap;

use kv_api::backups::{ExportRequest, S3Place, Status, Transfer};
use kv_api::leaderless::Unsupported;
use kv_api::quotas::Resource;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::transfers::{self, Listing, client_token};
use super::{convert_error, milliseconds, parse, recovery, with_location};
use crate::describe::{label, seconds};
use crate::error::Error;
use crate::input::Text;
use crate::operations::OperationContext;
use crate::operations::arns::{self, Arn};
use crate::output::{self, Object};

/// The shortest and the longest period of an incremental export.
const EXPORT_SECONDS_MIN: f64 = 900.0;
const EXPORT_SECONDS_MAX: f64 = 86_400.0;

/// S3 limits a key to 1,024 bytes, of which the export's own folders and names need the rest.
const PREFIX_BYTES_MAX: usize = 900;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Export<'a> {
    #[serde(borrow)]
    table_arn: Text<'a>,
    export_time: Option<f64>,
    #[serde(borrow)]
    client_token: Option<Text<'a>>,
    #[serde(borrow, rename = "S3Bucket")]
    bucket: Text<'a>,
    #[serde(borrow, rename = "S3BucketOwner")]
    bucket_owner: Option<Text<'a>>,
    #[serde(borrow)]
    export_format: Option<Text<'a>>,
    #[serde(borrow, rename = "S3Prefix")]
    prefix: Option<Text<'a>>,
    #[serde(borrow, rename = "S3SseAlgorithm")]
    encryption: Option<Text<'a>>,
    #[serde(borrow, rename = "S3SseKmsKeyId")]
    encryption_key: Option<Text<'a>>,
    #[serde(borrow)]
    export_type: Option<Text<'a>>,
    incremental_export_specification: Option<Incremental>,
    filter_specification: Option<BTreeMap<String, IgnoredAny>>,
}

/// The period of an incremental export, in seconds since 1970.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Incremental {
    export_from_time: Option<f64>,
    export_to_time: Option<f64>,
    export_view_type: Option<View>,
}

#[derive(Clone, Copy, PartialEq, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
enum View {
    NewImage,
    NewAndOldImages,
}

impl Export<'_> {
    /// Parses the table's ARN (ack-api-quirks, DDB-EXPORT-001, -002, DDB-TABLE-457).
    fn arn(&self) -> Result<Arn<'_>, Error> {
        let text = &*self.table_arn;
        if text.is_empty() {
            return Err(Error::validation("Invalid TableArn: Invalid Table ARN"));
        }
        let arn = Arn::parse(text).ok_or_else(|| Error::invalid("tableArn is not a valid ARN"))?;
        match arn.resource.strip_prefix("table/") {
            None => Err(Error::invalid("tableArn is not a valid ARN")),
            Some(name) if name.contains('/') => {
                Err(Error::validation("Invalid Request: Table ARN is invalid."))
            }
            Some(_) => Ok(arn),
        }
    }

    /// Runs the remaining checks that do not need the table.
    fn check(&self) -> Result<(), Error> {
        if self.prefix.as_deref() == Some("") {
            return Err(Error::validation(
                "1 validation error detected: Value '' at 's3Prefix' failed to satisfy constraint: Member must have length \
                 greater than or equal to 1",
            ));
        }
        let kind = self.export_type.as_deref();
        let is_kms = self.encryption.as_deref() == Some("KMS");
        let filter = self.filter_specification.as_ref();
        let message = match self.incremental_export_specification {
            None if kind == Some("INCREMENTAL_EXPORT") => {
                "Incremental Export Specification expected when export type is set as Incremental Export"
            }
            // The odd spacing is DynamoDB's (ack-api-quirks, DDB-EXPORT-003).
            Some(_) if kind == Some("FULL_EXPORT") => {
                "When Export Type is Full Export , Incremental Export Specification should not be provided"
            }
            Some(_) if kind.is_none() => {
                "Export Type expected to be Incremental Export when incremental export specification is provided"
            }
            Some(Incremental {
                export_from_time: None,
                ..
            }) => "ExportFromTime must be provided in IncrementalExportSpecification",
            Some(_) if self.export_time.is_some() => {
                "An incremental export ends at ExportToTime, so ExportTime must not be provided"
            }
            _ if self
                .prefix
                .as_ref()
                .is_some_and(|it| it.len() > PREFIX_BYTES_MAX) =>
            {
                "S3Prefix must not exceed 900 bytes, so that the keys of the files are valid"
            }
            _ if self.encryption_key.is_some() && !is_kms => {
                "KMS Key Id is not supported for this encryption type"
            }
            _ if filter.is_some_and(BTreeMap::is_empty) => {
                "Invalid FilterSpecification: The specification can not be empty"
            }
            _ => return Ok(()),
        };
        Err(Error::validation(format!("Invalid Request: {message}")))
    }

    /// Validates the export times against `now` and the table's creation time. The order of the
    /// checks, except those for future times, is from ack-api-quirks, DDB-EXPORT-004.
    fn check_times(&self, now: f64, created: f64) -> Result<(), Error> {
        let wrong = |message: String| Err(Error::Named("InvalidExportTimeException", message));
        if self
            .export_time
            .is_some_and(|at| !(0.0..=now).contains(&at))
        {
            return wrong("Export Time is invalid".into());
        }
        let Some(Incremental {
            export_from_time: Some(from),
            export_to_time,
            ..
        }) = self.incremental_export_specification
        else {
            return Ok(());
        };
        let to = export_to_time.unwrap_or(now);
        match () {
            () if to > now => wrong(format!(
                "Incremental export period to time cannot be greater than the current time : {}",
                date(to)
            )),
            () if from < created => wrong(format!(
                "Incremental export period from time cannot be less than the table creation time : {}",
                date(from)
            )),
            () if to - from < EXPORT_SECONDS_MIN => wrong(
                "Difference between export period from time and export period to time is less than 15 minutes".into(),
            ),
            () if to - from > EXPORT_SECONDS_MAX => wrong(
                "Difference between export period from time and export period to time is more than 24 hours".into(),
            ),
            () => Ok(()),
        }
    }

    /// Rejects parameters that are not supported yet, and returns the others.
    fn into_request(self) -> Result<ExportRequest, Error> {
        let given = [
            (
                "ExportFormat ION",
                self.export_format.as_deref() == Some("ION"),
            ),
            ("FilterSpecification", self.filter_specification.is_some()),
        ];
        if let Some((name, _)) = given.iter().find(|(_, is_given)| *is_given) {
            return Err(Error::unsupported_parameter(name));
        }
        let period = self.incremental_export_specification;
        let time = period.map_or(self.export_time, |period| period.export_to_time);
        Ok(ExportRequest {
            table_arn: self.table_arn.to_string(),
            client_token: self.client_token.as_deref().map(client_token).transpose()?,
            place: S3Place {
                bucket: self.bucket.to_string(),
                prefix: self.prefix.unwrap_or_default().to_string(),
                owner: self.bucket_owner.map(|owner| owner.to_string()),
            },
            time_ms: time.map(milliseconds),
            from_ms: period.and_then(|period| period.export_from_time.map(milliseconds)),
            has_old_images: period.is_some_and(|p| p.export_view_type != Some(View::NewImage)),
            encryption: self.encryption.map(|name| name.to_string()),
            kms_key: self.encryption_key.map(|key| key.to_string()),
        })
    }
}

/// Formats seconds since 1970 as `2026-01-31T23:59:59Z`.
fn date(seconds: f64) -> String {
    let text = label((seconds * 1000.0) as u64);
    format!("{}Z", text.split('.').next().unwrap_or_default())
}

/// `ExportTableToPointInTime`
pub async fn start(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request: Export<'_> = parse(context, body)?;
    let arn = request.arn()?;
    request.check()?;
    let text = &*request.table_arn;
    if context.other_account(text).is_some() {
        return Err(arns::denied());
    }
    let absent = || Error::Named("TableNotFoundException", format!("Table not found: {text}"));
    if !arn.is_in_region(context.region) {
        return Err(absent());
    }
    context.catch_up().await?;
    let table = context.table(text).await.map_err(|error| match error {
        Error::ResourceNotFound(_) => absent(),
        other => other,
    })?;
    if table.settings.is_leaderless() {
        return Err(Unsupported::Exports.error(&table.name).into());
    }
    let now_ms = context.catalog().now_ms();
    request.check_times(seconds(now_ms), seconds(table.created_ms))?;
    let window = recovery::require(context, &table)?;
    let request = request.into_request()?;
    let backups = with_location(context)?;
    let has_token = |export: &Transfer<ExportRequest>| {
        request.client_token.is_some()
            && export.request.client_token == request.client_token
            && transfers::is_token_valid(export, now_ms)
    };
    let export = match backups.exports(&table.account).into_iter().rfind(has_token) {
        Some(export) if export.request == request => export,
        Some(_) => return Err(transfers::conflict("ExportConflictException")),
        None => {
            if request
                .from_ms
                .or(request.time_ms)
                .is_some_and(|ms| ms < window.earliest_ms)
            {
                let earliest = label(window.earliest_ms);
                let message =
                    format!("The export time is before the earliest restorable time, {earliest}Z");
                return Err(Error::Named("InvalidExportTimeException", message));
            }
            let _turn = context.check_quotas(&[Resource::Jobs]).await?;
            let started = backups.export(&table, request, context.deadline).await;
            started.map_err(|error| convert_error(context, error))?
        }
    };
    write_description(context, &export, out);
    Ok(())
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Describe<'a> {
    #[serde(borrow)]
    export_arn: Text<'a>,
}

/// `DescribeExport`
pub async fn describe(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let arn = parse::<Describe<'_>>(context, body)?.export_arn;
    let export = transfers::find(context, &arn, "export", all(context).await?)?;
    let export = export.ok_or_else(|| arns::export_not_found(context, &arn))?;
    write_description(context, &export, out);
    Ok(())
}

/// `ListExports`
pub async fn list(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let listing: Listing<'_> = parse(context, body)?;
    let exports = all(context).await?;
    listing.write(context, "ExportSummaries", &exports, out, write_summary)
}

async fn all(context: &OperationContext<'_>) -> Result<Vec<Transfer<ExportRequest>>, Error> {
    context.refresh().await?;
    let backups = context.catalog().backups();
    Ok(backups.map_or_else(Vec::new, |all| all.exports(&context.caller.account)))
}

fn write_summary(
    o: &mut Object<'_>,
    context: &OperationContext<'_>,
    export: &Transfer<ExportRequest>,
) {
    let table = transfers::table_arn(context, export);
    o.string("ExportArn", &format!("{table}/export/{}", export.id));
    let status = match export.status {
        Status::Running => "IN_PROGRESS",
        Status::Completed => "COMPLETED",
        Status::Failed | Status::Cancelled => "FAILED",
    };
    o.string("ExportStatus", status);
    let kind = match export.request.from_ms {
        Some(_) => "INCREMENTAL_EXPORT",
        None => "FULL_EXPORT",
    };
    o.string("ExportType", kind);
}

fn write_description(
    context: &OperationContext<'_>,
    export: &Transfer<ExportRequest>,
    out: &mut Vec<u8>,
) {
    let request = &export.request;
    let members = |o: &mut Object<'_>| {
        write_summary(o, context, export);
        transfers::write_common(o, context, export);
        transfers::write_outcome(o, export);
        transfers::write_place(o, &request.place, "S3Prefix");
        if let Some(token) = &request.client_token {
            o.string("ClientToken", token);
        }
        if let Some(algorithm) = &request.encryption {
            o.string("S3SseAlgorithm", algorithm);
        }
        if let Some(key) = &request.kms_key {
            o.string("S3SseKmsKeyId", key);
        }
        o.string("ExportFormat", "DYNAMODB_JSON");
        match request.from_ms {
            None => o.float("ExportTime", seconds(export.time_ms)),
            Some(from_ms) => o.object("IncrementalExportSpecification", |o| {
                o.float("ExportFromTime", seconds(from_ms));
                o.float("ExportToTime", seconds(export.time_ms));
                let view = if request.has_old_images {
                    "NEW_AND_OLD_IMAGES"
                } else {
                    "NEW_IMAGE"
                };
                o.string("ExportViewType", view);
            }),
        }
        if export.status == Status::Completed {
            let manifest = kv_export_format::export::summary_key(&request.place.prefix, &export.id);
            o.string("ExportManifest", &manifest);
            o.number("BilledSizeBytes", export.bytes);
            o.number("ItemCount", export.items);
        }
    };
    output::object(out, |o| o.object("ExportDescription", members));
}
