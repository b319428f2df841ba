//! Parses ARNs, and validates those of backups, exports and imports.

use super::OperationContext;
use super::global_tables::REGIONS;
use crate::auth::digits_of;
use crate::error::Error;

#[derive(Clone, Copy, Debug)]
pub struct Arn<'a> {
    partition: &'a str,
    service: &'a str,
    region: &'a str,
    account: &'a str,
    /// `table/NAME`, optionally followed by a subresource.
    pub resource: &'a str,
}

impl<'a> Arn<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let mut parts = text.strip_prefix("arn:")?.splitn(5, ':');
        Some(Arn {
            partition: parts.next()?,
            service: parts.next()?,
            region: parts.next()?,
            account: parts.next()?,
            resource: parts.next()?,
        })
    }

    /// Parses an ARN whose resource has the form `table/NAME/{kind}/ID`.
    fn parse_subresource(text: &'a str, kind: &str) -> Option<Self> {
        let arn = Arn::parse(text)?;
        let parts: Vec<&str> = arn.resource.split('/').collect();
        let &["table", table, found, id] = &parts[..] else {
            return None;
        };
        let is_valid = (3..=255).contains(&table.len()) && found == kind && !id.is_empty();
        is_valid.then_some(arn)
    }

    /// Returns the name of the table and the id of the subresource.
    pub fn table_and_id(&self) -> (&'a str, &'a str) {
        let mut parts = self.resource.split('/');
        let table = parts.nth(1).unwrap_or_default();
        (table, parts.nth(1).unwrap_or_default())
    }

    /// Returns whether the ARN is in `region`. An empty `region` matches every ARN.
    pub fn is_in_region(&self, region: &str) -> bool {
        region.is_empty() || self.region == region
    }

    fn is_own(&self, context: &OperationContext<'_>) -> bool {
        self.account == digits_of(&context.caller.account)
    }
}

/// Validates a backup ARN, which may be in any existing region (ack-api-quirks, DDB-BACKUP-012,
/// DDB-TABLE-442).
///
/// # Errors
/// Fails if the ARN is not a backup's, or if the caller may not access it.
pub fn check_backup<'t>(context: &OperationContext<'_>, text: &'t str) -> Result<Arn<'t>, Error> {
    let Some(arn) = Arn::parse_subresource(text, "backup") else {
        return Err(Error::validation("Invalid Backup ARN"));
    };
    let is_local = arn.is_in_region(context.region);
    let is_known = is_local || arn.region.is_empty() || REGIONS.contains(&arn.region);
    match () {
        () if arn.partition != "aws" || arn.service != "dynamodb" || !is_known => {
            Err(Error::validation("Invalid Request: BackupArn is not valid"))
        }
        () if !arn.is_own(context) || !is_local && arn.region.is_empty() => Err(denied()),
        () => Ok(arn),
    }
}

/// Validates `ExclusiveStartBackupArn`. The backup need not exist (ack-api-quirks, DDB-BACKUP-012,
/// -014, DDB-TABLE-442).
///
/// # Errors
/// Fails if the ARN is not a backup's, or if it is in another region.
pub fn check_start<'t>(region: &str, text: &'t str) -> Result<Arn<'t>, Error> {
    match Arn::parse_subresource(text, "backup") {
        None => Err(Error::validation("Invalid Backup ARN")),
        Some(arn) if !arn.is_in_region(region) => Err(Error::validation(
            "Invalid Request: The supplied ExclusiveStartBackupArn does not match the region",
        )),
        Some(arn) => Ok(arn),
    }
}

/// Returns the table's name and the id in the ARN of an export or an import, if the ARN belongs to
/// the caller's account and region.
pub fn own_transfer<'t>(
    context: &OperationContext<'_>,
    text: &'t str,
    kind: &str,
) -> Option<(&'t str, &'t str)> {
    let arn = Arn::parse_subresource(text, kind)?;
    (arn.is_own(context) && arn.is_in_region(context.region)).then(|| arn.table_and_id())
}

/// Returns the error for an export ARN. DynamoDB repeats the prefix of the message (ack-api-quirks,
/// DDB-EXPORT-006).
pub fn export_not_found(context: &OperationContext<'_>, text: &str) -> Error {
    let detail = match Arn::parse_subresource(text, "export") {
        None => return Error::validation("Invalid Export ARN"),
        Some(arn) if !arn.is_own(context) => return denied(),
        Some(arn) if !arn.is_in_region(context.region) => "Invalid export arn".to_owned(),
        Some(_) => format!("Export not found: {text}"),
    };
    Error::Named(
        "ExportNotFoundException",
        format!("Export not found: {detail}"),
    )
}

/// Returns the error for an import ARN.
pub fn import_not_found(context: &OperationContext<'_>, text: &str) -> Error {
    match Arn::parse_subresource(text, "import") {
        None => Error::validation("Invalid Import ARN"),
        Some(arn) if !arn.is_own(context) => denied(),
        Some(_) => Error::Named(
            "ImportNotFoundException",
            format!("Import not found: {text}"),
        ),
    }
}

/// Returns the error for an ARN of another account.
pub fn denied() -> Error {
    Error::AccessDenied("Access is denied".into())
}
