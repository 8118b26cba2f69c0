//! The values of a line or row, and what it says about them, on their way to becoming MISP attributes.

use std::mem::take;

use jiff::Timestamp;
use serde::Serialize;
use unicode_normalization::UnicodeNormalization;

use super::cell;
use super::entry::ListValue;
use super::hint::{TypeHint, has_any_word, has_word, split_words};
use super::labels::{ListLabels, Tag};
use super::report::LineOutcome;
use crate::formats::misp::UNKNOWN_ROLE_TAG;
use crate::formats::signs::{self, RestrictionSigns};

#[derive(Clone, Copy)]
pub(super) struct ValueDates {
    first_seen: Option<Timestamp>,
    pub(super) last_seen: Option<Timestamp>,
    valid_until: Option<Timestamp>,
}

impl ValueDates {
    /// Widens the dates to cover those of another row with the same value.
    fn merge(&mut self, other: Self) {
        self.first_seen = self.first_seen.into_iter().chain(other.first_seen).min();
        self.last_seen = self.last_seen.max(other.last_seen);
        self.valid_until = self.valid_until.zip(other.valid_until).map(|(own, other)| own.max(other));
    }
}

pub(super) struct PendingAttribute {
    pub(super) entry: ListValue,
    pub(super) to_ids: Option<bool>,
    pub(super) comment: String,
    pub(super) labels: ListLabels,
    pub(super) dates: ValueDates,
    pub(super) details: ValueDetails,
    /// The index of its line in the report.
    pub(super) report_index: usize,
}

impl PendingAttribute {
    pub(super) fn is_for_detection(&self) -> bool {
        self.to_ids.unwrap_or(self.entry.is_for_detection()) && !self.entry.is_hosting && !self.details.has_ended()
    }

    /// Adds what a later row says about the same value.
    pub(super) fn merge_duplicate(&mut self, duplicate: &ListValue, to_ids: Option<bool>, dates: ValueDates) {
        if to_ids == Some(false) {
            self.to_ids = to_ids;
        }

        let is_declared_indicator = duplicate.is_announced || duplicate.is_defanged;
        if is_declared_indicator && duplicate.ambiguity.is_none() {
            self.entry.ambiguity = None;
        }
        self.entry.is_announced |= is_declared_indicator;
        self.entry.could_be_file &= duplicate.could_be_file;
        self.entry.has_unknown_role |= duplicate.has_unknown_role;
        self.entry.is_hosting &= duplicate.is_hosting;
        self.dates.merge(dates);
    }

    /// Takes `comment` if it is shorter, or sorts first at equal length. The old comment's restrictions still apply.
    pub(super) fn keep_shorter_comment(&mut self, comment: &str) {
        if (comment.len(), comment) < (self.comment.len(), self.comment.as_str()) {
            self.labels.merge(signs::in_text(&self.comment));
            comment.clone_into(&mut self.comment);
        }
    }

    pub(super) fn into_json(self, list_labels: ListLabels) -> ListAttributeJson {
        let mut tags = self.labels.to_misp_tags(Some(list_labels));
        if self.entry.has_unknown_role {
            tags.push(Tag { name: UNKNOWN_ROLE_TAG.to_owned() });
        }
        if !self.entry.is_victim() {
            tags.extend(self.details.to_tag_names().into_iter().map(|name| Tag { name }));
        }

        ListAttributeJson {
            to_ids: !self.entry.is_victim() && self.is_for_detection(),
            type_name: self.entry.type_name,
            value: self.entry.value,
            comment: self.comment,
            distribution: self.labels.distribution.map(|level| level.to_string()),
            first_seen: self.dates.first_seen.map(|time| time.to_string()),
            last_seen: self.dates.last_seen.map(|time| time.to_string()),
            valid_until: self.dates.valid_until.map(|time| time.to_string()),
            tags,
        }
    }
}

#[derive(Serialize)]
pub(super) struct ListAttributeJson {
    #[serde(rename = "type")]
    type_name: &'static str,
    value: String,
    to_ids: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    comment: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    distribution: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    first_seen: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_seen: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    valid_until: Option<String>,
    #[serde(rename = "Tag", skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Tag>,
}

#[derive(Default)]
pub(super) struct ParsedRow {
    pub(super) entries: Vec<ListValue>,
    pub(super) comment: String,
    pub(super) comment_signs: RestrictionSigns,
    /// The restriction hints in the row's unshared text.
    pub(super) signs: RestrictionSigns,
    pub(super) distribution: Option<u8>,
    pub(super) to_ids: Option<bool>,
    pub(super) is_benign: bool,
    pub(super) details: ValueDetails,
    pub(super) first_seen: Option<Timestamp>,
    pub(super) last_seen: Option<Timestamp>,
    pub(super) valid_until: Option<Timestamp>,
    /// A date that is not said to be the first or the last sighting.
    pub(super) date: Option<Timestamp>,
    /// Text that is not shared, and that a person has to read.
    pub(super) unread: Vec<String>,
}

impl ParsedRow {
    pub(super) fn mark_as_victims(&mut self) {
        self.entries = take(&mut self.entries).into_iter().map(ListValue::into_victim).collect();
    }

    /// Joins the row's single addresses with their port.
    pub(super) fn add_port(&mut self, port: u16) {
        for entry in self.entries.iter_mut().filter(|entry| entry.type_name == "ip-dst" && !entry.value.contains('/')) {
            entry.type_name = "ip-dst|port";
            entry.value = format!("{}|{port}", entry.value);
        }
    }

    /// The latest of the row's own sightings.
    pub(super) fn latest_date(&self) -> Option<Timestamp> {
        self.last_seen.or(self.date).max(self.first_seen)
    }

    /// The dates of the row's values. `date_above` is that of a date line above the row.
    pub(super) fn resolve_dates(&self, date_above: Option<Timestamp>) -> ValueDates {
        let Self { first_seen, valid_until, .. } = *self;
        if self.details.state() == RowState::Offline {
            return ValueDates { first_seen, last_seen: self.latest_date(), valid_until };
        }
        let observed = if self.date.is_some() { self.date.max(first_seen) } else { None };

        // A value ages from `last_seen`. MISP has no expiry field, and its own STIX import also stores the expiry there.
        let last_seen = self.last_seen.or(observed).or(valid_until).or(first_seen).or(date_above);
        match (first_seen, last_seen) {
            (Some(first), Some(last)) if first > last => ValueDates { first_seen: None, last_seen: None, valid_until },
            _ => ValueDates { first_seen, last_seen, valid_until },
        }
    }
}

pub(super) fn classify_row(entries: &[ListValue], to_ids: Option<bool>) -> LineOutcome {
    let classify = |entry: &ListValue| match to_ids.unwrap_or(entry.is_for_detection()) {
        _ if entry.is_victim() => LineOutcome::Victim,
        true => LineOutcome::Indicator,
        false => LineOutcome::Context,
    };
    entries.iter().map(classify).min().unwrap_or(LineOutcome::NotUnderstood)
}

const LISTED: &str = "active add added aktiv alive blacklisted block blocked confirmed enabled listed live malicious new \
                      online published unknown up valid verified";
const OFFLINE: &str = "dead down offline unreachable";
const REMOVED: &str = "cleaned deactivated delete deleted delisted deprecated disabled entfernt expired falsepositive gelöscht \
                       inactive inaktiv invalid rejected remove removed retired retracted revoked unblock unblocked unlisted \
                       withdrawn";
/// What feeds write after the name of a family.
const FAMILY_SUFFIXES: [&str; 4] = [" C&C", " C2", " MITM", " malware distribution"];
/// Cells that name no family, without their spaces.
const NO_FAMILY: &str = "false generic inet inet6 ipv4 ipv6 malware no other true unknown unknownmalware yes";
const FAMILY_BYTES_MAX: usize = 60;
const FAMILY_WORDS_MAX: usize = 4;
/// Maximum families of a value that several rows list.
const FAMILIES_MAX: usize = 8;
const CONFIDENCE_WORDS: [&str; 6] = ["very low", "low", "medium", "moderate", "high", "very high"];

/// Whether the source still vouches for a row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RowState {
    #[default]
    Listed,
    /// It ages from its own date, also in a feed.
    Offline,
    /// It is not for detection.
    Removed,
}

impl RowState {
    pub(super) fn from_text(text: &str) -> Option<Self> {
        let words = split_words(text);
        let states = [(Self::Removed, REMOVED), (Self::Offline, OFFLINE), (Self::Listed, LISTED)];
        let (state, _) = states.into_iter().find(|(_, list)| has_any_word(&words, list))?;
        if !has_any_word(&words, "no not nicht") {
            return Some(state);
        }
        has_any_word(&words, "active aktiv listed online valid").then_some(Self::Removed)
    }
}

/// The source's confidence, on its own scale. Feeds count to 1, 5, 10 or 100, so it is not converted.
#[derive(Clone, Copy, PartialEq, PartialOrd)]
enum Confidence {
    /// An index into [`CONFIDENCE_WORDS`].
    Word(usize),
    Number(f32),
}

#[derive(Clone, Default)]
pub(super) struct ValueDetails {
    state: RowState,
    /// The date of the newest row that lists the value.
    listed_at: Option<Timestamp>,
    /// The date of the newest row that removes it.
    removed_at: Option<Timestamp>,
    families: Vec<String>,
    confidence: Option<Confidence>,
    pub(super) is_compromised: bool,
}

impl ValueDetails {
    /// Applies the state in one of a row's cells. The one that blocks least wins.
    pub(super) fn add_state(&mut self, state: RowState) {
        self.state = self.state.max(state);
    }

    pub(super) fn state(&self) -> RowState {
        if self.listed_at.is_some() && self.removed_at > self.listed_at { RowState::Removed } else { self.state }
    }

    /// Whether the source no longer vouches for the value. An offline value without a date could never age.
    pub(super) fn has_ended(&self) -> bool {
        self.state() == RowState::Removed || self.state == RowState::Offline && self.listed_at.is_none()
    }

    /// Reads the families in a cell. Returns `false` if it has other text, which is not shared.
    pub(super) fn read_families(&mut self, cell: &str) -> bool {
        let cell: String = cell.nfkc().collect();
        let names: Vec<&str> = cell.splitn(FAMILIES_MAX, ',').map(strip_family_suffix).collect();
        if !names.iter().all(|name| is_family_name(name)) {
            return false;
        }
        let families = names.into_iter().filter(|name| !has_word(NO_FAMILY, &split_words(name).concat()));
        self.add_families(families.map(str::to_owned));
        true
    }

    fn add_families(&mut self, names: impl Iterator<Item = String>) {
        self.families.extend(names);
        self.families.sort_unstable();
        self.families.dedup();
        self.families.truncate(FAMILIES_MAX);
    }

    /// Reads a number up to 100 or a word such as `high`, and returns whether the cell is one.
    pub(super) fn read_confidence(&mut self, cell: &str) -> bool {
        self.confidence = match cell.trim_end_matches(['%', ' ']).replace(',', ".").parse::<f32>() {
            Ok(number) if (0.0..=100.0).contains(&number) => Some(Confidence::Number(number)),
            _ => CONFIDENCE_WORDS.iter().position(|word| cell.eq_ignore_ascii_case(word)).map(Confidence::Word),
        };
        self.confidence.is_some()
    }

    /// Notes the row's date, which decides between a listing and a removal of the same value.
    pub(super) fn with_date(self, date: Option<Timestamp>) -> Self {
        match self.state {
            RowState::Removed => Self { removed_at: date, ..self },
            _ => Self { listed_at: date, ..self },
        }
    }

    /// Adds what another row says about the same value. The order of the rows does not matter.
    pub(super) fn merge(&mut self, other: &Self) {
        self.state = self.state.min(other.state);
        self.listed_at = self.listed_at.max(other.listed_at);
        self.removed_at = self.removed_at.max(other.removed_at);
        self.is_compromised |= other.is_compromised;
        self.add_families(other.families.iter().cloned());
        if other.confidence > self.confidence {
            self.confidence = other.confidence;
        }
    }

    fn to_tag_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.families.iter().map(|family| format!("malware:{family}")).collect();

        let confidence = match self.confidence {
            Some(Confidence::Number(number)) => Some(number.to_string()),
            Some(Confidence::Word(index)) => CONFIDENCE_WORDS.get(index).map(|word| (*word).to_owned()),
            None => None,
        };
        names.extend(confidence.map(|confidence| format!("source:confidence=\"{confidence}\"")));
        if self.is_compromised {
            names.push("source:host=\"compromised\"".to_owned());
        }

        match self.state() {
            RowState::Listed => {}
            RowState::Offline => names.push("source:state=\"offline\"".to_owned()),
            RowState::Removed => names.push("source:state=\"removed\"".to_owned()),
        }
        names
    }
}

fn strip_family_suffix(text: &str) -> &str {
    FAMILY_SUFFIXES.iter().find_map(|suffix| text.strip_suffix(suffix)).unwrap_or(text).trim()
}

/// Whether a text is only a short name. A tag must not carry a host, a label or a remark to other hubs.
fn is_family_name(text: &str) -> bool {
    let is_indicator = |word: &str| {
        cell::parse_leading_values(word, TypeHint::Any).entries.iter().any(|entry| entry.is_for_detection())
    };
    text.len() <= FAMILY_BYTES_MAX
        && text.contains(char::is_alphabetic)
        && text.chars().all(|c| c.is_alphanumeric() || " ._-/".contains(c))
        && text.split(' ').count() <= FAMILY_WORDS_MAX
        && !text.split([' ', '/']).any(is_indicator)
        && signs::find_signs_in_list_cell(text).is_empty()
}
