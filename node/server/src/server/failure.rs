//! Maps fatal errors to a message and an exit status, and retires data directories that can no
//! longer be trusted.

use std::path::Path;

use kv_core::reactor::{Fatal, RecoverError};
use kv_probes::causes::describe;

use crate::exit::ExitStatus;
use crate::runtime::{self, FatalError};
use crate::storage::{DataDir, OpenError, is_eio};
use crate::telemetry::log_exit;

/// The remedy for a disk that has lost data.
const REPLACE: &str = "; replace the node with one that has a new id and an empty disk";

/// The reason why a node exits or cannot start.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct Failure {
    pub status: ExitStatus,
    pub message: String,
}

impl Failure {
    pub(super) fn new(status: ExitStatus, message: impl std::fmt::Display) -> Failure {
        Failure {
            status,
            message: message.to_string(),
        }
    }
}

impl From<OpenError> for Failure {
    fn from(error: OpenError) -> Failure {
        let status = match &error {
            OpenError::Locked(_) => ExitStatus::InUse,
            OpenError::Permission(_) => ExitStatus::CantCreate,
            OpenError::OtherCluster { .. }
            | OpenError::OtherNode { .. }
            | OpenError::NewerFormat { .. } => ExitStatus::WrongIdentity,
            OpenError::DamagedIdentity(_)
            | OpenError::LostIdentity(_)
            | OpenError::LostStore(_)
            | OpenError::Retired { .. } => ExitStatus::Corrupt,
            OpenError::Full(_) => ExitStatus::DiskFull,
            OpenError::ReadOnly(_) => ExitStatus::Io,
            OpenError::Io { source, .. } => ExitStatus::for_io_error(source),
        };
        Failure::new(status, error)
    }
}

impl From<FatalError> for Failure {
    fn from(error: FatalError) -> Failure {
        let status = match &error {
            FatalError::Core(_) => ExitStatus::WrongIdentity,
            FatalError::Storage(_) => ExitStatus::Io,
            FatalError::Full(_) => ExitStatus::DiskFull,
            FatalError::Corrupt(_) => ExitStatus::Corrupt,
        };
        let remedy = match &error {
            FatalError::Core(Fatal::DiskRolledBack(_) | Fatal::Inconsistent(_)) => REPLACE,
            FatalError::Core(Fatal::Diverged(_)) => {
                "; keep this volume, because it holds acknowledged writes that the cluster lacks"
            }
            _ => "",
        };
        Failure::new(status, format!("{error}{remedy}"))
    }
}

impl From<kv_core::store::Error> for Failure {
    fn from(error: kv_core::store::Error) -> Failure {
        FatalError::from(error).into()
    }
}

/// If the failure is corruption, durably retires the node's identity. Call it before the process
/// exits with the result.
pub(super) fn retire(dir: &Path, mut failure: Failure) -> Failure {
    if failure.status == ExitStatus::Corrupt
        && mark_retired(dir, &failure).is_err_and(|error| is_eio(&error))
    {
        // The whole volume fails, and may come back with all its data.
        failure.status = ExitStatus::Io;
    }
    failure
}

pub(super) fn mark_retired(dir: &Path, failure: &Failure) -> std::io::Result<()> {
    // A retired node prints its own remedy.
    DataDir::retire(dir, failure.message.trim_end_matches(REPLACE)).inspect_err(|error| {
        tracing::error!(%error, "cannot record on disk that this node is retired");
    })
}

/// Terminates the process. The node's guarantees may no longer hold, and other threads could keep
/// acknowledging requests.
pub(super) fn terminate(failure: &Failure) -> ! {
    if failure.status == ExitStatus::Io {
        crate::storage::disk_errors::record();
    }
    log_exit(format_args!("{failure}. {}", failure.status.advice()));
    failure.status.end_process()
}

/// Converts a startup error. Corruption that is found at startup retires the node, as it does
/// later.
pub(super) fn start_failure(dir: &Path, error: runtime::StartError) -> Failure {
    let failure = match error {
        runtime::StartError::Log(error) => error.into(),
        // A read error may be temporary, so it does not count as corruption.
        runtime::StartError::Recover(RecoverError::Store(error)) => error.into(),
        runtime::StartError::Recover(RecoverError::Undecodable(_) | RecoverError::Entry(_)) => {
            Failure::new(ExitStatus::Corrupt, describe(&error))
        }
        runtime::StartError::Recover(RecoverError::UnknownCommand) => {
            Failure::new(ExitStatus::WrongIdentity, describe(&error))
        }
        runtime::StartError::Thread(_) => Failure::new(ExitStatus::System, describe(&error)),
    };
    retire(dir, failure)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_disk_that_lost_data_must_be_replaced() {
        let message = |fatal| Failure::from(FatalError::Core(fatal)).message;
        assert!(message(Fatal::DiskRolledBack("why".into())).ends_with(REPLACE));
        assert_eq!(message(Fatal::OldBuild("why".into())), "why");
    }
}
