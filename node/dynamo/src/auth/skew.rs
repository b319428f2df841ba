//! Checks that a signature has not expired and is not dated in the future.

use std::borrow::Cow;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::{Offset, TimeZone};

use super::parameters::Parameters;
use crate::error::Error;

/// The maximum clock skew of a client, in seconds.
const SKEW_MAX: i64 = 15 * 60;
const BASIC_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// Checks the signature's date against `now` (Unix seconds), and returns it in ISO 8601 basic
/// format.
pub(super) fn check<'p>(parameters: &'p Parameters<'_>, now: i64) -> Result<Cow<'p, str>, Error> {
    let date = &*parameters.date;
    let exact = parse_exact(date);
    let signed = exact.or_else(|| parse(date)).ok_or_else(|| {
        Error::IncompleteSignature(format!(
            "Date must be in ISO-8601 'basic format'. Got '{date}'. See http://en.wikipedia.org/wiki/ISO_8601"
        ))
    })?;
    let basic = match exact {
        Some(_) => Cow::Borrowed(date),
        None => Cow::Owned(format_date(signed)),
    };
    // A presigned request is valid for the period that it states, up to one week.
    let age_max = parameters
        .expires
        .map_or(SKEW_MAX, |expires| expires.clamp(0, 7 * 86_400));
    if signed < now.saturating_sub(age_max) {
        return Err(Error::InvalidSignature(format!(
            "Signature expired: {basic} is now earlier than {} ({} - {} min.)",
            format_date(now.saturating_sub(age_max)),
            format_date(now),
            age_max / 60
        )));
    }
    if signed > now.saturating_add(SKEW_MAX) {
        return Err(Error::InvalidSignature(format!(
            "Signature not yet current: {basic} is still later than {} ({} + 15 min.)",
            format_date(now.saturating_add(SKEW_MAX)),
            format_date(now)
        )));
    }
    Ok(basic)
}

/// Parses a date that is exactly as [`format_date`] writes it, which is what the SDKs send. This is
/// much faster than interpreting a format.
fn parse_exact(date: &str) -> Option<i64> {
    let number = |text: &str, digits: usize| {
        let is_exact = text.len() == digits && text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<i32>().ok().filter(|_| is_exact)
    };
    let last_two = |number: i32| (number % 100) as i8;
    let (day, time) = date.strip_suffix('Z')?.split_once('T')?;
    let (day, time) = (number(day, 8)?, number(time, 6)?);
    let (year, month) = ((day / 10_000) as i16, last_two(day / 100));
    let [hour, minute, second] = [time / 10_000, time / 100, time].map(last_two);
    let civil = DateTime::new(year, month, last_two(day), hour, minute, second, 0).ok()?;
    Some(Offset::UTC.to_timestamp(civil).ok()?.as_second())
}

/// Parses a date in ISO 8601 basic format or an HTTP date into Unix seconds.
fn parse(date: &str) -> Option<i64> {
    if let Ok(time) = DateTime::strptime(BASIC_FORMAT, date) {
        return Some(time.to_zoned(TimeZone::UTC).ok()?.timestamp().as_second());
    }
    Some(
        jiff::fmt::rfc2822::parse(date)
            .ok()?
            .timestamp()
            .as_second(),
    )
}

fn format_date(seconds: i64) -> String {
    Timestamp::from_second(seconds).map_or_else(
        |_| seconds.to_string(),
        |time| time.strftime(BASIC_FORMAT).to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exact_parser_accepts_only_formatted_dates() {
        for seconds in (0..5_000_000_000_i64).step_by(9_999_991) {
            assert_eq!(parse_exact(&format_date(seconds)), Some(seconds));
        }
        for date in [
            "20260229T000000Z",
            "20260101T240000Z",
            "20260101T235960Z",
            "20260101T+10000Z",
            "20260101T10000Z",
            "20260101T100000",
        ] {
            assert_eq!(parse_exact(date), None, "{date}");
        }
    }
}
