//! Restores the sharing groups of an event for a MISP server.

use cresset_protocol::ids::{GroupId, ObjectUuid};
use serde_json::Value;

use super::event::{GroupDescriptions, ServedEvent};
use super::fields::{Fields, portable_uuid, text_field, uuid_of};
use super::markings::{ElementLabels, EventLabels};
use crate::formats::misp::Distribution;

impl ServedEvent {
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
                let inherit = Distribution::Inherit.to_level_string();
                match group {
                    Some(_) if group == parent_group => drop(element.insert("distribution".into(), inherit.into())),
                    Some(group) => self.set_group(element, group),
                    // The element is stricter than its parent's group, so it must not inherit.
                    None if parent_group.is_some() && text_field(element, "distribution") == inherit => {
                        element.insert("distribution".into(), Distribution::Organisation.to_level_string().into());
                    }
                    None => {}
                }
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
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::formats::misp::served::tests::serve;

    fn uuid(number: u8) -> String {
        format!("0b1c2d3e-0000-4000-8000-0000000000{number:02}")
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
