//! `SSESpecification`: the KMS key for encrypting a table at rest.
//!
//! The setting is only stored and reported. Data at rest is protected solely by the encryption of
//! its volume. The error messages are from a catalogue of DynamoDB's messages of October 2026.

use kv_api::tables::{EncryptionChange, Table};
use serde::Deserialize;
use sha2::{Digest as _, Sha256};

use super::OperationContext;
use crate::auth::digits_of;
use crate::error::Error;
use crate::input::{Bool, Text};

/// The alias of the AWS managed key.
const MANAGED: &str = "alias/aws/dynamodb";
/// The maximum length of a key ID in bytes, as in KMS.
const KEY_BYTES_MAX: usize = 2048;

#[derive(Deserialize)]
pub struct Encryption<'a> {
    #[serde(rename = "Enabled")]
    enabled: Option<Bool>,
    #[serde(borrow, rename = "SSEType")]
    kind: Option<Text<'a>>,
    #[serde(borrow, rename = "KMSMasterKeyId")]
    key: Option<Text<'a>>,
}

impl Encryption<'_> {
    /// Returns the ARN of the requested key, or `None` for default encryption.
    fn key(&self, region: &str, owner: &str) -> Result<Option<String>, Error> {
        // Specifying only a type also enables encryption.
        let enabled = self
            .enabled
            .map_or(self.kind.is_some(), |enabled| enabled.0);
        let message = match (enabled, self.kind.as_deref(), self.key.as_deref()) {
            (false, Some(_), _) => "SSEType can not be specified if Enabled is false",
            (false, None, Some(_)) => "KMSMasterKeyId can not be specified if Enabled is false",
            (false, None, None) => return Ok(None),
            (true, Some("AES256"), _) => "SSEType AES256 is not supported",
            (true, None, Some(_)) => "SSEType KMS is required if KMSMasterKeyId is specified",
            (true, Some(_), Some(key)) if key.is_empty() || key.len() > KEY_BYTES_MAX => {
                "KMSMasterKeyId is not the name of a key"
            }
            (true, _, key) => return Ok(Some(arn(key.unwrap_or(MANAGED), region, owner))),
        };
        Err(Error::invalid(message))
    }
}

/// Logs a warning that a key has no effect.
fn warn(table: &str, key: Option<&str>) {
    if let Some(key) = key {
        tracing::warn!(
            table,
            key,
            "the table's KMS key is reported but not used; only volume encryption protects its data at rest"
        );
    }
}

/// Converts a key ID, alias or ARN to an ARN in the account of the table's owner. Aliases other
/// than the managed one cannot be resolved, so they remain aliases.
fn arn(key: &str, region: &str, owner: &str) -> String {
    let account = digits_of(owner);
    match key {
        MANAGED => format!(
            "arn:aws:kms:{region}:{account}:key/{}",
            managed_id(region, account)
        ),
        arn if arn.starts_with("arn:") => arn.to_owned(),
        alias if alias.starts_with("alias/") => format!("arn:aws:kms:{region}:{account}:{alias}"),
        id => format!("arn:aws:kms:{region}:{account}:key/{id}"),
    }
}

/// Returns the ID of the managed key. DynamoDB reports the same ID for all tables of an account and
/// region (ack-api-quirks, DDB-TABLE-027).
fn managed_id(region: &str, account: &str) -> uuid::Uuid {
    let digest = Sha256::digest(format!("{region}:{account}:{MANAGED}"));
    let mut bytes = [0; 16];
    bytes.copy_from_slice(&digest[..16]);
    uuid::Builder::from_random_bytes(bytes).into_uuid()
}

/// Returns the encryption setting of a new table.
///
/// # Errors
/// [`Error::Validation`].
pub fn for_new_table(
    requested: Option<&Encryption<'_>>,
    context: &OperationContext<'_>,
    table: &str,
) -> Result<Option<EncryptionChange>, Error> {
    let Some(requested) = requested else {
        return Ok(None);
    };
    let key = requested.key(context.region, &context.caller.account)?;
    warn(table, key.as_deref());
    Ok(key.map(|key| EncryptionChange { key: Some(key) }))
}

/// Returns the encryption change for an existing table.
///
/// # Errors
/// [`Error::Validation`], also if the setting would not change.
pub fn for_existing_table(
    requested: Option<&Encryption<'_>>,
    context: &OperationContext<'_>,
    table: &Table,
) -> Result<Option<EncryptionChange>, Error> {
    let Some(requested) = requested else {
        return Ok(None);
    };
    let key = requested.key(context.region, &table.account)?;
    let current = table.settings.encryption.as_ref().map(|kept| &kept.key);
    match (&key, current) {
        (None, None) => Err(Error::invalid("Table is already encrypted by default")),
        (Some(key), Some(current)) if key == current => Err(Error::invalid(
            "Table is already encrypted with given KMSMasterKeyId. Use KMSMasterKeyId parameter if you want to change Master Key",
        )),
        _ => {
            warn(&table.name, key.as_deref());
            Ok(Some(EncryptionChange { key }))
        }
    }
}
