//! Values as people read them, in the report and in the console.

use std::fmt::Display;

use cresset_hub::text::clean;
use cresset_protocol::ids::UnixSeconds;

/// A whole number. Templates pass values by reference or by value, as they see fit.
pub trait Whole {
    /// Its value.
    fn whole(&self) -> u64;
}

impl Whole for u64 {
    fn whole(&self) -> u64 {
        *self
    }
}

impl Whole for u32 {
    fn whole(&self) -> u64 {
        u64::from(*self)
    }
}

impl Whole for usize {
    fn whole(&self) -> u64 {
        *self as u64
    }
}

impl Whole for UnixSeconds {
    fn whole(&self) -> u64 {
        self.0
    }
}

impl<T: Whole> Whole for &T {
    fn whole(&self) -> u64 {
        T::whole(self)
    }
}

/// `12,345`.
pub fn number(value: impl Whole) -> String {
    let digits = value.whole().to_string();
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    grouped
}

/// `1 hub`, `3 hubs`.
pub fn counted(value: impl Whole, noun: &str) -> String {
    format!("{} {noun}{}", number(value.whole()), if value.whole() == 1 { "" } else { "s" })
}

/// `+12%`, `−3%`; a dash if there was nothing before.
pub fn change(now: impl Whole, before: impl Whole) -> String {
    match (now.whole(), before.whole()) {
        (_, 0) => "–".to_owned(),
        (now, before) if now == before => "0%".to_owned(),
        (now, before) => {
            let percent = now.abs_diff(before).saturating_mul(100).saturating_add(before / 2) / before;
            format!("{}{}%", if now < before { '−' } else { '+' }, number(percent))
        }
    }
}

/// POSIX seconds in a `strftime` format, in UTC.
pub fn formatted(seconds: impl Whole, format: &str) -> String {
    let time = i64::try_from(seconds.whole()).ok().and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    time.map_or_else(|| "never".to_owned(), |time| time.strftime(format).to_string())
}

/// An indicator that neither a browser nor a chat program turns into a link. Search reads it back.
pub fn defang(value: impl Display) -> String {
    let value = clean(&value.to_string());
    let (scheme, rest) = match value.split_once("://") {
        Some((scheme, rest)) => (format!("{}://", scheme.replacen("http", "hxxp", 1)), rest),
        None => (String::new(), value.as_str()),
    };
    let (host, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    format!("{scheme}{}{path}", host.replace("[.]", ".").replace('.', "[.]"))
}

/// Its colour: `amber`.
pub fn tlp_colour(tlp: impl Display) -> &'static str {
    let label = tlp.to_string().to_lowercase();
    ["red", "amber", "green"].into_iter().find(|colour| label.contains(colour)).unwrap_or("clear")
}

/// The name of a country, or its code if that is unknown.
pub fn country(code: impl Display) -> String {
    let code = code.to_string();
    cresset_cli::country::name(&code).map_or(code, str::to_owned)
}

/// With a capital first letter, and spaces for hyphens: `Digital infrastructure`.
pub fn label(name: impl Display) -> String {
    sentence(name.to_string().replace(['-', '_'], " "))
}

/// With a capital first letter, unless it begins with a URL.
pub fn sentence(text: impl Display) -> String {
    let text = text.to_string();
    if text.starts_with("https://") {
        return text;
    }
    let mut rest = text.chars();
    rest.next().into_iter().flat_map(char::to_uppercase).chain(rest).collect()
}

/// The name of a format as people write it.
pub fn format_title(name: &str) -> String {
    match name {
        "misp" | "stix" | "csaf" | "yara" => name.to_uppercase(),
        "intelmq" => "IntelMQ".to_owned(),
        other => label(other),
    }
}

/// The name of a sector as people write it.
pub fn sector_name(sector: impl Display) -> String {
    label(sector).replace("Ict ", "ICT ")
}

/// The name of the country that shared something.
pub fn source(code: Option<&str>) -> String {
    code.map_or_else(|| "Not named".to_owned(), country)
}

/// Days since 1970 as `2027-03-01`.
pub fn date(day: u64) -> String {
    formatted(day.saturating_mul(86_400), "%Y-%m-%d")
}
