//! The calculations of the benchmarks. They are apart from the program in `main.rs`, so that their
//! unit tests do not link a node.
//!
//! - [`values`]: incompressible values.
//! - [`vectors`]: random vectors, and an exact search among them.
//! - [`ycsb`]: the YCSB workloads and their key distributions.

pub mod values;
pub mod vectors;
pub mod ycsb;
