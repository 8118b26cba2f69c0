//! What stands in a JSON element of an event.

use cresset_protocol::ids::ObjectUuid;

use crate::json::{Kind, Value};
use crate::misp::WRAPPER;

pub(super) fn fields_of<'d, 'a>(element: &'d Value<'a>) -> impl Iterator<Item = (&'d str, &'d Value<'a>)> {
    let fields = match &element.kind {
        Kind::Object(fields) => fields.as_slice(),
        _ => &[],
    };
    fields.iter().map(|(key, value)| (key.as_ref(), value))
}

pub(super) fn list_of<'d, 'a>(value: &'d Value<'a>) -> Option<&'d [Value<'a>]> {
    match &value.kind {
        Kind::Array(members) => Some(members),
        _ => None,
    }
}

/// The event of a document, with or without its wrapper.
pub(super) fn event_of<'d, 'a>(document: &'d Value<'a>) -> &'d Value<'a> {
    document.get(WRAPPER).unwrap_or(document)
}

pub(super) fn uuid_of(element: &Value<'_>) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&element.get("uuid")?.text()?).ok()
}

pub(super) fn time_of(element: &Value<'_>) -> Option<u64> {
    element.get("timestamp")?.text_or_number()?.parse().ok()
}
