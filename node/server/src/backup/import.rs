//! The tasks of an import. Each loads the objects in one range of names.
//!
//! ```text
//!   download ─ chunks ─► decompress, parse and validate (on a thread) ─ batches ─► load
//! ```
//! Both queues are short, so the memory of a task does not depend on the size of an object. A
//! compressed object cannot be entered in the middle. A task that resumes reads its current object
//! again, and skips the records that it has reported.

use std::cell::Cell;
use std::io::{self, Read};

use bytes::{Buf as _, Bytes};
use futures::{StreamExt as _, TryStreamExt as _};
use kv_api::backups::{ImportCompression, ImportRequest, S3Place};
use kv_api::tables::Table;
use kv_backup::{Error, Host as _, Loader, Reporter, Result};
use kv_bucket::{Bucket, Demands, Object};
use kv_core::meta::backup::{Job, TASKS_PER_TABLE_MAX, Task, Totals};
use kv_export_format::import::{Compression, Format, Reader, Record, decompress};
use kv_model::encoding::item;
use kv_model::index::first_violation;
use kv_model::value::check_item;
use sha2::{Digest as _, Sha256};

use super::Service;
use super::locations::Place;
use super::transfer::{account_of, bucket_error, failed, request_of, undecodable};
use crate::router::table_of;

/// The maximum number of objects, as in DynamoDB.
const OBJECTS_MAX: usize = 50_000;
/// The maximum total length of their names, in bytes.
const NAMES_BYTES_MAX: usize = 8 << 20;
const TASKS_PER_NODE: usize = 4;
/// The size of one download request, in bytes.
const CHUNK_BYTES: u64 = 2 << 20;
const PARALLEL_CHUNKS: usize = 2;
/// A batch ends at either limit.
const BATCH_BYTES: u64 = 256 << 10;
const BATCH_RECORDS: u64 = 2048;
/// See [`Paced`].
const PACED_BYTES: usize = 1 << 20;
/// The length of the digest with which the start of a task begins, in bytes.
const DIGEST_BYTES: usize = 32;
/// The maximum length of the message about an invalid record, in bytes.
const MESSAGE_BYTES_MAX: usize = 400;

/// Opens the bucket of an import.
pub(super) fn open(service: &Service, account: &str, request: &ImportRequest) -> Result<Place> {
    let S3Place {
        bucket,
        prefix,
        owner,
    } = &request.place;
    let demands = Demands {
        owner: owner.clone(),
        encryption: None,
    };
    service.locations.transfer(account, bucket, prefix, demands)
}

/// Lists the objects to import whose names satisfy `is_wanted`, in order. Empty objects, which
/// often stand for folders, are left out.
async fn list(
    service: &Service,
    job: &Job,
    request: &ImportRequest,
    is_wanted: impl Fn(&[u8]) -> bool,
) -> Result<(Bucket, Vec<Object>)> {
    let prefix = &request.place.prefix;
    let place = open(service, account_of(job), request)?;
    // The prefix may end within a name, so it can also match names outside the allowed folder.
    let parent = prefix.rsplit_once('/').map_or("", |(parent, _)| parent);
    let folder = std::cmp::max_by_key(parent, &place.folder, |folder| folder.len());
    let excluded = place.excluded.as_ref().map(|backups| format!("{backups}/"));
    let (mut objects, mut name_bytes) = (Vec::new(), 0);
    let mut listing = place.bucket.list(folder);
    while let Some(object) = listing.try_next().await.map_err(bucket_error)? {
        let name = &object.name;
        let is_backup = excluded
            .as_ref()
            .is_some_and(|backups| name.starts_with(backups));
        if object.bytes > 0 && name.starts_with(prefix) && !is_backup && is_wanted(name.as_bytes())
        {
            name_bytes += name.len();
            objects.push(object);
        }
        if objects.len() > OBJECTS_MAX || name_bytes > NAMES_BYTES_MAX {
            let message = format!(
                "{} has too many objects: the limits are {OBJECTS_MAX} objects and 8 MiB of names",
                place.bucket.url_of(prefix)
            );
            return Err(failed("S3ObjectLimitExceeded", message));
        }
    }
    objects.sort();
    Ok((place.bucket.clone(), objects))
}

/// Divides the objects into ranges of about equal size. The start of a task is the digest of its
/// objects, followed by the name of the first.
pub(super) async fn plan(service: &Service, job: &Job) -> Result<Vec<Task>> {
    let request = import_of(job)?;
    let (bucket, objects) = list(service, job, &request, |_| true).await?;
    if objects.is_empty() {
        let url = bucket.url_of(&request.place.prefix);
        return Err(failed(
            "S3NoSuchKey",
            format!("no object's name begins with {url}"),
        ));
    }
    let count = (service.view().state.nodes.len() * TASKS_PER_NODE).clamp(1, TASKS_PER_TABLE_MAX);
    let total: u64 = objects.iter().map(|object| object.bytes).sum();
    let share = total.div_ceil(count as u64).max(CHUNK_BYTES);
    let (mut firsts, mut before) = (Vec::new(), 0);
    for (at, object) in objects.iter().enumerate() {
        if before / share >= firsts.len() as u64 {
            firsts.push(at);
        }
        before += object.bytes;
    }
    let ends = firsts.iter().copied().skip(1).chain([objects.len()]);
    let tasks = firsts.iter().zip(ends).map(|(&first, end)| Task {
        start: [
            &digest(&objects[first..end])[..],
            objects[first].name.as_bytes(),
        ]
        .concat()
        .into(),
        end: objects
            .get(end)
            .map(|next| next.name.clone())
            .unwrap_or_default()
            .into(),
        ..Task::default()
    });
    Ok(tasks.collect())
}

/// Decodes the request of an import. Its getter would read an unknown compression as none.
fn import_of(job: &Job) -> Result<ImportRequest> {
    let request: ImportRequest = request_of(job)?;
    ImportCompression::try_from(request.compression).map_err(|error| undecodable(job, error))?;
    Ok(request)
}

/// Identifies the objects of a task. The task lists them again whenever it starts, and must notice
/// if one was deleted, added or replaced.
fn digest(objects: &[Object]) -> [u8; DIGEST_BYTES] {
    let mut hasher = Sha256::new();
    for Object { name, bytes, etag } in objects {
        hasher.update(format!(
            "{name}\n{bytes}\n{}\n",
            etag.as_deref().unwrap_or_default()
        ));
    }
    hasher.finalize().into()
}

/// Fails an import of which no record was valid, so that it leaves no empty table.
pub(super) fn finish(tasks: &[Task]) -> Result<()> {
    let totals: Totals = tasks.iter().map(|task| task.progress.totals).sum();
    let first_error = tasks
        .iter()
        .map(|task| &task.progress.output)
        .find(|o| !o.is_empty());
    match first_error.filter(|_| totals.items == 0) {
        None => Ok(()),
        Some(first) => {
            let message = format!("no record is valid: {}", String::from_utf8_lossy(first));
            Err(failed("ItemValidationError", message))
        }
    }
}

/// A task's cursor is the number of loaded records of an object, followed by the object's name.
fn parse_cursor(task: &Task) -> (u64, &[u8]) {
    match task.progress.cursor.split_first_chunk() {
        Some((records, name)) => (u64::from_be_bytes(*records), name),
        None => (0, &[]),
    }
}

pub(super) async fn run(service: &Service, job: &Job, task: Task) -> Result<()> {
    let request = import_of(job)?;
    let target = job.tables[task.table as usize].target;
    let table = service.view().state.tables.get(&target).map(table_of);
    let table = table.ok_or(Error::Changed("the new table was deleted"))?;
    let (planned, first) = task.start.split_at(DIGEST_BYTES.min(task.start.len()));
    let in_range = |name: &[u8]| name >= first && (task.end.is_empty() || name < &task.end[..]);
    let (bucket, objects) = list(service, job, &request, in_range).await?;
    if digest(&objects) != planned {
        let first = bucket.url_of(&String::from_utf8_lossy(first));
        let message =
            format!("objects from {first} on were deleted, added or replaced during the import");
        return Err(failed("S3NoSuchKey", message));
    }
    let mut import = Import {
        job,
        loader: Loader::new(service, target),
        reporter: Reporter::new(service, &task),
        bytes_before: 0,
        bytes_total: objects.iter().map(|object| object.bytes).sum(),
    };
    let (loaded, current) = parse_cursor(&task);
    for object in objects {
        if object.name.as_bytes() >= current {
            let skipped = if object.name.as_bytes() == current {
                loaded
            } else {
                0
            };
            let parser = Parser::new(&request, table.clone(), skipped);
            import.load_object(&bucket, &object, parser).await?;
        }
        import.bytes_before += object.bytes;
    }
    import.loader.flush().await?;
    import.reporter.progress.is_done = true;
    import.reporter.report().await
}

/// A running task.
struct Import<'a> {
    job: &'a Job,
    loader: Loader<'a>,
    reporter: Reporter<'a>,
    /// The size of the task's objects before the current one, and of all of them.
    bytes_before: u64,
    bytes_total: u64,
}

impl Import<'_> {
    async fn load_object(
        &mut self,
        bucket: &Bucket,
        object: &Object,
        parser: Parser,
    ) -> Result<()> {
        let url = bucket.url_of(&object.name);
        let (chunk_sender, chunks) = flume::bounded(1);
        let (batch_sender, batches) = flume::bounded(2);
        let parsing = tokio::task::spawn_blocking(move || parser.run(chunks, &batch_sender));
        let load = async {
            let mut has_logged = false;
            while let Ok(batch) = batches.recv_async().await {
                if let Some(error) = batch.first_error.as_ref().filter(|_| !has_logged) {
                    let import = &self.job.uid;
                    tracing::warn!(
                        import,
                        object = url,
                        error,
                        "an import skipped an invalid record"
                    );
                    has_logged = true;
                }
                self.load_batch(object, batch).await?;
            }
            let parsed = parsing
                .await
                .map_err(|_| Error::Changed("the node is stopping"))?;
            parsed.map_err(|error| {
                failed("ItemValidationError", format!("cannot read {url}: {error}"))
            })
        };
        // The parser takes a failed download for the end of the object, so that error must win.
        tokio::try_join!(biased; download(bucket, object, chunk_sender), load)?;
        Ok(())
    }

    async fn load_batch(&mut self, object: &Object, batch: Batch) -> Result<()> {
        if batch.records == 0 {
            self.reporter.pace().await;
            return Ok(());
        }
        for (key, item) in &batch.items {
            self.loader.add(key, item).await?;
        }
        let progress = &mut self.reporter.progress;
        progress.totals = [progress.totals, batch.totals].into_iter().sum();
        progress.cursor = [&batch.records.to_be_bytes()[..], object.name.as_bytes()]
            .concat()
            .into();
        let done = (self.bytes_before + batch.object_bytes) as f64 / self.bytes_total as f64;
        progress.done_ppm = (done * 1e6) as u32;
        if let Some(error) = batch.first_error.filter(|_| progress.output.is_empty()) {
            progress.output = format!("{}, {error}", object.name).into();
        }
        if self.reporter.is_due() {
            self.loader.flush().await?;
            self.reporter.report().await?;
        }
        self.reporter.pace().await;
        Ok(())
    }
}

/// Sends an object to `chunks`, or as much of it as the receiver wants.
async fn download(bucket: &Bucket, object: &Object, chunks: flume::Sender<Bytes>) -> Result<()> {
    let starts = futures::stream::iter((0..object.bytes).step_by(CHUNK_BYTES as usize));
    let get = |start: u64| bucket.get_range(object, start..object.bytes.min(start + CHUNK_BYTES));
    let mut downloads = starts.map(get).buffered(PARALLEL_CHUNKS);
    while let Some(chunk) = downloads.try_next().await.map_err(bucket_error)? {
        if chunks.send_async(chunk).await.is_err() {
            break;
        }
    }
    Ok(())
}

/// Reads the chunks of a download, and counts the bytes.
struct Chunks<'a> {
    receiver: flume::Receiver<Bytes>,
    current: Bytes,
    consumed: &'a Cell<u64>,
}

impl Read for Chunks<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.current.is_empty() {
            self.current = self.receiver.recv().unwrap_or_default();
        }
        let count = buffer.len().min(self.current.len());
        self.current.copy_to_slice(&mut buffer[..count]);
        self.consumed.set(self.consumed.get() + count as u64);
        Ok(count)
    }
}

/// Sends an empty batch at intervals of the decompressed content. Content without records is then
/// paced like any other, and is not read on after the task has stopped.
struct Paced<'a, R> {
    content: R,
    batches: &'a flume::Sender<Batch>,
    /// The bytes since the last empty batch.
    bytes: usize,
}

impl<R: Read> Read for Paced<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.bytes >= PACED_BYTES {
            self.bytes = 0;
            let sent = self.batches.send(Batch::default());
            sent.map_err(|_| io::Error::other("the task has stopped"))?;
        }
        let count = self.content.read(buffer)?;
        self.bytes += count;
        Ok(count)
    }
}

/// Consecutive records of an object.
#[derive(Default)]
struct Batch {
    /// The valid items, each with its row key without the table id.
    items: Vec<(Vec<u8>, Bytes)>,
    totals: Totals,
    first_error: Option<String>,
    /// The numbers of records and of bytes from the start of the object to the end of the batch.
    records: u64,
    object_bytes: u64,
}

/// Turns one object into batches.
struct Parser {
    table: Table,
    compression: Compression,
    format: Format,
    /// The number of records that an earlier attempt has loaded.
    skipped: u64,
}

impl Parser {
    fn new(request: &ImportRequest, table: Table, skipped: u64) -> Parser {
        let format = request.csv.as_ref().map(|csv| Format::Csv {
            delimiter: csv.delimiter.bytes().next().unwrap_or(b','),
            header: csv.header.clone(),
            keys: table.attribute_definitions().into_iter().cloned().collect(),
        });
        Parser {
            compression: match request.compression() {
                ImportCompression::None => Compression::None,
                ImportCompression::Gzip => Compression::Gzip,
                ImportCompression::Zstd => Compression::Zstd,
            },
            format: format.unwrap_or(Format::DynamoDbJson),
            table,
            skipped,
        }
    }

    /// Blocks until the object ends, or until the task has stopped.
    fn run(
        self,
        receiver: flume::Receiver<Bytes>,
        batches: &flume::Sender<Batch>,
    ) -> io::Result<()> {
        let consumed = Cell::new(0);
        let input = Chunks {
            receiver,
            current: Bytes::new(),
            consumed: &consumed,
        };
        let content = Paced {
            content: decompress(input, self.compression)?,
            batches,
            bytes: 0,
        };
        let mut reader = Reader::new(content, self.format.clone())?;
        let (mut batch, mut records) = (Batch::default(), 0);
        while let Some(record) = reader.next_record()? {
            records += 1;
            if records <= self.skipped {
                continue;
            }
            (batch.records, batch.object_bytes) = (records, consumed.get());
            self.add(record, reader.line(), &mut batch);
            let Totals {
                items,
                bytes,
                errors,
            } = batch.totals;
            let is_full = bytes >= BATCH_BYTES || items + errors >= BATCH_RECORDS;
            if is_full && batches.send(std::mem::take(&mut batch)).is_err() {
                break;
            }
        }
        if batch.records > 0 {
            // This fails only if the task has stopped.
            let _ = batches.send(batch);
        }
        Ok(())
    }

    /// Adds a record to the batch. As in DynamoDB, one that `PutItem` would reject is skipped.
    fn add(&self, record: Record, line: u64, batch: &mut Batch) {
        let check = || -> std::result::Result<_, Box<dyn std::error::Error>> {
            let item = record?;
            let (size, key) = (check_item(&item)?, self.table.schema.extract_key(&item)?);
            let encoded = item::encode(&item);
            let indexes = self.table.indexes.iter().map(|index| &index.schema);
            match first_violation(&self.table.schema, indexes, &encoded) {
                Some(violation) => Err(violation.into()),
                None => Ok((key.row(0).split_off(size_of::<u64>()), encoded, size)),
            }
        };
        match check() {
            Ok((key, item, size)) => {
                batch.items.push((key, item));
                batch.totals.items += 1;
                batch.totals.bytes += size as u64;
            }
            Err(error) => {
                batch.totals.errors += 1;
                batch.first_error.get_or_insert_with(|| {
                    let message = format!("line {line}: {error}");
                    kv_dynamo::shortened(&message, MESSAGE_BYTES_MAX).into_owned()
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endless_blank_lines_end_with_the_task() {
        let (sender, batches) = flume::bounded(1);
        let reading = std::thread::spawn(move || {
            let content = Paced {
                content: io::repeat(b'\n'),
                batches: &sender,
                bytes: 0,
            };
            Reader::new(content, Format::DynamoDbJson)?.next_record()
        });
        assert_eq!(batches.recv().unwrap().records, 0);
        drop(batches);
        assert!(reading.join().unwrap().is_err());
    }

    #[test]
    fn digest_reveals_a_deleted_or_replaced_object() {
        let object = |name: &str, etag: &str| Object {
            name: name.into(),
            bytes: 1,
            etag: Some(etag.into()),
        };
        let planned = digest(&[object("a", "1"), object("b", "1")]);
        assert_ne!(planned, digest(&[object("a", "1")]));
        assert_ne!(planned, digest(&[object("a", "1"), object("b", "2")]));
    }

    #[test]
    fn an_undecodable_compression_fails_the_job() {
        let request = ImportRequest {
            compression: 99,
            ..Default::default()
        };
        let job = Job {
            parameters: prost::Message::encode_to_vec(&request).into(),
            ..Job::default()
        };
        assert!(import_of(&job).unwrap_err().is_permanent());
    }
}
