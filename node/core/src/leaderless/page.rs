//! Turns the merged rows of a leaderless partition into a page of a query or a scan.
//!
//! The filter and the limit apply only here, after the merge. A replica that applied them could
//! hide the version that replaces another replica's stale item.

use bytes::Bytes;
use kv_model::encoding::record::Record;

use crate::api::{Page, PageResponse, Row, RowsResponse};
use crate::read;
use crate::store::{self, ColumnFamily, KeyRange, Reader, Visitor};

/// Rows in ascending order.
struct MergedRows<'a>(&'a [Row]);

impl Reader for MergedRows<'_> {
    fn get(&self, _: ColumnFamily, key: &[u8]) -> store::Result<Option<Bytes>> {
        let row = self.0.iter().find(|row| row.key == key);
        Ok(row.map(|row| row.value.clone()))
    }

    fn scan(&self, range: &KeyRange, reverse: bool, visit: &mut Visitor<'_>) -> store::Result<()> {
        let mut rows = { self.0.iter() }.filter(|it| range.start <= it.key && it.key < range.end);
        let stops = |row: &&Row| !visit(&row.key, &row.value);
        if reverse {
            rows.rfind(stops)
        } else {
            rows.find(stops)
        };
        Ok(())
    }
}

/// Builds the response to `page` from the gateway's response to it. `read_page` must call
/// [`read::page`] on the reader that it gets.
///
/// # Errors
/// Those of `read_page`.
pub fn page_of(
    merged: &RowsResponse,
    page: &Page,
    read_page: impl FnOnce(&dyn Reader) -> Result<PageResponse, read::Error>,
) -> Result<PageResponse, read::Error> {
    let mut paged = read_page(&MergedRows(&merged.rows))?;
    if paged.last.is_none() {
        let is_deleted = |row: &&Row| Record::parse(&row.value).is_ok_and(|it| it.tombstone);
        paged.tombstones = merged.rows.iter().filter(is_deleted).count() as u64;
        if let Some(covered) = &merged.last {
            let row = if page.reverse {
                merged.rows.first()
            } else {
                merged.rows.last()
            };
            read::end_early(&mut paged, page, row.map(|row| row.key.clone()), covered);
            return Ok(paged);
        }
    }
    let partition = merged.log.as_ref().filter(|_| paged.last.is_none());
    paged.resume_at = partition.and_then(|it| {
        if page.reverse {
            (it.start > page.start).then(|| it.start.clone())
        } else {
            (it.end < page.end).then(|| it.end.clone())
        }
    });
    Ok(paged)
}
