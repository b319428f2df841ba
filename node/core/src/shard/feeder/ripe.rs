//! The safe point of tombstone GC.

use std::collections::VecDeque;

/// The number of steps in which the safe point advances during one tombstone retention period.
const RIPE_STEPS: u64 = 240;

/// The change log offset that all indexes have had for at least the tombstone retention period. It
/// uses only the monotonic clock, because a wall clock that jumps ahead would age writes that are
/// still in flight.
#[derive(Debug, Default)]
pub struct Ripe {
    /// The safe point, as a value of
    /// [`ReplicaState::logged`](crate::partition::command::ReplicaState::logged).
    pub logged: u64,
    /// Future safe points, with the time at which each takes effect, in ms. Small steps avoid a
    /// burst of work.
    next: VecDeque<(u64, u64)>,
}

impl Ripe {
    /// Records that all indexes have the log up to `sent`, and advances the safe point.
    pub fn look(&mut self, sent: u64, now_ms: u64, kept_ms: u64) {
        while let Some((logged, at_ms)) = self.next.front().copied()
            && now_ms >= at_ms
        {
            self.logged = logged;
            self.next.pop_front();
        }
        let ripe_ms = now_ms + kept_ms;
        let last = self.next.back();
        let is_news = sent > last.map_or(self.logged, |(logged, _)| *logged);
        if is_news && last.is_none_or(|(_, at_ms)| ripe_ms >= at_ms + kept_ms.div_ceil(RIPE_STEPS))
        {
            self.next.push_back((sent, ripe_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_ripens_by_the_monotonic_clock() {
        let mut ripe = Ripe::default();
        let mut look = |sent, now_ms| {
            ripe.look(sent, now_ms, 10 * RIPE_STEPS);
            ripe.logged
        };
        assert_eq!(look(7, 10_000), 0);
        assert_eq!(look(8, 10_003), 0, "too soon for a step of its own");
        assert_eq!(look(9, 10_010), 0);
        assert_eq!(look(10, 12_399), 0);
        assert_eq!(look(10, 12_400), 7);
        assert_eq!(look(10, 12_409), 7);
        assert_eq!(look(10, 12_410), 9);
        assert_eq!(look(12, 20_000), 10);
        assert_eq!(look(12, 30_000), 12);
        assert!(ripe.next.is_empty(), "nothing was sent since");
    }
}
