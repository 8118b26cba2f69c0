//! An event as it is served, with its markings and the fields that a server sets on it and on its elements.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{GroupId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::units::Units;
use serde_json::{Value, json};

use super::conform;
use super::conform::normalise_tag_list;
use super::fields::{
    DELETABLE, DELETED, Fields, Numbering, TITLE_MISSING, derive_v8_uuid, json_objects_mut, members, members_mut,
    number_of, number_of_name, portable_uuid, retain_members, scalar_to_string, set_defaults, set_fields, text_field,
    to_fields, uuid_at, uuid_of,
};
use super::markings::{ElementLabels, EventLabels};
use crate::formats::format::RebuildError;
use crate::formats::misp::Distribution;
use crate::formats::misp::portions::CONTENT;
use crate::values::timestamps;

/// MISP's descriptions of the sharing groups that an event names, by the UUIDs that MISP has for them.
pub(super) type GroupDescriptions = BTreeMap<GroupId, Value>;

/// An event, or a portion of one, ready to serve: every element has a UUID, a numeric ID and default values.
#[derive(Clone, Debug, PartialEq)]
pub struct ServedEvent {
    pub(super) uuid: ObjectUuid,
    pub(super) fields: Fields,
    pub(super) markings: Arc<EventLabels>,
    pub(super) groups: GroupDescriptions,
    pub(super) numbering: Numbering,
}

/// An organisation as MISP shows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Organisation {
    pub uuid: ObjectUuid,
    pub name: String,
}

/// The server-specific information added to a served event.
#[derive(Clone, Copy, Debug)]
pub struct ServerContext<'a> {
    /// The organisation that runs the server.
    pub host: &'a Organisation,
    /// The creator to use if the event names none.
    pub creator: &'a Organisation,
    /// When the event was stored on this server.
    pub published: UnixSeconds,
}

impl ServedEvent {
    pub(super) fn from_document(
        share: &PublishShare,
        document: &[u8],
        markings: Arc<EventLabels>,
        context: ServerContext<'_>,
        numbering: Numbering,
    ) -> Result<Self, RebuildError> {
        let fields = parse_event_fields(document)?;
        let mut groups = GroupDescriptions::new();
        collect_sharing_group_descriptions(&fields, &mut groups);

        let mut event = Self { uuid: share.uuid, fields, markings, groups, numbering };
        event.complete_event_fields(context, share.version);
        event.complete_elements();
        event.replace_source_element_ids();
        conform::repair_event_for_clients(&mut event.fields);
        Ok(event)
    }

    pub fn uuid(&self) -> &ObjectUuid {
        &self.uuid
    }

    /// The event's own fields and lists.
    pub fn fields(&self) -> &Fields {
        &self.fields
    }

    pub fn into_fields(self) -> Fields {
        self.fields
    }

    pub fn labels(&self) -> &Arc<EventLabels> {
        &self.markings
    }

    pub fn numbering(&self) -> &Numbering {
        &self.numbering
    }

    pub fn fields_mut(&mut self) -> &mut Fields {
        &mut self.fields
    }

    /// `{"Event": {..}}`.
    pub fn into_document(self) -> Value {
        // `json!` would copy the whole event.
        to_fields([("Event", self.fields.into())]).into()
    }

    pub fn objects(&self) -> impl Iterator<Item = &Fields> {
        members(&self.fields, "Object")
    }

    /// All attributes, each with its containing object, if any.
    pub fn attributes(&self) -> impl Iterator<Item = (Option<&Fields>, &Fields)> {
        let own = members(&self.fields, "Attribute").map(|attribute| (None, attribute));
        let inside = self
            .objects()
            .flat_map(|object| members(object, "Attribute").map(move |attribute| (Some(object), attribute)));
        own.chain(inside)
    }

    /// Keeps only the attributes and objects that `keep` accepts.
    pub fn retain(&mut self, keep: impl Fn(&Fields) -> bool) {
        retain_members(&mut self.fields, "Attribute", &keep);
        retain_members(&mut self.fields, "Object", &keep);
        for object in members_mut(&mut self.fields, "Object") {
            retain_members(object, "Attribute", &keep);
        }
    }

    /// Keeps only the event-level fields and labels.
    pub fn retain_metadata(&mut self) {
        self.fields.retain(|key, _| !CONTENT.contains(&key.as_str()));
    }

    /// Keeps only what MISP returns to a pushing server: the metadata and two empty lists.
    pub fn retain_outline(&mut self) {
        self.retain_metadata();
        set_defaults(&mut self.fields, ["RelatedEvent", "CryptographicKey"].map(|list| (list, json!([]))));
    }

    /// Sets the event-level fields that a MISP server would set, and fills in those that clients expect.
    fn complete_event_fields(&mut self, context: ServerContext<'_>, version: ObjectVersion) {
        self.set_server_fields(context, version);

        // Fill in the event's fields that are absent or withheld.
        let defaults = [
            ("info", TITLE_MISSING.into()),
            ("date", timestamps::format_utc_date(timestamps::in_seconds(version.0)).into()),
            ("threat_level_id", "4".into()),
            ("analysis", "0".into()),
            ("extends_uuid", "".into()),
            ("proposal_email_lock", false.into()),
            ("disable_correlation", false.into()),
            ("protected", Value::Null),
        ];
        set_defaults(&mut self.fields, defaults);
        add_empty_lists(&mut self.fields);
        add_labels_and_complete_tags(&mut self.fields, self.markings.container(), None);
    }

    /// Makes an event look as if a MISP server at this hub had stored it, by setting its ids, organisations, times
    /// and distribution. Clients expect these fields, and the publisher's values describe another server. `version`
    /// becomes the timestamp, and the event's handling rules decide how far MISP may pass it on.
    fn set_server_fields(&mut self, context: ServerContext<'_>, version: ObjectVersion) {
        // In MISP, `Org` is the organisation that hosts an event, and `Orgc` the one that created it.
        let mut host = organisation_to_fields(context.host);
        let fields = &mut self.fields;

        // The event's creator gets this server's ids. One without a name gives way to the context's.
        let mut creator = match fields.remove("Orgc") {
            Some(Value::Object(creator)) if creator.get("name").is_some_and(Value::is_string) => {
                assign_organisation_ids(creator)
            }
            _ => organisation_to_fields(context.creator),
        };
        let is_foreign = creator.get("uuid") != host.get("uuid");
        host.insert("local".into(), true.into());
        creator.insert("local".into(), (!is_foreign).into());

        // These fields describe the event on this server, so they replace whatever the publisher wrote.
        let id_of = |organisation: &Fields| organisation.get("id").cloned().unwrap_or_default();
        let overrides = [
            ("uuid", self.uuid.hyphenated().into()),
            ("id", self.numbering.number_of(&self.uuid).to_string().into()),
            ("org_id", id_of(&host)),
            ("orgc_id", id_of(&creator)),
            ("Org", host.into()),
            ("Orgc", creator.into()),
            ("timestamp", version.to_string().into()),
            // Whatever the hub serves was published; this is when it was stored here.
            ("published", true.into()),
            ("publish_timestamp", context.published.to_string().into()),
            ("distribution", self.markings.container().distribution_level().into()),
            ("sharing_group_id", "0".into()),
            // Only the creator may edit the event.
            ("locked", is_foreign.into()),
        ];
        set_fields(fields, overrides);

        // The id "0" above means "no sharing group", so remove the publisher's description of one too.
        fields.retain(|key, _| !["SharingGroup", "sharing_group_uuid"].contains(&key.as_str()));
    }

    /// Adds IDs, defaults, label tags and distributions to the event's attributes, objects and reports.
    fn complete_elements(&mut self) {
        let markings = &*self.markings;
        let timestamp = self.fields.get("timestamp").cloned().unwrap_or_default();
        let numbering = &self.numbering;
        let labels = markings.container();
        let event_id = numbering.number_of(&self.uuid);
        let in_event = ElementContext { event: self.uuid, event_id, object: None, timestamp, labels, numbering };

        for attribute in members_mut(&mut self.fields, "Attribute") {
            complete_attribute(attribute, &in_event, markings);
        }
        for object in members_mut(&mut self.fields, "Object") {
            let (uuid, labels) = complete_object(object, &in_event, markings);
            let in_object = ElementContext { object: Some(uuid), labels, ..in_event.clone() };
            for attribute in members_mut(object, "Attribute") {
                complete_attribute(attribute, &in_object, markings);
            }
        }

        // Add label tags to the reports whose labels differ from the event's.
        for report in members_mut(&mut self.fields, "EventReport") {
            let Some(labels) = uuid_of(report).and_then(|uuid| markings.find_labels_by_uuid(&uuid)) else { continue };
            if labels.tags != markings.container().tags {
                add_labels_and_complete_tags(report, labels, Some(markings.container()));
            }
        }

        set_nested_distributions(&mut self.fields, markings);
    }

    pub(crate) fn container_marking(&self) -> &Marking {
        &self.markings.container().marking
    }

    pub(crate) fn marking_of(&self, element: &Fields) -> &Marking {
        &self.markings.get_for_attribute_or_object(uuid_of(element).as_ref()).marking
    }

    /// The strictest combination of the markings of all elements in the event.
    pub(crate) fn merge_element_markings(&self) -> Marking {
        let nameless = self.markings.without_uuid.marking.clone();
        self.markings.distinct.iter().fold(nameless, |strictest, labels| strictest.merge(&labels.marking))
    }

    /// A stub that only confirms the event's existence, for an author whom its labels do not allow to read it.
    pub fn undisclosed(uuid: ObjectUuid, version: ObjectVersion) -> Self {
        let stated = [
            ("id", number_of(&uuid).to_string()),
            ("uuid", uuid.hyphenated()),
            ("info", TITLE_MISSING.to_owned()),
            ("timestamp", version.to_string()),
            ("date", timestamps::format_utc_date(version.0)),
            ("distribution", "0".to_owned()),
            ("attribute_count", "0".to_owned()),
        ];
        let mut fields: Fields = stated.into_iter().map(|(key, value)| (key.to_owned(), value.into())).collect();
        add_empty_lists(&mut fields);
        let markings = Arc::new(EventLabels::from_units(&Units::default(), &Marking::new(Tlp::Red)));
        Self { uuid, fields, markings, groups: Default::default(), numbering: Numbering::default() }
    }

    /// Sets the numeric ID of an [undisclosed](Self::undisclosed) event.
    #[must_use]
    pub fn with_id(mut self, id: u64) -> Self {
        self.fields.insert("id".into(), id.to_string().into());
        self
    }

    /// An empty placeholder for an event that the reader may no longer see. It reveals no content, not even the creator.
    pub fn retired(uuid: ObjectUuid, version: ObjectVersion, context: ServerContext<'_>) -> Self {
        let mut event = Self::undisclosed(uuid, version);
        event.complete_event_fields(context, version);
        event.fields.insert("info".into(), DELETED.into());
        event.fields.insert("Tag".into(), Value::Array(Vec::new()));
        event.fields.insert("locked".into(), true.into());
        event
    }

    /// Adds tags marked as local, skipping any that the event already has.
    pub fn add_local_tags<'t>(&mut self, names: impl IntoIterator<Item = &'t str>) {
        append_local_tags(&mut self.fields, names);
    }
}

/// Adds the lists that clients expect in every event, even if empty.
fn add_empty_lists(event: &mut Fields) {
    set_defaults(event, CONTENT.map(|list| (list, Value::Array(Vec::new()))));
    set_defaults(event, [("Galaxy", Value::Array(Vec::new()))]);
}

fn parse_event_fields(document: &[u8]) -> Result<Fields, RebuildError> {
    let document: Value = serde_json::from_slice(document).map_err(|_| RebuildError::Number)?;
    let Value::Object(mut fields) = document else { return Err(RebuildError::Conflict) };
    Ok(if let Some(Value::Object(event)) = fields.remove("Event") { event } else { fields })
}

pub fn organisation_to_fields(organisation: &Organisation) -> Fields {
    to_fields([
        ("id", number_of(&organisation.uuid).to_string().into()),
        ("name", organisation.name.clone().into()),
        ("uuid", organisation.uuid.hyphenated().into()),
    ])
}

/// Gives an organisation named in the event a valid UUID and a numeric ID.
fn assign_organisation_ids(mut organisation: Fields) -> Fields {
    let uuid = uuid_of(&organisation)
        .unwrap_or_else(|| derive_v8_uuid(&[b"organisation", text_field(&organisation, "name").as_bytes()]));
    // Stored events may name a hub by its id.
    let uuid = portable_uuid(&uuid);
    organisation.insert("uuid".into(), uuid.hyphenated().into());
    organisation.insert("id".into(), number_of(&uuid).to_string().into());
    organisation
}

fn collect_sharing_group_descriptions(element: &Fields, groups: &mut GroupDescriptions) {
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

/// The context that an element inherits from its event and object.
#[derive(Clone)]
struct ElementContext<'m> {
    event: ObjectUuid,
    event_id: u64,
    object: Option<ObjectUuid>,
    /// The event's timestamp, used for elements without one.
    timestamp: Value,
    labels: &'m ElementLabels,
    numbering: &'m Numbering,
}

fn complete_attribute(attribute: &mut Fields, around: &ElementContext<'_>, markings: &EventLabels) {
    complete_common_fields(attribute, around, markings);
    let object = around.object.map_or(0, |object| around.numbering.number_of(&object));
    attribute.insert("object_id".into(), object.to_string().into());
    set_defaults(attribute, [("object_relation", Value::Null), ("to_ids", false.into())]);
    set_defaults(attribute, ["Galaxy", "ShadowAttribute"].map(|list| (list, Value::Array(Vec::new()))));
}

/// Completes an object. Returns its UUID and labels, for use by its children.
fn complete_object<'m>(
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
fn set_nested_distributions(fields: &mut Fields, markings: &EventLabels) {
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
