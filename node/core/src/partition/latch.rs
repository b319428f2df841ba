//! Row latches. A write holds its row's latch from evaluation until application. Other writes to
//! the row wait in a FIFO queue.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::wire::RequestId;

/// The held latches of a partition, each with its queue of waiting writes.
#[derive(Debug, Default)]
pub struct Latches {
    held: BTreeMap<Bytes, VecDeque<RequestId>>,
}

impl Latches {
    /// Returns the number of writes that wait for a row.
    pub fn queue_len(&self, row: &Bytes) -> usize {
        self.held.get(row).map_or(0, VecDeque::len)
    }

    /// Acquires the latch, or queues the write for it. Returns whether the write holds the latch.
    pub fn acquire(&mut self, row: &Bytes, id: RequestId) -> bool {
        match self.held.get_mut(row) {
            None => self.held.insert(row.clone(), VecDeque::new()).is_none(),
            Some(queue) => {
                queue.push_back(id);
                false
            }
        }
    }

    /// Acquires the latch if it is free. Returns whether it was.
    pub fn try_acquire(&mut self, row: &Bytes) -> bool {
        let is_free = !self.held.contains_key(row);
        if is_free {
            self.held.insert(row.clone(), VecDeque::new());
        }
        is_free
    }

    /// Releases the latch. Returns the next write in the queue, which now holds it.
    pub fn release(&mut self, row: &Bytes) -> Option<RequestId> {
        let next = self.held.get_mut(row)?.pop_front();
        if next.is_none() {
            self.held.remove(row);
        }
        next
    }

    pub fn clear(&mut self) {
        self.held.clear();
    }
}
