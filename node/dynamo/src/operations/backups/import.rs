//! `ImportTable`, `DescribeImport` and `ListImports`. The checks and messages were recorded from
//! DynamoDB by Alternator's `test_import.py`, and in a catalogue of its messages of October 2026.

use std::collections::BTreeSet;

use kv_api::backups::{CsvOptions, ImportCompression, ImportRequest, S3Place, Status, Transfer};
use kv_api::tables::{NewTable, TableSettingsChange};
use prost::Message as _;
use serde::Deserialize;
use serde_json::value::RawValue;

use super::transfers::{self, Listing, client_token};
use super::{convert_error, parse, with_location};
use crate::error::Error;
use crate::input::Text;
use crate::operations::create_table::{self, Definition, KeyElement, OnDemand, Throughput};
use crate::operations::encryption::{self, Encryption};
use crate::operations::{OperationContext, arns, indexes, table_checks, vectors};
use crate::output::{self, Object};
use crate::policy::Part;

/// The maximum size of an import's parameters, in bytes. Every node keeps them in memory.
const REQUEST_BYTES_MAX: usize = 64 << 10;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Import<'a> {
    #[serde(borrow)]
    client_token: Text<'a>,
    #[serde(borrow, rename = "S3BucketSource")]
    source: Source<'a>,
    #[serde(borrow)]
    input_format: Text<'a>,
    #[serde(borrow)]
    input_format_options: Option<FormatOptions<'a>>,
    #[serde(borrow)]
    input_compression_type: Option<Text<'a>>,
    #[serde(borrow)]
    table_creation_parameters: &'a RawValue,
}

#[derive(Deserialize)]
struct Source<'a> {
    #[serde(borrow, rename = "S3Bucket")]
    bucket: Text<'a>,
    #[serde(borrow, rename = "S3BucketOwner")]
    owner: Option<Text<'a>>,
    #[serde(borrow, rename = "S3KeyPrefix")]
    prefix: Option<Text<'a>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct FormatOptions<'a> {
    #[serde(borrow)]
    csv: Option<Csv<'a>>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Csv<'a> {
    #[serde(borrow)]
    delimiter: Option<Text<'a>>,
    #[serde(borrow)]
    header_list: Option<Vec<Text<'a>>>,
}

impl Csv<'_> {
    fn into_options(self) -> Result<CsvOptions, Error> {
        let header = self.header_list.unwrap_or_default();
        let mut seen = BTreeSet::new();
        if let Some(name) = header.iter().find(|name| !seen.insert(*name)) {
            let name = &**name;
            return Err(Error::invalid(format_args!(
                "HeaderList contains {name} twice"
            )));
        }
        Ok(CsvOptions {
            delimiter: self.delimiter.as_deref().unwrap_or(",").to_owned(),
            header: header.iter().map(|name| name.to_string()).collect(),
        })
    }
}

impl Import<'_> {
    fn into_request(self) -> Result<ImportRequest, Error> {
        let csv = self.input_format_options.and_then(|options| options.csv);
        let csv = match (&*self.input_format, csv) {
            ("CSV", csv) => Some(csv.unwrap_or_default().into_options()?),
            (format, Some(_)) => {
                return Err(Error::validation(format!(
                    "Invalid Request: Unsupported InputFormatOptions for the given input format: {format}."
                )));
            }
            ("ION", None) => return Err(Error::unsupported_parameter("InputFormat ION")),
            (_, None) => None,
        };
        let compression = match self.input_compression_type.as_deref() {
            Some("GZIP") => ImportCompression::Gzip,
            Some("ZSTD") => ImportCompression::Zstd,
            _ => ImportCompression::None,
        };
        let request = ImportRequest {
            client_token: client_token(&self.client_token)?,
            place: S3Place {
                bucket: self.source.bucket.to_string(),
                prefix: self.source.prefix.unwrap_or_default().to_string(),
                owner: self.source.owner.map(|owner| owner.to_string()),
            },
            compression: compression.into(),
            csv,
            table_parameters: self.table_creation_parameters.get().to_owned(),
        };
        if request.encoded_len() <= REQUEST_BYTES_MAX {
            Ok(request)
        } else {
            Err(Error::invalid(
                "TableCreationParameters and HeaderList must not exceed 64 KiB in total",
            ))
        }
    }
}

/// The table that an import creates.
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
    #[serde(borrow, rename = "SSESpecification")]
    encryption: Option<Encryption<'a>>,
    #[serde(borrow)]
    global_secondary_indexes: Option<Vec<indexes::Description<'a>>>,
    #[serde(borrow)]
    vector_indexes: Option<Vec<vectors::Description<'a>>>,
}

impl Parameters<'_> {
    /// Runs the same checks as `CreateTable`, and returns the definition.
    fn table(&self, context: &OperationContext<'_>) -> Result<NewTable, Error> {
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
        let indexes =
            indexes::validate_for_new_table(None, global, vectors, &keys, &definitions, billing)?;
        table_checks::check_on_demand(self.on_demand_throughput, billing, None, true)?;
        let name = &*self.table_name;
        if name.starts_with("arn:") {
            return Err(Error::invalid(
                "TableName in TableCreationParameters must be a name, not an ARN",
            ));
        }
        let settings = TableSettingsChange {
            encryption: encryption::for_new_table(self.encryption.as_ref(), context, name)?,
            indexes: indexes::settings_for_new(global.unwrap_or_default(), &indexes)?,
            ..create_table::settings_change(None, self.on_demand_throughput, None)
        };
        Ok(NewTable {
            account: context.caller.account.clone(),
            name: name.to_owned(),
            schema,
            billing,
            deletion_protection: false,
            partitions: 0,
            indexes,
            stream: None,
            settings,
        })
    }
}

/// `ImportTable`
pub async fn start(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let request = parse::<Import<'_>>(context, body)?.into_request()?;
    let parameters = serde_json::from_str::<Parameters<'_>>(&request.table_parameters);
    let table = parameters
        .map_err(|_| Error::Serialization(None))?
        .table(context)?;
    context.authorize_by_name(&table.name, Part::Table)?;
    context.catch_up().await?;
    let now_ms = context.catalog().now_ms();
    let has_token = |import: &Transfer<ImportRequest>| {
        import.request.client_token == request.client_token
            && transfers::is_token_valid(import, now_ms)
    };
    let import = match all(context).into_iter().rfind(has_token) {
        Some(import) if import.request == request => import,
        Some(_) => return Err(transfers::conflict("ImportConflictException")),
        None => {
            check_name_is_free(context, &table.name).await?;
            let backups = with_location(context)?;
            let started = backups.import(table, request, context.deadline).await;
            started.map_err(|error| convert_error(context, error))?
        }
    };
    write_description(context, &import, out);
    Ok(())
}

async fn check_name_is_free(context: &OperationContext<'_>, name: &str) -> Result<(), Error> {
    match context.table(name).await {
        Ok(_) => Err(Error::ResourceInUse(format!(
            "Table already exists: {name}"
        ))),
        Err(Error::ResourceNotFound(_)) => Ok(()),
        Err(other) => Err(other),
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Describe<'a> {
    #[serde(borrow)]
    import_arn: Text<'a>,
}

/// `DescribeImport`
pub async fn describe(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let arn = parse::<Describe<'_>>(context, body)?.import_arn;
    context.refresh().await?;
    let import = transfers::find(context, &arn, "import", all(context))?;
    let import = import.ok_or_else(|| arns::import_not_found(context, &arn))?;
    write_description(context, &import, out);
    Ok(())
}

/// `ListImports`
pub async fn list(
    context: &OperationContext<'_>,
    body: &[u8],
    out: &mut Vec<u8>,
) -> Result<(), Error> {
    let listing: Listing<'_> = parse(context, body)?;
    context.refresh().await?;
    listing.write(
        context,
        "ImportSummaryList",
        &all(context),
        out,
        write_summary,
    )
}

fn all(context: &OperationContext<'_>) -> Vec<Transfer<ImportRequest>> {
    let backups = context.catalog().backups();
    backups.map_or_else(Vec::new, |all| all.imports(&context.caller.account))
}

fn write_summary(
    o: &mut Object<'_>,
    context: &OperationContext<'_>,
    import: &Transfer<ImportRequest>,
) {
    let table = transfers::table_arn(context, import);
    o.string("ImportArn", &format!("{table}/import/{}", import.id));
    let status = match import.status {
        Status::Running => "IN_PROGRESS",
        Status::Completed => "COMPLETED",
        Status::Failed => "FAILED",
        Status::Cancelled => "CANCELLED",
    };
    o.string("ImportStatus", status);
    transfers::write_common(o, context, import);
    o.object("S3BucketSource", |o| {
        transfers::write_place(o, &import.request.place, "S3KeyPrefix");
    });
    let format = match import.request.csv {
        Some(_) => "CSV",
        None => "DYNAMODB_JSON",
    };
    o.string("InputFormat", format);
}

fn write_description(
    context: &OperationContext<'_>,
    import: &Transfer<ImportRequest>,
    out: &mut Vec<u8>,
) {
    let request = &import.request;
    let members = |o: &mut Object<'_>| {
        write_summary(o, context, import);
        transfers::write_outcome(o, import);
        o.string("ClientToken", &request.client_token);
        if let Some(csv) = &request.csv {
            o.object("InputFormatOptions", |o| {
                o.object("Csv", |o| write_csv(o, csv))
            });
        }
        let compression = match request.compression() {
            ImportCompression::None => "NONE",
            ImportCompression::Gzip => "GZIP",
            ImportCompression::Zstd => "ZSTD",
        };
        o.string("InputCompressionType", compression);
        o.value("TableCreationParameters", |out| {
            out.extend_from_slice(request.table_parameters.as_bytes());
        });
        o.number("ErrorCount", import.errors);
        o.number("ProcessedSizeBytes", import.bytes);
        o.number("ProcessedItemCount", import.items + import.errors);
        let imported = import.items.saturating_sub(import.replaced_items);
        o.number("ImportedItemCount", imported);
    };
    output::object(out, |o| o.object("ImportTableDescription", members));
}

fn write_csv(o: &mut Object<'_>, csv: &CsvOptions) {
    o.string("Delimiter", &csv.delimiter);
    if !csv.header.is_empty() {
        o.array("HeaderList", &csv.header, |name, out| {
            output::string(name, out)
        });
    }
}
