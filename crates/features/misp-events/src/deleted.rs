//! Erases the content of deleted elements, so that recipients learn of the deletion but not what was deleted.
//!
//! An element keeps only its identity and labels, so that servers with a copy delete it too.

use std::collections::BTreeSet;

use cresset_interop::ParseError;
use cresset_interop::json::{Kind, Value, parse_large};
use cresset_interop::misp::labels::{TAG_KEYS, is_true, uuid_at};
use cresset_interop::misp::served::{DELETABLE, DELETED, Fields};
use cresset_interop::misp::wrapper::{require_single_event, strip_event_wrapper};
use cresset_interop::misp::{COPIES, embedded_uuids};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::json;

use crate::raw::RawJsonWriter;

/// Lists whose members have a copy of another element in them.
const REFERRING: [&str; 2] = ["ObjectReference", "Relationship"];
const IDENTITY: [&str; 3] = ["uuid", "timestamp", "object_relation"];
/// Fields other than tags that control who may see an element.
const REACH: [&str; 4] = ["distribution", "sharing_group_id", "sharing_group_uuid", "SharingGroup"];
/// Object fields that only describe the template.
pub(crate) const TEMPLATE: [&str; 5] = ["name", "meta-category", "description", "template_uuid", "template_version"];
/// The event fields that identify it and its creator, or that MISP requires.
const EVENT: [&str; 6] = ["uuid", "Orgc", "date", "analysis", "threat_level_id", "published"];

/// How to treat the children of an event or object.
#[derive(Clone, Copy)]
enum ChildDeletion<'a> {
    /// Keep those not marked as deleted, but remove embedded copies of the elements with these UUIDs.
    Stays(&'a BTreeSet<ObjectUuid>),
    /// They were deleted with their parent.
    Gone,
    /// Delete them now, with a new timestamp, because MISP ignores an element that is not newer than its copy.
    GoesAt(UnixSeconds),
}

/// The placeholder fields for a deleted member of one of the [`DELETABLE`] lists.
pub fn nothing_said(list: &str) -> Fields {
    let fields = match list {
        "Attribute" => {
            json!({ "category": "Other", "type": "comment", "value": DELETED, "comment": "", "to_ids": false })
        }
        "EventReport" => json!({ "name": DELETED, "content": "" }),
        _ => json!({ "comment": DELETED }),
    };
    let mut fields = if let serde_json::Value::Object(fields) = fields { fields } else { Fields::new() };
    fields.insert("deleted".to_owned(), true.into());
    fields
}

/// Whether MISP keeps a file for an attribute of this type.
pub fn has_file(type_name: &str) -> bool {
    matches!(type_name, "attachment" | "malware-sample")
}

/// Makes a deleted attribute overwrite its file. MISP keeps the file when an attribute is deleted or changes its type.
pub fn empty_file(attribute: &mut Fields) {
    let stated = [("type", "attachment"), ("category", "External analysis"), ("data", "")];
    attribute.extend(stated.map(|(key, value)| (key.to_owned(), value.into())));
}

/// Erases the content of an event's deleted elements.
///
/// # Errors
/// The input is not exactly one event in strict JSON.
pub fn forget_deleted(document: Vec<u8>) -> Result<Vec<u8>, ParseError> {
    let parsed = parse_large(&document)?;
    let event = strip_event_wrapper(require_single_event(&parsed)?);
    if !has_deleted_member(event) {
        return Ok(document);
    }

    let mut gone = BTreeSet::new();
    collect_deleted_uuids(event, &mut gone);

    let mut out = RawJsonWriter::begin_event();
    event
        .fields()
        .for_each(|(key, value)| write_field_erasing_deleted(key, value, ChildDeletion::Stays(&gone), &mut out));
    Ok(out.end_event().finish_into_buffer(document))
}

/// Builds the final version of an event, with all elements deleted and their content erased.
///
/// # Errors
/// The input is not exactly one event in strict JSON.
pub fn forget_all(document: &[u8], now: UnixSeconds) -> Result<Vec<u8>, ParseError> {
    let parsed = parse_large(document)?;
    let event = strip_event_wrapper(require_single_event(&parsed)?);

    let mut out = RawJsonWriter::begin_event();
    out.write_text_field("info", DELETED);
    out.write_text_field("timestamp", &now.to_string());
    let remaining = event
        .fields()
        .filter(|(key, _)| EVENT.contains(key) || is_distribution_or_tag_key(key) || DELETABLE.contains(key));
    remaining.for_each(|(key, value)| write_field_erasing_deleted(key, value, ChildDeletion::GoesAt(now), &mut out));
    Ok(out.end_event().finish())
}

fn is_distribution_or_tag_key(key: &str) -> bool {
    REACH.contains(&key) || TAG_KEYS.contains(&key)
}

fn has_deleted_member(element: &Value<'_>) -> bool {
    let mut members = DELETABLE.iter().filter_map(|list| element.get(list)).flat_map(Value::members);
    members.any(|member| is_true(member.get("deleted")) || has_deleted_member(&member))
}

fn collect_deleted_uuids(element: &Value<'_>, gone: &mut BTreeSet<ObjectUuid>) {
    for member in DELETABLE.iter().filter_map(|list| element.get(list)).flat_map(Value::members) {
        if is_true(member.get("deleted")) || is_true(element.get("deleted")) {
            gone.extend(uuid_at(&member, "uuid"));
        }
        collect_deleted_uuids(&member, gone);
    }
}

fn write_field_erasing_deleted(key: &str, value: &Value<'_>, content: ChildDeletion<'_>, out: &mut RawJsonWriter) {
    out.write_key(key);
    match value.kind {
        Kind::Array(_) | Kind::Long(_) if DELETABLE.contains(&key) || REFERRING.contains(&key) => {
            out.write_opening_bracket('[');
            value.members().for_each(|member| write_member_erasing_deleted(key, &member, content, out));
            out.write_closing_bracket(']');
        }
        _ => out.write_value(value.raw),
    }
}

/// Writes one member of `list`, erasing its content if it or its parent is deleted.
fn write_member_erasing_deleted(list: &str, member: &Value<'_>, deletion: ChildDeletion<'_>, out: &mut RawJsonWriter) {
    let ChildDeletion::Stays(deleted_uuids) = deletion else {
        return write_tombstone(list, member, deletion, out);
    };
    if DELETABLE.contains(&list) && is_true(member.get("deleted")) {
        return write_tombstone(list, member, ChildDeletion::Gone, out);
    }
    if !member.is_object() {
        return out.write_value(member.raw);
    }

    // A reference embeds a copy of its target, which would reveal what was deleted.
    let refers_to_deleted = embedded_uuids(member).any(|uuid| deleted_uuids.contains(&uuid));
    out.write_opening_bracket('{');
    for (key, value) in member.fields() {
        if refers_to_deleted && COPIES.contains(&key) {
            continue;
        }
        write_field_erasing_deleted(key, value, deletion, out);
    }
    out.write_closing_bracket('}');
}

/// Writes only the identity and labels of a deleted member of `list`, with placeholders for its content.
fn write_tombstone(list: &str, member: &Value<'_>, deletion: ChildDeletion<'_>, out: &mut RawJsonWriter) {
    out.write_opening_bracket('{');
    for (key, value) in member.fields() {
        let is_object_structure = list == "Object" && (key == "Attribute" || TEMPLATE.contains(&key));
        if key == "timestamp"
            && let ChildDeletion::GoesAt(now) = deletion
        {
            // MISP ignores an element that is not newer than its copy.
            let previous = value.text_or_number().and_then(|text| text.parse::<u64>().ok()).unwrap_or_default();
            out.write_text_field(key, &now.0.max(previous.saturating_add(1)).to_string());
        } else if IDENTITY.contains(&key) || is_distribution_or_tag_key(key) || is_object_structure {
            write_field_erasing_deleted(key, value, deletion, out);
        }
    }

    for (key, value) in nothing_said(list) {
        out.write_field(&key, &value.to_string());
    }
    out.write_closing_bracket('}');
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_interop::Format;
    use cresset_interop::misp::MispFormat;

    fn event() -> serde_json::Value {
        let attribute = |number: u8, deleted: serde_json::Value| {
            json!({
                "uuid": format!("0b1c2d3e-0000-4000-8000-0000000000{number:02}"), "type": "domain", "value": format!("secret{number}.example"),
                "comment": "secret words", "timestamp": "7", "Tag": [{ "name": "tlp:green" }], "deleted": deleted,
            })
        };
        json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "info": "secret title", "timestamp": "9", "Tag": [{ "name": "tlp:green" }],
            "Orgc": { "name": "CERT", "uuid": "0b1c2d3e-0000-4000-8000-0000000000ff" }, "x": 1.0,
            "Attribute": [attribute(2, json!(false)), attribute(3, json!("1"))],
            "Object": [
                { "uuid": "0b1c2d3e-0000-4000-8000-000000000004", "name": "file", "comment": "kept", "Attribute": [attribute(5, json!(true)), attribute(6, json!("0"))] },
                { "uuid": "0b1c2d3e-0000-4000-8000-000000000007", "name": "file", "comment": "secret words", "deleted": 1, "Attribute": [attribute(8, json!(false))] },
            ],
            "EventReport": [{ "uuid": "0b1c2d3e-0000-4000-8000-000000000009", "name": "secret name", "content": "secret words", "deleted": true }],
        }})
    }

    fn uuids(text: &str) -> usize {
        text.matches("0b1c2d3e-0000-4000-8000-0000000000").count()
    }

    #[test]
    fn of_what_is_deleted_only_its_identity_remains() {
        let native = event().to_string();
        let text = String::from_utf8(forget_deleted(native.as_bytes().to_vec()).unwrap()).unwrap();
        let gone = ["secret3", "secret5", "secret8", "secret name"];
        assert!(gone.iter().all(|word| !text.contains(word)), "{text}");
        assert!(
            ["secret2", "secret6", "secret title", "kept", r#""x":1.0"#].iter().all(|word| text.contains(word)),
            "{text}"
        );
        // The two occurrences are in the attributes that were not deleted.
        assert_eq!((text.matches("secret words").count(), uuids(&text)), (2, uuids(&native)));
        let read: serde_json::Value = serde_json::from_str(&text).unwrap();
        let gone = &read["Event"]["Object"][1]["Attribute"][0];
        assert_eq!(
            (&gone["deleted"], &gone["value"], &gone["Tag"][0]["name"]),
            (&json!(true), &json!(DELETED), &json!("tlp:green"))
        );
        let units = |native: &[u8]| MispFormat.parse_one(native).unwrap().object.units.len();
        assert_eq!(units(text.as_bytes()), units(native.as_bytes()));
    }

    #[test]
    fn what_holds_nothing_deleted_stays_as_it_is() {
        let mut event = event();
        event["Event"]["Attribute"].as_array_mut().unwrap().truncate(1);
        event["Event"]["Object"] = json!([]);
        event["Event"]["EventReport"] = json!([]);
        assert_eq!(forget_deleted(event.to_string().as_bytes().to_vec()).unwrap(), event.to_string().as_bytes());
        assert!(["", "[]", "{}", "[1]"].iter().all(|text| forget_deleted(text.as_bytes().to_vec()).is_err()));
    }

    #[test]
    fn a_last_version_says_nothing_and_names_everything() {
        let native = event().to_string();
        let last = forget_all(native.as_bytes(), UnixSeconds(11)).unwrap();
        let text = String::from_utf8(last.clone()).unwrap();
        assert!(!text.contains("secret") && !text.contains("kept"), "{text}");
        assert_eq!(uuids(&text), uuids(&native));
        assert_eq!(MispFormat.parse_one(&last).unwrap().object.version.0, 11);
        assert!(!text.contains(r#""timestamp":"7""#), "a server would keep these: {text}");
    }

    #[test]
    fn in_a_long_list_too_the_value_goes_and_every_label_stays() {
        let mut event = event();
        event["Event"]["Attribute"][0]["comment"] = json!("x".repeat(100_000));
        let copy = event["Event"]["Attribute"][1].clone();
        event["Event"]["Object"][0]["ObjectReference"] =
            json!([{ "referenced_uuid": copy["uuid"], "Attribute": copy }]);
        event["Event"]["Attribute"][1]["AttributeTag"] = json!([{ "Tag": { "name": "tlp:red" } }]);
        let text = String::from_utf8(forget_deleted(event.to_string().as_bytes().to_vec()).unwrap()).unwrap();
        assert!(!text.contains("secret3") && text.contains("tlp:red"));
    }
}
