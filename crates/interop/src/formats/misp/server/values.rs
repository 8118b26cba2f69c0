//! Accessors for the parsed JSON of an event and its elements.

use cresset_protocol::ids::ObjectUuid;

use crate::formats::misp::WRAPPER;
use crate::values::json::Value;

/// The event of a document, with or without its wrapper.
pub(super) fn strip_event_wrapper<'d, 'a>(document: &'d Value<'a>) -> &'d Value<'a> {
    document.get(WRAPPER).unwrap_or(document)
}

pub(super) fn uuid_of(element: &Value<'_>) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&element.get("uuid")?.text()?).ok()
}

pub(super) fn read_timestamp(element: &Value<'_>) -> Option<u64> {
    element.get("timestamp")?.text_or_number()?.parse().ok()
}
