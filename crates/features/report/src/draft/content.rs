//! The draft as it is stored, and as an analyst sees it.

use std::collections::BTreeMap;

use cresset_hub::access::InheritedMarkings;
use cresset_hub::inputs::DerivationInputs;
use cresset_hub::subject::SubjectValueMatcher;
use cresset_interop::alert::tlp_label;
use cresset_messages::Locale;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Draft {
    pub(crate) texts: DraftTexts,
    /// Counts the changes of `texts`, so that nobody overwrites a colleague's text unawares.
    pub(crate) revision: u64,
    /// When an analyst last changed anything, in POSIX seconds.
    pub(crate) changed: Option<u64>,
    /// Pinned entries are in the order of the key points.
    pub(crate) choices: Vec<EntryChoice>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct DraftTexts {
    pub(crate) key_points: String,
    pub(crate) actions: String,
    pub(crate) assessment: String,
    #[serde(with = "tlp_label")]
    pub(crate) label: Tlp,
}

/// What an analyst has decided about an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
#[schema(as = ReportEntryState)]
pub enum EntryState {
    /// It is in its section.
    #[default]
    Listed,
    /// It is also a key point.
    Pinned,
    /// It is left out.
    Dropped,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EntryChoice {
    pub(crate) entry: String,
    pub(crate) state: EntryState,
    pub(crate) comment: String,
    /// The draft's label when the comment was written, or a stricter one that it states.
    #[serde(with = "tlp_label")]
    pub(crate) label: Tlp,
    pub(crate) basis: EntryBasis,
}

/// What an analyst saw of an entry. A comment may quote it, so it goes only to those who see as much.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct EntryBasis {
    pub(crate) objects: DerivationInputs,
    /// The strictest label that a visible unit counted as, with embargoes and lists of recipients.
    #[serde(with = "tlp_label")]
    pub(crate) tlp: Tlp,
    /// When that was, in POSIX seconds.
    pub(crate) at: u64,
    /// What the comment has inherited from later versions, by hyphenated UUID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) inherited: BTreeMap<String, InheritedMarkings>,
}

impl Default for DraftTexts {
    fn default() -> Self {
        Self { key_points: String::new(), actions: String::new(), assessment: String::new(), label: Tlp::Green }
    }
}

impl DraftTexts {
    pub(crate) fn is_empty(&self) -> bool {
        self.key_points.is_empty() && self.actions.is_empty() && self.assessment.is_empty()
    }
}

impl EntryChoice {
    pub(super) fn new(entry: &str) -> Self {
        let basis =
            EntryBasis { objects: DerivationInputs::default(), tlp: Tlp::Clear, at: 0, inherited: BTreeMap::new() };
        Self { entry: entry.to_owned(), state: EntryState::Listed, comment: String::new(), label: Tlp::Clear, basis }
    }

    pub(super) fn has_no_effect(&self) -> bool {
        self.state == EntryState::Listed && self.comment.is_empty()
    }
}

impl Draft {
    pub(crate) fn find_choice(&self, entry: &str) -> Option<&EntryChoice> {
        self.choices.iter().find(|choice| choice.entry == entry)
    }

    pub(crate) fn entry_state(&self, entry: &str) -> EntryState {
        self.find_choice(entry).map_or(EntryState::Listed, |choice| choice.state)
    }

    /// The pinned entries, in order.
    pub(crate) fn pins(&self) -> impl Iterator<Item = &str> {
        self.choices.iter().filter(|choice| choice.state == EntryState::Pinned).map(|choice| choice.entry.as_str())
    }

    /// Removes each line that has a value, and returns whether there was one.
    pub(super) fn erase_matching_lines(&mut self, needle: &SubjectValueMatcher) -> bool {
        let DraftTexts { key_points, actions, assessment, .. } = &mut self.texts;
        let comments = self.choices.iter_mut().map(|choice| &mut choice.comment);
        let mut is_found = false;
        for text in [key_points, actions, assessment].into_iter().chain(comments).filter(|text| needle.is_in_text(text))
        {
            let rest = Vec::from_iter(text.lines().filter(|line| !needle.is_in_text(line))).join("\n");
            // The value may span lines.
            *text = if needle.is_in_text(&rest) { String::new() } else { rest.trim().to_owned() };
            is_found = true;
        }
        // A page that is still open must not save the value again.
        self.revision += u64::from(is_found);
        self.choices.retain(|choice| !choice.has_no_effect());
        is_found
    }
}

/// The draft, with the entries of the report for one period and audience.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DraftView {
    /// Counts the changes of the texts.
    pub revision: u64,
    /// When the draft was last changed, in POSIX seconds.
    pub changed: Option<u64>,
    /// The key points, one on each line.
    pub key_points: String,
    /// What to do, one action on each line.
    pub actions: String,
    pub assessment: String,
    /// The label of the texts and comments.
    #[serde(with = "tlp_label")]
    pub label: Tlp,
    /// The entries that the reader and the audience may see: first the pinned ones in order, last the dropped ones.
    pub entries: Vec<ReportEntry>,
    /// What the analyst should know, such as that a text is left out for this audience.
    pub warnings: Vec<String>,
}

/// Something in a report that an analyst can pin, drop or comment on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ReportEntry {
    /// An object's UUID, a CVE id, or a name that begins with `topic:`, `values:`, `burst:` or `sector:`.
    pub id: String,
    /// What it is, in one line.
    pub headline: String,
    /// Who reported it, and when.
    pub detail: String,
    /// The analyst's decision.
    pub state: EntryState,
    /// The analyst's comment.
    pub comment: Option<String>,
    /// The number of constituents whose registered assets it names; 0 if the report does not count them.
    pub constituents: usize,
}

impl ReportEntry {
    /// The detail, and whom the entry concerns.
    pub(crate) fn format_detail(&self, locale: &Locale) -> String {
        match self.describe_constituents(locale) {
            Some(concerned) => format!("{} · {concerned}", self.detail),
            None => self.detail.clone(),
        }
    }

    /// Says how many constituents the entry concerns, if any.
    pub(crate) fn describe_constituents(&self, locale: &Locale) -> Option<String> {
        let whom = locale.message("report-constituent-count").with_count(self.constituents);
        (self.constituents > 0).then(|| locale.message("report-concerns").with("whom", whom).to_string())
    }
}
