//! How far reports, notes and clusters of a served event may go from here. MISP shows them to whoever their own `distribution` says, and
//! looks neither at their tags nor at how strict they were where they come from.

use serde_json::Value;

use super::Fields;
use super::fields::uuid_of;
use super::markings::Markings;
use crate::misp::Distribution;

/// Writes the level that its marking allows on everything that has one or is stricter than its event, other than attributes and objects.
pub(super) fn limit(fields: &mut Fields, markings: &Markings) {
    for (key, value) in fields.iter_mut() {
        match value {
            Value::Array(members) => {
                // These have theirs; what stands in them may not.
                let has_level = ["Attribute", "Object"].contains(&key.as_str());
                for member in members.iter_mut().filter_map(Value::as_object_mut) {
                    if !has_level {
                        limit_one(member, markings);
                    }
                    limit(member, markings);
                }
            }
            Value::Object(member) => {
                limit_one(member, markings);
                limit(member, markings);
            }
            _ => {}
        }
    }
}

fn limit_one(element: &mut Fields, markings: &Markings) {
    let labels = uuid_of(element).and_then(|uuid| markings.of_other(&uuid));
    // Without a level MISP would apply its own default.
    let is_stricter = || labels.is_some_and(|labels| labels.level() < markings.container().level());
    let Some(stated) = element.get("distribution").map(level_of).or_else(|| is_stricter().then(String::new)) else {
        return;
    };
    let inherit = Distribution::Inherit.text();
    let level = match labels {
        // Not every kind of element knows "as around it".
        Some(labels) if stated == inherit => labels.level_inside(markings.container()),
        Some(labels) => labels.level(),
        // Nobody can say what it is marked.
        None => Distribution::Organisation.text(),
    };
    element.insert("distribution".into(), level.into());
    element.remove("SharingGroup");
    if let Some(group) = element.get_mut("sharing_group_id") {
        // The number of some other group here.
        *group = "0".into();
    }
}

/// MISP writes it as a number or as text.
fn level_of(level: &Value) -> String {
    level.as_str().map_or_else(|| level.to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::serve;

    /// A report in an event, as an author wrote it; gives the event's level and the report's.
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
