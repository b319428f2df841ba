//! [`RocksStore`]: the storage engine, RocksDB without its write-ahead log.
//!
//! ```text
//!   write          memtables ─► atomic flush of all column families ─► engine/*.sst
//!   large install  staging/<id>/*.sst ─► write the record, flush ─► clear the ranges, flush ─►
//!                  ingest, write the batch, delete the record, flush ─► remove staging/<id>
//!   small install  staged in memory ─► clear, data and batch in one write ─► a shared flush
//! ```
//!
//! - `options`: RocksDB options and memory budgets.
//! - `read`: point reads, scans and snapshots.
//! - `scan` and `gaps`: bound the cost of deleted rows.
//! - `read_only`: the engine as salvage opens it.
//! - `progress`: finds reads that are stuck on the disk.
//! - `row_cache`: the cache for frequently read items.
//! - `stage` and `job`: staged data, and the durable record of an install.
//! - `damage`: keeps an engine with a bad block writable.
//! - `manifest`: finds a manifest that was cut short.
//! - `headroom`: the free space check before writes and flushes.
//! - `backlog`: how far flushes and compactions are behind.
//! - `pace`: compaction throttling.
//! - `reclaim`: compacts deleted rows that fill the disk or slow down scans.
//! - `sample`: the choice of split keys.
//!
//! Invariants:
//! - The durable state is a single point in time across all column families (atomic flush).
//! - A large install commits when its record is flushed. From then on, every open finishes it
//!   before doing anything else.
//! - A small install is a single write, so it is atomic.
//! - Closing does not flush.
//!
//! RocksDB blocks all writes while it ingests a file: for a manifest sync, and for a whole flush if
//! a memtable overlaps the file's range. Small installs, which include most partition moves,
//! therefore use no files, and large installs flush their range deletes before ingesting.

mod backlog;
mod damage;
mod gaps;
mod headroom;
mod manifest;
mod options;
mod pace;
mod progress;
mod read;
mod read_only;
mod reclaim;
mod row_cache;
mod sample;
mod scan;
mod stage;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::store::backlog::EngineBacklog;
use kv_core::store::{
    Batch, ColumnFamily, Error, KeyRange, Op, Reader, Result, Snapshot, Space, Store, Visitor,
};
use kv_disk_format::job::Job;
use parking_lot::{Mutex, RwLock};
use rocksdb::checkpoint::Checkpoint;
use rocksdb::{
    DBWithThreadMode, ErrorKind, IteratorMode, Options, Range, ReadTier, SingleThreaded,
    WriteBatch, WriteOptions,
};

use self::backlog::BacklogMeter;
use self::damage::Damage;
use self::headroom::Headroom;
pub use self::options::RocksConfig;
use self::pace::Pace;
use self::read::{LiveReader, OwnedSnapshot, Reads};
pub use self::read_only::ReadOnlyEngine;
use self::row_cache::RowCache;
use self::stage::{Stage, Staging};
use super::space::file_system_space;

type Db = DBWithThreadMode<SingleThreaded>;

/// An exclusive upper bound on key length. The longest key has 24 KiB: five attributes of maximum
/// length, with every zero byte escaped to two bytes.
pub const KEY_BYTES_MAX: usize = 32 << 10;

/// Staged data up to this size is installed with a single write. A larger write would take about as
/// long as the syncs of a flush.
const SMALL_INSTALL_BYTES_MAX: usize = 1 << 20;

/// The column family that holds install records.
const JOBS: &str = "default";

fn family_name(column_family: ColumnFamily) -> &'static str {
    match column_family {
        ColumnFamily::Data => "data",
        ColumnFamily::ChangeLog => "changelog",
        ColumnFamily::State => "state",
        ColumnFamily::Meta => "meta",
    }
}

fn family(db: &Db, column_family: ColumnFamily) -> &rocksdb::ColumnFamily {
    db.cf_handle(family_name(column_family))
        .expect("the engine is opened with all of its column families")
}

fn jobs(db: &Db) -> &rocksdb::ColumnFamily {
    db.cf_handle(JOBS)
        .expect("RocksDB always has the default column family")
}

/// Reads the install records, each with the ID of its stage.
fn unfinished_jobs(db: &Db) -> Result<Vec<(u64, Job)>> {
    let mut unfinished = Vec::new();
    for found in db.iterator_cf(jobs(db), IteratorMode::Start) {
        let (key, record) = found.map_err(|error| store_error("read installs", error))?;
        let corrupt = || Error::Corrupt {
            place: "install record".into(),
            detail: format!("{key:02x?}"),
        };
        let stage = key
            .first_chunk()
            .map(|id| u64::from_be_bytes(*id))
            .ok_or_else(corrupt)?;
        let job = Job::decode(&record).map_err(|_| corrupt())?;
        unfinished.push((stage, job));
    }
    Ok(unfinished)
}

fn families(options: &Options) -> Vec<rocksdb::ColumnFamilyDescriptor> {
    let names = ColumnFamily::ALL.map(family_name).into_iter().chain([JOBS]);
    let families = names.map(|name| {
        let options = if name == family_name(ColumnFamily::Data) {
            options::items(options)
        } else {
            options.clone()
        };
        rocksdb::ColumnFamilyDescriptor::new(name, options)
    });
    families.collect()
}

/// Whether an error is about the content of an SST file, and not about a lost one or the manifest.
fn is_bad_table_file(error: &Error) -> bool {
    let signs = ["checksum", "magic", damage::FAILED_READ];
    let is_about_content = |detail: &str| signs.iter().any(|sign| detail.contains(sign));
    matches!(error, Error::Corrupt { detail, .. } if detail.contains(".sst") && is_about_content(detail))
}

/// A node's storage engine.
pub struct RocksStore {
    db: Arc<Db>,
    all: LiveReader,
    cached: LiveReader,
    reads: Arc<Reads>,
    dir: PathBuf,
    staging: Staging,
    options: Options,
    headroom: Headroom,
    backlog: BacklogMeter,
    pace: Pace,
    damage: Damage,
    base_level_bytes: u64,
    /// Held during an install. A checkpoint taken between its steps would also need the staged
    /// files.
    installing: Mutex<()>,
    /// Held exclusively while a file is ingested, because RocksDB then blocks writers without
    /// reporting it.
    ingesting: RwLock<()>,
}

impl std::fmt::Debug for RocksStore {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("RocksStore")
            .field("dir", &self.dir)
            .finish_non_exhaustive()
    }
}

impl RocksStore {
    /// Opens the engine in `dir`, finishes installs that a crash interrupted, and discards all
    /// other staged data. Both directories are created if necessary, and must be on the same file
    /// system.
    ///
    /// # Errors
    /// Returns [`Error::Corrupt`] if files are missing or damaged.
    pub fn open(
        dir: impl Into<PathBuf>,
        staging: impl Into<PathBuf>,
        config: &RocksConfig,
    ) -> Result<RocksStore> {
        let dir = dir.into();
        let cache = options::cache(config);
        let open_error = |error| store_error("open", error);
        let mut options = options::database(config, &cache).map_err(open_error)?;
        let pace = Pace::default();
        options.set_compaction_filter_factory(pace.clone());
        let mut damage = Damage::load(&dir)?;
        manifest::verify(&dir)?;
        let mut open = |is_strict: bool, is_damaged: bool| {
            options.set_disable_auto_compactions(is_damaged);
            options.set_paranoid_checks(is_strict);
            Db::open_cf_descriptors(&options, &dir, families(&options)).map_err(open_error)
        };
        let db = match open(true, damage.was_known) {
            // RocksDB reads the footers of some files when it opens. Without its strict checks,
            // only the reads that need such a file fail.
            Err(error) if is_bad_table_file(&error) => {
                damage.store(&error.to_string());
                damage.was_known = true;
                open(false, true)?
            }
            opened => opened?,
        };
        manifest::record(&dir);
        let staging = Staging::new(staging.into(), config.staged_file_bytes);
        let headroom = Headroom::new(dir.clone(), config.family_buffer_bytes());
        let db = Arc::new(db);
        let reads = Arc::new(Reads {
            db: db.clone(),
            progress: Default::default(),
            row_cache: RowCache::new(config.row_cache_bytes()),
            gaps: Default::default(),
            deletions: Default::default(),
        });
        let store = RocksStore {
            all: LiveReader::new(&reads, ReadTier::All),
            cached: LiveReader::new(&reads, ReadTier::BlockCache),
            reads,
            db,
            dir,
            staging,
            options,
            headroom,
            backlog: BacklogMeter::new(config.write_buffer_bytes),
            pace,
            damage,
            base_level_bytes: config.base_level_bytes(),
            installing: Mutex::default(),
            ingesting: RwLock::default(),
        };
        store.finish_jobs()?;
        store.staging.clear()?;
        Ok(store)
    }

    /// Returns whether `dir` holds an engine.
    ///
    /// # Errors
    /// Fails if the directory cannot be searched.
    pub fn exists(dir: &Path) -> std::io::Result<bool> {
        dir.join("CURRENT").try_exists()
    }

    fn finish_jobs(&self) -> Result<()> {
        for (stage, job) in unfinished_jobs(&self.db)? {
            tracing::info!(stage, "finishing an install that a crash interrupted");
            self.run(stage, &job)?;
        }
        Ok(())
    }

    /// Runs a job whose record is durable. It first clears its target ranges, so it can be repeated
    /// after a crash at any point.
    fn run(&self, stage: u64, job: &Job) -> Result<()> {
        let mut clear = WriteBatch::default();
        self.clear(&mut clear, &job.clear)?;
        if !clear.is_empty() {
            self.write_batch(clear)?;
            self.flush()?;
        }
        let folder = self.staging.folder(stage);
        for column_family in ColumnFamily::ALL {
            let names: Vec<String> = job
                .files
                .iter()
                .filter(|file| file.0 == column_family)
                .map(|file| file.1.clone())
                .collect();
            if !names.is_empty() {
                let links = stage::link(&folder, names.into_iter())?;
                let _exclusive = self.ingesting.write();
                let ingested = self.db.ingest_external_file_cf_opts(
                    family(&self.db, column_family),
                    &options::ingest(),
                    links,
                );
                ingested
                    .map_err(|error| self.damage.on_write_error(store_error("ingest", error)))?;
            }
        }
        let mut last = self.translate(&job.batch)?;
        last.delete_cf(jobs(&self.db), stage.to_be_bytes());
        self.write_batch(last)?;
        self.flush()?;
        super::remove_dir(&folder)
    }

    /// Adds a range delete for each non-empty range. A new replica's ranges are usually empty and
    /// then need no tombstone.
    fn clear(&self, batch: &mut WriteBatch, ranges: &[KeyRange]) -> Result<()> {
        for range in ranges {
            let mut has_any = false;
            let scanned = self.scan(range, false, &mut |_, _| {
                has_any = true;
                false
            });
            match scanned {
                Err(Error::Corrupt { .. }) => has_any = true,
                scanned => scanned?,
            }
            if has_any {
                delete_range(&self.db, batch, range);
            }
        }
        Ok(())
    }

    /// Installs in-memory staged data with one write. Can be retried if it fails for lack of space.
    fn write_staged(&self, stage: &Stage, clear: &[KeyRange], batch: &Batch) -> Result<()> {
        let mut all = WriteBatch::default();
        self.clear(&mut all, clear)?;
        for (column_family, key, value) in stage.buffered() {
            all.put_cf(family(&self.db, column_family), key, value);
        }
        self.append(&mut all, batch)?;
        // Check for space before any of the data becomes visible.
        self.headroom.check(&self.db, all.size_in_bytes() as u64)?;
        self.write_batch(all)
    }

    fn translate(&self, batch: &Batch) -> Result<WriteBatch> {
        let mut out = WriteBatch::with_capacity_bytes(batch.bytes());
        self.append(&mut out, batch)?;
        Ok(out)
    }

    fn append(&self, out: &mut WriteBatch, batch: &Batch) -> Result<()> {
        for op in &batch.ops {
            match op {
                Op::Put { key, .. } if key.len() >= KEY_BYTES_MAX => {
                    return Err(Error::Failed(format!(
                        "a key has {} bytes, but must have fewer than {KEY_BYTES_MAX}",
                        key.len()
                    )));
                }
                Op::Put {
                    column_family,
                    key,
                    value,
                } => out.put_cf(family(&self.db, *column_family), key, value),
                Op::Delete { column_family, key } => {
                    out.delete_cf(family(&self.db, *column_family), key)
                }
                Op::DeleteRange(range) => delete_range(&self.db, out, range),
            }
        }
        Ok(())
    }

    fn write_error(&self, action: &str, error: rocksdb::Error) -> Error {
        self.damage
            .on_write_error(full_to_fatal(store_error(action, error)))
    }

    fn write_batch(&self, batch: WriteBatch) -> Result<()> {
        self.write_with(batch, &options::write())
    }

    fn write_with(&self, batch: WriteBatch, options: &WriteOptions) -> Result<()> {
        if batch.is_empty() {
            return Ok(());
        }
        self.headroom.admit(&self.db, batch.size_in_bytes())?;
        self.db
            .write_opt(batch, options)
            .map_err(|error| self.write_error("write", error))
    }
}

impl Reader for RocksStore {
    fn get(&self, column_family: ColumnFamily, key: &[u8]) -> Result<Option<Bytes>> {
        self.all.get(column_family, key)
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visitor: &mut Visitor<'_>) -> Result<()> {
        self.all.scan(range, reverse, visitor)
    }

    fn scan_page(
        &self,
        range: &KeyRange,
        reverse: bool,
        visitor: &mut Visitor<'_>,
    ) -> Result<Option<Bytes>> {
        self.all.scan_page(range, reverse, visitor)
    }
}

impl Store for RocksStore {
    fn cached(&self) -> &dyn Reader {
        &self.cached
    }

    fn write(&self, batch: &Batch) -> Result<()> {
        let _guard = self.reads.begin_write(batch);
        self.write_batch(self.translate(batch)?)?;
        self.reads.deletions.note(batch);
        Ok(())
    }

    fn write_at_once(&self, batch: &Batch) -> Result<bool> {
        let Some(_shared) = self.ingesting.try_read() else {
            return Ok(false);
        };
        let _guard = self.reads.begin_write(batch);
        match self.write_with(self.translate(batch)?, &options::write_at_once()) {
            // RocksDB returns `Incomplete` for any operation that would have to wait.
            Err(Error::NotCached) => Ok(false),
            written => {
                self.reads.deletions.note(batch);
                written.map(|()| true)
            }
        }
    }

    fn flush(&self) -> Result<()> {
        // Update the pacing first, because a flush waits for compactions that are far behind.
        self.pace.update(&self.db);
        if self.damage.detail().is_none() {
            self.backlog.delay_small_flush(&self.db);
        }
        self.headroom.check(&self.db, 0)?;
        let [a, b, c, d] = ColumnFamily::ALL.map(|column_family| family(&self.db, column_family));
        let all = [&a, &b, &c, &d, &jobs(&self.db)];
        self.db
            .flush_cfs_opt(&all, &options::flush())
            .map_err(|error| self.write_error("flush", error))?;
        manifest::record(&self.dir);
        Ok(())
    }

    fn snapshot(&self) -> Result<Box<dyn Snapshot>> {
        Ok(Box::new(OwnedSnapshot::take(&self.reads)))
    }

    fn record_damage(&self, detail: &str) {
        self.damage.record(&self.db, detail);
    }

    fn damage(&self) -> Option<String> {
        self.damage.detail()
    }

    fn sample_backlog(&self) -> EngineBacklog {
        self.pace.update(&self.db);
        let compacts = self.damage.detail().is_none();
        self.backlog.sample(&self.db, compacts)
    }

    fn sample_reads(&self) -> u64 {
        self.reads.progress.sample()
    }

    fn checkpoint(&self, dir: &Path) -> Result<()> {
        let _exclusive = self.installing.lock();
        self.flush()?;
        let created =
            Checkpoint::new(&*self.db).and_then(|checkpoint| checkpoint.create_checkpoint(dir));
        created.map_err(|error| store_error("checkpoint", error))
    }

    fn stage(&self, stage: u64, pairs: &[(ColumnFamily, Bytes, Bytes)]) -> Result<()> {
        self.staging.add(stage, pairs, &self.options)
    }

    fn install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<()> {
        let _exclusive = self.installing.lock();
        self.translate(batch)?; // Reject an invalid batch before the install commits.
        let _guard = self.reads.begin_bulk_write();
        if let Some(small) = self.staging.take_small(stage, SMALL_INSTALL_BYTES_MAX) {
            let installed = self.write_staged(&small, clear, batch);
            let installed = installed.and_then(|()| self.flush());
            if installed.is_err() {
                self.staging.put_back(stage, small);
            }
            return installed;
        }
        let staged = self.staging.finish(stage, &self.options)?;
        let job = Job {
            files: staged.files.clone(),
            clear: clear.to_vec(),
            batch: batch.clone(),
        };
        let mut record = WriteBatch::default();
        record.put_cf(jobs(&self.db), stage.to_be_bytes(), job.encode());
        self.write_batch(record)?;
        if let Err(error) = self.flush() {
            // The install is not committed, so a later flush must not make its record durable.
            let mut undo = WriteBatch::default();
            undo.delete_cf(jobs(&self.db), stage.to_be_bytes());
            self.write_batch(undo)?;
            self.staging.put_back(stage, staged);
            return Err(error);
        }
        // The install is committed and must now finish, after a restart if necessary.
        self.run(stage, &job).map_err(|error| {
            Error::Failed(format!(
                "an install failed partway; a restart will finish it: {error}"
            ))
        })
    }

    fn write_small_install(&self, stage: u64, clear: &[KeyRange], batch: &Batch) -> Result<bool> {
        let Some(small) = self.staging.take_small(stage, SMALL_INSTALL_BYTES_MAX) else {
            return Ok(false);
        };
        let _guard = self.reads.begin_bulk_write();
        let written = self.write_staged(&small, clear, batch);
        if written.is_err() {
            self.staging.put_back(stage, small);
        }
        written.map(|()| true)
    }

    fn unstage(&self, stage: u64) -> Result<()> {
        self.staging.discard(stage)
    }

    /// Counts only SST files. Unflushed data, at most [`RocksConfig::write_buffer_bytes`], is
    /// ignored.
    fn approximate_bytes(&self, range: &KeyRange) -> Result<u64> {
        Ok(approximate_bytes(&self.db, range))
    }

    fn split_sample(&self, range: &KeyRange, count: usize) -> Result<Vec<Bytes>> {
        sample::split_sample(self, range, count)
    }

    fn space(&self) -> Result<Space> {
        file_system_space(&self.dir)
    }
}

fn approximate_bytes(db: &Db, range: &KeyRange) -> u64 {
    let end = upper_bound(range);
    if *range.start >= *end {
        return 0;
    }
    let family = family(db, range.column_family);
    let sizes = db.get_approximate_sizes_cf(family, &[Range::new(&range.start, &end)]);
    sizes.first().copied().unwrap_or(0)
}

/// Returns a concrete upper bound for RocksDB. For an unbounded range, this is above every key:
/// keys start with an 8-byte ID, which is never all ones.
fn upper_bound(range: &KeyRange) -> Bytes {
    if range.end.is_empty() {
        Bytes::from_static(&[0xff; 1 << 10])
    } else {
        range.end.clone()
    }
}

fn delete_range(db: &Db, batch: &mut WriteBatch, range: &KeyRange) {
    let end = upper_bound(range);
    if *range.start < *end {
        batch.delete_range_cf(family(db, range.column_family), &range.start[..], &end[..]);
    }
}

/// Makes a disk-full error from RocksDB fatal. If the [`Headroom`] check did not prevent the error,
/// RocksDB stays in that state until it is reopened.
fn full_to_fatal(error: Error) -> Error {
    match error {
        Error::Full(text) => Error::Failed(format!(
            "the engine stopped because the disk is full; a restart will replay the log: {text}"
        )),
        other => other,
    }
}

/// Converts a RocksDB error, which is a string whose prefix gives its kind.
fn store_error(action: &str, error: rocksdb::Error) -> Error {
    if error.kind() == ErrorKind::Incomplete {
        return Error::NotCached;
    }
    let text = format!("{action}: {error}");
    match error.kind() {
        kind if kind == ErrorKind::Corruption || damage::is_bad_sector(&text) => Error::Corrupt {
            place: "engine".into(),
            detail: text,
        },
        _ if text.contains("No space left on device")
            || text.contains("Disk quota exceeded")
            || text.contains("NoSpace") =>
        {
            Error::Full(text)
        }
        _ => Error::Failed(text),
    }
}

#[cfg(test)]
mod tests;
