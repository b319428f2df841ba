//! Data placement for ringkv: tokens, the ring, preference lists, token planning and ring diffs.
//! The crate uses no I/O, clock or randomness, so the same arguments give the same result on every
//! machine.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | [`balance`] | Gives partitions new placement tokens where node tokens leave nodes uneven. |
//! | `ideal` | Computes the ideal load of each node ([`ideal_loads`]). |
//! | `circle` | Provides the token sequences that placement walks. |
//! | [`diff`] | Computes the replica moves between two rings. |
//! | `error` | Defines [`Error`]. |
//! | [`member`] | Defines nodes, zones, hosts and node states. |
//! | [`placement`] | Chooses the nodes for a position on the ring. |
//! | [`plan`] | Plans tokens for new clusters, joins, leaves and weight changes. |
//! | [`ring`] | Defines the immutable [`Ring`] and changes to it. |
//! | [`token`] | Defines [`Token`] and the hash functions. |
//!
//! `docs/architecture/ring.md` describes the algorithms and their invariants.

#![forbid(unsafe_code)]

pub mod balance;
mod circle;
pub mod diff;
mod error;
mod ideal;
pub mod member;
pub mod placement;
pub mod plan;
pub mod ring;
pub mod token;

pub use error::Error;
pub use ideal::ideal_loads;
pub use member::{Host, Member, MemberState, NodeId, NodeSpec, Zone};
pub use placement::MAX_REPLICAS;
pub use ring::{Ring, RingDelta, loads, shares};
pub use token::{Token, initial_placement_token};
