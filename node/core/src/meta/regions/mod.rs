//! The metadata of global tables. See `docs/architecture/regions.md`.
//!
//! | Module | Purpose |
//! | --- | --- |
//! | `records` | The peers of the cluster, and the members of a table. |
//! | `membership` | How members are added, merged and removed, and which scans that causes. |
//! | `schema` | The registers through which indexes, TTL and streams follow a table. |
//! | `commands` | The commands that change these records. |
//! | `history` | The marks by which regions notice a rollback or a copy. |
//! | `reports` | What nodes tell each other about their replication. |

mod commands;
mod history;
mod membership;
mod records;
mod reports;
mod schema;
#[cfg(test)]
mod tests;

pub use commands::{
    CreateReplica, GlobalUpdate, GlobalUpdates, LearnCa, Leave, MergeMember, NoteReturn,
    PeerSilence, ReconcileSchema, RegionChange, RegionCommand,
};
pub use history::{AdvanceHistories, HistoryError, PeerMarks, RegionHistory, RegionMark, SeeMark};
pub use records::{
    CONFLICTS_TABLE, GlobalTable, Link, MEMBERS_MAX, MemberState, PEERS_MAX, Peer, Regions,
    TableMember,
};
pub use reports::{FeedReport, GateLease, PartitionReport, RegionReport};
pub use schema::SchemaRegister;
