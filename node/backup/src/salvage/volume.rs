//! The objects that hold an uploaded volume.
//!
//! ```text
//!   <id>/volumes/done/<volume>                Header, written last
//!   <id>/volumes/<volume>/facts-<number>      Facts
//!   <id>/volumes/<volume>/rows-<number>       rows in key order, each as a Version
//! ```

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::meta::records::{GroupRecord, Table};
use kv_core::salvage::SurvivingReplica;
use prost::Message;

use crate::format::{self, Names, Version, Versions};
use crate::{Bucket, Error, Result};

pub(super) fn prefix(id: &str) -> String {
    format!("{id}/volumes/")
}

/// Describes a volume.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Header {
    /// The name that the report shows.
    #[prost(string, tag = "1")]
    pub name: String,
    /// With `node`, the identity of the data directory. Empty if it cannot be read.
    #[prost(string, tag = "2")]
    pub cluster_id: String,
    #[prost(uint64, tag = "3")]
    pub node: u64,
    /// The volume may have lost writes that it has acknowledged, so it is part of no majority.
    #[prost(bool, tag = "4")]
    pub is_distrusted: bool,
    #[prost(string, repeated, tag = "5")]
    pub notes: Vec<String>,
    /// The replica of the metadata, and the next table ID in it.
    #[prost(message, optional, tag = "6")]
    pub metadata: Option<SurvivingReplica>,
    #[prost(uint64, tag = "7")]
    pub next_table: u64,
    /// The number of objects with facts.
    #[prost(uint64, tag = "8")]
    pub fact_objects: u64,
}

/// The row keys `[start, end)`.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Span {
    #[prost(bytes = "bytes", tag = "1")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub end: Bytes,
}

/// A write that a transaction has prepared.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Prepared {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The new record, or `None` for a delete.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub record: Option<Bytes>,
    #[prost(bytes = "bytes", tag = "3")]
    pub attempt: Bytes,
    /// The row key of the transaction's record.
    #[prost(bytes = "bytes", tag = "4")]
    pub decided_in: Bytes,
}

/// What a volume holds apart from its rows. The facts of several objects are concatenated.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Facts {
    /// In key order, like `gaps` and `chunk_ends`.
    #[prost(message, repeated, tag = "1")]
    pub replicas: Vec<SurvivingReplica>,
    /// The rows that the engine could not read.
    #[prost(message, repeated, tag = "2")]
    pub gaps: Vec<Span>,
    /// For each object with rows, a key that is above all of them and not above the later ones.
    #[prost(bytes = "bytes", repeated, tag = "3")]
    pub chunk_ends: Vec<Bytes>,
    #[prost(message, repeated, tag = "4")]
    pub prepared: Vec<Prepared>,
    /// With `groups`, the records of the metadata.
    #[prost(message, repeated, tag = "5")]
    pub tables: Vec<Table>,
    #[prost(message, repeated, tag = "6")]
    pub groups: Vec<GroupRecord>,
}

/// An uploaded volume.
#[derive(Default)]
pub(super) struct Volume {
    /// The common prefix of its objects.
    pub directory: String,
    pub header: Header,
    pub facts: Facts,
}

/// The size of the pieces into which the encoded facts are cut, in bytes.
const FACT_BYTES: usize = 8 << 20;

impl Volume {
    pub fn new(id: &str, header: Header) -> Volume {
        let key = format::digest(&[header.name.as_bytes()]);
        Volume {
            directory: format!("{}{key:016x}", prefix(id)),
            header,
            facts: Facts::default(),
        }
    }

    pub fn rows_name(&self, number: usize) -> String {
        format!("{}/rows-{number:08x}", self.directory)
    }

    fn facts_name(&self, number: u64) -> String {
        format!("{}/facts-{number:08x}", self.directory)
    }

    /// Stores the facts and then the header, which completes the volume.
    pub async fn finish(mut self, bucket: &dyn Bucket, id: &str) -> Result<()> {
        for piece in self.facts.encode_to_vec().chunks(FACT_BYTES) {
            format::put(bucket, &self.facts_name(self.header.fact_objects), piece).await?;
            self.header.fact_objects += 1;
        }
        let key = self.directory.rsplit('/').next().unwrap_or_default();
        let name = format!("{}done/{key}", prefix(id));
        format::put(bucket, &name, &self.header.encode_to_vec()).await
    }

    /// Reads all complete volumes of a salvage, in the order of their names.
    pub async fn load_all(bucket: &dyn Bucket, id: &str) -> Result<Vec<Volume>> {
        let mut names = Names::new(bucket, format!("{}done/", prefix(id)), String::new());
        let mut volumes = BTreeMap::new();
        while let Some(name) = names.next().await? {
            let mut volume = Volume::new(id, format::get_message(bucket, &name).await?);
            let mut encoded = Vec::new();
            for number in 0..volume.header.fact_objects {
                encoded.extend(format::get(bucket, &volume.facts_name(number)).await?);
            }
            volume.facts = Facts::decode(&encoded[..]).map_err(|it| Error::corrupt(&name, it))?;
            volumes.insert(volume.header.name.clone(), volume);
        }
        Ok(volumes.into_values().collect())
    }

    /// Returns the replica that holds a row.
    pub fn replica_at(&self, row: &[u8]) -> Option<&SurvivingReplica> {
        let replicas = &self.facts.replicas;
        let before = &replicas[..replicas.partition_point(|it| *it.start <= *row)];
        before.last().filter(|it| *row < *it.end)
    }

    pub fn is_readable(&self, row: &[u8]) -> bool {
        let gaps = &self.facts.gaps;
        let before = &gaps[..gaps.partition_point(|it| *it.start <= *row)];
        before.last().is_none_or(|gap| *gap.end <= *row)
    }
}

/// Returns the volume with the latest replica of the metadata.
pub(super) fn latest_metadata(volumes: &[Volume]) -> Option<&Volume> {
    // A replica that has lost its state has no position, but may know the most tables.
    let position = |Volume { header, .. }: &Volume| {
        let replica = header.metadata.as_ref();
        replica.map(|it| (header.next_table, it.term, it.index))
    };
    let latest = volumes.iter().max_by_key(|volume| position(volume));
    latest.filter(|volume| volume.header.metadata.is_some())
}

/// Reads the rows of a volume in key order. It keeps one object in memory.
pub(super) struct Cursor<'a> {
    bucket: &'a dyn Bucket,
    volume: &'a Volume,
    /// The number of the next object.
    next: usize,
    rows: Versions,
    current: Option<Version>,
}

impl<'a> Cursor<'a> {
    pub fn new(bucket: &'a dyn Bucket, volume: &'a Volume) -> Cursor<'a> {
        Cursor {
            bucket,
            volume,
            next: 0,
            rows: Versions::default(),
            current: None,
        }
    }

    /// Returns the key and the record of the first row in `[start, end)`. `start` must not be below
    /// that of an earlier call.
    pub async fn first_in(&mut self, start: &[u8], end: &[u8]) -> Result<Option<(Bytes, Bytes)>> {
        let ends = &self.volume.facts.chunk_ends;
        while self.current.as_ref().is_none_or(|it| *it.key < *start) {
            if self.next > 0 && *start < *ends[self.next - 1] {
                self.current = self.rows.next()?;
                if self.current.is_some() {
                    continue;
                }
            }
            let number = self.next.max(ends.partition_point(|it| **it <= *start));
            if number >= ends.len() {
                return Ok(None);
            }
            self.rows = Versions::get(self.bucket, self.volume.rows_name(number)).await?;
            (self.next, self.current) = (number + 1, None);
        }
        let found = self.current.as_ref().filter(|it| *it.key < *end);
        Ok(found.map(|it| (it.key.clone(), it.item.clone().unwrap_or_default())))
    }
}

/// Whether a majority of the metadata's voters was read, so that no table can be unknown.
pub(super) fn has_current_metadata(volumes: &[Volume]) -> bool {
    let latest = latest_metadata(volumes).and_then(|it| it.header.metadata.as_ref());
    let was_read = |node: &&u64| {
        volumes.iter().any(|Volume { header, .. }| {
            let has_log = header.metadata.as_ref().is_some_and(|it| it.has_log);
            header.node == **node && has_log && !header.is_distrusted
        })
    };
    latest.is_some_and(|it| 2 * it.voters.iter().filter(was_read).count() > it.voters.len())
}
