//! Why a node ends: in a sentence, with the status of its process; and what is noted on a disk that can't be trusted any more.

use std::io::Write;
use std::path::Path;

use kv_core::shard::RecoverError;

use crate::exit::ExitStatus;
use crate::runtime::{self, FatalError};
use crate::storage::{DataDir, OpenError};

/// Why a node ends or can't start: a sentence, and the status of the process.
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
            | OpenError::Retired { .. } => ExitStatus::Corrupt,
            OpenError::Full(_) => ExitStatus::DiskFull,
            OpenError::ReadOnly(_) => ExitStatus::Io,
            OpenError::Io { source, .. } => ExitStatus::of_io(source),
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
        Failure::new(status, error)
    }
}

impl From<kv_core::store::Error> for Failure {
    fn from(error: kv_core::store::Error) -> Failure {
        FatalError::from(error).into()
    }
}

pub(super) fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(inner) = source {
        text.push_str(": ");
        text.push_str(&inner.to_string());
        source = inner.source();
    }
    text
}

/// What a corrupt disk says to whoever dies of it: its identity is retired, durably, before the process ends.
pub(super) fn retire(dir: &Path, failure: &Failure) {
    if failure.status == ExitStatus::Corrupt {
        note_retired(dir, failure);
    }
}

pub(super) fn note_retired(dir: &Path, failure: &Failure) {
    if let Err(error) = DataDir::retire(dir, &failure.message) {
        tracing::error!(%error, "can't note on the disk that this node is retired");
    }
}

/// Ends the process: what was promised may no longer hold, and threads that go on could promise more.
pub(super) fn die(failure: &Failure) -> ! {
    tracing::error!(status = failure.status.code(), "{failure}");
    // Nobody may be able to read it: the status tells.
    let _ = writeln!(
        std::io::stderr(),
        "kv-node: {failure}. {}",
        failure.status.advice()
    );
    failure.status.end_process()
}

/// Whatever a corrupt disk is found by at the start, the node is as lost as later.
pub(super) fn start_failure(dir: &Path, error: runtime::StartError) -> Failure {
    let failure = match error {
        runtime::StartError::Log(error) => error.into(),
        // A disk that can't be read now may be readable later.
        runtime::StartError::Recover(RecoverError::Store(error)) => error.into(),
        runtime::StartError::Recover(_) => Failure::new(ExitStatus::Corrupt, chain(&error)),
        runtime::StartError::Thread(_) => Failure::new(ExitStatus::System, chain(&error)),
    };
    retire(dir, &failure);
    failure
}
