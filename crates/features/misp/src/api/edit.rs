//! Editing, publishing, unpublishing and deleting a whole event.

use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, State};
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_hub::withdrawal::Class;
use cresset_interop::misp::server::{EventName, Revision};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::editing::{PendingVersion, begin_edit_with_lazy_view, lock_own_event};
use super::error::{ApiError, Result};
use super::saving::{
    SavedEvent, respond_with_saved_event, run_blocking_with_state, save_submit_or_publish, spawn_and_delay_not_found,
};
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus};
use crate::reader::EventReader;

const DRAFT_DELETED: &str =
    "Draft of the next version deleted. The published version remains: delete the event again to withdraw it.";
const WITHDRAWN: &str =
    "Every hub stops serving it, and keeps a hidden copy; `POST /withdrawals` can have those destroyed.";

/// Edits an event, or creates the next version of a published one. Elements are matched by UUID; the newer wins, and omitted ones
/// are kept.
#[utoipa::path(
    post,
    path = "/events/edit/{event}",
    operation_id = "event",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn edit_event(State(api): Api, mut upload: Upload) -> Result<Response> {
    let work = async move {
        let name = upload.parse_id_from_path()?;
        let is_push = upload.is_push;
        let change = std::mem::take(&mut upload.body);
        let merge = move |reader: &EventReader<'_>| {
            begin_edit_with_lazy_view(reader, name)?.merge(reader.events, change, is_push, Revision::default())
        };
        let pending = api.run_as_caller(&upload.writer, merge).await?;
        let saved = save_submit_or_publish(&api, &upload.writer, pending).await?;
        respond_with_saved_event(&api, &upload.writer, saved, upload.is_brief).await
    };
    spawn_and_delay_not_found(work).await
}

/// Alias of `/events/edit/{event}`.
#[utoipa::path(
    method(post, put),
    path = "/events/{event}",
    operation_id = "event_in_place",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn edit_event_alias(api: Api, upload: Upload) -> Result<Response> {
    edit_event(api, upload).await
}

/// Publishes a draft, or submits it to an operator.
#[utoipa::path(
    post,
    path = "/events/publish/{event}",
    operation_id = "publish",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn publish_or_submit_event(
    State(api): Api,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> JsonResult {
    let work = async move {
        let name = upload.parse_id_from_path()?;
        let (event, pending) =
            api.run_as_caller(&upload.writer, move |reader| prepare_publication(reader, name)).await?;
        let Some(pending) = pending else {
            return Ok(build_success_response_with_id(
                uri.path(),
                api.events.ids.get_or_assign_id(&event),
                "Event published already",
            ));
        };

        let saved = save_submit_or_publish(&api, &upload.writer, pending).await?;
        Ok(build_publish_response(&api, uri.path(), saved))
    };

    spawn_and_delay_not_found(work).await
}

/// Tells the author whether the event was published, held or submitted, and who receives it.
fn build_publish_response(api: &ApiState, path: &str, saved: SavedEvent) -> Json<Value> {
    let SavedEvent { event, state, release, .. } = saved;
    let warning = release.as_ref().and_then(|release| release.get("warning")?.as_str());
    let message = match state {
        ContributionStatus::Submitted => "Event submitted: an operator of this hub will publish or reject it",
        ContributionStatus::OnHold => "Event published: it will be sent when its hold ends",
        _ => warning.unwrap_or("Event published without alerts"),
    };

    let Json(mut response) = build_success_response_with_id(path, api.events.ids.get_or_assign_id(&event), message);
    if let (Some(release), Some(fields)) = (release, response.as_object_mut()) {
        fields.insert("Release".to_owned(), release);
    }
    Json(response)
}

/// Returns an event's UUID, and the version to publish unless the event is already published or on hold.
fn prepare_publication(reader: &EventReader<'_>, name: EventName) -> Result<(ObjectUuid, Option<PendingVersion>)> {
    // The caller must see the event, but needs none of its elements.
    let edit = begin_edit_with_lazy_view(&reader.with_element_filter(Vec::new()), name)?;
    let event = edit.entry.contribution.event;

    match edit.entry.contribution.state {
        ContributionStatus::Published | ContributionStatus::OnHold => Ok((event, None)),
        _ => Ok((event, Some(edit.into_version_to_publish()))),
    }
}

/// Alias of `/events/publish/{event}`. This server sends no e-mail alerts.
#[utoipa::path(
    post,
    path = "/events/alert/{event}",
    operation_id = "alert",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn publish_event_alias(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    publish_or_submit_event(api, uri, upload).await
}

/// Turns an event into a draft, and withdraws its published versions with class `error`. Publish the draft to share it again.
#[utoipa::path(
    post, path = "/events/unpublish/{event}", operation_id = "unpublish", tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The event is now a draft, and no hub serves it.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn unpublish_event(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let name = upload.parse_id_from_path()?;
        let draft = move |reader: &EventReader<'_>| {
            let edit = begin_edit_with_lazy_view(reader, name)?.reserve_tombstone_version();
            let is_live = reader.contributions().is_live(&edit.entry)?;
            Ok((edit.merge(reader.events, b"{}".to_vec(), false, Revision::default())?, is_live))
        };
        let (pending, is_live) = api.run_as_caller(&upload.writer, draft).await?;

        // Save the draft first, because it cannot be based on a withdrawn version.
        let event = save_submit_or_publish(&api, &upload.writer, pending).await?.event;

        let mut text = "Event unpublished: it is a draft now.".to_owned();
        if is_live {
            withdraw_event(&api, &upload.writer, event, "unpublished by its organisation").await?;
            text = format!("{text} {WITHDRAWN}");
        }
        Ok(build_success_response_with_id(uri.path(), api.events.ids.get_or_assign_id(&event), &text))
    };
    spawn_and_delay_not_found(work).await
}

/// Deletes an event's draft. If there is no draft, withdraws the event with class `error`.
#[utoipa::path(
    post, path = "/events/delete/{event}", operation_id = "delete", tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft was deleted, or the event was withdrawn.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_draft_or_withdraw(
    State(api): Api,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> JsonResult {
    let work = async move {
        let name = upload.parse_id_from_path()?;
        let (event, deletion) = api.run_as_caller(&upload.writer, move |reader| delete_draft(reader, name)).await?;

        let message = match deletion {
            DraftDeletion::WholeEvent => "Event deleted.".to_owned(),
            DraftDeletion::NextVersion => DRAFT_DELETED.to_owned(),
            DraftDeletion::NoDraft => {
                withdraw_event(&api, &upload.writer, event, "deleted by its organisation").await?;
                format!("Event deleted. {WITHDRAWN}")
            }
        };
        Ok(build_success_response_with_id(uri.path(), api.events.ids.get_or_assign_id(&event), &message))
    };
    spawn_and_delay_not_found(work).await
}

/// What [`delete_draft`] has deleted.
enum DraftDeletion {
    /// Nothing: the event is published and has no draft.
    NoDraft,
    /// A draft without a published version.
    WholeEvent,
    /// A draft whose published version remains.
    NextVersion,
}

/// Deletes the unpublished version of an event of the caller's organisation, if there is one.
fn delete_draft(reader: &EventReader<'_>, name: EventName) -> Result<(ObjectUuid, DraftDeletion)> {
    let contributions = reader.contributions();
    let (locked, _, _lock) = lock_own_event(&reader.with_element_filter(Vec::new()), name)?;
    let event = locked.contribution.event;
    if locked.contribution.state == ContributionStatus::OnHold {
        contributions.cancel_hold(&locked.contribution)?;
    }

    // Reload the entry, because the event's hold window (its publishing delay) may just have ended.
    let entry =
        reader.find_and_reconcile_own_contribution(EventName::Uuid(event))?.ok_or_else(ApiError::event_not_found)?;
    if entry.contribution.state == ContributionStatus::Published {
        return Ok((event, DraftDeletion::NoDraft));
    }
    Ok((event, revert_or_remove_draft(reader, entry)?))
}

/// Replaces a draft with the event's published version, or removes the event if it has none.
fn revert_or_remove_draft(reader: &EventReader<'_>, entry: ContributionEntry) -> Result<DraftDeletion> {
    let contributions = reader.contributions();
    let Some(version) = contributions.find_published_version(&entry)? else {
        if contributions.find_withdrawn_version(&entry)?.is_some() {
            contributions.discard_draft_and_hold(&entry)?;
        } else {
            contributions.queue.remove_if_unchanged(&entry)?;
        }
        return Ok(DraftDeletion::WholeEvent);
    };

    // Go back to the published version, and to its authors if the draft has recorded them.
    let draft = entry.contribution;
    let authors = if draft.published == Some(version) { draft.published_authors.clone() } else { None };
    contributions.queue.mark_published_and_destroy_document(Contribution {
        version,
        authors,
        source_version: None,
        ..draft
    })?;
    Ok(DraftDeletion::NextVersion)
}

async fn withdraw_event(api: &Arc<ApiState>, caller: &Caller, uuid: ObjectUuid, reason: &str) -> Result<()> {
    let request = caller.build_withdrawal_request(uuid, Class::Error, reason);
    run_blocking_with_state(api, move |api| Ok(api.events.withdrawals.withdraw(&request).map(drop)?)).await
}

/// Alias of `/events/delete/{event}`.
#[utoipa::path(
    delete,
    path = "/events/{event}",
    operation_id = "delete_in_place",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft was deleted, or the event was withdrawn.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_event_alias(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    delete_draft_or_withdraw(api, uri, upload).await
}

fn build_success_response_with_id(path: &str, id: u64, text: &str) -> Json<Value> {
    let id = id.to_string();
    Json(json!({ "saved": true, "success": true, "name": text, "message": text, "url": path, "id": id }))
}
