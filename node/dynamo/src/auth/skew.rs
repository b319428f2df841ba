//! Checks that a signature has not expired and is not dated in the future.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use super::parameters::Parameters;
use crate::error::Error;

/// The maximum clock skew of a client, in seconds.
const SKEW_MAX: i64 = 15 * 60;
const BASIC_FORMAT: &str = "%Y%m%dT%H%M%SZ";

/// Checks the signature's date against `now` (Unix seconds), and returns it in ISO 8601 basic
/// format.
pub(super) fn check(parameters: &Parameters<'_>, now: i64) -> Result<String, Error> {
    let date = &*parameters.date;
    let signed = parse(date).ok_or_else(|| {
        Error::IncompleteSignature(format!(
            "Date must be in ISO-8601 'basic format'. Got '{date}'. See http://en.wikipedia.org/wiki/ISO_8601"
        ))
    })?;
    let basic = format_date(signed);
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
