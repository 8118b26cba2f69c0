//! Detects elements that appear in an event but whose marking is defined elsewhere.
//!
//! MISP's extended view merges the attributes, objects, reports, proposals, galaxies and tags of other events into one, without the
//! distribution of those events (`Event::__mergeExtensions`). A flattened export lists the attributes of objects without the objects.

use cresset_protocol::ids::ObjectUuid;

use crate::formats::misp::labels::{is_empty_value, tag_name, uuid_at};
use crate::formats::misp::schema::MispModel;
use crate::values::json::Value;
use crate::values::labelling::Label;

/// Why the enclosing event's marking does not apply to an element.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ForeignReason {
    /// It belongs, or may belong, to another event.
    OtherEvent,
    /// It belongs to an object or attribute, but is listed outside it.
    Detached,
}

/// How the elements of one event refer to it.
#[derive(Default)]
pub(super) struct EventIdentity {
    uuid: Option<ObjectUuid>,
    /// The event's ID on the server that exported it.
    id: Option<String>,
    /// The event's ID at this hub, which clients send back with new elements.
    served_id: String,
    is_extended_view: bool,
}

impl EventIdentity {
    pub(super) fn from_event(event: &Value<'_>, served_id: String) -> Self {
        Self {
            uuid: uuid_at(event, "uuid"),
            id: read_database_id(event, "id").filter(|id| *id != served_id),
            served_id,
            is_extended_view: event.get("extensionEvents").is_some_and(|events| !is_empty_value(events)),
        }
    }

    /// Says why the event's marking does not apply to a member of one of its own lists, or returns `None` if it
    /// does.
    pub(super) fn find_marking_exclusion_reason(&self, element: &Value<'_>, model: MispModel) -> Option<ForeignReason> {
        if self.may_belong_to_other_event(element, model) {
            return Some(ForeignReason::OtherEvent);
        }

        let is_detached = match model {
            MispModel::Attribute => read_database_id(element, "object_id").is_some(),
            MispModel::Proposal => {
                read_database_id(element, "old_id").is_some() && uuid_at(element, "old_uuid").is_none()
            }
            _ => false,
        };
        is_detached.then_some(ForeignReason::Detached)
    }

    fn may_belong_to_other_event(&self, element: &Value<'_>, model: MispModel) -> bool {
        match model {
            // Galaxies and tags do not name their source event. Labels are kept, because they apply to the whole view.
            MispModel::Galaxy => self.is_extended_view,
            MispModel::Tag => {
                self.is_extended_view && tag_name(element).is_none_or(|name| Label::from_tag(&name) == Label::Other)
            }
            MispModel::Proposal => self.may_have_other_event_id(element),
            MispModel::Attribute | MispModel::Object | MispModel::Report => {
                let nested = element.get("Event").and_then(|event| uuid_at(event, "uuid"));
                let named = nested.or_else(|| uuid_at(element, "event_uuid"));
                self.may_have_other_event_id(element) || named.is_some_and(|uuid| Some(uuid) != self.uuid)
            }
            _ => false,
        }
    }

    fn may_have_other_event_id(&self, element: &Value<'_>) -> bool {
        match (read_database_id(element, "event_id"), &self.id) {
            (Some(stated), _) if stated == self.served_id => false,
            (Some(stated), Some(id)) => stated != *id,
            _ => self.is_extended_view,
        }
    }
}

/// A database id; MISP writes 0 for none.
fn read_database_id(element: &Value<'_>, field: &str) -> Option<String> {
    element.get(field)?.text_or_number().filter(|number| !matches!(number.as_ref(), "" | "0")).map(Into::into)
}
