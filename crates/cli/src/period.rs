//! The ends of a period on the command line. `--since 2026-03 --until 2026-03` is all of March, in UTC.

use cresset_protocol::ids::UnixSeconds;
use jiff::civil::Date;
use jiff::tz::TimeZone;
use jiff::{Span, Timestamp};

/// The first second of a year, month or day; or a moment in RFC 3339 or Unix time.
///
/// # Errors
/// A message that lists the accepted forms.
pub fn start(text: &str) -> Result<UnixSeconds, String> {
    parse(text).map(|(first, _)| first)
}

/// The last second of a year, month or day; or a moment in RFC 3339 or Unix time.
///
/// # Errors
/// A message that lists the accepted forms.
pub fn end(text: &str) -> Result<UnixSeconds, String> {
    parse(text).map(|(_, last)| last)
}

fn parse(text: &str) -> Result<(UnixSeconds, UnixSeconds), String> {
    let calendar = |rest: &str, length: Span| {
        let first: Date = format!("{text}{rest}").parse().ok()?;
        let midnight = |day: Date| Some(day.to_zoned(TimeZone::UTC).ok()?.timestamp().as_second());
        Some((midnight(first)?, midnight(first.checked_add(length).ok()?)? - 1))
    };
    let range = match (text.len(), text.parse::<u64>()) {
        (4, Ok(_)) => calendar("-01-01", Span::new().years(1)),
        (_, Ok(seconds)) => return Ok((UnixSeconds(seconds), UnixSeconds(seconds))),
        (7, _) => calendar("-01", Span::new().months(1)),
        (10, _) => calendar("", Span::new().days(1)),
        _ => text.parse::<Timestamp>().ok().map(|time| (time.as_second(), time.as_second())),
    };
    let (first, last) = range.ok_or("write a time as 2026, 2026-03, 2026-03-31, 2026-03-31T12:00:00Z or Unix time")?;
    let seconds = |time| u64::try_from(time).map(UnixSeconds).map_err(|_| format!("`{text}` is before 1970"));
    Ok((seconds(first)?, seconds(last)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_year_month_or_day_is_taken_whole() {
        let moment = |text| start(text).unwrap();
        assert_eq!(parse("2028-02"), Ok((moment("2028-02-01T00:00:00Z"), moment("2028-02-29T23:59:59Z"))));
        assert_eq!(end("2026"), Ok(moment("2026-12-31T23:59:59Z")));
        assert_eq!(end("2026-03-31"), Ok(moment("2026-04-01T01:59:59+02:00")));
        assert_eq!(end("1790000000"), Ok(UnixSeconds(1_790_000_000)));
        for wrong in ["", "March", "2026-13", "2026-02-30", "2026-03-31T12:00", "1969-12-31", "9999"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
