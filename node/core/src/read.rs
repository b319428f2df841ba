//! Reads an item or a page of a range from applied state, as pure functions of a [`Reader`].
//!
//! Each row is a record (`kv_model::encoding::record`) whose payload is an encoded item. A page
//! scans items in order until it reaches a limit, and returns the last row that it scanned. The
//! next page resumes there, so no item is skipped or repeated. The page of a vector search scans in
//! the same way, but returns only its nearest items.

use bytes::Bytes;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, RowKey, collection_start};
use kv_model::encoding::record::Record;
use kv_model::expression::{Condition, Kind, Projection, Work, parse_condition, parse_projection};
use kv_model::index::IndexSchema;
use kv_model::value::AttributeValue;

use crate::api::vectors::{self, Nearest};
use crate::api::{
    self, FETCH_UNIT_BYTES, Get, GetResponse, Operation, Page, PageResponse, Response, Row,
    RowSource, Rows, RowsResponse, TtlFilter,
};
use crate::meta::scrub::{Checksum, ScrubCursor};
use crate::mutants::{Mutant, active};
use crate::partition::{ReadResult, StoredEntry};
use crate::store::{self, ColumnFamily, KeyRange, Reader, key_after};
use crate::stored::{self, Undecodable};

/// A page ends after this much [`Work`], which takes some tens of milliseconds. Between two pages,
/// the caller checks its deadline.
const WORK_UNITS_MAX: usize = 8 << 20;
/// For each item, this many bytes of the page's expressions count as one unit of work.
const EXPRESSION_BYTES_PER_UNIT: usize = 4;
/// Small items share allocations of up to this size, the largest that jemalloc caches per thread.
const CHUNK_BYTES: usize = 32 << 10;

/// After this many bytes of other indexes in an item collection, a page seeks past the others.
const SEEK_BYTES: u64 = 64 << 10;
/// The page of a local index may skip this many times its own bytes of an item collection for free.
/// That covers the items and four other indexes with the same projection.
const FREE_SKIP_FACTOR: u64 = 8;
/// Beyond that, this many bytes count as one tombstone, so a page skips at most 2 MiB.
const SKIPPED_BYTES_PER_TOMBSTONE: u64 = 32;

/// The reason that a read failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// An error to return to the client.
    #[error(transparent)]
    Request(#[from] api::Error),
    /// The replica's storage failed, permanently or temporarily.
    #[error(transparent)]
    Store(#[from] store::Error),
}

/// Executes a read for a reactor. If `raw` is set, a `Get` returns the stored record.
///
/// # Errors
/// Fails if the store fails or a row is corrupt.
pub fn execute(
    reader: &dyn Reader,
    operation: &Operation,
    raw: bool,
) -> Result<ReadResult, store::Error> {
    Ok(match operation {
        Operation::Get(get) if raw => {
            let stored = reader.get(ColumnFamily::Data, &get.row)?;
            let parsed = stored.as_deref().map(Record::parse).transpose();
            parsed.map_err(|error| corrupt(&get.row, &error))?;
            ReadResult::Record(stored)
        }
        Operation::Get(request) => ReadResult::Response(Response::Get(get(reader, request)?)),
        Operation::Page(request) => match page(reader, request) {
            Ok(paged) => ReadResult::Response(Response::Page(paged)),
            Err(Error::Request(error)) => ReadResult::Invalid(error.to_string()),
            Err(Error::Store(error)) => return Err(error),
        },
        Operation::Entries(entries) => {
            let found = entries.entries.iter().map(|entry| {
                let stored = reader.get(ColumnFamily::Data, &entry.row)?;
                let summary = stored.as_deref().map(StoredEntry::of).transpose();
                summary.map_err(|error| corrupt(&entry.row, &error))
            });
            ReadResult::Records(found.collect::<Result<_, _>>()?)
        }
        Operation::Rows(request) => ReadResult::Response(Response::Rows(rows(reader, request)?)),
        Operation::Write(_)
        | Operation::Prepare(_)
        | Operation::Finish(_)
        | Operation::Archive(_) => {
            ReadResult::Failed("the operation is a write, not a read".into())
        }
    })
}

/// Reads one item.
///
/// # Errors
/// Fails if the store fails or the row is corrupt.
pub fn get(reader: &(impl Reader + ?Sized), get: &Get) -> Result<GetResponse, store::Error> {
    let Some(row) = reader.get(ColumnFamily::Data, &get.row)? else {
        return Ok(GetResponse::default());
    };
    let record = Record::parse(&row).map_err(|error| corrupt(&get.row, &error))?;
    let version = record.clock;
    Ok(GetResponse {
        item: payload(&record, &get.row)?.map(|item| row.slice_ref(item)),
        version,
        causality: None,
    })
}

/// Returns the encoded item of a row, or `None` for a tombstone.
fn payload<'r>(record: &Record<'r>, row: &[u8]) -> Result<Option<&'r [u8]>, store::Error> {
    if record.intent || record.siblings {
        return Err(corrupt(row, &"unexpected intent or sibling record"));
    }
    Ok((!record.tombstone).then_some(record.payload))
}

/// Reads a page. Its items may share buffers, so copy an item to keep it longer than the others.
/// It ends before a bad block, so that another replica has to serve only the rows from there on.
///
/// # Errors
/// Returns [`api::Error::Validation`] for an invalid expression or vector search, and
/// [`Error::Store`] if the store fails or a row is corrupt.
pub fn page(reader: &(impl Reader + ?Sized), page: &Page) -> Result<PageResponse, Error> {
    let mut pager = Pager::new(page)?;
    let mut range = KeyRange {
        column_family: ColumnFamily::Data,
        start: page.start.clone(),
        end: page.end.clone(),
    };
    let mut failed = None;
    let scanned = loop {
        let scanned = reader.scan_page(&range, page.reverse, &mut |key, value| {
            pager.visit(reader, key, value).unwrap_or_else(|error| {
                failed = Some(error);
                false
            })
        });
        match pager.seek_to.take() {
            Some(key) if scanned.is_ok() => range.start = key,
            _ => break scanned,
        }
    };
    let limit = u32::try_from(pager.paged.scanned).unwrap_or(0);
    if matches!(scanned, Err(store::Error::Corrupt { .. })) && limit > 0 && limit != page.limit {
        let shorter = Page {
            limit,
            ..page.clone()
        };
        return self::page(reader, &shorter);
    }
    if let Some(covered) = scanned? {
        let row = Some(pager.last_row).filter(|row| !row.is_empty());
        end_early(&mut pager.paged, page, row.map(Bytes::from), &covered);
    }
    if let Some(error) = failed {
        return Err(error);
    }
    pager.chunk.flush(&mut pager.paged.items);
    if let Some(nearest) = pager.nearest {
        let candidates = nearest.into_sorted().into_iter();
        pager.paged.items.extend(candidates.map(|it| it.item));
        pager.paged.last = pager.paged.last.map(|last| pager.best_row.unwrap_or(last));
    }
    Ok(pager.paged)
}

/// Ends a page whose scan has stopped after the key `covered`. A client can continue only after a
/// row, so the page ends at its `last_row` if it has one.
pub(crate) fn end_early(
    paged: &mut PageResponse,
    page: &Page,
    last_row: Option<Bytes>,
    covered: &Bytes,
) {
    match last_row {
        Some(row) => paged.last = Some(row),
        None if page.reverse => paged.resume_at = Some(covered.clone()),
        None => paged.resume_at = Some(key_after(covered)),
    }
}

/// The last item collection in which a page has met the rows of other indexes.
#[derive(Default)]
struct Collection {
    /// The prefix of its rows.
    start: Vec<u8>,
    own_bytes: u64,
    skipped_bytes: u64,
}

/// Consecutive items of a page that are being copied into one allocation.
#[derive(Default)]
struct Chunk {
    buffer: Vec<u8>,
    lengths: Vec<usize>,
}

impl Chunk {
    /// Copies an item. If it does not fit, the earlier items are first moved to `items`.
    fn push(&mut self, item: &[u8], items: &mut Vec<Bytes>) {
        if item.len() > self.buffer.capacity() - self.buffer.len() {
            self.flush(items);
            // Items of one size fill the buffer exactly, so that it need not shrink.
            let count = (CHUNK_BYTES / item.len()).max(1);
            self.buffer.reserve_exact(count * item.len());
        }
        self.buffer.extend_from_slice(item);
        self.lengths.push(item.len());
    }

    /// Moves the items to `items`. They are charged by their lengths, so spare capacity is freed.
    fn flush(&mut self, items: &mut Vec<Bytes>) {
        let mut rest = Bytes::from(std::mem::take(&mut self.buffer).into_boxed_slice());
        items.extend(self.lengths.drain(..).map(|length| rest.split_to(length)));
    }
}

/// Builds a page row by row.
struct Pager<'p> {
    page: &'p Page,
    filter: Option<Condition>,
    projection: Option<Projection>,
    /// The work done so far. `units_per_item` is the minimum charged for each item.
    units: usize,
    units_per_item: usize,
    paged: PageResponse,
    /// The items that follow those of `paged`. A page with a projection does not use it.
    chunk: Chunk,
    /// The page of a vector search collects its items here instead.
    nearest: Option<Nearest>,
    /// Set only by [`Mutant::SearchResumesAtBestRow`].
    best_row: Option<Bytes>,
    /// The last row of the page's index that was visited, or nothing.
    last_row: Vec<u8>,
    collection: Collection,
    /// The key at which the scan must start again.
    seek_to: Option<Bytes>,
}

impl<'p> Pager<'p> {
    fn new(page: &'p Page) -> Result<Self, api::Error> {
        let invalid =
            |error: kv_model::expression::Error| api::Error::Validation(error.to_string());
        let filter = match &page.filter {
            Some(text) => Some(
                parse_condition(Kind::Filter, &text.text, &mut text.placeholders()?)
                    .map_err(invalid)?,
            ),
            None => None,
        };
        let projection = match &page.projection {
            Some(text) => {
                Some(parse_projection(&text.text, &mut text.placeholders()?).map_err(invalid)?)
            }
            None => None,
        };
        let nearest = page.nearest.as_deref().map(Nearest::new).transpose()?;
        if nearest.is_some() && (projection.is_some() || page.max_bytes > vectors::PAGE_BYTES_MAX) {
            let message = "the page of a vector search is too large or has a projection";
            return Err(api::Error::Validation(message.into()));
        }
        Ok(Pager {
            page,
            filter,
            projection,
            units: 0,
            units_per_item: page.expression_bytes() / EXPRESSION_BYTES_PER_UNIT,
            paged: PageResponse::default(),
            chunk: Chunk::default(),
            nearest,
            best_row: None,
            last_row: Vec::new(),
            collection: Collection::default(),
            seek_to: None,
        })
    }

    /// Processes one row. Returns whether the scan should continue.
    fn visit(
        &mut self,
        reader: &(impl Reader + ?Sized),
        key: &[u8],
        value: &[u8],
    ) -> Result<bool, Error> {
        let row = RowKey::parse(key).map_err(|error| corrupt(key, &error))?;
        if u32::from(row.index) != self.page.index {
            // Only queries run backwards, and their range holds one index.
            return Ok(self.page.reverse || self.skip(key, value, row.index));
        }
        key.clone_into(&mut self.last_row);
        self.collection.own_bytes += (key.len() + value.len()) as u64;
        let record = Record::parse(value).map_err(|error| corrupt(key, &error))?;
        let Some(encoded) = payload(&record, key)? else {
            // The tombstones of a global index have no vector, and are purged within minutes.
            self.paged.tombstones += u64::from(!record.vector.is_empty());
            if self.paged.charged_bytes() >= self.page.max_bytes {
                self.paged.last = Some(Bytes::copy_from_slice(key));
            }
            return Ok(self.paged.last.is_none());
        };
        self.paged.scanned += 1;
        self.paged.bytes += item::size(encoded).map_err(|error| corrupt(key, &error))? as u64;
        if self.page.fetch {
            // The item may be slightly newer than its index entry.
            if let Some(item) = base_item(reader, key)? {
                let size = item::size(&item).map_err(|error| corrupt(key, &error))? as u64;
                self.paged.fetched += size.div_ceil(FETCH_UNIT_BYTES).max(1);
                self.add_item(key, &item)?;
            }
        } else {
            self.add_item(key, encoded)?;
        }
        let limited = self.page.limit > 0 && self.paged.scanned >= u64::from(self.page.limit);
        let is_expensive = self.units >= WORK_UNITS_MAX;
        if limited || is_expensive || self.paged.charged_bytes() >= self.page.max_bytes {
            self.paged.last = Some(Bytes::copy_from_slice(key));
            return Ok(false);
        }
        Ok(true)
    }

    /// Passes a row of another index. Returns whether the scan should continue.
    fn skip(&mut self, key: &[u8], value: &[u8], index: u8) -> bool {
        let (start, own) = (collection_start(key), self.page.index as u8);
        if start != self.collection.start {
            if own != ITEM_INDEX && self.charge_collection() {
                return false;
            }
            start.clone_into(&mut self.collection.start);
            (self.collection.own_bytes, self.collection.skipped_bytes) = (0, 0);
        }
        let is_large = self.collection.skipped_bytes >= SEEK_BYTES;
        self.collection.skipped_bytes += (key.len() + value.len()) as u64;
        // No index has the highest number.
        let next = if index < own { own } else { u8::MAX };
        self.seek_to = (is_large && index < next).then(|| [start, &[next]].concat().into());
        self.seek_to.is_none()
    }

    /// Charges the page of a local index for what it has skipped in the collection that has just
    /// ended. Returns whether that has ended the page.
    fn charge_collection(&mut self) -> bool {
        let Collection {
            start,
            own_bytes,
            skipped_bytes,
        } = &self.collection;
        let bytes = skipped_bytes.saturating_sub(FREE_SKIP_FACTOR * own_bytes);
        self.paged.tombstones += bytes / SKIPPED_BYTES_PER_TOMBSTONE;
        if self.paged.charged_bytes() >= self.page.max_bytes {
            // A row without a sort key stands for a collection that has no entry. An earlier page
            // may have returned entries of the collection in which this one has begun.
            let last = [start, &[self.page.index as u8][..]].concat();
            let last = Bytes::from(last.max(self.last_row.clone()));
            self.paged.last = (!start.is_empty() && last >= self.page.start).then_some(last);
        }
        self.paged.last.is_some()
    }

    /// Filters and projects an item, and adds it to the page.
    fn add_item(&mut self, key: &[u8], encoded: &[u8]) -> Result<(), Error> {
        let projects = self.projection.is_some() && !self.page.count_only;
        if self.filter.is_none() && !projects {
            self.paged.count += 1;
            if !self.page.count_only {
                self.keep(key, encoded)?;
            }
            return Ok(());
        }
        let decoded = item::decode(encoded).map_err(|error| corrupt(key, &error))?;
        let work = Work::for_item(encoded.len());
        let matches = match &self.filter {
            Some(filter) => filter.matches_within(Some(&decoded), &work),
            None => Ok(true),
        };
        self.units += self.units_per_item + work.units();
        if !matches.map_err(api::Error::from)? {
            return Ok(());
        }
        self.paged.count += 1;
        if !self.page.count_only {
            let items = &mut self.paged.items;
            match &self.projection {
                Some(projection) => items.push(item::encode(&projection.apply(&decoded))),
                None => self.keep(key, encoded)?,
            }
        }
        Ok(())
    }

    /// Adds a whole item that has passed the filter.
    fn keep(&mut self, key: &[u8], encoded: &[u8]) -> Result<(), store::Error> {
        let Some(nearest) = &mut self.nearest else {
            self.chunk.push(encoded, &mut self.paged.items);
            return Ok(());
        };
        let offered = nearest.offer(encoded);
        let is_kept = offered.map_err(|error| corrupt(key, &error))?;
        if is_kept && active(Mutant::SearchResumesAtBestRow) {
            self.best_row = Some(Bytes::copy_from_slice(key));
        }
        Ok(())
    }
}

/// Reads the base table item of a local index entry.
fn base_item(reader: &(impl Reader + ?Sized), entry: &[u8]) -> Result<Option<Bytes>, store::Error> {
    let row = IndexSchema::base_row(entry).map_err(|error| corrupt(entry, &error))?;
    let request = Get {
        row: row.into(),
        ..Default::default()
    };
    Ok(get(reader, &request)?.item)
}

/// Reads raw rows. Like a page, they end before a bad block.
///
/// # Errors
/// Fails if the store fails, or if a row that the TTL filter examines is corrupt.
pub fn rows(reader: &(impl Reader + ?Sized), rows: &Rows) -> Result<RowsResponse, store::Error> {
    let range = KeyRange {
        column_family: match rows.source() {
            RowSource::Data => ColumnFamily::Data,
            RowSource::ChangeLog => ColumnFamily::ChangeLog,
        },
        start: rows.start.clone(),
        end: rows.end.clone(),
    };
    let mut read = RowsResponse::default();
    let (mut bytes, mut checked) = (0, Ok(()));
    let expired = (rows.expired.as_ref()).filter(|_| rows.source() == RowSource::Data);
    let mut visit = |key: &[u8], value: &[u8]| {
        bytes += (key.len() + value.len()) as u64;
        let is_wanted = expired.map_or(Ok(true), |filter| {
            expiry_of_row(key, value, filter).map(|expiry_s| {
                let later_s = expiry_s.filter(|at_s| *at_s >= filter.before_s);
                read.next_expiry_s = read.next_expiry_s.into_iter().chain(later_s).min();
                expiry_s != later_s
            })
        });
        match is_wanted {
            Ok(true) => read.rows.push(Row {
                key: Bytes::copy_from_slice(key),
                value: Bytes::copy_from_slice(value),
            }),
            Ok(false) => {}
            Err(error) => {
                checked = Err(corrupt(key, &error));
                return false;
            }
        }
        let full = bytes >= rows.max_bytes
            || rows.max_rows > 0 && read.rows.len() >= rows.max_rows as usize;
        if full {
            read.last = Some(Bytes::copy_from_slice(key));
        }
        !full
    };
    let scanned = if rows.is_page {
        let scanned = reader.scan_page(&range, rows.reverse, &mut visit);
        scanned.map(|covered| read.last = read.last.take().or(covered))
    } else {
        reader.scan(&range, rows.reverse, &mut visit)
    };
    match (scanned.and(checked), read.rows.last()) {
        (Err(store::Error::Corrupt { .. }), Some(row)) => read.last = Some(row.key.clone()),
        (scanned, _) => scanned?,
    }
    Ok(read)
}

/// Like [`expiry_of`], for a stored row. Only the rows of items expire.
pub(crate) fn expiry_of_row(
    key: &[u8],
    value: &[u8],
    filter: &TtlFilter,
) -> Result<Option<u64>, Undecodable> {
    let (row, record) = (stored::row_key(key)?, stored::record(value)?);
    if row.index == ITEM_INDEX && !record.tombstone && !record.intent {
        expiry_of(record.payload, filter)
    } else {
        Ok(None)
    }
}

/// The time at which an encoded item expires, in seconds since the Unix epoch. Returns `None` if
/// it has no such time, or one that is too old for the filter.
pub(crate) fn expiry_of(encoded: &[u8], filter: &TtlFilter) -> Result<Option<u64>, Undecodable> {
    let value = item::get(encoded, &filter.attribute).map_err(Undecodable::item)?;
    let Some(AttributeValue::N(number)) = value else {
        return Ok(None);
    };
    let seconds = number
        .to_string()
        .split('.')
        .next()
        .and_then(|it| it.parse().ok());
    Ok(seconds.filter(|at_s| *at_s > filter.after_s))
}

fn corrupt(row: &[u8], detail: &dyn std::fmt::Display) -> store::Error {
    let place = row.iter().map(|byte| format!("{byte:02x}")).collect();
    store::Error::Corrupt {
        place,
        detail: detail.to_string(),
    }
}

/// The rows of one step of a scrub.
#[derive(Clone, Debug)]
pub struct ChecksumRequest {
    pub(crate) ranges: Vec<KeyRange>,
    pub(crate) from: ScrubCursor,
    pub(crate) max_bytes: u64,
}

impl ChecksumRequest {
    /// Reads and hashes the rows.
    ///
    /// # Errors
    /// Fails if the engine cannot read them.
    pub fn run(&self, reader: &dyn Reader) -> store::Result<Checksum> {
        let (mut hasher, mut result) = (crc32fast::Hasher::new(), Checksum::default());
        for (number, range) in (0..).zip(&self.ranges).skip(self.from.range as usize) {
            let mut range = range.clone();
            if number == self.from.range {
                range.start = range.start.max(self.from.key.clone());
            }
            reader.scan(&range, false, &mut |key, value| {
                for part in [key, value] {
                    hasher.update(&(part.len() as u64).to_be_bytes());
                    hasher.update(part);
                    result.bytes += part.len() as u64;
                }
                result.next = (result.bytes >= self.max_bytes).then(|| ScrubCursor {
                    range: number,
                    key: key_after(key),
                });
                result.next.is_none()
            })?;
            if result.next.is_some() {
                break;
            }
        }
        result.crc = hasher.finalize();
        Ok(result)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use kv_model::encoding::key::{Part, partition_key, row_key, token, tuple};
    use kv_model::value::{AttributeValue, Item};
    use kv_model::vector::{Distance, pack, store as store_vector};

    use super::*;
    use crate::store::Visitor;
    use crate::stored::fixtures::{bad_item_row, bad_rows, item_row};

    /// An in-memory store.
    struct Rows(BTreeMap<Vec<u8>, Bytes>);

    impl Reader for Rows {
        fn get(&self, _: ColumnFamily, key: &[u8]) -> store::Result<Option<Bytes>> {
            Ok(self.0.get(key).cloned())
        }

        fn scan(
            &self,
            range: &KeyRange,
            reverse: bool,
            visit: &mut Visitor<'_>,
        ) -> store::Result<()> {
            let inside = |key: &[u8]| {
                key >= &range.start[..] && (range.end.is_empty() || key < &range.end[..])
            };
            let mut rows = self.0.iter().filter(|(key, _)| inside(key));
            while let Some((key, value)) = if reverse {
                rows.next_back()
            } else {
                rows.next()
            } {
                if !visit(key, value) {
                    break;
                }
            }
            Ok(())
        }
    }

    fn row(index: u8, sort: &str) -> Vec<u8> {
        let partition = partition_key(&[Part::S("k")]);
        row_key(
            1,
            token(&partition),
            &partition,
            index,
            &tuple(&[Part::S(sort)]),
        )
    }

    fn record(tombstone: bool, sort: &str) -> Bytes {
        let item: Item = [("b".to_owned(), AttributeValue::S(sort.into()))].into();
        let mut out = Vec::new();
        let record = Record {
            clock: 7,
            origin: 0,
            tombstone,
            intent: false,
            siblings: false,
            expiry_s: None,
            vector: &[],
            payload: &if tombstone {
                Bytes::new()
            } else {
                item::encode(&item)
            },
        };
        record.encode_into(&mut out);
        out.into()
    }

    /// Items a, c and d, a tombstone for b, and an index entry after them.
    fn rows() -> Rows {
        let mut rows = BTreeMap::new();
        for (sort, tombstone) in [("a", false), ("b", true), ("c", false), ("d", false)] {
            rows.insert(row(ITEM_INDEX, sort), record(tombstone, sort));
        }
        rows.insert(row(1, "a"), record(false, "a"));
        Rows(rows)
    }

    fn all() -> Page {
        Page {
            table: 1,
            max_bytes: 1 << 20,
            ..Page::default()
        }
    }

    #[test]
    fn deleted_item_returns_only_its_version() {
        let get_request = |sort| Get {
            table: 1,
            row: row(ITEM_INDEX, sort).into(),
            ..Default::default()
        };
        let found = get(&rows(), &get_request("a")).unwrap();
        assert!(found.item.is_some() && found.version == 7);
        let deleted = get(&rows(), &get_request("b")).unwrap();
        assert_eq!(
            deleted,
            GetResponse {
                item: None,
                version: 7,
                causality: None,
            }
        );
        assert_eq!(
            get(&rows(), &get_request("z")).unwrap(),
            GetResponse::default()
        );
    }

    #[test]
    fn pages_cover_a_range_without_gaps_or_repeats() {
        for reverse in [false, true] {
            for (limit, max_bytes) in [(1, 1 << 20), (2, 1 << 20), (0, 1), (0, 1 << 20)] {
                let mut request = Page {
                    reverse,
                    limit,
                    max_bytes,
                    ..all()
                };
                let mut found = Vec::new();
                loop {
                    let paged = page(&rows(), &request).unwrap();
                    assert!(limit == 0 || paged.scanned <= u64::from(limit));
                    assert_eq!(paged.bytes, 2 * paged.scanned);
                    found.extend(paged.items);
                    let Some(last) = paged.last else { break };
                    if reverse {
                        request.end = last;
                    } else {
                        request.start = [&last[..], &[0]].concat().into();
                    }
                }
                if reverse {
                    found.reverse();
                }
                let expected = page(&rows(), &all()).unwrap().items;
                assert_eq!(expected.len(), 3);
                assert_eq!(
                    found, expected,
                    "limit {limit}, {max_bytes} bytes, reverse {reverse}"
                );
            }
        }
    }

    #[test]
    fn chunks_preserve_items_of_any_size() {
        let half = CHUNK_BYTES / 2;
        let lengths = [1, 0, 1000, half, half, half, 3, 3 * CHUNK_BYTES, 5];
        let expected = lengths
            .into_iter()
            .zip(0_u8..)
            .map(|(length, byte)| Bytes::from(vec![byte; length]));
        let expected: Vec<Bytes> = expected.collect();
        let (mut chunk, mut items) = (Chunk::default(), Vec::new());
        for item in &expected {
            chunk.push(item, &mut items);
        }
        chunk.flush(&mut items);
        assert_eq!(items, expected);
    }

    #[test]
    fn filter_counts_scanned_and_matching_items() {
        let values: Item = [(":c".to_owned(), AttributeValue::S("c".into()))].into();
        let filter = api::Expression {
            text: "b >= :c".into(),
            names: Default::default(),
            values: item::encode(&values),
        };
        let filtered = Page {
            filter: Some(filter),
            ..all()
        };
        let paged = page(&rows(), &filtered).unwrap();
        assert_eq!((paged.count, paged.scanned, paged.items.len()), (2, 3, 2));
        let counted = page(
            &rows(),
            &Page {
                count_only: true,
                ..filtered
            },
        )
        .unwrap();
        assert_eq!((counted.count, counted.items.len()), (2, 0));
        let bad = api::Expression {
            text: "b >".into(),
            ..Default::default()
        };
        assert!(matches!(
            page(
                &rows(),
                &Page {
                    filter: Some(bad),
                    ..all()
                }
            ),
            Err(Error::Request(_))
        ));
    }

    /// Returns a page that asks for the item whose vector is nearest to 0.
    fn search() -> Page {
        let query = vectors::VectorQuery {
            attribute: "v".into(),
            vector: pack(&[0.0]),
            distance: Distance::Euclidean.name().into(),
            top_k: 1,
            rank_max: None,
        };
        Page {
            nearest: Some(Box::new(query)),
            ..all()
        }
    }

    #[test]
    fn search_scans_like_any_page_and_returns_the_nearest_match() {
        let (mut rows, mut items) = (Rows(BTreeMap::new()), Vec::new());
        for (sort, position) in [("a", 1.0), ("b", 2.0), ("c", 3.0), ("d", 0.0)] {
            let name = ("b".to_owned(), AttributeValue::S(sort.into()));
            let item = Item::from([name, ("v".to_owned(), store_vector(&[position]))]);
            let (item, mut record) = (item::encode(&item), Vec::new());
            Record::new(7, &item).encode_into(&mut record);
            rows.0.insert(row(ITEM_INDEX, sort), record.into());
            items.push(item);
        }
        let values: Item = [(":a".to_owned(), AttributeValue::S("a".into()))].into();
        let filter = api::Expression {
            text: "b > :a".into(),
            names: Default::default(),
            values: item::encode(&values),
        };
        for (filter, nearest) in [(None, 0), (Some(filter), 1)] {
            let mut request = Page {
                limit: 3,
                filter,
                ..search()
            };
            let searched = page(&rows, &request).unwrap();
            request.nearest = None;
            let expected = PageResponse {
                items: vec![items[nearest].clone()],
                ..page(&rows, &request).unwrap()
            };
            assert_eq!(searched, expected);
        }
    }

    #[test]
    fn rejects_invalid_searches() {
        assert!(page(&rows(), &search()).is_ok());
        let changes: [fn(&mut Page); 3] = [
            |it| it.nearest.as_mut().unwrap().top_k = u32::MAX,
            |it| it.max_bytes = vectors::PAGE_BYTES_MAX + 1,
            |it| it.projection.get_or_insert_default().text = "b".into(),
        ];
        for change in changes {
            let mut request = search();
            change(&mut request);
            let result = page(&rows(), &request);
            assert!(matches!(result, Err(Error::Request(_))), "{request:?}");
        }
    }

    #[test]
    fn reports_invalid_records_as_corruption() {
        let mut rows = rows();
        rows.0
            .insert(row(ITEM_INDEX, "a"), Bytes::from_static(b"\xff"));
        let corrupt = page(&rows, &all());
        assert!(matches!(
            corrupt,
            Err(Error::Store(store::Error::Corrupt { .. }))
        ));
        // A write must not take the row for absent either.
        let row = Bytes::from(row(ITEM_INDEX, "a"));
        let entries = vec![api::Entry {
            row: row.clone(),
            ..Default::default()
        }];
        let item = bad_item_row();
        let indexed = vec![api::Entry {
            row: item.key.clone(),
            ..Default::default()
        }];
        rows.0.insert(item.key.to_vec(), item.value);
        for operation in [
            Operation::Entries(api::Entries {
                table: 1,
                entries: indexed,
            }),
            Operation::Get(Get {
                row,
                ..Default::default()
            }),
            Operation::Entries(api::Entries { table: 1, entries }),
        ] {
            let read = execute(&rows, &operation, true);
            assert!(matches!(read, Err(store::Error::Corrupt { .. })));
        }
    }

    fn only(row: &Row) -> Rows {
        Rows([(row.key.to_vec(), row.value.clone())].into())
    }

    #[test]
    fn ttl_scan_does_not_pass_an_undecodable_row() {
        let request = api::Rows {
            max_bytes: 1 << 20,
            expired: Some(TtlFilter::default()),
            ..Default::default()
        };
        assert!(super::rows(&only(&item_row()), &request).is_ok());
        for row in bad_rows().into_iter().chain([bad_item_row()]) {
            let read = super::rows(&only(&row), &request);
            assert!(matches!(read, Err(store::Error::Corrupt { .. })), "{row:?}");
        }
    }

    #[test]
    fn scan_of_a_sparse_local_index_is_bounded_and_complete() {
        let (mut rows, item) = (Rows(BTreeMap::new()), record(false, &"v".repeat(10_000)));
        for number in 0..300 {
            let key = |index, sort: u128| {
                let sort = tuple(&[Part::S(&sort.to_string())]);
                row_key(1, number, &partition_key(&[Part::S("k")]), index, &sort)
            };
            let others = (0..number % 20 + 1).flat_map(|sort| [key(0, sort), key(3, sort)]);
            rows.0.extend(others.map(|key| (key, item.clone())));
            let own = (0..3).filter(|_| number % 7 == 0);
            rows.0
                .extend(own.map(|sort| (key(2, sort), record(false, "e"))));
        }
        for limit in [0, 2] {
            let mut request = Page {
                index: 2,
                limit,
                max_bytes: 100_000,
                ..Page::default()
            };
            let (mut count, mut pages) = (0, 0);
            loop {
                let paged = page(&rows, &request).unwrap();
                (count, pages) = (count + paged.count, pages + 1);
                let Some(last) = paged.last else { break };
                assert!(last >= request.start && RowKey::parse(&last).unwrap().index == 2);
                request.start = key_after(&last);
            }
            assert!(
                count == 3 * 43 && (80..200).contains(&pages),
                "{count} in {pages}"
            );
        }
    }
}
