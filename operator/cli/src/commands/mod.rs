//! The administrative commands that `kv-operator local` and `kubectl ringkv` share.
//!
//! - [`show`]: the `status` command.
//! - [`operation`]: `restart`, `drain`, `replace` and `reinitialize`.
//! - [`backup`]: `backup` and `restore`.
//! - [`cache`]: the commands for the proxies of a cache.
//! - [`pipeline`]: the commands for a pipeline.
//! - [`cost`], [`plan`], [`repair`], [`split`], [`top`], [`verify`]: the commands of these names.
//! - [`salvage`]: `salvage` and `discard-lost`.
//! - [`regions`], [`conflicts`]: the commands for global tables.
//! - [`manifest_file`]: reads a manifest. `observed`: the cluster on which a command works.
//! - `request`: dispatches the commands that do not depend on where the cluster runs.

pub mod backup;
pub mod cache;
pub mod conflicts;
pub mod cost;
mod error;
pub mod manifest_file;
mod observed;
pub mod operation;
pub mod pipeline;
pub mod plan;
pub mod regions;
pub mod repair;
mod request;
pub mod salvage;
pub mod show;
pub mod split;
pub mod top;
pub mod verify;

pub use error::Error;
pub use observed::ObservedCluster;
pub use request::NodeRequest;
