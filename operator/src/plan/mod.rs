//! What to do next: pure functions from (what is wanted, what is there) to steps.
//!
//! ```text
//! birth:  no identity ──► KeepIdentity ──► Prepare ──► Start … ──► all nodes answer ──► MarkFormed ──► Bootstrap ──► joined
//!
//! life:   Configure
//!         Reserve ──► Prepare ──► Describe ──► Start ──► ChangeRing ──► (the data plane moves)                    come
//!         (places taken) ──► Drain ──► ChangeRing ──► (the data plane moves) ──► Remove ──► Stop ──► Forget       go
//!         Restart with a permit ──► Start ──► (its peers see it caught up)                                       roll
//!
//! table:  of a KvTable, by itself
//! ```
//!
//! Level-triggered: only what was observed counts, so that whoever dies between two steps goes on where it stopped, and a spec that
//! changes half-way turns the plan round from what is there.
//!
//! Invariants: `Bootstrap` is planned only when an identity is kept, is marked as formed before the call (in the same plan, in
//! this order), and every node has just said that it knows of no cluster. A node whose disk is empty is never started once it has registered: it
//! has forgotten its votes. No process is stopped for good before the metadata say that its node is removed.

pub mod bootstrap;
pub mod budget;
pub mod growth;
mod lifecycle;
pub mod members;
pub mod membership;
mod planner;
pub mod preview;
pub mod resources;
mod restart;
mod rotation;
pub mod space;
mod step;
pub mod table;
#[cfg(test)]
mod tests;
pub mod tokens;

pub use planner::{World, plan};
pub use step::{Activity, Blocked, Plan, Step};
