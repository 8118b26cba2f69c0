//! Reads and sets the fields that all kinds of MISP elements have.

use cresset_protocol::ids::ObjectUuid;
use serde_json::{Map, Value};

/// A JSON object.
pub type Fields = Map<String, Value>;

pub const TITLE_MISSING: &str = "(not disclosed)";

pub fn uuid_of(element: &Fields) -> Option<ObjectUuid> {
    uuid_at(element, "uuid")
}

pub fn uuid_at(element: &Fields, key: &str) -> Option<ObjectUuid> {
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

pub fn timestamp_of(element: &Fields) -> u64 {
    element.get("timestamp").and_then(parse_integer).unwrap_or_default()
}

pub(super) fn parse_integer(value: &Value) -> Option<u64> {
    value.as_u64().or_else(|| value.as_str()?.parse().ok())
}

pub fn members<'f>(fields: &'f Fields, list: &str) -> impl Iterator<Item = &'f Fields> + use<'f> {
    fields.get(list).and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_object)
}

pub fn members_mut<'f>(fields: &'f mut Fields, list: &str) -> impl Iterator<Item = &'f mut Fields> + use<'f> {
    fields.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().filter_map(Value::as_object_mut)
}

pub fn text_field<'f>(element: &'f Fields, key: &str) -> &'f str {
    element.get(key).and_then(Value::as_str).unwrap_or_default()
}

pub fn retain_members(fields: &mut Fields, list: &str, keep: &impl Fn(&Fields) -> bool) {
    if let Some(members) = fields.get_mut(list).and_then(Value::as_array_mut) {
        members.retain(|member| member.as_object().is_some_and(keep));
    }
}

/// A string or number as text, since MISP mixes the two; empty for anything else.
pub fn scalar_to_string(value: Option<&Value>) -> String {
    match value {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Number(number)) => number.to_string(),
        _ => String::new(),
    }
}

pub fn copy_selected_non_null_fields(fields: &Fields, keys: &[&str]) -> Fields {
    let picked = keys.iter().filter_map(|key| fields.get_key_value(*key)).filter(|(_, value)| !value.is_null());
    picked.map(|(key, value)| (key.clone(), value.clone())).collect()
}

pub fn tag_names(element: &Fields) -> impl Iterator<Item = &str> {
    members(element, "Tag").filter_map(|tag| tag.get("name")?.as_str())
}

pub fn to_fields<const N: usize>(fields: [(&str, Value); N]) -> Fields {
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

pub fn set_fields<const N: usize>(element: &mut Fields, fields: [(&str, Value); N]) {
    element.extend(fields.map(|(key, value)| (key.to_owned(), value)));
}

pub fn set_defaults<const N: usize>(fields: &mut Fields, defaults: [(&str, Value); N]) {
    for (key, value) in defaults {
        if !fields.contains_key(key) {
            fields.insert(key.to_owned(), value);
        }
    }
}

pub fn append_member(element: &mut Fields, list: &str, member: Value) {
    match element.entry(list).or_insert(Value::Null) {
        Value::Array(members) => members.push(member),
        other => *other = Value::Array(vec![member]),
    }
}

/// Lists whose members MISP marks as deleted.
pub const DELETABLE: [&str; 3] = ["Attribute", "Object", "EventReport"];

/// Placeholder for the content of a deleted element.
pub const DELETED: &str = "deleted";
