//! Events that are not out: shown to those who work on them, in the form of published ones.

use std::sync::Arc;

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::Units;
use serde_json::Value;

use super::markings::Markings;
use super::{Fields, IndexEntry, Numbering, ServedEvent, TITLE_MISSING, add_lists, number_of};
use crate::moment::date_of;

/// Member of an event that says how far it has come.
pub(super) const STANDING: &str = "Contribution";

impl ServedEvent {
    /// What the author of an event is told who may not read it under the labels that it has: that it is there.
    pub fn undisclosed(uuid: ObjectUuid, version: ObjectVersion) -> Self {
        let stated = [
            ("id", number_of(&uuid).to_string()),
            ("uuid", uuid.hyphenated()),
            ("info", TITLE_MISSING.to_owned()),
            ("timestamp", version.to_string()),
            ("date", date_of(version.0)),
            ("distribution", "0".to_owned()),
            ("attribute_count", "0".to_owned()),
        ];
        let mut fields: Fields = stated.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
        add_lists(&mut fields);
        let markings = Arc::new(Markings::of(&Units::default(), &Marking::new(Tlp::Red)));
        Self { uuid, fields, markings, groups: Default::default(), numbering: Numbering::default() }
    }

    /// An [undisclosed](Self::undisclosed) event under the id that it has on a server.
    #[must_use]
    pub fn with_id(mut self, id: u64) -> Self {
        self.fields.insert("id".into(), id.to_string().into());
        self
    }

    /// The same event, not published; `standing` says why.
    pub fn into_draft(mut self, standing: Value) -> Self {
        mark(&mut self.fields, standing);
        self
    }

    /// This event, which somebody else published under the UUID of one that the reader's organisation works on. That one goes along
    /// within `standing`, which says so: it cannot be shown in its own place.
    pub fn in_place_of(mut self, own: Self, mut standing: Value) -> Self {
        if let Some(standing) = standing.as_object_mut() {
            standing.insert("Event".to_owned(), Value::Object(own.fields));
        }
        self.fields.insert(STANDING.to_owned(), standing);
        self
    }
}

impl IndexEntry {
    /// The line of the same event, not published; `standing` says why.
    pub fn to_draft(&self, standing: Value) -> Self {
        let mut draft = self.clone();
        mark(&mut draft.event, standing);
        draft
    }

    /// The line of an event that stands in the place of one that the reader's organisation works on; `standing` says so.
    pub fn in_place_of_own(&self, standing: Value) -> Self {
        let mut line = self.clone();
        line.event.insert(STANDING.to_owned(), standing);
        line
    }
}

fn mark(event: &mut Fields, standing: Value) {
    let stated = [
        ("published", false.into()),
        ("publish_timestamp", "0".into()),
        // Whoever sees it may change it.
        ("locked", false.into()),
        (STANDING, standing),
    ];
    event.extend(stated.map(|(key, value)| (key.to_owned(), value)));
}
