//! Path steps for the members of MISP's arrays.

use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::Marking;

use crate::json::{self, Kind, Value};
use crate::misp::labels::{tag_name, uuid_at};

/// Names the members of one array without showing gaps.
#[derive(Default)]
pub(super) struct Steps(json::Steps);

impl Steps {
    /// By UUID or tag name where that is distinct, else by ordinal within the marking class.
    pub(super) fn next(&mut self, member: &Value<'_>, marking: &Marking, outer: Option<&Marking>) -> PathStep {
        let uuid = uuid_at(member, "uuid");
        let is_tag = matches!(member.kind, Kind::Object(_)) && uuid.is_none() && member.get("value").is_none();
        let named = match uuid {
            Some(uuid) => Some(PathStep::Uuid(uuid.0)),
            None if is_tag => tag_name(member).map(|name| PathStep::Tag(name.into())),
            None => None,
        };
        self.0.next(named, marking, outer)
    }
}
