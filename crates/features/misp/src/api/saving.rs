//! Saves a changed event as a draft, for an operator's review or by publishing it, and tells the author who receives
//! it. A restriction or deletion never waits in a draft: it is applied to the published version at once.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::pad_latency;
use cresset_gateway::{Caller, HttpError};
use cresset_hub::access::AccessAction;
use cresset_hub::error::ServiceError;
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::PublishDocument;
use cresset_hub::publish::response::{PublishResponse, PublishedObject};
use cresset_hub::review::quality::QualityFindings;
use cresset_interop::Format;
use cresset_interop::misp::MispFormat;
use cresset_interop::misp::served::{EventName, Fields, ServedEvent};
use cresset_misp_events::{DraftRestrictions, Revision};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::CtiObject;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::ApiState;
use super::editing::PendingVersion;
use super::error::{ApiError, Result, forbidden_error};
use super::events::stream_event;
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
pub(super) async fn finish_write(
    work: impl Future<Output: IntoResponse + Send + 'static> + Send + 'static,
) -> Response {
    let started = Instant::now();
    let response = cresset_tasks::spawn(work).await.map_err(|_| ApiError::interrupted()).into_response();
    if response.extensions().get().is_some_and(HttpError::is_not_found) {
        pad_latency(started).await;
    }
    response
}

pub(super) async fn run_blocking_with_state<T: Send + 'static>(
    api: &Arc<ApiState>,
    work: impl FnOnce(&ApiState) -> Result<T> + Send + 'static,
) -> Result<T> {
    let api = api.clone();
    cresset_tasks::spawn_blocking(move || work(&api)).await.map_err(|_| ApiError::interrupted())?
}

/// Saves the version that `make` returns, if any, and passes on its other result.
pub(super) async fn prepare_and_save<T: Send + 'static>(
    api: &Arc<ApiState>,
    caller: &Caller,
    make: impl FnOnce(&EventReader<'_>) -> Result<(Option<PendingVersion>, T)> + Send + 'static,
) -> Result<T> {
    let (pending, outcome) = api.run_as_caller(caller, make).await?;
    if let Some(pending) = pending {
        save_submit_or_publish(api, caller, pending).await?;
    }
    Ok(outcome)
}

/// Saves a new or edited MISP event: as a draft if the client did not ask to publish it, by publishing it if the
/// account may, and otherwise for an operator's review. An event whose UUID somebody else has published also goes
/// to review. That event may be hidden from the caller, who learns only that an operator decides.
pub(super) async fn save_submit_or_publish(
    api: &Arc<ApiState>,
    caller: &Caller,
    pending: PendingVersion,
) -> Result<SavedEvent> {
    let event = pending.event;
    let organisation = caller.organisation.uuid;

    // These two checks read the store, so they run on a blocking thread, and only when needed.
    let is_of_others = move |api: &ApiState| Ok(api.contributions.is_owned_by_others(&event, &organisation)?);
    let was_addressed = move |api: &ApiState| Ok(api.publisher.has_named_recipients(&event)?);

    // `is_published` is the client's wish; `publishes` is the account's permission.
    let may_publish = pending.is_published && caller.publishes && !run_blocking_with_state(api, is_of_others).await?;
    if !may_publish {
        return save_unpublished(api, caller.clone(), pending).await;
    }

    // `source_version` is set if a MISP server has amended the event with a note or cluster. That must not release
    // an event that awaits review, nor replace recipients that an operator chose.
    let is_amended = pending.source_version.is_some();
    let awaits_review =
        pending.previous.as_ref().is_some_and(|previous| previous.state == ContributionStatus::Submitted);
    if is_amended && (awaits_review || run_blocking_with_state(api, was_addressed).await?) {
        return save_unpublished(api, caller.clone(), pending).await;
    }

    publish_without_review(api, caller, pending).await
}

async fn save_unpublished(api: &Arc<ApiState>, caller: Caller, mut pending: PendingVersion) -> Result<SavedEvent> {
    let state = if pending.is_published { ContributionStatus::Submitted } else { ContributionStatus::Draft };
    let work = move |api: &ApiState| {
        // Reject documents that could never be published.
        let parse = |document: &[u8]| api.publisher.parse_single_object(document).map_err(ServiceError::from);
        let mut marked = parse(&pending.document)?;
        cancel_hold(api, &pending)?;

        if let Some(restricted) = restrict_published_version(api, &mut pending, &marked)?
            && pending.version <= restricted
        {
            pending.version = ObjectVersion(restricted.0.saturating_add(1));
            let mut revision = Revision::default();
            revision.set_version(pending.version);
            pending.document = revision.apply(&pending.document)?;
            marked = parse(&pending.document)?;
        }

        let contribution = build_contribution(api, &caller, &pending, state.clone());
        api.contributions.save_or_submit(contribution, pending.document, marked)?;
        tracing::info!(account = %caller.id, event = %pending.event.hyphenated(), state = state.name(), "saved an event");
        Ok(SavedEvent { event: pending.event, title: pending.title, state, release: None })
    };
    run_blocking_with_state(api, work).await
}

/// Applies the restrictions and deletions of a `draft` to the event's published version. Returns the version that this makes.
fn restrict_published_version(
    api: &ApiState,
    pending: &mut PendingVersion,
    draft: &CtiObject,
) -> Result<Option<ObjectVersion>> {
    let Some(previous) = pending.previous.as_mut().filter(|previous| previous.published.is_some()) else {
        return Ok(None);
    };
    let Some((version, Some(view))) = api.publisher.open_local_version(&pending.event)? else { return Ok(None) };
    let Some(restrictions) = DraftRestrictions::between(view.units(), &draft.units) else { return Ok(None) };

    let published = MispFormat.rebuild(&view).map_err(ServiceError::internal)?;
    drop(view);
    let next = ObjectVersion(version.0.saturating_add(1));
    let Some(document) = restrictions.apply(&published, next)? else { return Ok(None) };

    // The draft is now based on that version, and outlives the destruction of the earlier one.
    let next = ObjectVersion(api.publisher.publish_restricted_version(&pending.event, document)?.version);
    previous.published = Some(next);
    Ok(Some(next))
}

/// Publishes a version without review, and records it as the contribution of the caller's organisation.
async fn publish_without_review(
    api: &Arc<ApiState>,
    caller: &Caller,
    mut pending: PendingVersion,
) -> Result<SavedEvent> {
    // Share the document instead of moving it: if publishing is delayed, a copy is kept for its organisation to read.
    let document = PublishDocument::from(std::mem::take(&mut pending.document));

    // Claim the event for the organisation first. If publishing fails, the claim is reverted.
    let claimed = build_contribution(api, caller, &pending, ContributionStatus::Published);
    let claim = move |api: &ApiState| {
        cancel_hold(api, &pending)?;
        let previous = api.contributions.claim_ownership(&claimed)?;
        Ok((pending, claimed, previous))
    };
    let (pending, claimed, previous) = run_blocking_with_state(api, claim).await?;

    let publish = async {
        let account = Some(caller.user_number());
        let parameters = PublishParameters { source: Some(caller.source()), account, ..PublishParameters::default() };
        let report = api.publisher.publish_from_gateway(document.clone(), parameters).await?;
        let state = if report.is_unsent() { ContributionStatus::OnHold } else { ContributionStatus::Published };
        build_release_section(&report).map(|release| (state, release))
    };
    let (state, release) = match publish.await {
        Ok(published) => published,
        Err(error) => return Err(revert_claim_and_choose_error(api, claimed, previous, error).await),
    };
    tracing::info!(account = %caller.id, event = %pending.event.hyphenated(), "published an account's event");

    let contribution = build_contribution(api, caller, &pending, state.clone());
    record_and_log_publication(api, caller, contribution, document).await;
    Ok(SavedEvent { event: pending.event, title: pending.title, state, release: Some(release) })
}

/// Records a release and logs the access. The event is published already, so errors do not fail the request.
async fn record_and_log_publication(
    api: &Arc<ApiState>,
    caller: &Caller,
    contribution: Contribution,
    document: PublishDocument,
) {
    let contributions = api.contributions.clone();
    let event = contribution.event;
    let is_on_hold = contribution.state == ContributionStatus::OnHold;
    let record_release = move || contributions.record_release(contribution, is_on_hold, &document);
    if let Ok(Err(error)) = cresset_tasks::spawn_blocking(record_release).await {
        tracing::error!(event = %event.hyphenated(), %error, "cannot record the release; the published event will not be editable");
    }

    let logged = api.run_as_caller(caller, move |reader| Ok(reader.log_access(AccessAction::Published, &event)?));
    if logged.await.is_err() {
        tracing::error!("cannot write to the access log");
    }
}

/// If the previous version is waiting for its hold window to end, cancels it, so that only the corrected version is sent.
fn cancel_hold(api: &ApiState, pending: &PendingVersion) -> Result<()> {
    if let Some(previous) = &pending.previous {
        api.contributions.cancel_hold(previous)?;
    }
    Ok(())
}

/// Reverts the ownership claim on an event after a failed publish; returns the error for the caller.
async fn revert_claim_and_choose_error(
    api: &Arc<ApiState>,
    claimed: Contribution,
    before: Option<ContributionEntry>,
    error: ApiError,
) -> ApiError {
    let disclaim = move |api: &ApiState| {
        api.contributions.revert_claim(&claimed, before)?;
        Ok(api.contributions.is_owned_by_others(&claimed.event, &claimed.organisation)?)
    };
    match run_blocking_with_state(api, disclaim).await {
        Ok(false) => error,
        // Another hub has just published it, and the error might name the owner of a hidden event.
        Ok(true) => forbidden_error(NOT_SAVED),
        Err(error) => error,
    }
}

fn build_contribution(
    api: &ApiState,
    caller: &Caller,
    pending: &PendingVersion,
    state: ContributionStatus,
) -> Contribution {
    Contribution {
        event: pending.event,
        version: pending.version,
        title: pending.title.clone(),
        organisation: caller.organisation.uuid,
        account: caller.id,
        bytes: 0,
        since: api.hub.now(),
        state,
        published: pending.previous.as_ref().and_then(|before| before.published),
        authors: Some(pending.authors.clone()),
        source_version: pending.source_version,
        published_authors: pending.previous.as_ref().and_then(|before| before.published_authors.clone()),
        replaces: pending.previous.as_ref().and_then(|before| before.replaces),
        layout: None,
        source: Some(caller.source()),
    }
}

/// Saves a version, and returns what the caller then sees of its event.
pub(super) async fn save_and_reload(
    api: &Arc<ApiState>,
    caller: &Caller,
    pending: PendingVersion,
) -> Result<Option<ServedEvent>> {
    let name = EventName::Uuid(save_submit_or_publish(api, caller, pending).await?.event);
    api.run_as_caller(caller, move |reader| {
        Ok(reader.open_draft_or_published(name)?.and_then(|event| event.join_portions()))
    })
    .await
}

/// The response to saving a whole event: the event as the caller now sees it, and who gets it.
pub(super) async fn respond_with_saved_event(
    api: &Arc<ApiState>,
    caller: &Caller,
    saved: SavedEvent,
    is_brief: bool,
) -> Result<Response> {
    let name = EventName::Uuid(saved.event);
    let shorten = move |portion: &mut ServedEvent| {
        if is_brief {
            portion.retain_outline();
        }
    };
    let find = move |reader: &EventReader<'_>| {
        let event = match is_brief {
            true => reader.for_brief_response().open_draft_or_published(name)?.map(EventView::into_brief),
            false => reader.open_draft_or_published(name)?,
        };
        Ok(event.map(|event| (event, shorten)))
    };

    let release = Fields::from_iter(saved.release.map(|section| ("Release".to_owned(), section)));
    match stream_event(api.clone(), caller.clone(), release.clone(), find).await {
        Err(error) if error.is_not_found() => {
            // The event is not in the log yet.
            let id = api.events.ids.get_or_assign_id(&saved.event).to_string();
            let event = json!({ "id": id, "uuid": saved.event.hyphenated(), "info": saved.title, "published": false });
            let response = Fields::from_iter([("Event".to_owned(), event)].into_iter().chain(release));
            Ok(Json(response).into_response())
        }
        result => result,
    }
}

pub(super) fn build_success_response(path: &str, message: &str) -> Json<Value> {
    Json(json!({ "saved": true, "success": true, "name": message, "message": message, "url": path }))
}

/// Lists the recipients and counts withheld elements by reason. Adds a `warning` if no other hub receives the event.
fn build_release_section(report: &PublishResponse) -> Result<Value> {
    let refusal = |reason: &str| forbidden_error(format!("Event not published: {reason}."));
    let Some(object) = report.objects.first() else { return Err(refusal("it is empty")) };
    if let Some(reason) = &object.refused {
        return Err(refusal(reason.lines().next().unwrap_or_default()));
    }

    let recipients = collect_recipient_countries(object);
    if object.release.is_none() && recipients.is_empty() && !report.is_unsent() {
        return Err(refusal(&format_withholding_reasons(object)));
    }

    // A unit that is withheld from several hubs counts once.
    let mut units_by_reason = BTreeMap::<&str, BTreeSet<usize>>::new();
    for held in object.hubs.iter().flat_map(|hub| hub.held.iter()) {
        units_by_reason.entry(&held.words).or_default().insert(held.unit.position);
    }
    let held: BTreeMap<_, _> = units_by_reason.into_iter().map(|(reason, units)| (reason, units.len())).collect();

    let goes_out = report.hold.as_ref().map(|hold| hold.due);
    let mut release = json!({ "to": recipients, "queued": object.queued, "held": held, "goes_out": goes_out });
    if let Some(fields) = release.as_object_mut() {
        if !object.quality.is_empty() {
            fields.insert("advice".to_owned(), format_quality_advice(&object.quality).into());
        }
        if report.is_unsent() {
            fields.insert("waits_for".to_owned(), json!(object.causes));
        } else if recipients.is_empty() {
            fields.insert("warning".to_owned(), format_local_only_warning(object).into());
        }
    }
    Ok(release)
}

fn format_local_only_warning(object: &PublishedObject) -> String {
    let earlier = object.earlier.iter().map(|earlier| {
        let outcome = if earlier.notified { "were told that it is superseded" } else { "still serve it" };
        format!(" {} got version {} under {} and {outcome}.", earlier.hubs.join(", "), earlier.version, earlier.tlp)
    });
    format!("Published at this hub only: {}.{}", format_withholding_reasons(object), earlier.collect::<String>())
}

fn format_quality_advice(quality: &QualityFindings) -> Vec<String> {
    let listed = quality
        .listed
        .iter()
        .map(|listed| format!("Likely a false positive: {} is on `{}` ({}).", listed.label, listed.list, listed.entry));
    let guarded = quality
        .guarded
        .iter()
        .map(|finding| format!("Shared, but never blocked: {} is {}.", finding.value, finding.reason));
    let lacks = quality.lacks.iter().map(|lack| format!("The event lacks {}: {}.", lack.what, lack.advice));
    listed.chain(guarded).chain(lacks).collect()
}

/// The countries whose hubs receive at least one part of the event.
pub(crate) fn collect_recipient_countries(object: &PublishedObject) -> BTreeSet<&str> {
    object.hubs.iter().filter(|hub| !hub.released.is_empty()).map(|hub| hub.country.as_str()).collect()
}

/// The reasons why the event's top-level fields, and with them all its content, are withheld from other hubs.
pub(crate) fn format_withholding_reasons(object: &PublishedObject) -> String {
    let of_event = object.hubs.iter().flat_map(|hub| hub.held.iter()).filter(|held| held.unit.position == 0);
    let text: BTreeSet<&str> = of_event.map(|held| held.words.as_str()).collect();
    if text.is_empty() {
        return "there is no other hub".to_owned();
    }
    text.into_iter().collect::<Vec<_>>().join("; ")
}
