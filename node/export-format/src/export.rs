//! The layout of an export.
//!
//! ```text
//! PREFIX/AWSDynamoDB/ID/_started
//!                      /data/NAME.json.gz       a full export: one {"Item": ...} per line
//!                      /manifest-files.json     one line per data file
//!                      /manifest-summary.json   written last
//!                      /manifest-*.md5
//! PREFIX/AWSDynamoDB/data/NAME.json.gz          an incremental export: one change per line
//! ```

use std::io::{self, Write as _};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use kv_model::encoding::{self, item};
use kv_model::json;
use kv_model::schema::TableSchema;
use md5::{Digest as _, Md5};
use serde::Serialize;
use serde_json::json;

const SUMMARY: &str = "manifest-summary.json";
const FILES: &str = "manifest-files.json";

/// A failure to write a data file.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("an item is malformed: {0}")]
    Item(#[from] encoding::Error),
    #[error("cannot compress a data file: {0}")]
    Compress(#[from] io::Error),
}

/// The period and the images of an incremental export. Times are in ms since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    pub from_ms: u64,
    pub to_ms: u64,
    pub has_old_images: bool,
}

/// The description of an export. Times are in ms since the Unix epoch.
#[derive(Clone, Debug)]
pub struct Export<'a> {
    /// The last part of the export's ARN.
    pub id: &'a str,
    pub table_arn: &'a str,
    pub table_id: &'a str,
    pub bucket: &'a str,
    /// The prefix as the client gave it. It may be empty.
    pub prefix: &'a str,
    pub started_ms: u64,
    /// The time as of which a full export holds the table.
    pub time_ms: u64,
    /// Set for an incremental export.
    pub period: Option<Period>,
    /// `AES256` or `KMS`, if the request has demanded it, and the KMS key.
    pub encryption: Option<&'a str>,
    pub kms_key: Option<&'a str>,
}

/// The line of a data file in `manifest-files.json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct FileEntry {
    pub item_count: u64,
    pub md5_checksum: String,
    pub etag: String,
    pub data_file_s3_key: String,
}

impl FileEntry {
    /// Describes an uploaded file. `etag` is the entity tag that the bucket reports for it.
    pub fn new(key: String, md5: [u8; 16], item_count: u64, etag: Option<String>) -> FileEntry {
        FileEntry {
            item_count,
            md5_checksum: STANDARD.encode(md5),
            etag: etag.unwrap_or_default().trim_matches('"').to_owned(),
            data_file_s3_key: key,
        }
    }
}

/// Returns the digest by which the manifests identify a file's content.
pub fn md5(content: &[u8]) -> [u8; 16] {
    Md5::digest(content).into()
}

fn checksum(content: &[u8]) -> String {
    STANDARD.encode(md5(content))
}

/// Formats a time as `2026-01-31T23:59:59.000Z`.
fn date(ms: u64) -> String {
    let time = jiff::Timestamp::from_millisecond(ms as i64).unwrap_or(jiff::Timestamp::MAX);
    format!("{time:.3}")
}

/// Returns the key of the folder that holds all exports under `prefix`.
pub fn root_key(prefix: &str) -> String {
    match prefix.trim_end_matches('/') {
        "" => "AWSDynamoDB".to_owned(),
        prefix => format!("{prefix}/AWSDynamoDB"),
    }
}

/// Returns the key of an export's summary manifest.
pub fn summary_key(prefix: &str, id: &str) -> String {
    format!("{}/{id}/{SUMMARY}", root_key(prefix))
}

impl Export<'_> {
    /// Returns the key of a file in the export's folder. Keys are relative to the bucket.
    pub fn key(&self, file: &str) -> String {
        format!("{}/{}/{file}", root_key(self.prefix), self.id)
    }

    /// Returns the key of the empty object that marks the start of the export.
    pub fn started_key(&self) -> String {
        self.key("_started")
    }

    /// Returns the key of the folder with the data files. Incremental exports share theirs.
    pub fn data_folder(&self) -> String {
        match self.period {
            Some(_) => format!("{}/data", root_key(self.prefix)),
            None => self.key("data"),
        }
    }

    /// Returns the key of a data file. `name` must be unique within the export.
    pub fn data_key(&self, name: &str) -> String {
        format!("{}/{}-{name}.json.gz", self.data_folder(), self.id)
    }

    /// Returns the keys and the contents of the manifests, in the order in which to write them.
    /// `item_bytes` is the total size of the exported items.
    pub fn manifests(
        &self,
        files: &[FileEntry],
        item_bytes: u64,
        ended_ms: u64,
    ) -> [(String, String); 4] {
        let lines = files.iter().map(|file| format!("{}\n", json!(file)));
        let lines: String = lines.collect();
        let mut summary = json!({
            "version": "2020-06-30",
            "exportArn": format!("{}/export/{}", self.table_arn, self.id),
            "startTime": date(self.started_ms),
            "endTime": date(ended_ms),
            "tableArn": self.table_arn,
            "tableId": self.table_id,
            "s3Bucket": self.bucket,
            "s3Prefix": Some(self.prefix).filter(|prefix| !prefix.is_empty()),
            "s3SseAlgorithm": self.encryption,
            "s3SseKmsKeyId": self.kms_key,
            "manifestFilesS3Key": self.key(FILES),
            "billedSizeBytes": item_bytes,
            "itemCount": files.iter().map(|file| file.item_count).sum::<u64>(),
            "outputFormat": "DYNAMODB_JSON",
            "exportType": "FULL_EXPORT",
        });
        match self.period {
            None => summary["exportTime"] = date(self.time_ms).into(),
            Some(period) => {
                summary["version"] = "2023-08-01".into();
                summary["exportType"] = "INCREMENTAL_EXPORT".into();
                summary["exportFromTime"] = date(period.from_ms).into();
                summary["exportToTime"] = date(period.to_ms).into();
                summary["outputView"] = if period.has_old_images {
                    "NEW_AND_OLD_IMAGES".into()
                } else {
                    "NEW_IMAGE".into()
                };
            }
        }
        let summary = summary.to_string();
        let sums = [checksum(lines.as_bytes()), checksum(summary.as_bytes())];
        let [files_sum, summary_sum] = sums;
        [
            (self.key(FILES), lines),
            (self.key("manifest-files.md5"), files_sum),
            (self.key("manifest-summary.md5"), summary_sum),
            (self.key(SUMMARY), summary),
        ]
    }
}

/// The change of one item during the period of an incremental export. Images are encoded items.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    /// The time of the item's last write, in ms since the Unix epoch.
    pub written_ms: u64,
    pub old: Option<&'a [u8]>,
    pub new: Option<&'a [u8]>,
}

/// A data file that is being compressed in memory.
pub struct DataFile {
    gzip: GzEncoder<Vec<u8>>,
    line: Vec<u8>,
    /// The number of lines.
    pub items: u64,
    /// The size of the items, as DynamoDB counts it.
    pub item_bytes: u64,
    /// The size of the lines before compression.
    pub text_bytes: usize,
}

impl Default for DataFile {
    fn default() -> Self {
        DataFile {
            gzip: GzEncoder::new(Vec::new(), Compression::fast()),
            line: Vec::new(),
            items: 0,
            item_bytes: 0,
            text_bytes: 0,
        }
    }
}

impl DataFile {
    /// Appends an encoded item to a full export.
    pub fn push_item(&mut self, item: &[u8]) -> Result<(), Error> {
        self.write_image(b"{\"Item\":", item)?;
        self.end_line()
    }

    /// Appends a change to an incremental export. As in DynamoDB, an item that exists at neither
    /// end of the period is left out.
    pub fn push_change(
        &mut self,
        schema: &TableSchema,
        change: Change<'_>,
        has_old_images: bool,
    ) -> Result<(), Error> {
        let Some(image) = change.new.or(change.old) else {
            return Ok(());
        };
        let mut keys = kv_model::Item::new();
        for key in std::iter::once(&schema.hash).chain(&schema.range) {
            keys.extend(item::get(image, &key.name)?.map(|value| (key.name.clone(), value)));
        }
        let micros = change.written_ms.saturating_mul(1000);
        write!(
            self.line,
            r#"{{"Metadata":{{"WriteTimestampMicros":{{"N":"{micros}"}}}},"Keys":"#
        )?;
        json::write_item(&keys, &mut self.line);
        if let Some(old) = change.old.filter(|_| has_old_images) {
            self.write_image(b",\"OldImage\":", old)?;
        }
        if let Some(new) = change.new {
            self.write_image(b",\"NewImage\":", new)?;
        }
        self.end_line()
    }

    fn write_image(&mut self, before: &[u8], image: &[u8]) -> Result<(), Error> {
        self.line.extend_from_slice(before);
        item::write_json(image, &mut self.line)?;
        self.item_bytes += item::size(image)? as u64;
        Ok(())
    }

    fn end_line(&mut self) -> Result<(), Error> {
        self.line.extend_from_slice(b"}\n");
        self.gzip.write_all(&self.line)?;
        self.text_bytes += self.line.len();
        self.line.clear();
        self.items += 1;
        Ok(())
    }

    /// Returns the content of the file.
    pub fn finish(self) -> Result<Vec<u8>, Error> {
        Ok(self.gzip.finish()?)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use kv_model::AttributeValue;
    use kv_model::schema::{KeyAttribute, KeyKind};
    use serde_json::Value;

    use super::*;

    fn encoded(value: &str) -> Vec<u8> {
        let text = |text: &str| AttributeValue::S(text.into());
        let item = [("pk".into(), text("a")), ("v".into(), text(value))];
        item::encode(&item.into()).to_vec()
    }

    fn lines(file: DataFile) -> Vec<Value> {
        let mut text = String::new();
        let content = file.finish().unwrap();
        let mut gzip = flate2::read::GzDecoder::new(&content[..]);
        gzip.read_to_string(&mut text).unwrap();
        text.lines().map(|line| line.parse().unwrap()).collect()
    }

    #[test]
    fn changes_have_the_images_of_their_view() {
        let schema = TableSchema {
            hash: KeyAttribute {
                name: "pk".into(),
                kind: KeyKind::S,
            },
            range: None,
        };
        let (old, new) = (encoded("old"), encoded("new"));
        let mut file = DataFile::default();
        for (old, new, has_old_images) in [
            (Some(&old[..]), Some(&new[..]), true),
            (Some(&old[..]), None, false),
            (None, None, true),
        ] {
            let change = Change {
                written_ms: 5,
                old,
                new,
            };
            file.push_change(&schema, change, has_old_images).unwrap();
        }
        let metadata = json!({"WriteTimestampMicros": {"N": "5000"}});
        let keys = json!({"pk": {"S": "a"}});
        let image = |value| json!({"pk": {"S": "a"}, "v": {"S": value}});
        let update = json!({
            "Metadata": metadata, "Keys": keys, "OldImage": image("old"), "NewImage": image("new"),
        });
        let delete = json!({"Metadata": metadata, "Keys": keys});
        assert_eq!(lines(file), [update, delete]);
    }

    #[test]
    fn manifests_name_their_files_and_end_with_the_summary() {
        let export = Export {
            encryption: None,
            kms_key: None,
            id: "01-ab",
            table_arn: "arn",
            table_id: "id",
            bucket: "b",
            prefix: "p/",
            started_ms: 1000,
            time_ms: 1,
            period: None,
        };
        let key = export.data_key("0");
        assert_eq!(key, "p/AWSDynamoDB/01-ab/data/01-ab-0.json.gz");
        let entry = FileEntry::new(key, md5(b""), 3, Some("\"tag\"".into()));
        assert_eq!(entry.md5_checksum, "1B2M2Y8AsgTpgAmY7PhCfg==");
        let [files, _, summary_sum, summary] = export.manifests(&[entry], 9, 2000);
        assert!(files.1.contains(r#""dataFileS3Key":"p/AWSDynamoDB/01-ab/"#));
        assert_eq!(summary.0, "p/AWSDynamoDB/01-ab/manifest-summary.json");
        assert_eq!(summary_sum.1, checksum(summary.1.as_bytes()));
        let summary: Value = summary.1.parse().unwrap();
        assert_eq!(summary["manifestFilesS3Key"], files.0);
        assert_eq!(summary["exportTime"], "1970-01-01T00:00:00.001Z");
        assert_eq!(summary["itemCount"], 3);
    }
}
