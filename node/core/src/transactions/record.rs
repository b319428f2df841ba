//! The transaction record: an item in the internal table, keyed by account and client token.
//!
//! | Attribute | Content |
//! | --- | --- |
//! | `k` | The account and token. |
//! | `s` | The state: `c` for committed, `a` for aborted. |
//! | `a` | The committed attempt, or the greatest aborted attempt. |
//! | `d` | The digest of the request. Committed records only. |
//! | `p` | The transaction's items. Committed records only, needed until they are closed. |
//! | `t` | The commit time in milliseconds. Committed records only, needed until they are closed. |
//! | `c` | The commit timestamp. Committed records only, needed until they are closed. |
//! | `z` | The billed size of each item, to charge a retry. Committed records only. |
//! | `e` | The expiry time in seconds. |
//!
//! A committed record gets its expiry only after all of its intents are resolved. It is then
//! *closed*.
//!
//! All attempts with one token share the record, and a decision is never reversed:
//! - A commit is final until the record expires, which is long after every other attempt's time to
//!   commit has passed.
//! - An abort prevents that attempt and all earlier ones from committing. A later attempt may
//!   commit.

use std::collections::BTreeMap;

use bytes::Bytes;
use kv_model::Number;
use kv_model::encoding::item;
use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key, token};
use kv_model::value::{AttributeValue, Item};
use prost::Message;

use crate::api::{Action, Attempt, Consistency, Entry, Expression, Get, Page, Write};
use crate::partition::encode_record;
use crate::partition::intents::AttemptStatus;
use crate::stored::Undecodable;
use crate::time::HlcTimestamp;

pub const KEY: &str = "k";
pub const EXPIRES: &str = "e";
const STATE: &str = "s";
const ATTEMPT: &str = "a";
const DIGEST: &str = "d";
const ITEMS: &str = "p";
const SIZES: &str = "z";
const AT: &str = "t";
const COMMIT_TIMESTAMP: &str = "c";
const COMMITTED: &str = "c";
const ABORTED: &str = "a";

/// How long a client token stays valid after its transaction, in seconds.
pub const TOKEN_TTL_S: u64 = 600;
/// How long the record of an aborted attempt is kept, in seconds. This is longer than any attempt
/// can be in flight.
const ABORTED_TTL_S: u64 = 3600;
/// The age at which a committed record that is not closed counts as orphaned, in milliseconds.
const ORPHANED_AFTER_MS: u64 = 10_000;
/// The page size of the scan for orphaned records, in bytes.
const PAGE_BYTES: u64 = 256 << 10;

/// The location of an item that a transaction includes.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct ItemLocation {
    #[prost(uint64, tag = "1")]
    pub table: u64,
    #[prost(bytes = "bytes", tag = "2")]
    pub row: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct ItemLocations {
    #[prost(message, repeated, tag = "1")]
    places: Vec<ItemLocation>,
}

#[derive(Clone, PartialEq, Message)]
struct Sizes {
    #[prost(uint64, repeated, tag = "1")]
    sizes: Vec<u64>,
}

/// A parsed transaction record.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    pub committed: bool,
    pub attempt: Bytes,
    /// The version of the transaction's writes, or 0 if the record does not hold it.
    pub commit_timestamp: HlcTimestamp,
    pub digest: Bytes,
    pub items: Vec<ItemLocation>,
    /// The billed size of each item in bytes; empty for a transaction without a token.
    pub sizes: Vec<u64>,
    /// The encoded item that holds only the record's key.
    pub key: Bytes,
    /// The value of the key attribute, from which the row key is derived.
    name: Bytes,
}

impl Record {
    /// Parses an encoded item.
    ///
    /// # Errors
    /// Fails if the item is not a valid record.
    pub fn parse(encoded: &[u8]) -> Result<Record, Undecodable> {
        let mut item = item::decode(encoded).map_err(invalid)?;
        let mut bytes = |name: &str| match item.remove(name) {
            Some(AttributeValue::B(bytes)) => Ok(Some(bytes)),
            None => Ok(None),
            Some(_) => Err(invalid(format!("attribute {name} has the wrong type"))),
        };
        let name = bytes(KEY)?.ok_or_else(|| invalid("it has no key"))?;
        let attempt = bytes(ATTEMPT)?.ok_or_else(|| invalid("it has no attempt"))?;
        let digest = bytes(DIGEST)?.unwrap_or_default();
        let places = ItemLocations::decode(bytes(ITEMS)?.unwrap_or_default());
        let sizes = Sizes::decode(bytes(SIZES)?.unwrap_or_default());
        let committed = match item.get(STATE) {
            Some(AttributeValue::S(state)) if state == COMMITTED => true,
            Some(AttributeValue::S(state)) if state == ABORTED => false,
            _ => return Err(invalid("its state is unknown")),
        };
        let commit_timestamp = match item.get(COMMIT_TIMESTAMP) {
            None => Some(0),
            Some(AttributeValue::N(number)) => number.to_string().parse().ok(),
            Some(_) => None,
        };
        let commit_timestamp =
            commit_timestamp.ok_or_else(|| invalid("its commit timestamp is invalid"))?;
        Ok(Record {
            committed,
            attempt,
            commit_timestamp: HlcTimestamp(commit_timestamp),
            digest,
            items: places.map_err(invalid)?.places,
            sizes: sizes.map_err(invalid)?.sizes,
            key: key_item(&name),
            name,
        })
    }

    /// Returns the status of `attempt`.
    pub fn status(&self, attempt: &[u8]) -> AttemptStatus {
        match self.committed {
            true if self.attempt == attempt => AttemptStatus::Committed(self.commit_timestamp),
            // Another attempt has used the token. This attempt cannot commit while the record
            // exists, but the record may expire.
            true => AttemptStatus::Pending,
            false if &self.attempt[..] >= attempt => AttemptStatus::Aborted,
            false => AttemptStatus::Pending,
        }
    }

    /// Returns the record's row key in `table`.
    pub fn row(&self, table: u64) -> Bytes {
        row_of(table, &self.name)
    }
}

fn invalid(why: impl Into<crate::stored::Source>) -> Undecodable {
    Undecodable::new("a transaction record", why)
}

/// Returns the key attribute of an attempt's record. The attempt may come from a stored intent.
fn key_of(attempt: &Attempt) -> Result<Item, Undecodable> {
    const WHAT: &str = "the record key of a transaction";
    let key = item::decode(&attempt.key).map_err(|why| Undecodable::new(WHAT, why))?;
    match key.get(KEY) {
        Some(AttributeValue::B(_)) => Ok(key),
        _ => Err(Undecodable::new(WHAT, "it lacks the key attribute")),
    }
}

fn key_item(name: &[u8]) -> Bytes {
    encode([(KEY, AttributeValue::B(Bytes::copy_from_slice(name)))])
}

fn row_of(table: u64, name: &[u8]) -> Bytes {
    let partition = partition_key(&[Part::B(name)]);
    row_key(table, token(&partition), &partition, ITEM_INDEX, &[]).into()
}

fn encode<const N: usize>(attributes: [(&str, AttributeValue); N]) -> Bytes {
    item::encode(&as_item(attributes))
}

fn as_item<const N: usize>(attributes: [(&str, AttributeValue); N]) -> Item {
    let attributes = attributes.into_iter();
    attributes
        .map(|(name, value)| (name.to_owned(), value))
        .collect()
}

fn bytes(value: &Bytes) -> AttributeValue {
    AttributeValue::B(value.clone())
}

fn packed(sizes: &[u64]) -> AttributeValue {
    let sizes = sizes.to_vec();
    AttributeValue::B(Sizes { sizes }.encode_to_vec().into())
}

fn number(value: u64) -> AttributeValue {
    AttributeValue::N(Number::from(value))
}

fn text(value: &str) -> AttributeValue {
    AttributeValue::S(value.to_owned())
}

fn expression<const N: usize>(source: &str, values: [(&str, AttributeValue); N]) -> Expression {
    Expression {
        text: source.to_owned(),
        names: BTreeMap::new(),
        values: encode(values),
    }
}

/// Creates an attempt. Its record is keyed by `account` and `token`, or by `id` if there is no
/// token. The caller must set `expires`.
pub fn attempt(table: u64, account: &str, token: Option<&str>, id: Bytes) -> Attempt {
    let mut name = account.as_bytes().to_vec();
    match token {
        Some(token) => {
            name.push(0);
            name.extend_from_slice(token.as_bytes());
        }
        None => {
            name.push(1);
            name.extend_from_slice(&id);
        }
    }
    Attempt {
        record: row_of(table, &name),
        key: key_item(&name),
        table,
        id,
        expires: 0,
    }
}

/// Returns a strong read of the attempt's record.
pub fn get(attempt: &Attempt) -> Get {
    Get {
        table: attempt.table,
        row: attempt.record.clone(),
        consistency: Consistency::Strong as i32,
        ..Default::default()
    }
}

fn decide(attempt: &Attempt, decided: Item) -> Result<Write, Undecodable> {
    let mut whole = key_of(attempt)?;
    whole.extend(decided);
    let free = "attribute_not_exists(k) OR (s = :aborted AND a < :me)";
    Ok(Write {
        table: attempt.table,
        row: attempt.record.clone(),
        key: attempt.key.clone(),
        condition: Some(expression(
            free,
            [(":aborted", text(ABORTED)), (":me", bytes(&attempt.id))],
        )),
        return_on_failure: true,
        skip_size_limit: true,
        action: Some(Action::Put(item::encode(&whole))),
        ..Default::default()
    })
}

/// Returns the write that commits the attempt. If the record forbids that, the condition fails and
/// returns the record.
///
/// # Errors
/// Fails if the attempt's key cannot be decoded.
pub fn commit(
    attempt: &Attempt,
    digest: &Bytes,
    places: Vec<ItemLocation>,
    sizes: &[u64],
    commit_timestamp: HlcTimestamp,
    now_ms: u64,
) -> Result<Write, Undecodable> {
    let places = ItemLocations { places }.encode_to_vec();
    decide(
        attempt,
        as_item([
            (STATE, text(COMMITTED)),
            (ATTEMPT, bytes(&attempt.id)),
            (DIGEST, bytes(digest)),
            (ITEMS, AttributeValue::B(places.into())),
            (SIZES, packed(sizes)),
            (AT, number(now_ms)),
            (COMMIT_TIMESTAMP, number(commit_timestamp.0)),
        ]),
    )
}

/// Returns the write that aborts the attempt, unless the record has already decided it or is
/// committed.
///
/// # Errors
/// Fails if the attempt's key cannot be decoded.
pub fn abort(attempt: &Attempt, now_ms: u64) -> Result<Write, Undecodable> {
    // The record must outlive the attempt, or the attempt could still commit. The local wall clock
    // may be hours behind.
    let now_ms = now_ms.max(HlcTimestamp(attempt.expires).wall_ms());
    decide(
        attempt,
        as_item([
            (STATE, text(ABORTED)),
            (ATTEMPT, bytes(&attempt.id)),
            (EXPIRES, number(now_ms / 1000 + ABORTED_TTL_S)),
        ]),
    )
}

/// Returns a write that changes only the version of a record that another attempt has committed.
/// The new HLC timestamp shows whether this attempt has expired.
pub fn touch(attempt: &Attempt) -> Write {
    update(
        attempt.table,
        attempt.record.clone(),
        attempt.key.clone(),
        ("SET s = s", []),
        ("s = :committed", [(":committed", text(COMMITTED))]),
    )
}

/// Returns the entry that closes a record once all of its intents are resolved. It applies only if
/// the record still has `version`. The record expires [`TOKEN_TTL_S`] seconds after `committed`.
///
/// # Errors
/// Fails if the attempt's key cannot be decoded.
pub fn close_entry(
    attempt: &Attempt,
    digest: &Bytes,
    sizes: &[u64],
    version: u64,
    committed: HlcTimestamp,
) -> Result<Entry, Undecodable> {
    let mut whole = key_of(attempt)?;
    whole.extend(as_item([
        (STATE, text(COMMITTED)),
        (ATTEMPT, bytes(&attempt.id)),
        (DIGEST, bytes(digest)),
        (SIZES, packed(sizes)),
        (EXPIRES, number(expiry_s(committed))),
    ]));
    Ok(Entry {
        row: attempt.record.clone(),
        // The command that carries this entry has a later timestamp than `version`, and every
        // subsequent write has a later one still.
        record: encode_record(HlcTimestamp(version + 1), &item::encode(&whole)),
        purge: false,
        expected_version: version,
    })
}

fn expiry_s(committed: HlcTimestamp) -> u64 {
    committed.wall_ms() / 1000 + TOKEN_TTL_S
}

/// Like [`close_entry`], but returns a conditional write, for callers that do not know the record's
/// version.
pub fn close(
    table: u64,
    row: Bytes,
    key: Bytes,
    attempt: &Bytes,
    committed: HlcTimestamp,
) -> Write {
    let at = expiry_s(committed);
    update(
        table,
        row,
        key,
        ("SET e = :at REMOVE p, c", [(":at", number(at))]),
        (
            "a = :me AND s = :committed",
            [(":me", bytes(attempt)), (":committed", text(COMMITTED))],
        ),
    )
}

fn update<const N: usize, const M: usize>(
    table: u64,
    row: Bytes,
    key: Bytes,
    (change, values): (&str, [(&str, AttributeValue); N]),
    (condition, expected): (&str, [(&str, AttributeValue); M]),
) -> Write {
    Write {
        table,
        row,
        key,
        condition: Some(expression(condition, expected)),
        skip_size_limit: true,
        action: Some(Action::Update(expression(change, values))),
        ..Default::default()
    }
}

/// Returns a request for a page of orphaned records: committed long ago, but not closed.
pub fn orphans(table: u64, start: Bytes, end: Bytes, now_ms: u64) -> Page {
    let before = number(now_ms.saturating_sub(ORPHANED_AFTER_MS));
    Page {
        table,
        start,
        end,
        max_bytes: PAGE_BYTES,
        filter: Some(expression(
            "s = :committed AND attribute_not_exists(e) AND t < :before",
            [(":committed", text(COMMITTED)), (":before", before)],
        )),
        consistency: Consistency::Strong as i32,
        ..Default::default()
    }
}

#[cfg(test)]
mod tests {
    use kv_model::encoding::key::tuple;
    use kv_model::value::ITEM_SIZE_MAX;

    use super::*;
    use crate::api::Error;
    use crate::partition::evaluate::{Parsed, evaluate};

    fn named(id: u8) -> Attempt {
        attempt(7, "account", Some("token"), vec![id].into())
    }

    /// Applies a write to the record. Returns whether its condition held.
    fn apply(record: &mut Option<Bytes>, write: &Write) -> bool {
        match evaluate(record.as_deref(), write, &Parsed::of(write).unwrap()) {
            Ok(mutation) => {
                *record = mutation.new;
                true
            }
            Err(Error::ConditionFailed { item }) => {
                if write.return_on_failure {
                    assert_eq!(&item, record);
                }
                false
            }
            Err(error) => panic!("{error}"),
        }
    }

    fn status(record: &Option<Bytes>, id: u8) -> AttemptStatus {
        match record {
            Some(record) => Record::parse(record).unwrap().status(&[id]),
            None => AttemptStatus::Pending,
        }
    }

    const COMMITTED_AT: HlcTimestamp = HlcTimestamp(u64::MAX - 1);

    fn commit_of(id: u8) -> Write {
        let place = ItemLocation {
            table: 1,
            row: Bytes::from_static(b"row"),
        };
        commit(
            &named(id),
            &Bytes::from_static(b"digest"),
            vec![place],
            &[9000],
            COMMITTED_AT,
            5000,
        )
        .unwrap()
    }

    #[test]
    fn decisions_are_final() {
        // Try every sequence of four commits or aborts of three attempts. No attempt may be decided
        // both ways.
        for steps in 0..6_u32.pow(4) {
            let mut record = None;
            let mut decided = [None; 3];
            for step in 0..4 {
                let choice = steps / 6_u32.pow(step) % 6;
                let (id, commits) = ((choice / 2) as u8, choice % 2 == 0);
                let write = if commits {
                    commit_of(id)
                } else {
                    abort(&named(id), 1000).unwrap()
                };
                apply(&mut record, &write);
                for id in 0..3 {
                    let now = status(&record, id);
                    if let Some(before) = decided[id as usize] {
                        let same = now == before
                            || before == AttemptStatus::Aborted && now == AttemptStatus::Pending;
                        assert!(same, "{before:?} became {now:?} after {steps}");
                    }
                    if now == AttemptStatus::Committed(COMMITTED_AT)
                        || now == AttemptStatus::Aborted
                    {
                        decided[id as usize] = Some(now);
                    }
                }
                assert!(
                    decided
                        .iter()
                        .filter(|d| **d == Some(AttemptStatus::Committed(COMMITTED_AT)))
                        .count()
                        <= 1
                );
            }
        }
    }

    #[test]
    fn abort_blocks_only_earlier_attempts() {
        let mut record = None;
        assert!(apply(&mut record, &abort(&named(2), 1000).unwrap()));
        assert!(!apply(&mut record, &commit_of(1)) && !apply(&mut record, &commit_of(2)));
        assert!(apply(&mut record, &commit_of(3)));
        assert!(!apply(&mut record, &abort(&named(4), 1000).unwrap()));
        assert_eq!(status(&record, 3), AttemptStatus::Committed(COMMITTED_AT));
    }

    #[test]
    fn abort_outlives_attempt_despite_clock_skew() {
        let attempt = Attempt {
            expires: HlcTimestamp::from_wall(9_000_000).0,
            ..named(1)
        };
        for (now_ms, from_s) in [(5_000, 9_000), (10_000_000, 10_000)] {
            let mut record = None;
            assert!(apply(&mut record, &abort(&attempt, now_ms).unwrap()));
            let expires = item::get(record.as_ref().unwrap(), EXPIRES).unwrap();
            assert_eq!(expires, Some(number(from_s + ABORTED_TTL_S)));
        }
    }

    #[test]
    fn closing_sets_expiry() {
        let mut record = None;
        apply(&mut record, &commit_of(3));
        let parsed = Record::parse(record.as_ref().unwrap()).unwrap();
        assert_eq!(
            (parsed.items.len(), &parsed.digest[..]),
            (1, &b"digest"[..])
        );
        assert_eq!(parsed.row(7), named(3).record);
        let done = close(
            7,
            parsed.row(7),
            parsed.key.clone(),
            &parsed.attempt,
            HlcTimestamp::from_wall(5000),
        );
        assert!(apply(&mut record, &done));
        let expires = item::get(record.as_ref().unwrap(), EXPIRES).unwrap();
        assert_eq!(expires, Some(number(605)));
        assert!(apply(&mut record, &touch(&named(4))));
        assert_eq!(
            status(&record, 3),
            AttemptStatus::Committed(HlcTimestamp(0))
        );
        // Both ways of closing a record give the same result.
        let entry = close_entry(
            &named(3),
            &parsed.digest,
            &[9000],
            9,
            HlcTimestamp::from_wall(5000),
        )
        .unwrap();
        let stored = kv_model::encoding::record::Record::parse(&entry.record).unwrap();
        assert_eq!((entry.expected_version, stored.clock), (9, 10));
        assert_eq!(
            Record::parse(stored.payload).unwrap(),
            Record::parse(&record.unwrap()).unwrap()
        );
        assert_eq!(item::get(stored.payload, EXPIRES).unwrap(), expires);
    }

    #[test]
    fn holds_100_items_with_longest_keys() {
        // A zero byte takes two bytes in a row key.
        let partition = partition_key(&[Part::B(&[0; 2048])]);
        let sort = tuple(&[Part::B(&[0; 1024])]);
        let place = |table| ItemLocation {
            table,
            row: row_key(table, 7, &partition, ITEM_INDEX, &sort).into(),
        };
        let places: Vec<ItemLocation> = (0..100).map(place).collect();
        let mut record = None;
        let write = commit(
            &named(3),
            &Bytes::new(),
            places.clone(),
            &[],
            COMMITTED_AT,
            5000,
        )
        .unwrap();
        assert!(apply(&mut record, &write));
        assert!(record.as_ref().unwrap().len() > ITEM_SIZE_MAX);
        assert!(apply(&mut record, &touch(&named(4))));
        let parsed = Record::parse(record.as_ref().unwrap()).unwrap();
        assert_eq!(parsed.items, places);
    }

    #[test]
    fn rejects_invalid_records() {
        for bad in [&b""[..], b"\xff", &encode([("k", text("x"))])] {
            assert!(Record::parse(bad).is_err());
        }
    }

    #[test]
    fn no_record_is_written_without_its_key() {
        for key in [crate::stored::fixtures::GARBAGE, encode([])] {
            let (attempt, digest) = (Attempt { key, ..named(1) }, Bytes::new());
            assert!(abort(&attempt, 0).is_err());
            assert!(commit(&attempt, &digest, Vec::new(), &[], COMMITTED_AT, 0).is_err());
            assert!(close_entry(&attempt, &digest, &[], 1, COMMITTED_AT).is_err());
        }
    }
}
