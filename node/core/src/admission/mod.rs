//! Admission control decides which work may start now.
//!
//! - [`background`] limits the share of time that background work may use under contention.

pub mod background;
