//! Actual replicas towards desired ones (`DESIGN.md` of this crate, "A move").
//!
//! [`plan`] says which group is to have which members, [`heirs`] who takes the place of a node whose disk has no room, [`voters`] who votes on the
//! metadata, [`step`] what a group's leader does about it, [`members`] what applying such a change does, [`reports`] what the metadata leader knows, [`progress`] how far moves are,
//! [`permit`] who may be restarted, [`relief`] which leaders go elsewhere and which partitions are split for
//! their load, [`pauses`] how soon again, and [`places`] where to.
//! [`balance`] decides when partitions get new positions to even out the nodes, [`leaders`] evens
//! out the number of leaders, and [`split_size`] sets the size at which a partition splits.

pub mod balance;
#[cfg(test)]
pub mod example;
pub mod heirs;
pub mod leaders;
pub mod members;
pub mod pauses;
pub mod permit;
pub mod places;
pub mod plan;
pub mod progress;
pub mod relief;
pub mod reports;
pub mod split_size;
pub mod step;
pub mod voters;
