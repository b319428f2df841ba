//! The formats in which DynamoDB exports tables to S3 and imports them from there. The crate opens
//! no files and no connections.
//!
//! - [`export`]: the names, the data files and the manifests of an export.
//! - [`import`]: reads items from DynamoDB JSON and CSV, plain or compressed.
//!
//! The formats are specified in the Amazon DynamoDB Developer Guide, in "DynamoDB table export
//! output format" and "Amazon S3 import formats for DynamoDB".

#![forbid(unsafe_code)]

pub mod export;
pub mod import;
