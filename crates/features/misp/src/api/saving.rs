//! Saving a changed event: as a draft, for an operator's review, or by publishing it.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use cresset_gateway::Caller;
use cresset_hub::access::AccessAction;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::PublishDocument;
use cresset_interop::misp::server::{EventName, Fields, ServedEvent};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::ApiState;
use super::editing::PendingVersion;
use super::error::{ApiError, Result, forbidden};
use super::events::document;
use super::read::pad_not_found;
use super::release::release;
use crate::contributions::{Contribution, ContributionEntry, ContributionStatus};
use crate::reader::{EventReader, EventView};

/// A deliberately vague error, used if another account is adding the event or a colleague's event is hidden from the caller.
pub(super) const NOT_SAVED: &str = "Event could not be saved.";

pub(super) struct SavedEvent {
    pub(super) event: ObjectUuid,
    pub(super) title: String,
    pub(super) state: ContributionStatus,
    /// The `Release` section of the response, if the event was published.
    pub(super) release: Option<Value>,
}

/// Finishes a write even if the client disconnects, and pads not-found latency.
pub(super) async fn run_to_completion<T: Send + 'static>(
    work: impl Future<Output = Result<T>> + Send + 'static,
) -> Result<T> {
    let started = Instant::now();
    pad_not_found(started, cresset_tasks::spawn(work).await.map_err(|_| ApiError::interrupted())?).await
}

pub(super) async fn blocking<T: Send + 'static>(
    api: &Arc<ApiState>,
    work: impl FnOnce(&ApiState) -> Result<T> + Send + 'static,
) -> Result<T> {
    let api = api.clone();
    cresset_tasks::spawn_blocking(move || work(&api)).await.map_err(|_| ApiError::interrupted())?
}

/// Saves the version that `make` returns, if any, and passes on its other result.
pub(super) async fn write<T: Send + 'static>(
    api: &Arc<ApiState>,
    caller: &Caller,
    make: impl FnOnce(&EventReader<'_>) -> Result<(Option<PendingVersion>, T)> + Send + 'static,
) -> Result<T> {
    let (pending, outcome) = api.read(caller, make).await?;
    if let Some(pending) = pending {
        save(api, caller, pending).await?;
    }
    Ok(outcome)
}

/// Saves a document as a draft, submits it for review, or publishes it, depending on the request and the account's permissions.
///
/// An event whose UUID somebody else has published also goes to review. That event may be hidden from the caller, who learns only that an
/// operator decides.
pub(super) async fn save(api: &Arc<ApiState>, caller: &Caller, pending: PendingVersion) -> Result<SavedEvent> {
    let event = pending.event;
    let organisation = caller.organisation.uuid;
    let is_of_others = move |api: &ApiState| Ok(api.contributions.is_of_others(&event, &organisation)?);
    let was_addressed = move |api: &ApiState| Ok(api.publisher.was_addressed(&event)?);
    let may_publish = pending.is_published && caller.publishes && !blocking(api, is_of_others).await?;
    if !may_publish {
        return keep(api, caller.clone(), pending).await;
    }

    // Adding a note or cluster must not release an event that awaits review, nor replace recipients that an
    // operator chose.
    let is_amended = pending.source_version.is_some();
    let awaits_review = pending.before.as_ref().is_some_and(|previous| previous.state == ContributionStatus::Submitted);
    if is_amended && (awaits_review || blocking(api, was_addressed).await?) {
        return keep(api, caller.clone(), pending).await;
    }

    publish_now(api, caller, pending).await
}

async fn keep(api: &Arc<ApiState>, caller: Caller, pending: PendingVersion) -> Result<SavedEvent> {
    let state = if pending.is_published { ContributionStatus::Submitted } else { ContributionStatus::Draft };
    let work = move |api: &ApiState| {
        // Reject documents that could never be published.
        let marked = api.publisher.parse_one(&pending.document).map_err(ServiceError::from)?;
        cancel_hold(api, &pending)?;
        let contribution = contribution(api, &caller, &pending, state.clone());
        api.contributions.save(contribution, pending.document, Some(marked))?;
        tracing::info!(account = %caller.id, event = %pending.event.hyphenated(), state = state.name(), "saved an event");
        Ok(SavedEvent { event: pending.event, title: pending.title, state, release: None })
    };
    blocking(api, work).await
}

/// Publishes a version without review, and records it as the contribution of the caller's organisation.
async fn publish_now(api: &Arc<ApiState>, caller: &Caller, mut pending: PendingVersion) -> Result<SavedEvent> {
    // Share the document instead of moving it: if publishing is delayed, a copy is kept for its organisation to read.
    let document = PublishDocument::from(std::mem::take(&mut pending.document));

    // Claim the event for the organisation first. If publishing fails, the claim is reverted.
    let claimed = contribution(api, caller, &pending, ContributionStatus::Published);
    let claim = move |api: &ApiState| {
        cancel_hold(api, &pending)?;
        let previous = api.contributions.claim(&claimed)?;
        Ok((pending, claimed, previous))
    };
    let (pending, claimed, previous) = blocking(api, claim).await?;

    let published = api.publisher.publish_from_gateway(document.clone()).await;
    let published = published.map_err(ApiError::from).and_then(|report| Ok((release(&report)?, report)));
    let (release, report) = match published {
        Ok(published) => published,
        Err(error) => return Err(disclaim(api, claimed, previous, error).await),
    };
    let state = if report.hold.is_some() { ContributionStatus::OnHold } else { ContributionStatus::Published };
    tracing::info!(account = %caller.id, event = %pending.event.hyphenated(), "published an account's event");

    let contribution = contribution(api, caller, &pending, state.clone());
    let contributions = api.contributions.clone();
    let event = pending.event;
    let is_on_hold = state == ContributionStatus::OnHold;
    let record_release = move || contributions.record_release(contribution, is_on_hold, &document);
    if let Ok(Err(error)) = cresset_tasks::spawn_blocking(record_release).await {
        // It is published already, so the request must not fail.
        tracing::error!(event = %event.hyphenated(), %error, "cannot record the release; the published event will not be editable");
    }

    let logged = api.read(caller, move |reader| Ok(reader.record(AccessAction::Published, &event)?));
    if logged.await.is_err() {
        tracing::error!("cannot write to the access log");
    }

    Ok(SavedEvent { event, title: pending.title, state, release: Some(release) })
}

/// If the previous version is waiting for its hold window to end, cancels it, so that only the corrected version is sent.
fn cancel_hold(api: &ApiState, pending: &PendingVersion) -> Result<()> {
    if let Some(previous) = &pending.before
        && previous.state == ContributionStatus::OnHold
    {
        api.contributions.cancel_hold(previous)?;
    }
    Ok(())
}

/// Reverts the ownership claim on an event after a failed publish; returns the error for the caller.
async fn disclaim(
    api: &Arc<ApiState>,
    claimed: Contribution,
    before: Option<ContributionEntry>,
    error: ApiError,
) -> ApiError {
    let disclaim = move |api: &ApiState| {
        api.contributions.disclaim(&claimed, before)?;
        Ok(api.contributions.is_of_others(&claimed.event, &claimed.organisation)?)
    };
    match blocking(api, disclaim).await {
        Ok(false) => error,
        // Another hub has just published it, and the error might name the owner of a hidden event.
        Ok(true) => forbidden(NOT_SAVED),
        Err(error) => error,
    }
}

fn contribution(api: &ApiState, caller: &Caller, pending: &PendingVersion, state: ContributionStatus) -> Contribution {
    Contribution {
        event: pending.event,
        version: pending.version,
        title: pending.title.clone(),
        organisation: caller.organisation.uuid,
        account: caller.id,
        bytes: 0,
        since: api.hub.now(),
        state,
        published: pending.before.as_ref().and_then(|before| before.published),
        authors: Some(pending.authors.clone()),
        source_version: pending.source_version,
        published_authors: pending.before.as_ref().and_then(|before| before.published_authors.clone()),
        replaces: pending.before.as_ref().and_then(|before| before.replaces),
        layout: None,
    }
}

/// What the caller sees of an event that was saved.
pub(super) async fn show(api: &Arc<ApiState>, caller: &Caller, saved: &SavedEvent) -> Result<Option<ServedEvent>> {
    let name = EventName::Uuid(saved.event);
    api.read(caller, move |reader| Ok(reader.current(name)?.and_then(|event| event.whole()))).await
}

/// The response to saving a whole event: the event as the caller now sees it, and who gets it.
pub(super) async fn respond(
    api: &Arc<ApiState>,
    caller: &Caller,
    saved: SavedEvent,
    is_brief: bool,
) -> Result<Response> {
    let name = EventName::Uuid(saved.event);
    let find = move |reader: &EventReader<'_>| {
        let change = move |portion: &mut ServedEvent| {
            if is_brief {
                portion.retain_outline();
            }
        };
        let event =
            if is_brief { reader.brief().current(name)?.map(EventView::brief) } else { reader.current(name)? };
        Ok(event.map(|event| (event, change)))
    };

    let mut release = Fields::new();
    if let Some(section) = saved.release {
        release.insert("Release".to_owned(), section);
    }

    match document(api.clone(), caller.clone(), release.clone(), find).await {
        Err(error) if error.is_not_found() => {
            // The event is not in the log yet, so return a minimal response.
            let event = json!({
                "id": api.events.ids.number_of(&saved.event).to_string(),
                "uuid": saved.event.hyphenated(),
                "info": saved.title,
                "published": false,
            });
            let mut response = Fields::from_iter([("Event".to_owned(), event)]);
            response.extend(release);
            Ok(Json(response).into_response())
        }
        result => result,
    }
}

pub(super) fn success(path: &str, message: &str) -> Json<Value> {
    Json(json!({ "saved": true, "success": true, "name": message, "message": message, "url": path }))
}
