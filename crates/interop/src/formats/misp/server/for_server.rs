//! Prepares an event so that a MISP server stores all of it, whether by pull, feed or push.

use cresset_protocol::ids::{GroupId, ObjectUuid};
use serde_json::Value;

use super::element::set_defaults;
use super::fields::uuid_of;
use super::markings::{ElementLabels, EventLabels};
use super::number::derive_v8_uuid;
use super::portable::{make_uuids_portable, portable_uuid};
use super::served_event::GroupDescriptions;
use super::{DELETABLE, Fields, ServedEvent, is_true, members, members_mut, retain_members, text_field};
use crate::formats::misp::Distribution;

impl ServedEvent {
    /// Prepares the event for a MISP server. Call it last: elements may have other UUIDs afterwards.
    pub fn prepare_for_server(&mut self) {
        self.leave_out_own_notes();
        self.complete_analyst_data();

        let fields = &mut self.fields;
        let markings = &self.markings;
        // MISP stores a protected event only with a PGP signature of its author over the exact response, which no hub can make.
        if is_true(fields.get("protected")) {
            fields.insert("protected".into(), false.into());
        }
        fields.insert("CryptographicKey".into(), Value::Array(Vec::new()));

        members_mut(fields, "Object").for_each(add_required_template_fields);
        for report in members_mut(fields, "EventReport") {
            complete_report_distribution(report, markings);
        }

        unstamp_deleted_objects(fields);
        make_uuids_portable(fields);
    }

    /// Removes deleted elements, as a feed does.
    pub fn remove_deleted(&mut self) {
        let is_live = |element: &Fields| !is_true(element.get("deleted"));
        self.retain(is_live);
        retain_members(&mut self.fields, "EventReport", &is_live);
    }

    /// Restores distribution 4 and the author's group description on sharing group content. Without a description, the content
    /// stays limited to the reader's organisation.
    pub fn restore_sharing_groups(&mut self) {
        if self.groups.is_empty() {
            return;
        }
        let restore = GroupRestorer { groups: &self.groups, markings: &self.markings };
        let group = restore.find_group(self.markings.container());
        if let Some(group) = group {
            restore.set_group(&mut self.fields, group);
        }
        restore.restore_descendant_sharing_groups(&mut self.fields, group);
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

pub(super) fn remove_attribute_timestamps(object: &mut Fields) {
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

pub(super) fn collect_sharing_group_descriptions(element: &Fields, groups: &mut GroupDescriptions) {
    if let Some(group) = element.get("SharingGroup").filter(|group| group.get("name").is_some())
        && let Some(uuid) = group.as_object().and_then(uuid_of)
    {
        groups.entry(GroupId(portable_uuid(&uuid).0)).or_insert_with(|| group.clone());
    }
    DELETABLE
        .iter()
        .flat_map(|list| members(element, list))
        .for_each(|member| collect_sharing_group_descriptions(member, groups));
}

struct GroupRestorer<'r> {
    groups: &'r GroupDescriptions,
    markings: &'r EventLabels,
}

impl GroupRestorer<'_> {
    /// The sharing group for these labels, if the event describes it.
    fn find_group(&self, labels: &ElementLabels) -> Option<GroupId> {
        let mapped = labels.group().map(|group| GroupId(portable_uuid(&ObjectUuid(group.0)).0));
        mapped.filter(|group| self.groups.contains_key(group))
    }

    fn set_group(&self, element: &mut Fields, group: GroupId) {
        element.insert("distribution".into(), Distribution::SharingGroup(group).to_level_string().into());
        element.extend(self.groups.get(&group).map(|description| ("SharingGroup".to_owned(), description.clone())));
    }

    /// Restores the groups of all elements below `parent`.
    fn restore_descendant_sharing_groups(&self, parent: &mut Fields, parent_group: Option<GroupId>) {
        for (list, value) in parent {
            let Value::Array(members) = value else { continue };
            for element in members.iter_mut().filter_map(Value::as_object_mut) {
                let group = self.find_member_group(list, element);
                self.restore_distribution(element, group, parent_group);
                self.restore_descendant_sharing_groups(element, group.or(parent_group));
            }
        }
    }

    fn find_member_group(&self, list: &str, element: &Fields) -> Option<GroupId> {
        let uuid = uuid_of(element);
        let labels = match list {
            "Attribute" | "Object" => self.markings.get_for_attribute_or_object(uuid.as_ref()),
            "EventReport" => self.markings.find_labels_by_uuid(&uuid?)?,
            _ => return None,
        };
        self.find_group(labels)
    }

    fn restore_distribution(&self, element: &mut Fields, group: Option<GroupId>, parent_group: Option<GroupId>) {
        let inherits =
            element.get("distribution").is_some_and(|level| *level == Distribution::Inherit.to_level_string());
        match group {
            Some(_) if group == parent_group => {
                element.insert("distribution".into(), Distribution::Inherit.to_level_string().into());
            }
            Some(group) => self.set_group(element, group),
            // The element is stricter than its parent's group, so it must not inherit.
            None if parent_group.is_some() && inherits => {
                element.insert("distribution".into(), Distribution::Organisation.to_level_string().into());
            }
            None => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::ObjectUuid;
    use serde_json::json;

    use crate::formats::misp::server::portable::portable_uuid;
    use crate::formats::misp::server::tests::serve;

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
    fn a_sharing_group_comes_back_and_covers_nothing_stricter() {
        let attribute = |number, tags| json!({ "uuid": uuid(number), "type": "domain", "value": format!("{number}.example"), "Tag": tags });
        let mut event = serve(json!({ "Event": {
            "uuid": uuid(1), "timestamp": "1", "info": "x", "Tag": [{ "name": "tlp:amber" }],
            "distribution": "4", "SharingGroup": { "uuid": uuid(9), "name": "Energy" },
            "Attribute": [attribute(2, json!([])), attribute(3, json!([{ "name": "tlp:amber+strict" }]))],
            "EventReport": [{ "uuid": uuid(4), "name": "r", "distribution": "5", "Tag": [{ "name": "tlp:amber+strict" }] }],
        }}));
        assert_eq!(event.fields()["distribution"], "0");
        event.restore_sharing_groups();
        let event = &event.into_document()["Event"];
        assert_eq!((&event["distribution"], &event["SharingGroup"]["name"]), (&json!("4"), &json!("Energy")));
        let levels = [&event["Attribute"][0], &event["Attribute"][1], &event["EventReport"][0]];
        assert_eq!(levels.map(|element| element["distribution"].as_str().unwrap()), ["5", "0", "0"]);
    }
}
