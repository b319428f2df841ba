//! Loads items into a new table, and runs the tasks that restore or verify a key range.

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use kv_core::api::{self, Entries, Entry, Operation, RequestClass};
use kv_core::meta::backup::{Job, JobKind, Phase, Task, Totals};
use kv_model::encoding::item;
use kv_model::encoding::record::Record;
use kv_model::schema::TableSchema;
use kv_model::value::{ITEM_SIZE_MAX, item_size};

use crate::format::TABLE_BYTES;
use crate::partitions::row_of;
use crate::reader::check_log;
use crate::{Error, Host, Reader, Reporter, Result, Snapshot, after, catalog, done_ppm};

/// The version of every loaded item. Any write is later, whatever the clocks of the source showed.
const LOADED_VERSION: u64 = 1;
/// The maximum number of items in one request. A leader handles them between its heartbeats.
const ENTRIES_MAX: usize = 1024;
/// The items of this many pages are sorted together, so that unsorted items make large requests.
const BUFFERED_PAGES: usize = 4;
const REQUESTS_MAX: usize = 6;
/// The memory of an entry apart from its row and record, in bytes.
const ENTRY_BYTES: usize = 96;
/// A request is retried this often before the task starts again from its last report.
const RETRIES: u64 = 20;
/// Each retry waits this much longer than the one before, in µs.
const BACK_OFF_US: u64 = 25_000;

/// Sends items to a table that is being loaded. The first item that arrives for a key stays.
pub struct Loader<'a> {
    host: &'a dyn Host,
    table: u64,
    buffered: Vec<Entry>,
    bytes: usize,
    bytes_max: usize,
    requests: FuturesUnordered<BoxFuture<'a, Result<()>>>,
}

impl<'a> Loader<'a> {
    pub fn new(host: &'a dyn Host, table: u64) -> Loader<'a> {
        Loader {
            host,
            table,
            buffered: Vec::new(),
            bytes: 0,
            bytes_max: BUFFERED_PAGES * host.settings().page_bytes,
            requests: FuturesUnordered::new(),
        }
    }

    /// Adds an encoded item. `key` is its row key without the table ID.
    ///
    /// # Errors
    /// Fails if an earlier item could not be stored.
    pub async fn add(&mut self, key: &[u8], item: &[u8]) -> Result<()> {
        let mut record = Vec::new();
        Record::new(LOADED_VERSION, item).encode_into(&mut record);
        self.bytes += ENTRY_BYTES + key.len() + record.len();
        self.buffered.push(Entry {
            row: row_of(self.table, key),
            record: record.into(),
            ..Default::default()
        });
        if self.bytes >= self.bytes_max {
            self.send().await
        } else {
            Ok(())
        }
    }

    async fn send(&mut self) -> Result<()> {
        let mut entries = std::mem::take(&mut self.buffered);
        self.bytes = 0;
        entries.sort_by(|a, b| a.row.cmp(&b.row));
        let mut rest = &entries[..];
        while !rest.is_empty() {
            let batch;
            (batch, rest) = rest.split_at(batch_len(self.host, rest));
            self.wait_for(REQUESTS_MAX - 1).await?;
            self.requests
                .push(store(self.host, self.table, batch.to_vec()).boxed());
            // A request is sent when it is first polled.
            while let Some(Some(result)) = self.requests.next().now_or_never() {
                result?;
            }
        }
        Ok(())
    }

    async fn wait_for(&mut self, requests_max: usize) -> Result<()> {
        while self.requests.len() > requests_max {
            self.requests.next().await.transpose()?;
        }
        Ok(())
    }

    /// Waits until all items are stored.
    ///
    /// # Errors
    /// Fails if an item could not be stored.
    pub async fn flush(&mut self) -> Result<()> {
        self.send().await?;
        self.wait_for(0).await
    }
}

/// Returns how many of the sorted entries fit into one request to one partition: at least one.
fn batch_len(host: &dyn Host, entries: &[Entry]) -> usize {
    let view = host.view();
    let end = view.route(&entries[0].row).map(|route| &route.group.end);
    let (mut bytes, bytes_max) = (0, host.settings().page_bytes);
    let fitting = entries.iter().take(ENTRIES_MAX).take_while(|entry| {
        bytes += entry.row.len() + entry.record.len();
        bytes <= bytes_max && end.is_none_or(|end| entry.row < *end)
    });
    fitting.count().max(1)
}

/// Stores sorted entries. A split may divide them between partitions at any time.
async fn store(host: &dyn Host, table: u64, mut entries: Vec<Entry>) -> Result<()> {
    let mut retries = 0;
    while !entries.is_empty() {
        let len = batch_len(host, &entries);
        let request = Entries {
            table,
            entries: entries[..len].to_vec(),
        };
        match host
            .request(RequestClass::Load, Operation::Entries(request))
            .await
        {
            Ok(_) => drop(entries.drain(..len)),
            Err(
                api::Error::Throttled(_) | api::Error::ThrottledBy(_) | api::Error::Unavailable(_),
            ) if retries < RETRIES => {
                retries += 1;
                host.sleep(retries * BACK_OFF_US).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Adds an item of the archive in `directory` to `totals`. Returns its size in bytes.
pub(crate) fn count(totals: &mut Totals, directory: &str, item: &Bytes) -> Result<usize> {
    let invalid = |error| Error::corrupt(directory, format!("an item is invalid: {error}"));
    let size = item::size(item).map_err(invalid)?;
    (totals.items, totals.bytes) = (totals.items + 1, totals.bytes + size as u64);
    Ok(size)
}

/// Rejects an item that no table could have stored under `key`. A bucket is not trusted.
pub(crate) fn check_item(
    schema: &TableSchema,
    directory: &str,
    key: &[u8],
    item: &Bytes,
) -> Result<()> {
    let item = item::decode(item)
        .ok()
        .filter(|item| item_size(item) <= ITEM_SIZE_MAX);
    match item.and_then(|item| schema.extract_key(&item).ok()) {
        Some(found) if found.row(0)[TABLE_BYTES..] == *key => Ok(()),
        _ => Err(Error::corrupt(
            directory,
            "an item is too large or does not match its key",
        )),
    }
}

/// Reads the log since the previous scan, which the new scan's own verification does not need.
async fn check_earlier_log(host: &dyn Host, job: &Job, task: &Task) -> Result<()> {
    let mut snapshot = Snapshot::of(host.bucket(&job.location)?, job, &job.tables[0], false);
    let scans = catalog::scans(&*snapshot.bucket, &snapshot.directory).await?;
    let Some(previous) = scans.iter().rfind(|scan| scan.scan < job.id) else {
        return Ok(());
    };
    snapshot.source.scan = previous.scan;
    check_log(&snapshot, task).await
}

/// Reads the range of a task, and loads it unless the job only verifies it.
pub(crate) async fn run(host: &dyn Host, job: &Job, task: &Task) -> Result<()> {
    let table = &job.tables[task.table as usize];
    if job.kind() == JobKind::Scan && task.progress.cursor.is_empty() {
        check_earlier_log(host, job, task).await?;
    }
    let schema = table.definition.schema();
    let mut reader = Reader::of_task(host, job, task, &task.progress.cursor, false).await?;
    let mut loader = (job.phase() == Phase::Loading).then(|| Loader::new(host, table.target));
    let mut reporter = Reporter::new(host, task);
    let (mut bytes, page_bytes) = (0, host.settings().page_bytes);
    while let Some(version) = reader.next().await? {
        let Some(item) = &version.item else { continue };
        bytes += count(&mut reporter.progress.totals, &table.directory, item)?;
        if let Some(loader) = &mut loader {
            check_item(&schema, &table.directory, &version.key, item)?;
            loader.add(&version.key, item).await?;
        }
        if bytes < page_bytes {
            continue;
        }
        bytes = 0;
        if reporter.is_due() {
            if let Some(loader) = &mut loader {
                loader.flush().await?;
            }
            reporter.progress.cursor = after(&version.key);
            reporter.progress.done_ppm = done_ppm(task, &version.key);
            reporter.report().await?;
        }
        reporter.pace().await;
    }
    if let Some(loader) = &mut loader {
        loader.flush().await?;
    }
    reporter.progress.is_done = true;
    reporter.report().await
}
