//! Back-off for new learners after the disk was low on space.
//!
//! Learners could fill the disk again, so they are rejected for a while after space is available.
//! The back-off doubles each time that they are admitted and space runs out again. It is never
//! permanent, because other data may have been deleted. Expanding the volume ends it immediately.

/// The default for the first back-off, in µs.
const PAUSE_US: u64 = 300_000_000;
/// The longest back-off, as a multiple of the first.
const PAUSES_MAX: u64 = 12;

#[derive(Debug, Default)]
pub struct Shortage {
    is_there: bool,
    /// Learners are rejected until this time, in monotonic µs.
    until: u64,
    pause_us: u64,
}

impl Shortage {
    /// Records whether the disk is low on space. `first_us` is the first back-off, or 0 for the
    /// default.
    pub fn note(&mut self, is_there: bool, first_us: u64, now_us: u64) {
        let first = match first_us {
            0 => PAUSE_US,
            set => set,
        };
        let longest = PAUSES_MAX * first;
        if is_there && !self.is_there && now_us >= self.until {
            self.pause_us = match now_us < self.until + longest {
                true => (2 * self.pause_us).clamp(first, longest),
                false => first,
            };
        }
        if self.is_there && !is_there {
            self.until = now_us + self.pause_us;
        }
        self.is_there = is_there;
    }

    /// Clears the back-off, because earlier shortages say nothing about what fits from now on.
    pub fn forget(&mut self) {
        (self.until, self.pause_us) = (0, 0);
    }

    /// Whether learners must be rejected.
    pub fn lasts(&self, now_us: u64) -> bool {
        self.is_there || now_us < self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn newcomers_wait_longer_each_time_that_they_came_in_vain() {
        let (mut shortage, mut now) = (Shortage::default(), 1_000);
        let mut pause = |after_us| {
            now += after_us;
            shortage.note(true, 10, now);
            now += 500;
            assert!(shortage.lasts(now));
            for _ in 0..2 {
                // A repeated notification changes nothing.
                shortage.note(false, 10, now);
                now += 1;
            }
            let end = (now..).find(|at| !shortage.lasts(*at)).unwrap();
            let pause = end + 2 - now;
            now = end;
            pause
        };
        assert_eq!([0; 6].map(&mut pause), [10, 20, 40, 80, 120, 120]);
        assert_eq!(pause(119), 120);
        assert_eq!(pause(120), 10, "that was something else");
    }

    #[test]
    fn nobody_waits_for_a_volume_that_has_grown_whichever_is_told_first() {
        for grew_first in [true, false] {
            let mut shortage = Shortage::default();
            shortage.note(true, 10, 100);
            if grew_first {
                shortage.forget();
                assert!(shortage.lasts(100), "there is no room yet");
            }
            shortage.note(false, 10, 101);
            if !grew_first {
                shortage.forget();
            }
            assert!(!shortage.lasts(101));
            shortage.note(true, 10, 102);
            shortage.note(false, 10, 103);
            assert!(shortage.lasts(112) && !shortage.lasts(113));
        }
    }

    #[test]
    fn what_runs_out_while_they_wait_is_not_their_doing() {
        let mut shortage = Shortage::default();
        for now in [100, 102, 104] {
            shortage.note(true, 10, now);
            shortage.note(false, 10, now + 1);
        }
        assert!(shortage.lasts(114) && !shortage.lasts(115));
    }
}
