//! The exit statuses of `kv-node`. Each cause has a code, modeled on BSD's `sysexits.h`, and one
//! sentence of advice.
//!
//! `docs/runbooks/conditions.md` lists them. The code tells the operator, Kubernetes or an
//! administrator whether a restart can help.

use std::io;
use std::process::ExitCode;

/// The reason why the process exits. The codes are documented and never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum ExitStatus {
    /// The node shut down cleanly on request.
    Ok = 0,
    /// `EX_USAGE`: the command line is invalid.
    Usage = 64,
    /// `EX_DATAERR`: the data directory is corrupt, and this node id is retired.
    Corrupt = 65,
    /// `EX_NOHOST`: a listen address is in use or does not belong to this machine.
    Address = 68,
    /// `EX_UNAVAILABLE`: the data directory is in use by another process.
    InUse = 69,
    /// `EX_SOFTWARE`: a bug.
    Internal = 70,
    /// `EX_OSERR`: the operating system cannot provide threads, files or memory.
    System = 71,
    /// `EX_CANTCREAT`: the data directory cannot be created or written.
    CantCreate = 73,
    /// `EX_IOERR`: the disk returned an I/O error.
    Io = 74,
    /// `EX_TEMPFAIL`: a temporary failure.
    Temporary = 75,
    /// `EX_PROTOCOL`: the data or the certificate belongs to another cluster or node, the id was
    /// removed, the disk was rolled back, or a newer version wrote it.
    WrongIdentity = 76,
    /// The code of `EX_NOPERM`, used when the disk is too full even for the writes that recovery
    /// needs.
    DiskFull = 77,
    /// `EX_CONFIG`: the configuration or a certificate is invalid.
    Config = 78,
}

impl ExitStatus {
    pub const ALL: [ExitStatus; 13] = [
        ExitStatus::Ok,
        ExitStatus::Usage,
        ExitStatus::Corrupt,
        ExitStatus::Address,
        ExitStatus::InUse,
        ExitStatus::Internal,
        ExitStatus::System,
        ExitStatus::CantCreate,
        ExitStatus::Io,
        ExitStatus::Temporary,
        ExitStatus::WrongIdentity,
        ExitStatus::DiskFull,
        ExitStatus::Config,
    ];

    pub fn code(self) -> u8 {
        self as u8
    }

    /// Terminates the process immediately, without waiting for other threads. For the data on disk,
    /// this is equivalent to a crash.
    ///
    /// It calls `_exit`. `exit` would destroy RocksDB's statics first, and a thread that still uses
    /// the engine would then kill the process with a signal instead of this status.
    pub fn end_process(self) -> ! {
        signal_hook::low_level::exit(self.code().into())
    }

    /// Returns one sentence of advice, which is printed after the cause.
    pub fn advice(self) -> &'static str {
        match self {
            ExitStatus::Ok => "Nothing needs to be done.",
            ExitStatus::Usage => "Run `kv-node --help` and fix the command line.",
            ExitStatus::Corrupt => {
                "Replace the node with one that has a new id and an empty disk; its data is rebuilt from its peers."
            }
            ExitStatus::Address => {
                "Stop the program that holds the address, or choose another one with --listen (port 0 selects a free port)."
            }
            ExitStatus::InUse => {
                "Stop the kv-node that runs on this data directory, or choose another one with --data-dir."
            }
            ExitStatus::Internal => {
                "This is a bug: please report it with the last lines of the log; it is safe to restart the node."
            }
            ExitStatus::System => {
                "Raise the limits of the process (open files, threads, memory) and start it again."
            }
            ExitStatus::CantCreate => {
                "Give this user write permission for the data directory, or choose another one with --data-dir."
            }
            ExitStatus::Io => {
                "Check the disk and the kernel's log; if the disk is failing, replace the node with one that has a new id."
            }
            ExitStatus::Temporary => "Restart the node later.",
            // The remedy depends on the cause, so the message of each cause gives it.
            ExitStatus::WrongIdentity => "A restart alone does not fix this.",
            ExitStatus::DiskFull => {
                "Free space on the data directory's disk or enlarge it, then start the node again."
            }
            ExitStatus::Config => {
                "Fix the configuration or certificate that is named above and start the node again."
            }
        }
    }

    /// Returns the status for an I/O error in the data directory.
    pub fn for_io_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => ExitStatus::DiskFull,
            io::ErrorKind::PermissionDenied
            | io::ErrorKind::ReadOnlyFilesystem
            | io::ErrorKind::NotADirectory
            | io::ErrorKind::NotFound => ExitStatus::CantCreate,
            io::ErrorKind::OutOfMemory => ExitStatus::System,
            _ => ExitStatus::Io,
        }
    }

    /// Returns the status for an error from binding a listener.
    pub fn for_listen_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse
            | io::ErrorKind::AddrNotAvailable
            | io::ErrorKind::PermissionDenied => ExitStatus::Address,
            _ => ExitStatus::System,
        }
    }
}

impl From<ExitStatus> for ExitCode {
    fn from(status: ExitStatus) -> ExitCode {
        ExitCode::from(status.code())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn every_status_has_a_unique_code_and_one_sentence_of_advice() {
        let codes: HashSet<u8> = ExitStatus::ALL.iter().map(|status| status.code()).collect();
        assert_eq!(codes.len(), ExitStatus::ALL.len());
        for status in ExitStatus::ALL {
            let advice = status.advice();
            assert!(
                advice.ends_with('.') && !advice.trim_end_matches('.').contains(". "),
                "{advice}"
            );
        }
    }

    #[test]
    fn every_status_is_documented() {
        let runbook = include_str!("../../../docs/runbooks/conditions.md");
        for status in ExitStatus::ALL {
            let row = format!("| {} |", status.code());
            assert!(
                runbook.contains(&row),
                "docs/runbooks/conditions.md lacks exit status {row}"
            );
        }
    }

    #[test]
    fn maps_io_errors_to_statuses() {
        let of = |kind: io::ErrorKind| ExitStatus::for_io_error(&kind.into());
        assert_eq!(of(io::ErrorKind::StorageFull), ExitStatus::DiskFull);
        assert_eq!(of(io::ErrorKind::PermissionDenied), ExitStatus::CantCreate);
        assert_eq!(of(io::ErrorKind::Other), ExitStatus::Io);
        assert_eq!(
            ExitStatus::for_listen_error(&io::ErrorKind::AddrInUse.into()),
            ExitStatus::Address
        );
    }
}
