//! Checks that the disk has enough space to flush the memtables before they accept more data.
//!
//! With atomic flushes, RocksDB 11.8 does not recover from a flush that hits a full disk: its
//! recovery waits for the background flush, which retries forever. Writes and flushes are therefore
//! rejected while everything in memory would still fit. They resume as soon as there is space, for
//! example when the ballast is released.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};

use kv_core::store::{ColumnFamily, Error, Result};
use rocksdb::properties::CUR_SIZE_ALL_MEM_TABLES;

use super::{Db, family, store_error};
use crate::storage::space::file_system_space;

/// Free space is checked again after this many bytes have been written.
const CHECK_INTERVAL_BYTES: u64 = 256 << 10;
/// Space for RocksDB's own file metadata.
const METADATA_BYTES: u64 = 2 << 20;

#[derive(Debug)]
pub struct Headroom {
    dir: PathBuf,
    /// The size of one memtable of one column family. RocksDB preallocates this much for a new
    /// file.
    family_buffer_bytes: u64,
    written_bytes: AtomicU64,
}

impl Headroom {
    pub fn new(dir: PathBuf, family_buffer_bytes: usize) -> Headroom {
        // Start at the limit, so that the first write checks the free space.
        Headroom {
            dir,
            family_buffer_bytes: family_buffer_bytes as u64,
            written_bytes: AtomicU64::new(CHECK_INTERVAL_BYTES),
        }
    }

    /// Accounts for a write of `bytes`, and periodically runs [`check`](Self::check).
    pub fn admit(&self, db: &Db, bytes: usize) -> Result<()> {
        let bytes = bytes as u64;
        if self.written_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes < CHECK_INTERVAL_BYTES {
            return Ok(());
        }
        self.check(db, bytes)?;
        self.written_bytes.store(0, Ordering::Relaxed);
        Ok(())
    }

    /// Returns [`Error::Full`] unless the memtables and `more` additional bytes could be flushed.
    pub fn check(&self, db: &Db, more: u64) -> Result<()> {
        let mut needed = more + self.family_buffer_bytes + METADATA_BYTES;
        for column_family in ColumnFamily::ALL {
            let size = db.property_int_value_cf(family(db, column_family), CUR_SIZE_ALL_MEM_TABLES);
            needed += size
                .map_err(|error| store_error("measure", error))?
                .unwrap_or(0);
        }
        let free = file_system_space(&self.dir)?.free;
        if free < needed {
            let dir = self.dir.display();
            return Err(Error::Full(format!(
                "flushing may need {needed} bytes, {free} are free in {dir}"
            )));
        }
        Ok(())
    }
}
