//! Decides where to split a partition whose stream grows too large to be copied.
//!
//! A split leaves the change log with the parent, and only halves what is added to it. A partition
//! therefore counts only the records since its last split, which are those of its open shard. It
//! splits in the middle of its recent writes, so one hot item causes no splits.

use std::collections::VecDeque;

use bytes::Bytes;

use super::Partition;
use super::consumers::{Consumer, ConsumerKind};
use crate::store::{Batch, ColumnFamily, Op};

/// A row is sampled whenever this many bytes have been logged.
const SAMPLE_BYTES: u64 = 16 << 10;
const SAMPLES: usize = 32;
/// Each half must get at least this many samples.
const SIDE_MIN: usize = SAMPLES / 5;

/// Rows of the latest writes, chosen in proportion to their bytes in the change log.
#[derive(Debug, Default)]
pub(super) struct WriteSample {
    rows: VecDeque<Bytes>,
    logged_bytes: u64,
}

impl Partition {
    /// The size of the retained records of the stream's open shard, in bytes.
    pub fn open_shard_bytes(&self) -> u64 {
        let is_open =
            |it: &&Consumer| it.kind() == ConsumerKind::Stream && it.end_position.is_empty();
        self.state
            .consumers
            .iter()
            .find(is_open)
            .map_or(0, |stream| {
                let opened_at = stream.closed.last().map_or(0, |it| it.logged_bytes);
                self.state
                    .logged_bytes
                    .saturating_sub(opened_at.max(stream.logged_bytes))
            })
    }

    /// Samples the writes that the leader has just applied.
    pub(super) fn sample_writes(&mut self, batch: &Batch) {
        let logged_bytes = self.state.logged_bytes;
        let due = logged_bytes.saturating_sub(self.leader.written.logged_bytes) / SAMPLE_BYTES;
        if due == 0 || !self.leader.serving || self.open_shard_bytes() == 0 {
            return;
        }
        let rows = batch.ops.iter().filter_map(|op| match op {
            Op::Put {
                column_family, key, ..
            }
            | Op::Delete { column_family, key } => {
                (*column_family == ColumnFamily::Data).then(|| Bytes::copy_from_slice(key))
            }
            Op::DeleteRange(_) => None,
        });
        let sample = &mut self.leader.written;
        sample.logged_bytes = logged_bytes;
        sample.rows.extend(rows.take(SIDE_MIN.min(due as usize)));
        sample
            .rows
            .drain(..sample.rows.len().saturating_sub(SAMPLES));
    }

    /// Returns the key that divides the recent writes most evenly, if any divides them well.
    /// `split_point` moves a row to the nearest key at which the partition can split.
    pub fn middle_of_writes(&self, split_point: impl Fn(&Bytes) -> Option<Bytes>) -> Option<Bytes> {
        let rows = || {
            self.leader
                .written
                .rows
                .iter()
                .filter(|row| self.state.holds(row))
        };
        let keys = rows().filter_map(split_point).map(|key| {
            let left = rows().filter(|row| **row < key).count();
            (left.min(rows().count() - left), key)
        });
        keys.max()
            .filter(|(side, _)| *side >= SIDE_MIN)
            .map(|(_, key)| key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::partition::command::ReplicaState;
    use crate::partition::consumers::split;

    fn written(rows: &str) -> Partition {
        let stream = Consumer {
            kind: ConsumerKind::Stream as i32,
            ..Default::default()
        };
        let mut partition = Partition::new(ReplicaState {
            end: "z".into(),
            consumers: vec![stream],
            ..Default::default()
        });
        partition.leader.serving = true;
        for row in rows.bytes().cycle().take(100) {
            let mut batch = Batch::default();
            batch.put(ColumnFamily::Data, vec![row], "");
            partition.state.replica_mut().logged_bytes += SAMPLE_BYTES;
            partition.sample_writes(&batch);
        }
        partition
    }

    #[test]
    fn splits_only_where_that_divides_the_writes() {
        let middle = |rows| written(rows).middle_of_writes(|row| Some(row.clone()));
        assert_eq!(middle("abcd"), Some("c".into()));
        assert_eq!(middle("abbbbbbc"), None);
    }

    #[test]
    fn records_before_a_split_cause_no_further_one() {
        let mut partition = written("ab");
        assert_eq!(partition.open_shard_bytes(), 100 * SAMPLE_BYTES);
        split(partition.state.replica_mut(), &mut Default::default(), 9, 2);
        assert_eq!(partition.open_shard_bytes(), 0);
    }
}
