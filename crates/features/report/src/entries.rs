//! Applies the draft to the entries of a report, and tells the analyst what that leaves out. Every section offers its entries here, and
//! lists those that are admitted.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::error::ServiceError;
use cresset_hub::text::escape_untrusted;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_protocol::object::marking::{Pap, Tlp};
use cresset_protocol::object::sector::Sectors;
use cresset_ui::text;

use crate::audience::{ReportAudience, ReportMarking};
use crate::draft::{Draft, DraftView, EntryBasis, EntryState, ReportEntry};
use crate::inputs::{AudienceFilteredObject, ReportInputTracker, ReportObjectReader, ReportPart};
use crate::selection::ActivitySelection;

/// The objects that a decision about a count rests on.
const COUNTED_BASIS_MAX: usize = 10;

/// In the order in which entries become key points if the analyst has chosen none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum EntryKind {
    SevereWarning,
    Warning,
    Vulnerability,
    Campaign,
    Burst,
    Report,
    #[default]
    Other,
}

/// An entry that a section offers.
#[derive(Default)]
pub(crate) struct NewEntry {
    pub(crate) id: String,
    pub(crate) kind: EntryKind,
    pub(crate) headline: String,
    pub(crate) detail: String,
    /// What the hub suggests doing.
    pub(crate) action: Option<String>,
    pub(crate) sectors: Sectors,
    /// The constituent organisations whose assets it names.
    pub(crate) concerned: BTreeSet<ObjectUuid>,
}

pub(crate) struct CollectedEntry {
    pub(crate) view: ReportEntry,
    pub(crate) kind: EntryKind,
    pub(crate) action: Option<String>,
    pub(crate) sectors: Sectors,
    pub(crate) basis: EntryBasis,
}

pub(crate) struct EntryCollector<'a> {
    pub(crate) opener: &'a ReportObjectReader<'a>,
    pub(crate) tracker: ReportInputTracker,
    /// Dropped entries too, which have no effect on the report.
    pub(crate) collected: Vec<CollectedEntry>,
    pub(crate) concerned: BTreeSet<ObjectUuid>,
    /// Comments that the reader may see, but the audience may not.
    withheld_comments: usize,
}

impl<'a> EntryCollector<'a> {
    pub(crate) fn new(opener: &'a ReportObjectReader<'a>) -> Self {
        let tracker = ReportInputTracker::new(opener.now);
        Self { opener, tracker, collected: Vec::new(), concerned: BTreeSet::new(), withheld_comments: 0 }
    }

    pub(crate) fn contains(&self, id: &str) -> bool {
        self.collected.iter().any(|entry| entry.view.id == id)
    }

    /// Sorts the entries: first the pinned ones in the analyst's order, last the dropped ones.
    pub(crate) fn sort_pinned_first(&mut self) {
        let draft = self.opener.draft;
        self.collected.sort_by_key(|entry| {
            let pin_index = draft.pins().position(|id| id == entry.view.id);
            (entry.view.state == EntryState::Dropped, pin_index.unwrap_or(usize::MAX))
        });
    }

    /// Collects an entry that is based on `objects`, and returns whether the report lists it. If so, the caller
    /// must record the objects as cited.
    pub(crate) fn add_entry_and_check_listed(
        &mut self,
        entry: NewEntry,
        objects: &[AudienceFilteredObject<'_>],
    ) -> Result<bool, ServiceError> {
        let NewEntry { id, kind, headline, detail, action, sectors, concerned } = entry;
        let state = self.opener.draft.entry_state(&id);
        let is_listed = state != EntryState::Dropped;
        if self.contains(&id) {
            return Ok(is_listed);
        }

        // A dropped entry is collected too, so that the analyst can restore it.
        let comment = if is_listed { self.include_comment_if_readable(&id)? } else { None };
        let view = ReportEntry { id, headline, detail, state, comment, constituents: concerned.len() };
        let basis = summarise_entry_source_objects(objects, self.opener.now);
        self.collected.push(CollectedEntry { view, kind, action, sectors, basis });

        if is_listed {
            self.concerned.extend(concerned);
        }
        Ok(is_listed)
    }

    /// Like [`Self::add_entry_and_check_listed`] for a count. Its newest objects are opened only if the analyst has decided something about it.
    pub(crate) fn add_statistic_and_check_listed(
        &mut self,
        entry: NewEntry,
        objects: &ActivitySelection,
    ) -> Result<bool, ServiceError> {
        let basis = match self.opener.draft.find_choice(&entry.id) {
            Some(_) => self.opener.open_newest_selected_objects(objects, COUNTED_BASIS_MAX)?,
            None => Vec::new(),
        };
        self.add_entry_and_check_listed(entry, &basis)
    }

    /// Whether the audience may read the analyst's texts with this label. If so, the report takes on the label.
    pub(crate) fn adopt_label_if_readable(&mut self, label: Tlp) -> bool {
        // TLP:AMBER+STRICT means the author's own organisation.
        let is_own = self.opener.reader.principal().client.kind.is_own();
        let is_admitted = label <= self.opener.audience.highest_tlp() && (is_own || label < Tlp::AmberStrict);
        if is_admitted {
            self.tracker.raise_labels(ReportPart::Draft, label, Pap::Clear);
        }
        is_admitted
    }

    /// Whether the reader may see what a decision rests on, whatever the report's audience.
    fn is_visible_to_reader(&self, basis: &EntryBasis) -> Result<bool, ServiceError> {
        Ok(open_basis_objects_if_visible(&self.opener.for_audience(ReportAudience::default()), basis)?.is_some())
    }

    /// Returns the comment on an entry, if the audience may read it and see all that it is based on.
    fn include_comment_if_readable(&mut self, id: &str) -> Result<Option<String>, ServiceError> {
        let draft = self.opener.draft;
        let Some(choice) = draft.find_choice(id).filter(|choice| !choice.comment.is_empty()) else { return Ok(None) };
        let label = choice.label.max(draft.texts.label);
        let objects = match open_basis_objects_if_visible(self.opener, &choice.basis)? {
            Some(objects) if self.adopt_label_if_readable(label) => objects,
            _ => {
                self.withheld_comments += usize::from(self.is_visible_to_reader(&choice.basis)?);
                return Ok(None);
            }
        };

        for object in &objects {
            self.tracker.record_citation(ReportPart::Commented, object);
        }
        Ok(Some(split_and_sanitise_lines(&choice.comment).join("\n")))
    }
}

/// Records which objects an entry is based on, and their strictest TLP at the time `at`.
fn summarise_entry_source_objects(objects: &[AudienceFilteredObject<'_>], at: u64) -> EntryBasis {
    EntryBasis {
        objects: objects.iter().filter_map(|object| object.input).collect(),
        tlp: strictest_tlp(objects, at),
        at,
        inherited: BTreeMap::new(),
    }
}

/// The lines of an analyst's text that are not empty, without control characters.
pub(crate) fn split_and_sanitise_lines(text: &str) -> Vec<String> {
    text.lines()
        .map(str::trim)
        .filter(|line| !line.is_empty())
        .map(|line| escape_untrusted(&line.replace('\t', " ")))
        .collect()
}

/// `None` unless all the objects are visible, with parts as strict as those that the analyst saw were then and are now.
fn open_basis_objects_if_visible<'a>(
    opener: &ReportObjectReader<'a>,
    basis: &EntryBasis,
) -> Result<Option<Vec<AudienceFilteredObject<'a>>>, ServiceError> {
    let mut objects = Vec::new();
    for input in &basis.objects.0 {
        let Some(object) = opener.open(&input.uuid)? else { return Ok(None) };
        let inherited = basis.inherited.get(&input.uuid.hyphenated());
        if !opener.reader.may_disclose_derived_text(input, basis.tlp, inherited, &object.view)? {
            return Ok(None);
        }
        objects.push(object);
    }

    Ok((strictest_tlp(&objects, basis.at) >= basis.tlp).then_some(objects))
}

fn strictest_tlp(objects: &[AudienceFilteredObject<'_>], at: u64) -> Tlp {
    let markings = objects.iter().flat_map(|object| object.view.units().markings());
    markings.map(|marking| ReportMarking::from_marking(marking).tlp_at(at)).max().unwrap_or(Tlp::Clear)
}

pub(crate) fn build_draft_view(
    entries: &EntryCollector<'_>,
    lacks_texts: bool,
    period_start: u64,
) -> Result<DraftView, ServiceError> {
    // The warnings say which of the analyst's edits are missing from this edition, and whether the draft is outdated.
    let draft = entries.opener.draft;
    let mut warnings = Vec::from_iter(describe_outdated_draft(draft, period_start));

    if lacks_texts {
        warnings.push(format!("Left out for this audience: your texts, which are {}.", draft.texts.label));
    }

    if entries.withheld_comments > 0 {
        let count = text::format_count_with_noun(entries.withheld_comments, "comment");
        warnings.push(format!(
            "Left out for this audience: {count}. A comment keeps the label that the texts and its entry had \
             when it was saved."
        ));
    }

    // A pin is an item that the analyst has chosen to feature.
    let absent_pins = count_absent_pins(entries)?;
    if absent_pins > 0 {
        warnings.push(format!(
            "Not in this period or not for this audience: {}.",
            text::format_count_with_noun(absent_pins, "pin")
        ));
    }

    let Draft { texts, revision, changed, .. } = draft;
    Ok(DraftView {
        revision: *revision,
        changed: *changed,
        key_points: texts.key_points.clone(),
        actions: texts.actions.clone(),
        assessment: texts.assessment.clone(),
        label: texts.label,
        entries: entries.collected.iter().map(|entry| entry.view.clone()).collect(),
        warnings,
    })
}

/// Warns if a draft has content, and was last changed before the period.
fn describe_outdated_draft(draft: &Draft, period_start: u64) -> Option<String> {
    let changed = draft.changed?;
    let is_empty = draft.texts.is_empty() && draft.choices.is_empty();
    if is_empty || changed >= period_start {
        return None;
    }
    Some(format!(
        "The draft was last changed on {}, before this period.",
        text::format_day_number(changed / SECONDS_PER_DAY)
    ))
}

/// Counts the pinned entries that this report does not have.
fn count_absent_pins(entries: &EntryCollector<'_>) -> Result<usize, ServiceError> {
    // A pin on something that is hidden from the reader is not counted, because that would reveal it.
    let mut absent_pins = 0_usize;
    for choice in &entries.opener.draft.choices {
        if choice.state == EntryState::Pinned
            && !entries.contains(&choice.entry)
            && entries.is_visible_to_reader(&choice.basis)?
        {
            absent_pins += 1;
        }
    }
    Ok(absent_pins)
}
