//! Admission control decides which work may start now.

pub mod background;
