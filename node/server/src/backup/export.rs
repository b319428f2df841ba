//! The tasks of an export. Each writes the items of one key range into data files.
//!
//! Invariant: the name and the items of a file depend only on the job. A task that is repeated, or
//! that runs on two nodes at once, therefore leaves no second copy of any item.

use std::collections::HashMap;

use bytes::Bytes;
use futures::TryStreamExt as _;
use kv_api::backups::ExportRequest;
use kv_api::time::HlcTimestamp;
use kv_backup::{Host as _, Reader, Reporter, Result, Version};
use kv_bucket::{Bucket, Demands, Encryption};
use kv_core::meta::backup::{Job, Task};
use kv_export_format::export::{self, Change, DataFile, Export, FileEntry, Period};

use super::Service;
use super::file_list::{FileList, FileRecord};
use super::transfer::{account_of, bucket_error, failed, request_of};

/// A data file ends once its lines have this size. It is compressed in memory.
const FILE_TEXT_BYTES: usize = 16 << 20;
/// The task yields to clients after it has read this many bytes.
const PAGE_BYTES: usize = 256 << 10;

fn wall_ms(timestamp: u64) -> u64 {
    HlcTimestamp(timestamp).wall_ms()
}

fn layout<'a>(job: &'a Job, request: &'a ExportRequest) -> Export<'a> {
    Export {
        id: &job.uid,
        table_arn: &request.table_arn,
        table_id: job
            .tables
            .first()
            .map_or("", |table| &table.definition.uuid),
        bucket: &request.place.bucket,
        prefix: &request.place.prefix,
        encryption: request.encryption.as_deref(),
        kms_key: request.kms_key.as_deref(),
        started_ms: job.created_ms,
        time_ms: wall_ms(job.time),
        period: request.from_ms.map(|from_ms| Period {
            from_ms,
            to_ms: wall_ms(job.time),
            has_old_images: request.has_old_images,
        }),
    }
}

/// Opens the bucket of an export.
pub(super) fn open(service: &Service, account: &str, request: &ExportRequest) -> Result<Bucket> {
    let root = export::root_key(&request.place.prefix);
    let encryption = request.encryption.as_deref().map(|name| match name {
        "KMS" => Encryption::Kms(request.kms_key.clone()),
        _ => Encryption::Aes256,
    });
    let demands = Demands {
        owner: request.place.owner.clone(),
        encryption,
    };
    let (locations, bucket) = (&service.locations, &request.place.bucket);
    Ok(locations.transfer(account, bucket, &root, demands)?.bucket)
}

fn file_key(export: &Export<'_>, job: &Job, task: &Task, number: u32) -> String {
    export.data_key(&format!("{:03}-{number:03}", task.id - job.first_task))
}

fn file_list<'a>(bucket: &'a Bucket, export: &Export<'_>, job: &Job, task: &Task) -> FileList<'a> {
    let prefix = export.key(&format!("_files-{}", task.id - job.first_task));
    FileList { bucket, prefix }
}

/// Reads the versions of each key at the export's time, and at the start of its period.
struct Versions {
    later: Reader,
    next_later: Option<Version>,
    earlier: Option<Reader>,
    next_earlier: Option<Version>,
}

impl Versions {
    async fn open(service: &Service, job: &Job, task: &Task) -> Result<Versions> {
        let cursor = &task.progress.cursor;
        let start = if cursor.is_empty() {
            &task.start
        } else {
            cursor
        };
        let mut later = Reader::of_task(service, job, task, start, false).await?;
        let (mut earlier, mut next_earlier) = (None, None);
        if job.earlier_time > 0 {
            let reader = Reader::of_task(service, job, task, start, true).await?;
            next_earlier = earlier.insert(reader).next().await?;
        }
        Ok(Versions {
            next_later: later.next().await?,
            later,
            earlier,
            next_earlier,
        })
    }

    /// Returns the next key with its earlier and its later version.
    async fn next(&mut self) -> Result<Option<(Bytes, Option<Version>, Option<Version>)>> {
        let heads = self.next_earlier.iter().chain(&self.next_later);
        let Some(key) = heads.map(|version| &version.key).min().cloned() else {
            return Ok(None);
        };
        let old = self.next_earlier.take_if(|version| version.key == key);
        if let Some(earlier) = self.earlier.as_mut().filter(|_| old.is_some()) {
            self.next_earlier = earlier.next().await?;
        }
        let new = self.next_later.take_if(|version| version.key == key);
        if new.is_some() {
            self.next_later = self.later.next().await?;
        }
        Ok(Some((key, old, new)))
    }
}

fn item_of(version: &Option<Version>) -> Option<&[u8]> {
    version.as_ref()?.item.as_deref()
}

pub(super) async fn run(service: &Service, job: &Job, task: Task) -> Result<()> {
    let request: ExportRequest = request_of(job)?;
    let (export, bucket) = (
        layout(job, &request),
        open(service, account_of(job), &request)?,
    );
    let schema = job.tables[task.table as usize].definition.schema();
    if task.id == job.first_task {
        let started = export.started_key();
        bucket
            .put(&started, Bytes::new())
            .await
            .map_err(bucket_error)?;
    }
    let mut versions = Versions::open(service, job, &task).await?;
    let mut reporter = Reporter::new(service, &task);
    let (mut file, mut page_bytes) = (DataFile::default(), 0);
    while let Some((key, old, new)) = versions.next().await? {
        let change = Change {
            // A newer scan does not know when an item was deleted.
            written_ms: wall_ms(new.as_ref().map_or(job.time, |new| new.timestamp)),
            old: item_of(&old),
            new: item_of(&new),
        };
        let is_written = new
            .as_ref()
            .is_none_or(|new| new.timestamp > job.earlier_time);
        let pushed = match (export.period, change.new) {
            (None, Some(item)) => file.push_item(item),
            (Some(period), _) if is_written => {
                file.push_change(&schema, change, period.has_old_images)
            }
            _ => Ok(()),
        };
        pushed.map_err(|error| failed("InternalError", error))?;
        page_bytes += key.len() + change.new.or(change.old).map_or(0, <[u8]>::len);
        let is_full = file.text_bytes >= FILE_TEXT_BYTES;
        if is_full {
            let file = std::mem::take(&mut file);
            upload(&bucket, (&export, job, &task), file, &mut reporter).await?;
            reporter.progress.cursor = kv_backup::after(&key);
        }
        if is_full || page_bytes >= PAGE_BYTES {
            page_bytes = 0;
            reporter.progress.done_ppm = kv_backup::done_ppm(&task, &key);
            if reporter.is_due() {
                reporter.report().await?;
            }
            reporter.pace().await;
        }
    }
    // An export without items still has one file, so that programs find something to read.
    if file.items > 0 || task.id == job.first_task && reporter.progress.output.is_empty() {
        upload(&bucket, (&export, job, &task), file, &mut reporter).await?;
    }
    reporter.progress.is_done = true;
    reporter.report().await
}

/// Uploads the task's next file, and adds it to the progress.
async fn upload(
    bucket: &Bucket,
    (export, job, task): (&Export<'_>, &Job, &Task),
    file: DataFile,
    reporter: &mut Reporter<'_>,
) -> Result<()> {
    let progress = &mut reporter.progress;
    let key = file_key(export, job, task, FileList::count(&progress.output)?);
    let (items, bytes) = (file.items, file.item_bytes);
    let content = file.finish().map_err(|e| failed("InternalError", e))?;
    let record = FileRecord {
        md5: export::md5(&content),
        items: items as u32,
    };
    bucket
        .put(&key, content.into())
        .await
        .map_err(bucket_error)?;
    progress.output = file_list(bucket, export, job, task)
        .push(&progress.output, record)
        .await?;
    progress.totals.items += items;
    progress.totals.bytes += bytes;
    Ok(())
}

/// Checks that all data files are in the bucket, and writes the manifests.
pub(super) async fn finish(service: &Service, job: &Job, tasks: &[Task]) -> Result<()> {
    let request: ExportRequest = request_of(job)?;
    let (export, bucket) = (
        layout(job, &request),
        open(service, account_of(job), &request)?,
    );
    let folder = export.data_folder();
    let mut listing = bucket.list(&folder);
    let mut etags = HashMap::new();
    while let Some(object) = listing.try_next().await.map_err(bucket_error)? {
        if object.name.contains(&job.uid) {
            etags.insert(object.name, object.etag);
        }
    }
    let mut files = Vec::new();
    for task in tasks {
        let list = file_list(&bucket, &export, job, task);
        for (number, FileRecord { md5, items }) in
            (0..).zip(list.read(&task.progress.output).await?)
        {
            let key = file_key(&export, job, task, number);
            let object = bucket.url_of(&key);
            let etag = etags
                .remove(&key)
                .ok_or(kv_bucket::Error::Missing { object });
            files.push(FileEntry::new(
                key,
                md5,
                items.into(),
                etag.map_err(bucket_error)?,
            ));
        }
    }
    let bytes = tasks.iter().map(|task| task.progress.totals.bytes).sum();
    for (key, content) in export.manifests(&files, bytes, service.now().wall_ms) {
        bucket
            .put(&key, content.into())
            .await
            .map_err(bucket_error)?;
    }
    Ok(())
}
