//! Accessors for the parsed JSON of an event and its elements.

use cresset_interop::json::Value;
use cresset_protocol::ids::ObjectUuid;

pub(crate) fn uuid_of(element: &Value<'_>) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(&element.get("uuid")?.text()?).ok()
}

pub(crate) fn read_timestamp(element: &Value<'_>) -> Option<u64> {
    element.get("timestamp")?.text_or_number()?.parse().ok()
}
