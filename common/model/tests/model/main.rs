//! Example and property tests for the data model, with one module per subject.

mod arbitrary;
mod fixtures;
mod item;
mod json;
mod key;
mod number;
mod record;
mod schema;
mod value;
