//! Row latches. A write holds its row's latch from evaluation until application. Other writes to
//! the row wait in a bounded FIFO queue.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::wire::RequestId;

/// The maximum number of writes that may wait for one row.
const QUEUE_MAX: usize = 1024;

/// The held latches of a partition, each with its queue of waiting writes.
#[derive(Debug, Default)]
pub struct Latches {
    held: BTreeMap<Bytes, VecDeque<RequestId>>,
}

/// The result of requesting a latch.
#[derive(Debug, PartialEq, Eq)]
pub enum Acquired {
    Held,
    Queued,
    /// The row's queue is full.
    Full,
}

impl Latches {
    pub fn acquire(&mut self, row: &Bytes, id: RequestId) -> Acquired {
        match self.held.get_mut(row) {
            None => {
                self.held.insert(row.clone(), VecDeque::new());
                Acquired::Held
            }
            Some(queue) if queue.len() < QUEUE_MAX => {
                queue.push_back(id);
                Acquired::Queued
            }
            Some(_) => Acquired::Full,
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
