//! Row latches. A write holds its row's latch from evaluation until application. Other writes to
//! the row wait in a FIFO queue. The writes of a chain hold the latch together.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::mutants::{Mutant, active};
use crate::wire::RequestId;

#[derive(Debug, Default)]
struct Latch {
    /// The number of holders besides the first.
    sharers: usize,
    queue: VecDeque<RequestId>,
}

/// The held latches of a partition, each with its queue of waiting writes.
#[derive(Debug, Default)]
pub struct Latches {
    held: BTreeMap<Bytes, Latch>,
}

impl Latches {
    /// Returns the number of writes that wait for a row.
    pub fn queue_len(&self, row: &Bytes) -> usize {
        self.held.get(row).map_or(0, |latch| latch.queue.len())
    }

    /// Returns the write that has waited longest for a row.
    pub fn next_in_queue(&self, row: &Bytes) -> Option<RequestId> {
        self.held.get(row)?.queue.front().copied()
    }

    /// Acquires the latch, or queues the write for it. Returns whether the write holds the latch.
    pub fn acquire(&mut self, row: &Bytes, id: RequestId) -> bool {
        match self.held.get_mut(row) {
            None => self.held.insert(row.clone(), Latch::default()).is_none(),
            Some(latch) => {
                latch.queue.push_back(id);
                false
            }
        }
    }

    /// Acquires the latch if it is free. Returns whether it was.
    pub fn try_acquire(&mut self, row: &Bytes) -> bool {
        let is_free = !self.held.contains_key(row);
        if is_free {
            self.held.insert(row.clone(), Latch::default());
        }
        is_free
    }

    /// Makes the next write in the queue an additional holder of the latch.
    pub fn share_with_next(&mut self, row: &Bytes) {
        if let Some(latch) = self.held.get_mut(row)
            && latch.queue.pop_front().is_some()
            && !active(Mutant::ChainReleasesLatchEarly)
        {
            latch.sharers += 1;
        }
    }

    /// Releases the latch for one holder. If that was the last one, returns the next write in the
    /// queue, which now holds the latch.
    pub fn release(&mut self, row: &Bytes) -> Option<RequestId> {
        let latch = self.held.get_mut(row)?;
        if latch.sharers > 0 {
            latch.sharers -= 1;
            return None;
        }
        let next = latch.queue.pop_front();
        if next.is_none() {
            self.held.remove(row);
        }
        next
    }

    pub fn clear(&mut self) {
        self.held.clear();
    }
}
