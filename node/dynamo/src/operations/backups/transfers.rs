//! What exports and imports have in common: client tokens, listings and parts of descriptions.

use kv_api::backups::{S3Place, Transfer};
use serde::Deserialize;

use crate::describe::seconds;
use crate::error::Error;
use crate::input::{Int, Text, table_name_of};
use crate::operations::{OperationContext, arns};
use crate::output::{self, Object};
use crate::policy::Part;

/// How long a client token is remembered after its export or import has ended, in ms.
const TOKEN_MS: u64 = 8 * 3600 * 1000;
const CLIENT_TOKEN_BYTES_MAX: usize = 1024;
const PAGE_MAX: usize = 25;
/// The service model requires at least 112 hexadecimal digits in the page token of `ListImports`.
const PAGE_TOKEN_BYTES: usize = 56;

/// Checks the length of a client token, which the service model does not limit.
pub fn client_token(token: &str) -> Result<String, Error> {
    if token.len() <= CLIENT_TOKEN_BYTES_MAX {
        Ok(token.to_owned())
    } else {
        Err(Error::invalid("ClientToken must not exceed 1024 bytes"))
    }
}

/// Returns whether a request with the transfer's client token is a repetition.
pub fn is_token_valid<R>(transfer: &Transfer<R>, now_ms: u64) -> bool {
    transfer.ended_ms.is_none_or(|ms| now_ms < ms + TOKEN_MS)
}

/// Returns the error for a client token that was used with other parameters.
pub fn conflict(exception: &'static str) -> Error {
    let message = "Duplicate request detected with conflicting parameters";
    Error::Named(exception, message.into())
}

pub fn table_arn<R>(context: &OperationContext<'_>, transfer: &Transfer<R>) -> String {
    super::table_arn(
        context.region,
        &context.caller.account,
        &transfer.table_name,
    )
}

/// Returns the transfer that an ARN names. `kind` is `export` or `import`.
///
/// # Errors
/// The caller's key does not cover the table in the ARN.
pub fn find<R>(
    context: &OperationContext<'_>,
    arn: &str,
    kind: &'static str,
    all: Vec<Transfer<R>>,
) -> Result<Option<Transfer<R>>, Error> {
    let Some((table, id)) = arns::own_transfer(context, arn, kind) else {
        return Ok(None);
    };
    context.authorize_by_name(table, Part::Copy(kind, id))?;
    let mut all = all.into_iter();
    Ok(all.find(|one| one.id == id && one.table_name == table))
}

/// The request of `ListExports` or `ListImports`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Listing<'a> {
    #[serde(borrow)]
    table_arn: Option<Text<'a>>,
    max_results: Option<Int>,
    page_size: Option<Int>,
    #[serde(borrow)]
    next_token: Option<Text<'a>>,
}

impl Listing<'_> {
    /// Returns the id at which the previous page ended.
    fn last_id(&self) -> Result<Option<String>, Error> {
        let Some(token) = self.next_token.as_deref() else {
            return Ok(None);
        };
        let bytes = hex::decode(token)
            .ok()
            .filter(|b| b.len() == PAGE_TOKEN_BYTES);
        match bytes.and_then(|bytes| String::from_utf8(bytes).ok()) {
            Some(padded) => Ok(Some(padded.trim_end().to_owned())),
            None => Err(Error::validation(format!(
                "Invalid Request: Provided nextToken is invalid: {token}"
            ))),
        }
    }

    /// Writes one page of `all`, newest first. Ids begin with the start time.
    pub fn write<R>(
        &self,
        context: &OperationContext<'_>,
        member: &str,
        all: &[Transfer<R>],
        out: &mut Vec<u8>,
        write_summary: fn(&mut Object<'_>, &OperationContext<'_>, &Transfer<R>),
    ) -> Result<(), Error> {
        let last_id = self.last_id()?;
        let table = self.table_arn.as_deref().map(table_name_of);
        let mut found: Vec<&Transfer<R>> = all.iter().collect();
        found.retain(|one| context.permissions.covers(&one.table_name));
        found.retain(|one| table.is_none_or(|name| name == one.table_name));
        found.retain(|one| last_id.as_ref().is_none_or(|last| one.id < *last));
        found.sort_by(|a, b| b.id.cmp(&a.id));
        // Each operation validates only its own member.
        let limit = self.max_results.or(self.page_size);
        let limit = limit.map_or(PAGE_MAX, |limit| limit.0.clamp(1, PAGE_MAX as i64) as usize);
        output::object(out, |o| {
            o.array(member, found.iter().take(limit), |one, out| {
                output::object(out, |o| write_summary(o, context, one));
            });
            if found.len() > limit {
                let padded = format!("{:PAGE_TOKEN_BYTES$}", found[limit - 1].id);
                o.string("NextToken", &hex::encode(padded));
            }
        });
        Ok(())
    }
}

/// Writes the table's ARN and the times.
pub fn write_common<R>(o: &mut Object<'_>, context: &OperationContext<'_>, transfer: &Transfer<R>) {
    o.string("TableArn", &table_arn(context, transfer));
    o.float("StartTime", seconds(transfer.started_ms));
    if let Some(ended_ms) = transfer.ended_ms {
        o.float("EndTime", seconds(ended_ms));
    }
}

/// Writes the table's id and the failure, which only descriptions have.
pub fn write_outcome<R>(o: &mut Object<'_>, transfer: &Transfer<R>) {
    o.string("TableId", &transfer.table_uuid);
    if let Some((code, message)) = &transfer.failure {
        o.string("FailureCode", code);
        o.string("FailureMessage", message);
    }
}

pub fn write_place(o: &mut Object<'_>, place: &S3Place, prefix_member: &str) {
    o.string("S3Bucket", &place.bucket);
    if let Some(owner) = &place.owner {
        o.string("S3BucketOwner", owner);
    }
    if !place.prefix.is_empty() {
        o.string(prefix_member, &place.prefix);
    }
}
