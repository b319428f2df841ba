//! The ringkv operator. It reconciles a `KvCluster` with pods on Kubernetes, or with child
//! processes on a single machine. See `docs/architecture/operator.md` for the design.
//!
//! A module imports only from the rows below its own.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`cli`] | The command line: `run`, `local`, and the `kubectl` plugin. |
//! | [`controller`] | Watches, queues and leader election; one controller per custom resource. |
//! | [`reconcile`] | The stages of a cluster's reconcile. |
//! | [`platform`] | Observes and changes Kubernetes objects or local processes. |
//! | [`admin_client`] | The client of the nodes' admin service. |
//! | [`plan`] | Pure functions from desired and observed state to steps. |
//! | [`model`] | The validated spec, the observed state, and the actions. |
//! | [`metrics`] | Prometheus metrics. |
//! | [`crd`] | The custom resources and their validation rules. |
//! | [`exit`], [`mutants`] | Exit codes; bugs that the simulator can inject. |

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
mod plural;
pub mod reconcile;
