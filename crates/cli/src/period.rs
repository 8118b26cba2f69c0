//! Parses `--since` and `--until`. `--since 2026-03 --until 2026-03` is all of March, in UTC.

use cresset_protocol::duration::parse_signed_seconds;
use cresset_protocol::ids::UnixSeconds;
use jiff::civil::{Date, DateTime};
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// The accepted forms, for error messages.
pub const FORMS: &str = "a duration (24h, 7d), a year, month or day (2026, 2026-03, 2026-03-31), a time (2026-03-31T12:00:00Z) or Unix time";

/// A year, a month, a day or a single second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Period {
    /// Its first second.
    pub start: UnixSeconds,
    /// Its last second.
    pub end: UnixSeconds,
}

impl Period {
    /// Reads one of the [`FORMS`]. A duration counts back from `now`, and a time before 1970 counts as the start of 1970.
    pub fn parse(text: &str, now: UnixSeconds) -> Option<Self> {
        let text = text.trim();
        if text.len() == "2026".len() && text.bytes().all(|byte| byte.is_ascii_digit()) {
            return Self::from_first_day(&format!("{text}-01-01"), Span::new().years(1));
        }
        if let Some(day) = Self::from_first_day(text, Span::new().days(1)) {
            return Some(day);
        }
        if let Some(month) = Self::from_first_day(&format!("{text}-01"), Span::new().months(1)) {
            return Some(month);
        }

        let second = match parse_time(text) {
            Some(second) => second,
            None => UnixSeconds(now.0.saturating_sub(parse_signed_seconds(&text.to_ascii_lowercase())?.unsigned_abs())),
        };
        Some(Self { start: second, end: second })
    }

    fn from_first_day(first_day: &str, length: Span) -> Option<Self> {
        // The parser of dates would ignore a time of day.
        if first_day.len() > "2026-03-31".len() {
            return None;
        }

        let first: Date = first_day.parse().ok()?;
        let midnight = |day: Date| {
            let seconds = day.duration_since(Date::constant(1970, 1, 1)).as_secs();
            u64::try_from(seconds).unwrap_or(0)
        };
        // The calendar has no day after 9999-12-31, which people write for "no end".
        let next = first.checked_add(length).map_or(midnight(Date::MAX) + 86_400, midnight);
        Some(Self { start: UnixSeconds(midnight(first)), end: UnixSeconds(next.saturating_sub(1)) })
    }
}

/// The first second of a period on the command line.
///
/// # Errors
/// A message that lists the accepted forms.
pub fn parse_start(text: &str) -> Result<UnixSeconds, String> {
    parse_period_relative_to_now(text).map(|period| period.start)
}

/// The last second of a period on the command line.
///
/// # Errors
/// A message that lists the accepted forms.
pub fn parse_end(text: &str) -> Result<UnixSeconds, String> {
    parse_period_relative_to_now(text).map(|period| period.end)
}

fn parse_period_relative_to_now(text: &str) -> Result<Period, String> {
    Period::parse(text, to_unix_seconds(Timestamp::now())).ok_or_else(|| format!("expected {FORMS}"))
}

/// Unix time, or ISO 8601, which is in UTC unless it has an offset.
fn parse_time(text: &str) -> Option<UnixSeconds> {
    if let Ok(seconds) = text.parse::<f64>() {
        return (seconds.is_finite() && seconds >= 0.0).then_some(UnixSeconds(seconds as u64));
    }

    let utc = || Some(text.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp());
    text.parse().ok().or_else(utc).map(to_unix_seconds)
}

fn to_unix_seconds(time: Timestamp) -> UnixSeconds {
    UnixSeconds(u64::try_from(time.as_second()).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_year_month_or_day_is_taken_whole() {
        let moment = |text| parse_start(text).unwrap();
        assert_eq!(parse_start("2028-02"), Ok(moment("2028-02-01T00:00:00Z")));
        assert_eq!(parse_end("2028-02"), Ok(moment("2028-02-29T23:59:59Z")));
        assert_eq!(parse_end("2026"), Ok(moment("2026-12-31T23:59:59Z")));
        assert_eq!(parse_end("2026-03-31"), Ok(moment("2026-04-01T01:59:59+02:00")));
        assert_eq!(parse_end("1790000000"), Ok(UnixSeconds(1_790_000_000)));
        for wrong in ["", "March", "yesterday", "2026-13", "2026-02-30", "inf", "-5", "d"] {
            assert!(parse_start(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn every_form_of_a_time_is_read() {
        let midnight = UnixSeconds(1_789_948_800);
        let read = |text| Period::parse(text, UnixSeconds(midnight.0 + 7 * 86_400)).map(|period| period.start);
        let times = ["2026-09-21", "20260921", "2026-09-21 00:00", "2026-09-21T02:00:00+02:00", "1789948800.5"];
        for text in times.into_iter().chain(["7d", " 7D ", "1w", "168h", "168.0h", "6d 24h", "7 days ago", "P7D"]) {
            assert_eq!(read(text), Some(midnight), "{text}");
        }
        assert_eq!(parse_end("9999-12-31"), Ok(UnixSeconds(253_402_300_799)));
        assert_eq!(read("1900-01-01"), Some(UnixSeconds(0)));
    }
}
