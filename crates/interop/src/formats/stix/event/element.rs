//! Converts the fields of MISP elements to STIX values and references.

use std::collections::BTreeMap;

use cresset_protocol::ids::ObjectUuid;
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use serde_json::{Value, json};
use uuid::{Uuid, Variant};

use crate::formats::misp::served::{Fields, is_unexported};
use crate::formats::stix::definition::merge_marking_refs;
use crate::formats::stix::object_markings::SELECTORS_MAX;
use crate::values::labelling::Label;

/// A scalar field as text. Lists and objects give an empty string, because they may have their own markings.
pub(super) fn field_as_text(fields: &Fields, key: &str) -> String {
    match fields.get(key) {
        Some(Value::String(text)) => text.clone(),
        Some(scalar @ (Value::Number(_) | Value::Bool(_))) => scalar.to_string(),
        _ => String::new(),
    }
}

/// A STIX id from the element's UUID. Unless that has version 1 to 5, as STIX requires, a derived UUID is used.
pub(super) fn format_stix_id(type_name: &str, uuid: &ObjectUuid) -> String {
    let own = Uuid::from_bytes(uuid.0);
    let is_known = own.get_variant() == Variant::RFC4122 && (1..=5).contains(&own.get_version_num());
    format!("{type_name}--{}", if is_known { own } else { derive_element_uuid(uuid) })
}

/// Derives a version 5 UUID for a STIX object created from an element.
pub(super) fn derive_element_uuid(uuid: &ObjectUuid) -> Uuid {
    Uuid::new_v5(&ELEMENTS, uuid.as_bytes())
}

/// Namespace of such UUIDs: UUIDv5 of `cresset/stix-element` in the namespace for URLs.
const ELEMENTS: Uuid = Uuid::from_u128(0x360d_d218_6dc8_568c_ab00_5d58_e906_2eaf);

/// Reads a time given in seconds or as text. Times before 1970 are rejected.
pub(super) fn read_time_field(element: &Fields, key: &str) -> Option<Timestamp> {
    let text = field_as_text(element, key);
    let moment = match text.parse() {
        Ok(seconds) => Timestamp::from_second(seconds).ok(),
        Err(_) => text.parse().ok(),
    };
    moment.filter(|moment| *moment >= Timestamp::UNIX_EPOCH)
}

/// Formats a time with the millisecond precision that STIX requires.
pub(super) fn format_stix_time(moment: Timestamp) -> Value {
    const MILLISECONDS: DateTimePrinter = DateTimePrinter::new().precision(Some(3));
    MILLISECONDS.timestamp_to_string(&moment).into()
}

/// An element's tags, except handling labels, which become markings, and local tags.
pub(super) fn non_local_descriptive_tags(element: &Fields) -> impl Iterator<Item = String> {
    let tags = element.get("Tag").and_then(Value::as_array).into_iter().flatten().filter(|tag| !is_unexported(tag));
    let names = tags.filter_map(|tag| tag.get("name")?.as_str());
    names.filter(|name| Label::from_tag(name) == Label::Other).map(str::to_owned)
}

pub(super) fn read_marking_refs(object: &Fields) -> impl Iterator<Item = &str> {
    object.get("object_marking_refs").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str)
}

/// The `object_refs` of a report or grouping.
#[derive(Debug, Default)]
pub(super) struct References {
    ids: Vec<Value>,
    /// For each marking definition that the container lacks, the indices in `ids` of the objects that have it.
    stricter: BTreeMap<String, Vec<usize>>,
}

impl References {
    /// Adds references to `objects`. `own` lists the container's marking definitions.
    pub(super) fn add(&mut self, objects: &[Value], own: &[String]) {
        for object in objects.iter().filter_map(Value::as_object) {
            for definition in read_marking_refs(object).filter(|definition| !own.iter().any(|own| own == definition)) {
                self.stricter.entry(definition.to_owned()).or_default().push(self.ids.len());
            }
            self.ids.push(field_as_text(object, "id").into());
        }
    }

    /// Writes the references into `holder`. Without any, refers to the creator, because STIX forbids empty lists.
    pub(super) fn write_references_or_creator(self, holder: &mut Fields, creator: &str) {
        let Self { ids, stricter } = self;
        holder.insert("object_refs".into(), if ids.is_empty() { json!([creator]) } else { ids.into() });
        if stricter.values().map(Vec::len).sum::<usize>() > SELECTORS_MAX {
            // Too many selectors for readers, so apply the strictest marking to the whole object.
            let all = merge_marking_refs(read_marking_refs(holder).chain(stricter.keys().map(String::as_str)));
            holder.insert("object_marking_refs".into(), all.into());
        } else if !stricter.is_empty() {
            let marking = |(definition, places): (String, Vec<usize>)| {
                let selectors: Vec<String> = places.iter().map(|place| format!("object_refs.[{place}]")).collect();
                json!({ "marking_ref": definition, "selectors": selectors })
            };
            holder.insert("granular_markings".into(), stricter.into_iter().map(marking).collect());
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::formats::misp::served::to_fields;
    use serde_json::json;

    use super::*;

    #[test]
    fn the_namespace_is_what_its_comment_says() {
        assert_eq!(ELEMENTS, Uuid::new_v5(&Uuid::NAMESPACE_URL, b"cresset/stix-element"));
    }

    #[test]
    fn what_stands_in_the_place_of_a_text_is_none() {
        let red = json!({ "text": "hidden", "Tag": [{ "name": "tlp:red" }] });
        for (value, expected) in
            [(json!("a"), "a"), (json!(443), "443"), (red, ""), (json!(["a"]), ""), (json!(null), "")]
        {
            assert_eq!(field_as_text(&to_fields([("comment", value)]), "comment"), expected);
        }
    }

    #[test]
    fn moments_are_read_and_written_with_milliseconds() {
        let check = |value: Value, expected: Option<&str>| {
            let fields = to_fields([("at", value)]);
            assert_eq!(read_time_field(&fields, "at").map(format_stix_time), expected.map(Value::from), "{fields:?}");
        };
        check(json!("1795302750"), Some("2026-11-21T23:12:30.000Z"));
        check(json!(1_795_302_750), Some("2026-11-21T23:12:30.000Z"));
        check(json!("2026-11-21T23:12:30.123456+01:00"), Some("2026-11-21T22:12:30.123Z"));
        for none in [json!(null), json!("soon"), json!("-1"), json!("9999999999999999"), json!("0001-01-01T00:00:00Z")]
        {
            check(none, None);
        }
    }
}
