//! Transactions across partitions: two-phase commit, with one transaction record that decides the
//! outcome.
//!
//! This module defines the internal table of transaction records, and [`record`] defines their
//! format and the writes to them. The coordinator is in `coordinator`, and intents are in
//! [`crate::partition::intents`].
//!
//! ```text
//!   coordinator                 item partitions                     record partition
//!     Prepare ────────────────► evaluate, store an intent
//!     ◄── all prepared ────────
//!     commit, unless already decided ─────────────────────────────► one conditional put
//!     ◄── committed ───────────────────────────────────────────────
//!     Finish ─────────────────► the intent becomes the item
//!     ◄── all finished ────────
//!     respond to the client
//!     close the record, in a batch ───────────────────────────────► expires in ten minutes
//! ```
//! Intents are no-wait locks. A request that meets one queries the record, and conflicts if the
//! transaction is undecided. The commit order is therefore a valid serial order for all
//! transactions, strong single-item reads and writes. A leader that finds an expired intent aborts
//! the attempt in the record, unless it has committed.

pub(crate) mod coordinator;
pub mod record;

use crate::meta::records::{KeyAttribute, TtlSettings};
pub use crate::meta::records::{TRANSACTIONS_ACCOUNT as ACCOUNT, TRANSACTIONS_TABLE as TABLE};
use crate::meta::wire::{CreateTable, TableName};

/// Returns the request that creates the table of transaction records. The table is created before
/// the first transaction, and splits and moves like any other table.
pub fn create_table(uuid: String, created_ms: u64) -> CreateTable {
    CreateTable {
        table: TableName {
            account: ACCOUNT.to_owned(),
            name: TABLE.to_owned(),
        },
        uuid,
        hash: KeyAttribute {
            name: record::KEY.to_owned(),
            kind: "B".to_owned(),
        },
        created_ms,
        ttl: Some(TtlSettings {
            attribute: record::EXPIRES.to_owned(),
            enabled: true,
            changed_ms: created_ms,
        }),
        ..Default::default()
    }
}
