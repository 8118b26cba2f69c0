//! Dates in cells, remarks and headings.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time};
use jiff::tz::Offset;

use super::hint::{has_word, split_words};

/// Words before the date of a list or a value.
const INTRODUCTIONS: &str = "added aktualisiert am as at date dated datum detected exported first generated jour last list mis \
                             mise modified observed of on published report reported seen sent stand time timestamp update \
                             updated vom zuletzt à le mon tue wed thu fri sat sun monday tuesday wednesday thursday friday \
                             saturday sunday";
const INTRODUCTION_WORDS_MAX: usize = 6;
const MONTHS: [&str; 12] = ["jan", "feb", "mar", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec"];
/// Digits of POSIX seconds in this century.
const EPOCH_DIGITS: usize = 10;

/// Plausible spreadsheet day numbers (1982 to 2064), as shown by a date cell that has lost its format.
const SERIALS: std::ops::Range<f64> = 30_000.0..60_000.0;
const EPOCH_SERIAL: f64 = 25_569.0;

/// Parses a time, in UTC unless it has an offset. Returns `None` for ambiguous dates such as `01/02/2026`.
pub(super) fn parse_time(cell: &str) -> Option<Timestamp> {
    let cell = cell.replace(char::is_whitespace, " ");
    let cell = cell.trim_end_matches("UTC").trim();
    // JSON also has fractions of seconds, and milliseconds.
    let whole = cell.split('.').next().unwrap_or_default();
    if [EPOCH_DIGITS, EPOCH_DIGITS + 3].contains(&whole.len()) && cell.bytes().all(|c| c.is_ascii_digit() || c == b'.')
    {
        return Timestamp::from_second(whole.get(..EPOCH_DIGITS)?.parse().ok()?).ok();
    }
    if let Some(days) = cell.parse::<f64>().ok().filter(|days| SERIALS.contains(days)) {
        return Timestamp::from_second(((days - EPOCH_SERIAL) * 86_400.0).round() as i64).ok();
    }
    let time = cell.parse().ok().or_else(|| {
        let civil =
            cell.parse::<DateTime>().ok().or_else(|| Some(parse_date(cell)?.to_datetime(parse_time_of_day(cell))))?;
        Offset::UTC.to_timestamp(civil).ok()
    });
    time.filter(|time: &Timestamp| *time >= Timestamp::UNIX_EPOCH)
}

/// The time at the end of a cell, or else midnight.
fn parse_time_of_day(cell: &str) -> Time {
    let last = cell.rsplit(' ').next().filter(|word| word.contains(':') && !word.contains(['+', '-']));
    last.and_then(|word| word.parse().ok()).unwrap_or_default()
}

/// Like [`parse_time`], but rejects bare numbers. Used when the text is not known to be a date.
pub(super) fn parse_non_numeric_time(text: &str) -> Option<Timestamp> {
    if text.parse::<f64>().is_ok() { None } else { parse_time(text) }
}

/// The date that a text begins with, after words such as `Last updated:`.
pub(super) fn parse_leading_date(text: &str) -> Option<Timestamp> {
    if !text.contains("20") && !text.contains("19") {
        return None;
    }

    let mut rest = text;
    for _ in 0..=INTRODUCTION_WORDS_MAX {
        rest = rest.trim_matches(|c: char| !c.is_alphanumeric());
        let (word, after) = rest.split_at(rest.find(|c: char| !c.is_alphabetic())?);
        if word.is_empty() || !split_words(word).iter().all(|word| has_word(INTRODUCTIONS, word)) {
            return parse_non_numeric_time(rest);
        }
        rest = after;
    }
    None
}

/// The end of the period that a cell covers: a date without a time means the whole day.
pub(super) fn extend_date_to_day_end(cell: &str, time: Timestamp) -> Timestamp {
    const DAY_S: i64 = cresset_protocol::ids::SECONDS_PER_DAY as i64;
    let is_epoch = cell.len() == EPOCH_DIGITS && cell.bytes().all(|c| c.is_ascii_digit());
    let is_day = !is_epoch && !cell.contains(':') && time.as_second() % DAY_S == 0;
    if is_day { Timestamp::from_second(time.as_second() + DAY_S - 1).unwrap_or(time) } else { time }
}

/// Parses a date whose year, month and day are in any usual order. Returns `None` if day and month could be
/// swapped.
fn parse_date(cell: &str) -> Option<Date> {
    let mut parts = cell.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty());
    let first = parts.next()?;
    let second = parts.next()?;
    let third = parts.next()?;

    if first.len() == 4 && first.starts_with(['1', '2']) {
        return build_date(first, second.parse().ok()?, third.parse().ok()?);
    }

    let (month, day) = match (parse_month_name(first), parse_month_name(second)) {
        (Some(month), _) => (month, second.parse().ok()?),
        (_, Some(month)) => (month, first.parse().ok()?),
        // With dots the day comes first.
        _ if cell.contains('.') => (second.parse().ok()?, first.parse().ok()?),
        _ => infer_month_and_day(first.parse().ok()?, second.parse().ok()?)?,
    };
    build_date(third, month, day)
}

/// Orders two numbers as month and day. If they differ, only a number above 12 shows which is the day.
fn infer_month_and_day(first: i8, second: i8) -> Option<(i8, i8)> {
    if first > 12 || first == second {
        Some((second, first))
    } else if second > 12 {
        Some((first, second))
    } else {
        None
    }
}

/// Builds a date, if the year is written in full.
fn build_date(year: &str, month: i8, day: i8) -> Option<Date> {
    if year.len() != 4 {
        return None;
    }
    Date::new(year.parse().ok()?, month, day).ok()
}

fn parse_month_name(word: &str) -> Option<i8> {
    let name = word.get(..3)?;
    (1..).zip(MONTHS).find(|(_, known)| name.eq_ignore_ascii_case(known)).map(|(number, _)| number)
}
