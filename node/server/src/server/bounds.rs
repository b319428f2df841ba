//! Divides the open files and the memory of the process among its clients and peers.
//!
//! The node exits if a flush cannot create its file, or if the process exceeds its memory limit.
//! Clients must not be able to cause either.

use crate::machine::{self, Memory};
use crate::transport;
use kv_frontend::Sizes;

/// The open files are divided equally among the engine's SST files, authenticated clients, other
/// clients, and everything else, including the log and peers.
const OPEN_FILE_SHARES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    pub(super) clients: Sizes,
    /// The maximum number of inbound connections from peers and operators.
    pub(super) peers: usize,
}

impl Bounds {
    pub(super) fn for_this_machine() -> Bounds {
        Bounds::of(machine::open_files(), Memory::detect().usable())
    }

    /// Returns the bounds of a proxy whose entries take `cache_bytes`.
    pub(super) fn beside_cache(cache_bytes: u64) -> Bounds {
        let memory = Memory::detect().usable().saturating_sub(cache_bytes);
        Bounds::of(machine::open_files(), memory)
    }

    /// Logs a warning if the limit of open files reduces the number of connections.
    pub(super) fn warn_if_low(self) {
        if self.clients.connections < Sizes::CONNECTIONS_MAX {
            tracing::warn!(
                "the limit of open files allows only {} client connections; raise it to {} (ulimit -n)",
                self.clients.connections,
                Sizes::CONNECTIONS_MAX * OPEN_FILE_SHARES
            );
        }
    }

    fn of(open_files: usize, memory: u64) -> Bounds {
        let files = open_files / OPEN_FILE_SHARES;
        Bounds {
            clients: Sizes::new(memory, files),
            // The other half is for outbound connections.
            peers: (files / 2).min(transport::Limits::default().connections),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_get_half_of_the_files_and_half_of_the_memory() {
        for memory in [512 << 20, 1 << 30, 4 << 30, 64 << 30] {
            let Bounds { clients, peers } = Bounds::of(1024, memory);
            assert_eq!((clients.connections, peers), (256, 128));
            let Sizes {
                connections: _,
                unauthenticated_bytes,
                connections_bytes,
                transfers_bytes,
                requests_bytes,
            } = clients;
            let bytes =
                unauthenticated_bytes + connections_bytes + transfers_bytes + requests_bytes;
            assert!(bytes as u64 <= memory / 2, "{clients:?}");
        }
    }
}
