//! What the tasks of exports and imports have in common.

use kv_backup::{Error, Result};
use kv_core::meta::backup::Job;

/// Returns a permanent error. Where DynamoDB has a failure code for the cause, `code` is that.
pub fn failed(code: &'static str, message: impl ToString) -> Error {
    Error::Failed {
        code,
        message: message.to_string(),
    }
}

/// Converts an error of the bucket that a client has named. As in DynamoDB, a bucket that does not
/// exist or denies access fails the job. Other errors are retried.
pub fn bucket_error(error: kv_bucket::Error) -> Error {
    use kv_bucket::Error::{Denied, Missing, Name, NoBucket};
    match error {
        Denied { .. } | Name(_) => failed("S3AccessDenied", error),
        NoBucket { .. } => failed("S3NoSuchBucket", error),
        Missing { .. } => failed("S3NoSuchKey", error),
        _ => Error::Bucket(error.to_string()),
    }
}

/// Decodes the request that is stored with a job.
pub fn request_of<R: prost::Message + Default>(job: &Job) -> Result<R> {
    R::decode(&job.parameters[..]).map_err(|error| undecodable(job, error))
}

/// Returns the error for a job whose stored request cannot be decoded.
pub fn undecodable(job: &Job, error: impl std::fmt::Display) -> Error {
    let id = &job.uid;
    let message = format!("the request of job {id} cannot be decoded ({error}): start a new job");
    failed("InternalError", message)
}

/// Returns the account that has started an export or an import.
pub fn account_of(job: &Job) -> &str {
    job.tables
        .first()
        .map_or("", |table| &table.definition.account)
}
