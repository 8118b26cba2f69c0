//! Adds numeric IDs, defaults, handling labels and distributions to the elements of a served event.

use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::conform::normalise_tag_list;
use super::fields::{
    Fields, json_objects_mut, members_mut, scalar_to_string, set_defaults, set_fields, to_fields, uuid_at, uuid_of,
};
use super::ids::{Numbering, derive_v8_uuid, number_of_name};
use super::markings::{ElementLabels, EventLabels};
use crate::formats::misp::Distribution;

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
    complete_common_fields(attribute, around, markings);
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
    let (uuid, labels) = complete_common_fields(object, around, markings);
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

/// Adds the IDs, distribution, defaults and label tags that every served attribute and object has.
///
/// Returns the element's UUID, which is derived from its content if it has none, and its labels.
fn complete_common_fields<'m>(
    element: &mut Fields,
    parent: &ElementContext<'_>,
    markings: &'m EventLabels,
) -> (ObjectUuid, &'m ElementLabels) {
    let own_uuid = uuid_of(element);
    let labels = markings.get_for_attribute_or_object(own_uuid.as_ref());
    let uuid = own_uuid.unwrap_or_else(|| {
        let content = Value::Object(element.clone()).to_string();
        derive_v8_uuid(&[b"element", &parent.event.0, content.as_bytes()])
    });

    // Replace the source's IDs, distribution and sharing group, which are local to a server.
    let overrides = [
        ("uuid", uuid.hyphenated().into()),
        ("id", parent.numbering.number_of(&uuid).to_string().into()),
        ("event_id", parent.event_id.to_string().into()),
        ("distribution", labels.distribution_level_within_parent(parent.labels).into()),
        ("sharing_group_id", "0".into()),
    ];
    set_fields(element, overrides);
    element.remove("SharingGroup");

    // Fill in the missing fields that every attribute and object has.
    let defaults = [
        ("timestamp", parent.timestamp.clone()),
        ("comment", "".into()),
        ("deleted", false.into()),
        ("disable_correlation", false.into()),
        ("first_seen", Value::Null),
        ("last_seen", Value::Null),
    ];
    set_defaults(element, defaults);

    // MISP has no tags on objects, so its clients read those of an attribute and of its event only.
    add_labels_and_complete_tags(element, labels, Some(markings.container()));
    (uuid, labels)
}

/// Adds a tag for each label that a client would otherwise miss, and fills in tag defaults. `event` is `None` for the event itself.
pub fn add_labels_and_complete_tags(element: &mut Fields, labels: &ElementLabels, event: Option<&ElementLabels>) {
    normalise_tag_list(element);
    let has_list = element.contains_key("Tag");
    let tags = element.entry("Tag").or_insert_with(|| Value::Array(Vec::new()));
    let Some(tags) = tags.as_array_mut() else { return };

    let stated: Vec<&str> = tags.iter().filter_map(|tag| tag.get("name")?.as_str()).collect();
    let missing = find_missing_labels(&stated, labels, event);
    tags.extend(missing.into_iter().map(|label| json!({ "name": label })));

    tags.iter_mut().filter_map(Value::as_object_mut).for_each(complete_tag);
    if tags.is_empty() && !has_list {
        element.remove("Tag");
    }
}

/// What readers assume of an event without a PAP tag.
const DEFAULT_PAP: &str = "PAP:AMBER";
const PAP_PREFIX: &str = "pap:";
const TLP_PREFIX: &str = "tlp:";

/// The tags among `labels` that an element needs in addition to `own_tags`, for MISP clients to read its marking.
///
/// `event` holds the labels that the element inherits, and is `None` for the event itself.
fn find_missing_labels<'l>(
    own_tags: &[&str],
    labels: &'l ElementLabels,
    event: Option<&ElementLabels>,
) -> Vec<&'l str> {
    let repeated = list_label_prefixes_to_repeat(own_tags, labels, event);

    let mut missing = Vec::new();
    for label in &labels.tags {
        // TLP 1.0 called CLEAR "white".
        let is_present =
            own_tags.contains(&label.as_str()) || (label == "tlp:clear" && own_tags.contains(&"tlp:white"));
        let is_needed = !is_inherited_or_default_label(label, event)
            || repeated.iter().any(|prefix| has_prefix_ignoring_case(label, prefix));
        if is_needed && !is_present {
            missing.push(label.as_str());
        }
    }
    missing
}

/// Whether an element has a label from its event, or the event itself has it by default.
fn is_inherited_or_default_label(label: &str, event: Option<&ElementLabels>) -> bool {
    match event {
        Some(event) => event.tags.iter().any(|tag| tag == label),
        None => label == DEFAULT_PAP,
    }
}

/// Lists the prefixes of the labels that an element must state even if it inherits them.
fn list_label_prefixes_to_repeat(
    own_tags: &[&str],
    labels: &ElementLabels,
    event: Option<&ElementLabels>,
) -> &'static [&'static str] {
    let has_own = |prefix: &str| {
        own_tags.iter().any(|name| has_prefix_ignoring_case(name, prefix))
            || labels
                .tags
                .iter()
                .any(|label| has_prefix_ignoring_case(label, prefix) && !is_inherited_or_default_label(label, event))
    };

    // Clients prefer an element's own label to the event's, even if it is wider. Some drop the event's TLP for any
    // own label. But a copy of a wide TLP would protect nothing, and could outlive a stricter version at a server.
    let is_wide = labels.tags.iter().any(|label| label == "tlp:green" || label == "tlp:clear");
    match (has_own(PAP_PREFIX), has_own(TLP_PREFIX)) {
        (true, false) if is_wide => &[PAP_PREFIX],
        (true, _) => &[PAP_PREFIX, TLP_PREFIX],
        (false, true) => &[TLP_PREFIX],
        (false, false) => &[],
    }
}

fn has_prefix_ignoring_case(tag: &str, prefix: &str) -> bool {
    tag.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix))
}

fn complete_tag(tag: &mut Fields) {
    let Some(name) = tag.get("name").and_then(Value::as_str).map(str::to_owned) else { return };
    tag.insert("id".into(), number_of_name(&name).to_string().into());
    let defaults = [
        ("colour", tag_colour(&name).into()),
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
fn tag_colour(name: &str) -> &'static str {
    match name {
        "tlp:red" => "#FF2B2B",
        "tlp:amber" | "tlp:amber+strict" => "#FFC000",
        "tlp:green" => "#33FF00",
        "tlp:clear" | "tlp:white" => "#FFFFFF",
        _ => "#0088CC",
    }
}

/// Adds tags that the users of this hub attach to an event to organise their work. They are not part of the event.
pub fn append_local_tags<'t>(event: &mut Fields, names: impl IntoIterator<Item = &'t str>) {
    let tags = event.entry("Tag").or_insert_with(|| Value::Array(Vec::new()));
    let Some(tags) = tags.as_array_mut() else { return };
    for name in names {
        if tags.iter().any(|tag| tag.get("name").and_then(Value::as_str) == Some(name)) {
            continue;
        }
        let mut tag = to_fields([("name", name.into()), ("local", true.into())]);
        complete_tag(&mut tag);
        tags.push(Value::Object(tag));
    }
}

/// Sets the distribution from the marking, on elements that have one or are stricter than their event.
///
/// MISP shares reports, notes and clusters by their own `distribution` alone, and ignores their tags and original
/// restrictions.
pub(super) fn set_nested_distributions(fields: &mut Fields, markings: &EventLabels) {
    for (key, value) in fields.iter_mut() {
        // Attributes and objects already have their level, but their children may not.
        let has_level = value.is_array() && ["Attribute", "Object"].contains(&key.as_str());
        for member in json_objects_mut(value) {
            if !has_level {
                set_distribution_from_marking(member, markings);
            }
            set_nested_distributions(member, markings);
        }
    }
}

/// Replaces the distribution of a report, note or cluster with the level that its marking allows.
fn set_distribution_from_marking(element: &mut Fields, markings: &EventLabels) {
    let labels = uuid_of(element).and_then(|uuid| markings.find_labels_by_uuid(&uuid));

    // Without a level MISP would apply its own default.
    let is_stricter =
        || labels.is_some_and(|labels| labels.distribution_level() < markings.container().distribution_level());
    if !element.contains_key("distribution") && !is_stricter() {
        return;
    }

    let inherits = scalar_to_string(element.get("distribution")) == Distribution::Inherit.to_level_string();
    let level = match labels {
        // Not every kind of element supports "inherit", so keep it only where the author used it.
        Some(labels) if inherits => labels.distribution_level_within_parent(markings.container()),
        Some(labels) => labels.distribution_level(),
        // The marking is unknown, so use the strictest level.
        None => Distribution::Organisation.to_level_string(),
    };

    element.insert("distribution".into(), level.into());

    // Remove an element's references to a sharing group.
    element.remove("SharingGroup");
    if let Some(group) = element.get_mut("sharing_group_id") {
        // The source's ID would identify a different group here.
        *group = "0".into();
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::formats::misp::served::tests::serve;

    /// Serves an event with one report. Returns the distribution levels of the event and of the report.
    fn levels(tag: &str, distribution: serde_json::Value) -> (String, String) {
        let event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x", "Tag": [{ "name": "tlp:green" }],
            "EventReport": [{
                "uuid": "0b1c2d3e-0000-4000-8000-000000000002", "name": "r", "content": "c", "distribution": distribution,
                "sharing_group_id": "7", "Tag": [{ "name": tag }],
            }],
        }}));
        let report = &event.fields()["EventReport"][0];
        assert_eq!(report["sharing_group_id"], "0");
        let level = |element: &serde_json::Value| element.as_str().unwrap().to_owned();
        (level(&event.fields()["distribution"]), level(&report["distribution"]))
    }

    #[test]
    fn a_report_that_is_stricter_than_its_event_says_so() {
        let expected = |event: &str, report: &str| (event.to_owned(), report.to_owned());
        assert_eq!(levels("tlp:green", json!(5)), expected("2", "5"));
        assert_eq!(levels("tlp:green", json!("3")), expected("2", "2"));
        for distribution in [json!("5"), json!(5), json!("3"), json!(null)] {
            assert_eq!(levels("tlp:amber+strict", distribution), expected("2", "0"));
        }
    }

    #[test]
    fn a_note_on_a_strict_attribute_is_as_strict() {
        let event = serve(json!({ "Event": {
            "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1", "info": "x", "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{
                "uuid": "0b1c2d3e-0000-4000-8000-000000000003", "type": "domain", "value": "a.example",
                "Tag": [{ "name": "tlp:amber+strict" }],
                "Note": [{ "uuid": "0b1c2d3e-0000-4000-8000-000000000004", "note": "n", "distribution": "5" }],
            }],
        }}));
        assert_eq!(event.fields()["Attribute"][0]["Note"][0]["distribution"], "0");
    }
}
