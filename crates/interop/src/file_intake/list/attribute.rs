//! The values of a line or row on their way to becoming MISP attributes.

use std::mem::take;

use jiff::Timestamp;
use serde::Serialize;

use super::details::{RowState, ValueDetails};
use super::entry::ListValue;
use super::labels::{ListLabels, Tag};
use super::report::LineOutcome;
use crate::formats::misp::UNKNOWN_ROLE_TAG;
use crate::formats::signs::{self, RestrictionSigns};

#[derive(Clone, Copy)]
pub(super) struct ValueDates {
    pub(super) first_seen: Option<Timestamp>,
    pub(super) last_seen: Option<Timestamp>,
    pub(super) valid_until: Option<Timestamp>,
}

impl ValueDates {
    /// Widens the dates to cover those of another row with the same value.
    fn merge(&mut self, other: Self) {
        self.first_seen = self.first_seen.into_iter().chain(other.first_seen).min();
        self.last_seen = self.last_seen.max(other.last_seen);
        self.valid_until = match (self.valid_until, other.valid_until) {
            (Some(own), Some(other)) => Some(own.max(other)),
            _ => None,
        };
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
