//! Collects the values of a list, determines the scope of each label, and writes a MISP event with the publisher's
//! options.

use std::collections::{BTreeMap, HashMap};
use std::mem::take;
use std::str::FromStr;

use cresset_protocol::object::marking::Pap;
use jiff::Timestamp;
use serde::Serialize;
use serde_json::value::{RawValue, to_raw_value};

use super::attribute::{ListAttributeJson, ParsedRow, PendingAttribute, RowState, classify_row};
use super::entry::{DefangStatistics, LinkStatistics, ListValue, TextKind, TypeAmbiguity, could_be_contact};
use super::labels::{ListLabels, Tag};
use super::report::{LineLocation, LineOutcome, ListReport, NoteKind};
use super::{cell, entry};
use crate::formats::feed::FeedHeader;
use crate::formats::intake::IntakeError;
use crate::formats::signs::{self, RestrictionSigns};
use crate::values::labelling::{HELD, escape_for_display};

/// Maximum indicators per list. Each uses up to eight of an object's limited number of JSON values.
const ENTRIES_MAX: usize = 500_000;
/// Maximum total size of values and comments. A row's comment is repeated for each of its values.
const TEXT_BYTES_MAX: usize = 128 << 20;
/// Maximum addresses and links expected in a mail signature.
const CONTACTS_MAX: usize = 3;
const BENIGN: &str = "marked as harmless in the source";

/// The scope of a label that appears between values. It always covers the values below it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LabelScope {
    /// Only the values below: the label is in a section title.
    Section,
    /// Also the values above, unless the list starts with a label, which shows that its labels precede their values.
    Open,
    /// Like `Open`, but always includes the values of its own paragraph.
    Paragraph,
    /// The whole list.
    List,
}

/// Restrictions that only contact details have followed so far.
#[derive(Default)]
struct PossibleFooter {
    restrictions: ListLabels,
    contacts: usize,
}

/// The values since the last blank line, and the restrictions below them.
#[derive(Default)]
struct Paragraph {
    positions: Vec<usize>,
    restrictions: ListLabels,
}

#[derive(Default)]
pub(super) struct ListEventBuilder {
    pub(super) report: ListReport,
    /// Set if the list is an edition of a feed.
    pub(super) feed: Option<FeedHeader>,
    /// The PAP of a list that states none.
    pub(super) default_pap: Option<Pap>,
    /// The kind of text that surrounds the values of the current sheet.
    pub(super) kind: TextKind,
    /// The attributes of each earlier text or sheet.
    sheets: Vec<(std::ops::Range<usize>, TextKind)>,
    /// The date above the current line, and the number of attributes before it.
    date: Option<(Timestamp, usize)>,
    /// The first attribute to which a trailing date line can apply.
    record_start: usize,
    has_values: bool,
    /// Whether the current sheet follows another one and has had no value yet.
    is_above_sheet: bool,
    repeated: usize,
    text_bytes: usize,
    list_labels: ListLabels,
    /// Whether a TLP label precedes the first value.
    begins_with_label: bool,
    /// The strictest of the labels between the values so far.
    section_labels: ListLabels,
    /// The labels since the last value. If none follows, they are a footer.
    pending_labels: ListLabels,
    footer: PossibleFooter,
    paragraph: Paragraph,
    attributes: Vec<PendingAttribute>,
    positions: HashMap<(&'static str, String), usize>,
    /// The restrictions of values in hidden rows.
    hidden: HashMap<(&'static str, String), ListLabels>,
}

/// The state saved while a nested file is read.
pub(super) struct OuterFileState {
    list_labels: ListLabels,
    has_values: bool,
    attributes: usize,
}

impl ListEventBuilder {
    pub(super) fn is_empty(&self) -> bool {
        !self.has_values
    }

    /// Whether any value is clearly an indicator, unlike a link or name, which ordinary prose can also have on its own line.
    pub(super) fn has_unambiguous_indicator(&self) -> bool {
        let is_evident = |entry: &ListValue| {
            entry.is_hash_or_defanged()
                || entry.type_name.starts_with("ip-")
                || entry.is_announced && entry.type_name != "link"
        };
        self.attributes.iter().any(|attribute| is_evident(&attribute.entry))
    }

    /// Applies labels to the whole list, such as those of a page footer.
    pub(super) fn apply_list_wide_labels(&mut self, labels: ListLabels) {
        // These come from metadata and attachments, which an answer about the lines of a feed does not cover.
        if let Some(header) = &mut self.feed
            && labels.is_amber_or_stricter()
        {
            header.unclear_lines = None;
        }
        self.list_labels.merge(labels);
    }

    /// Begins an attachment or archive member, which is read like a separate list.
    pub(super) fn begin_file(&mut self) -> OuterFileState {
        self.begins_with_label = false;
        OuterFileState {
            list_labels: take(&mut self.list_labels),
            has_values: take(&mut self.has_values),
            attributes: self.attributes.len(),
        }
    }

    /// Ends a nested file. Its restrictions cover the whole list, as a cover letter's would; its permissions only its values.
    pub(super) fn end_file(&mut self, outer: OuterFileState) {
        let own = std::mem::replace(&mut self.list_labels, outer.list_labels);
        self.list_labels.merge(own.keep_restrictions());
        self.has_values |= outer.has_values;
        self.attributes
            .iter_mut()
            .skip(outer.attributes)
            .for_each(|attribute| attribute.labels.merge(own.keep_explicit_labels()));
    }

    /// Applies the labels of a line without values.
    pub(super) fn apply_heading_labels(&mut self, labels: ListLabels, scope: LabelScope) {
        if self.is_empty() {
            self.begins_with_label |= labels.labelled_tlp().is_some();
            return self.list_labels.merge(labels);
        }
        if labels.is_empty() {
            return;
        }

        self.pending_labels.merge(labels);
        let scope = if self.is_above_sheet && scope != LabelScope::List { LabelScope::Section } else { scope };
        let restrictions = labels.keep_restrictions();
        self.footer.restrictions.merge(restrictions);
        self.footer.contacts = 0;

        if scope == LabelScope::List || scope != LabelScope::Section && !self.begins_with_label {
            self.list_labels.merge(restrictions);
        } else if scope == LabelScope::Paragraph {
            self.paragraph.restrictions.merge(restrictions);
        }
    }

    /// Handles a date line. Directly below values it applies to them, unless this text puts dates above their values.
    pub(super) fn apply_date_line(&mut self, time: Timestamp, follows_value: bool) {
        if follows_value && self.date.is_none() {
            self.fill_missing_dates(self.record_start, time);
            self.record_start = self.attributes.len();
        } else {
            self.date = Some((time, self.attributes.len()));
        }
    }

    fn fill_missing_dates(&mut self, start: usize, time: Timestamp) {
        for attribute in self.attributes.iter_mut().skip(start) {
            attribute.dates.last_seen.get_or_insert(time);
        }
    }

    /// Adds the values of a row under the labels that apply to it, and records its outcome in the report.
    pub(super) fn add_row(&mut self, line: LineLocation, mut row: ParsedRow) -> Result<(), IntakeError> {
        self.has_values = true;
        self.is_above_sheet = false;
        self.section_labels.merge(take(&mut self.pending_labels));

        // Restrictions above this row can be a footer only while no more than a few contact details follow them.
        self.footer.contacts += row.entries.len();
        let has_only_contacts = || self.footer.contacts <= CONTACTS_MAX && row.entries.iter().all(could_be_contact);
        if self.footer.restrictions.is_empty() || !has_only_contacts() {
            self.footer = PossibleFooter::default();
        }

        let labels = self.collect_and_propagate_row_labels(&row);
        let to_ids = if row.is_benign { Some(false) } else { row.to_ids };
        row.details = take(&mut row.details).with_date(row.latest_date());
        let outcome = classify_row(&row.entries, if row.details.has_ended() { Some(false) } else { to_ids });
        let report_index = self.report.record_line(line, outcome, labels);
        self.report_review_reasons(line, &row, labels);
        self.insert_values(ParsedRow { to_ids, ..row }, labels, report_index)
    }

    fn report_review_reasons(&mut self, line: LineLocation, row: &ParsedRow, labels: ListLabels) {
        for text in &row.unread {
            self.report.record_cell_and_warn(line, text);
        }
        if let Some(entry) = row.entries.iter().find(|entry| entry.has_unknown_role) {
            let what = "does not say whether its host is an attacker or a victim, so it waits for review";
            self.report.add_line_note(NoteKind::UnknownRole, line, what, &entry.value);
        }

        let has_own_restriction =
            labels.needs_review(self.list_labels) && !self.section_labels.needs_review(self.list_labels);
        if has_own_restriction && let Some(entry) = row.entries.first() {
            let what = "may have a restriction, so it waits for review";
            self.report.add_line_note(NoteKind::Restriction, line, what, &entry.value);
        }
    }

    /// Adds victims named in prose, so that the detectors also find them in comments.
    pub(super) fn add_victims(&mut self, entries: Vec<ListValue>) -> Result<(), IntakeError> {
        self.insert_values(ParsedRow { entries, ..ParsedRow::default() }, self.section_labels, usize::MAX)
    }

    /// Handles a hidden row. Its values are not shared, but its labels apply if a visible row repeats them.
    pub(super) fn add_hidden_row(&mut self, row: ParsedRow) -> Result<(), IntakeError> {
        let mut labels = self.collect_and_propagate_row_labels(&row);
        labels.merge(row.comment_signs);
        let (victims, others): (Vec<_>, Vec<_>) = row.entries.into_iter().partition(ListValue::is_victim);
        let restrictions = labels.keep_restrictions();
        if !restrictions.is_empty() {
            for entry in others {
                self.hidden.entry((entry.type_name, entry.value)).or_default().merge(restrictions);
            }
        }
        self.add_victims(victims)
    }

    fn collect_and_propagate_row_labels(&mut self, row: &ParsedRow) -> ListLabels {
        let mut labels = self.section_labels;
        labels.merge(row.signs);
        // The hub later scans shared comments for phrases such as "do not share", so record only those that it would miss.
        let suspected = row.comment_signs.suspected.filter(|tlp| signs::in_text(&row.comment).suspected < Some(*tlp));
        labels.merge(RestrictionSigns { suspected, ..row.comment_signs });
        labels.distribution = row.distribution;
        for signs in [row.signs, row.comment_signs].into_iter().filter(|signs| signs.is_about_document) {
            self.list_labels.merge(ListLabels::from(signs).keep_restrictions());
        }
        labels
    }

    /// Adds the values of one row of an indicator list to the MISP event being built, one attribute for each. A
    /// value that an earlier row already had is merged into its first occurrence. `labels` are the row's handling
    /// rules, such as TLP:AMBER, and `report_index` is its place in the import report. Fails if the event grows too
    /// large.
    fn insert_values(&mut self, row: ParsedRow, labels: ListLabels, report_index: usize) -> Result<(), IntakeError> {
        // All values of the row share its detection flag, comment and dates. A date line above is the fallback.
        let to_ids = row.to_ids;
        let comment = if row.is_benign && row.comment.is_empty() { BENIGN } else { &row.comment };
        let dates = row.resolve_dates(self.date.map(|(time, _)| time));

        for entry in row.entries {
            // This is the index of the value's attribute or, for a new value, the next free index.
            let position =
                *self.positions.entry((entry.type_name, entry.value.clone())).or_insert(self.attributes.len());
            self.paragraph.positions.push(position);

            // A repeated value keeps the restrictions of all its occurrences.
            if let Some(earlier) = self.attributes.get_mut(position) {
                earlier.labels.merge(labels);
                earlier.labels.merge(row.comment_signs);
                earlier.merge_duplicate(&entry, to_ids, dates);
                earlier.details.merge(&row.details);
                // A feed is imported again and again, and reordering its lines must not change which comment wins.
                // Taking the shorter one also keeps the text within its limit.
                if self.feed.is_some() {
                    earlier.keep_shorter_comment(comment);
                }
                self.repeated += 1;
                continue;
            }

            // The value is new. Count it against the size limits before adding it.
            self.text_bytes += entry.value.len() + comment.len();
            if self.attributes.len() == ENTRIES_MAX || self.text_bytes > TEXT_BYTES_MAX {
                let unit = format!("indicators or {} MiB of text", TEXT_BYTES_MAX >> 20);
                return Err(IntakeError::limit_error(ENTRIES_MAX, &unit));
            }
            let comment = comment.to_owned();
            let details = row.details.clone();
            self.attributes.push(PendingAttribute { entry, to_ids, comment, labels, dates, details, report_index });
        }
        Ok(())
    }

    /// Marks the most recent hash as not for detection, because a description below it says that the file is harmless.
    pub(super) fn mark_last_digest_benign(&mut self) {
        let is_digest = |at: &&usize| self.attributes.get(**at).is_some_and(|it| it.entry.is_digest());
        let digest = self.paragraph.positions.iter().rev().take(CONTACTS_MAX + 2).find(is_digest).copied();
        if let Some(attribute) = digest.and_then(|at| self.attributes.get_mut(at)) {
            attribute.to_ids = Some(false);
            self.report.replace_outcome(attribute.report_index, LineOutcome::Context);
        }
    }

    pub(super) fn end_paragraph(&mut self) {
        let Paragraph { positions, restrictions } = take(&mut self.paragraph);
        let are_files =
            entry::is_file_listing(positions.iter().filter_map(|at| Some(&self.attributes.get(*at)?.entry)));
        for at in positions {
            let Some(attribute) = self.attributes.get_mut(at) else { continue };
            attribute.labels.merge(restrictions);
            if are_files && attribute.entry.could_be_file {
                attribute.entry.ambiguity = Some(TypeAmbiguity::FileOrDomain);
            }
        }
        self.record_start = self.attributes.len();
    }

    /// Ends a text or a sheet. Its footer counts for the whole list.
    pub(super) fn end_sheet(&mut self) {
        self.end_paragraph();
        let sheet = self.sheets.last().map_or(0, |(earlier, _)| earlier.end)..self.attributes.len();
        if let Some((in_footer, _)) = self.date.take().filter(|(_, position)| *position == sheet.end) {
            self.fill_missing_dates(sheet.start, in_footer);
        }

        self.sheets.push((sheet, take(&mut self.kind)));
        self.list_labels.merge(take(&mut self.pending_labels));
        self.list_labels.merge(take(&mut self.footer).restrictions);
        self.section_labels = ListLabels::default();
        self.is_above_sheet = true;
    }

    /// Serialises the event, without UUID or timestamp: the hub derives both from its content.
    pub(super) fn finish_and_serialise(mut self, title: &str) -> (Vec<u8>, ListReport) {
        self.apply_labels_of_hidden_rows();
        self.mark_and_report_ambiguous_values();
        self.drop_sightings_or_count_undated();
        let labels = self.resolve_list_labels();
        self.add_summary_notes(labels);
        if let Some(header) = &mut self.feed {
            header.has_only_unread_text = self.report.has_unread_text() && !labels.needs_review(ListLabels::default());
        }

        let event = ListEventJson {
            feed: self.feed,
            info: title,
            published: true,
            tags: labels.to_misp_tags(None),
            attributes: self.attributes.into_iter().map(|attribute| attribute.into_json(labels)).collect(),
        };
        (serde_json::to_vec(&HashMap::from([("Event", event)])).unwrap_or_default(), self.report)
    }

    /// Drops the last sightings of a feed's values, or counts the undated indicators of any other list.
    fn drop_sightings_or_count_undated(&mut self) {
        if self.feed.is_some() {
            // A feed vouches for a value for as long as it lists it, so the value ages from the edition. A last sighting would
            // also change the unit in every edition. It does not vouch for a value that it calls offline.
            for attribute in self.attributes.iter_mut().filter(|it| it.details.state() != RowState::Offline) {
                attribute.dates.last_seen = None;
            }
        } else {
            let undated = self.attributes.iter().filter(|attribute| attribute.dates.last_seen.is_none());
            self.report.undated = undated.filter(|attribute| attribute.is_for_detection()).count();
        }
    }

    /// Returns the labels of the whole list. If every value has a label, the list gets the least restrictive one.
    fn resolve_list_labels(&mut self) -> ListLabels {
        let widest = self.attributes.iter().map(|attribute| attribute.labels.labelled_tlp()).min().flatten();
        self.list_labels.merge(RestrictionSigns { label: widest, tlp: widest, ..RestrictionSigns::default() });
        self.list_labels.with_default_pap(self.default_pap)
    }

    /// Tells the publisher of restrictions on the whole list, and of repeated values.
    fn add_summary_notes(&mut self, labels: ListLabels) {
        if labels.is_amber_or_stricter()
            && let Some(summary) = labels.describe()
        {
            self.report.notes.push(format!("the whole list is restricted: {summary}"));
        }
        let ended = self.attributes.iter().filter(|attribute| attribute.details.has_ended()).count();
        if ended > 0 {
            self.report
                .notes
                .push(format!("values that are removed, or offline without a date, and so not for detection: {ended}"));
        }
        if self.feed.is_some() {
            self.report.notes.extend(self.report.describe_context_lines());
        }
        if self.repeated > 0 {
            self.report.notes.push(format!("repeated indicators, each shared once: {}", self.repeated));
        }
    }

    /// Applies the restrictions of hidden rows to the visible rows with the same values.
    fn apply_labels_of_hidden_rows(&mut self) {
        for (key, labels) in &self.hidden {
            if let Some(position) = self.positions.get(key)
                && let Some(attribute) = self.attributes.get_mut(*position)
            {
                attribute.labels.merge(*labels);
            }
        }
    }

    /// Separates links and contacts from indicators, and reports every ambiguous value.
    fn mark_and_report_ambiguous_values(&mut self) {
        let links = LinkStatistics::from_values(self.attributes.iter().map(|attribute| &attribute.entry));
        for (position, PendingAttribute { entry, .. }) in self.attributes.iter_mut().enumerate() {
            entry.ambiguity = entry.ambiguity.or_else(|| links.find_ambiguity(position, entry));
        }

        self.mark_undefanged_values();
        self.retype_and_report_ambiguous_values();
    }

    /// Marks the values that are not defanged although their author defangs indicators. They may be harmless.
    fn mark_undefanged_values(&mut self) {
        for (sheet, kind) in take(&mut self.sheets) {
            let attributes = self.attributes.get_mut(sheet).unwrap_or_default();
            let defanging = DefangStatistics::from_values(attributes.iter().map(|attribute| &attribute.entry));
            for attribute in attributes {
                if attribute.to_ids.is_none() && defanging.is_unexpectedly_undefanged(&attribute.entry, kind) {
                    attribute.entry.ambiguity = Some(TypeAmbiguity::NotDefanged);
                }
            }
        }
    }

    /// Gives each ambiguous value its harmless type, and tells the publisher how to correct that.
    fn retype_and_report_ambiguous_values(&mut self) {
        for PendingAttribute { entry, report_index, .. } in &mut self.attributes {
            let Some(doubt) = entry.ambiguity else { continue };
            match doubt {
                TypeAmbiguity::LinkOrIndicator => entry.type_name = "link",
                TypeAmbiguity::FileOrDomain => entry.type_name = "filename",
                _ => {}
            }
            let line = self.report.replace_outcome(*report_index, LineOutcome::Ambiguous);
            let what = format!("{}; to have it detected, {}", doubt.explain(), doubt.remedy());
            self.report.add_line_note(NoteKind::Ambiguous, line, &what, &entry.value);
        }
    }
}

#[derive(Serialize)]
struct ListEventJson<'t> {
    #[serde(rename = "#feed", skip_serializing_if = "Option::is_none")]
    feed: Option<FeedHeader>,
    info: &'t str,
    published: bool,
    #[serde(rename = "Tag", skip_serializing_if = "Vec::is_empty")]
    tags: Vec<Tag>,
    #[serde(rename = "Attribute")]
    attributes: Vec<ListAttributeJson>,
}

/// A JSON object whose members stay unparsed, because a list can have half a million attributes.
type RawJsonObject = BTreeMap<String, Box<RawValue>>;

/// When the values of a list were seen, as its publisher states it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListDate(Timestamp);

impl FromStr for ListDate {
    type Err = IntakeError;

    fn from_str(text: &str) -> Result<Self, IntakeError> {
        let hint = "write it like 2026-03-04 or 2026-03-04T12:00:00Z";
        cell::parse_time(text)
            .map(Self)
            .ok_or_else(|| IntakeError::new(format!("invalid date `{}`", escape_for_display(text)), hint))
    }
}

/// Gives a date to the values of a list's event that have none.
///
/// # Errors
/// Fails if the document is not a MISP event imported from a list.
pub fn date_list(event: &[u8], seen: ListDate) -> Result<Vec<u8>, IntakeError> {
    edit_event_array(event, "Attribute", |attributes| {
        let time = to_raw_value(&seen.0.to_string())?;
        for attribute in attributes {
            let mut fields: RawJsonObject = serde_json::from_str(attribute.get())?;
            fields.entry("last_seen".to_owned()).or_insert_with(|| time.clone());
            *attribute = to_raw_value(&fields)?;
        }
        Ok(())
    })
}

/// Marks a list's event so that all of it waits until a reviewer gives it a label.
///
/// # Errors
/// Fails if the document is not a MISP event imported from a list.
pub fn hold_list(event: &[u8]) -> Result<Vec<u8>, IntakeError> {
    edit_event_array(event, "Tag", |tags| {
        let held = to_raw_value(&serde_json::json!({ "name": HELD }))?;
        tags.retain(|tag| tag.get() != held.get());
        tags.push(held);
        Ok(())
    })
}

fn edit_event_array(
    document: &[u8],
    key: &str,
    change: impl FnOnce(&mut Vec<Box<RawValue>>) -> serde_json::Result<()>,
) -> Result<Vec<u8>, IntakeError> {
    let edited = serde_json::from_slice(document).and_then(|mut wrapper: BTreeMap<String, RawJsonObject>| {
        let event =
            wrapper.get_mut("Event").ok_or_else(|| <serde_json::Error as serde::de::Error>::missing_field("Event"))?;
        let mut members = serde_json::from_str(event.get(key).map_or("[]", |list| list.get()))?;
        change(&mut members)?;
        event.insert(key.to_owned(), to_raw_value(&members)?);
        serde_json::to_vec(&wrapper)
    });
    edited.map_err(|error| {
        IntakeError::new(format!("it is not a MISP event imported from a list: {error}"), "import the list first")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_without_values_is_a_valid_event() {
        let (event, _) = ListEventBuilder::default().finish_and_serialise("empty");
        assert_eq!(crate::formats::misp::intake::check(&event), Ok(1));
    }
}
