//! What the routes for single elements share: each change makes or updates a draft of the element's event.
//!
//! Attributes and objects are added as a patch if possible, at a cost that does not depend on the event's unrestricted
//! elements.

use std::collections::HashMap;
use std::sync::Arc;

use axum::Json;
use cresset_gateway::Caller;
use cresset_hub::access::SearchTerm;
use cresset_hub::activity::WriteAction;
use cresset_interop::misp::served::{Element, ElementKind, EventName, Fields, ServedEvent, is_true};
use cresset_misp_events::{Editable, ElementAddition, ElementEdit, Revision};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use serde_json::{Value, json};

use super::editing::{NOT_THEIRS, PendingVersion, begin_edit, lock_event, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::params::list_items;
use super::saving::save_and_reload;
use super::upload::Upload;
use super::{ApiState, JsonResult};
use crate::contributions::{Contribution, ContributionStatus};
use crate::reader::{EventReader, ListingScope};

/// A larger addition is merged into the whole event, which needs less memory for each element.
const PATCH_BYTES_MAX: usize = 1 << 20;

pub(super) enum ElementChange {
    /// A change to the event, in the format of `events/edit`.
    Merge(Vec<u8>),
    /// Like `Merge`, for a change that is local to the organisation. A draft keeps its timestamp.
    Local(Vec<u8>),
    /// A soft delete, which propagates. With `is_hard` the element is removed if the event was never published.
    Delete { is_hard: bool },
}

impl ElementChange {
    pub(super) fn from_fields(element: &Element<'_>, fields: &Value) -> Result<Self> {
        Ok(Self::Merge(element.change(ElementEdit::Fields(fields.to_string().as_bytes()))?))
    }
}

pub(super) struct EditedElement {
    /// The element's event, as the caller sees it after the edit.
    pub(super) event: Option<ServedEvent>,
    pub(super) kind: ElementKind,
    pub(super) uuid: ObjectUuid,
}

impl EditedElement {
    pub(super) fn to_response(&self) -> Json<Value> {
        Json(json!({ self.kind.key(): element_to_json(self.event.as_ref(), self.kind, &self.uuid) }))
    }
}

/// Returns one visible element, with its kind as the key.
pub(super) async fn respond_with_element(
    api: Arc<ApiState>,
    caller: Caller,
    kind: ElementKind,
    name: &str,
) -> JsonResult {
    let name = EventName::parse(name).ok_or_else(|| not_found_error(kind))?;
    let work = move |reader: &EventReader<'_>| {
        let found = reader
            .with_other_formats()
            .locate_element(ListingScope::AsAuthor, kind, name)?
            .ok_or_else(|| not_found_error(kind))?;
        let mut fields = found.element().ok_or_else(|| not_found_error(kind))?.fields.clone();
        fields.insert("event_uuid".into(), found.event.uuid().hyphenated().into());
        // Put the exercise flag outside the element, so that a client that edits the element does not send it back.
        Ok(match reader.event_shows_exercise_data(found.event.uuid())? {
            true => json!({ kind.key(): fields, "exercise": true }),
            false => json!({ kind.key(): fields }),
        })
    };
    api.run_and_delay_not_found(&caller, work).await.map(Json)
}

/// Like [`add_elements_to_event`] for the attributes or objects of the request, but saves them as a patch if possible. `check` gets the whole event, and runs
/// at least if that has a term from each group of `duplicate`.
pub(super) async fn add_attributes_or_objects(
    api: &Arc<ApiState>,
    mut upload: Upload,
    kind: ElementKind,
    duplicate: Option<Vec<Vec<SearchTerm>>>,
    check: impl FnOnce(&ServedEvent) -> Result<()> + Send + 'static,
) -> Result<Vec<Value>> {
    let name = upload.parse_id_from_path()?;
    let body = std::mem::take(&mut upload.body);

    // Try a patch first, which does not load the whole event.
    if body.len() <= PATCH_BYTES_MAX {
        let body = body.clone();
        let work = move |reader: &EventReader<'_>| {
            let Ok(addition) = ElementAddition::of_kind(&body, kind, random_uuid(), reader.now()) else {
                return Ok(None);
            };
            append_as_patch(reader, name, kind, &addition, duplicate.as_deref())
        };
        if let Some(added) = api.run_as_caller(&upload.writer, work).await? {
            return Ok(added);
        }
    }

    // The full merge also reports why an addition is invalid.
    add_elements_to_event(api, &upload, kind, move |_, event| check(event).map(|()| Some(body))).await
}

/// Adds the elements that `build_elements` returns as JSON to an event; returns them as the caller then sees them.
pub(super) async fn add_elements_to_event(
    api: &Arc<ApiState>,
    upload: &Upload,
    kind: ElementKind,
    build_elements: impl FnOnce(&EventReader<'_>, &ServedEvent) -> Result<Option<Vec<u8>>> + Send + 'static,
) -> Result<Vec<Value>> {
    let name = upload.parse_id_from_path()?;
    let work = move |reader: &EventReader<'_>| {
        let edit = begin_edit(reader, name)?;
        let Some(new) = build_elements(reader, &edit.view)? else { return Ok(None) };
        let ElementAddition { uuids, change } = ElementAddition::of_kind(&new, kind, random_uuid(), edit.now)?;
        Ok(Some((edit.merge(reader.events, &change, Revision::default())?, uuids)))
    };

    let Some((pending, uuids)) = api.run_as_caller(&upload.writer, work).await? else {
        return Ok(Vec::new());
    };
    let event = save_and_reload(api, &upload.writer, pending).await?;
    Ok(elements_to_json(event.as_ref(), kind, &uuids))
}

/// [`element_to_json`] for many elements.
fn elements_to_json(event: Option<&ServedEvent>, kind: ElementKind, uuids: &[ObjectUuid]) -> Vec<Value> {
    let all = event.into_iter().flat_map(|event| event.elements(&|found, _| found == kind));
    let all: HashMap<ObjectUuid, &Fields> = all.filter_map(|one| Some((one.uuid()?, one.fields))).collect();
    uuids
        .iter()
        .map(|uuid| all.get(uuid).map_or_else(|| hidden_element_placeholder(uuid), |fields| json!(fields)))
        .collect()
}

/// MISP's response to an addition: one element, or a list.
pub(super) fn build_addition_response(kind: ElementKind, mut elements: Vec<Value>) -> Json<Value> {
    Json(json!({ kind.key(): if elements.len() == 1 { elements.remove(0) } else { Value::Array(elements) } }))
}

/// Edits an element of one of `kinds` in any event that the caller's organisation owns.
pub(super) async fn edit_own_element(
    api: &Arc<ApiState>,
    writer: &Caller,
    kinds: &'static [ElementKind],
    name: EventName,
    build_change: impl FnOnce(&Element<'_>) -> Result<ElementChange> + Send + 'static,
) -> Result<EditedElement> {
    let work = move |reader: &EventReader<'_>| {
        let Some((event, kind, uuid)) = locate_element(reader, ListingScope::Own, kinds, name)? else {
            // Admit that the element exists only if the caller can see it anyway.
            let is_visible = locate_element(reader, ListingScope::Published, kinds, name)?.is_some();
            return Err(if is_visible { forbidden_error(NOT_THEIRS) } else { ApiError::event_not_found() });
        };
        Ok((prepare_element_edit(reader, event, kind, uuid, build_change)?, kind, uuid))
    };

    let (pending, kind, uuid) = api.run_as_caller(writer, work).await?;
    Ok(EditedElement { event: save_and_reload(api, writer, pending).await?, kind, uuid })
}

/// Builds the next version of a MISP event, in which one element (such as an attribute) is changed or deleted.
/// `kind` and `uuid` identify the element; `build_change` is shown it and says what to do. Nothing is saved yet.
fn prepare_element_edit(
    reader: &EventReader<'_>,
    event: ObjectUuid,
    kind: ElementKind,
    uuid: ObjectUuid,
    build_change: impl FnOnce(&Element<'_>) -> Result<ElementChange>,
) -> Result<PendingVersion> {
    // Search only what the caller may see, so that a hidden element is simply "not found".
    let mut event_edit = begin_edit(reader, EventName::Uuid(event))?;
    let element = event_edit.view.find(kind, EventName::Uuid(uuid)).ok_or_else(ApiError::event_not_found)?;

    // Express the edit as JSON to merge into the event. What JSON cannot express goes into `revision`.
    let mut revision = Revision::default();
    let change = match build_change(&element)? {
        ElementChange::Merge(change) => change,
        ElementChange::Local(change) => {
            // The change concerns only this organisation, so a draft keeps its timestamp, which is its version.
            if !event_edit.is_published_or_held() {
                event_edit.now = UnixSeconds(event_edit.entry.contribution.version.0);
            }
            change
        }

        // An event that is neither shared nor about to be can lose the element outright. There is nothing to merge.
        ElementChange::Delete { is_hard: true } if !event_edit.is_published_or_held() => {
            revision.remove(kind, uuid);
            b"{}".to_vec()
        }

        // Otherwise only flag the element as deleted, so that those who have a copy learn of it.
        ElementChange::Delete { .. } => build_soft_deletion(&element, kind)?,
    };
    event_edit.merge(reader.events, &change, revision)
}

/// Finds an element of the first of `kinds` that has `name`. Returns its event, its kind and its UUID.
fn locate_element(
    reader: &EventReader<'_>,
    scope: ListingScope,
    kinds: &[ElementKind],
    name: EventName,
) -> Result<Option<(ObjectUuid, ElementKind, ObjectUuid)>> {
    for kind in kinds {
        if let Some(found) = reader.locate_element(scope, *kind, name)? {
            return Ok(Some((*found.event.uuid(), found.kind, found.uuid)));
        }
    }
    Ok(None)
}

/// Builds the change that marks an element as deleted, along with its attributes if it is an object.
fn build_soft_deletion(element: &Element<'_>, kind: ElementKind) -> Result<Vec<u8>> {
    let attributes = build_attribute_deletions(element.fields, &|_| true);
    let fields = if kind == ElementKind::Object && !attributes.is_empty() {
        json!({ "deleted": true, "Attribute": attributes })
    } else {
        json!({ "deleted": true })
    };
    Ok(element.change(ElementEdit::Fields(fields.to_string().as_bytes()))?)
}

/// Deletes the element that the path names.
pub(super) async fn delete_own_element(
    api: Arc<ApiState>,
    upload: Upload,
    kinds: &'static [ElementKind],
) -> Result<EditedElement> {
    let is_hard = upload.asks_for_hard_delete();
    let delete = move |_: &Element<'_>| Ok(ElementChange::Delete { is_hard });
    edit_own_element(&api, &upload.writer, kinds, upload.parse_id_from_path()?, delete).await
}

/// Builds deletions for the object's attributes whose UUID satisfies `is_gone`.
pub(super) fn build_attribute_deletions(object: &Fields, is_gone: &dyn Fn(&str) -> bool) -> Vec<Value> {
    let uuids = iter_non_deleted_attributes(object).filter_map(|attribute| attribute.get("uuid")?.as_str());
    uuids.filter(|uuid| is_gone(uuid)).map(|uuid| json!({ "uuid": uuid, "deleted": true })).collect()
}

/// The attributes of an object or event that are not deleted.
pub(super) fn iter_non_deleted_attributes(parent: &Fields) -> impl Iterator<Item = &Fields> {
    list_items(parent, "Attribute").filter_map(Value::as_object).filter(|attribute| !is_true(attribute.get("deleted")))
}

/// Returns an element of a just-edited event as JSON, or a placeholder if it is hidden from the caller.
pub(super) fn element_to_json(event: Option<&ServedEvent>, kind: ElementKind, uuid: &ObjectUuid) -> Value {
    let element = event.and_then(|event| event.find(kind, EventName::Uuid(*uuid)));
    element.map_or_else(|| hidden_element_placeholder(uuid), |element| json!(element.fields))
}

/// Placeholder for an element that the caller added to a colleague's event, with a label stricter than the caller may read.
fn hidden_element_placeholder(uuid: &ObjectUuid) -> Value {
    json!({ "uuid": uuid.hyphenated() })
}

fn not_found_error(kind: ElementKind) -> ApiError {
    ApiError::not_found(format!("Invalid {}", kind.key()))
}

/// Adds elements (such as attributes) to the draft of a MISP event without rewriting the whole event, which matters
/// when a script adds thousands one by one. `duplicate` has search terms that would reveal an element as already
/// present. This is a fast path. If it does not apply, it changes nothing and returns `None`: the caller then merges
/// the addition into the whole event, which refuses it if it is invalid.
fn append_as_patch(
    reader: &EventReader<'_>,
    name: EventName,
    kind: ElementKind,
    addition: &ElementAddition,
    duplicate: Option<&[Vec<SearchTerm>]>,
) -> Result<Option<Vec<Value>>> {
    // Find and lock the organisation's own record of the event.
    let contributions = reader.contributions();
    let Some(entry) = reader.find_and_reconcile_own_contribution(name)? else { return Ok(None) };
    let Contribution { event, organisation, .. } = entry.contribution;
    let _lock = lock_event(reader, event)?;

    // Load the entry again under the lock, because another request may have changed it.
    let is_current = contributions.queue.find(&event, &organisation)?.as_ref() == Some(&entry);
    if !is_current
        || entry.contribution.state == ContributionStatus::OnHold
        || reader.is_draft_shadowed_by_published(&entry)?
    {
        return Ok(None);
    }

    // Build the patch from only the part of the event that the addition needs.
    let now = reader.now();
    let released = contributions.find_last_released_version(&entry)?;
    let version = ObjectVersion(released.map_or(0, |released| released.0.saturating_add(1)).max(now.0));
    let Some(patch) = contributions.prepare_patch(&entry, addition, duplicate, version)? else { return Ok(None) };

    // `saw_all` says whether the account may see the whole event. Give up if it may see none of it.
    let Some(saw_all) = reader.infer_full_access_from_subset(&entry, &patch.part)? else { return Ok(None) };

    // Embedding a custom cluster (such as a threat actor's description) takes the full merge.
    let mut clusters = Revision::default();
    clusters.attach_clusters(&patch.document, Some(&patch.document), &|tag| {
        reader.events.clusters.get(&organisation, tag)
    })?;
    if !clusters.is_empty() {
        return Ok(None);
    }

    // Authors are the accounts that see the whole draft. As after a full merge, the others lose that right,
    // because a new attribute is marked with a role, unlike its event.
    let account = reader.account.id;
    let draft = Contribution {
        version,
        since: now,
        authors: Some(if saw_all { vec![account] } else { Vec::new() }),
        title: patch.title.clone(),
        account,
        state: ContributionStatus::Draft,
        source_version: None,
        ..entry.contribution
    };
    let (saved, part) = contributions.save_patch(draft, patch)?;
    contributions.end_submission(&saved.contribution)?;
    tracing::info!(%account, event = %event.hyphenated(), state = "draft", "saved an event");
    reader.events.hub.activity().record_write(WriteAction::Saved, event);

    let visible_part = reader.open_draft_part(&saved, part)?.and_then(|event| event.join_portions());
    Ok(Some(elements_to_json(visible_part.as_ref(), kind, &addition.uuids)))
}
