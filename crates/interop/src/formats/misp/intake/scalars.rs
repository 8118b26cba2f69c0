//! Reads single values in the spellings that scripts and exporters use.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Pap, Tlp};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

use crate::values::json::Value;

/// Larger timestamps are assumed to use a finer unit. In seconds this is the year 5138; in milliseconds, 1973.
const SECONDS_MAX: u64 = 100_000_000_000;

pub(super) fn is_blank(value: Option<&Value<'_>>) -> bool {
    value.is_none_or(|value| matches!(value.raw, "null" | "\"\""))
}

/// Whole seconds since 1970, from seconds or a finer unit, with or without a fraction, or from an ISO 8601 time (UTC by default).
pub(super) fn parse_unix_timestamp(value: &Value<'_>) -> Option<u64> {
    let text = value.text_or_number()?;
    let text = text.trim();
    let number = text.parse::<u64>().ok().or_else(|| {
        let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= 0.0)?;
        Some(number as u64)
    });
    if let Some(mut number) = number {
        while number >= SECONDS_MAX {
            number /= 1_000;
        }
        return Some(number);
    }

    let in_utc = || TimeZone::UTC.to_timestamp(text.parse::<DateTime>().ok()?).ok();
    u64::try_from(text.parse::<Timestamp>().ok().or_else(in_utc)?.as_second()).ok()
}

/// The digits of a whole number, also where it is padded or written as `3.0`.
pub(super) fn extract_integer_digits(value: &Value<'_>) -> Option<String> {
    let text = value.text_or_number()?;
    let (digits, fraction) = text.trim().split_once('.').unwrap_or((text.trim(), ""));
    let is_whole = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
    (is_whole && fraction.bytes().all(|byte| byte == b'0')).then(|| digits.to_owned())
}

pub(super) fn parse_boolean(value: &Value<'_>) -> Option<bool> {
    match value.raw.trim_matches('"').trim().to_ascii_lowercase().as_str() {
        "true" | "1" | "1.0" | "yes" => Some(true),
        "false" | "0" | "0.0" | "no" => Some(false),
        _ => None,
    }
}

/// A UUID with or without hyphens, braces, `urn:uuid:` or padding.
pub(super) fn parse_uuid(value: &Value<'_>) -> Option<ObjectUuid> {
    uuid::Uuid::try_parse(value.text()?.trim()).ok().map(|uuid| ObjectUuid(uuid.into_bytes()))
}

/// The taxonomy's spelling of a TLP or PAP tag that differs from it in letter case and spaces only.
pub(super) fn normalise_label(name: &str) -> Option<String> {
    let name: String = name.chars().filter(|c| *c != ' ').collect();
    let is_same = |label: &&str| label.eq_ignore_ascii_case(&name);
    let tlp = Tlp::ALL.into_iter().map(Tlp::label).chain(["tlp:white"]).find(is_same).map(str::to_lowercase);
    tlp.or_else(|| Pap::ALL.into_iter().map(Pap::label).chain(["PAP:WHITE"]).find(is_same).map(str::to_owned))
}
