//! The event queue. Events are ordered by time, and events at the same time by insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

pub struct EventQueue<T> {
    /// A heap of (simulated µs, insertion number, index into `events`). The events are stored
    /// separately, because a heap moves its entries often.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    events: Vec<Option<T>>,
    /// The unused indexes of `events`.
    free: Vec<usize>,
    inserted: u64,
}

impl<T> Default for EventQueue<T> {
    fn default() -> Self {
        EventQueue {
            order: BinaryHeap::new(),
            events: Vec::new(),
            free: Vec::new(),
            inserted: 0,
        }
    }
}

impl<T> EventQueue<T> {
    pub fn push(&mut self, at_us: u64, event: T) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.events.push(None);
            self.events.len() - 1
        });
        self.events[slot] = Some(event);
        self.inserted += 1;
        self.order.push(Reverse((at_us, self.inserted, slot)));
    }

    /// Removes the next event, and returns it with its time.
    pub fn pop(&mut self) -> Option<(u64, T)> {
        let Reverse((at_us, _, slot)) = self.order.pop()?;
        self.free.push(slot);
        Some((
            at_us,
            self.events[slot]
                .take()
                .expect("a queued slot holds an event"),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn orders_by_time_and_then_by_insertion() {
        let mut queue = EventQueue::default();
        queue.push(1, 'a');
        queue.push(5, 'c');
        assert_eq!(queue.pop(), Some((1, 'a')));
        queue.push(5, 'd');
        queue.push(2, 'b');
        let rest: Vec<_> = std::iter::from_fn(|| queue.pop()).collect();
        assert_eq!(rest, [(2, 'b'), (5, 'c'), (5, 'd')]);
    }
}
