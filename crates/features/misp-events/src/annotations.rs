//! Annotations: analyst data (notes, opinions, relationships) and proposals.
//!
//! The owner's annotations are nested under the element that they are about, and inherit its marking. All others are shared in an
//! [annotation event](cresset_interop::misp::served::is_annotation_event).

mod incoming;

use std::collections::HashMap;

use cresset_interop::misp::Distribution;
use cresset_interop::misp::served::{
    Element, ElementKind, ElementLabels, Fields, Organisation, ServedEvent, add_labels_and_complete_tags,
    annotated_event_uuid, copy_selected_non_null_fields, is_true, members_mut, portable_uuid, retain_members,
    scalar_to_string, uuid_at, uuid_of,
};
use cresset_interop::timestamps::format_without_offset;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};

pub(crate) use incoming::restore_lowered_distribution;
pub use incoming::{AnnotationError, Annotator, NewAnnotation};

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
    pub(crate) labels: ElementLabels,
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
