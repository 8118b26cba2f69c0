//! An event as it is served, with its markings and the fields that a server sets.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_protocol::ids::{GroupId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::PublishShare;
use cresset_protocol::object::units::Units;
use serde_json::{Value, json};

use super::conform;
use super::element::{self, ElementContext, append_local_tags};
use super::fields::{
    DELETABLE, DELETED, Fields, TITLE_MISSING, members, members_mut, retain_members, set_defaults, set_fields,
    text_field, to_fields, uuid_of,
};
use super::ids::{self, Numbering, number_of, portable_uuid};
use super::markings::EventLabels;
use crate::formats::format::RebuildError;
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
        element::add_labels_and_complete_tags(&mut self.fields, self.markings.container(), None);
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
            element::complete_attribute(attribute, &in_event, markings);
        }
        for object in members_mut(&mut self.fields, "Object") {
            let (uuid, labels) = element::complete_object(object, &in_event, markings);
            let in_object = ElementContext { object: Some(uuid), labels, ..in_event.clone() };
            for attribute in members_mut(object, "Attribute") {
                element::complete_attribute(attribute, &in_object, markings);
            }
        }

        // Add label tags to the reports whose labels differ from the event's.
        for report in members_mut(&mut self.fields, "EventReport") {
            let Some(labels) = uuid_of(report).and_then(|uuid| markings.find_labels_by_uuid(&uuid)) else { continue };
            if labels.tags != markings.container().tags {
                element::add_labels_and_complete_tags(report, labels, Some(markings.container()));
            }
        }

        element::set_nested_distributions(&mut self.fields, markings);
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
        .unwrap_or_else(|| ids::derive_v8_uuid(&[b"organisation", text_field(&organisation, "name").as_bytes()]));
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
