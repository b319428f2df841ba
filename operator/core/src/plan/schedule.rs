//! Plans which backups a `KvBackupSchedule` creates and deletes.
//!
//! # Invariants
//! - A backup that was ever verified is deleted only if a newer one is verified, and one that is
//!   still intact only if `keep` newer ones are.
//! - A backup is created only while no other backup of the schedule runs.

use chrono::{DateTime, Utc};
use croner::Cron;
use jiff::{SignedDuration, Timestamp};

/// The default of `spec.keep`.
pub const KEEP_DEFAULT: usize = 7;

/// A cron expression in UTC.
#[derive(Clone, Debug)]
pub struct Times(Cron);

impl Times {
    /// Parses an expression.
    ///
    /// # Errors
    /// A field is out of range, or no date matches, as with February 30.
    pub fn parse(text: &str) -> Result<Self, croner::CronError> {
        let cron: Cron = text.parse()?;
        cron.find_next_occurrence(&DateTime::<Utc>::UNIX_EPOCH, false)?;
        Ok(Self(cron))
    }

    /// Returns the first scheduled time after `time`.
    #[must_use]
    pub fn after(&self, time: Timestamp) -> Option<Timestamp> {
        let time = DateTime::from_timestamp(time.as_second(), 0)?;
        let next = self.0.find_next_occurrence(&time, false).ok()?;
        Timestamp::from_second(next.timestamp()).ok()
    }

    /// Returns the last scheduled time that is not after `time`.
    #[must_use]
    pub fn latest(&self, time: Timestamp) -> Option<Timestamp> {
        let time = DateTime::from_timestamp(time.as_second(), 0)?;
        let latest = self.0.find_previous_occurrence(&time, true).ok()?;
        Timestamp::from_second(latest.timestamp()).ok()
    }
}

/// How far the clocks of two machines may differ before one counts as wrong.
const CLOCK_ERROR_MAX: SignedDuration = SignedDuration::from_mins(15);

/// The state of a backup that a schedule has created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It is waiting, running or being verified for the first time.
    Running,
    /// It is complete and verified.
    Verified,
    /// It was rejected, or has never been complete.
    Failed,
    /// It was verified once, and has since been found damaged or missing.
    Damaged,
}

/// Returns the scheduled time for which a backup must be created now. `handled` is the last time
/// for which one was created, or else the creation time of the schedule.
///
/// A `handled` in the future is from a clock that was ahead. It must not stop the backups until
/// that time has come.
#[must_use]
pub fn due(times: &Times, handled: Timestamp, now: Timestamp, all: &[State]) -> Option<Timestamp> {
    let is_ahead = handled.duration_since(now) > CLOCK_ERROR_MAX;
    let latest = times.latest(now).filter(|it| *it > handled || is_ahead)?;
    (!all.contains(&State::Running)).then_some(latest)
}

/// Returns the indices of the backups to delete. `all` is ordered from the newest to the oldest.
#[must_use]
pub fn expired(all: &[State], keep: usize) -> Vec<usize> {
    let mut newer_verified = 0;
    let mut expired = Vec::new();
    for (index, state) in all.iter().enumerate() {
        let is_expired = match state {
            State::Running => false,
            // A damaged backup may be repaired, and its other tables can still be restored.
            State::Verified | State::Damaged => newer_verified >= keep,
            // A failure is kept until a newer backup has ended, because its status has the cause.
            State::Failed => all[..index].iter().any(|newer| *newer != State::Running),
        };
        if is_expired {
            expired.push(index);
        }
        newer_verified += usize::from(*state == State::Verified);
    }
    expired
}

/// Returns the name of the backup for a scheduled time. A repeated creation therefore finds that
/// the object exists.
#[must_use]
pub fn backup_name(schedule: &str, time: Timestamp) -> String {
    format!("{schedule}-{}", time.strftime("%Y%m%d-%H%M"))
}

#[cfg(test)]
mod tests {
    use super::State::{Damaged, Failed, Running, Verified};
    use super::*;

    fn at(text: &str) -> Timestamp {
        format!("2027-01-{text}Z").parse().expect("a time")
    }

    #[test]
    fn missed_times_result_in_one_backup_after_the_running_one() {
        let daily = Times::parse("0 3 * * *").expect("valid");
        let due = |handled, now, all: &[State]| due(&daily, at(handled), at(now), all);
        assert_eq!(due("01T12:00:00", "02T02:59:59", &[]), None);
        assert_eq!(
            due("01T12:00:00", "02T03:00:00", &[]),
            Some(at("02T03:00:00"))
        );
        assert_eq!(due("02T03:00:00", "02T03:00:01", &[Verified]), None);
        assert_eq!(
            due("02T03:00:00", "09T12:00:00", &[Failed]),
            Some(at("09T03:00:00"))
        );
        assert_eq!(due("02T03:00:00", "09T12:00:00", &[Running]), None);
        // The clock was ahead by a minute, or by weeks.
        assert_eq!(due("02T03:00:00", "02T02:59:00", &[Verified]), None);
        assert_eq!(
            due("30T03:00:00", "03T03:00:00", &[Verified]),
            Some(at("03T03:00:00"))
        );
        assert_eq!(
            backup_name("nightly", at("09T03:00:00")),
            "nightly-20270109-0300"
        );
    }

    #[test]
    fn reads_expressions_as_cron_does() {
        // January 3, 2027 is a Sunday.
        for sunday in ["0 0 * * 0", "0 0 * * 7", "0 0 * * SUN"] {
            let times = Times::parse(sunday).expect("valid");
            assert_eq!(times.after(at("01T00:00:00")), Some(at("03T00:00:00")));
        }
        for invalid in ["60 * * * *", "0 0 30 2 *", "a b c d e"] {
            assert!(Times::parse(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn only_verified_backups_displace_older_ones() {
        for (all, expected) in [
            (vec![Verified, Verified, Verified], vec![2]),
            (vec![Running, Verified, Verified], vec![]),
            (vec![Failed, Failed, Verified, Verified], vec![1]),
            (vec![Running, Failed, Failed, Verified], vec![2]),
            (vec![Damaged, Damaged, Verified, Verified], vec![]),
            (
                vec![Verified, Damaged, Verified, Running, Verified],
                vec![4],
            ),
            (vec![Verified, Verified, Damaged], vec![2]),
        ] {
            assert_eq!(expired(&all, 2), expected, "{all:?}");
        }
    }
}
