//! Tests the DynamoDB API over real HTTP, against an in-memory database.

mod access;
mod auth;
mod backups_and_kinesis;
mod batches;
mod connections;
mod errors;
mod global_tables;
mod indexes;
mod items;
mod pages;
mod policies;
mod statements;
mod streams;
mod support;
mod table_settings;
mod tables;
mod transactions;
mod unsupported;
mod vectors;
