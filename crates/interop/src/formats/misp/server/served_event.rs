//! An event as it is served, with its markings.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{GroupId, ObjectUuid};
use cresset_protocol::object::marking::Marking;
use serde_json::Value;

use super::fields::{Fields, uuid_of};
use super::markings::EventLabels;
use super::number::Numbering;

/// MISP's descriptions of the sharing groups that an event names, by the UUIDs that MISP has for them.
pub(super) type GroupDescriptions = BTreeMap<GroupId, Value>;

/// An event, or a portion of one, ready to serve: every element has a UUID, a numeric ID and default values.
#[derive(Clone, Debug, PartialEq)]
pub struct ServedEvent {
    pub(super) uuid: ObjectUuid,
    pub(super) fields: Fields,
    pub(super) markings: Arc<EventLabels>,
    pub(super) groups: GroupDescriptions,
    pub(super) numbering: Numbering,
}

impl ServedEvent {
    pub(crate) fn container_marking(&self) -> &Marking {
        &self.markings.container().marking
    }

    pub(crate) fn marking_of(&self, element: &Fields) -> &Marking {
        &self.markings.get_for_attribute_or_object(uuid_of(element).as_ref()).marking
    }

    /// The strictest combination of the markings of all elements in the event.
    pub(crate) fn merge_element_markings(&self) -> Marking {
        let nameless = self.markings.without_uuid.marking.clone();
        self.markings.distinct.iter().fold(nameless, |strictest, labels| strictest.merge(&labels.marking))
    }
}
