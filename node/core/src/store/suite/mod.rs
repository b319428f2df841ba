//! The conformance suite for [`Store`] and [`LogStore`] implementations, including crashes.
//!
//! An implementation provides a harness ([`StoreHarness`] or [`LogHarness`]) that opens and crashes
//! it. [`store::all`] and [`log::all`] run every check, each on a fresh instance. A failed check
//! panics, and the message contains the seed that reproduces it.

pub mod log;
pub mod store;

use std::path::{Path, PathBuf};

use super::{LogStore, Store};

/// Opens and crashes the store under test. Only one store is in use at a time.
pub trait StoreHarness {
    type Store: Store;

    /// Opens a store on an empty disk.
    fn fresh(&mut self) -> Self::Store;

    /// Simulates a crash and reopens the store. `choice` selects among the possible outcomes.
    fn crash(&mut self, store: Self::Store, choice: u64) -> Self::Store;

    /// Returns a path on the disk of `store` that does not exist yet.
    fn unused_path(&mut self, store: &Self::Store) -> PathBuf;

    /// Opens the checkpoint of `store` at `dir`.
    fn open_checkpoint(&mut self, store: &Self::Store, dir: &Path) -> Self::Store;
}

/// Opens and crashes the log store under test, like [`StoreHarness`].
pub trait LogHarness {
    type Log: LogStore;

    fn fresh(&mut self) -> Self::Log;

    fn crash(&mut self, log: Self::Log, choice: u64) -> Self::Log;
}

/// A SplitMix64 generator (Steele, Lea and Flood 2014), so that the suite needs no dependency for
/// random numbers.
#[derive(Clone, Debug)]
pub struct Choices(u64);

impl Choices {
    pub fn new(seed: u64) -> Choices {
        Choices(seed)
    }

    pub fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound
    }

    /// Returns true with probability 1/`n`.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::memory::{MemoryLog, MemoryStore};

    struct Memory;

    impl StoreHarness for Memory {
        type Store = MemoryStore;

        fn fresh(&mut self) -> MemoryStore {
            MemoryStore::default()
        }

        fn crash(&mut self, store: MemoryStore, choice: u64) -> MemoryStore {
            store.crash(choice);
            store
        }

        fn unused_path(&mut self, _: &MemoryStore) -> PathBuf {
            "checkpoint".into()
        }

        fn open_checkpoint(&mut self, store: &MemoryStore, dir: &Path) -> MemoryStore {
            store.open_checkpoint(dir).expect("the checkpoint was made")
        }
    }

    impl LogHarness for Memory {
        type Log = MemoryLog;

        fn fresh(&mut self) -> MemoryLog {
            MemoryLog::default()
        }

        fn crash(&mut self, log: MemoryLog, choice: u64) -> MemoryLog {
            log.crash(choice);
            log
        }
    }

    #[test]
    fn memory_store_conforms() {
        store::all(&mut Memory, 0..200);
    }

    #[test]
    fn memory_log_conforms() {
        log::all(&mut Memory, 0..200);
    }
}
