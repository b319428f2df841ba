//! The time that signatures are held against, and that tables and streams are shown with.
//!
//! A request counts for some minutes after it was signed, and little before. By a clock that is wrong that would be none, though the node is well. So the
//! clocks of most nodes count, as far as peers were heard lately; this machine's is one of them, and no single peer outvotes it. Where
//! there is no majority, what the last one said holds.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::UNIX_EPOCH;

use http::header::HeaderValue;
use jiff::Timestamp;
use jiff::fmt::rfc2822::DateTimePrinter;

use crate::runtime::clock::Clock;

/// Differences below this change nothing: no signature is judged so closely, and on a busy node peers' clocks are not known better.
const OFFSET_MS_MIN: i64 = 60_000;

/// This machine's wall clock, put right by others.
#[derive(Debug)]
pub struct WallClock {
    /// What most clocks said when this machine began to run, ms since 1970. Time is counted from there, so that a step of this machine's clock, as NTP makes, changes nothing.
    began_ms: AtomicI64,
}

impl Default for WallClock {
    fn default() -> Self {
        WallClock {
            began_ms: AtomicI64::new(own_ms() - passed_ms()),
        }
    }
}

/// What this machine's clock says, ms since 1970; one that is before that is as good as none.
fn own_ms() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as i64
}

/// Since this machine began to run, ms; unlike an `Instant` with the time for which it was suspended.
fn passed_ms() -> i64 {
    (Clock.now().mono_us / 1000) as i64
}

impl WallClock {
    /// Hears how far each peer's clock is ahead of this machine's, ms; answers how far those of most nodes are.
    pub fn compare(&self, peers: impl IntoIterator<Item = i64>) -> i64 {
        let mut offsets: Vec<i64> = peers.into_iter().chain([0]).collect();
        offsets.sort_unstable();
        let (low, high) = (offsets[(offsets.len() - 1) / 2], offsets[offsets.len() / 2]);
        let held_ms = self.offset_ms(own_ms());
        // Two in the middle are no majority: what lies between them stays as it is.
        let offset_ms = held_ms.clamp(low, high);
        self.began_ms
            .fetch_add(offset_ms - held_ms, Ordering::Relaxed);
        offset_ms
    }

    /// How far most clocks are ahead of this machine's, which says `own_ms`.
    fn offset_ms(&self, own_ms: i64) -> i64 {
        self.began_ms.load(Ordering::Relaxed) + passed_ms() - own_ms
    }

    fn correction_ms(&self, own_ms: i64) -> i64 {
        let offset_ms = self.offset_ms(own_ms);
        match offset_ms.abs() < OFFSET_MS_MIN {
            true => 0,
            false => offset_ms,
        }
    }

    /// Milliseconds since 1970.
    pub fn now_ms(&self) -> u64 {
        let own_ms = own_ms();
        (own_ms + self.correction_ms(own_ms)).max(0) as u64
    }

    /// Seconds since 1970.
    pub fn now(&self) -> i64 {
        self.now_ms() as i64 / 1000
    }

    /// The date of an answer, where the one that the server gives it would be wrong. Clients whose signatures are refused set their clocks by it.
    pub fn date(&self) -> Option<HeaderValue> {
        if self.correction_ms(own_ms()) == 0 {
            return None;
        }
        let now = Timestamp::from_second(self.now()).ok()?;
        let date = DateTimePrinter::new().timestamp_to_rfc9110_string(&now);
        HeaderValue::try_from(date.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: i64 = 3_600_000;

    /// Two readings of two clocks are not of the same moment.
    fn is_about(ms: i64, expected_ms: i64) -> bool {
        (ms - expected_ms).abs() < 10_000
    }

    #[test]
    fn a_majority_puts_a_clock_right() {
        let clock = WallClock::default();
        for (peers, offset_ms) in [
            (&[][..], 0),
            (&[HOUR], 0),
            (&[-HOUR], 0),
            (&[HOUR, 0], 0),
            (&[HOUR, -HOUR], 0),
            (&[HOUR, HOUR, HOUR / 2], HOUR / 2),
            (&[-HOUR, -HOUR], -HOUR),
            // One of them is away.
            (&[-HOUR], -HOUR),
            // This machine's was put right.
            (&[0], 0),
            (&[HOUR, HOUR + 5], HOUR),
            (&[HOUR, HOUR, 0], HOUR),
            (&[HOUR, 0, 0], 0),
            (&[HOUR, HOUR, HOUR], HOUR),
        ] {
            let found_ms = clock.compare(peers.iter().copied());
            assert!(is_about(found_ms, offset_ms), "{peers:?}: {found_ms}");
        }
        let ahead_ms = clock.now() * 1000 - own_ms();
        assert!(is_about(ahead_ms, HOUR), "{ahead_ms}");
        let date = clock.date().expect("another than this machine's");
        let date = date.to_str().expect("ASCII");
        assert!(date.ends_with(" GMT") && date.len() == 29, "{date}");
        // What any two clocks may differ by.
        clock.compare([900, 900]);
        assert_eq!(clock.date(), None);
    }

    #[test]
    fn a_step_of_this_machines_clock_changes_nothing() {
        let clock = WallClock::default();
        for step_ms in [HOUR, -HOUR] {
            let ms = clock.correction_ms(own_ms() + step_ms);
            assert!(is_about(ms, -step_ms), "{ms}");
        }
    }
}
