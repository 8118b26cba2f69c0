//! Formats dates, numbers and labels for the templates, which pass their arguments by reference.

use std::borrow::Borrow;

use cresset_protocol::object::marking::Tlp;

pub(super) fn format_number(number: impl Borrow<u64>) -> String {
    crate::formatting::format_thousands(*number.borrow())
}

pub(super) fn format_time(seconds: u64, format: &str) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.strftime(format).to_string())
}

/// Formats a date like `3 March 2026`.
pub(super) fn format_date(seconds: u64) -> String {
    format_time(seconds, "%-d %B %Y")
}

/// Formats a time like `3 Mar 2026, 14:05`.
pub(super) fn format_date_time(seconds: impl Borrow<u64>) -> String {
    format_time(*seconds.borrow(), "%-d %b %Y, %H:%M")
}

/// An upper bound of a duration in one unit, as in "within 3 hours".
pub(super) fn format_duration_bound(seconds: u64) -> String {
    let (unit, name) = match seconds {
        0..120 => (1, "second"),
        120..7_200 => (60, "minute"),
        7_200..345_600 => (3_600, "hour"),
        _ => (86_400, "day"),
    };
    crate::formatting::format_count(seconds.div_ceil(unit).max(1), name)
}

pub(super) const fn tlp_css_class(tlp: &Tlp) -> &'static str {
    match tlp {
        Tlp::Clear => "clear",
        Tlp::Green => "green",
        Tlp::Amber => "amber",
        Tlp::AmberStrict => "strict",
        Tlp::Red => "red",
    }
}
