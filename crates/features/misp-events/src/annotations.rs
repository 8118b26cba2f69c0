//! Annotations: analyst data (notes, opinions, relationships) and proposals.
//!
//! The owner's annotations are nested under the element that they are about, and inherit its marking. All others are shared in an
//! [annotation event](cresset_interop::misp::served::is_annotation_event).

use std::collections::{BTreeSet, HashMap};

use cresset_interop::labels::is_stricter_than_green;
use cresset_interop::misp::served::{
    Element, ElementKind, ElementLabels, Fields, Organisation, ServedEvent, add_labels_and_complete_tags,
    annotated_event_uuid, copy_selected_non_null_fields, is_true, members_mut, portable_uuid, retain_members,
    scalar_to_string, set_fields, to_fields, uuid_at, uuid_of,
};
use cresset_interop::misp::{Distribution, default_category};
use cresset_interop::timestamps::format_without_offset;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};
use thiserror::Error;

/// An element that can be annotated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AnnotationTarget {
    pub kind: ElementKind,
    /// The element's UUID.
    pub uuid: ObjectUuid,
    /// The event that it belongs to.
    pub event: ObjectUuid,
    /// The event whose document contains the element: `event` or an annotation event.
    pub holder: ObjectUuid,
    labels: ElementLabels,
}

impl AnnotationTarget {
    /// Copies this target's labels to `fields`, unless their future parent `around` is already at least as strict.
    pub fn restrict(&self, fields: &mut Fields, around: Option<&Self>) {
        if around.is_some_and(|around| around.labels.is_at_least_as_strict_as(&self.labels)) {
            return;
        }

        fields.insert("Tag".into(), self.labels.all_tags().iter().map(|name| json!({ "name": name })).collect());
        let level = self.labels.distribution_level();
        let own = scalar_to_string(fields.get("distribution"));
        let is_group = own == "4" && level != Distribution::Organisation.to_level_string();
        let is_narrower = |other: &str| !other.is_empty() && *other < *level;
        if !is_group
            && !is_narrower(&own)
            && !around.is_some_and(|around| is_narrower(&around.labels.distribution_level()))
        {
            fields.insert("distribution".into(), level.into());
        }
    }
}

/// An annotation as served on its own, outside its event.
#[derive(Clone, Debug, PartialEq)]
pub struct Annotation {
    /// The annotation as a target for replies.
    pub own: AnnotationTarget,
    /// The UUID of the annotated element.
    pub subject: ObjectUuid,
    /// All fields that a MISP server needs to store the annotation.
    pub fields: Fields,
}

impl Annotation {
    /// When it last changed, as text that sorts by time.
    pub fn modified(&self) -> String {
        format_sortable_modified_time(self.own.kind, &self.fields)
    }

    /// The fields to send to a MISP server, with UUIDs that it accepts. Replies are omitted, since they are sent separately.
    pub fn into_portable(mut self) -> Fields {
        self.fields.retain(|key, _| ElementKind::ANALYST_DATA.iter().all(|kind| kind.key() != key));
        let own = (self.own.kind == ElementKind::Proposal).then_some("uuid");
        for key in ["object_uuid", "related_object_uuid", "event_uuid", "old_uuid"].into_iter().chain(own) {
            if let Some(Value::String(text)) = self.fields.get_mut(key)
                && let Ok(uuid) = ObjectUuid::parse_hyphenated(text)
            {
                *text = portable_uuid(&uuid).hyphenated();
            }
        }
        self.fields
    }

    /// Whether it is a proposal that was accepted or discarded.
    pub fn is_deleted(&self) -> bool {
        is_true(self.fields.get("deleted"))
    }

    /// The fields that a client's edit changes. Values sent back as they were served are ignored.
    pub fn edited(&self, given: &Fields, now: UnixSeconds) -> Fields {
        let mut fields = copy_selected_non_null_fields(given, &ANALYST_FIELDS);
        fields.retain(|key, value| {
            value.is_object() || scalar_to_string(Some(value)) != scalar_to_string(self.fields.get(key))
        });
        fields.insert("modified".into(), format_without_offset(now.0).into());
        fields
    }

    /// The fields that accepting this proposal sets on its attribute.
    pub fn proposed(&self) -> Fields {
        match is_true(self.fields.get("proposal_to_delete")) {
            true => to_fields([("deleted", true.into())]),
            false => copy_selected_non_null_fields(&self.fields, &PROPOSED_FIELDS),
        }
    }

    /// This proposal after it is accepted or discarded. It is marked as deleted, so that other servers close it too.
    pub fn closed(&self, now: UnixSeconds) -> NewAnnotation {
        let mut fields = copy_selected_non_null_fields(&self.fields, &PROPOSED_FIELDS);
        fields.extend(copy_selected_non_null_fields(
            &self.fields,
            &["uuid", "old_id", "old_uuid", "proposal_to_delete", "Org"],
        ));
        let later =
            scalar_to_string(self.fields.get("timestamp")).parse().map_or(0, |time: u64| time.saturating_add(1));
        fields.insert("timestamp".into(), later.max(now.0).to_string().into());
        fields.insert("deleted".into(), true.into());
        NewAnnotation { kind: self.own.kind, uuid: self.own.uuid, fields }
    }
}

fn format_sortable_modified_time(kind: ElementKind, fields: &Fields) -> String {
    match kind {
        ElementKind::Proposal => format!("{:0>20}", scalar_to_string(fields.get("timestamp"))),
        _ => scalar_to_string(fields.get("modified")).replace('T', " "),
    }
}

/// Completes an analyst's note, opinion or relationship with the `fields` that a MISP server needs to store it. Its
/// subject is what it comments on, such as an event or attribute. `creator` and `timestamp` are those of the event,
/// and stand in if the annotation lacks its own.
fn complete_analyst_fields(
    fields: &mut Fields,
    kind: ElementKind,
    (subject_kind, subject_uuid): (ElementKind, ObjectUuid),
    creator: &Value,
    timestamp: &str,
) {
    // `Orgc` is MISP's name for the creating organisation. The annotation's own counts only if it has a UUID.
    let creator =
        fields.get("Orgc").filter(|organisation| organisation.get("uuid").is_some()).unwrap_or(creator).clone();

    // Drop an empty `authors`, so that the default below applies. MISP would otherwise show the user that stores it.
    fields.retain(|key, value| key != "authors" || !(value.is_null() || *value == ""));

    // Overrides replace what the annotation says, while defaults only fill gaps.
    let overrides = json!({
        "object_uuid": subject_uuid.hyphenated(),
        // MISP fails on a reply that lacks this.
        "note_type_name": kind.key(),
        "orgc_uuid": creator.get("uuid"),
        "Orgc": creator,
        // MISP accepts updates only for locked records, which it treats as owned by another server.
        "locked": true,
    });
    let defaults = json!({
        "object_type": subject_kind.key(),
        "authors": creator.get("name"),
        "modified": format_without_offset(timestamp.parse().unwrap_or(0)),
    });
    set_overrides_and_defaults(fields, overrides, defaults);
}

fn set_overrides_and_defaults(fields: &mut Fields, overrides: Value, defaults: Value) {
    let (Value::Object(overrides), Value::Object(defaults)) = (overrides, defaults) else { return };
    fields.extend(overrides);
    for (key, value) in defaults {
        fields.entry(key).or_insert(value);
    }
}

/// The annotations of a served event.
pub trait Annotated {
    fn target(&self, element: &Element<'_>) -> AnnotationTarget;

    /// Its annotations, parents first.
    fn annotations(&self) -> Vec<Annotation>;

    /// Shows annotations of other organisations under the elements that they are about.
    fn add_annotations(&mut self, annotations: Vec<Annotation>);

    /// Lowers the distribution of nested analyst data by one hop, which a pulling MISP server does only for other data.
    fn lower_analyst_data(&mut self);

    /// Drops reports, references and proposals that are marked as deleted.
    fn drop_other_deleted_elements(&mut self);
}

impl Annotated for ServedEvent {
    fn target(&self, element: &Element<'_>) -> AnnotationTarget {
        let holder = *self.uuid();
        let (kind, uuid) = element.path.last().copied().unwrap_or((ElementKind::Event, holder));
        let event = annotated_event_uuid(&holder, self.fields()).unwrap_or(holder);
        AnnotationTarget { kind, uuid, event, holder, labels: self.element_labels(element).clone() }
    }

    fn annotations(&self) -> Vec<Annotation> {
        self.elements(&|kind, _| kind.is_annotation()).iter().map(|element| extract_annotation(self, element)).collect()
    }

    fn add_annotations(&mut self, annotations: Vec<Annotation>) {
        let mut by_subject = HashMap::<ObjectUuid, Vec<Annotation>>::new();
        for annotation in annotations {
            by_subject.entry(annotation.subject).or_default().push(annotation);
        }

        let mut add = |uuid: ObjectUuid, parent: &mut Fields| {
            for Annotation { own, fields, .. } in by_subject.remove(&uuid).unwrap_or_default() {
                if let Value::Array(list) = parent.entry(own.kind.key()).or_insert_with(|| json!([])) {
                    list.push(fields.into());
                }
            }
        };

        add(*self.uuid(), self.fields_mut());
        self.for_each_element_mut(&mut |_, uuid, fields| add(uuid, fields));
    }

    fn lower_analyst_data(&mut self) {
        self.for_each_element_mut(&mut |kind, _, fields| {
            if kind.is_analyst_data()
                && scalar_to_string(fields.get("distribution")) == Distribution::ConnectedCommunities.to_level_string()
            {
                fields.insert("distribution".into(), Distribution::Community.to_level_string().into());
            }
        });
    }

    fn drop_other_deleted_elements(&mut self) {
        let drop_deleted = |parent: &mut Fields| {
            for kind in [ElementKind::Report, ElementKind::Reference, ElementKind::Proposal] {
                retain_members(parent, kind.key(), &|element: &Fields| !is_true(element.get("deleted")));
            }
        };
        drop_deleted(self.fields_mut());
        self.for_each_element_mut(&mut |_, _, fields| drop_deleted(fields));
    }
}

/// Copies an annotation out of this event, with the fields and labels that it needs to stand alone.
fn extract_annotation(event: &ServedEvent, element: &Element<'_>) -> Annotation {
    let own = event.target(element);
    let mut fields = element.fields.clone();
    let parent = element.path.iter().rev().nth(1).copied();

    let subject = if own.kind == ElementKind::Proposal {
        complete_proposal(event, &mut fields, own.event, parent.map(|(_, uuid)| uuid))
    } else {
        let (subject_kind, subject) = match parent {
            Some(parent) => parent,
            None => (ElementKind::Event, uuid_at(&fields, "object_uuid").unwrap_or(own.event)),
        };
        let creator = event.fields().get("Orgc").cloned().unwrap_or_default();
        let timestamp = scalar_to_string(event.fields().get("timestamp"));
        complete_analyst_fields(&mut fields, own.kind, (subject_kind, subject), &creator, &timestamp);
        fields.insert("distribution".into(), own.labels.distribution_level().into());
        subject
    };

    add_labels_and_complete_tags(&mut fields, &own.labels, None);
    Annotation { own, subject, fields }
}

/// Adds the fields that a MISP server needs to store a proposal. Returns the attribute that it edits, or else `event`.
fn complete_proposal(
    holder: &ServedEvent,
    fields: &mut Fields,
    event: ObjectUuid,
    parent: Option<ObjectUuid>,
) -> ObjectUuid {
    // A proposed edit is nested in its attribute, or has an `old_id` and shares the attribute's UUID.
    let has_old_id = !["", "0"].contains(&scalar_to_string(fields.get("old_id")).as_str());
    let attribute = if parent.is_none() && has_old_id { uuid_of(fields) } else { parent };
    let overrides = json!({
        "event_id": holder.numbering().number_of(&event).to_string(),
        "event_uuid": event.hyphenated(),
        "old_id": attribute.map_or(0, |uuid| holder.numbering().number_of(&uuid)).to_string(),
        "old_uuid": attribute.map(|uuid| uuid.hyphenated()),
    });

    let creator = holder.fields().get("Orgc").cloned().unwrap_or_default();
    let timestamp = scalar_to_string(holder.fields().get("timestamp"));
    let defaults = json!({ "Org": creator, "timestamp": timestamp, "deleted": false, "to_ids": false, "comment": "" });

    set_overrides_and_defaults(fields, overrides, defaults);
    attribute.unwrap_or(event)
}

/// Adds the fields that a MISP server needs to store nested analyst data.
pub(crate) fn complete_analyst_data(event: &mut ServedEvent) {
    let creator = event.fields().get("Orgc").cloned().unwrap_or_default();
    let timestamp = scalar_to_string(event.fields().get("timestamp"));
    let complete_children = |kind: ElementKind, uuid: ObjectUuid, parent: &mut Fields| {
        // MISP mistakes a note's `Note` list for the note itself, so such replies are sent separately.
        if kind.is_analyst_data() {
            parent.remove(kind.key());
        }
        for child in ElementKind::ANALYST_DATA {
            members_mut(parent, child.key())
                .for_each(|fields| complete_analyst_fields(fields, child, (kind, uuid), &creator, &timestamp));
        }
    };

    complete_children(ElementKind::Event, *event.uuid(), event.fields_mut());
    event.for_each_element_mut(&mut |kind, uuid, fields| complete_children(kind, uuid, fields));
}

/// Title and document of a new, empty annotation event.
pub fn new_annotation_event(
    uuid: &ObjectUuid,
    about: &AnnotationTarget,
    organisation: &Organisation,
    now: UnixSeconds,
) -> (String, Vec<u8>) {
    let title = format!("Notes and proposals on event {}", about.event.hyphenated());
    let mut event = json!({
        "uuid": uuid.hyphenated(),
        "timestamp": now.to_string(),
        "published": true,
        "info": title,
        "extends_uuid": about.event.hyphenated(),
        "Orgc": resolve_creator(None, organisation),
    });
    if let Some(fields) = event.as_object_mut() {
        about.restrict(fields, None);
    }
    (title, json!({ "Event": event }).to_string().into_bytes())
}

/// The name and UUID of the `named` organisation, falling back to the sender.
pub(crate) fn resolve_creator(named: Option<&Value>, sender: &Organisation) -> Value {
    let named = named.and_then(Value::as_object).map(|named| copy_selected_non_null_fields(named, &["name", "uuid"]));
    match named.filter(|named| named.contains_key("name") && uuid_of(named).is_some()) {
        Some(named) => named.into(),
        None => json!({ "name": sender.name, "uuid": portable_uuid(&sender.uuid).hyphenated() }),
    }
}

const ANALYST_FIELDS: [&str; 10] = [
    "authors",
    "distribution",
    "SharingGroup",
    "note",
    "language",
    "opinion",
    "comment",
    "relationship_type",
    "related_object_uuid",
    "related_object_type",
];
/// The fields that an accepted proposal copies to its attribute.
const PROPOSED_FIELDS: [&str; 9] =
    ["type", "category", "value", "data", "to_ids", "comment", "first_seen", "last_seen", "disable_correlation"];

/// The sender of an annotation.
#[derive(Clone, Copy, Debug)]
pub struct Annotator<'a> {
    /// The organisation recorded as the annotation's creator, unless a sending server names another.
    pub organisation: &'a Organisation,
    /// Whether the sender is a server. If so, its creator and times are kept, and it has already lowered the distribution.
    pub is_server: bool,
    /// The current time.
    pub now: UnixSeconds,
}

impl Annotator<'_> {
    /// Reads a field that only a server may set. It is ignored if a client sends it.
    fn read_server_only_field<'f>(&self, input: &'f Fields, key: &str) -> Option<&'f Value> {
        if self.is_server { input.get(key) } else { None }
    }

    /// The time under `key` that a server sent, or else the current time.
    fn read_time_or_now(&self, input: &Fields, key: &str) -> Value {
        match self.read_server_only_field(input, key) {
            Some(time) if !time.is_null() => time.clone(),
            _ => format_without_offset(self.now.0).into(),
        }
    }

    /// Sets a proposal's time, state and organisation. Only a MISP server may state its own in `input`.
    fn set_proposal_metadata(&self, fields: &mut Fields, input: &Fields) {
        let timestamp = scalar_to_string(self.read_server_only_field(input, "timestamp")).parse().unwrap_or(self.now.0);
        fields.insert("timestamp".into(), timestamp.to_string().into());
        fields.insert("deleted".into(), is_true(self.read_server_only_field(input, "deleted")).into());
        fields.insert("Org".into(), resolve_creator(self.read_server_only_field(input, "Org"), self.organisation));
    }
}

/// An incoming annotation.
#[derive(Clone, Debug, PartialEq)]
pub struct NewAnnotation {
    pub kind: ElementKind,
    pub uuid: ObjectUuid,
    /// The fields to store.
    pub fields: Fields,
}

/// Why an annotation is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum AnnotationError {
    /// A field that MISP requires is missing or invalid.
    #[error("`{0}` is missing or invalid")]
    Missing(&'static str),
    /// The annotation has its own restriction, which would be lost.
    #[error(
        "notes and proposals are shared as widely as the element they annotate, so `{0}` cannot restrict this one: put it into an event of your own"
    )]
    Restricted(&'static str),
}

impl NewAnnotation {
    /// Reads an analyst's note, opinion or relationship that a MISP client or server (the `annotator`) has sent, and
    /// returns it in the form that the hub shares. `subject` is what it comments on, such as an attribute. Without a
    /// UUID it gets `fallback_uuid`.
    ///
    /// # Errors
    /// A field that MISP requires is missing.
    pub fn analyst_data(
        kind: ElementKind,
        input: &Fields,
        subject: (ElementKind, ObjectUuid),
        annotator: Annotator<'_>,
        fallback_uuid: ObjectUuid,
    ) -> Result<Self, AnnotationError> {
        require_field(input, required_content_key(kind))?;

        // Annotations are stored without tags, so refuse one whose tag, such as `tlp:red`, is stricter than
        // TLP:GREEN.
        reject_restricting_tags(input, None)?;
        let uuid = read_uuid_or_fallback(input, fallback_uuid)?;

        // Copy only known fields, because the others are local to the source.
        let mut fields = copy_selected_non_null_fields(input, &ANALYST_FIELDS);

        // A MISP server narrows "connected communities" to "this community" before sending. Undo that.
        restore_lowered_distribution(&mut fields, annotator.is_server);

        // Only a server may name the creating organisation (`Orgc`). Its name replaces an author's mail address,
        // which is personal data.
        let creator = resolve_creator(annotator.read_server_only_field(input, "Orgc"), annotator.organisation);
        replace_personal_authors(&mut fields, &creator);

        // Add the fields that the hub sets itself.
        let (subject_kind, subject_uuid) = subject;
        let assigned_fields = [
            ("uuid", uuid.hyphenated().into()),
            ("object_type", subject_kind.key().into()),
            ("object_uuid", subject_uuid.hyphenated().into()),
            ("created", annotator.read_time_or_now(input, "created")),
            ("modified", annotator.read_time_or_now(input, "modified")),
            ("locked", true.into()),
            ("orgc_uuid", creator.get("uuid").cloned().unwrap_or_default()),
            ("Orgc", creator),
        ];
        set_fields(&mut fields, assigned_fields);
        Ok(Self { kind, uuid, fields })
    }

    /// Reads a MISP proposal: a suggestion to the owner of an event to add an attribute, or to change the existing
    /// `attribute`, which then supplies omitted fields. `annotator` is the client or server that sent it.
    /// `fallback_uuid` is used if the attribute, or the proposal of a new one, has no UUID.
    ///
    /// # Errors
    /// It has no type or value.
    pub fn proposal(
        input: &Fields,
        attribute: Option<&Fields>,
        annotator: Annotator<'_>,
        fallback_uuid: ObjectUuid,
    ) -> Result<Self, AnnotationError> {
        // A proposal is shared as widely as its subject, so a restriction of its own would be lost.
        reject_restricting_tags(input, attribute)?;
        reject_restricted_proposal_distribution(input, attribute)?;
        let mut fields = read_proposed_fields(input, attribute)?;

        // A change has the UUID of the attribute that it applies to.
        let stated_uuid = read_uuid_or_fallback(attribute.unwrap_or(input), fallback_uuid)?;
        fields.insert("uuid".into(), stated_uuid.hyphenated().into());

        // 0 proposes a new attribute, and 1 a change. The real id is local to the source; others only test for 0.
        fields.insert("old_id".into(), u8::from(attribute.is_some()).to_string().into());
        annotator.set_proposal_metadata(&mut fields, input);
        if let Some(uuid) = attribute.and_then(|attribute| attribute.get("uuid")) {
            fields.insert("old_uuid".into(), uuid.clone());
        }

        let kind = ElementKind::Proposal;
        let uuid = kind.identify_element(&fields).ok_or(AnnotationError::Missing("uuid"))?;
        Ok(Self { kind, uuid, fields })
    }

    /// Whether this is a later version of `known`.
    pub fn is_newer_than(&self, known: &Annotation) -> bool {
        format_sortable_modified_time(self.kind, &self.fields) > known.modified()
    }
}

/// Returns the key of the field without which analyst data of this kind says nothing.
fn required_content_key(kind: ElementKind) -> &'static str {
    match kind {
        ElementKind::Note => "note",
        ElementKind::Opinion => "opinion",
        _ => "related_object_uuid",
    }
}

/// Names the creator as the author, if there is none or only a mailbox. MISP fills in the analyst's mailbox, which
/// identifies a person and would hold the annotation for review.
fn replace_personal_authors(fields: &mut Fields, creator: &Value) {
    if fields.get("authors").and_then(Value::as_str).is_none_or(|authors| authors.contains('@')) {
        fields.insert("authors".into(), creator.get("name").cloned().unwrap_or_default());
    }
}

/// Restores "connected communities", which MISP lowers to "this community" before it pushes.
pub(crate) fn restore_lowered_distribution(fields: &mut Fields, is_lowered: bool) {
    if is_lowered && scalar_to_string(fields.get("distribution")) == Distribution::Community.to_level_string() {
        fields.insert("distribution".into(), Distribution::ConnectedCommunities.to_level_string().into());
    }
}

/// Rejects restricting tags, since annotations are stored without tags. The subject's `shown` tags apply anyway.
fn reject_restricting_tags(given: &Fields, shown: Option<&Fields>) -> Result<(), AnnotationError> {
    let names = |fields: Option<&Fields>| -> BTreeSet<String> {
        let tags = fields.and_then(|fields| fields.get("Tag")?.as_array()).into_iter().flatten();
        tags.map(|tag| scalar_to_string(Some(tag.get("name").unwrap_or(tag)))).collect()
    };
    let restricts = names(Some(given)).difference(&names(shown)).any(|name| is_stricter_than_green(name));
    if restricts { Err(AnnotationError::Restricted("Tag")) } else { Ok(()) }
}

/// Rejects a proposal for one organisation, community or sharing group, unless its `attribute` has the same level.
fn reject_restricted_proposal_distribution(input: &Fields, attribute: Option<&Fields>) -> Result<(), AnnotationError> {
    let level = scalar_to_string(input.get("distribution"));
    let is_narrow = ["0", "1", "4"].contains(&level.as_str());
    if is_narrow && level != scalar_to_string(attribute.and_then(|attribute| attribute.get("distribution"))) {
        return Err(AnnotationError::Restricted("distribution"));
    }
    Ok(())
}

/// The proposed content. What `input` omits is taken from `attribute`, except for an attached file.
fn read_proposed_fields(input: &Fields, attribute: Option<&Fields>) -> Result<Fields, AnnotationError> {
    let mut fields = attribute.map_or_default(|attribute| copy_selected_non_null_fields(attribute, &PROPOSED_FIELDS));
    fields.remove("data");
    fields.extend(copy_selected_non_null_fields(input, &PROPOSED_FIELDS));
    fields.extend(copy_selected_non_null_fields(input, &["proposal_to_delete"]));
    fields.retain(|key, value| key != "data" || *value != "");

    require_field(&fields, "type")?;
    require_field(&fields, "value")?;
    if require_field(&fields, "category").is_err() {
        fields.insert(
            "category".into(),
            default_category(&scalar_to_string(fields.get("type"))).unwrap_or("Other").into(),
        );
    }
    Ok(fields)
}

fn require_field(fields: &Fields, key: &'static str) -> Result<(), AnnotationError> {
    if scalar_to_string(fields.get(key)).is_empty() { Err(AnnotationError::Missing(key)) } else { Ok(()) }
}

fn read_uuid_or_fallback(fields: &Fields, fallback: ObjectUuid) -> Result<ObjectUuid, AnnotationError> {
    let uuid = if scalar_to_string(fields.get("uuid")).is_empty() { Some(fallback) } else { uuid_of(fields) };
    uuid.ok_or(AnnotationError::Missing("uuid"))
}
