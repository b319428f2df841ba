//! Divides the calls that a proxy may have in flight to one node among the partitions. The fills
//! of the cache are divided among the tables in the same way.
//!
//! A partition may hold only as many slots as are still free (Choudhury and Hahne, "Dynamic Queue
//! Length Thresholds for Shared-Memory Packet Switches", 1998). Partitions that do not respond
//! therefore always leave some to the others.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::sleep;

/// Only the first waiter of each partition polls, so that returning slots wakes no task.
const POLL_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
struct Share {
    held: usize,
    /// Waiting calls hold a clone, and lock it in turn.
    queue: Arc<tokio::sync::Mutex<()>>,
}

struct State {
    free: usize,
    /// By partition. A share is dropped once it is unused.
    shares: HashMap<u64, Share>,
}

pub(super) struct Slots(Mutex<State>);

/// Slots that are returned when this value is dropped.
pub(super) struct Held {
    slots: Arc<Slots>,
    partition: u64,
    count: usize,
}

impl Slots {
    pub fn new(count: usize) -> Arc<Slots> {
        Arc::new(Slots(Mutex::new(State {
            free: count,
            shares: HashMap::new(),
        })))
    }

    /// Waits for `count` slots, which must not exceed the total.
    pub async fn acquire(self: &Arc<Self>, partition: u64, count: usize) -> Held {
        // It is created first, so that a call that stops waiting also drops an unused share.
        let mut held = Held {
            slots: self.clone(),
            partition,
            count: 0,
        };
        if let Err(queue) = self.take(partition, count, false) {
            let _turn = queue.lock().await;
            while self.take(partition, count, true).is_err() {
                sleep(POLL_INTERVAL).await;
            }
        }
        held.count = count;
        held
    }

    /// Takes the slots, or returns the queue in which to wait for them.
    fn take(
        &self,
        partition: u64,
        count: usize,
        has_turn: bool,
    ) -> Result<(), Arc<tokio::sync::Mutex<()>>> {
        let State { free, shares } = &mut *self.0.lock();
        let share = shares.entry(partition).or_default();
        let is_next = has_turn || Arc::strong_count(&share.queue) == 1;
        if !is_next || count > *free || share.held >= *free {
            return Err(share.queue.clone());
        }
        (*free, share.held) = (*free - count, share.held + count);
        Ok(())
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let State { free, shares } = &mut *self.slots.0.lock();
        *free += self.count;
        if let Some(share) = shares.get_mut(&self.partition) {
            share.held -= self.count;
            if share.held == 0 && Arc::strong_count(&share.queue) == 1 {
                shares.remove(&self.partition);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn stuck_partitions_leave_slots_to_the_others() {
        let slots = Slots::new(64);
        let fill = |partition| -> Vec<Held> {
            std::iter::from_fn(|| slots.acquire(partition, 1).now_or_never()).collect()
        };
        let held = [1, 2, 3].map(fill);
        assert_eq!(held.each_ref().map(Vec::len), [32, 16, 8]);
        let (waited, ()) = tokio::join!(slots.acquire(1, 1), async { drop(held) });
        drop(waited);
        let state = slots.0.lock();
        assert_eq!((state.free, state.shares.len()), (64, 0));
    }
}
