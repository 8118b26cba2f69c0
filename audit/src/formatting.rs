//! Formats errors, times and numbers for reports.

use cresset_protocol::log::leaf::WithdrawReason;

/// Formats an error with its chain of sources, outermost first.
pub(crate) fn format_error(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    sanitise_for_terminal(&text)
}

/// Makes untrusted text safe for a terminal: removes control and bidirectional formatting characters, and truncates it.
pub(crate) fn sanitise_for_terminal(text: &str) -> String {
    let harmless = |c: &char| {
        !c.is_control() && !matches!(c, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    };
    text.chars().filter(harmless).take(TEXT_CHARS_MAX).collect()
}

/// POSIX seconds in RFC 3339.
pub(crate) fn format_rfc3339(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| seconds.to_string(), |time| time.to_string())
}

const TEXT_CHARS_MAX: usize = 1_000;

/// Formats a count with its noun, like `1 hub` or `2 hubs`.
pub(crate) fn format_count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", format_thousands(number), if number == 1 { "" } else { "s" })
}

/// Formats a number like `12,345`.
pub(crate) fn format_thousands(number: u64) -> String {
    match number / 1_000 {
        0 => number.to_string(),
        more => format!("{},{:03}", format_thousands(more), number % 1_000),
    }
}

/// Joins items like `AT, EE and LU`.
pub(crate) fn format_list<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.as_ref().to_owned()).collect();
    match items.split_last() {
        Some((last, others)) if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => items.concat(),
    }
}

/// The name of a format as `cresset list` shows it: `misp` for `application/vnd.misp.event+json`.
pub(crate) fn short_format_name(media_type: &str) -> String {
    let subtype = media_type.split_once('/').map_or(media_type, |(_, subtype)| subtype);
    sanitise_for_terminal(
        subtype.split(['.', '+', ';']).find(|word| !["vnd", "cresset"].contains(word)).unwrap_or(subtype),
    )
}

/// The class of a withdrawal, as `cresset withdraw --class` names it.
pub(crate) const fn withdrawal_class_name(class: WithdrawReason) -> &'static str {
    match class {
        WithdrawReason::Error => "error",
        WithdrawReason::PersonalData => "personal-data",
        WithdrawReason::SourceProtection => "source-protection",
        WithdrawReason::LegalOrder => "legal-order",
    }
}

/// Formats a duration in its largest useful unit, like `4 seconds` or `25 days`.
pub(crate) fn format_duration(seconds: u64) -> String {
    let units = [(86_400_u64, "day"), (3_600, "hour"), (60, "minute")];
    let (length, unit) = units.into_iter().find(|(length, _)| seconds >= 2 * length).unwrap_or((1, "second"));
    format_count(seconds / length, unit)
}

/// Formats the size of a clock jump. Time passes while one is measured, so a little less than 40 days reads as 40.
pub(crate) fn format_jump(seconds: u64) -> String {
    format_duration(seconds.saturating_add((seconds / 200).min(3_600)))
}
