//! Formats times and durations, and makes untrusted text safe to print.

/// Escapes control characters in untrusted text, so that it can neither control a terminal nor forge a line.
pub fn escape_untrusted(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if character.is_control() || is_direction_mark(character) {
            out.extend(character.escape_unicode());
        } else {
            out.push(character);
        }
    }
    out
}

/// Characters that reorder what is shown around them.
fn is_direction_mark(character: char) -> bool {
    matches!(character, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// POSIX seconds for people: RFC 3339 in UTC.
pub fn format_utc_time(seconds: u64) -> String {
    let timestamp = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    timestamp.map_or_else(|| format!("{seconds} s"), |timestamp| timestamp.to_string())
}

/// Follows a reported time that is only the time of arrival.
pub const UNDATED: &str = " (on arrival; it shows no earlier date)";

/// The day of a time in UTC, such as `2017-04-18`.
pub fn format_utc_day(seconds: u64) -> String {
    format_utc_time(seconds).split('T').next().unwrap_or_default().to_owned()
}

/// The first and the last day of a period, or its only day.
pub fn format_day_range(first: u64, last: u64) -> String {
    if format_utc_day(first) == format_utc_day(last) {
        format_utc_day(first)
    } else {
        format!("{} to {}", format_utc_day(first), format_utc_day(last))
    }
}

/// A duration in its two largest units.
pub fn format_time_span(seconds: u64) -> String {
    let days = seconds / 86_400;
    let hours = seconds / 3_600 % 24;
    let minutes = seconds / 60 % 60;
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds} s"),
        (0, 0, minutes) => format!("{minutes} min"),
        (0, hours, minutes) => format!("{hours} h {minutes} min"),
        (days, hours, _) => format!("{days} d {hours} h"),
    }
}

/// The hub that published an object, after the object's origin if it came by transfer: `FI in north, through LU`.
pub fn format_origin_via_hub(imported_from: Option<&str>, hub: impl std::fmt::Display) -> String {
    imported_from.map_or_else(|| hub.to_string(), |origin| format!("{origin}, through {hub}"))
}

/// The hubs that published some objects, and the origins of those that came by transfer: `AT LU; imported from FI in north`.
pub fn format_hubs_with_imports(hubs: &str, imported_from: &[String]) -> String {
    match imported_from {
        [] => hubs.to_owned(),
        origins => format!("{hubs}; imported from {}", origins.join(", ")),
    }
}

/// A title as lists show it, so that an exercise does not look real.
pub fn title_with_exercise_marker(title: &str, is_exercise: bool) -> String {
    if is_exercise { format!("[EXERCISE] {title}") } else { title.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_text_cannot_drive_the_terminal() {
        assert_eq!(escape_untrusted("a\x1b[31m\u{202e}b\nc\u{9b}"), "a\\u{1b}[31m\\u{202e}b\\u{a}c\\u{9b}");
        assert_eq!(escape_untrusted("Žluťoučký 猫"), "Žluťoučký 猫");
    }
}
