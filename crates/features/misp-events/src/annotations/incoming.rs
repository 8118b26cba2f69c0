//! Reads annotations from clients and servers, dropping the fields that are local to their source.

use std::collections::BTreeSet;

use cresset_interop::labels::is_stricter_than_green;
use cresset_interop::misp::served::{
    ElementKind, Fields, Organisation, copy_selected_non_null_fields, is_true, scalar_to_string, set_fields, to_fields,
    uuid_of,
};
use cresset_interop::misp::{Distribution, default_category};
use cresset_interop::timestamps::format_without_offset;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::Value;
use thiserror::Error;

use super::{Annotation, resolve_creator};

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
        super::format_sortable_modified_time(self.kind, &self.fields) > known.modified()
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

impl Annotation {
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
    let mut fields =
        attribute.map(|attribute| copy_selected_non_null_fields(attribute, &PROPOSED_FIELDS)).unwrap_or_default();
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
