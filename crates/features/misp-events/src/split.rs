//! Separates an event's attributes and objects from the rest of its document, and joins them again. Tokens keep their text.

use cresset_interop::ParseError;
use cresset_interop::json::{Value, parse_large};
use cresset_interop::misp::object_references_attack_target;
use cresset_interop::misp::wrapper::{WRAPPER, path_without_wrapper, strip_event_wrapper};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{PathStep, Unit};

use crate::edits::ElementList;
use crate::raw::{RawJsonWriter, uuid_of};

const LISTS: [ElementList; 2] = [ElementList::Attributes, ElementList::Objects];

/// An event document, taken apart.
#[derive(Clone, Debug)]
pub struct SplitEvent<'a> {
    /// The document with empty lists of attributes and objects.
    pub outline: Vec<u8>,
    pub title: String,
    /// The attributes and objects, in document order.
    pub members: Vec<EventMember<'a>>,
}

/// An attribute or object that is listed directly in its event.
#[derive(Clone, Copy, Debug)]
pub struct EventMember<'a> {
    /// The list that contains it.
    pub list: ElementList,
    /// Its UUID, if it has a valid one.
    pub uuid: Option<ObjectUuid>,
    /// Whether it names another element as the target of an attack, which can make that element a victim.
    pub names_target: bool,
    /// Its JSON text.
    pub text: &'a str,
}

impl<'a> EventMember<'a> {
    fn from_value(list: ElementList, member: &Value<'a>) -> Self {
        Self { list, names_target: object_references_attack_target(member), uuid: uuid_of(member), text: member.raw }
    }
}

impl<'a> SplitEvent<'a> {
    /// Splits the JSON of a MISP event into its members (attributes and objects) and the rest, called the outline,
    /// so that members can be handled one by one. Each keeps its exact text. Returns `None` if [`join_event`] could
    /// not restore the event: it is malformed, or has fields beside its `{"Event": ...}` wrapper.
    pub fn of(document: &'a [u8]) -> Option<Self> {
        let document = parse_large(document).ok()?;
        let event = strip_event_wrapper(&document);
        let has_fields_beside_wrapper = document.get(WRAPPER).is_some() && document.fields().count() > 1;
        if !event.is_object() || has_fields_beside_wrapper {
            return None;
        }

        // Collect the attributes and objects, and copy every other field to the outline.
        let mut outline = RawJsonWriter::begin_event();
        let mut members = Vec::new();
        for (key, value) in event.fields() {
            match find_list_by_key(key) {
                Some(list) if value.is_array() => {
                    // An empty list marks where the members belong.
                    outline.write_field(key, "[]");
                    members.extend(value.members().map(|member| EventMember::from_value(list, &member)));
                }

                // `Attribute` or `Object` is not a list, so the event is malformed.
                Some(_) => return None,
                None => outline.write_field(key, value.raw),
            }
        }

        let title = event.text_at("info").unwrap_or_default().into_owned();
        Some(Self { outline: outline.end_event().finish(), title, members })
    }
}

/// Reassembles the JSON of a MISP event from the pieces of a [`SplitEvent`]. The `outline` is the event with its
/// lists of attributes and objects left empty. Each of the `members` is the JSON text of one attribute or object,
/// with the list that it belongs in. A `version` replaces the event's timestamp.
///
/// # Errors
/// Fails if the outline is not strict JSON.
pub fn join_event(
    outline: &[u8],
    version: Option<ObjectVersion>,
    members: &[(ElementList, &str)],
) -> Result<Vec<u8>, ParseError> {
    let outline = parse_large(outline)?;
    let event = strip_event_wrapper(&outline);
    let members_of =
        |list: ElementList| members.iter().filter(move |(member_list, _)| *member_list == list).map(|(_, text)| *text);

    // A new timestamp is written first, and the old one is skipped below.
    let mut out = RawJsonWriter::begin_event();
    if let Some(version) = version {
        out.write_text_field("timestamp", &version.to_string());
    }

    // Copy the outline, filling its empty lists of attributes and objects.
    for (key, value) in event.fields() {
        if key == "timestamp" && version.is_some() {
            continue;
        }
        out.write_key(key);
        match find_list_by_key(key) {
            Some(list) => out.write_array(members_of(list)),
            None => out.write_value(value.raw),
        }
    }

    // Append the lists that have members but are not in the outline.
    for list in LISTS {
        if event.get(list.key()).is_none() && members_of(list).next().is_some() {
            out.write_key(list.key());
            out.write_array(members_of(list));
        }
    }
    Ok(out.end_event().finish())
}

/// The UUID of the [`EventMember`] that contains a unit. `None` for other units, and if an earlier member has the same UUID.
pub fn member_of(unit: &Unit) -> Option<ObjectUuid> {
    match path_without_wrapper(unit.attributes.first()?) {
        [PathStep::Key(list), PathStep::Uuid(uuid), ..] => find_list_by_key(list).map(|_| ObjectUuid(*uuid)),
        _ => None,
    }
}

fn find_list_by_key(key: &str) -> Option<ElementList> {
    LISTS.into_iter().find(|list| list.key() == key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joining_restores_the_document_and_adds_missing_lists() {
        let document = br#"{"Event":{"timestamp":7,"Attribute":[{"v":"\u00e9"},1e3],"info":"x"}}"#;
        let split = SplitEvent::of(document).unwrap();
        let members = Vec::from_iter(split.members.iter().map(|member| (member.list, member.text)));
        assert_eq!(join_event(&split.outline, None, &members).unwrap(), document);
        let next = join_event(&split.outline, Some(ObjectVersion(8)), &[(ElementList::Objects, "{}")]).unwrap();
        assert_eq!(next, br#"{"Event":{"timestamp":"8","Attribute":[],"info":"x","Object":[{}]}}"#);
    }

    #[test]
    fn a_document_that_would_lose_content_is_not_split() {
        assert!(SplitEvent::of(br#"{"Event":{},"Tag":[{"name":"tlp:red"}]}"#).is_none());
        assert!(SplitEvent::of(br#"{"Event":{"Attribute":{"value":"x"}}}"#).is_none());
    }
}
