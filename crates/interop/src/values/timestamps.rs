//! Times as MISP writes them, in events and in searches.

use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::TimeZone;
use regex::Regex;
use serde_json::Value;

/// The start of the year 9999, the last year that clients support.
const SECONDS_MAX: u64 = 253_370_764_800;

/// Parses a search time into POSIX seconds: a number, ISO 8601, or a duration before `now` such as `7d`.
pub fn parse_search_time(value: &Value, now: u64) -> Option<u64> {
    let text = match value {
        Value::Number(number) => return number.as_u64().or_else(|| to_whole_seconds(number.as_f64()?)),
        Value::String(text) => text.trim(),
        _ => return None,
    };

    if let Ok(seconds) = text.parse::<f64>() {
        return to_whole_seconds(seconds);
    }
    if let Some(seconds) = parse_iso_time(text) {
        return Some(seconds);
    }

    Some(now.saturating_sub(parse_duration_seconds(text)?))
}

/// Parses a duration as MISP does: a count, and one letter for its unit. `jiff` would refuse `1.5d`.
fn parse_duration_seconds(text: &str) -> Option<u64> {
    let unit_seconds: u32 = match text.chars().last()?.to_ascii_lowercase() {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        'd' => 86_400,
        'w' => 7 * 86_400,
        _ => return None,
    };
    let count: f64 = text.get(..text.len() - 1)?.parse().ok()?;
    to_whole_seconds(count * f64::from(unit_seconds))
}

/// Parses a user-entered time into POSIX seconds: a number, ISO 8601, or a duration before `now` such as `7d`.
pub fn typed_time(text: &str, now: u64) -> Option<u64> {
    parse_search_time(&text.into(), now)
}

/// Parses an event's time into POSIX seconds: ISO 8601, or a number in seconds or a smaller unit.
pub fn parse_event_time(value: &Value) -> Option<u64> {
    let number = match value {
        Value::String(text) => match text.trim().parse() {
            Ok(number) => number,
            Err(_) => return parse_iso_time(text.trim()).filter(|seconds| *seconds < SECONDS_MAX),
        },
        other => other.as_f64()?,
    };
    (0.0..1e19).contains(&number).then(|| in_seconds(number as u64))
}

/// Converts a timestamp to seconds. Values from the year 9999 on are assumed to be milli-, micro- or nanoseconds.
pub fn in_seconds(mut time: u64) -> u64 {
    while time >= SECONDS_MAX {
        time /= 1_000;
    }
    time
}

/// Parses ISO 8601 into POSIX seconds, in UTC unless it has an offset. Times before 1970 give 0.
fn parse_iso_time(text: &str) -> Option<u64> {
    let local = || Some(text.parse::<DateTime>().ok()?.to_zoned_datetime(TimeZone::UTC).ok()?.timestamp());
    let moment = text.parse::<Timestamp>().ok().or_else(local)?;
    Some(u64::try_from(moment.as_second()).unwrap_or(0))
}

/// Whether a text is a date, with or without a time, in the part of ISO 8601 that every client reads.
pub(crate) fn is_portable_iso_8601(text: &str) -> bool {
    const FORM: &str = r"(?-u)^\d{4}-\d\d-\d\d([T ]\d\d:\d\d(:[0-5]\d(\.\d+)?)?(Z|[+-][01]\d:?\d\d)?)?$";
    static ISO: LazyLock<Regex> = LazyLock::new(|| Regex::new(FORM).expect("a constant expression"));
    ISO.is_match(text) && !text.starts_with("0000") && parse_iso_time(text).is_some()
}

/// Whether a text is a date and a time without an offset.
pub(crate) fn is_datetime_without_offset(text: &str) -> bool {
    is_portable_iso_8601(text) && text.get(10..).is_some_and(|time| !time.is_empty() && !time.contains(['Z', '+', '-']))
}

pub(crate) fn format_iso_time(seconds: u64) -> String {
    to_timestamp(seconds).to_string()
}

/// Formats a time in UTC, as MISP's analyst data does.
pub fn format_without_offset(seconds: u64) -> String {
    to_timestamp(seconds).strftime("%Y-%m-%d %H:%M:%S").to_string()
}

fn to_timestamp(seconds: u64) -> Timestamp {
    i64::try_from(seconds).ok().and_then(|seconds| Timestamp::from_second(seconds).ok()).unwrap_or_default()
}

/// Parses a UTC date and time of day into POSIX seconds.
pub fn parse_day_and_time(day: &str, time: &str) -> Option<u64> {
    let moment =
        day.parse::<Date>().ok()?.to_datetime(time.parse::<Time>().ok()?).to_zoned_datetime(TimeZone::UTC).ok()?;
    u64::try_from(moment.timestamp().as_second()).ok()
}

/// Formats the UTC date, as in MISP events.
pub fn format_utc_date(seconds: u64) -> String {
    to_timestamp(seconds).to_zoned_datetime(TimeZone::UTC).date().to_string()
}

fn to_whole_seconds(seconds: f64) -> Option<u64> {
    // Larger values are far beyond any calendar.
    (0.0..1e12).contains(&seconds).then_some(seconds as u64)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn moments_are_read_in_every_form_that_clients_send() {
        let now = 1_795_302_750;
        let check = |value: Value, expected| assert_eq!(parse_search_time(&value, now), expected, "{value}");
        check(json!(1_795_000_000), Some(1_795_000_000));
        check(json!(1_795_000_000.9), Some(1_795_000_000));
        check(json!("1795000000"), Some(1_795_000_000));
        check(json!("2026-11-21"), Some(1_795_219_200));
        check(json!("1d"), Some(now - 86_400));
        check(json!("30m"), Some(now - 1_800));
        check(json!("1.5H"), Some(now - 5_400));
        check(json!("2026-11-21 01:00:00"), Some(1_795_222_800));
        check(json!("2026-11-21T01:00:00+01:00"), Some(1_795_219_200));
        for wrong in [
            json!("soon"),
            json!(""),
            json!("d"),
            json!(-5),
            json!("1e99"),
            json!(null),
            json!("99999999999999999999d"),
        ] {
            check(wrong, None);
        }
    }

    #[test]
    fn the_day_of_an_event_is_its_version_s() {
        assert_eq!(format_utc_date(1_795_302_750), "2026-11-21");
    }
}
