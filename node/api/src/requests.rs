//! Requests and responses, as shared by the API front ends, the gateway that routes a request, and
//! the partition that serves it.
//!
//! Requests are sent between nodes in the prost encodings defined here, so fields may only be
//! added. An [`Expression`] is sent as the client's text and placeholders, because every version
//! can parse that form.

use bytes::Bytes;
use kv_model::encoding::item;
use kv_model::expression::{Limits, MAX_SUBSTITUTION_BYTES, Placeholders};
use prost::Message;

use crate::Error;
use crate::change_log::{Consumer, key_after, log_end};
use crate::counts::Count;
use crate::ids::{GroupId, RequestId};
use crate::leaderless::{Causality, QuorumOptions};
use crate::time::HlcTimestamp;
use crate::vectors::VectorQuery;

/// An item fetched from the base table is charged in units of this size, rounded up.
pub const FETCH_UNIT_BYTES: u64 = 4096;

/// The text of an expression and the placeholders that it uses.
#[derive(Clone, PartialEq, Message)]
pub struct Expression {
    #[prost(string, tag = "1")]
    pub text: String,
    /// Maps each `#name` placeholder to an attribute name.
    #[prost(btree_map = "string, string", tag = "2")]
    pub names: std::collections::BTreeMap<String, String>,
    /// The `:value` placeholders, as the attributes of an encoded item
    /// (`kv_model::encoding::item`).
    #[prost(bytes = "bytes", tag = "3")]
    pub values: Bytes,
}

impl Expression {
    /// Decodes the placeholders. Size limits do not apply, because the front end has already
    /// checked the expressions that a client wrote.
    ///
    /// # Errors
    /// Returns [`Error::Validation`] if the names or values are invalid.
    pub fn placeholders(&self) -> Result<Placeholders, Error> {
        let unreadable = |error| Error::Validation(format!("cannot decode item: {error}"));
        let names = (!self.names.is_empty()).then(|| self.names.clone());
        let values = if self.values.is_empty() {
            None
        } else {
            Some(item::decode(&self.values).map_err(unreadable)?)
                .filter(|values| !values.is_empty())
        };
        let placeholders = Placeholders::new(names, values)
            .map_err(|error| Error::Validation(error.to_string()))?;
        Ok(placeholders.limited_by(Limits::None))
    }

    /// Rejects placeholders that are larger than DynamoDB allows.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_size(&self) -> Result<(), Error> {
        let names = self.names.iter().map(|(key, name)| key.len() + name.len());
        // The encoded length is close enough unless it is near the limit.
        let values = if self.values.len() > MAX_SUBSTITUTION_BYTES / 4 {
            item::size(&self.values).unwrap_or(self.values.len())
        } else {
            self.values.len()
        };
        if names.sum::<usize>() + values > MAX_SUBSTITUTION_BYTES {
            Err(Error::Validation(
                "The attribute names and values of an expression must not exceed 2 MB in total"
                    .into(),
            ))
        } else {
            Ok(())
        }
    }
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum Consistency {
    /// Served by any replica that was up to date with its leader within the last 5 s.
    Eventual = 0,
    /// Linearizable.
    Strong = 1,
}

/// The purpose of a request. Background classes have lower priority than foreground requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RequestClass {
    Foreground = 0,
    Index = 1,
    TimeToLive = 2,
    Geo = 3,
    Repair = 4,
    /// Index backfill: entries for items that existed before the index.
    Backfill = 5,
    /// The items of a restore or an import, as [`Entries`] for a table that is being loaded.
    Load = 8,
}

/// The identity of the client. It is sent with every forwarded request.
#[derive(Clone, PartialEq, Message)]
pub struct Caller {
    #[prost(string, tag = "1")]
    pub principal: String,
    #[prost(string, tag = "2")]
    pub account: String,
    #[prost(enumeration = "RequestClass", tag = "3")]
    pub class: i32,
    /// A trace id, logged by every node that handles the request.
    #[prost(string, tag = "4")]
    pub trace: String,
    /// Set by a proxy for a write of one item. The gateway removes it before it forwards the write.
    #[prost(message, optional, tag = "5")]
    pub idempotency_key: Option<IdempotencyKey>,
}

/// Lets a proxy send a write through another node when the first one does not respond. All nodes
/// use the same request ID and deadline, so the partition applies the write at most once.
/// Leaderless tables have no dedup table, and must not get a retry.
#[derive(Clone, Copy, PartialEq, Message)]
pub struct IdempotencyKey {
    #[prost(message, required, tag = "1")]
    pub id: RequestId,
    /// The HLC timestamp after which the write is not applied. If it does not fit the partition's
    /// clock, the write fails with [`Error::Unavailable`].
    #[prost(uint64, tag = "2")]
    pub deadline: u64,
    /// Another node may have proposed the write, or may still do so.
    #[prost(bool, tag = "3")]
    pub is_retry: bool,
    /// The lowest number among the writes that the proxy has not finished. The partition may forget
    /// the outcomes of the writes with lower numbers.
    #[prost(uint64, tag = "4")]
    pub floor: u64,
}

impl IdempotencyKey {
    /// Creates the key of a proxy's write. `origin` must be random for each process.
    pub fn new(origin: u64, number: u64, floor: u64, deadline: HlcTimestamp) -> IdempotencyKey {
        // The origins of nodes never have this bit.
        let origin = origin | 1 << 63;
        IdempotencyKey {
            id: RequestId { origin, number },
            deadline: deadline.0,
            is_retry: false,
            floor,
        }
    }

    /// Converts the error of one node to the error for the client. After a retry, only the
    /// partition's own decisions prove that the write had no effect.
    pub fn error_for_client(&self, error: Error) -> Error {
        match error {
            Error::ConditionFailed { .. }
            | Error::Conflict { .. }
            | Error::Validation(_)
            | Error::OutcomeUnknown(_) => error,
            _ if !self.is_retry => error,
            _ => Error::OutcomeUnknown(format!(
                "a node did not respond to the proxy, and the retry failed: {error}"
            )),
        }
    }
}

/// The attributes that a write returns, as in DynamoDB's `ReturnValues`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum ReturnValues {
    None = 0,
    AllOld = 1,
    UpdatedOld = 2,
    AllNew = 3,
    UpdatedNew = 4,
}

/// The change that a write makes to its item.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Action {
    /// Replaces the item with this encoded item.
    #[prost(bytes = "bytes", tag = "10")]
    Put(Bytes),
    /// Applies an update expression. Without one, the item is created with only its key.
    #[prost(message, tag = "11")]
    Update(Expression),
    #[prost(bool, tag = "12")]
    Delete(bool),
    /// Checks the condition and leaves the item unchanged. Used in transactions.
    #[prost(bool, tag = "13")]
    Check(bool),
    /// Applies a version from another region, or purges a tombstone.
    #[prost(message, tag = "141")]
    Replicate(crate::regions::Replicate),
}

/// A write of one item.
#[derive(Clone, PartialEq, Message)]
pub struct Write {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    /// The row key (`kv_model::encoding::key`).
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
    /// An encoded item that contains only the key attributes.
    #[prost(bytes = "bytes", tag = "3")]
    pub key: Bytes,
    #[prost(message, optional, tag = "4")]
    pub condition: Option<Expression>,
    #[prost(enumeration = "ReturnValues", tag = "5")]
    pub returns: i32,
    /// If the condition fails, returns the current item with the error.
    #[prost(bool, tag = "6")]
    pub return_on_failure: bool,
    #[prost(oneof = "Action", tags = "10, 11, 12, 13, 141")]
    pub action: Option<Action>,
    /// Returns the capacity that the write consumes in each index.
    #[prost(bool, tag = "20")]
    pub return_index_capacity: bool,
    /// Applies the write only if the item has this version. 0 accepts any version.
    #[prost(uint64, tag = "21")]
    pub expected_version: u64,
    /// Also checks an update against the size of its statement
    /// (`kv_model::expression::Update::statement_size`). A leader on an older build checks only the
    /// item size. That is harmless, so this field needs no version `Feature`.
    #[prost(bool, tag = "22")]
    pub check_statement_size: bool,
    /// Skips the item size limit. A transaction record needs this, because it lists all items of
    /// the transaction.
    #[prost(bool, tag = "23")]
    pub skip_size_limit: bool,
    /// Set only for a leaderless table.
    #[prost(message, optional, boxed, tag = "142")]
    pub quorum: Option<Box<QuorumOptions>>,
}

impl Write {
    /// The longest expression of a write, in bytes. Only legacy parameters can reach this, with
    /// about 20,000 attributes or values. A leader parses the text between its heartbeats.
    const TEXT_BYTES_MAX: usize = 256 << 10;

    /// Rejects a condition or an update that is too large.
    ///
    /// # Errors
    /// [`Error::Validation`].
    pub fn check_size(&self) -> Result<(), Error> {
        let update = match &self.action {
            Some(Action::Update(update)) => Some(update),
            _ => None,
        };
        for expression in update.into_iter().chain(&self.condition) {
            expression.check_size()?;
            if expression.text.len() > Self::TEXT_BYTES_MAX {
                return Err(Error::Validation(
                    "AttributeUpdates or Expected exceeds the limit of 256 KiB as an expression. \
                     Use fewer attributes or values per request."
                        .into(),
                ));
            }
        }
        Ok(())
    }
}

/// The capacity that a write consumes in one index.
#[derive(Clone, PartialEq, Message)]
pub struct IndexCapacity {
    #[prost(string, tag = "1")]
    pub index: String,
    #[prost(bool, tag = "2")]
    pub local: bool,
    /// Write capacity units, by DynamoDB's rules. 0 for a vector index.
    #[prost(uint64, tag = "3")]
    pub units: u64,
    /// Bytes written to a vector index, by DynamoDB's rules. 0 for other indexes.
    #[prost(uint64, tag = "4")]
    pub vector_bytes: u64,
}

/// The response to a [`Write`].
#[derive(Clone, PartialEq, Message)]
pub struct WriteResponse {
    /// The attributes selected by [`ReturnValues`], as an encoded item.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub attributes: Option<Bytes>,
    /// The item's size before the write (and in `new_size`, after it), in bytes by DynamoDB's
    /// rules. 0 if the item does not exist.
    #[prost(uint64, tag = "2")]
    pub old_size: u64,
    #[prost(uint64, tag = "3")]
    pub new_size: u64,
    /// The HLC timestamp of the version that was written.
    #[prost(uint64, tag = "4")]
    pub version: u64,
    /// The indexes that the write changed, if [`Write::return_index_capacity`] was set.
    #[prost(message, repeated, tag = "20")]
    pub indexes: Vec<IndexCapacity>,
    /// A lower bound on the size of the item collection, in bytes. Set only for large collections.
    #[prost(uint64, tag = "21")]
    pub collection_bytes: u64,
    /// Set if the write had [`Write::quorum`] and has left no other sibling.
    #[prost(message, optional, boxed, tag = "22")]
    pub causality: Option<Box<Causality>>,
}

impl WriteResponse {
    /// The size by which the write is charged, in bytes: the larger of the old and the new item.
    pub fn billed_size(&self) -> u64 {
        self.old_size.max(self.new_size)
    }
}

/// A read of one item.
#[derive(Clone, PartialEq, Message)]
pub struct Get {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
    #[prost(enumeration = "Consistency", tag = "3")]
    pub consistency: i32,
    /// Marks the read as part of a transaction. It fails with a conflict if another transaction has
    /// prepared the item, and returns a version even if the item does not exist.
    #[prost(bool, tag = "20")]
    pub transactional: bool,
    /// Returns only the version. Applies to transactional reads.
    #[prost(bool, tag = "21")]
    pub version_only: bool,
    /// Set only for a leaderless table.
    #[prost(message, optional, boxed, tag = "22")]
    pub quorum: Option<Box<QuorumOptions>>,
}

/// The response to a [`Get`].
#[derive(Clone, PartialEq, Message)]
pub struct GetResponse {
    /// The encoded item, if it exists.
    #[prost(bytes = "bytes", optional, tag = "1")]
    pub item: Option<Bytes>,
    /// The item's HLC timestamp. If a transactional read finds no item, the value differs between
    /// two reads whenever the item may have existed between them.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Set if the request had [`Get::quorum`].
    #[prost(message, optional, boxed, tag = "3")]
    pub causality: Option<Box<Causality>>,
}

impl GetResponse {
    /// The encoded items for which the read is charged: its siblings, or else its item.
    pub fn billed_items(&self) -> impl Iterator<Item = &Bytes> {
        let siblings = self.causality.as_ref().map_or(&[][..], |it| &it.siblings);
        let alone = self.item.iter().filter(move |_| siblings.is_empty());
        alone.chain(siblings.iter().filter_map(|it| it.item.as_ref()))
    }
}

/// A request for one page of a query or scan: the items in the row range `[start, end)`, in
/// ascending order or backwards from `end`.
///
/// The page ends after `limit` scanned items, after `max_bytes` of scanned items, or at the end of
/// the range. It ends earlier if its expressions are expensive.
#[derive(Clone, PartialEq, Message)]
pub struct Page {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "3")]
    pub end: Bytes,
    #[prost(bool, tag = "4")]
    pub reverse: bool,
    /// The maximum number of items to scan. 0 means no limit.
    #[prost(uint32, tag = "5")]
    pub limit: u32,
    #[prost(uint64, tag = "6")]
    pub max_bytes: u64,
    #[prost(message, optional, tag = "7")]
    pub filter: Option<Expression>,
    #[prost(message, optional, tag = "8")]
    pub projection: Option<Expression>,
    /// Returns only the count, without items.
    #[prost(bool, tag = "9")]
    pub count_only: bool,
    #[prost(enumeration = "Consistency", tag = "10")]
    pub consistency: i32,
    /// The number of the local index to read. 0 reads the table's items.
    #[prost(uint32, tag = "20")]
    pub index: u32,
    /// Returns the base table's items instead of the local index entries.
    #[prost(bool, tag = "21")]
    pub fetch: bool,
    /// Set only for a leaderless table.
    #[prost(message, optional, boxed, tag = "22")]
    pub quorum: Option<Box<QuorumOptions>>,
    /// The number of tombstones that the earlier parts of the client's page have skipped. A
    /// leaderless table reads that many more rows, so a small limit takes few rounds.
    #[prost(uint32, tag = "23")]
    pub tombstones: u32,
    /// Returns only the nearest of the items that pass the filter, in no particular order. A page
    /// that spans several partitions returns the nearest of each.
    #[prost(message, optional, boxed, tag = "24")]
    pub nearest: Option<Box<VectorQuery>>,
}

impl Page {
    /// The length of the filter and the projection with their placeholders, in bytes.
    pub fn expression_bytes(&self) -> usize {
        let expressions = self.filter.iter().chain(&self.projection);
        expressions.map(prost::Message::encoded_len).sum()
    }
}

/// The response to a [`Page`].
#[derive(Clone, PartialEq, Message)]
pub struct PageResponse {
    /// The encoded items that passed the filter, after projection.
    #[prost(bytes = "bytes", repeated, tag = "1")]
    pub items: Vec<Bytes>,
    /// The number of items that passed the filter.
    #[prost(uint64, tag = "2")]
    pub count: u64,
    /// The number of items scanned.
    #[prost(uint64, tag = "3")]
    pub scanned: u64,
    /// The total size of the scanned items, in bytes by DynamoDB's rules.
    #[prost(uint64, tag = "4")]
    pub bytes: u64,
    /// The row key of the last scanned item, if the page ended before the end of the range.
    #[prost(bytes = "bytes", optional, tag = "5")]
    pub last: Option<Bytes>,
    /// The size of the items fetched from the base table, in 4 KiB units, rounded up per item.
    #[prost(uint64, tag = "20")]
    pub fetched: u64,
    /// The bound at which the rest of the range begins, in either scan direction. Set instead of
    /// `last` if the page ended among deleted rows, or at the end of a partition that was split
    /// after the request was routed.
    #[prost(bytes = "bytes", optional, tag = "50")]
    pub resume_at: Option<Bytes>,
    /// The number of tombstones of a global or leaderless table that were skipped. The rows that
    /// the scan of a sparse local index has skipped count as some.
    #[prost(uint64, tag = "141")]
    pub tombstones: u64,
}

/// The bytes that a tombstone counts toward the size limit of a page. An outage of another region
/// can leave any number of them in a row, and a client must be able to page past them.
const TOMBSTONE_BYTES: u64 = 16;

impl PageResponse {
    /// Returns the bytes that count toward the page's size limit: the scanned items or local index
    /// entries, plus the base items fetched for them, each rounded up (DynamoDB Developer Guide,
    /// "Local secondary indexes"). Skipped tombstones also count.
    pub fn charged_bytes(&self) -> u64 {
        self.bytes + self.fetched * FETCH_UNIT_BYTES + self.tombstones * TOMBSTONE_BYTES
    }
}

/// An index entry derived from one version of an item.
#[derive(Clone, PartialEq, Message)]
pub struct Entry {
    #[prost(bytes = "bytes", tag = "1")]
    pub row: Bytes,
    /// The complete record, with the item's version as its timestamp. It is a tombstone if the item
    /// no longer has an entry at this row.
    #[prost(bytes = "bytes", tag = "2")]
    pub record: Bytes,
    /// Removes the tombstone with this version, because no older entry can still arrive.
    #[prost(bool, tag = "3")]
    pub purge: bool,
    /// If nonzero, `record` is a transaction record that replaces exactly this version. An empty
    /// `record` deletes that version. The entry is skipped while a write to its row is in progress.
    #[prost(uint64, tag = "4")]
    pub expected_version: u64,
}

/// A batch of global index entries for one partition.
///
/// An entry is applied only if it is newer than the stored one, so entries may arrive late, twice
/// or out of order. The same request closes and deletes transaction records in batches.
#[derive(Clone, PartialEq, Message)]
pub struct Entries {
    /// The keyspace of the index.
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<Entry>,
}

/// The column family that a [`Rows`] request reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RowSource {
    Data = 0,
    ChangeLog = 1,
}

/// A request for the raw rows `[start, end)` of one partition.
#[derive(Clone, PartialEq, Message)]
pub struct Rows {
    #[prost(uint64, tag = "1")]
    pub group: u64,
    #[prost(enumeration = "RowSource", tag = "2")]
    pub source: i32,
    #[prost(bytes = "bytes", tag = "3")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "4")]
    pub end: Bytes,
    /// The response ends after this many bytes have been scanned.
    #[prost(uint64, tag = "5")]
    pub max_bytes: u64,
    /// The maximum number of rows to return. 0 means no limit.
    #[prost(uint32, tag = "6")]
    pub max_rows: u32,
    /// Returns only expired items.
    #[prost(message, optional, tag = "7")]
    pub expired: Option<TtlFilter>,
    #[prost(enumeration = "Consistency", tag = "8")]
    pub consistency: i32,
    /// Reads backwards from `end`.
    #[prost(bool, tag = "9")]
    pub reverse: bool,
    /// Whether the rows are for the page of a client. The response may then end among deleted rows,
    /// so that its `last` is not the key of a row.
    #[prost(bool, tag = "10")]
    pub is_page: bool,
}

impl Rows {
    /// Returns a strongly consistent request for the changes that follow `position` in a
    /// partition's change log. An empty position selects the whole log.
    #[must_use]
    pub fn changes_after(group: GroupId, position: &[u8], max_bytes: u64) -> Rows {
        Rows {
            group: group.0,
            source: RowSource::ChangeLog as i32,
            start: key_after(group, position),
            end: log_end(group),
            max_bytes,
            consistency: Consistency::Strong as i32,
            ..Default::default()
        }
    }

    /// Returns a strongly consistent request for only the state of a partition's change log. Its
    /// range is empty.
    #[must_use]
    pub fn change_log_state(group: u64) -> Rows {
        Rows {
            group,
            source: RowSource::ChangeLog as i32,
            start: Bytes::from_static(b"\0"),
            end: Bytes::from_static(b"\0"),
            max_bytes: 1,
            consistency: Consistency::Strong as i32,
            ..Default::default()
        }
    }
}

/// Selects items whose TTL attribute is greater than `after_s` and less than `before_s`. Times are
/// in seconds since the Unix epoch.
#[derive(Clone, PartialEq, Message)]
pub struct TtlFilter {
    #[prost(string, tag = "1")]
    pub attribute: String,
    #[prost(uint64, tag = "2")]
    pub before_s: u64,
    #[prost(uint64, tag = "3")]
    pub after_s: u64,
}

/// The response to [`Rows`].
#[derive(Clone, PartialEq, Message)]
pub struct RowsResponse {
    #[prost(message, repeated, tag = "1")]
    pub rows: Vec<Row>,
    /// The last row scanned, if the response ended before the end of the range.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub last: Option<Bytes>,
    /// The state of the partition's change log consumers at the time of the read.
    #[prost(message, optional, tag = "3")]
    pub log: Option<ChangeLogState>,
    /// With a TTL filter: the earliest expiry of the items that were scanned and have not expired,
    /// in seconds since the Unix epoch.
    #[prost(uint64, optional, tag = "4")]
    pub next_expiry_s: Option<u64>,
}

#[derive(Clone, PartialEq, Message)]
pub struct Row {
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// The state of a partition's change log.
#[derive(Clone, PartialEq, Message)]
pub struct ChangeLogState {
    #[prost(uint64, tag = "1")]
    pub range_version: u64,
    #[prost(message, repeated, tag = "2")]
    pub consumers: Vec<Consumer>,
    /// The change log offset after the last applied change.
    #[prost(bytes = "bytes", tag = "3")]
    pub applied: Bytes,
    /// The partition's counts of items and index entries. Only their sum over all partitions of a
    /// table is meaningful.
    #[prost(message, repeated, tag = "4")]
    pub counts: Vec<Count>,
    /// With `end`, the partition's range of rows. It is the range at the time of the read.
    #[prost(bytes = "bytes", tag = "80")]
    pub start: Bytes,
    #[prost(bytes = "bytes", tag = "81")]
    pub end: Bytes,
    /// The greatest applied HLC timestamp.
    #[prost(uint64, tag = "82")]
    pub timestamp: u64,
    /// No change after the offset `logged_bytes` has a version at or below this HLC timestamp.
    #[prost(uint64, tag = "83")]
    pub resolved: u64,
    #[prost(uint64, tag = "84")]
    pub logged_bytes: u64,
    /// The table was deleted, and the partition's items with it.
    #[prost(bool, tag = "85")]
    pub emptied: bool,
}

/// One attempt of a transaction, as its participants see it.
#[derive(Clone, PartialEq, Eq, Hash, Message)]
pub struct Attempt {
    /// The HLC timestamp of the attempt's start, followed by its coordinator. Orders the attempts
    /// that share a transaction record.
    #[prost(bytes = "bytes", tag = "1")]
    pub id: Bytes,
    /// The keyspace of the transaction record. `record` is its row key.
    #[prost(uint64, tag = "2")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "3")]
    pub record: Bytes,
    /// An encoded item that contains only the transaction record's key.
    #[prost(bytes = "bytes", tag = "4")]
    pub key: Bytes,
    /// The HLC timestamp until which the attempt may commit. After it, any node may abort it.
    #[prost(uint64, tag = "5")]
    pub expires: u64,
}

/// Evaluates a write and stores the result as an intent beside the item, until [`Finish`] commits
/// or discards it.
#[derive(Clone, PartialEq, Message)]
pub struct Prepare {
    #[prost(message, required, tag = "1")]
    pub write: Write,
    #[prost(message, required, tag = "2")]
    pub attempt: Attempt,
}

/// Commits or aborts an attempt at one item. Does nothing unless this attempt has prepared the
/// item.
#[derive(Clone, PartialEq, Message)]
pub struct Finish {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
    /// [`Attempt::id`].
    #[prost(bytes = "bytes", tag = "3")]
    pub attempt: Bytes,
    #[prost(bool, tag = "4")]
    pub commit: bool,
    /// For a commit, the HLC timestamp that all of the transaction's writes get as their version.
    #[prost(uint64, tag = "80")]
    pub commit_timestamp: u64,
}

/// A request for one item or one range.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Operation {
    #[prost(message, tag = "10")]
    Write(Write),
    #[prost(message, tag = "11")]
    Get(Get),
    #[prost(message, tag = "12")]
    Page(Page),
    #[prost(message, tag = "20")]
    Entries(Entries),
    #[prost(message, tag = "21")]
    Rows(Rows),
    #[prost(message, tag = "40")]
    Prepare(Prepare),
    #[prost(message, tag = "41")]
    Finish(Finish),
    #[prost(message, tag = "80")]
    Archive(crate::ArchiveRequest),
}

impl Operation {
    /// Whether the operation may have changed data when its outcome is unknown.
    pub fn is_mutation(&self) -> bool {
        matches!(
            self,
            Operation::Write(_) | Operation::Prepare(_) | Operation::Finish(_)
        )
    }

    /// Whether the operation is a read of items that a follower may serve without a lease.
    pub fn is_eventual_read(&self) -> bool {
        match self {
            Operation::Get(get) => get.consistency() == Consistency::Eventual,
            Operation::Page(page) => page.consistency() == Consistency::Eventual,
            _ => false,
        }
    }

    /// Returns the write to evaluate, if the operation contains one.
    pub fn write(&self) -> Option<&Write> {
        match self {
            Operation::Write(write) => Some(write),
            Operation::Prepare(prepare) => Some(&prepare.write),
            _ => None,
        }
    }
}

/// The response to an [`Operation`]. All operations that change data return `Write`.
#[derive(Clone, PartialEq, prost::Oneof)]
pub enum Response {
    #[prost(message, tag = "10")]
    Write(WriteResponse),
    #[prost(message, tag = "11")]
    Get(GetResponse),
    #[prost(message, tag = "12")]
    Page(PageResponse),
    #[prost(message, tag = "21")]
    Rows(RowsResponse),
}
