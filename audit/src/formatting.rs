//! Formats errors, times, numbers and the names of hubs for reports.

use std::collections::BTreeMap;

use cresset_protocol::ids::HubId;
use cresset_protocol::log::leaf::WithdrawReason;
use cresset_protocol::membership::chain::RosterChain;
use cresset_protocol::membership::roster::HubEntry;

/// Formats an error with its chain of sources, outermost first.
pub(crate) fn format_error(error: impl std::error::Error) -> String {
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

/// Formats a count with its noun, like `1 hub`, `2 hubs` or `2 queries`.
pub(crate) fn format_count(number: u64, noun: &str) -> String {
    let count = format_thousands(number);
    match noun.strip_suffix("ry") {
        _ if number == 1 => format!("1 {noun}"),
        Some(stem) => format!("{count} {stem}ries"),
        None => format!("{count} {noun}s"),
    }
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

/// The placeholder name of a hub that no roster lists. A record with such a hub is INVALID.
const UNLISTED: &str = "unlisted hub";

/// The names of all hubs that any roster in force has listed.
pub(crate) struct HubNameTable(BTreeMap<HubId, HubNameEntry>);

struct HubNameEntry {
    country: String,
    domain: String,
    is_only_one_of_country: bool,
}

impl HubNameTable {
    pub(crate) fn from_chain(chain: &RosterChain) -> Self {
        let hubs: BTreeMap<HubId, &HubEntry> =
            chain.in_force().into_iter().flat_map(|roster| roster.hubs()).map(|hub| (hub.id, hub)).collect();
        let name = |hub: &HubEntry| HubNameEntry {
            country: hub.country.to_string(),
            domain: sanitise_for_terminal(&hub.domain),
            is_only_one_of_country: hubs.values().filter(|other| other.country == hub.country).count() == 1,
        };
        Self(hubs.values().map(|hub| (hub.id, name(hub))).collect())
    }

    /// The country code, or the domain where a country has had several hubs.
    pub(crate) fn short_name(&self, hub: &HubId) -> &str {
        self.0.get(hub).map_or(UNLISTED, |name| if name.is_only_one_of_country { &name.country } else { &name.domain })
    }

    /// Like [`Self::short_name`], but with the country's full name.
    pub(crate) fn long_name(&self, hub: &HubId) -> &str {
        let short = self.short_name(hub);
        cresset_cli::country::look_up_name(short).unwrap_or(short)
    }

    pub(crate) fn domain(&self, hub: &HubId) -> &str {
        self.0.get(hub).map_or(UNLISTED, |name| &name.domain)
    }

    /// All hubs, sorted by short name.
    pub(crate) fn hub_ids(&self) -> Vec<HubId> {
        let mut hubs: Vec<HubId> = self.0.keys().copied().collect();
        hubs.sort_by_key(|hub| self.short_name(hub));
        hubs
    }

    /// Resolves country codes, domains or ids to hubs.
    pub(crate) fn resolve_names(&self, names: &[String]) -> Result<Vec<HubId>, String> {
        let mut found = Vec::new();
        for text in names {
            let hubs = self.find_hubs_by_name(text);
            if hubs.is_empty() {
                return Err(self.describe_unknown_hub(text));
            }
            found.extend(hubs);
        }
        Ok(found)
    }

    /// Returns the hubs whose country code, domain or id is `text`, ignoring case.
    fn find_hubs_by_name(&self, text: &str) -> Vec<HubId> {
        let is_match = |(id, name): &(&HubId, &HubNameEntry)| {
            [&name.country, &name.domain, &id.to_string()].iter().any(|known| known.eq_ignore_ascii_case(text))
        };
        self.0.iter().filter(is_match).map(|(id, _)| *id).collect()
    }

    /// Says that no hub is called `text`, and lists the known ones.
    fn describe_unknown_hub(&self, text: &str) -> String {
        let known: Vec<String> = self.0.values().map(|name| format!("{} ({})", name.country, name.domain)).collect();
        format!("unknown hub `{}`; the roster lists: {}", sanitise_for_terminal(text), known.join(", "))
    }
}
