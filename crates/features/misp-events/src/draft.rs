//! Serves unpublished events to their authors in the same form as published events.

use cresset_interop::misp::served::{Fields, ServedEvent, set_fields};
use serde_json::Value;

/// The event field that holds its publication status.
pub(crate) const STANDING: &str = "Contribution";

/// The publication status of a served event.
pub trait Draft: Sized {
    /// Marks the event as unpublished, with `standing` as its status.
    fn into_draft(self, standing: Value) -> Self;

    /// Embeds the reader's draft `own` in the status `standing`, because another owner published this event under the same UUID.
    fn in_place_of(self, own: Self, standing: Value) -> Self;
}

impl Draft for ServedEvent {
    fn into_draft(mut self, standing: Value) -> Self {
        mark_as_draft(self.fields_mut(), standing);
        self
    }

    fn in_place_of(mut self, own: Self, mut standing: Value) -> Self {
        if let Some(standing) = standing.as_object_mut() {
            standing.insert("Event".to_owned(), Value::Object(own.into_fields()));
        }
        self.fields_mut().insert(STANDING.to_owned(), standing);
        self
    }
}

pub(crate) fn mark_as_draft(event: &mut Fields, status: Value) {
    let fields = [
        ("published", false.into()),
        ("publish_timestamp", "0".into()),
        // Anyone who can see a draft may edit it.
        ("locked", false.into()),
        (STANDING, status),
    ];
    set_fields(event, fields);
}
