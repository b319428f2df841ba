//! The metadata group, the only place where cluster state is stored. See
//! `docs/architecture/metadata.md`.
//!
//! - [`records`] defines the stored rows.
//! - [`wire`] defines the commands, and the messages to and from the leader.
//! - [`state`] is the deterministic state machine. Its commands are also implemented in
//!   [`deletion`], [`indexes`], [`splits`], `auto_scaling`, `keyspaces` and `topology`.
//! - [`regions`] holds the records and commands of global tables.
//! - [`leaderless`] has those of leaderless tables.
//! - [`backup`] has the records and commands of backups and restores.
//! - [`scrub`] has those of scrubs and of damaged nodes.
//! - `discard` gives up the partitions that have lost their majority.
//! - [`adoption`] turns a copy into a cluster of its own.
//! - [`capacity`] limits the number of replicas per node.
//! - `quotas` measures what some tables use of the resources that all tables share.
//! - [`voters`] chooses the voters of the metadata group.
//! - [`watch`] is the protocol by which other nodes receive the metadata.
//! - [`view`] is the immutable snapshot that routing uses.
//! - [`shared`] is the map that lets revisions share their records. `chunked` stores its
//!   entries, and [`groups`] adds indexes for the records of groups.

pub mod adoption;
mod auto_scaling;
pub mod backup;
pub mod capacity;
mod chunked;
pub mod deletion;
mod discard;
#[cfg(test)]
pub(crate) mod fixtures;
pub mod groups;
pub mod indexes;
mod keyspaces;
pub mod leaderless;
mod quotas;
pub mod records;
pub mod regions;
pub mod scrub;
pub mod shared;
pub mod splits;
pub mod state;
mod topology;
mod validate;
pub mod view;
pub mod voters;
pub mod watch;
pub mod wire;

pub use state::MetaState;
pub use view::View;
