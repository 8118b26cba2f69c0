//! The draft: what the hub's analysts have written for the report, and which of its entries they have pinned or
//! dropped.
//!
//! A draft holds no content of objects. It names entries by id, and each report looks them up again for its reader and
//! audience.
//!
//! The store removes from the draft what was withdrawn or erased. All its calls block.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_api::reading::internal_principal;
use cresset_gateway::GatewayContext;
use cresset_hub::access::{InheritedMarkings, Reader, VersionStatus};
use cresset_hub::error::ServiceError;
use cresset_hub::inputs::{DerivationInput, DerivationInputs};
use cresset_hub::subject::{SubjectDataItem, SubjectItemVisitor, SubjectValueMatcher};
use cresset_hub::tables::Table;
use cresset_interop::alert::tlp_label;
use cresset_interop::observable::CveId;
use cresset_interop::signs;
use cresset_messages::Locale;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::object::marking::Tlp;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::activity::OUTPUT;
use crate::request::{ASSESSMENT_BYTES_MAX, ReportRequest, normalise_text, parse_report_tlp};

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
    fn new(entry: &str) -> Self {
        let basis =
            EntryBasis { objects: DerivationInputs::default(), tlp: Tlp::Clear, at: 0, inherited: BTreeMap::new() };
        Self { entry: entry.to_owned(), state: EntryState::Listed, comment: String::new(), label: Tlp::Clear, basis }
    }

    fn has_no_effect(&self) -> bool {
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
    fn erase_matching_lines(&mut self, needle: &SubjectValueMatcher) -> bool {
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

const ROW: &str = "draft";

pub(crate) struct DraftStore {
    context: GatewayContext,
    /// Held while the draft is changed. `true` if a removed comment may still be on the disk.
    writing: Mutex<bool>,
}

impl DraftStore {
    pub(crate) fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone(), writing: Mutex::new(false) }
    }

    /// The draft, without what rests on objects that are gone.
    pub(crate) fn load(&self) -> Result<Draft, ServiceError> {
        let mut draft = self.read_stored()?;
        self.remove_choices_on_withdrawn_objects(&mut draft)?;
        Ok(draft)
    }

    /// Stores the result of `change`, unless it fails.
    pub(crate) fn update(
        &self,
        change: impl FnOnce(&mut Draft) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        let mut needs_purge = self.writing.lock();
        let stored = self.read_stored()?;
        let mut draft = stored.clone();
        *needs_purge |= self.remove_choices_on_withdrawn_objects(&mut draft)?;
        change(&mut draft)?;
        if draft != stored {
            self.context.storage.open(Table::ReportDraft).set_json(ROW, &draft)?;
        }
        Ok(())
    }

    /// Destroys the comments on objects that are gone, and stores the restrictions that the others have inherited.
    pub(crate) fn purge_withdrawn_and_inherit_markings(&self) -> Result<(), ServiceError> {
        self.update(|_| Ok(()))?;
        if std::mem::take(&mut *self.writing.lock()) {
            self.context.storage.expunge_deleted_and_replaced().inspect_err(|_| *self.writing.lock() = true)?;
        }
        self.update(|draft| self.inherit_markings(draft))
    }

    pub(crate) fn search_or_erase_lines(
        &self,
        needle: &SubjectValueMatcher,
        visit: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        let item = SubjectDataItem::new("draft of", "the situation report", None).with_rest_kept(true);
        if self.read_stored()?.erase_matching_lines(needle) && visit(item)? {
            self.update(|draft| {
                draft.erase_matching_lines(needle);
                Ok(())
            })?;
        }
        Ok(())
    }

    fn read_stored(&self) -> Result<Draft, ServiceError> {
        Ok(self.context.storage.open(Table::ReportDraft).get_json(ROW)?.unwrap_or_default())
    }

    fn create_reader(&self, alive: &Arc<()>) -> Reader<'_> {
        let principal = internal_principal("report", Client::new(ClientKind::Person));
        self.context.access.reader(principal, OUTPUT, Arc::downgrade(alive))
    }

    fn inherit_markings(&self, draft: &mut Draft) -> Result<(), ServiceError> {
        let alive = Arc::new(());
        let reader = self.create_reader(&alive);

        for choice in draft.choices.iter_mut().filter(|choice| !choice.comment.is_empty()) {
            let basis = &mut choice.basis;
            for object in &basis.objects.0 {
                let inherited = basis.inherited.entry(object.uuid.hyphenated()).or_default();
                reader.inherit_markings(object, basis.tlp, inherited)?;
            }
        }
        Ok(())
    }

    /// Removes a comment if any object that it is based on is withdrawn or erased, and a pin or drop if all are
    /// withdrawn. Returns whether a comment was removed.
    fn remove_choices_on_withdrawn_objects(&self, draft: &mut Draft) -> Result<bool, ServiceError> {
        let alive = Arc::new(());
        let reader = self.create_reader(&alive);
        let now = self.context.hub.confirmed_now();

        let mut has_lost_comment = false;
        for mut choice in std::mem::take(&mut draft.choices) {
            let had_objects = !choice.basis.objects.0.is_empty();
            has_lost_comment |= drop_withdrawn_sources_and_comment(&reader, &mut choice, now)?;

            let are_all_withdrawn = had_objects && choice.basis.objects.0.is_empty();
            if !choice.has_no_effect() && !are_all_withdrawn {
                draft.choices.push(choice);
            }
        }

        Ok(has_lost_comment)
    }
}

/// Removes withdrawn objects from what a choice is based on. Returns whether its comment had to go too.
fn drop_withdrawn_sources_and_comment(
    reader: &Reader<'_>,
    choice: &mut EntryChoice,
    now: UnixSeconds,
) -> Result<bool, ServiceError> {
    let mut has_lost_comment = false;
    let objects = std::mem::take(&mut choice.basis.objects.0);
    for object in &objects {
        let status = find_version_status(reader, object, now)?;
        if status != VersionStatus::Withdrawn {
            choice.basis.objects.0.insert(*object);
        }
        // A comment may quote what was erased.
        if matches!(status, VersionStatus::Withdrawn | VersionStatus::ErasedHere) {
            has_lost_comment |= !std::mem::take(&mut choice.comment).is_empty();
        }
    }
    if choice.comment.is_empty() {
        choice.basis.inherited.clear();
    }
    Ok(has_lost_comment)
}

/// What has become of the version that a choice rests on, whoever may see it. An object that is gone counts as withdrawn.
fn find_version_status(
    reader: &Reader<'_>,
    object: &DerivationInput,
    now: UnixSeconds,
) -> Result<VersionStatus, ServiceError> {
    // A quarantine destroys no comment.
    let versions = reader.ignoring_quarantine().list_version_handles(&object.uuid)?;
    let Some(newest) = versions.last() else { return Ok(VersionStatus::Withdrawn) };
    let exists = matches!(reader.load_version_status(newest)?, VersionStatus::Kept | VersionStatus::Superseded);
    if !exists || newest.has_expired_unit(now) {
        return Ok(VersionStatus::Withdrawn);
    }

    // A later version does not bring back one that was withdrawn.
    let read = versions.iter().find(|handle| Some(handle.object.version) == object.version);
    Ok(reader.load_version_status(read.unwrap_or(newest))?)
}
