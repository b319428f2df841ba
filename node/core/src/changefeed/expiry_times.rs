//! What a leader knows about the expiry times in its partition, so that TTL reads only the rows
//! among which an item can have expired.
//!
//! The partition's tokens are divided into equal *buckets*. A pass reads those that are due.
//!
//! Invariant: no item expires before the time of its bucket, unless the current pass has yet to
//! read or to delete it. A pass clears the times before it reads, and reads and writes only lower
//! them.

use std::ops::Range;

use bytes::Bytes;

use crate::api::TtlFilter;
use crate::partition::command::ReplicaState;
use crate::read::expiry_of_row;
use crate::store::{Batch, ColumnFamily, Op};

const BUCKETS: usize = 64;

#[derive(Debug)]
pub(super) struct ExpiryTimes {
    rows: Range<Bytes>,
    /// The filter at the beginning of the last pass.
    filter: TtlFilter,
    /// In seconds since the Unix epoch, or 0 for a bucket that must be read again.
    earliest_s: [u64; BUCKETS],
    /// The buckets of the current pass. It has ended if there are none.
    pass: [bool; BUCKETS],
    /// The pages of the pass that have found little. The first pass counts none.
    pub sparse_pages: Option<u64>,
}

/// The table and the upper half of the token of a key.
fn position(key: &[u8]) -> u128 {
    u128::from_be_bytes(std::array::from_fn(|at| key.get(at).copied().unwrap_or(0)))
}

impl ExpiryTimes {
    /// Begins a pass over the whole partition.
    pub fn new(state: &ReplicaState, filter: TtlFilter) -> ExpiryTimes {
        ExpiryTimes {
            rows: state.start.clone()..state.end.clone(),
            filter,
            earliest_s: [u64::MAX; BUCKETS],
            pass: [true; BUCKETS],
            sparse_pages: None,
        }
    }

    /// Whether the times still apply. After the clock has gone far back, items may expire that were
    /// too old for it.
    pub fn is_valid(&self, state: &ReplicaState, filter: &TtlFilter) -> bool {
        const DAY_S: u64 = 24 * 3600;
        self.rows.end == state.end
            && self.filter.attribute == filter.attribute
            && self.filter.after_s <= filter.after_s + DAY_S
    }

    /// Begins a pass, unless one is running or nothing is due. Returns whether one is running now.
    pub fn begin_pass(&mut self, filter: TtlFilter) -> bool {
        if !self.pass.contains(&true) && self.earliest_s.iter().any(|it| *it < filter.before_s) {
            self.pass = self.earliest_s.map(|it| it < filter.before_s);
            self.earliest_s =
                (self.earliest_s).map(|it| if it < filter.before_s { u64::MAX } else { it });
            (self.filter, self.sparse_pages) = (filter, Some(0));
        }
        self.pass.contains(&true)
    }

    pub fn end_pass(&mut self) {
        self.pass.fill(false);
    }

    /// Returns the next rows of the pass from `key` on, if any are left.
    pub fn next_rows(&self, key: &Bytes) -> Option<Range<Bytes>> {
        let first = (self.bucket(key)..BUCKETS).find(|it| self.pass[*it])?;
        let end = (first..BUCKETS).find(|it| !self.pass[*it]);
        let rows = self.start(first).max(key.clone())..self.start(end.unwrap_or(BUCKETS));
        (!rows.is_empty()).then_some(rows)
    }

    /// Notes that one of `rows` may expire at `at_s`.
    pub fn lower(&mut self, rows: &Range<Bytes>, at_s: u64) {
        for bucket in self.bucket(&rows.start)..BUCKETS {
            if self.start(bucket) >= rows.end {
                break;
            }
            self.earliest_s[bucket] = self.earliest_s[bucket].min(at_s);
        }
    }

    /// Takes the rows from the engine's batch, so that no kind of write can be overlooked.
    pub fn on_applied(&mut self, batch: &Batch) {
        for op in &batch.ops {
            if let Op::Put { column_family: ColumnFamily::Data, key, value } = op
                // A pass reports the rows that cannot be decoded.
                && let Some(at_s) = expiry_of_row(key, value, &self.filter).unwrap_or(Some(0))
            {
                let bucket = self.bucket(key);
                self.earliest_s[bucket] = self.earliest_s[bucket].min(at_s);
            }
        }
    }

    fn width(&self) -> u128 {
        position(&self.rows.end).saturating_sub(position(&self.rows.start)) / BUCKETS as u128 + 1
    }

    fn bucket(&self, key: &[u8]) -> usize {
        let offset = position(key).saturating_sub(position(&self.rows.start));
        (offset / self.width()).min(BUCKETS as u128 - 1) as usize
    }

    fn start(&self, bucket: usize) -> Bytes {
        let start = position(&self.rows.start).saturating_add(bucket as u128 * self.width());
        let start = Bytes::copy_from_slice(&start.to_be_bytes());
        start
            .max(self.rows.start.clone())
            .min(self.rows.end.clone())
    }
}

#[cfg(test)]
mod tests {
    use kv_model::encoding::item;
    use kv_model::encoding::key::{ITEM_INDEX, Part, partition_key, row_key};
    use kv_model::value::AttributeValue;

    use super::*;
    use crate::meta::state::{table_end, table_start};
    use crate::partition::encode_record;
    use crate::store::key_after;
    use crate::time::HlcTimestamp;

    fn row(token: u128) -> Bytes {
        row_key(1, token, &partition_key(&[Part::S("k")]), ITEM_INDEX, &[]).into()
    }

    #[test]
    fn reads_only_the_bucket_of_an_item_and_only_once_it_has_expired() {
        let filter = |before_s| TtlFilter {
            attribute: "at".into(),
            before_s,
            after_s: 0,
        };
        let item = item::encode(&[("at".to_owned(), AttributeValue::N(50.into()))].into());
        for token in [0, 1 << 122, u128::MAX / 3, u128::MAX] {
            let key = row(token);
            for (start, end) in [
                (table_start(1), table_end(1)),
                (key.clone(), key_after(&key)),
            ] {
                let state = ReplicaState {
                    start,
                    end,
                    ..Default::default()
                };
                let (mut times, mut batch) =
                    (ExpiryTimes::new(&state, filter(1)), Batch::default());
                batch.put(
                    ColumnFamily::Data,
                    key.clone(),
                    encode_record(HlcTimestamp(1), &item),
                );
                times.on_applied(&batch);
                times.end_pass();
                assert!(!times.begin_pass(filter(50)) && times.begin_pass(filter(51)));
                let rows = times.next_rows(&Bytes::new()).unwrap();
                assert!(rows.contains(&key) && !rows.contains(&row(token ^ 1 << 124)));
                assert_eq!(times.next_rows(&rows.end), None);
                times.end_pass();
                assert!(!times.begin_pass(filter(99)));
            }
        }
    }
}
