//! Adds numeric IDs, defaults and handling labels to the attributes, objects and tags of a served event.

use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::conform::conform_tags;
use super::fields::{uuid_at, uuid_of};
use super::markings::{ElementLabels, EventLabels};
use super::number::{Numbering, derived_uuid, number_of_name};
use super::{Fields, members_mut};

/// The context that an element inherits from its event and object.
#[derive(Clone)]
pub(super) struct ElementContext<'m> {
    pub(super) event: ObjectUuid,
    pub(super) event_id: u64,
    pub(super) object: Option<ObjectUuid>,
    /// The event's timestamp, used for elements without one.
    pub(super) timestamp: Value,
    pub(super) labels: &'m ElementLabels,
    pub(super) numbering: &'m Numbering,
}

pub(super) fn complete_attribute(attribute: &mut Fields, around: &ElementContext<'_>, markings: &EventLabels) {
    complete(attribute, around, markings);
    let object = around.object.map_or(0, |object| around.numbering.number_of(&object));
    attribute.insert("object_id".into(), object.to_string().into());
    set_defaults(attribute, [("object_relation", Value::Null), ("to_ids", false.into())]);
    set_defaults(attribute, ["Galaxy", "ShadowAttribute"].map(|list| (list, Value::Array(Vec::new()))));
}

/// Completes an object. Returns its UUID and labels, for use by its children.
pub(super) fn complete_object<'m>(
    object: &mut Fields,
    around: &ElementContext<'_>,
    markings: &'m EventLabels,
) -> (ObjectUuid, &'m ElementLabels) {
    let (uuid, labels) = complete(object, around, markings);
    set_defaults(object, ["Attribute", "ObjectReference"].map(|list| (list, Value::Array(Vec::new()))));
    let number = |uuid: ObjectUuid| Value::from(around.numbering.number_of(&uuid).to_string());
    for reference in members_mut(object, "ObjectReference") {
        // The ids that a reference had at its source would name other elements here.
        let target = uuid_at(reference, "referenced_uuid");
        reference.insert("referenced_id".into(), target.map_or_else(|| "0".into(), number));
        reference.insert("object_id".into(), number(uuid));
    }
    (uuid, labels)
}

fn complete<'m>(
    element: &mut Fields,
    around: &ElementContext<'_>,
    markings: &'m EventLabels,
) -> (ObjectUuid, &'m ElementLabels) {
    let own = uuid_of(element);
    let labels = markings.element(own.as_ref());
    let uuid = own.unwrap_or_else(|| {
        let content = Value::Object(element.clone()).to_string();
        derived_uuid(&[b"element", &around.event.0, content.as_bytes()])
    });
    let stated: [(&str, Value); 5] = [
        ("uuid", uuid.hyphenated().into()),
        ("id", around.numbering.number_of(&uuid).to_string().into()),
        ("event_id", around.event_id.to_string().into()),
        ("distribution", labels.level_inside(around.labels).into()),
        ("sharing_group_id", "0".into()),
    ];
    element.extend(stated.map(|(key, value)| (key.to_owned(), value)));
    element.remove("SharingGroup");
    let defaults: [(&str, Value); 6] = [
        ("timestamp", around.timestamp.clone()),
        ("comment", "".into()),
        ("deleted", false.into()),
        ("disable_correlation", false.into()),
        ("first_seen", Value::Null),
        ("last_seen", Value::Null),
    ];
    set_defaults(element, defaults);
    label(element, labels, Some(around.labels));
    (uuid, labels)
}

/// Adds a tag for each label that neither the element nor its parent has, and fills in tag defaults.
pub(super) fn label(element: &mut Fields, labels: &ElementLabels, around: Option<&ElementLabels>) {
    conform_tags(element);
    let has_list = element.contains_key("Tag");
    let tags = element.entry("Tag").or_insert_with(|| Value::Array(Vec::new()));
    let Some(tags) = tags.as_array_mut() else { return };
    let names: Vec<String> = tags.iter().filter_map(|tag| Some(tag.get("name")?.as_str()?.to_owned())).collect();
    for label in &labels.tags {
        // TLP 1.0 called CLEAR "white".
        let is_said = names.iter().any(|name| name == label || (name == "tlp:white" && label == "tlp:clear"))
            || around.is_some_and(|around| around.tags.contains(label))
            // Readers assume the default.
            || label == DEFAULT_PAP;
        if !is_said {
            tags.push(json!({ "name": label }));
        }
    }
    tags.iter_mut().filter_map(Value::as_object_mut).for_each(complete_tag);
    if tags.is_empty() && !has_list {
        element.remove("Tag");
    }
}

const DEFAULT_PAP: &str = "PAP:AMBER";

pub(super) fn complete_tag(tag: &mut Fields) {
    let Some(name) = tag.get("name").and_then(Value::as_str).map(str::to_owned) else { return };
    tag.insert("id".into(), number_of_name(&name).to_string().into());
    let defaults: [(&str, Value); 7] = [
        ("colour", colour(&name).into()),
        ("exportable", true.into()),
        ("hide_tag", false.into()),
        ("numerical_value", Value::Null),
        ("is_galaxy", name.starts_with("misp-galaxy:").into()),
        ("local", false.into()),
        ("relationship_type", Value::Null),
    ];
    set_defaults(tag, defaults);
}

/// FIRST's colours for TLP 2.0, MISP's own for everything else.
fn colour(name: &str) -> &'static str {
    match name {
        "tlp:red" => "#FF2B2B",
        "tlp:amber" | "tlp:amber+strict" => "#FFC000",
        "tlp:green" => "#33FF00",
        "tlp:clear" | "tlp:white" => "#FFFFFF",
        _ => "#0088CC",
    }
}

pub(super) fn set_defaults<const N: usize>(fields: &mut Fields, defaults: [(&str, Value); N]) {
    for (key, value) in defaults {
        if !fields.contains_key(key) {
            fields.insert(key.to_owned(), value);
        }
    }
}

pub(super) fn append(element: &mut Fields, list: &str, member: Value) {
    match element.entry(list).or_insert(Value::Null) {
        Value::Array(members) => members.push(member),
        other => *other = Value::Array(vec![member]),
    }
}
