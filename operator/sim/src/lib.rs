//! A model of the API server, and the operator simulated on it: from a seed, with faults, with the invariants checked on every write.
//!
//! ```text
//! controller::lead, run_controllers (production code) ──► kube::Client ──► api::Server (model)
//!                    │                                          ▲
//!                    │ DataPlane                                │ StatefulSets, kubelet, volumes, garbage
//!                    ▼                                          │
//!             sim::nodes (model of the nodes) ◄──── processes ──┴── sim::world
//! ```
//!
//! One thread, `tokio`'s time paused: the same seed is the same run. `operator/DESIGN.md` says what is checked.

pub mod api;
pub mod clock;
pub mod sim;
pub mod suite;

#[path = "../../tests/model/mod.rs"]
#[allow(
    dead_code,
    clippy::all,
    reason = "shared with the operator's tests, which use all of it"
)]
mod dataplane;
