//! Adding, editing, publishing, unpublishing and deleting a whole event.

use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequest, OriginalUri, Request, State};
use axum::http::header::CONTENT_LENGTH;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::accounts::KeyScope;
use cresset_gateway::body::read_body;
use cresset_gateway::forwarding::ReadOnlyProcess;
use cresset_hub::withdrawal::Class;
use cresset_interop::convert::is_converted_copy;
use cresset_interop::misp::intake;
use cresset_interop::misp::served::{EventName, is_annotation_event};
use cresset_misp_events::{Contribution as SubmittedEvent, Creator, Revision};
use cresset_policy::ClientKind;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use super::editing::{PendingVersion, begin_edit_with_lazy_view, lock_own_event, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::events::list_events;
use super::params::{BODY_BYTES_MAX, MispParams};
use super::saving::{
    NOT_SAVED, SavedEvent, finish_write, respond_with_saved_event, run_blocking_with_state, save_submit_or_publish,
};
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus};
use crate::ids::account_organisation;
use crate::reader::EventReader;

/// Events up to this size release their upload permit early, so that many can be batched under one signature of the hub's log.
const SMALL_BYTES_MAX: usize = 64 << 10;

const CONVERTED: &str = "A hub made this event from an object of another format, so it is shared already. Put additions into an event \
                         of your own.";
const VERSION_WITHDRAWN: &str =
    "This version of the event was withdrawn. Correct it, and add it with a later timestamp.";

/// Adds an event: as a draft or, if it is marked as published, to be shared.
#[utoipa::path(
    post,
    path = "/events/add",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn add_event(State(api): Api, upload: Upload) -> Result<Response> {
    let Upload { writer, is_brief, body, mut _permit, .. } = upload;
    if body.len() <= SMALL_BYTES_MAX {
        _permit = None;
    }

    let work = move |reader: &EventReader<'_>| claim_new_event(reader, parse_new_event(reader, body)?);

    let pending = api.run_as_caller(&writer, work).await?;
    let saved = save_submit_or_publish(&api, &writer, pending).await?;
    // The response may have to wait for its turn, and must not hold up other uploads meanwhile.
    _permit = None;
    respond_with_saved_event(&api, &writer, saved, is_brief).await
}

/// Parses the JSON of a MISP event that a client wants to add, and settles which organisation counts as its
/// creator. Refuses the two kinds of event that only a hub may create.
fn parse_new_event(reader: &EventReader<'_>, body: Vec<u8>) -> Result<SubmittedEvent> {
    // Only an account of the kind `Organisation` may name another creator. For all others, their own organisation
    // overwrites it.
    let organisation = account_organisation(reader.account);
    let creator = match reader.account.kind {
        ClientKind::Organisation => Creator::IfUnnamed(&organisation),
        _ => Creator::Always(&organisation),
    };

    // As in MISP, each event that is added without a UUID is a new one.
    let body = intake::normalise(body, None)?.document;
    let event = SubmittedEvent::read(body, creator, random_uuid(), reader.now())?;

    // The hub keeps notes on other organisations' events in special events, which it recognises by their UUID.
    if is_annotation_event(&event.uuid) {
        return Err(ApiError::bad_request("UUIDs of this form are reserved for notes and proposals: use another."));
    }

    // A hub made this event from another format, such as STIX. Adding it would duplicate the original.
    if is_converted_copy(&event.uuid, &event.document) {
        return Err(forbidden_error(CONVERTED));
    }
    Ok(event)
}

/// Reserves the UUID of a MISP event that a client is adding, and returns the event ready to save. The result holds
/// a lock on the UUID until it is saved. Fails if the caller can see an event with this UUID, or if the caller's
/// own organisation is using it.
fn claim_new_event(reader: &EventReader<'_>, event: SubmittedEvent) -> Result<PendingVersion> {
    let SubmittedEvent { uuid, version, title, is_published, document } = event;

    // Lock first, so that two requests cannot both find the UUID free.
    let lock = reader.contributions().try_lock(uuid).ok_or_else(|| forbidden_error(NOT_SAVED))?;
    if reader.with_other_formats().open_draft_or_published(EventName::Uuid(uuid))?.is_some() {
        return Err(ApiError::event_exists(&uuid));
    }

    // Beyond that, check only this organisation's earlier submissions. If another organisation's hidden event has
    // the UUID, an error would reveal that event.
    let previous = match reader.find_and_reconcile_own_contribution(EventName::Uuid(uuid))? {
        Some(entry) => authorise_uuid_reuse(reader, entry, version)?,
        None => None,
    };

    // A MISP server sends its custom clusters (such as threat actors) ahead of the event. Embed them now.
    let mut clusters = Revision::default();
    clusters
        .attach_clusters(&document, None, &|tag| reader.events.clusters.get(&reader.account.organisation.uuid, tag))?;

    Ok(PendingVersion {
        event: uuid,
        version,
        title,
        is_published,
        document: if clusters.is_empty() { document } else { clusters.apply(&document)? },
        previous,
        authors: vec![reader.account.id],
        source_version: None,
        _lock: lock,
    })
}

/// Checks that a new event may take the UUID of `entry`, an event that the caller's organisation submitted earlier.
/// The usual case is an event that was withdrawn for a mistake and is now added again, corrected. Returns the
/// earlier record if the new event replaces it in this way, and `None` if there is nothing to replace.
fn authorise_uuid_reuse(
    reader: &EventReader<'_>,
    entry: ContributionEntry,
    version: ObjectVersion,
) -> Result<Option<Contribution>> {
    let contributions = reader.contributions();
    let withdrawn = contributions.find_withdrawn_version(&entry)?;
    let mut previous = entry.contribution;

    // Never overwrite a colleague's event that is hidden from the caller.
    if previous.state != ContributionStatus::Published {
        return Err(forbidden_error(NOT_SAVED));
    }
    let Some(withdrawn) = withdrawn else {
        // It was not withdrawn, so the UUID is free only if no published version of it exists.
        if contributions.is_uuid_taken(&previous.event)? {
            return Err(forbidden_error(NOT_SAVED));
        }
        return Ok(None);
    };

    // Reject the withdrawn version, which a MISP server would otherwise push again automatically.
    if version <= withdrawn {
        // Only the submitter learns of the withdrawal. Others get the general refusal.
        let is_submitter = previous.account == reader.account.id;
        return Err(forbidden_error(if is_submitter { VERSION_WITHDRAWN } else { NOT_SAVED }));
    }

    previous.replaces = Some(withdrawn);
    Ok(Some(previous))
}

const WITHDRAWN: &str =
    "Every hub stops serving it, and keeps a hidden copy; `POST /withdrawals` can have those destroyed.";

/// Edits an event, or creates the next version of a published one. Elements are matched by UUID; the newer wins, and omitted ones
/// are kept.
#[utoipa::path(
    post,
    path = "/events/edit/{event}",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "The event was saved as a draft, submitted to an operator, or published.", body = schemas::SaveEventResponse))
)]
pub(super) async fn edit_event(State(api): Api, mut upload: Upload) -> Result<Response> {
    let name = upload.parse_id_from_path()?;
    let is_push = upload.is_push;
    let change = std::mem::take(&mut upload.body);
    let merge = move |reader: &EventReader<'_>| {
        begin_edit_with_lazy_view(reader, name)?.merge(reader.events, change, is_push, Revision::default())
    };
    let pending = api.run_as_caller(&upload.writer, merge).await?;
    let saved = save_submit_or_publish(&api, &upload.writer, pending).await?;
    // The response may have to wait for its turn, and must not hold up other uploads meanwhile.
    upload._permit = None;
    respond_with_saved_event(&api, &upload.writer, saved, upload.is_brief).await
}

/// Alias of `/events/edit/{event}`.
#[utoipa::path(
    method(post, put),
    path = "/events/{event}",
    tag = "Events",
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
    tag = "Events",
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn publish_or_submit_event(
    State(api): Api,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let (event, pending) = api.run_as_caller(&upload.writer, move |reader| prepare_publication(reader, name)).await?;
    let Some(pending) = pending else {
        return Ok(build_response_with_id(&api, uri.path(), &event, "Event published already"));
    };

    let saved = save_submit_or_publish(&api, &upload.writer, pending).await?;
    Ok(build_publish_response(&api, uri.path(), saved))
}

/// Tells the author whether the event was published, held or submitted, and who receives it.
fn build_publish_response(api: &ApiState, path: &str, saved: SavedEvent) -> Json<Value> {
    let SavedEvent { event, state, release, .. } = saved;
    let warning = release.as_ref().and_then(|release| release.get("warning")?.as_str());
    let has_hold = release.as_ref().and_then(|release| release.get("waits_for")) == Some(&json!(["hold"]));
    let message = match state {
        ContributionStatus::Submitted => "Event submitted: an operator of this hub will publish or reject it",
        ContributionStatus::OnHold if has_hold => "Event published: it will be sent when its hold ends",
        ContributionStatus::OnHold => "Event accepted: it waits at this hub, for the cause in `waits_for`",
        _ => warning.unwrap_or("Event published without alerts"),
    };

    let Json(mut response) = build_response_with_id(api, path, &event, message);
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
    tag = "Events",
    responses((status = 200, description = "Whether the event was published, delayed by the hold window, or submitted for review.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn publish_event_alias(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    publish_or_submit_event(api, uri, upload).await
}

/// Turns an event into a draft, and withdraws its published versions with class `error`. Publish the draft to share it again.
#[utoipa::path(
    post, path = "/events/unpublish/{event}", tag = "Events",
    responses((status = 200, description = "The event is now a draft, and no hub serves it.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn unpublish_event(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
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
    Ok(build_response_with_id(&api, uri.path(), &event, &text))
}

/// Deletes an event with its draft, and withdraws its published versions with class `error`.
#[utoipa::path(
    post, path = "/events/delete/{event}", tag = "Events",
    responses((status = 200, description = "The event is deleted, and no hub serves it.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_event(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let (event, is_live) = api.run_as_caller(&upload.writer, move |reader| delete_draft(reader, name)).await?;

    let mut text = "Event deleted.".to_owned();
    if is_live {
        withdraw_event(&api, &upload.writer, event, "deleted by its organisation").await?;
        text = format!("{text} {WITHDRAWN}");
    }
    Ok(build_response_with_id(&api, uri.path(), &event, &text))
}

/// Deletes the unpublished version of an event of the caller's organisation. Returns whether a published one remains.
fn delete_draft(reader: &EventReader<'_>, name: EventName) -> Result<(ObjectUuid, bool)> {
    let contributions = reader.contributions();
    let (entry, _, _lock) = lock_own_event(&reader.with_element_filter(Vec::new()), name)?;
    let event = entry.contribution.event;
    contributions.cancel_hold(&entry.contribution)?;
    contributions.end_submission(&entry.contribution)?;

    // Reload the entry, because the event's hold window (its publishing delay) may just have ended.
    let entry =
        reader.find_and_reconcile_own_contribution(EventName::Uuid(event))?.ok_or_else(ApiError::event_not_found)?;
    let is_live = contributions.is_live(&entry)?;
    if !is_live && contributions.find_withdrawn_version(&entry)?.is_none() {
        contributions.queue.remove_if_unchanged(&entry)?;
    } else if entry.contribution.state != ContributionStatus::Published {
        contributions.discard_draft_and_hold(&entry)?;
    }
    Ok((event, is_live))
}

async fn withdraw_event(api: &Arc<ApiState>, caller: &Caller, uuid: ObjectUuid, reason: &str) -> Result<()> {
    let request = caller.build_withdrawal_request(uuid, Class::Error, reason);
    run_blocking_with_state(api, move |api| Ok(api.events.withdrawals.withdraw(&request).map(drop)?)).await
}

/// Alias of `/events/delete/{event}`.
#[utoipa::path(
    delete,
    path = "/events/{event}",
    tag = "Events",
    responses((status = 200, description = "The event is deleted, and no hub serves it.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_event_alias(api: Api, uri: OriginalUri, upload: Upload) -> JsonResult {
    delete_event(api, uri, upload).await
}

fn build_response_with_id(api: &ApiState, path: &str, event: &ObjectUuid, text: &str) -> Json<Value> {
    let id = api.events.ids.get_or_assign_id(event).to_string();
    Json(json!({ "saved": true, "success": true, "name": text, "message": text, "url": path, "id": id }))
}

/// The keys that an event has, and no filter.
#[derive(Deserialize)]
struct EventKeys {
    #[serde(rename = "Event")]
    event: Option<IgnoredAny>,
    info: Option<IgnoredAny>,
}

/// Alias of `/events/index`. If the body is an event, alias of `/events/add`, which needs the right to write.
#[utoipa::path(
    method(get, post),
    path = "/events",
    tag = "Events",
    request_body = schemas::RestSearchFilters,
    responses(
        (status = 200, description = "One entry per event.", body = [schemas::EventListItem]),
        (status = 304, description = "The list still matches the `ETag` in `If-None-Match`.")
    )
)]
pub(super) async fn list_or_add_events(api: Api, caller: Caller, mut request: Request) -> Result<Response> {
    if request.method() == Method::POST && has_event_body(&mut request).await? {
        // The route itself is open to read-only keys.
        if request.extensions().get() != Some(&KeyScope::Full) {
            return Err(forbidden_error("This key is read-only. Add the event with a key that may write."));
        }
        if request.extensions().get::<ReadOnlyProcess>().is_some() {
            return Err(ApiError::new(StatusCode::MISDIRECTED_REQUEST, "Only the writer adds events."));
        }

        let upload = Upload::from_request(request, &api.0).await?;
        return Ok(finish_write(add_event(api, upload)).await);
    }

    let headers = request.headers().clone();
    let params = MispParams::from_request(request, &()).await?;
    list_events(api, caller, headers, params).await
}

/// Whether the body is an event. It stays in the request.
async fn has_event_body(request: &mut Request) -> Result<bool> {
    // Filters cannot be so large, and such a body must be read under the limits for uploads.
    let length = request.headers().get(CONTENT_LENGTH).and_then(|length| length.to_str().ok()?.parse().ok());
    if length > Some(BODY_BYTES_MAX) {
        return Ok(true);
    }

    let body = read_body(std::mem::take(request.body_mut()), BODY_BYTES_MAX).await?;
    let keys = serde_json::from_slice::<EventKeys>(&body);
    *request.body_mut() = Body::from(body);
    Ok(keys.is_ok_and(|keys| keys.event.is_some() || keys.info.is_some()))
}
