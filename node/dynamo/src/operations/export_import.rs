//! Validates `ExportTableToPointInTime` and `ImportTable`, neither of which is supported. The
//! checks and messages were recorded from DynamoDB by Alternator's `test_export.py` and
//! `test_import.py`, and in a catalogue of its messages of October 2026.

use std::collections::BTreeMap;

use kv_api::tables::Billing;
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::arns::{self, Arn};
use super::create_table::{self, Definition, KeyElement, OnDemand, Throughput};
use super::{Context, indexes, recovery, table_checks, vectors};
use crate::describe::label;
use crate::error::Error;
use crate::input::Text;

/// The minimum period of an incremental export.
const EXPORT_SECONDS_MIN: f64 = 900.0;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Export<'a> {
    #[serde(borrow)]
    table_arn: Text<'a>,
    export_time: Option<f64>,
    #[serde(borrow, rename = "S3Prefix")]
    prefix: Option<Text<'a>>,
    #[serde(borrow, rename = "S3SseAlgorithm")]
    encryption: Option<Text<'a>>,
    #[serde(rename = "S3SseKmsKeyId")]
    encryption_key: Option<IgnoredAny>,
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
            () => Ok(()),
        }
    }
}

/// Formats seconds since 1970 as `2026-01-31T23:59:59Z`.
fn date(seconds: f64) -> String {
    let text = label((seconds * 1000.0) as u64);
    format!("{}Z", text.split('.').next().unwrap_or_default())
}

/// Returns the error for a valid export request: point-in-time recovery is disabled.
///
/// # Errors
/// Fails if the request is invalid.
pub async fn export(context: &Context<'_>, body: &[u8]) -> Result<Error, Error> {
    let request: Export<'_> =
        serde_json::from_slice(body).map_err(|_| Error::Serialization(None))?;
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
    let table = context.table(text).await.map_err(|error| match error {
        Error::ResourceNotFound(_) => absent(),
        other => other,
    })?;
    let seconds = |ms: u64| ms as f64 / 1000.0;
    request.check_times(
        seconds(context.database.now_ms()),
        seconds(table.created_ms),
    )?;
    Ok(recovery::recovery_disabled_error(&table))
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Import<'a> {
    #[serde(borrow)]
    input_format: Text<'a>,
    input_format_options: Option<FormatOptions>,
    #[serde(borrow)]
    table_creation_parameters: Parameters<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FormatOptions {
    csv: Option<IgnoredAny>,
}

/// The table that an import would create.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Parameters<'a> {
    #[serde(borrow)]
    table_name: Text<'a>,
    #[serde(borrow)]
    attribute_definitions: Vec<Definition<'a>>,
    #[serde(borrow)]
    key_schema: Vec<KeyElement<'a>>,
    #[serde(borrow)]
    billing_mode: Option<Text<'a>>,
    provisioned_throughput: Option<Throughput>,
    on_demand_throughput: Option<OnDemand>,
    #[serde(borrow)]
    global_secondary_indexes: Option<Vec<indexes::Description<'a>>>,
    #[serde(borrow)]
    vector_indexes: Option<Vec<vectors::Description<'a>>>,
}

impl Parameters<'_> {
    /// Runs the same checks as `CreateTable`.
    fn check(&self) -> Result<Billing, Error> {
        let mode = self.billing_mode.as_deref().unwrap_or("PROVISIONED");
        let billing = create_table::billing(Some(mode), self.provisioned_throughput)?;
        let global = self.global_secondary_indexes.as_deref();
        let vectors = self.vector_indexes.as_deref();
        let schema = create_table::schema(
            &self.attribute_definitions,
            &self.key_schema,
            global.is_some() || vectors.is_some(),
            billing,
        )?;
        let keys = indexes::Keys {
            hash: &schema.hash.name,
            range: schema.range.as_ref().map(|range| range.name.as_str()),
        };
        let definitions = indexes::Definitions(&self.attribute_definitions);
        indexes::validate_for_new_table(None, global, vectors, &keys, &definitions, billing)?;
        Ok(billing)
    }
}

/// Validates an import request, including the table that it would create.
///
/// # Errors
/// Fails if the request is invalid or the table already exists.
pub async fn import(context: &Context<'_>, body: &[u8]) -> Result<(), Error> {
    let request: Import<'_> =
        serde_json::from_slice(body).map_err(|_| Error::Serialization(None))?;
    let has_csv = request
        .input_format_options
        .is_some_and(|o| o.csv.is_some());
    if has_csv && &*request.input_format != "CSV" {
        return Err(Error::validation(format!(
            "Invalid Request: Unsupported InputFormatOptions for the given input format: {}.",
            &*request.input_format
        )));
    }
    let new = &request.table_creation_parameters;
    let billing = new.check()?;
    table_checks::check_on_demand(new.on_demand_throughput, billing, None, true)?;
    match context.table(&new.table_name).await {
        Ok(table) => Err(Error::ResourceInUse(format!(
            "Table already exists: {}",
            table.name
        ))),
        Err(Error::ResourceNotFound(_)) => Ok(()),
        Err(other) => Err(other),
    }
}
