//! What a row says about its values beyond dates and labels: their state, malware family and confidence.

use jiff::Timestamp;
use unicode_normalization::UnicodeNormalization;

use super::cell;
use super::hint::{TypeHint, has_any_word, has_word, split_words};
use crate::formats::signs;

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
        self.add_families(other.families.iter().cloned());
        if other.confidence > self.confidence {
            self.confidence = other.confidence;
        }
    }

    pub(super) fn to_tag_names(&self) -> Vec<String> {
        let mut names: Vec<String> = self.families.iter().map(|family| format!("malware:{family}")).collect();

        let confidence = match self.confidence {
            Some(Confidence::Number(number)) => Some(number.to_string()),
            Some(Confidence::Word(index)) => CONFIDENCE_WORDS.get(index).map(|word| (*word).to_owned()),
            None => None,
        };
        names.extend(confidence.map(|confidence| format!("source:confidence=\"{confidence}\"")));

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
