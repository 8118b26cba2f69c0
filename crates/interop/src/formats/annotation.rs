//! Recognises the objects that only comment on another one: notes, proposals and additions to a case.

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::view::VerifiedView;

use super::misp::served::{annotation_events, is_annotation_event};
use crate::values::fields::text;

pub fn is_annotation(uuid: &ObjectUuid) -> bool {
    is_annotation_event(uuid)
}

/// The object that an annotation is about: the one that it names, and from which its own UUID is derived.
pub fn subject_of(view: &VerifiedView) -> Option<ObjectUuid> {
    let uuid = view.share().uuid;
    if !is_annotation(&uuid) {
        return None;
    }

    view.units().iter().find_map(|unit| {
        let mut named = unit.attributes.iter().filter_map(|field| ObjectUuid::parse_hyphenated(&text(field)?).ok());
        named.find(|subject| annotation_events(Some(subject)).contains(&uuid))
    })
}
