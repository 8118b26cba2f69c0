//! Path steps for the members of MISP's arrays.

use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::Marking;

use crate::formats::misp::labels::{tag_name, uuid_at};
use crate::values::json::{self, Kind, Value};

/// Assigns path steps to the members of an array, so that withheld members leave no visible gaps.
#[derive(Default)]
pub(super) struct MispStepAllocator(json::PathStepAllocator);

impl MispStepAllocator {
    /// Uses the member's UUID or tag name if it is unique, otherwise the next ordinal for its marking.
    pub(super) fn allocate_step(&mut self, member: &Value<'_>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let uuid = uuid_at(member, "uuid");
        let is_tag = matches!(member.kind, Kind::Object(_)) && uuid.is_none() && member.get("value").is_none();
        let named = match uuid {
            Some(uuid) => Some(PathStep::Uuid(uuid.0)),
            None if is_tag => tag_name(member).map(|name| PathStep::Tag(name.into())),
            None => None,
        };
        self.0.allocate(named, marking, outer)
    }
}
