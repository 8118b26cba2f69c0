//! Sets the distribution of a served event's reports, notes and clusters. MISP shares them according to their own `distribution`
//! alone, and ignores their tags and original restrictions.

use super::fields::{Fields, json_objects_mut, scalar_to_string, uuid_of};
use super::markings::EventLabels;
use crate::formats::misp::Distribution;

/// Sets the distribution from the marking, on elements that have one or are stricter than their event.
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
    clear_sharing_group(element);
}

/// Removes an element's references to a sharing group.
fn clear_sharing_group(element: &mut Fields) {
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
