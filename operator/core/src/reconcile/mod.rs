//! The stages of one reconcile.
//!
//! ```text
//! validate ──► observe ──► plan ──► build ──► apply ──► status
//! Cluster      Observed    Planned  Built     Applied   KvClusterStatus
//! ```
//!
//! Each stage takes the result of the stage before it, so the types enforce the order. The caller
//! runs [`validate`](crate::model::validate) and passes the result in the [`Request`].
//!
//! - Only [`apply`] writes. The other stages have no access to a [`Platform`] or a [`DataPlane`];
//!   [`observe`] gets their read-only supertraits.
//! - Only [`status`] sets conditions. The caller stores the status unchanged.
//!
//! [`Platform`]: crate::platform::Platform
//! [`DataPlane`]: crate::admin_client::DataPlane

pub mod apply;
pub mod build;
pub mod observe;
mod pipeline;
pub mod plan;
pub mod status;

pub use pipeline::{Outcome, Request, dry_run, run};
