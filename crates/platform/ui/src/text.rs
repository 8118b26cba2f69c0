//! Formats values for display. Used by templates and the macros of `ui.html`.

use std::fmt::Display;

pub use cresset_hub::text::format_origin_via_hub;
use cresset_hub::text::{escape_untrusted, format_time_span};
use cresset_interop::alert::SECTORS;
use cresset_protocol::ids::UnixSeconds;

/// Outlines of icons, one a line after its name.
const ICONS: &str = include_str!("../assets/icons.txt");

/// An unsigned integer or a reference to one, because templates may pass either.
pub trait TemplateInteger {
    /// Its value.
    fn to_u64(&self) -> u64;
}

impl TemplateInteger for u64 {
    fn to_u64(&self) -> u64 {
        *self
    }
}

impl TemplateInteger for u32 {
    fn to_u64(&self) -> u64 {
        u64::from(*self)
    }
}

impl TemplateInteger for usize {
    fn to_u64(&self) -> u64 {
        *self as u64
    }
}

impl TemplateInteger for UnixSeconds {
    fn to_u64(&self) -> u64 {
        self.0
    }
}

impl<T: TemplateInteger> TemplateInteger for &T {
    fn to_u64(&self) -> u64 {
        T::to_u64(self)
    }
}

/// Formats a number with thousands separators: `12,345`.
pub fn format_number(value: impl TemplateInteger) -> String {
    let digits = value.to_u64().to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// Formats a count with its noun: `1 hub`, `3 hubs`.
pub fn format_count_with_noun(value: impl TemplateInteger, noun: &str) -> String {
    format!("{} {noun}{}", format_number(value.to_u64()), if value.to_u64() == 1 { "" } else { "s" })
}

/// With a smaller count in the previous period, a change in percent says nothing.
pub const COMPARED_MIN: u64 = 5;

/// Formats a relative change, such as `+12%`; a dash if `before` is below [`COMPARED_MIN`].
pub fn format_percent_change(now: impl TemplateInteger, before: impl TemplateInteger) -> String {
    match (now.to_u64(), before.to_u64()) {
        (_, ..COMPARED_MIN) => "–".to_owned(),
        (now, before) if now == before => "0%".to_owned(),
        (now, before) => {
            let percent = now.abs_diff(before).saturating_mul(100).saturating_add(before / 2) / before;
            format!("{}{}%", if now < before { '−' } else { '+' }, format_number(percent))
        }
    }
}

/// POSIX seconds in a `strftime` format, in UTC.
pub fn format_timestamp(seconds: impl TemplateInteger, format: &str) -> String {
    let time = i64::try_from(seconds.to_u64()).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "never".to_owned(), |time| time.strftime(format).to_string())
}

/// Defangs an indicator, so that browsers and chat clients do not turn it into a link. Search accepts this form.
pub fn defang(value: impl Display) -> String {
    let value = escape_untrusted(&value.to_string());
    let (scheme, rest) = match value.split_once("://") {
        Some((scheme, rest)) => (format!("{}://", scheme.replacen("http", "hxxp", 1)), rest),
        None => (String::new(), value.as_str()),
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}{}{path}", host.replace("[.]", ".").replace('.', "[.]"))
}

/// The colour name of a TLP label, such as `amber`.
pub fn tlp_colour(tlp: impl Display) -> &'static str {
    let label = tlp.to_string().to_lowercase();
    ["red", "amber", "green"].into_iter().find(|colour| label.contains(colour)).unwrap_or("clear")
}

/// The name of a country, or its code if that is unknown.
pub fn look_up_country_name(code: impl Display) -> String {
    let code = code.to_string();
    cresset_cli::country::look_up_name(&code).map_or(code, str::to_owned)
}

/// Turns an identifier into a display label: `digital-infrastructure` becomes `Digital infrastructure`.
pub fn humanise_identifier(name: impl Display) -> String {
    capitalise_first_letter(name.to_string().replace(['-', '_'], " "))
}

/// Capitalises the first letter, unless the text begins with a URL.
pub fn capitalise_first_letter(text: impl Display) -> String {
    let text = text.to_string();
    if text.starts_with("https://") {
        return text;
    }
    let mut rest = text.chars();
    rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect()
}

/// The name of a format as people write it.
pub fn humanise_format_name(name: &str) -> String {
    match name {
        "misp" | "stix" | "csaf" | "yara" => name.to_uppercase(),
        "intelmq" => "IntelMQ".to_owned(),
        other => humanise_identifier(other),
    }
}

/// The name of a sector as people write it.
pub fn humanise_sector_name(sector: impl Display) -> String {
    humanise_identifier(sector).replace("Ict ", "ICT ")
}

/// The sectors of alerts, each with its name for people.
pub fn list_sector_options() -> Vec<(String, String)> {
    SECTORS.iter().map(|sector| ((*sector).to_owned(), humanise_sector_name(sector))).collect()
}

/// The name of the country that shared something.
pub fn format_source_country(code: Option<&str>) -> String {
    code.map_or_else(|| "Not named".to_owned(), look_up_country_name)
}

/// Days since 1970 as `2027-03-01`.
pub fn format_day_number(day: u64) -> String {
    format_timestamp(day.saturating_mul(86_400), "%Y-%m-%d")
}

/// Formats POSIX seconds as `2026-03-01 14:05 UTC`.
pub fn format_utc_date_time(seconds: impl TemplateInteger) -> String {
    format_timestamp(seconds, "%Y-%m-%d %H:%M UTC")
}

/// Formats POSIX seconds according to RFC 3339.
pub fn format_rfc3339(seconds: impl TemplateInteger) -> String {
    cresset_hub::text::format_utc_time(seconds.to_u64())
}

/// Formats a duration, such as `2 h 5 min`.
pub fn format_duration(seconds: impl TemplateInteger) -> String {
    let text = format_time_span(seconds.to_u64());
    text.trim_end_matches(" 0 min").trim_end_matches(" 0 h").to_owned()
}

/// Formats a time relative to `now`: `5 min ago`, `in 3 h`.
pub fn format_relative_time(seconds: impl TemplateInteger, now: impl TemplateInteger) -> String {
    let then = seconds.to_u64();
    let now = now.to_u64();
    let distance = match then.abs_diff(now) {
        0..60 => return if then > now { "in under a minute" } else { "just now" }.to_owned(),
        seconds @ 60..5_400 => format!("{} min", seconds / 60),
        seconds @ 5_400..172_800 => format!("{} h", (seconds + 1_800) / 3_600),
        seconds => format!("{} days", format_number(seconds / 86_400)),
    };
    if then > now { format!("in {distance}") } else { format!("{distance} ago") }
}

/// The label of a TLP in any spelling: `TLP:AMBER+STRICT`.
pub fn format_tlp_label(tlp: impl Display) -> String {
    format!("TLP:{}", tlp.to_string().to_uppercase().trim_start_matches("TLP:").replace(['-', '_'], "+"))
}

/// Removes command-line options from a rule's description, because the console uses form fields instead.
pub fn strip_cli_options(description: impl Display) -> String {
    let plain = [
        ("addressed with --to or --group", "that you name, alone or as a group,"),
        ("named with --to", "that you name"),
        ("--only: ", ""),
    ];
    let description = plain
        .into_iter()
        .fold(description.to_string(), |description, (option, plain)| description.replace(option, plain));
    description.trim_end_matches(',').to_owned()
}

/// Splits a message at backticks. The flag is `true` for code spans.
pub fn split_code_spans(text: impl Display) -> Vec<(bool, String)> {
    text.to_string().split('`').enumerate().map(|(index, part)| (index % 2 == 1, part.to_owned())).collect()
}

/// The outline of an icon, as markup.
pub fn find_icon_markup(name: impl Display) -> &'static str {
    let prefix = format!("{name} ");
    ICONS.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default()
}

/// The icon for a status, so that it is recognisable without colour.
pub fn tone_icon(tone: impl Display) -> &'static str {
    match tone.to_string().as_str() {
        "ok" => "circle-check",
        "warn" => "triangle-alert",
        "bad" => "octagon-alert",
        "info" => "info",
        _ => "circle-dashed",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_and_changes_are_written_for_people() {
        assert_eq!([0u64, 999, 1_000, 1_234_567].map(format_number), ["0", "999", "1,000", "1,234,567"]);
        let changes = [(5u64, 4u64), (5, 5), (9, 6), (4, 6)].map(|(now, before)| format_percent_change(now, before));
        assert_eq!(changes, ["–", "0%", "+50%", "−33%"]);
    }

    #[test]
    fn times_are_written_for_people() {
        let written = [990u64, 700, 11_800, 300_000].map(|then| format_relative_time(then, 1_000u64));
        assert_eq!(written, ["just now", "5 min ago", "in 3 h", "in 3 days"]);
        assert_eq!([3_600u64, 4_200, 86_400].map(format_duration), ["1 h", "1 h 10 min", "1 d"]);
        assert_eq!(format_utc_date_time(u64::MAX), "never");
    }

    #[test]
    fn rules_name_no_options() {
        let plain = ["only hubs named with --to", "--only: limited to the hubs addressed with --to or --group"];
        let expected = ["only hubs that you name", "limited to the hubs that you name, alone or as a group"];
        assert_eq!(plain.map(strip_cli_options), expected);
    }

    #[test]
    fn indicators_are_defanged_once() {
        assert_eq!(defang("https://evil.example/a.php"), "hxxps://evil[.]example/a.php");
        assert_eq!(defang("192.0.2[.]1"), "192[.]0[.]2[.]1");
    }
}
