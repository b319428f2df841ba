//! Decides where to split a partition whose stream grows too large to be copied.
//!
//! A split leaves the change log with the parent, and only halves what is added to it. A partition
//! therefore counts only the records since its last split, which are those of its open shard. It
//! splits at a key that has divided its writes for a long time. One hot item has no such key, and
//! neither has a queue, whose writes move on.

use std::collections::VecDeque;

use bytes::Bytes;
use prost::Message as _;

use super::Partition;
use super::command::ChangeRecord;
use super::consumers::{Consumer, ConsumerKind};
use crate::store::{Batch, ColumnFamily, Op};

/// The samples are spread over about the later half of the open shard.
const SAMPLES: usize = 48;
/// The least distance between two samples in the change log, in bytes.
const SAMPLE_BYTES_MIN: u64 = 4 << 10;
/// Each side of a split must get this many of the earlier samples, and of the later ones.
const SIDE_MIN: usize = 4;

/// Rows of the latest writes, chosen in proportion to their bytes in the change log.
#[derive(Debug, Default)]
pub(super) struct WriteSample {
    rows: VecDeque<Bytes>,
    /// The offset in the change log of the next sample.
    due_at: u64,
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
        let (shard_bytes, sample) = (self.open_shard_bytes(), &mut self.leader.written);
        for op in &batch.ops {
            if shard_bytes == 0 || !self.leader.serving || self.state.logged_bytes < sample.due_at {
                break;
            }
            if let Op::Put {
                column_family: ColumnFamily::ChangeLog,
                value,
                ..
            } = op
                && let Ok(change) = ChangeRecord::decode(value.clone())
                && change.logged_bytes >= sample.due_at
            {
                let distance = SAMPLE_BYTES_MIN.max(shard_bytes / 2 / SAMPLES as u64);
                sample.due_at = change.logged_bytes + distance;
                sample.rows.truncate(SAMPLES - 1);
                sample.rows.push_front(Bytes::copy_from_slice(&change.row));
            }
        }
    }

    /// Returns the key that divides the recent writes most evenly, if any divides them well.
    /// `split_point` moves a row to the nearest key at which the partition can split.
    pub fn middle_of_writes(&self, split_point: impl Fn(&Bytes) -> Option<Bytes>) -> Option<Bytes> {
        let rows = self.leader.written.rows.iter();
        let rows: Vec<&Bytes> = rows.filter(|row| self.state.holds(row)).collect();
        let (later, earlier) = rows.split_at(rows.len() / 2);
        let keys = rows.iter().copied().filter_map(split_point).map(|key| {
            let smaller_side = |rows: &[&Bytes]| {
                let left = rows.iter().filter(|row| ***row < key).count();
                left.min(rows.len() - left)
            };
            (smaller_side(earlier).min(smaller_side(later)), key)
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

    const RECORD_BYTES: u64 = 8000;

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
        for row in rows.bytes().cycle().take(SAMPLES) {
            let mut batch = Batch::default();
            partition.state.replica_mut().logged_bytes += RECORD_BYTES;
            let change = ChangeRecord {
                row: vec![row].into(),
                logged_bytes: partition.state.logged_bytes,
                ..Default::default()
            };
            batch.put(ColumnFamily::ChangeLog, "", change.encode_to_vec());
            partition.sample_writes(&batch);
        }
        partition
    }

    #[test]
    fn splits_only_where_that_divides_the_writes() {
        let middle = |rows| written(rows).middle_of_writes(|row| Some(row.clone()));
        assert_eq!(middle("abcd"), Some("c".into()));
        assert_eq!(middle("abbbbbbc"), None);
        assert_eq!(
            middle("aabbccddeeffgghhiijjkkllmmnnooppqqrrssttuuvvwwxx"),
            None
        );
    }

    #[test]
    fn records_before_a_split_cause_no_further_one() {
        let mut partition = written("ab");
        assert_eq!(partition.open_shard_bytes(), SAMPLES as u64 * RECORD_BYTES);
        split(partition.state.replica_mut(), &mut Default::default(), 9, 2);
        assert_eq!(partition.open_shard_bytes(), 0);
    }
}
