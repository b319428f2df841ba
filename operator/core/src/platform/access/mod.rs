//! Builds the access configuration that the nodes read. It performs no I/O: each platform reads the
//! Secrets and stores the result in its own way.
//!
//! ```text
//! spec, KvAccessKeys, Secrets ─┐            ┌─► access.json ─► nodes
//!                              ├─► next ────┤
//! the previous ledger ─────────┘            └─► ledger ─► Secrets for clients
//! ```
//!
//! - `ledger`: the key pairs, their rotation, and the configuration that follows from them.
//! - `certificate`: the certificate of the client ports.
//! - `tokens`: the issuer of the tokens of service accounts.
//! - `secrets`: the entries of the Secrets that users supply and that clients read.
//!
//! Invariant: an unusable Secret never blocks a revocation, and never leaves a cluster open that
//! should require keys. The previous key or certificate stays in use, and the problem is reported.

mod certificate;
mod ledger;
mod secrets;
#[cfg(test)]
mod tests;
mod tokens;

pub use certificate::{Issuer, service_names};
pub use ledger::{AccessInputs, Ledger, Next, Sources, Stored, next, revoke};
pub use secrets::{ClusterKey, Published, endpoint_settings, environment, supplied_certificate};
pub use tokens::{audience, token_issuer};

/// The name of the file that the nodes read.
pub const FILE_NAME: &str = "access.json";
/// The name of the file with the [`Ledger`], which only the operator reads.
pub const LEDGER_NAME: &str = "access-ledger.json";
/// The default account. It owns the tables of clients without keys or without an explicit account.
pub const ACCOUNT: &str = crate::admin_client::backups::ACCOUNT_DEFAULT;
