//! The `kubectl ringkv` plugin: the administrative commands for a `KvCluster` on Kubernetes.
//!
//! - `status` reads the status that the operator wrote, and compares it with the pods.
//! - The other commands read the client certificate from the identity Secret, list the cluster's
//!   objects, and call the nodes through port-forwards, ready pods first.
//! - `restart`, `drain`, `replace` and `reinitialize` also patch an annotation with the operation
//!   requests, which the operator reads.
//!
//! The API server only relays bytes. Nodes are authenticated by mutual TLS, as within the cluster.
//!
//! # Modules
//! - `args`: the command line. [`handlers`]: the commands.
//! - `server`, `proxy`: the connection to the API server. `select`: selects the cluster.
//! - `observe`, `forward`: observe the cluster through port-forwards.
//! - `operations`: writes the annotation.
//! - `salvage`: runs `kv-node salvage` in pods.
//! - `pipeline`: the commands for a `KvPipeline`.
//! - `sign_in`: the patch that lets a workload sign in with its service account.
//! - `console`: the web console.
//! - `bundle`: the `support-bundle` command.

pub(super) mod args;
mod bundle;
mod console;
mod error;
mod forward;
pub mod handlers;
mod observe;
mod operations;
mod pipeline;
mod proxy;
mod salvage;
mod select;
mod server;
mod sign_in;
#[cfg(test)]
mod tests;

pub use error::Error;
pub use server::Options;
