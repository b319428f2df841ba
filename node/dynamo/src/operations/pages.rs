//! Shared code of `Query` and `Scan`: validates `Select`, reads a page and writes the response.
//!
//! A DynamoDB page ends after `Limit` items or 1 MiB have been scanned, or at the end of the range.
//! The cluster's pages can end earlier, at a partition boundary, so several may be combined.

use std::ops::Bound;
use std::time::Instant;

use bytes::Bytes;
use kv_api::proxy::CachedPage;
use kv_api::{Consistency, Expression, Page, PageResponse};
use kv_model::encoding::key::Range;
use kv_model::json::write_item;
use kv_model::value::Item;

use super::OperationContext;
use super::target::ReadTarget;
use crate::capacity::{self, Consumed, Kind, Report};
use crate::error::Error;
use crate::memory::ItemWriter;
use crate::output;

/// The maximum number of bytes that one page scans.
pub const PAGE_BYTES: u64 = 1024 * 1024;

/// The memory of an item in a page beside its content, in bytes.
const ITEM_HANDLE_BYTES: usize = 64;

/// Validates `Select` against the other parameters. Returns whether only the count is requested.
///
/// moto's `test_dynamodb_select` recorded the messages of both operations from DynamoDB in October
/// 2026. `Scan` omits the validation error count from two of them (ExtendDB pull request 211).
///
/// # Errors
/// [`Error::Validation`].
pub fn check_select(
    select: Option<&str>,
    projection: bool,
    attributes: bool,
    indexed: bool,
    is_scan: bool,
) -> Result<bool, Error> {
    let given = match (projection, attributes) {
        (true, _) => Some("ProjectionExpression"),
        (false, true) => Some("AttributesToGet"),
        (false, false) => None,
    };
    let all = |message: String| {
        Err(if is_scan {
            Error::Validation(message)
        } else {
            Error::one_violation(message)
        })
    };
    let clash =
        |name: &str, what: &str| format!("Cannot specify the {name} when choosing to get {what}");
    let reject = |name: &str, what: &str| Err(Error::one_violation(clash(name, what)));
    match (select, given) {
        (Some("COUNT"), Some(name)) => reject(name, "only the Count"),
        (Some("ALL_ATTRIBUTES"), Some(name)) => all(clash(name, "ALL_ATTRIBUTES")),
        (Some("ALL_PROJECTED_ATTRIBUTES"), Some(name)) => reject(name, "ALL_PROJECTED_ATTRIBUTES"),
        (Some("ALL_PROJECTED_ATTRIBUTES"), None) if !indexed => Err(Error::one_violation(
            "ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName",
        )),
        (Some("SPECIFIC_ATTRIBUTES"), None) => all(
            "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES".into(),
        ),
        (select, _) => Ok(select == Some("COUNT")),
    }
}

/// The parameters for reading one page.
#[derive(Debug)]
pub struct PageRequest {
    pub range: Range,
    pub reverse: bool,
    /// The maximum number of items to scan, or 0 for no limit.
    pub limit: u32,
    /// The maximum number of bytes to scan: [`PAGE_BYTES`], minus what earlier pages of the same
    /// response used.
    pub max_bytes: u64,
    pub filter: Option<Expression>,
    pub projection: Option<Expression>,
    pub count_only: bool,
    pub consistency: Consistency,
    /// Whether to fetch the table's item for each entry of a local index.
    pub fetch: bool,
    pub quorum: Option<Box<kv_api::leaderless::QuorumOptions>>,
}

impl PageRequest {
    /// Narrows the range to the rows after the row of `ExclusiveStartKey`.
    pub fn start_after(&mut self, row: Bytes) {
        if self.reverse {
            self.range.end = Bound::Excluded(row.into());
        } else {
            self.range.start = Bound::Excluded(row.into());
        }
    }
}

/// Reads from the range until the page is full.
///
/// # Errors
/// Errors from the database, or a throttling error if memory is exhausted.
pub async fn read_page(
    context: &OperationContext<'_>,
    target: ReadTarget<'_>,
    page_request: PageRequest,
) -> Result<PageResponse, Error> {
    let mut start = start_of(page_request.range.start);
    let mut end = end_of(page_request.range.end);
    let mut whole = PageResponse::default();
    let limit = u64::from(page_request.limit);
    let (keyspace, number) = target.place();
    let mut reached = None;
    // A short page is better than a timeout.
    let half_time =
        context.deadline - context.deadline.saturating_duration_since(Instant::now()) / 2;
    // An empty end key means that the range is unbounded.
    while end.is_empty() || start < end {
        let page = Page {
            table: keyspace,
            start: start.clone(),
            end: end.clone(),
            reverse: page_request.reverse,
            limit: u32::try_from(limit.saturating_sub(whole.scanned)).unwrap_or(u32::MAX),
            max_bytes: page_request.max_bytes - whole.charged_bytes(),
            filter: page_request.filter.clone(),
            projection: page_request.projection.clone(),
            count_only: page_request.count_only,
            consistency: page_request.consistency.into(),
            index: number.into(),
            fetch: page_request.fetch,
            quorum: page_request.quorum.clone(),
            tombstones: u32::try_from(whole.tombstones).unwrap_or(u32::MAX),
            nearest: None,
        };
        let page = match context.page(page).await {
            // The earlier parts have been charged, and could use up the capacity of every retry.
            Err(Error::CapacityExceeded(_)) if reached.is_some() => {
                whole.last = reached;
                break;
            }
            page => page?,
        };
        let bytes = page.items.iter().map(|item| ITEM_HANDLE_BYTES + item.len());
        context.memory.try_grow(bytes.sum())?;
        whole.items.extend(page.items);
        whole.count += page.count;
        whole.scanned += page.scanned;
        whole.bytes += page.bytes;
        whole.fetched += page.fetched;
        whole.tombstones += page.tombstones;
        let Some(last) = page.last else { break };
        if limit > 0 && whole.scanned >= limit
            || whole.charged_bytes() >= page_request.max_bytes
            || Instant::now() >= half_time
        {
            whole.last = Some(last);
            break;
        }
        reached = Some(last.clone());
        if page_request.reverse {
            end = last;
        } else {
            start = after(&last);
        }
        // A local read does not suspend. This lets the server notice that the client has left.
        tokio::task::yield_now().await;
    }
    Ok(whole)
}

/// Returns the smallest key that is greater than `key`.
fn after(key: &[u8]) -> Bytes {
    let mut next = Vec::with_capacity(key.len() + 1);
    next.extend_from_slice(key);
    next.push(0);
    next.into()
}

pub(super) fn start_of(bound: Bound<Vec<u8>>) -> Bytes {
    match bound {
        Bound::Included(key) => key.into(),
        Bound::Excluded(key) => after(&key),
        Bound::Unbounded => Bytes::new(),
    }
}

pub(super) fn end_of(bound: Bound<Vec<u8>>) -> Bytes {
    match bound {
        Bound::Included(key) => after(&key),
        Bound::Excluded(key) => key.into(),
        Bound::Unbounded => Bytes::new(),
    }
}

/// The result of `Query` and `Scan`.
#[derive(Debug)]
pub struct PageOutput {
    /// The encoded items after filtering and projection. `None` if only the count was requested.
    pub items: Option<Vec<Bytes>>,
    /// The number of items that passed the filter.
    pub count: u64,
    /// The number of items that were scanned.
    pub scanned: u64,
    /// The bytes that count toward the size limit of a page.
    pub scanned_bytes: u64,
    /// The key after which the next page starts, unless the range has ended.
    pub last_key: Option<Item>,
    pub consumed: Option<Consumed>,
}

impl PageOutput {
    /// `table` is the name or ARN from the request, which the response repeats.
    pub(super) fn new(
        page: PageResponse,
        target: ReadTarget<'_>,
        table: &str,
        count_only: bool,
        (report, consistency): (Report, Consistency),
    ) -> Result<Self, Error> {
        let strong = consistency == Consistency::Strong;
        let units = capacity::read_units(page.bytes, strong);
        let mut consumed = Consumed::new(report, table, units);
        if let (Some(consumed), Some(index)) = (&mut consumed, target.index) {
            let kind = if index.schema.is_local() {
                Kind::Local
            } else {
                Kind::Global
            };
            consumed.units = page.fetched as f64 * if strong { 1.0 } else { 0.5 };
            consumed.add_index(&index.schema.name, kind, units);
        }
        let last_key = page.last.as_ref().map(|row| target.key_of_row(row));
        Ok(PageOutput {
            count: page.count,
            scanned: page.scanned,
            scanned_bytes: page.charged_bytes(),
            last_key: last_key.transpose()?,
            items: (!count_only).then_some(page.items),
            consumed,
        })
    }

    pub(super) fn write_json(
        &self,
        context: &OperationContext<'_>,
        out: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let mut writer = ItemWriter::new(context.memory);
        output::object(out, |o| {
            o.number("Count", self.count);
            o.number("ScannedCount", self.scanned);
            if let Some(items) = &self.items {
                let report = context.database.cache_report();
                let cached = report.and_then(|report| report.page_of(items));
                o.value("Items", |out| {
                    write_items(items, cached.as_deref(), &mut writer, out)
                });
            }
            if let Some(key) = &self.last_key {
                o.value("LastEvaluatedKey", |out| write_item(key, out));
            }
            capacity::write(o, self.consumed.as_ref());
        });
        writer.finish()
    }
}

/// Appends the JSON array of `items`. If they are a page of a cache, it converts them only once.
fn write_items(
    items: &[Bytes],
    cached: Option<&CachedPage>,
    writer: &mut ItemWriter<'_>,
    out: &mut Vec<u8>,
) {
    if let Some(json) = cached.and_then(CachedPage::json) {
        return writer.copy(json, out);
    }
    writer.reserve(items, out);
    let start = out.len();
    output::array(out, items, |encoded, out| writer.item(encoded, out));
    if let Some(cached) = cached.filter(|_| !writer.has_failed()) {
        cached.keep_json(&out[start..]);
    }
}
