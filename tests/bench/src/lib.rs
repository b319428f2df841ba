//! The calculations of the benchmarks. They are apart from the program in `main.rs`, so that their
//! unit tests do not link a node.
//!
//! - [`ideal_balance`]: the best possible balance, as a baseline.
//! - [`values`]: incompressible values.
//! - [`vectors`]: random vectors, and an exact search among them.
//! - [`ycsb`]: the YCSB workloads and their key distributions.

pub mod ideal_balance;
pub mod values;
pub mod vectors;
pub mod ycsb;
