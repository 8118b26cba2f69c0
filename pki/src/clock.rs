//! The one place that reads the clock.

use std::time::{SystemTime, UNIX_EPOCH};

use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};

/// The current time. A clock before 1970 yields 0, which fails every age check.
pub(crate) fn now() -> UnixSeconds {
    UnixSeconds(SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs()))
}

pub(crate) fn add_days(time: UnixSeconds, days: u64) -> UnixSeconds {
    UnixSeconds(time.0.saturating_add(days.saturating_mul(SECONDS_PER_DAY)))
}

/// Formats a time as RFC 3339 in UTC.
pub(crate) fn format_time(at: UnixSeconds) -> String {
    let seconds = i64::try_from(at.0).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    seconds.map_or_else(|| format!("{at} s"), |timestamp| timestamp.to_string())
}

pub(crate) fn format_date(at: UnixSeconds) -> String {
    format_time(at).split('T').next().unwrap_or_default().to_owned()
}

/// Parses a date as midnight UTC.
pub(crate) fn parse_date(text: &str) -> Result<UnixSeconds, String> {
    let date: jiff::civil::Date = text.parse().map_err(|_| "expected a date such as 2027-12-31".to_owned())?;
    let start = date.to_zoned_datetime(jiff::tz::TimeZone::UTC).map_err(|error| error.to_string())?;
    let seconds = u64::try_from(start.timestamp().as_second());
    seconds.map(UnixSeconds).map_err(|_| "expected a date after 1970".to_owned())
}
