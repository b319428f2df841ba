//! The data files that a task of an export has written, for the export's manifest.
//!
//! The list is the output in the task's progress: the number of files, followed by a record for
//! each. That output must stay small, so every full page of records moves to an object beside the
//! manifests.

use bytes::{Buf as _, BufMut as _, Bytes};
use kv_backup::Result;
use kv_bucket::Bucket;

use super::transfer::{bucket_error, failed};

const PAGE_RECORDS: u32 = 256;
const RECORD_BYTES: usize = 16 + 4;
const PAGE_BYTES: usize = PAGE_RECORDS as usize * RECORD_BYTES;

/// What the manifest says about a data file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileRecord {
    pub md5: [u8; 16],
    pub items: u32,
}

/// The list of one task.
pub struct FileList<'a> {
    pub bucket: &'a Bucket,
    /// The common prefix of the keys of its full pages.
    pub prefix: String,
}

/// Returns the number of files, and the records that are not in a full page.
fn parse(mut output: &[u8]) -> Result<(u32, &[u8])> {
    // The output is empty before the first file.
    let count = output.try_get_u32().unwrap_or(0);
    if output.len() != (count % PAGE_RECORDS) as usize * RECORD_BYTES {
        let message = "the export's list of files cannot be decoded: start a new export";
        return Err(failed("InternalError", message));
    }
    Ok((count, output))
}

impl FileList<'_> {
    /// Returns the number of files in a task's output.
    pub fn count(output: &[u8]) -> Result<u32> {
        Ok(parse(output)?.0)
    }

    fn page_key(&self, page: u32) -> String {
        format!("{}-{page}", self.prefix)
    }

    /// Returns the output with one more file.
    pub async fn push(&self, output: &[u8], file: FileRecord) -> Result<Bytes> {
        let (count, records) = parse(output)?;
        let mut records = records.to_vec();
        records.put_slice(&file.md5);
        records.put_u32(file.items);
        if records.len() == PAGE_BYTES {
            let (key, page) = (
                self.page_key(count / PAGE_RECORDS),
                std::mem::take(&mut records),
            );
            self.bucket
                .put(&key, page.into())
                .await
                .map_err(bucket_error)?;
        }
        Ok([&(count + 1).to_be_bytes()[..], &records].concat().into())
    }

    /// Returns all files of an output, in order.
    pub async fn read(&self, output: &[u8]) -> Result<Vec<FileRecord>> {
        let (count, last) = parse(output)?;
        let mut records = Vec::new();
        for key in (0..count / PAGE_RECORDS).map(|page| self.page_key(page)) {
            match self.bucket.get(&key, PAGE_BYTES).await {
                Ok(page) if page.len() == PAGE_BYTES => records.put_slice(&page),
                Ok(_) | Err(kv_bucket::Error::TooLarge { .. }) => {
                    let url = self.bucket.url_of(&key);
                    return Err(failed(
                        "CorruptObject",
                        format!("{url} was changed during the export"),
                    ));
                }
                Err(error) => return Err(bucket_error(error)),
            }
        }
        records.put_slice(last);
        let files = records
            .chunks_exact(RECORD_BYTES)
            .map(|mut record| FileRecord {
                md5: record.get_u128().to_be_bytes(),
                items: record.get_u32(),
            });
        Ok(files.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_long_list_keeps_a_short_output() {
        let dir = tempfile::tempdir().unwrap();
        let list = FileList {
            bucket: &Bucket::local(dir.path().to_owned(), false),
            prefix: "files".into(),
        };
        let (mut output, mut files) = (Bytes::new(), Vec::new());
        for items in 0..2 * PAGE_RECORDS + 3 {
            assert_eq!(FileList::count(&output), Ok(items));
            let md5 = [items as u8; 16];
            files.push(FileRecord { md5, items });
            output = list.push(&output, FileRecord { md5, items }).await.unwrap();
            assert!(output.len() < PAGE_BYTES);
        }
        assert_eq!(list.read(&output).await.unwrap(), files);
    }

    #[test]
    fn an_undecodable_output_fails_the_export() {
        for output in [&[0][..], &[0, 0, 0, 1], &[0, 0, 0, 0, 9]] {
            assert!(parse(output).is_err(), "{output:?}");
        }
    }
}
