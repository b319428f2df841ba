//! Tests the DynamoDB API over real HTTP, against an in-memory database.

mod absent;
mod auth;
mod batches;
mod connections;
mod errors;
mod indexes;
mod items;
mod memory;
mod not_offered;
mod pages;
mod policies;
mod replicas;
mod statements;
mod streams;
mod support;
mod surroundings;
mod tables;
mod transactions;
mod vectors;
