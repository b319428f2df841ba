//! A deterministic simulator of the operator. It runs the production controllers against a model of
//! the API server, injects faults from a seed, and checks invariants on every write.
//!
//! ```text
//! controller::lead, run_controllers (production code) ──► kube::Client ──► api::Server (model)
//!                    │                                          ▲
//!                    │ DataPlane                                │ StatefulSets, kubelet,
//!                    ▼                                          │ volumes, GC
//!             sim::nodes (model of the nodes) ◄──── processes ──┴── sim::world
//! ```
//!
//! The simulator uses one thread and `tokio`'s paused clock, so a seed always produces the same
//! run. `docs/architecture/operator.md` lists the invariants.
//!
//! - [`api`]: the model of the API server.
//! - [`sim`]: the simulator, with its scenarios, faults and invariants.
//! - [`autoscaling`]: a separate model of a cluster that follows the recommended number of nodes.
//! - [`clock`]: the simulated wall clock.
//! - [`suite`]: conformance tests that both the model and a real API server must pass.

pub mod api;
pub mod autoscaling;
pub mod clock;
pub mod sim;
pub mod suite;
