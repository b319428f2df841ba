//! Integration tests of the crate. They form one binary, so that they are linked only once.

mod balance;
mod bounds;
mod common;
mod placement;
mod ring;
