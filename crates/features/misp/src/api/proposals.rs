//! Proposals to add, change or delete an attribute. Any account that sees an event and may write can make one; the
//! event's owner accepts or discards it.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, RawPathParams, State};
use cresset_gateway::Caller;
use cresset_interop::misp::served::{ElementKind, EventName, Fields, ServedEvent, is_true};
use cresset_misp_events::{
    Annotated, Annotation, AnnotationTarget, Annotator, Editable, ElementAddition, ElementEdit, NewAnnotation, Page,
};
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use serde_json::{Value, json};

use super::editing::{AnnotationEdit, NOT_THEIRS, PendingVersion, begin_edit, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::params::{self, MispParams};
use super::saving::{build_success_response, prepare_and_save};
use super::state::ResponseItems;
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::ids::{account_organisation, parse_json_uuid};
use crate::reader::{EventReader, EventView, ListingScope};

/// Lists the proposals on all visible events, or on one event whose UUID or number is appended to the path.
#[utoipa::path(get, path = "/shadow_attributes/index", tag = "Proposals", responses((status = 200, description = "The proposals, each wrapped in `ShadowAttribute`.", body = [Value])))]
pub(super) async fn list_proposals(
    State(api): Api,
    caller: Caller,
    path: RawPathParams,
    params: MispParams,
) -> Result<Json<Vec<Value>>> {
    let event = parse_event_in_path(&path)?;
    let mut list = ProposalList::from_params(&params.fields)?;

    let work = move |reader: &EventReader<'_>| {
        let reader = &if list.is_pull() { reader.for_redistribution() } else { reader.clone() };
        match event {
            Some(name) => list.add_event_proposals(reader, name)?,
            None => {
                // Pulling servers get only published proposals.
                let (reader, scope) = match list.is_pull() {
                    true => (reader.clone(), ListingScope::Published),
                    false => (reader.for_unmarked_output(), ListingScope::AsAuthor),
                };
                reader.for_each_annotation(scope, &|kind, _| kind == PROPOSAL, &mut |proposal| {
                    list.add_if_on_page(proposal)
                })?;
            }
        }
        list.items.finish()
    };
    api.run_and_delay_not_found(&caller, work).await.map(Json)
}

/// Reads an event's UUID or number from the first path segment that is not a `name:value` parameter.
fn parse_event_in_path(path: &RawPathParams) -> Result<Option<EventName>> {
    let mut segments = path.iter().flat_map(|(_, tail)| tail.split('/'));
    let Some(name) = segments.find(|segment| !segment.contains(':') && !segment.is_empty()) else { return Ok(None) };

    EventName::parse(name).map(Some).ok_or_else(ApiError::event_not_found)
}

/// Collects the requested page of proposals.
struct ProposalList {
    page: Page,
    /// The earliest timestamp to list.
    since: Option<u64>,
    /// The accepted values of `deleted`.
    deleted_states: Option<Vec<bool>>,
    items: ResponseItems,
    /// The number of matches so far, on any page.
    count: usize,
}

impl ProposalList {
    fn from_params(fields: &Fields) -> Result<Self> {
        let deleted = fields.get("deleted").map(params::as_value_list);
        Ok(Self {
            page: super::state::parse_page(fields)?,
            since: fields.get("timestamp").map(|time| parse_number_or_zero(Some(time))),
            deleted_states: deleted.map(|states| states.iter().map(|state| is_true(Some(state))).collect()),
            items: ResponseItems::default(),
            count: 0,
        })
    }

    /// Whether the request comes from a pulling server. These send `timestamp`.
    fn is_pull(&self) -> bool {
        self.since.is_some()
    }

    /// Adds a proposal if it matches and falls on the page. Breaks once the list is too long for a response.
    fn add_if_on_page(&mut self, proposal: Annotation) -> ControlFlow<()> {
        let is_recent = self.since.is_none_or(|since| parse_number_or_zero(proposal.fields.get("timestamp")) >= since);
        let has_state = self.deleted_states.as_ref().is_none_or(|states| states.contains(&proposal.is_deleted()));

        if !is_recent || !has_state {
            return ControlFlow::Continue(());
        }

        if self.page.holds(self.count) {
            let fields = if self.is_pull() { proposal.into_portable() } else { proposal.fields };
            self.items.push(json!({ PROPOSAL.key(): fields }))?;
        }
        self.count += 1;
        ControlFlow::Continue(())
    }

    fn add_event_proposals(&mut self, reader: &EventReader<'_>, name: EventName) -> Result<()> {
        let event = reader.open_draft_or_published(name)?.ok_or_else(ApiError::event_not_found)?;
        for annotation in reader.load_annotations(ListingScope::AsAuthor, &event)? {
            if annotation.own.kind == PROPOSAL && self.add_if_on_page(annotation).is_break() {
                break;
            }
        }
        Ok(())
    }
}

/// Alias of `/shadow_attributes/index`, used by PyMISP.
#[utoipa::path(get, path = "/shadowAttributes/index", tag = "Proposals", responses((status = 200, description = "The proposals, each wrapped in `ShadowAttribute`.", body = [Value])))]
pub(super) async fn list_proposals_alias(
    api: Api,
    caller: Caller,
    path: RawPathParams,
    params: MispParams,
) -> Result<Json<Vec<Value>>> {
    list_proposals(api, caller, path, params).await
}

/// One proposal.
#[utoipa::path(
    get,
    path = "/shadowAttributes/view/{proposal}",
    tag = "Proposals",
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let found = api.run_and_delay_not_found(&caller, move |reader| find_open_proposal(reader, &params.subject)).await?;
    Ok(Json(json!({ PROPOSAL.key(): found.fields })))
}

/// Imports the proposals that a server has on an event.
#[utoipa::path(
    post,
    path = "/events/pushProposals/{event}",
    tag = "Proposals",
    request_body = [Value],
    responses((status = 200, description = "The number of new or changed proposals.", body = Value))
)]
pub(super) async fn import_pushed_proposals(State(api): Api, upload: Upload) -> JsonResult {
    let name = upload.parse_id_from_path()?;
    let pushed = params::parse_json_within_limit::<Vec<Fields>>(&upload.body)?;
    let (stored, failed) =
        prepare_and_save(&api, &upload.writer, move |reader| merge_pushed_proposals(reader, name, &pushed)).await?;
    let message = match (stored, failed) {
        (0, 0) => "Nothing to update.".to_owned(),
        (_, 0) => format!("{stored} Proposal(s) added."),
        _ => format!(
            "{failed} of the proposals could not be saved: they are incomplete, or their attribute was not found."
        ),
    };
    Ok(Json(json!({ "success": failed == 0, "message": message, "counter": stored })))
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
    let imported =
        prepare_and_save(api, caller, move |reader| merge_pushed_proposals(reader, EventName::Uuid(event), &proposals))
            .await;
    let Err(error) = imported else { return Ok(()) };
    tracing::warn!(event = %event.hyphenated(), "cannot share a MISP server's proposals on an event");
    error.transient_error_message().map_or(Ok(()), Err)
}

/// Merges the proposals that a MISP server has pushed for one event. A proposal suggests adding, changing or
/// deleting an attribute, for the event's owner to accept or discard. Returns the version to save (`None` if
/// nothing changes), and the numbers of stored and failed proposals. One that the hub already has counts as
/// neither.
fn merge_pushed_proposals(
    reader: &EventReader<'_>,
    name: EventName,
    pushed: &[Fields],
) -> Result<(Option<PendingVersion>, (usize, usize))> {
    // Load what the hub already has: the event's notes and proposals, and the attributes that would be changed.
    let mut edit = AnnotationEdit::begin(reader, name)?;
    let event = reader.open_draft_or_published(name)?.ok_or_else(ApiError::event_not_found)?;
    let annotations = reader.load_annotations(ListingScope::AsAuthor, &event)?;
    let existing: HashMap<ObjectUuid, &Annotation> =
        annotations.iter().map(|annotation| (annotation.own.uuid, annotation)).collect();
    let attributes = find_attributes_targeted_by_proposals(&event, pushed);

    // Note who is proposing. A proposal for a new attribute is attached to the event as a whole.
    let organisation = account_organisation(reader.account);
    let whole_event = edit.event.clone();
    let annotator = Annotator { organisation: &organisation, is_server: true, now: reader.now() };

    let mut stored = 0;
    let mut failed = 0;
    for fields in pushed {
        // An unusable proposal is counted, and does not stop the others.
        match parse_pushed_proposal(fields, &whole_event, &attributes, annotator) {
            Some((target, proposal)) => {
                stored += usize::from(stage_proposal_if_newer(&mut edit, &existing, target, proposal))
            }
            None => failed += 1,
        }
    }

    // What a server pushes is meant to be shared at once, whereas a client's edit may create a draft.
    let is_push = true;
    Ok((edit.build_pending_version(is_push)?, (stored, failed)))
}

/// Parses a pushed proposal, and finds the event or attribute that it is about.
fn parse_pushed_proposal<'t>(
    fields: &Fields,
    event: &'t AnnotationTarget,
    attributes: &'t HashMap<ObjectUuid, (AnnotationTarget, Fields)>,
    annotator: Annotator<'_>,
) -> Option<(&'t AnnotationTarget, NewAnnotation)> {
    let (target, attribute) = match parse_changed_attribute_uuid(fields) {
        None => (event, None),
        Some(uuid) => {
            // MISP also pushes proposals on attributes that it has withheld. They repeat the value, so they are not
            // stored.
            let (target, attribute) = attributes.get(&uuid)?;
            (target, Some(attribute))
        }
    };
    Some((target, NewAnnotation::proposal(fields, attribute, annotator, random_uuid()).ok()?))
}

/// Adds a proposal to `edit`, or updates an older copy. Returns whether it was stored.
fn stage_proposal_if_newer(
    edit: &mut AnnotationEdit<'_, '_>,
    existing: &HashMap<ObjectUuid, &Annotation>,
    target: &AnnotationTarget,
    proposal: NewAnnotation,
) -> bool {
    match existing.get(&proposal.uuid) {
        Some(known) if !proposal.is_newer_than(known) => return false,
        Some(known) if edit.contains_annotation(known) => {
            edit.revision.update(PROPOSAL, proposal.uuid, proposal.fields)
        }
        // Only the event's owner may close another organisation's proposal.
        Some(_) if !edit.owns_event() => return false,
        _ => edit.add(target, proposal),
    }
    true
}

/// Returns the attribute that a pushed proposal would change, or `None` if it proposes a new one.
fn parse_changed_attribute_uuid(proposal: &Fields) -> Option<ObjectUuid> {
    if parse_number_or_zero(proposal.get("old_id")) == 0 {
        return None;
    }
    parse_json_uuid(proposal.get("uuid"))
}

/// Finds the visible attributes of `event` that any of `proposals` would change.
fn find_attributes_targeted_by_proposals(
    event: &EventView,
    proposals: &[Fields],
) -> HashMap<ObjectUuid, (AnnotationTarget, Fields)> {
    let uuids: HashSet<ObjectUuid> = proposals.iter().filter_map(parse_changed_attribute_uuid).collect();

    let mut attributes = HashMap::new();
    for portion in event.readable_portions() {
        for element in portion.elements(&|kind, uuid| kind == ElementKind::Attribute && uuids.contains(uuid)) {
            let target = portion.target(&element);
            attributes.insert(target.uuid, (target, element.fields.clone()));
        }
    }
    attributes
}

/// Proposes a new attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/add/{event}",
    tag = "Proposals",
    request_body = Value,
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn propose_new_attribute(State(api): Api, upload: Upload) -> JsonResult {
    let given = upload.parse_fields(PROPOSAL)?;
    Ok(Json(json!({ PROPOSAL.key(): save_proposal(api, upload, ElementKind::Event, given).await? })))
}

/// Proposes to change an attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/edit/{attribute}",
    tag = "Proposals",
    request_body = Value,
    responses((status = 200, description = "Wrapped in `ShadowAttribute`.", body = Value))
)]
pub(super) async fn propose_attribute_change(State(api): Api, upload: Upload) -> JsonResult {
    let given = upload.parse_fields(PROPOSAL)?;
    Ok(Json(json!({ PROPOSAL.key(): save_proposal(api, upload, ElementKind::Attribute, given).await? })))
}

/// Proposes to delete an attribute.
#[utoipa::path(
    post,
    path = "/shadowAttributes/delete/{attribute}",
    tag = "Proposals",
    responses((status = 200, description = "The proposal was saved.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn propose_attribute_deletion(
    State(api): Api,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> JsonResult {
    let given = Fields::from_iter([("proposal_to_delete".to_owned(), true.into())]);
    save_proposal(api, upload, ElementKind::Attribute, given).await?;
    Ok(build_success_response(uri.path(), "The proposal to delete the attribute has been saved"))
}

/// Stores a proposal about the event or attribute that the path names; returns it as it is served.
async fn save_proposal(
    api: Arc<ApiState>,
    upload: Upload,
    kind: ElementKind,
    request_fields: Fields,
) -> Result<Fields> {
    let name = upload.parse_id_from_path()?;
    let store = move |reader: &EventReader<'_>| prepare_proposal(reader, kind, name, &request_fields);
    let (uuid, submitted) = prepare_and_save(&api, &upload.writer, store).await?;

    // If the saved proposal is not visible to the caller, echo what was submitted.
    let reload =
        move |reader: &EventReader<'_>| Ok(reader.find_annotation(&|kind| kind == PROPOSAL, EventName::Uuid(uuid))?);
    Ok(api.run_as_caller(&upload.writer, reload).await?.map_or(submitted, |saved| saved.fields))
}

/// Builds the version that stores a client's proposal. Also returns the proposal's UUID and fields.
fn prepare_proposal(
    reader: &EventReader<'_>,
    kind: ElementKind,
    name: EventName,
    request_fields: &Fields,
) -> Result<(Option<PendingVersion>, (ObjectUuid, Fields))> {
    let found = reader.locate_element(ListingScope::AsAuthor, kind, name)?.ok_or_else(ApiError::event_not_found)?;
    let element = found.element().ok_or_else(ApiError::event_not_found)?;
    let target = found.event.target(&element);

    let organisation = account_organisation(reader.account);
    let annotator = Annotator { organisation: &organisation, is_server: false, now: reader.now() };
    let attribute = if kind == ElementKind::Attribute { Some(element.fields) } else { None };
    let proposal = NewAnnotation::proposal(request_fields, attribute, annotator, random_uuid())?;

    let mut edit = AnnotationEdit::begin(reader, EventName::Uuid(target.event))?;
    let uuid = proposal.uuid;
    let fields = proposal.fields.clone();
    // Repeating a discarded proposal reopens it.
    edit.revision.update(PROPOSAL, uuid, params::pick_fields(&fields, &STATE_FIELDS));
    edit.add(&target, proposal);
    Ok((edit.build_pending_version(annotator.is_server)?, (uuid, fields)))
}

/// Applies a proposal to a draft of its event, and closes it.
#[utoipa::path(
    post,
    path = "/shadowAttributes/accept/{proposal}",
    tag = "Proposals",
    responses((status = 200, description = "The proposal was applied to the draft.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn accept(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    accept_or_discard_proposal(api, upload, Resolution::Accept).await?;
    Ok(build_success_response(uri.path(), "Proposed change accepted."))
}

/// Closes a proposal without applying it. Allowed for its author and the event's owner.
#[utoipa::path(
    post,
    path = "/shadowAttributes/discard/{proposal}",
    tag = "Proposals",
    responses((status = 200, description = "The proposal was closed.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn discard(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    accept_or_discard_proposal(api, upload, Resolution::Discard).await?;
    Ok(build_success_response(uri.path(), "Proposal discarded."))
}

/// A number that MISP writes as a string or as a number; 0 for anything else.
fn parse_number_or_zero(value: Option<&Value>) -> u64 {
    value.and_then(|value| value.as_u64().or_else(|| value.as_str()?.parse().ok())).unwrap_or(0)
}

const PROPOSAL: ElementKind = ElementKind::Proposal;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Resolution {
    Accept,
    Discard,
}

/// Closes the proposal that the path names. An accepted proposal is also applied to a draft of its event.
async fn accept_or_discard_proposal(api: Arc<ApiState>, upload: Upload, resolution: Resolution) -> Result<()> {
    let name = upload.subject.clone();
    let work = move |reader: &EventReader<'_>| {
        let proposal = find_open_proposal(reader, &name)?;
        let now = reader.now();
        let mut annotations = AnnotationEdit::begin(reader, EventName::Uuid(proposal.own.event))?;

        // The event's owner may accept or discard a proposal. Its author may only discard it.
        let is_own_proposal = annotations.contains_annotation(&proposal);
        let is_allowed = annotations.owns_event() || (is_own_proposal && resolution == Resolution::Discard);
        if !is_allowed {
            return Err(forbidden_error(NOT_THEIRS));
        }

        // Another organisation's proposal cannot be edited, so a closed copy supersedes it.
        let closed = proposal.closed(now);
        if is_own_proposal {
            annotations.revision.update(PROPOSAL, closed.uuid, params::pick_fields(&closed.fields, &STATE_FIELDS));
        } else {
            annotations.add(&proposal.own, closed);
        }

        if resolution == Resolution::Discard {
            return Ok((annotations.build_pending_version(false)?, ()));
        }

        let edit = begin_edit(reader, EventName::Uuid(proposal.own.event))?;
        let change = build_proposed_change(&proposal, &edit.view, now)?;
        Ok((Some(edit.merge(reader.events, &change, annotations.revision)?), ()))
    };
    prepare_and_save(&api, &upload.writer, work).await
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
fn find_open_proposal(reader: &EventReader<'_>, name: &str) -> Result<Annotation> {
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

/// The fields that say whether a proposal is open.
const STATE_FIELDS: [&str; 2] = ["timestamp", "deleted"];

fn not_found_error() -> ApiError {
    ApiError::not_found("Invalid proposal.")
}
