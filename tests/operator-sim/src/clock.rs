//! The simulated wall clock. It starts on a thread's first use and advances with `tokio`'s clock.

use std::cell::Cell;

use jiff::{SignedDuration, Timestamp};
use tokio::time::Instant;

thread_local! {
    static START: Cell<Option<(Timestamp, Instant)>> = const { Cell::new(None) };
}

/// Restarts the clock at a whole second.
pub fn start() {
    // Start near the system time, because certificates are issued with the system clock.
    let now = Timestamp::from_second(Timestamp::now().as_second()).unwrap_or_default();
    START.set(Some((now, Instant::now())));
}

/// Restarts the clock at the next whole minute, so that a schedule fires at the same points of
/// every run.
pub fn start_at_minute() {
    let minute = Timestamp::from_second((Timestamp::now().as_second() / 60 + 1) * 60);
    START.set(Some((minute.unwrap_or_default(), Instant::now())));
}

/// Returns the current simulated time.
pub fn now() -> Timestamp {
    if START.get().is_none() {
        start();
    }
    let Some((then, instant)) = START.get() else {
        return Timestamp::UNIX_EPOCH;
    };
    let elapsed = SignedDuration::try_from(instant.elapsed()).unwrap_or_default();
    then.checked_add(elapsed).unwrap_or(then)
}

/// Returns the Unix time in milliseconds.
pub fn now_ms() -> u64 {
    u64::try_from(now().as_millisecond()).unwrap_or(0)
}

/// Returns the current time in whole seconds, formatted as in Kubernetes objects.
pub fn text() -> String {
    text_after(0)
}

/// Like [`text`], but for a time that is `seconds` later.
pub fn text_after(seconds: u64) -> String {
    let now = now();
    let later = i64::try_from(seconds).unwrap_or(0);
    Timestamp::from_second(now.as_second().saturating_add(later))
        .unwrap_or(now)
        .to_string()
}

/// Returns the milliseconds since the clock was started.
pub fn elapsed_ms() -> u64 {
    let elapsed = START.get().map(|(_, instant)| instant.elapsed());
    u64::try_from(elapsed.unwrap_or_default().as_millis()).unwrap_or(u64::MAX)
}
