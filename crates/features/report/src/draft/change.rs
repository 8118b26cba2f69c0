//! Changes of the draft, and their limits.

use cresset_hub::error::ServiceError;
use cresset_interop::observable::CveId;
use cresset_interop::signs;
use cresset_protocol::object::marking::Tlp;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::content::{Draft, DraftTexts, EntryBasis, EntryChoice, EntryState};
use crate::request::{ASSESSMENT_BYTES_MAX, ReportRequest, normalise_text, parse_report_tlp};

/// The longest comment, list of key points or list of actions: some two pages.
const TEXT_BYTES_MAX: usize = 8 << 10;
const CHOICES_MAX: usize = 500;
const PINS_MAX: usize = 50;
const ENTRY_BYTES_MAX: usize = 128;

/// A change of the draft. Without `clear`, `texts` and `entry`, it changes nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = ReportDraftChange)]
pub struct DraftChange {
    /// The period and audience of the report that is being edited. They are not stored.
    pub report: ReportRequest,
    /// Start with an empty draft.
    pub clear: bool,
    /// Replaces texts.
    pub texts: Option<TextChange>,
    /// Pins, drops, moves or comments on an entry.
    pub entry: Option<EntryChange>,
}

/// New texts. Those that are absent stay as they are.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = ReportTextChange)]
pub struct TextChange {
    /// Key points, one on each line.
    pub key_points: Option<String>,
    /// What to do, one action on each line.
    pub actions: Option<String>,
    /// The assessment, with an empty line between paragraphs.
    pub assessment: Option<String>,
    /// The TLP of all texts and comments; `green` in a new draft.
    pub label: Option<String>,
    /// The `revision` that was edited. The change is refused if the texts have changed since.
    pub revision: Option<u64>,
}

/// A decision about an entry. What is absent stays as it is.
#[derive(Clone, Debug, Default, Serialize, Deserialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
#[schema(as = ReportEntryChange)]
pub struct EntryChange {
    /// The `id` of one of the report's `entries`. To pin, the UUID of any object will do.
    pub id: String,
    /// Its new state.
    pub state: Option<EntryState>,
    /// Pins it at this place among the pinned entries, starting at 1.
    pub position: Option<usize>,
    /// Its comment; an empty one deletes it.
    pub comment: Option<String>,
}

impl TextChange {
    /// Replaces the draft's texts. Fails if one is too long or TLP:RED, or if somebody else has changed them
    /// meanwhile.
    pub(crate) fn apply_to_draft(&self, draft: &mut Draft) -> Result<(), ServiceError> {
        let old = &draft.texts;
        let texts = self.merge_with(old)?;

        // Saving the same texts overwrites nothing, so an outdated revision does not matter then.
        if texts == *old {
            return Ok(());
        }
        if self.revision.is_some_and(|revision| revision != draft.revision) {
            return Err(ServiceError::usage_error("the draft's texts have changed since you read them")
                .with_hint("read the draft again, and then repeat your change"));
        }

        draft.texts = texts;
        draft.revision += 1;
        Ok(())
    }

    /// Returns the old texts with this change's fields validated and put in their place.
    fn merge_with(&self, old: &DraftTexts) -> Result<DraftTexts, ServiceError> {
        let mut texts = old.clone();
        if let Some(text) = &self.key_points {
            texts.key_points = validate_and_normalise_text("the list of key points", text, TEXT_BYTES_MAX)?;
        }
        if let Some(text) = &self.actions {
            texts.actions = validate_and_normalise_text("the list of actions", text, TEXT_BYTES_MAX)?;
        }
        if let Some(text) = &self.assessment {
            texts.assessment = validate_and_normalise_text("the assessment", text, ASSESSMENT_BYTES_MAX)?;
        }
        if let Some(label) = &self.label {
            texts.label = parse_report_tlp(label)?;
        }

        // A label that is written in a text raises the label of all texts.
        for text in [&texts.key_points, &texts.actions, &texts.assessment] {
            texts.label = texts.label.max(find_stated_label(text)?);
        }
        Ok(texts)
    }
}

impl EntryChange {
    /// Brings the id and the comment into their stored form.
    pub(crate) fn validate_and_normalise(&self) -> Result<Self, ServiceError> {
        let id = self.id.trim();
        if id.is_empty() || id.len() > ENTRY_BYTES_MAX || !id.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(ServiceError::usage_error("that is not the id of an entry")
                .with_hint("`cresset report draft` lists them"));
        }
        if self.position == Some(0) {
            return Err(ServiceError::usage_error("positions start at 1"));
        }
        Ok(Self {
            id: CveId::read(id).map_or_else(|| id.to_lowercase(), |cve| cve.to_string()),
            state: self.state.or(self.position.map(|_| EntryState::Pinned)),
            position: self.position,
            comment: self
                .comment
                .as_deref()
                .map(|text| validate_and_normalise_text("the comment", text, TEXT_BYTES_MAX))
                .transpose()?,
        })
    }

    /// Whether it only takes something back, which is possible also for an entry that the report no longer has.
    pub(crate) fn is_removal_only(&self) -> bool {
        self.state.is_none_or(|state| state == EntryState::Listed) && self.comment.as_deref().is_none_or(str::is_empty)
    }

    /// Applies an analyst's edit to one item of the situation report: pinning, dropping, moving or commenting on
    /// it. The draft stores one choice for each edited item. `basis` is what the analyst sees of the item, which
    /// limits who may read their comment, and `pins` are the pinned items that they see, in order. Fails if the
    /// draft has grown beyond its limits.
    pub(crate) fn apply_to_draft(
        &self,
        draft: &mut Draft,
        basis: Option<&EntryBasis>,
        pins: &[String],
    ) -> Result<(), ServiceError> {
        // Take the earlier choice out of the list. A pin returns to its place, and anything else goes to the end.
        let old_index = draft.choices.iter().position(|choice| choice.entry == self.id);
        let mut choice = match old_index {
            Some(index) => draft.choices.remove(index),
            None => EntryChoice::new(&self.id),
        };
        let mut new_index = if choice.state == EntryState::Pinned { old_index } else { None };
        choice.state = self.state.unwrap_or(choice.state);
        if let Some(comment) = &self.comment {
            // Whoever later widens the draft's label may not see this comment, so it keeps the present one.
            choice.label = find_stated_label(comment)?.max(draft.texts.label);
            choice.comment = comment.clone();
        }

        // An old comment may quote what its author saw, so it keeps that basis.
        let keeps_old_comment = self.comment.is_none() && !choice.comment.is_empty();
        if !keeps_old_comment && let Some(basis) = basis {
            choice.basis = basis.clone();
        }

        // A requested position counts only the pins that the analyst sees, so translate it to the full list.
        if let Some(position) = self.position {
            new_index = self.find_insertion_index(draft, pins, position);
        }

        // Put the choice back, unless it no longer changes anything in the report.
        if !choice.has_no_effect() {
            draft.choices.insert(new_index.unwrap_or(draft.choices.len()), choice);
        }

        check_draft_limits(draft)
    }

    /// Finds the index in the draft of the other pin that now has `position`, counted from 1 among the visible `pins`.
    fn find_insertion_index(&self, draft: &Draft, pins: &[String], position: usize) -> Option<usize> {
        let next_pin = pins.iter().filter(|id| **id != self.id).nth(position.saturating_sub(1))?;
        draft.choices.iter().position(|choice| choice.entry == *next_pin)
    }
}

/// Refuses a draft with too many pins or choices.
fn check_draft_limits(draft: &Draft) -> Result<(), ServiceError> {
    if draft.choices.len() > CHOICES_MAX || draft.pins().count() > PINS_MAX {
        let problem = format!("a draft holds {PINS_MAX} pins, and decisions about {CHOICES_MAX} entries");
        return Err(ServiceError::usage_error(problem).with_hint("reset some entries, or clear the draft"));
    }
    Ok(())
}

fn validate_and_normalise_text(name: &str, text: &str, bytes_max: usize) -> Result<String, ServiceError> {
    if text.len() > bytes_max {
        return Err(
            ServiceError::usage_error(format!("{name} is longer than {bytes_max} bytes")).with_hint("shorten it")
        );
    }
    Ok(normalise_text(text))
}

/// Readers rely on the report's label, so a label that a text states counts.
fn find_stated_label(text: &str) -> Result<Tlp, ServiceError> {
    match signs::in_text(text).tlp {
        Some(Tlp::Red) => Err(ServiceError::usage_error("the text is marked TLP:RED, which no report may contain")
            .with_hint("send it as an alert to named recipients")),
        stated => Ok(stated.unwrap_or(Tlp::Clear)),
    }
}
