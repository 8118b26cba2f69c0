//! Proposals to add, change or delete an attribute. Any account that sees an event and may write can make one; the event's owner accepts or
//! discards it.

use std::collections::HashMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, RawPathParams, State};
use cresset_gateway::Caller;
use cresset_interop::misp::server::{
    Annotation, AnnotationTarget, Annotator, ElementAddition, ElementEdit, ElementKind, EventName, Fields,
    NewAnnotation, is_true,
};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::annotating::AnnotationEdit;
use super::editing::{NOT_THEIRS, PendingVersion, begin_edit, random_uuid};
use super::error::{ApiError, Result, forbidden};
use super::params::MispParams;
use super::read::RESPONSE_BYTES_MAX;
use super::saving::{run_to_completion, success, write};
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, params, schemas};
use crate::ids::uuid_in;
use crate::organisations::organisation_of;
use crate::reader::{EventReader, ListingScope};

const PROPOSAL: ElementKind = ElementKind::Proposal;

/// Lists the proposals on all visible events, or on one event whose UUID or number is appended to the path.
#[utoipa::path(get, path = "/shadow_attributes/index", tag = "Proposals", responses((status = 200, description = "The proposals, each wrapped in `ShadowAttribute`.", body = [Value])))]
pub(super) async fn index(
    State(api): Api,
    caller: Caller,
    path: RawPathParams,
    params: MispParams,
) -> Result<Json<Vec<Value>>> {
    let tail = path.iter().flat_map(|(_, tail)| tail.split('/')).find(|part| !part.contains(':') && !part.is_empty());
    let event = tail
        .map(|name| EventName::parse(name.trim_end_matches(".json")).ok_or_else(ApiError::event_not_found))
        .transpose()?;
    let page = super::read::page(&params.fields)?;
    let since = params.fields.get("timestamp").map(|time| number(Some(time)));
    let states = params.fields.get("deleted").map(params::one_or_many);
    let states: Option<Vec<bool>> = states.map(|all| all.iter().map(|state| is_true(Some(state))).collect());
    // Pulling servers send `timestamp`, and get only published proposals.
    let listing = if since.is_some() { ListingScope::Published } else { ListingScope::AsAuthor };
    let work = move |reader: &EventReader<'_>| {
        let reader = &if since.is_some() { reader.passed_on() } else { reader.clone() };
        let mut lines = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        let mut add = |one: Annotation| {
            let is_requested = since.is_none_or(|since| number(one.fields.get("timestamp")) >= since)
                && states.as_ref().is_none_or(|states| states.contains(&one.is_deleted()));
            if is_requested && page.holds(count) {
                let line = json!({ PROPOSAL.key(): if since.is_some() { one.into_portable() } else { one.fields } });
                bytes += line.to_string().len();
                lines.push(line);
            }
            count += usize::from(is_requested);
            if bytes > RESPONSE_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        match event {
            Some(name) => {
                let event = reader.current(name)?.ok_or_else(ApiError::event_not_found)?;
                let all = reader.annotations(ListingScope::AsAuthor, &event)?;
                let _ = all.into_iter().filter(|one| one.own.kind == PROPOSAL).try_for_each(add);
            }
            None if since.is_none() => {
                reader.unmarked().each_annotation(listing, &|kind, _| kind == PROPOSAL, &mut add)?
            }
            None => reader.each_annotation(listing, &|kind, _| kind == PROPOSAL, &mut add)?,
        }
        if bytes > RESPONSE_BYTES_MAX { Err(ApiError::too_long()) } else { Ok(lines) }
    };
    api.look_up(&caller, work).await.map(Json)
}

/// Alias of `/shadow_attributes/index`, used by PyMISP.
#[utoipa::path(get, path = "/shadowAttributes/index", tag = "Proposals", responses((status = 200, description = "The proposals, each wrapped in `ShadowAttribute`.", body = [Value])))]
pub(super) async fn index_of_clients(
    api: Api,
    caller: Caller,
    path: RawPathParams,
    params: MispParams,
) -> Result<Json<Vec<Value>>> {
    index(api, caller, path, params).await
}

/// One proposal.
#[utoipa::path(
    get,
    path = "/shadowAttributes/view/{proposal}",
    tag = "Proposals",
    params(("proposal" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let found = api.look_up(&caller, move |reader| find(reader, &params.subject)).await?;
    Ok(Json(json!({ PROPOSAL.key(): found.fields })))
}

/// Imports the proposals that a server has on an event.
#[utoipa::path(
    post,
    path = "/events/pushProposals/{event}",
    tag = "Proposals",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = [Value],
    responses((status = 200, description = "The number of new or changed proposals.", body = Value))
)]
pub(super) async fn push(State(api): Api, upload: Upload) -> JsonResult {
    let work = async move {
        let name = upload.name()?;
        let pushed = params::parse::<Vec<Fields>>(&upload.body)?;
        let (stored, failed) = write(&api, &upload.writer, move |reader| import(reader, name, &pushed)).await?;
        let message = match (stored, failed) {
            (0, 0) => "Nothing to update.".to_owned(),
            (_, 0) => format!("{stored} Proposal(s) added."),
            _ => format!(
                "{failed} of the proposals could not be saved: they are incomplete, or their attribute was not found."
            ),
        };
        Ok(Json(json!({ "success": failed == 0, "message": message, "counter": stored })))
    };
    run_to_completion(work).await
}

/// Shares proposals that a connector has read. Those on an event that is hidden or gone are dropped.
///
/// # Errors
/// Fails only on a server error at this hub, in which case the caller should retry.
pub(crate) async fn import_proposals(
    api: &Arc<ApiState>,
    caller: &Caller,
    event: ObjectUuid,
    proposals: Vec<Fields>,
) -> Result<(), String> {
    let imported = write(api, caller, move |reader| import(reader, EventName::Uuid(event), &proposals)).await;
    let Err(error) = imported else { return Ok(()) };
    tracing::warn!(event = %event.hyphenated(), "cannot share a MISP server's proposals on an event");
    error.transient_error_message().map_or(Ok(()), Err)
}

/// Returns the next version, and the numbers of stored and failed proposals.
fn import(
    reader: &EventReader<'_>,
    name: EventName,
    pushed: &[Fields],
) -> Result<(Option<PendingVersion>, (usize, usize))> {
    let mut annotating = AnnotationEdit::begin(reader, name)?;
    let event = reader.current(name)?.ok_or_else(ApiError::event_not_found)?;
    let known = reader.annotations(ListingScope::AsAuthor, &event)?;
    let known: HashMap<ObjectUuid, &Annotation> = known.iter().map(|one| (one.own.uuid, one)).collect();
    let changed = |given: &Fields| uuid_in(given.get("uuid")).filter(|_| number(given.get("old_id")) != 0);
    let mut attributes: HashMap<ObjectUuid, Option<(AnnotationTarget, Fields)>> =
        pushed.iter().filter_map(changed).map(|uuid| (uuid, None)).collect();
    for portion in event.readable() {
        for element in portion.elements(&|kind, uuid| kind == ElementKind::Attribute && attributes.contains_key(uuid)) {
            let target = portion.target(&element);
            attributes.insert(target.uuid, Some((target, element.fields.clone())));
        }
    }
    let organisation = organisation_of(reader.account);
    let whole_event = annotating.event.clone();
    let annotator = Annotator { organisation: &organisation, is_server: true, now: reader.now() };
    let mut stored = 0;
    let mut failed = 0;
    for given in pushed {
        // MISP also pushes proposals on attributes that it has withheld. They repeat the value, so they are not stored.
        let about = match changed(given) {
            Some(uuid) => attributes.get(&uuid).and_then(Option::as_ref).map(|(target, fields)| (target, Some(fields))),
            None => Some((&whole_event, None)),
        };
        let new = about.and_then(|(target, attribute)| {
            Some((target, NewAnnotation::proposal(given, attribute, annotator, random_uuid()).ok()?))
        });
        let Some((target, new)) = new else {
            failed += 1;
            continue;
        };
        match known.get(&new.uuid) {
            Some(known) if !new.is_newer_than(known) => continue,
            Some(known) if annotating.holds(known) => annotating.revision.update(PROPOSAL, new.uuid, new.fields),
            // Only the event's owner may close another organisation's proposal.
            Some(_) if !annotating.owns_event() => continue,
            _ => annotating.add(target, new),
        }
        stored += 1;
    }
    Ok((annotating.finish(true)?, (stored, failed)))
}

/// Proposes a new attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/add/{event}",
    tag = "Proposals",
    params(("event" = String, Path, description = "UUID or number of the event")),
    request_body = Value,
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn add(State(api): Api, upload: Upload) -> JsonResult {
    let given = upload.fields(PROPOSAL)?;
    Ok(Json(json!({ PROPOSAL.key(): run_to_completion(propose(api, upload, ElementKind::Event, given)).await? })))
}

/// Proposes to change an attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/edit/{attribute}",
    tag = "Proposals",
    params(("attribute" = String, Path, description = "UUID or number of the attribute")),
    request_body = Value,
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn edit(State(api): Api, upload: Upload) -> JsonResult {
    let given = upload.fields(PROPOSAL)?;
    Ok(Json(json!({ PROPOSAL.key(): run_to_completion(propose(api, upload, ElementKind::Attribute, given)).await? })))
}

/// Proposes to delete an attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/delete/{attribute}",
    tag = "Proposals",
    params(("attribute" = String, Path, description = "UUID or number of the attribute")),
    responses((status = 200, description = "The proposal was saved.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let given = Fields::from_iter([("proposal_to_delete".to_owned(), true.into())]);
    run_to_completion(propose(api, upload, ElementKind::Attribute, given)).await?;
    Ok(success(uri.path(), "The proposal to delete the attribute has been saved"))
}

/// Stores a proposal about the event or attribute that the path names; returns it as it is served.
async fn propose(api: Arc<ApiState>, upload: Upload, kind: ElementKind, given: Fields) -> Result<Fields> {
    let name = upload.name()?;
    let store = move |reader: &EventReader<'_>| {
        let found = reader.locate(ListingScope::AsAuthor, kind, name)?.ok_or_else(ApiError::event_not_found)?;
        let element = found.element().ok_or_else(ApiError::event_not_found)?;
        let about = found.event.target(&element);
        let organisation = organisation_of(reader.account);
        let annotator = Annotator { organisation: &organisation, is_server: false, now: reader.now() };
        let attribute = (kind == ElementKind::Attribute).then_some(element.fields);
        let new = NewAnnotation::proposal(&given, attribute, annotator, random_uuid())?;
        let mut annotating = AnnotationEdit::begin(reader, EventName::Uuid(about.event))?;
        let uuid = new.uuid;
        let fields = new.fields.clone();
        // Repeating a discarded proposal reopens it.
        annotating.revision.update(PROPOSAL, uuid, pick_state(&fields));
        annotating.add(&about, new);
        Ok((annotating.finish(false)?, (uuid, fields)))
    };
    let (uuid, sent) = write(&api, &upload.writer, store).await?;
    let show = move |reader: &EventReader<'_>| Ok(reader.annotation(&|kind| kind == PROPOSAL, EventName::Uuid(uuid))?);
    Ok(api.read(&upload.writer, show).await?.map_or(sent, |shown| shown.fields))
}

fn pick_state(proposal: &Fields) -> Fields {
    let state = proposal.iter().filter(|(key, _)| ["timestamp", "deleted"].contains(&key.as_str()));
    state.map(|(key, value)| (key.clone(), value.clone())).collect()
}

/// Applies a proposal to a draft of its event, and closes it.
#[utoipa::path(
    post,
    path = "/shadowAttributes/accept/{proposal}",
    tag = "Proposals",
    params(("proposal" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The proposal was applied to the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn accept(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    run_to_completion(close(api, upload, true)).await?;
    Ok(success(uri.path(), "Proposed change accepted."))
}

/// Closes a proposal without applying it. Allowed for its author and the event's owner.
#[utoipa::path(
    post,
    path = "/shadowAttributes/discard/{proposal}",
    tag = "Proposals",
    params(("proposal" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The proposal was closed.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn discard(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    run_to_completion(close(api, upload, false)).await?;
    Ok(success(uri.path(), "Proposal discarded."))
}

async fn close(api: Arc<ApiState>, upload: Upload, is_accepted: bool) -> Result<()> {
    let name = upload.subject.clone();
    let work = move |reader: &EventReader<'_>| {
        let known = find(reader, &name)?;
        let now = reader.now();
        let mut annotating = AnnotationEdit::begin(reader, EventName::Uuid(known.own.event))?;
        if !annotating.owns_event() && (is_accepted || !annotating.holds(&known)) {
            return Err(forbidden(NOT_THEIRS));
        }
        let closed = known.closed(now);
        match annotating.holds(&known) {
            true => annotating.revision.update(PROPOSAL, closed.uuid, pick_state(&closed.fields)),
            false => annotating.add(&known.own, closed),
        }
        if !is_accepted {
            return Ok((annotating.finish(false)?, ()));
        }
        let subject = begin_edit(reader, EventName::Uuid(known.own.event))?;
        let element = subject.shown.element(EventName::Uuid(known.subject)).ok_or_else(none)?;
        let mut proposed = known.proposed();
        known.own.restrict(&mut proposed, Some(&subject.shown.target(&element)));
        let change = match element.kind() {
            ElementKind::Event => {
                proposed.extend(known.fields.get("uuid").map(|uuid| ("uuid".to_owned(), uuid.clone())));
                let new = proposed.get("uuid").and_then(Value::as_str).and_then(EventName::parse);
                if new.is_some_and(|name| subject.shown.element(name).is_some()) {
                    return Err(forbidden("The event has an element with the UUID of this proposal."));
                }
                let attribute = json!(proposed).to_string();
                ElementAddition::of_kind(attribute.as_bytes(), ElementKind::Attribute, random_uuid(), now)?.change
            }
            _ => element.change(ElementEdit::Fields(json!(proposed).to_string().as_bytes()))?,
        };
        Ok((Some(subject.merge(reader.events, &change, annotating.revision)?), ()))
    };
    write(&api, &upload.writer, work).await
}

/// Finds an open proposal by number or UUID. A proposal to change an attribute has that attribute's UUID.
fn find(reader: &EventReader<'_>, name: &str) -> Result<Annotation> {
    let name = EventName::parse(name).ok_or_else(none)?;
    let mut found = None;
    let may_be =
        |kind, identity: &ObjectUuid| kind == PROPOSAL && (matches!(name, EventName::Uuid(_)) || name.is_of(identity));
    reader.each_annotation(ListingScope::AsAuthor, &may_be, &mut |one| {
        let uuid = one.fields.get("uuid").and_then(Value::as_str).and_then(EventName::parse);
        if one.is_deleted() || !(name.is_of(&one.own.uuid) || uuid == Some(name)) {
            return ControlFlow::Continue(());
        }
        found = Some(one);
        ControlFlow::Break(())
    })?;
    found.ok_or_else(none)
}

/// A number that MISP writes as a string or as a number; 0 for anything else.
fn number(value: Option<&Value>) -> u64 {
    value.and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok())).unwrap_or(0)
}

fn none() -> ApiError {
    ApiError::not_found("Invalid proposal.")
}
