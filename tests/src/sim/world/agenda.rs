//! What will happen, by when and, at one moment, in the order in which it was planned.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

pub struct Agenda<T> {
    /// (true µs, number in the order of planning, place in `things`): small, for a heap moves its entries about.
    order: BinaryHeap<Reverse<(u64, u64, usize)>>,
    things: Vec<Option<T>>,
    /// Places of `things` that hold nothing.
    free: Vec<usize>,
    planned: u64,
}

impl<T> Default for Agenda<T> {
    fn default() -> Self {
        Agenda {
            order: BinaryHeap::new(),
            things: Vec::new(),
            free: Vec::new(),
            planned: 0,
        }
    }
}

impl<T> Agenda<T> {
    pub fn push(&mut self, at_us: u64, thing: T) {
        let place = self.free.pop().unwrap_or_else(|| {
            self.things.push(None);
            self.things.len() - 1
        });
        self.things[place] = Some(thing);
        self.planned += 1;
        self.order.push(Reverse((at_us, self.planned, place)));
    }

    /// What is next, with its moment.
    pub fn pop(&mut self) -> Option<(u64, T)> {
        let Reverse((at_us, _, place)) = self.order.pop()?;
        self.free.push(place);
        Some((at_us, self.things[place].take().expect("it was planned")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn at_one_moment_what_was_planned_first_is_first_wherever_it_is_kept() {
        let mut agenda = Agenda::default();
        agenda.push(1, 'a');
        agenda.push(5, 'c');
        assert_eq!(agenda.pop(), Some((1, 'a')));
        agenda.push(5, 'd');
        agenda.push(2, 'b');
        let rest: Vec<_> = std::iter::from_fn(|| agenda.pop()).collect();
        assert_eq!(rest, [(2, 'b'), (5, 'c'), (5, 'd')]);
    }
}
