//! Finds an open proposal, and accepts or discards it.

use std::ops::ControlFlow;
use std::sync::Arc;

use cresset_interop::misp::server::{
    Annotation, ElementAddition, ElementEdit, ElementKind, EventName, Fields, ServedEvent,
};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};

use super::ApiState;
use super::annotating::AnnotationEdit;
use super::editing::{NOT_THEIRS, begin_edit, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::saving::prepare_and_save;
use super::upload::Upload;
use crate::reader::{EventReader, ListingScope};

pub(super) const PROPOSAL: ElementKind = ElementKind::Proposal;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Resolution {
    Accept,
    Discard,
}

/// Closes the proposal that the path names. An accepted proposal is also applied to a draft of its event.
pub(super) async fn accept_or_discard_proposal(
    api: Arc<ApiState>,
    upload: Upload,
    resolution: Resolution,
) -> Result<()> {
    let name = upload.subject.clone();
    let work = move |reader: &EventReader<'_>| {
        let proposal = find_open_proposal(reader, &name)?;
        let now = reader.now();
        let mut annotations = AnnotationEdit::begin(reader, EventName::Uuid(proposal.own.event))?;
        close_proposal_if_permitted(&mut annotations, &proposal, resolution, now)?;
        if resolution == Resolution::Discard {
            return Ok((annotations.build_pending_version(false)?, ()));
        }

        let edit = begin_edit(reader, EventName::Uuid(proposal.own.event))?;
        let change = build_proposed_change(&proposal, &edit.view, now)?;
        Ok((Some(edit.merge(reader.events, &change, annotations.revision)?), ()))
    };
    prepare_and_save(&api, &upload.writer, work).await
}

/// Marks a proposal as closed. The event's owner may accept or discard it; its author may only discard it.
fn close_proposal_if_permitted(
    annotations: &mut AnnotationEdit<'_, '_>,
    proposal: &Annotation,
    resolution: Resolution,
    now: UnixSeconds,
) -> Result<()> {
    let is_own_proposal = annotations.contains_annotation(proposal);
    let is_allowed = annotations.owns_event() || (is_own_proposal && resolution == Resolution::Discard);
    if !is_allowed {
        return Err(forbidden_error(NOT_THEIRS));
    }

    // Another organisation's proposal cannot be edited, so a closed copy supersedes it.
    let closed = proposal.closed(now);
    if is_own_proposal {
        annotations.revision.update(PROPOSAL, closed.uuid, pick_timestamp_and_deleted_fields(&closed.fields));
    } else {
        annotations.add(&proposal.own, closed);
    }
    Ok(())
}

/// Builds the change to `event` that accepting `proposal` makes.
fn build_proposed_change(proposal: &Annotation, event: &ServedEvent, now: UnixSeconds) -> Result<Vec<u8>> {
    let element = event.element(EventName::Uuid(proposal.subject)).ok_or_else(not_found_error)?;

    // The accepted content must stay as restricted as the proposal was.
    let mut fields = proposal.proposed();
    proposal.own.restrict(&mut fields, Some(&event.target(&element)));
    if element.kind() != ElementKind::Event {
        return Ok(element.change(ElementEdit::Fields(json!(fields).to_string().as_bytes()))?);
    }

    // A proposal on the event itself adds an attribute, which takes the proposal's UUID.
    if let Some(uuid) = proposal.fields.get("uuid") {
        fields.insert("uuid".to_owned(), uuid.clone());
    }
    let name = fields.get("uuid").and_then(Value::as_str).and_then(EventName::parse);
    if name.is_some_and(|name| event.element(name).is_some()) {
        return Err(forbidden_error("The event has an element with the UUID of this proposal."));
    }

    let attribute = json!(fields).to_string();
    Ok(ElementAddition::of_kind(attribute.as_bytes(), ElementKind::Attribute, random_uuid(), now)?.change)
}

/// Finds an open proposal by number or UUID. A proposal to change an attribute has that attribute's UUID.
pub(super) fn find_open_proposal(reader: &EventReader<'_>, name: &str) -> Result<Annotation> {
    let name = EventName::parse(name).ok_or_else(not_found_error)?;
    let mut found = None;
    let is_candidate =
        |kind, identity: &ObjectUuid| kind == PROPOSAL && (matches!(name, EventName::Uuid(_)) || name.is_of(identity));
    reader.for_each_annotation(ListingScope::AsAuthor, &is_candidate, &mut |proposal| {
        let uuid = proposal.fields.get("uuid").and_then(Value::as_str).and_then(EventName::parse);
        if proposal.is_deleted() || !(name.is_of(&proposal.own.uuid) || uuid == Some(name)) {
            return ControlFlow::Continue(());
        }
        found = Some(proposal);
        ControlFlow::Break(())
    })?;
    found.ok_or_else(not_found_error)
}

pub(super) fn pick_timestamp_and_deleted_fields(proposal: &Fields) -> Fields {
    let state = proposal.iter().filter(|(key, _)| ["timestamp", "deleted"].contains(&key.as_str()));
    state.map(|(key, value)| (key.clone(), value.clone())).collect()
}

fn not_found_error() -> ApiError {
    ApiError::not_found("Invalid proposal.")
}
