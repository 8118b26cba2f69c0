//! Prepares an event so that a MISP server stores all of it, whether by pull, feed or push.

use cresset_interop::misp::Distribution;
use cresset_interop::misp::served::{
    EventLabels, Fields, ServedEvent, derive_v8_uuid, is_true, make_uuids_portable, members_mut, retain_members,
    scalar_to_string, set_defaults, text_field, uuid_of,
};
use serde_json::Value;

use crate::annotations::complete_analyst_data;

/// What a MISP server needs of a served event.
pub trait ForServer {
    /// Prepares the event for a MISP server. Call it last: elements may have other UUIDs afterwards.
    fn prepare_for_server(&mut self);

    /// Removes deleted elements, as a feed does.
    fn remove_deleted(&mut self);
}

impl ForServer for ServedEvent {
    fn prepare_for_server(&mut self) {
        self.leave_out_own_notes();
        complete_analyst_data(self);
        let labels = self.labels().clone();
        let fields = self.fields_mut();
        // MISP stores a protected event only with a PGP signature of its author over the exact response, which no hub can make.
        if is_true(fields.get("protected")) {
            fields.insert("protected".into(), false.into());
        }
        fields.insert("CryptographicKey".into(), Value::Array(Vec::new()));

        members_mut(fields, "Object").for_each(add_required_template_fields);
        for report in members_mut(fields, "EventReport") {
            complete_report_distribution(report, &labels);
        }

        unstamp_deleted_objects(fields);
        make_uuids_portable(fields);
    }

    fn remove_deleted(&mut self) {
        let is_live = |element: &Fields| !is_true(element.get("deleted"));
        self.retain(is_live);
        retain_members(self.fields_mut(), "EventReport", &is_live);
    }
}

/// Gives a report without a distribution that of its marking, or the narrowest if that is unknown.
fn complete_report_distribution(report: &mut Fields, markings: &EventLabels) {
    let level = match uuid_of(report).and_then(|uuid| markings.find_labels_by_uuid(&uuid)) {
        Some(labels) => labels.distribution_level_within_parent(markings.container()),
        None => Distribution::Organisation.to_level_string(),
    };
    set_defaults(report, [("distribution", level.into())]);
}

/// Removes the timestamps of attributes in deleted objects.
///
/// MISP first stamps these attributes with the current time, and then ignores every change that is not newer: their values would stay. An
/// attribute without a timestamp is always saved.
pub fn unstamp_deleted_objects(event: &mut Fields) {
    members_mut(event, "Object").filter(|object| is_true(object.get("deleted"))).for_each(remove_attribute_timestamps);
}

pub(crate) fn remove_attribute_timestamps(object: &mut Fields) {
    for attribute in members_mut(object, "Attribute") {
        attribute.remove("timestamp");
    }
}

/// Adds the fields without which MISP drops an object.
fn add_required_template_fields(object: &mut Fields) {
    let template = derive_v8_uuid(&[b"template", text_field(object, "name").as_bytes()]).hyphenated();
    set_defaults(
        object,
        [("meta-category", "misc".into()), ("template_uuid", template.into()), ("template_version", "1".into())],
    );
}

/// Recursively lowers an element's distribution by one hop, as a pulling server does. For pushes and feeds, the sender must.
pub fn lower_distribution(element: &mut Fields) {
    let lowered = match scalar_to_string(element.get("distribution")).as_str() {
        "2" => Some("1"),
        "1" => Some("0"),
        _ => None,
    };
    element.extend(lowered.map(|level| ("distribution".to_owned(), level.into())));
    element.values_mut().for_each(lower_nested_distributions);
}

fn lower_nested_distributions(value: &mut Value) {
    match value {
        Value::Object(element) => lower_distribution(element),
        Value::Array(members) => members.iter_mut().for_each(lower_nested_distributions),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cresset_protocol::ids::ObjectUuid;
    use serde_json::json;

    use crate::tests::serve;
    use cresset_interop::misp::served::portable_uuid;

    fn uuid(number: u8) -> String {
        format!("0b1c2d3e-0000-4000-8000-0000000000{number:02}")
    }

    #[test]
    fn nothing_is_left_for_which_misp_drops_an_element() {
        let stored = "0b1c2d3e-0000-8000-8000-000000000003";
        let mut event = serve(json!({ "Event": {
            "uuid": uuid(1), "timestamp": "1", "info": "x", "protected": true, "Tag": [{ "name": "tlp:green" }],
            "Attribute": [{ "uuid": stored, "type": "text", "value": stored }],
            "EventReport": [{ "uuid": uuid(6), "name": "r", "content": "c" }],
            "Object": [{
                "uuid": uuid(2), "name": "file", "Tag": [{ "name": "tlp:amber" }],
                "Attribute": [{ "uuid": uuid(4), "type": "filename", "value": "a.exe" }],
                "ObjectReference": [{ "uuid": uuid(5), "referenced_uuid": stored }],
            }],
        }}));
        event.prepare_for_server();
        let event = &event.into_document()["Event"];
        let mapped = json!(portable_uuid(&ObjectUuid::parse_hyphenated(stored).unwrap()).hyphenated());
        let attribute = &event["Attribute"][0];
        let object = &event["Object"][0];
        assert_eq!((&attribute["uuid"], &attribute["value"]), (&mapped, &json!(stored)));
        assert_eq!((&object["ObjectReference"][0]["referenced_uuid"], &event["protected"]), (&mapped, &json!(false)));
        assert_eq!((&object["meta-category"], &object["template_version"]), (&json!("misc"), &json!("1")));
        assert_eq!(object["Attribute"][0]["Tag"][0]["name"], "tlp:amber");
        assert_eq!(event["EventReport"][0]["distribution"], "5");
    }

    #[test]
    fn one_hop_lowers_the_distribution() {
        let mut event = json!({ "Event": { "distribution": "2", "Attribute": [{ "distribution": "5" }, { "distribution": 1 }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        lower_nested_distributions(&mut event);
        let expected = json!({ "Event": { "distribution": "1", "Attribute": [{ "distribution": "5" }, { "distribution": "0" }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        assert_eq!(event, expected);
    }
}
