//! What JSON results include and leave out, by MISP's `include..`, `exclude..` and `no..` parameters.

use cresset_interop::misp::server::{Fields, is_local, is_true, number_of_name};
use cresset_interop::misp::warninglist::WarningLists;
use serde_json::{Value, json};

use crate::api::params::{list_items, pick_fields};

pub(super) const PARAMETERS: [&str; 13] = [
    "excludeGalaxy",
    "excludeLocalTags",
    "includeAttachments",
    "includeAttributeUuid",
    "includeContext",
    "includeEventTags",
    "includeEventUuid",
    "includeGalaxy",
    "includeProposals",
    "includeWarninglistHits",
    "noEventReports",
    "noShadowAttributes",
    "withAttachments",
];

/// Fields of the event that each attribute has, and those that `includeContext` adds.
const EVENT_FIELDS: [&str; 7] = ["org_id", "distribution", "publish_timestamp", "id", "info", "orgc_id", "uuid"];
const CONTEXT_FIELDS: [&str; 9] = [
    "date",
    "threat_level_id",
    "published",
    "analysis",
    "timestamp",
    "sharing_group_id",
    "extends_uuid",
    "Tag",
    "Orgc",
];

pub(super) struct ResultDetailOptions {
    with_context: bool,
    with_event_tags: bool,
    with_event_uuid: bool,
    pub(super) with_galaxies: bool,
    with_proposals: bool,
    with_warnings: bool,
    without_attachments: bool,
    without_local_tags: bool,
    /// Lists that are emptied at every level.
    emptied: Vec<&'static str>,
}

impl ResultDetailOptions {
    pub(super) fn from_params(params: &Fields) -> Self {
        let is_on = |name: &str| is_true(params.get(name));
        let attachments = ["withAttachments", "includeAttachments"];
        let lists =
            [("excludeGalaxy", "Galaxy"), ("noEventReports", "EventReport"), ("noShadowAttributes", "ShadowAttribute")];
        Self {
            with_context: is_on("includeContext"),
            with_event_tags: is_on("includeEventTags"),
            with_event_uuid: is_on("includeEventUuid") || is_on("includeAttributeUuid"),
            with_galaxies: is_on("includeGalaxy"),
            with_proposals: is_on("includeProposals"),
            with_warnings: is_on("includeWarninglistHits"),
            // A search that does not mention attachments gets them.
            without_attachments: attachments.iter().any(|name| params.contains_key(*name))
                && !attachments.into_iter().any(is_on),
            without_local_tags: is_on("excludeLocalTags"),
            emptied: lists.into_iter().filter(|(name, _)| is_on(name)).map(|(_, list)| list).collect(),
        }
    }

    pub(super) fn render_object(&self, event: &Fields, mut object: Fields, lists: &WarningLists) -> Value {
        self.add_event_context(&mut object, event);
        self.apply_detail_options_recursively(&mut object, lists);
        json!({ "Object": object })
    }

    /// Renders one MISP attribute, such as an IP address, as a JSON search result. The client gets it without the
    /// `event` and `object` that contain it, so the requested context is copied in from them. `lists` has the known
    /// false positives, about which the result may warn.
    pub(super) fn render_attribute(
        &self,
        event: &Fields,
        object: Option<&Fields>,
        attribute: &Fields,
        lists: &WarningLists,
    ) -> Value {
        // Keep galaxies (such as threat actors) and proposed changes only if the client asked for them.
        let mut attribute = attribute.clone();
        attribute.retain(|key, _| match key.as_str() {
            "Galaxy" => self.with_galaxies,
            "ShadowAttribute" => self.with_proposals,
            // These are matches on the publisher's own server, not at this hub.
            "RelatedAttribute" => false,
            _ => true,
        });

        // The attribute inherits its event's galaxies, and names the object that it belongs to.
        if self.with_galaxies {
            append_to_list(&mut attribute, "Galaxy", list_items(event, "Galaxy").cloned());
        }
        if let Some(object) = object {
            attribute.insert("Object".into(), pick_fields(object, &["id", "distribution", "sharing_group_id"]).into());
        }

        // Add a summary of the event, then apply the general options, such as leaving out attachments.
        self.add_event_context(&mut attribute, event);
        self.apply_detail_options_recursively(&mut attribute, lists);
        attribute.into()
    }

    fn add_event_context(&self, result: &mut Fields, event: &Fields) {
        let mut context = pick_fields(event, &EVENT_FIELDS);
        if self.with_context {
            context.extend(pick_fields(event, &CONTEXT_FIELDS));
        }
        result.insert("Event".into(), context.into());

        if self.with_event_uuid {
            result.insert("event_uuid".into(), event.get("uuid").cloned().unwrap_or_default());
        }
        if self.with_event_tags {
            let inherited = list_items(event, "Tag").filter_map(Value::as_object).map(|tag| {
                let mut tag = tag.clone();
                tag.insert("inherited".into(), 1.into());
                Value::Object(tag)
            });
            append_to_list(result, "Tag", inherited);
        }
    }

    /// Applies the options to an event, object or attribute, and to everything inside it.
    pub(super) fn apply_detail_options_recursively(&self, element: &mut Fields, lists: &WarningLists) {
        if self.without_attachments {
            element.remove("data");
        }
        if self.with_warnings {
            let warnings = find_warning_list_matches(element, lists);
            append_to_list(element, "warnings", warnings.into_iter());
        }

        for (key, value) in element.iter_mut() {
            match (key.as_str(), value) {
                (list, Value::Array(members)) if self.emptied.contains(&list) => members.clear(),
                ("Tag", Value::Array(tags)) if self.without_local_tags => tags.retain(|tag| !is_local(tag)),
                ("Attribute" | "Object", Value::Array(members)) => {
                    members
                        .iter_mut()
                        .filter_map(Value::as_object_mut)
                        .for_each(|member| self.apply_detail_options_recursively(member, lists));
                }
                ("Event", Value::Object(event)) => self.apply_detail_options_recursively(event, lists),
                _ => {}
            }
        }
    }
}

/// The warning lists that an attribute is on, in MISP's form.
pub(super) fn find_warning_list_matches(attribute: &Fields, lists: &WarningLists) -> Vec<Value> {
    let text = |key: &str| attribute.get(key).and_then(Value::as_str);
    let Some((type_name, value)) = text("type").zip(text("value")) else { return Vec::new() };
    let warnings = lists.find(type_name, value).into_iter().map(|hit| {
        json!({
            "match": hit.entry, "value": value, "warninglist_id": number_of_name(&hit.list.name).to_string(),
            "warninglist_name": hit.list.name, "warninglist_category": hit.list.category,
        })
    });
    warnings.collect()
}

fn append_to_list(element: &mut Fields, list: &str, members: impl Iterator<Item = Value>) {
    for member in members {
        match element.get_mut(list) {
            Some(Value::Array(known)) => known.push(member),
            _ => drop(element.insert(list.to_owned(), json!([member]))),
        }
    }
}
