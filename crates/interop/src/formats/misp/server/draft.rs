//! Serves unpublished events to their authors in the same form as published events.

use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::Units;
use serde_json::Value;

use super::markings::EventLabels;
use super::{Fields, IndexEntry, Numbering, ServedEvent, TITLE_MISSING, add_empty_lists, number_of};
use crate::values::timestamps::format_utc_date;

/// The event field that holds its publication status.
pub(super) const STANDING: &str = "Contribution";

impl ServedEvent {
    /// A stub that only confirms the event's existence, for an author whom its labels do not allow to read it.
    pub fn undisclosed(uuid: ObjectUuid, version: ObjectVersion) -> Self {
        let stated = [
            ("id", number_of(&uuid).to_string()),
            ("uuid", uuid.hyphenated()),
            ("info", TITLE_MISSING.to_owned()),
            ("timestamp", version.to_string()),
            ("date", format_utc_date(version.0)),
            ("distribution", "0".to_owned()),
            ("attribute_count", "0".to_owned()),
        ];
        let mut fields: Fields = stated.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
        add_empty_lists(&mut fields);
        let markings = Arc::new(EventLabels::from_units(&Units::default(), &Marking::new(Tlp::Red)));
        Self { uuid, fields, markings, groups: Default::default(), numbering: Numbering::default() }
    }

    /// Sets the numeric ID of an [undisclosed](Self::undisclosed) event.
    #[must_use]
    pub fn with_id(mut self, id: u64) -> Self {
        self.fields.insert("id".into(), id.to_string().into());
        self
    }

    /// Marks the event as unpublished, with `standing` as its status.
    pub fn into_draft(mut self, standing: Value) -> Self {
        mark_as_draft(&mut self.fields, standing);
        self
    }

    /// Embeds the reader's draft `own` in the status `standing`, because another owner published this event under the same UUID.
    pub fn in_place_of(mut self, own: Self, mut standing: Value) -> Self {
        if let Some(standing) = standing.as_object_mut() {
            standing.insert("Event".to_owned(), Value::Object(own.fields));
        }
        self.fields.insert(STANDING.to_owned(), standing);
        self
    }
}

impl IndexEntry {
    /// A copy of this entry marked as unpublished, with `standing` as its status.
    pub fn to_draft(&self, standing: Value) -> Self {
        let mut draft = self.clone();
        mark_as_draft(&mut draft.event, standing);
        draft
    }

    /// A copy of this entry whose status `standing` reports that it hides the reader's draft with the same UUID.
    pub fn in_place_of_own(&self, standing: Value) -> Self {
        let mut line = self.clone();
        line.event.insert(STANDING.to_owned(), standing);
        line
    }
}

fn mark_as_draft(event: &mut Fields, status: Value) {
    let fields = [
        ("published", false.into()),
        ("publish_timestamp", "0".into()),
        // Anyone who can see a draft may edit it.
        ("locked", false.into()),
        (STANDING, status),
    ];
    event.extend(fields.map(|(key, value)| (key.to_owned(), value)));
}
