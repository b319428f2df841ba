//! The Kubernetes platform: a node is a `StatefulSet` of one pod, a volume and a Secret, all named after it.
//!
//! ```text
//! Prepare   volume, Secret, StatefulSet with 0 replicas, each if it is missing
//! Start     Secret anew, volume marked as used, StatefulSet with 1 replica; a pod that doesn't run and is outdated is deleted;
//!           nothing, where it comes back by itself and another doesn't run as it is made now (`trial`)
//! Restart   as Start, then the pod is evicted: the StatefulSet makes it anew from the newer template, whether the operator lives or not
//! Stop      StatefulSet with 0 replicas
//! Forget    volume deleted or marked as retired, Secret and StatefulSet deleted
//! ```
//!
//! What is observed comes from watches and may be old. So each of these is safe to do twice and late: applies say the whole of what is
//! wanted, deletes and evictions name the very object that was seen, the identity is replaced only as it was read. `observe` never
//! takes a pod for dead that it merely does not hear of, but for one whose container was not made within minutes.

mod affinity;
pub mod api;
mod apply;
pub mod caches;
mod certificates;
pub mod desired;
pub mod error;
mod failed_create;
pub mod identity;
mod inventory;
mod keys;
pub mod names;
pub mod objects;
mod observer;
mod pending;
pub mod pod_state;
#[cfg(test)]
mod recorder;
mod volumes;
pub mod watches;

pub use apply::KubernetesPlatform;
pub use caches::{Cache, Caches};
pub use desired::DEFAULTS;
pub use error::Error;
pub use keys::ACCOUNT;
pub use observer::Observer;
