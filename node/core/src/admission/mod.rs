//! Admission control decides which work may start now. Every throttling decision about a decoded
//! request is made here. Callers describe the request and its partition, and return the
//! [`Throttle`] that they get back.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `controller` | The limits, and the decisions for client requests and index updates. |
//! | `throttle` | The reasons for throttling, with their error messages. |
//! | `memory` | Accounts for memory that all partitions of a node share. |
//! | [`background`] | Limits the share of time that background work may use under contention. |
//!
//! The front ends limit connections and request bodies before a request is decoded. See
//! `docs/limits.md`.

pub mod background;
mod controller;
mod memory;
mod throttle;

pub use controller::{
    AdmissionState, Controller, EntriesLoad, MemoryKind, PARTITION_REQUESTS_MAX, ProposalLoad,
    SizeClass, TRANSACTIONS_MAX, WriteLoad, WriteMemory,
};
pub use memory::{Charge, ClassBytes, Usage};
pub use throttle::Throttle;
