//! The administrative commands that `kv-operator local` and `kubectl ringkv` share.
//!
//! - [`show`]: the `status` command.
//! - [`operation`]: `restart`, `drain`, `replace` and `give-up`.
//! - [`plan`], [`split`], [`top`]: the commands of the same names.
//! - [`manifest_file`]: reads a manifest. `seen`: the observed cluster on which a command works.

mod error;
pub mod manifest_file;
pub mod operation;
pub mod plan;
mod seen;
pub mod show;
pub mod split;
pub mod top;

pub use error::Error;
pub use seen::Seen;
