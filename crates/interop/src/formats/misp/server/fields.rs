//! Reads the fields that all kinds of MISP elements have.

use cresset_protocol::ids::ObjectUuid;
use serde_json::{Map, Value};

/// A JSON object.
pub type Fields = Map<String, Value>;

pub(super) const TITLE_MISSING: &str = "(not disclosed)";

pub(crate) fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    uuid_at(element, "uuid")
}

pub(super) fn uuid_at(element: &Fields, key: &str) -> Option<ObjectUuid> {
    ObjectUuid::parse_hyphenated(element.get(key)?.as_str()?).ok()
}

/// The value itself if it is an object, or the objects in it if it is an array.
pub(super) fn json_objects_mut(value: &mut Value) -> impl Iterator<Item = &mut Fields> {
    let values = match value {
        Value::Array(members) => members.as_mut_slice(),
        one => std::slice::from_mut(one),
    };
    values.iter_mut().filter_map(Value::as_object_mut)
}

/// Whether a flag is set, in any of the forms in which MISP writes it.
pub fn is_true(flag: Option<&Value>) -> bool {
    match flag {
        Some(Value::Bool(flag)) => *flag,
        Some(Value::Number(number)) => number.as_f64() != Some(0.0),
        Some(Value::String(text)) => text == "1" || text.eq_ignore_ascii_case("true"),
        _ => false,
    }
}

pub(super) fn timestamp_of(element: &Fields) -> u64 {
    element.get("timestamp").and_then(parse_integer).unwrap_or_default()
}

pub(super) fn parse_integer(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

pub(crate) fn members<'f>(fields: &'f Fields, list: &str) -> impl Iterator<Item = &'f Fields> + use<'f> {
    fields.get(list).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

pub(super) fn members_mut<'f>(fields: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

pub(super) fn text_field<'f>(element: &'f Fields, key: &str) -> &'f str {
    element.get(key).and_then(Value::as_str).unwrap_or_default()
}

pub(super) fn retain_members(fields: &mut Fields, list: &str, keep: &impl Fn(&Fields) -> bool) {
    if let Some(members) = fields.get_mut(list).and_then(Value::as_array_mut) {
        members.retain(|member| member.as_object().is_some_and(keep));
    }
}
