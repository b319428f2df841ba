//! In-memory [`Store`](super::Store) and [`LogStore`](super::LogStore) for simulation. A simulated
//! crash loses the data that a real disk could lose.
//!
//! ```text
//!   MemoryStore  durable state ─ batches since the last flush ─► current state ─► snapshots
//!                crash(choice) keeps a prefix of the batches
//!   MemoryLog    [ synced frames │ unsynced frames ]
//!                crash(choice) keeps a prefix of the unsynced frames, and may tear the next one
//! ```
//!
//! Neither uses a clock, threads or randomness. The caller's `choice` decides what survives a
//! crash, so a seed replays exactly. Disk faults are injected with [`Fault`].
//!
//! - `store` and `content`: [`MemoryStore`] and its copy-on-write maps.
//! - `log` and `record`: [`MemoryLog`] and its frame format.

mod content;
mod log;
mod record;
mod store;

pub use log::MemoryLog;
pub use record::{Malformed, decode, encode};
pub use store::MemoryStore;

use super::{Error, Result};

/// The fault that the simulated disk currently has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Fault {
    #[default]
    None,
    /// The disk is full. Every write returns [`Error::Full`] and changes nothing. Reads still work.
    Full,
    /// The device has failed. Reads and writes return [`Error::Failed`].
    Failed,
}

impl Fault {
    fn on_read(self) -> Result<()> {
        match self {
            Fault::None | Fault::Full => Ok(()),
            Fault::Failed => Err(Error::Failed("the simulated device has failed".into())),
        }
    }

    fn on_write(self) -> Result<()> {
        match self {
            Fault::Full => Err(Error::Full("the simulated device is full".into())),
            Fault::None | Fault::Failed => self.on_read(),
        }
    }
}
