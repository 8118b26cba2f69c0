//! Reads and sets the fields that all kinds of MISP elements have, among them numeric ids and UUIDs that MISP accepts.
//!
//! MISP's clients expect a numeric id on everything, and keep it in a signed 32-bit column. An id is a 31-bit hash of
//! the UUID, so collisions occur among tens of thousands of elements. The server records each assignment and gives a
//! colliding UUID its next candidate; [`Numbering`] holds these exceptions. Ids are not sequential, because gaps would
//! reveal how much is hidden from a reader.
//!
//! MISP silently drops elements whose UUID it does not accept, such as a hub id or one of version 8.

use std::collections::HashMap;
use std::sync::{Arc, PoisonError, RwLock};

use cresset_protocol::hash::sha256;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Map, Value};
use sha2::{Digest, Sha256};

use crate::values::uuids::{chain_parts, uuid_from_digest};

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

const NUMBER_MAX: u32 = i32::MAX.unsigned_abs();

/// The default numeric id of a UUID. [`Numbering`] handles collisions.
pub fn number_of(uuid: &ObjectUuid) -> u64 {
    candidate_number(uuid, 0).into()
}

/// The candidate id of a UUID for the given attempt. Never 0, which means "no element" in MISP.
pub fn candidate_number(uuid: &ObjectUuid, attempt: u32) -> u32 {
    let [a, b, c, d, ..] = sha256(&[&uuid.0, &attempt.to_be_bytes()]);
    (u32::from_be_bytes([a, b, c, d]) & NUMBER_MAX).max(1)
}

/// The id of something that has a name and no UUID, for example a tag.
pub fn number_of_name(name: &str) -> u64 {
    let [a, b, c, d, ..] = derive_v8_uuid(&[b"name", name.as_bytes()]).0;
    u64::from(u32::from_be_bytes([a, b, c, d]) >> 1)
}

/// The ids of one server: [`number_of`], except for UUIDs whose first candidate collided. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Numbering(Arc<RwLock<HashMap<ObjectUuid, u32>>>);

impl Numbering {
    /// The id of a UUID.
    pub fn number_of(&self, uuid: &ObjectUuid) -> u64 {
        let displaced = self.0.read().unwrap_or_else(PoisonError::into_inner).get(uuid).copied();
        displaced.map_or_else(|| number_of(uuid), u64::from)
    }

    /// Records UUIDs whose id differs from their first candidate.
    pub fn extend(&self, displaced: impl IntoIterator<Item = (ObjectUuid, u32)>) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).extend(displaced);
    }
}

impl PartialEq for Numbering {
    fn eq(&self, other: &Self) -> bool {
        let copy = |numbering: &Self| numbering.0.read().unwrap_or_else(PoisonError::into_inner).clone();
        Arc::ptr_eq(&self.0, &other.0) || copy(self) == copy(other)
    }
}

/// Derives a deterministic version 8 UUID (RFC 9562) from `parts`.
pub fn derive_v8_uuid(parts: &[&[u8]]) -> ObjectUuid {
    let bytes = chain_parts(Sha256::new(), parts).finalize().first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_custom_bytes(bytes).into_uuid().into_bytes())
}

/// Like [`derive_v8_uuid`], but version 4, for elements that are stored and shared. MISP drops version 8 UUIDs.
pub fn derive_v4_uuid(parts: &[&[u8]]) -> ObjectUuid {
    uuid_from_digest(&derive_v8_uuid(parts).0)
}

/// Leading bytes that [`portable_uuid`] keeps: a range scan over them finds the stored UUID again.
pub const PORTABLE_PREFIX_BYTES: usize = 6;

/// Whether MISP's validation accepts a UUID: versions 0 to 5, with variant digit 0, 8, 9, a or b.
pub fn is_misp_uuid(uuid: &ObjectUuid) -> bool {
    let [_, _, _, _, _, _, version, _, variant, ..] = uuid.0;
    version >> 4 <= 5 && matches!(variant >> 4, 0 | 8..=0xb)
}

/// Returns `uuid` if MISP accepts it, otherwise a version 4 UUID derived from it.
///
/// The mapping is the same at every hub and must never change. The bytes after the prefix are hashed, so that nobody can choose a
/// UUID that maps onto another owner's event.
pub fn portable_uuid(uuid: &ObjectUuid) -> ObjectUuid {
    if is_misp_uuid(uuid) {
        return *uuid;
    }
    let digest = Sha256::new().chain_update(b"cresset portable uuid").chain_update(uuid.0).finalize();
    let mut bytes = uuid.0;
    bytes.iter_mut().skip(PORTABLE_PREFIX_BYTES).zip(digest).for_each(|(byte, hashed)| *byte = hashed);
    uuid_from_digest(&bytes)
}

/// Maps every `uuid` and `*_uuid` field, at any depth. Attribute values stay as they are.
pub fn make_uuids_portable(fields: &mut Fields) {
    for (key, value) in fields {
        match value {
            Value::String(text) if key == "uuid" || key.ends_with("_uuid") => {
                if let Some(uuid) = ObjectUuid::parse_hyphenated(text).ok().filter(|uuid| !is_misp_uuid(uuid)) {
                    *text = portable_uuid(&uuid).hyphenated();
                }
            }
            other => json_objects_mut(other).for_each(make_uuids_portable),
        }
    }
}

/// The identifier of an event or element in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum EventName {
    Uuid(ObjectUuid),
    /// By numeric ID on this server.
    Number(u64),
}

impl EventName {
    /// Reads a UUID or a number.
    pub fn parse(text: &str) -> Option<Self> {
        let uuid = ObjectUuid::parse_hyphenated(text).ok().map(Self::Uuid);
        uuid.or_else(|| text.parse().ok().map(Self::Number))
    }

    /// Whether this identifies the event or element with the given UUID.
    pub fn is_of(self, uuid: &ObjectUuid) -> bool {
        match self {
            Self::Uuid(own) => own == *uuid,
            Self::Number(number) => number == number_of(uuid),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Older MISP versions begin each UUID with the time.
    #[test]
    fn uuids_that_begin_alike_have_distinct_ids_of_31_bits() {
        let uuid = |n: u32| ObjectUuid::parse_hyphenated(&format!("5a3c2fda-78f4-44b7-8366-{n:012x}")).unwrap();
        let ids: std::collections::BTreeSet<u64> = (0..1_000).map(|n| number_of(&uuid(n))).collect();
        assert_eq!(ids.len(), 1_000);
        assert!(ids.iter().all(|id| i32::try_from(*id).is_ok_and(|id| id > 0)));
        // Clients store ids: the function must never change.
        assert_eq!(number_of(&uuid(0)), 1_308_118_610);
    }

    #[test]
    fn derived_uuids_are_stable_and_well_formed() {
        let derived = derive_v8_uuid(&[b"a", b"b"]);
        assert_eq!(derived, derive_v8_uuid(&[b"a", b"b"]));
        assert_ne!(derived, derive_v8_uuid(&[b"ab", b""]));
        assert_eq!(derived.hyphenated().as_bytes()[14], b'8');
    }

    #[test]
    fn exactly_the_uuids_that_misp_rejects_are_mapped() {
        for version in 0..16 {
            for variant in 0..16 {
                let text = format!("0b1c2d3e-0102-{version:x}304-{variant:x}506-0708090a0b0c");
                let uuid = ObjectUuid::parse_hyphenated(&text).unwrap();
                let mapped = portable_uuid(&uuid);
                let is_valid = version <= 5 && [0, 8, 9, 10, 11].contains(&variant);
                assert_eq!(mapped == uuid, is_valid, "{text}");
                assert!(is_misp_uuid(&mapped) && mapped.hyphenated().starts_with("0b1c2d3e-0102-"), "{text}");
            }
        }
    }

    /// MISP servers store the mapped UUIDs: another mapping would duplicate their events.
    #[test]
    fn the_mapping_is_pinned() {
        let stored = ObjectUuid::parse_hyphenated("0b1c2d3e-0102-8304-8506-0708090a0b0c").unwrap();
        assert_eq!(portable_uuid(&stored).hyphenated(), "0b1c2d3e-0102-4147-ab5b-4ae2539fc938");
    }
}
