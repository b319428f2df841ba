//! The partitions of a table or a global index, as a proxy knows them.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;

use crate::feed::FeedCursor;

/// The last time at which a copy was known to be current.
#[derive(Debug, Default)]
pub struct Freshness(AtomicU64);

impl Freshness {
    /// Records a confirmation. Pass the time at which its request was *sent*, because the response
    /// may have been delayed for any length of time.
    pub fn confirm(&self, sent_us: u64) {
        self.0.fetch_max(sent_us, Ordering::AcqRel);
    }

    /// Returns the time since the last confirmation, or `None` if there was none.
    pub fn age_us(&self, now_us: u64) -> Option<u64> {
        let confirmed_us = self.0.load(Ordering::Acquire);
        (confirmed_us > 0).then(|| now_us.saturating_sub(confirmed_us))
    }

    pub(crate) fn is_within(&self, bound_us: u64, now_us: u64) -> bool {
        self.age_us(now_us).is_some_and(|age_us| age_us <= bound_us)
    }
}

/// One version of a partition's range. A split replaces it with two new values, which start without
/// a cursor.
#[derive(Debug, Default)]
pub struct Partition {
    pub group: u64,
    pub range_version: u64,
    /// The partition holds the rows `[start, end)`.
    pub start: Bytes,
    pub end: Bytes,
    pub freshness: Freshness,
    pub(crate) index: AtomicU64,
    /// Entries whose fill began before this tick of the cache are invalid.
    pub(crate) reset_tick: AtomicU64,
    /// The same for scans. Every change raises it.
    pub(crate) change_tick: AtomicU64,
    /// No lookup has been later than this.
    looked_up_until_us: AtomicU64,
}

impl Partition {
    pub fn new(group: u64, range_version: u64, start: Bytes, end: Bytes) -> Partition {
        Partition {
            group,
            range_version,
            start,
            end,
            ..Partition::default()
        }
    }

    /// Records a lookup. It writes only once per second, because all threads share the value.
    pub(crate) fn note_lookup(&self, now_us: u64) {
        if self.looked_up_until_us.load(Ordering::Relaxed) < now_us {
            let until_us = now_us + 1_000_000;
            self.looked_up_until_us.store(until_us, Ordering::Relaxed);
        }
    }

    /// Returns a time that no lookup has been later than, and that is at most a second after one.
    pub fn looked_up_until_us(&self) -> u64 {
        self.looked_up_until_us.load(Ordering::Relaxed)
    }

    /// Returns the cursor for the next poll. It asks for a confirmation if the last one is older
    /// than `interval_us`.
    pub fn cursor(&self, interval_us: u64, now_us: u64) -> FeedCursor {
        FeedCursor {
            group: self.group,
            range_version: self.range_version,
            index: self.index.load(Ordering::Acquire),
            needs_confirmation: !self.freshness.is_within(interval_us, now_us),
        }
    }
}

/// The rows of a table or a global index.
#[derive(Debug, Default)]
pub struct Keyspace {
    /// Ordered by their rows, without gaps.
    pub partitions: Vec<Arc<Partition>>,
    /// When the table's definition, including its policies, was last known to be current.
    pub definition: Arc<Freshness>,
}

impl Keyspace {
    /// Returns the position of the partition that holds a row.
    pub fn position(&self, row: &[u8]) -> Option<usize> {
        let position = self.partitions.partition_point(|p| &p.end[..] <= row);
        let partition = self.partitions.get(position)?;
        (&partition.start[..] <= row).then_some(position)
    }

    /// Returns the partitions that hold any of the rows `[first, last]`.
    pub fn overlapping(&self, first: &[u8], last: &[u8]) -> &[Arc<Partition>] {
        let from = self.partitions.partition_point(|p| &p.end[..] <= first);
        let to = self.partitions.partition_point(|p| &p.start[..] <= last);
        self.partitions.get(from..to).unwrap_or_default()
    }
}
