//! Analyst data: notes, opinions and relationships, as clients write them and as MISP servers synchronise them.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, Path, State};
use cresset_gateway::Caller;
use cresset_interop::misp::served::{ElementKind, EventName, Fields};
use cresset_misp_events::{Annotation, AnnotationTarget, Annotator, NewAnnotation};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::editing::{AnnotationEdit, PendingVersion, random_uuid};
use super::error::{ApiError, Result, forbidden_error};
use super::params::{self, MispParams};
use super::saving::{build_success_response, prepare_and_save};
use super::state::ResponseItems;
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::ids::{account_organisation, parse_json_uuid};
use crate::reader::{EventReader, ListingScope};

/// The element kinds that analyst data can refer to, besides other analyst data.
const SUBJECTS: [ElementKind; 5] =
    [ElementKind::Event, ElementKind::Attribute, ElementKind::Object, ElementKind::Report, ElementKind::Cluster];
/// Maximum nested replies per request. Each is saved separately.
const NESTED_MAX: usize = 100;
/// Largest list of analyst data that a server offers: some 250,000 entries.
const OFFERED_BYTES_MAX: usize = 16 << 20;

/// Times of last change by type and UUID.
type AnalystDataVersions = BTreeMap<String, BTreeMap<String, String>>;

/// Modification times of all published notes, opinions and relationships, for servers that pull.
#[utoipa::path(
    method(get, post),
    path = "/analyst_data/indexMinimal",
    tag = "Analyst data",
    request_body = schemas::CreatorFilter,
    responses((status = 200, description = "Times by type and UUID.", body = Value))
)]
pub(super) async fn list_modification_times(
    State(api): Api,
    caller: Caller,
    params: MispParams,
) -> Result<Json<AnalystDataVersions>> {
    let rules = params.fields.get("orgc_name").cloned().unwrap_or_default();
    let work = move |reader: &EventReader<'_>| {
        let rules = params::as_value_list(&rules).iter().filter_map(Value::as_str);
        let (refused, wanted): (Vec<&str>, Vec<&str>) = rules.partition(|rule| rule.starts_with('!'));

        let mut versions = AnalystDataVersions::new();
        let reader = reader.for_redistribution();
        reader.for_each_annotation(ListingScope::Published, &|kind, _| kind.is_analyst_data(), &mut |annotation| {
            if is_creator_selected(&annotation, &wanted, &refused) {
                let of_kind = versions.entry(annotation.own.kind.key().to_owned()).or_default();
                of_kind.insert(annotation.own.uuid.hyphenated(), annotation.modified());
            }
            ControlFlow::Continue(())
        })?;
        Ok(versions)
    };

    api.read_bulk(&caller, work).await.map(Json)
}

/// Whether an annotation's creator is among `wanted` (or that is empty), and not among `refused`.
fn is_creator_selected(annotation: &Annotation, wanted: &[&str], refused: &[&str]) -> bool {
    let names = ["name", "uuid"].map(|key| annotation.fields.get("Orgc")?.get(key)?.as_str());
    let is_creator = |rule: &&str| names.contains(&Some(rule.strip_prefix('!').unwrap_or(rule)));
    (wanted.is_empty() || wanted.iter().any(is_creator)) && !refused.iter().any(is_creator)
}

/// Lists published analyst data of one type, optionally filtered by `uuid`.
#[utoipa::path(
    method(get, post),
    path = "/analyst_data/index/{type}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "`Note`, `Opinion` or `Relationship`", example = "Note")),
    responses((status = 200, description = "The items, each wrapped in an object with its type as the key.", body = [Value]))
)]
pub(super) async fn list_published_items(
    State(api): Api,
    caller: Caller,
    params: MispParams,
) -> Result<Json<Vec<Value>>> {
    let kind = parse_kind(&params.subject)?;
    let uuids = params.fields.get("uuid").map(params::as_value_list);
    let uuids = uuids.map(|all| all.iter().filter_map(|uuid| parse_json_uuid(Some(uuid))).collect::<HashSet<_>>());
    let work = move |reader: &EventReader<'_>| {
        let is_wanted =
            |found, uuid: &ObjectUuid| found == kind && uuids.as_ref().is_none_or(|uuids| uuids.contains(uuid));
        let mut items = ResponseItems::default();
        reader.for_redistribution().for_each_annotation(ListingScope::Published, &is_wanted, &mut |annotation| {
            items.push(json!({ kind.key(): annotation.into_portable() }))
        })?;
        items.finish()
    };
    api.run_as_caller(&caller, work).await.map(Json)
}

/// One note, opinion or relationship.
#[utoipa::path(
    get,
    path = "/analyst_data/view/{type}/{data}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "The type of analyst data, or `all`", example = "all"), ("data" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The item, with its type as the key.", body = Value))
)]
pub(super) async fn view_item(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let name = EventName::parse(&params.subject).ok_or_else(not_found_error)?;
    respond_with_annotation(api, caller, name).await
}

/// Selects the offered items that a server should push: absent or hidden items, and newer versions of the organisation's own.
#[utoipa::path(
    post,
    path = "/analyst_data/filterAnalystDataForPush",
    tag = "Analyst data",
    request_body = Value,
    responses((status = 200, description = "Times by type and UUID.", body = Value)),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn select_items_to_push(State(api): Api, upload: Upload) -> Result<Json<AnalystDataVersions>> {
    let mut offered = parse_offered_analyst_data(&upload.body)?;

    let work = move |reader: &EventReader<'_>| {
        reader.for_each_annotation(ListingScope::AsAuthor, &|kind, _| kind.is_analyst_data(), &mut |known| {
            drop_offer_unless_owner_update(reader, &known, &mut offered);
            ControlFlow::Continue(())
        })?;
        Ok(offered)
    };

    api.run_as_caller(&upload.writer, work).await.map(Json)
}

/// Removes a known item from an offer, unless the offer is newer and from the organisation that submitted the item.
fn drop_offer_unless_owner_update(reader: &EventReader<'_>, known: &Annotation, offered: &mut AnalystDataVersions) {
    let uuid = known.own.uuid.hyphenated();
    let Some(offers) = offered.get_mut(known.own.kind.key()) else { return };
    let Some(offered_time) = offers.get(&uuid) else { return };

    let queue = &reader.contributions().queue;
    let is_own = || matches!(queue.find(&known.own.holder, &reader.account.organisation.uuid), Ok(Some(_)));
    if *offered_time <= known.modified() || !is_own() {
        offers.remove(&uuid);
    }
}

/// Parses the list of analyst data that a server offers to push.
fn parse_offered_analyst_data(body: &[u8]) -> Result<AnalystDataVersions> {
    let invalid = || {
        ApiError::bad_request(format!(
            "The body must list modification times by type and UUID, in at most {OFFERED_BYTES_MAX} bytes."
        ))
    };

    match body.trim_ascii() {
        // PHP encodes an empty object as `[]`.
        b"[]" => Ok(AnalystDataVersions::new()),
        body if body.len() > OFFERED_BYTES_MAX => Err(invalid()),
        body => serde_json::from_slice(body).map_err(|_| invalid()),
    }
}

/// Imports a note, opinion or relationship that a server pushes; it is shared as far as its subject and its distribution allow.
#[utoipa::path(
    post,
    path = "/analyst_data/pushAnalystData",
    tag = "Analyst data",
    request_body = Value,
    responses((status = 200, description = "The analyst data was stored.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn import_pushed_item(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let body: Fields = params::parse_json_within_limit(&upload.body)?;
    let wrapped =
        ElementKind::ANALYST_DATA.into_iter().find_map(|kind| Some((kind, body.get(kind.key())?.as_object()?)));
    let (kind, fields) =
        wrapped.ok_or_else(|| ApiError::bad_request("The body has no `Note`, `Opinion` or `Relationship`."))?;
    let subject_type = parse_subject_kind(fields.get("object_type").and_then(Value::as_str))?;
    let subject = parse_json_uuid(fields.get("object_uuid")).ok_or_else(annotated_element_not_found_error)?;

    save_with_replies(&api, &upload, kind, fields.clone(), (subject_type, subject), true).await?;
    Ok(build_success_response(uri.path(), "Analyst Data imported."))
}

/// Adds a note, opinion or relationship to something that the caller sees.
#[utoipa::path(
    post,
    path = "/analyst_data/add/{type}/{subject}/{subject_type}",
    tag = "Analyst data",
    params(
        ("type" = String, Path, description = "`Note`, `Opinion` or `Relationship`", example = "Note"),
        ("subject" = String, Path, description = "UUID of the annotated element"),
        ("subject_type" = String, Path, description = "`Event`, `Attribute`, `Object`, `EventReport`, `GalaxyCluster` or a type of analyst data", example = "Event")
    ),
    request_body = Value,
    responses((status = 200, description = "The item, with its type as the key.", body = Value))
)]
pub(super) async fn add_item(
    State(api): Api,
    Path((kind, subject, subject_type)): Path<(String, String, String)>,
    upload: Upload,
) -> JsonResult {
    let kind = parse_kind(&kind)?;
    let subject_type = parse_subject_kind(Some(&subject_type))?;
    let subject = ObjectUuid::parse_hyphenated(&subject).map_err(|_| annotated_element_not_found_error())?;
    let uuid =
        save_with_replies(&api, &upload, kind, upload.parse_fields(kind)?, (subject_type, subject), false).await?;
    respond_with_annotation(api, upload.writer, EventName::Uuid(uuid)).await
}

/// Changes analyst data of the caller's organisation.
#[utoipa::path(
    post,
    path = "/analyst_data/edit/{type}/{data}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "The type of analyst data, or `all`", example = "all"), ("data" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The item, with its type as the key.", body = Value))
)]
pub(super) async fn edit_item(State(api): Api, upload: Upload) -> JsonResult {
    let name = EventName::parse(&upload.subject).ok_or_else(not_found_error)?;
    let known = api.run_as_caller(&upload.writer, move |reader| find_annotation(reader, name)).await?;
    let mut given = upload.parse_fields(known.own.kind)?;
    given.insert("uuid".into(), known.own.uuid.hyphenated().into());
    let subject_type = parse_subject_kind(known.fields.get("object_type").and_then(Value::as_str))?;
    save_with_replies(&api, &upload, known.own.kind, given, (subject_type, known.subject), false).await?;
    respond_with_annotation(api, upload.writer, name).await
}

/// Deletes analyst data of the caller's organisation, with the replies that are nested in it. Servers that have pulled it keep it.
#[utoipa::path(
    post,
    path = "/analyst_data/delete/{type}/{data}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "The type of analyst data, or `all`", example = "all"), ("data" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The analyst data was deleted.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete_item(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let name = EventName::parse(&upload.subject).ok_or_else(not_found_error)?;
    let remove = move |reader: &EventReader<'_>| {
        let known = find_annotation(reader, name)?;
        let mut annotating = begin_own_annotation_edit(reader, &known)?;
        annotating.revision.remove(known.own.kind, known.own.uuid);
        Ok((annotating.build_pending_version(false)?, known.own.kind))
    };
    let kind = prepare_and_save(&api, &upload.writer, remove).await?;
    Ok(build_success_response(uri.path(), &format!("{} deleted.", kind.key())))
}

/// A note, opinion or relationship from a request.
struct AnalystItem {
    kind: ElementKind,
    fields: Fields,
    /// The element that the item refers to.
    subject: (ElementKind, ObjectUuid),
}

/// Saves an item and then each reply that is nested in it. Returns the item's UUID.
async fn save_with_replies(
    api: &Arc<ApiState>,
    upload: &Upload,
    kind: ElementKind,
    fields: Fields,
    subject: (ElementKind, ObjectUuid),
    is_push: bool,
) -> Result<ObjectUuid> {
    let items = flatten_replies(AnalystItem { kind, fields, subject }, is_push)?;
    let root_uuid =
        items.first().and_then(|root| parse_json_uuid(root.fields.get("uuid"))).ok_or_else(not_found_error)?;

    for item in items {
        prepare_and_save(api, &upload.writer, move |reader| {
            Ok((prepare_analyst_data_upsert(reader, &item, is_push)?, ()))
        })
        .await?;
    }
    Ok(root_uuid)
}

/// Turns an item with nested replies into a flat list, in which each reply comes after its parent.
fn flatten_replies(root: AnalystItem, is_push: bool) -> Result<Vec<AnalystItem>> {
    let mut items = vec![root];
    let mut next = 0;

    while let Some(parent) = items.get_mut(next) {
        let replies = assign_uuid_and_take_replies(parent, is_push);
        items.extend(replies);
        if items.len() > NESTED_MAX {
            return Err(ApiError::bad_request(format!("A request may contain at most {NESTED_MAX} replies.")));
        }
        next += 1;
    }

    Ok(items)
}

/// Removes the direct replies from `parent`, and returns those that must be saved.
fn assign_uuid_and_take_replies(parent: &mut AnalystItem, is_push: bool) -> Vec<AnalystItem> {
    // The parent needs a UUID now, so that its replies can refer to it.
    let uuid = parse_json_uuid(parent.fields.get("uuid")).unwrap_or_else(random_uuid);
    parent.fields.insert("uuid".into(), uuid.hyphenated().into());
    let subject = (parent.kind, uuid);

    let mut items = Vec::new();
    for kind in ElementKind::ANALYST_DATA {
        let Some(Value::Array(replies)) = parent.fields.remove(kind.key()) else { continue };
        // A reply with an `id` was served to the client, and is not new.
        let new = replies.iter().filter_map(Value::as_object).filter(|reply| is_push || !reply.contains_key("id"));
        items.extend(new.map(|reply| AnalystItem { kind, fields: reply.clone(), subject }));
    }
    items
}

/// Builds the event version that adds `item`, or updates it if it exists. Returns `None` if nothing changes.
fn prepare_analyst_data_upsert(
    reader: &EventReader<'_>,
    item: &AnalystItem,
    is_push: bool,
) -> Result<Option<PendingVersion>> {
    let AnalystItem { kind, subject, .. } = *item;
    let organisation = account_organisation(reader.account);
    let now = reader.now();
    let annotator = Annotator { organisation: &organisation, is_server: is_push, now };
    let parse_item = || NewAnnotation::analyst_data(kind, &item.fields, subject, annotator, random_uuid());

    let existing = match parse_json_uuid(item.fields.get("uuid")) {
        Some(uuid) => reader.find_annotation(&|found| found == kind, EventName::Uuid(uuid))?,
        None => None,
    };
    let Some(existing) = existing else {
        let new = parse_item()?;
        let annotated = find_annotation_target(reader, subject)?;
        let mut edit = AnnotationEdit::begin(reader, EventName::Uuid(annotated.event))?;
        edit.add(&annotated, new);
        return edit.build_pending_version(is_push);
    };

    // A server sends the whole item, which may be out of date. A client sends only its changes.
    let fields = if is_push {
        let pushed = parse_item()?;
        if !pushed.is_newer_than(&existing) {
            return Ok(None);
        }
        pushed.fields
    } else {
        existing.edited(&item.fields, now)
    };

    begin_updating_annotation(reader, item, &existing, fields)?.build_pending_version(is_push)
}

/// Begins an edit that sets `fields` on an existing annotation of the caller's organisation.
fn begin_updating_annotation<'r, 'a>(
    reader: &'r EventReader<'a>,
    item: &AnalystItem,
    existing: &Annotation,
    mut fields: Fields,
) -> Result<AnnotationEdit<'r, 'a>> {
    let mut edit = begin_own_annotation_edit(reader, existing)?;
    let annotated = find_annotation_target(reader, (item.subject.0, existing.subject))?;

    // A note cannot move to another element. If it is stored in a separate event, it must stay as restricted as its element.
    fields.retain(|key, _| !["object_uuid", "object_type"].contains(&key.as_str()));
    if annotated.holder != existing.own.holder && fields.contains_key("distribution") {
        annotated.restrict(&mut fields, None);
    }

    edit.revision.update(item.kind, existing.own.uuid, fields);
    Ok(edit)
}

/// Finds the element that analyst data refers to, if it is visible to the caller.
fn find_annotation_target(
    reader: &EventReader<'_>,
    (kind, uuid): (ElementKind, ObjectUuid),
) -> Result<AnnotationTarget> {
    let locate =
        |listing| reader.locate_element(listing, kind, EventName::Uuid(uuid)).map(|found| found?.annotation_target());
    let target = match kind {
        _ if kind.is_analyst_data() => {
            reader.find_annotation(&|found| found == kind, EventName::Uuid(uuid))?.map(|found| found.own)
        }
        // A cluster can be in many events. Prefer the organisation's own, where the note is shared most widely.
        ElementKind::Cluster => match locate(ListingScope::Own)? {
            Some(own) => Some(own),
            None => locate(ListingScope::AsAuthor)?,
        },
        _ => locate(ListingScope::AsAuthor)?,
    };
    target.ok_or_else(annotated_element_not_found_error)
}

fn begin_own_annotation_edit<'r, 'a>(
    reader: &'r EventReader<'a>,
    known: &Annotation,
) -> Result<AnnotationEdit<'r, 'a>> {
    let annotating = AnnotationEdit::begin(reader, EventName::Uuid(known.own.event))?;
    match annotating.contains_annotation(known) {
        true => Ok(annotating),
        false => Err(forbidden_error("Only the organisation that submitted this analyst data may change it.")),
    }
}

fn find_annotation(reader: &EventReader<'_>, name: EventName) -> Result<Annotation> {
    reader.find_annotation(&ElementKind::is_analyst_data, name)?.ok_or_else(not_found_error)
}

async fn respond_with_annotation(api: Arc<ApiState>, caller: Caller, name: EventName) -> JsonResult {
    let found = api.run_and_delay_not_found(&caller, move |reader| find_annotation(reader, name)).await?;
    Ok(Json(json!({ found.own.kind.key(): found.fields })))
}

fn parse_kind(name: &str) -> Result<ElementKind> {
    let kind = ElementKind::ANALYST_DATA.into_iter().find(|kind| kind.key() == name);
    kind.ok_or_else(|| ApiError::bad_request("Invalid type: expected `Note`, `Opinion` or `Relationship`."))
}

fn parse_subject_kind(name: Option<&str>) -> Result<ElementKind> {
    let kind = SUBJECTS.into_iter().chain(ElementKind::ANALYST_DATA).find(|kind| Some(kind.key()) == name);
    kind.ok_or_else(|| {
        forbidden_error(
            "This server accepts analyst data only on events, attributes, objects, reports, custom clusters and analyst data.",
        )
    })
}

fn not_found_error() -> ApiError {
    ApiError::not_found("Invalid analyst data.")
}

fn annotated_element_not_found_error() -> ApiError {
    ApiError::not_found("The annotated element was not found. Send its event first.")
}
