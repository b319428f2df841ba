//! The ringkv operator: it brings what a `KvCluster` asks for about, with pods on Kubernetes and with child processes on a laptop.
//!
//! `operator/DESIGN.md` has the picture; [`reconcile`] is the loop.

pub mod admin_client;
pub mod cli;
pub mod controller;
pub mod crd;
mod error_chain;
pub mod exit;
pub mod metrics;
pub mod model;
pub mod mutants;
pub mod plan;
pub mod platform;
pub mod reconcile;
