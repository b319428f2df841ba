//! Runs `kv-operator local` as a user does, with fake nodes (`examples/fake-node.rs`).

mod harness;

mod adoption;
mod commands;
mod elasticity;
mod failures;
mod lifecycle;
mod regions;
mod specs;
