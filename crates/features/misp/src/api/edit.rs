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

use super::editing::{begin_edit_in_portions, lock_own_event};
use super::error::{ApiError, Result};
use super::saving::{SavedEvent, blocking, respond, run_to_completion, save};
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::contributions::{Contribution, ContributionStatus};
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
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn event(State(api): Api, mut upload: Upload) -> Result<Response> {
    let work = async move {
        let name = upload.name()?;
        let is_push = upload.is_push;
        let change = std::mem::take(&mut upload.body);
        let merge = move |reader: &EventReader<'_>| {
            begin_edit_in_portions(reader, name)?.merge(reader.events, change, is_push, Revision::default())
        };
        let pending = api.read(&upload.writer, merge).await?;
        let saved = save(&api, &upload.writer, pending).await?;
        respond(&api, &upload.writer, saved, upload.is_brief).await
    };
    run_to_completion(work).await
}

/// Alias of `/events/edit/{event}`.
#[utoipa::path(
    method(post, put),
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn event_in_place(api: Api, upload: Upload) -> Result<Response> {
    event(api, upload).await
}

/// Publishes a draft, or submits it to an operator.
#[utoipa::path(
    post,
    path = "/events/publish/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn publish(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let name = upload.name()?;
        let unpublished_change = move |reader: &EventReader<'_>| {
            // The caller must see the event, but needs none of its elements.
            let subject = begin_edit_in_portions(&reader.matching(Vec::new()), name)?;
            let is_shared =
                matches!(subject.entry.contribution.state, ContributionStatus::Published | ContributionStatus::OnHold);
            let event = subject.entry.contribution.event;
            Ok((event, (!is_shared).then(|| subject.into_published())))
        };
        let (event, pending) = api.read(&upload.writer, unpublished_change).await?;
        let Some(pending) = pending else {
            return Ok(success(uri.path(), api.events.ids.number_of(&event), "Event published already"));
        };
        let SavedEvent { event, state, release, .. } = save(&api, &upload.writer, pending).await?;
        let warning = release.as_ref().and_then(|release| release.get("warning")?.as_str());
        let text = match state {
            ContributionStatus::Submitted => "Event submitted: an operator of this hub will publish or reject it",
            ContributionStatus::OnHold => "Event published: it will be sent when its hold ends",
            _ => warning.unwrap_or("Event published without alerts"),
        };
        let Json(mut response) = success(uri.path(), api.events.ids.number_of(&event), text);
        if let (Some(release), Some(fields)) = (release, response.as_object_mut()) {
            fields.insert("Release".to_owned(), release);
        }
        Ok(Json(response))
    };
    run_to_completion(work).await
}

/// Alias of `/events/publish/{event}`. This server sends no e-mail alerts.
#[utoipa::path(
    post,
    path = "/events/alert/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn alert(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    publish(api, uri, upload).await
}

/// Turns an event into a draft, and withdraws its published versions with class `error`. Publish the draft to share it again.
#[utoipa::path(
    post, path = "/events/unpublish/{event}", tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The event is now a draft, and no hub serves it.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn unpublish(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let name = upload.name()?;
        let draft = move |reader: &EventReader<'_>| {
            let edit = begin_edit_in_portions(reader, name)?.after_tombstone();
            let is_live = reader.contributions().is_live(&edit.entry)?;
            Ok((edit.merge(reader.events, b"{}".to_vec(), false, Revision::default())?, is_live))
        };
        let (pending, is_live) = api.read(&upload.writer, draft).await?;
        // Save the draft first, because it cannot be based on a withdrawn version.
        let event = save(&api, &upload.writer, pending).await?.event;
        let mut text = "Event unpublished: it is a draft now.".to_owned();
        if is_live {
            withdraw(&api, &upload.writer, event, "unpublished by its organisation").await?;
            text = format!("{text} {WITHDRAWN}");
        }
        Ok(success(uri.path(), api.events.ids.number_of(&event), &text))
    };
    run_to_completion(work).await
}

/// Deletes an event's draft. If there is no draft, withdraws the event with class `error`.
#[utoipa::path(
    post, path = "/events/delete/{event}", tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft was deleted, or the event was withdrawn.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let name = upload.name()?;
        let delete_draft = move |reader: &EventReader<'_>| {
            let contributions = reader.contributions();
            let (locked, _, _lock) = lock_own_event(&reader.matching(Vec::new()), name)?;
            let event = locked.contribution.event;
            if locked.contribution.state == ContributionStatus::OnHold {
                contributions.cancel_hold(&locked.contribution)?;
            }
            // Reload the entry, because the event's hold window (its publishing delay) may just have ended.
            let entry = reader.own_contribution(EventName::Uuid(event))?.ok_or_else(ApiError::event_not_found)?;
            if entry.contribution.state == ContributionStatus::Published {
                return Ok((event, None));
            }
            let Some(version) = contributions.published_version(&entry)? else {
                match contributions.withdrawn_version(&entry)? {
                    Some(_) => contributions.discard(&entry)?,
                    None => drop(contributions.queue.remove(&entry)?),
                }
                return Ok((event, Some("Event deleted.")));
            };
            let draft = entry.contribution;
            let authors = draft.published_authors.clone().filter(|_| draft.published == Some(version));
            contributions.queue.close(Contribution { version, authors, source_version: None, ..draft })?;
            Ok((event, Some(DRAFT_DELETED)))
        };
        let (event, text) = api.read(&upload.writer, delete_draft).await?;
        if text.is_none() {
            withdraw(&api, &upload.writer, event, "deleted by its organisation").await?;
        }
        let text = text.map_or_else(|| format!("Event deleted. {WITHDRAWN}"), str::to_owned);
        Ok(success(uri.path(), api.events.ids.number_of(&event), &text))
    };
    run_to_completion(work).await
}

async fn withdraw(api: &Arc<ApiState>, caller: &Caller, uuid: ObjectUuid, reason: &str) -> Result<()> {
    let order = caller.withdrawal(uuid, Class::Error, reason);
    blocking(api, move |api| Ok(api.events.withdrawals.withdraw(&order).map(drop)?)).await
}

/// Alias of `/events/delete/{event}`.
#[utoipa::path(
    delete,
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft was deleted, or the event was withdrawn.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_in_place(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    delete(api, uri, upload).await
}

fn success(path: &str, id: u64, text: &str) -> Json<Value> {
    let id = id.to_string();
    Json(json!({ "saved": true, "success": true, "name": text, "message": text, "url": path, "id": id }))
}
