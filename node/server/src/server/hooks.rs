//! The runtime's callbacks for node-wide events: fatal errors, a full disk and a new cluster
//! version.

use std::path::Path;
use std::sync::Arc;

use kv_core::reactor::Fatal;

use super::failure::{Failure, mark_retired, retire, terminate};
use crate::runtime::mailbox::Mailboxes;
use crate::runtime::{self, FatalError};
use crate::storage::{DataDir, OpenError, SpaceMonitor, WriteMode};
use crate::transport::Transport;

pub(super) fn on_fatal(dir: &Path) -> runtime::OnFatal {
    let dir = dir.to_owned();
    Arc::new(move |error| {
        let has_other_history = matches!(
            error,
            FatalError::Core(Fatal::DiskRolledBack(_) | Fatal::Diverged(_))
        );
        let failure = Failure::from(error);
        if has_other_history {
            // At its next start, the node might meet only peers that cannot tell.
            let _ = mark_retired(&dir, &failure);
        }
        terminate(&retire(&dir, failure))
    })
}

/// Checks free space immediately. A full disk needs its ballast released now, not at the next
/// periodic check.
pub(super) fn on_full(space: &Arc<SpaceMonitor>, mailboxes: &Arc<Mailboxes>) -> runtime::OnFull {
    let (space, mailboxes) = (space.clone(), mailboxes.clone());
    Arc::new(move || match space.check() {
        Ok(mode) => apply_write_mode(&mailboxes, mode),
        Err(error) => tracing::warn!(%error, "cannot measure free disk space"),
    })
}

/// Records a new cluster version in the data directory, and only then lets the transport announce
/// it.
pub(super) fn on_version(dir: &Path, transport: Option<Arc<Transport>>) -> runtime::OnVersion {
    let dir = dir.to_owned();
    // Several reactors may learn of the version at the same time.
    let marking = parking_lot::Mutex::new(());
    Arc::new(move |version| {
        let _guard = marking.lock();
        DataDir::raise_version(&dir, version).map_err(|error| match error {
            OpenError::Full(_) => FatalError::Full(error.to_string()),
            OpenError::DamagedIdentity(_) | OpenError::LostIdentity(_) => {
                FatalError::Corrupt(error.to_string())
            }
            _ => FatalError::Storage(error.to_string()),
        })?;
        tracing::info!(
            version,
            "recorded the cluster version in the data directory"
        );
        if let Some(transport) = &transport {
            transport.set_wire_version(version);
        }
        Ok(())
    })
}

pub(super) fn apply_write_mode(mailboxes: &Mailboxes, mode: WriteMode) {
    mailboxes.reject_writes(mode.rejects_writes());
    mailboxes.reject_entries(mode.rejects_entries());
}
