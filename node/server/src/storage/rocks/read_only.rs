//! Opens an engine without changing its files, also while its node is running.

use std::path::Path;

use bytes::Bytes;
use kv_core::store::{ColumnFamily, Error, KeyRange, Reader, Result, Visitor};

use super::{
    Db, RocksConfig, families, family, is_bad_table_file, options, read, store_error,
    unfinished_jobs,
};

/// A running node may delete a file while the engine is being opened.
const ATTEMPTS: usize = 5;

/// The flushed state of an engine at the time at which it was opened.
pub struct ReadOnlyEngine {
    db: Db,
    /// The ranges of the installs that have not finished.
    pub unfinished: Vec<KeyRange>,
}

impl ReadOnlyEngine {
    /// Opens the engine in `dir`. The rows of a damaged or lost file fail when they are read.
    ///
    /// # Errors
    /// [`Error::Corrupt`] if the manifest or an install record is damaged or lost. Without that
    /// record, any range may hold a partial snapshot.
    pub fn open(dir: &Path) -> Result<ReadOnlyEngine> {
        let config = RocksConfig::default();
        let error = |error| store_error("open", error);
        let mut options = options::database(&config, &options::cache(&config)).map_err(error)?;
        options.create_if_missing(false);
        options.create_missing_column_families(false);
        // Open files stay readable when the node deletes them.
        options.set_max_open_files(-1);
        let mut open = |is_strict| {
            options.set_paranoid_checks(is_strict);
            Db::open_cf_descriptors_read_only(&options, dir, families(&options), false)
                .map_err(error)
        };
        let mut opened = open(true);
        for _ in 1..ATTEMPTS {
            if opened
                .as_ref()
                .is_err_and(|error| !is_bad_table_file(error))
            {
                opened = open(true);
            }
        }
        let db = opened
            .or_else(|_| open(false))
            .map_err(|error| match error {
                Error::Failed(detail) if detail.contains("No such file") => Error::Corrupt {
                    place: "engine".to_owned(),
                    detail,
                },
                error => error,
            })?;
        let installs = unfinished_jobs(&db)?.into_iter();
        Ok(ReadOnlyEngine {
            unfinished: installs.flat_map(|(_, job)| job.clear).collect(),
            db,
        })
    }
}

impl Reader for ReadOnlyEngine {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        let found = self.db.get_cf(family(&self.db, column_family), key);
        Ok(found
            .map_err(|error| store_error("get", error))?
            .map(Bytes::from))
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        let Some(options) = read::bounds(range) else {
            return Ok(());
        };
        let family = family(&self.db, range.column_family);
        let iterator = self.db.raw_iterator_cf_opt(family, options);
        read::visit(iterator, reverse, None, visitor)
    }
}
