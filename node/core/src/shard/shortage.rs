//! Room on the disk that ran out. Newcomers would use it up again, so they are kept waiting once there is some again: twice as long where they came and
//! it ran out again, but never for good, since something else may have gone. Where the volume has grown they come at once.

/// They wait for so long the first time, unless set, µs.
const PAUSE_US: u64 = 300_000_000;
/// The longest pause, in first ones.
const PAUSES_MAX: u64 = 12;

#[derive(Debug, Default)]
pub struct Shortage {
    is_there: bool,
    /// Newcomers wait until then, monotonic µs.
    until: u64,
    pause_us: u64,
}

impl Shortage {
    /// Notes whether there is one. `first_us`: the first pause; 0: the default.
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

    /// What ran out so far says nothing of what fits from now on: no pause follows it.
    pub fn forget(&mut self) {
        (self.until, self.pause_us) = (0, 0);
    }

    /// Whether newcomers are to wait.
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
                // To be told again changes nothing.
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
