//! The values of one line or table row, with what it says about them.

use std::mem::take;

use jiff::Timestamp;

use super::attribute::ValueDates;
use super::details::{RowState, ValueDetails};
use super::entry::ListValue;
use super::layout::LineOutcome;
use crate::formats::signs::RestrictionSigns;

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
