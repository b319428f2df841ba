//! Tests the node at `DYNAMODB_ENDPOINT` with the AWS SDK for Rust: its typed errors, builders,
//! paginators and waiters.

mod batches;
mod items;
mod reads;
mod streams;
mod support;
mod tables;
mod transactions;
