//! The definition and the status of a pipeline. `kv-pipeline` and the operator share this crate, so
//! that a manifest means the same with and without Kubernetes. It performs no I/O.
//!
//! - [`spec`]: the fields of a manifest.
//! - [`rules`]: their validation rules.
//! - [`valid`]: a validated pipeline, with parsed values and defaults.
//! - [`lambda`]: what a worker and the operator agree on about a Lambda handler.
//! - [`status`]: the state that workers report.

#![forbid(unsafe_code)]

pub mod lambda;
pub mod rules;
pub mod spec;
pub mod status;
pub mod valid;
