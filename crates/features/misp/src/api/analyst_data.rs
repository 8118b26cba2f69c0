//! Analyst data: notes, opinions and relationships, as clients write them and as MISP servers synchronise them.

use std::collections::{BTreeMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, Path, State};
use cresset_gateway::Caller;
use cresset_interop::misp::server::{
    Annotation, AnnotationTarget, Annotator, ElementKind, EventName, Fields, NewAnnotation,
};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::annotating::AnnotationEdit;
use super::editing::{PendingVersion, random_uuid};
use super::error::{ApiError, Result, forbidden};
use super::params::MispParams;
use super::read::RESPONSE_BYTES_MAX;
use super::saving::{run_to_completion, success, write};
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, params, schemas};
use crate::ids::uuid_in;
use crate::organisations::organisation_of;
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
pub(super) async fn versions(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<AnalystDataVersions>> {
    let rules = params.fields.get("orgc_name").cloned().unwrap_or_default();
    let work = move |reader: &EventReader<'_>| {
        let rules = params::one_or_many(&rules).iter().filter_map(Value::as_str);
        let (refused, wanted): (Vec<&str>, Vec<&str>) = rules.partition(|rule| rule.starts_with('!'));
        let mut versions = AnalystDataVersions::new();
        let reader = reader.passed_on();
        reader.each_annotation(ListingScope::Published, &|kind, _| kind.is_analyst_data(), &mut |one| {
            let names =
                ["name", "uuid"].map(|key| one.fields.get("Orgc").and_then(|creator| creator.get(key)?.as_str()));
            let is_creator = |rule: &&str| names.contains(&Some(rule.strip_prefix('!').unwrap_or(rule)));
            if (wanted.is_empty() || wanted.iter().any(is_creator)) && !refused.iter().any(is_creator) {
                let of_kind = versions.entry(one.own.kind.key().to_owned()).or_default();
                of_kind.insert(one.own.uuid.hyphenated(), one.modified());
            }
            ControlFlow::Continue(())
        })?;
        Ok(versions)
    };
    api.read_bulk(&caller, work).await.map(Json)
}

/// Lists published analyst data of one type, optionally filtered by `uuid`.
#[utoipa::path(
    get,
    path = "/analyst_data/index/{type}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "`Note`, `Opinion` or `Relationship`", example = "Note")),
    responses((status = 200, description = "The items, each wrapped in an object with its type as the key.", body = [Value]))
)]
pub(super) async fn index(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let kind = kind_of(&params.subject)?;
    let uuids = params.fields.get("uuid").map(params::one_or_many);
    let uuids = uuids.map(|all| all.iter().filter_map(|uuid| uuid_in(Some(uuid))).collect::<HashSet<_>>());
    let work = move |reader: &EventReader<'_>| {
        let is_wanted =
            |found, uuid: &ObjectUuid| found == kind && uuids.as_ref().is_none_or(|uuids| uuids.contains(uuid));
        let mut lines = Vec::new();
        let mut bytes = 0;
        reader.passed_on().each_annotation(ListingScope::Published, &is_wanted, &mut |one| {
            let line = json!({ kind.key(): one.into_portable() });
            bytes += line.to_string().len();
            lines.push(line);
            if bytes > RESPONSE_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        })?;
        if bytes > RESPONSE_BYTES_MAX { Err(ApiError::too_long()) } else { Ok(lines) }
    };
    api.read(&caller, work).await.map(Json)
}

/// One note, opinion or relationship.
#[utoipa::path(
    get,
    path = "/analyst_data/view/{type}/{data}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "The type of analyst data, or `all`", example = "all"), ("data" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The item, with its type as the key.", body = Value))
)]
pub(super) async fn view(State(api): Api, caller: Caller, params: MispParams) -> JsonResult {
    let name = EventName::parse(&params.subject).ok_or_else(none)?;
    shown(api, caller, name).await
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
pub(super) async fn wanted(State(api): Api, upload: Upload) -> Result<Json<AnalystDataVersions>> {
    let invalid = || {
        ApiError::bad_request(format!(
            "The body must list modification times by type and UUID, in at most {OFFERED_BYTES_MAX} bytes."
        ))
    };
    let mut offered: AnalystDataVersions = match upload.body.trim_ascii() {
        // PHP encodes an empty object as `[]`.
        b"[]" => AnalystDataVersions::new(),
        body if body.len() > OFFERED_BYTES_MAX => return Err(invalid()),
        body => serde_json::from_slice(body).map_err(|_| invalid())?,
    };
    let work = move |reader: &EventReader<'_>| {
        let queue = &reader.contributions().queue;
        let organisation = reader.account.organisation.uuid;
        reader.each_annotation(ListingScope::AsAuthor, &|kind, _| kind.is_analyst_data(), &mut |known| {
            let is_own = || matches!(queue.find(&known.own.holder, &organisation), Ok(Some(_)));
            let uuid = known.own.uuid.hyphenated();
            if let Some(offers) = offered.get_mut(known.own.kind.key())
                && offers.get(&uuid).is_some_and(|time| *time <= known.modified() || !is_own())
            {
                offers.remove(&uuid);
            }
            ControlFlow::Continue(())
        })?;
        Ok(offered)
    };
    api.read(&upload.writer, work).await.map(Json)
}

/// Imports a note, opinion or relationship that a server pushes; it is shared as far as its subject and its distribution allow.
#[utoipa::path(
    post,
    path = "/analyst_data/pushAnalystData",
    tag = "Analyst data",
    request_body = Value,
    responses((status = 200, description = "The analyst data was stored.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn push(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let body: Fields = params::parse(&upload.body)?;
        let wrapped =
            ElementKind::ANALYST_DATA.into_iter().find_map(|kind| Some((kind, body.get(kind.key())?.as_object()?)));
        let (kind, given) =
            wrapped.ok_or_else(|| ApiError::bad_request("The body has no `Note`, `Opinion` or `Relationship`."))?;
        let subject =
            (subject_kind(given.get("object_type").and_then(Value::as_str))?, uuid_in(given.get("object_uuid")));
        store_all(&api, &upload, kind, given.clone(), (subject.0, subject.1.ok_or_else(no_subject)?), true).await?;
        Ok(success(uri.path(), "Analyst Data imported."))
    };
    run_to_completion(work).await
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
pub(super) async fn add(
    State(api): Api,
    Path((kind, subject, subject_type)): Path<(String, String, String)>,
    upload: Upload,
) -> JsonResult {
    let work = async move {
        let kind = kind_of(&kind)?;
        let subject_type = subject_kind(Some(&subject_type))?;
        let subject = ObjectUuid::parse_hyphenated(&subject).map_err(|_| no_subject())?;
        let uuid = store_all(&api, &upload, kind, upload.fields(kind)?, (subject_type, subject), false).await?;
        shown(api, upload.writer, EventName::Uuid(uuid)).await
    };
    run_to_completion(work).await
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
pub(super) async fn edit(State(api): Api, upload: Upload) -> JsonResult {
    let work = async move {
        let name = EventName::parse(&upload.subject).ok_or_else(none)?;
        let known = api.read(&upload.writer, move |reader| find(reader, name)).await?;
        let mut given = upload.fields(known.own.kind)?;
        given.insert("uuid".into(), known.own.uuid.hyphenated().into());
        let subject_type = subject_kind(known.fields.get("object_type").and_then(Value::as_str))?;
        store_all(&api, &upload, known.own.kind, given, (subject_type, known.subject), false).await?;
        shown(api, upload.writer, name).await
    };
    run_to_completion(work).await
}

/// Deletes analyst data of the caller's organisation, with the replies that are nested in it. Servers that have pulled it keep it.
#[utoipa::path(
    post,
    path = "/analyst_data/delete/{type}/{data}",
    tag = "Analyst data",
    params(("type" = String, Path, description = "The type of analyst data, or `all`", example = "all"), ("data" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The analyst data was deleted.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn delete(State(api): Api, OriginalUri(uri): OriginalUri, upload: Upload) -> JsonResult {
    let work = async move {
        let name = EventName::parse(&upload.subject).ok_or_else(none)?;
        let remove = move |reader: &EventReader<'_>| {
            let known = find(reader, name)?;
            let mut annotating = own(reader, &known)?;
            annotating.revision.remove(known.own.kind, known.own.uuid);
            Ok((annotating.finish(false)?, known.own.kind))
        };
        let kind = write(&api, &upload.writer, remove).await?;
        Ok(success(uri.path(), &format!("{} deleted.", kind.key())))
    };
    run_to_completion(work).await
}

async fn store_all(
    api: &Arc<ApiState>,
    upload: &Upload,
    kind: ElementKind,
    given: Fields,
    subject: (ElementKind, ObjectUuid),
    is_push: bool,
) -> Result<ObjectUuid> {
    let mut all = vec![(kind, given, subject)];
    let mut next = 0;
    while let Some((kind, given, _)) = all.get_mut(next) {
        let parent = (*kind, uuid_in(given.get("uuid")).unwrap_or_else(random_uuid));
        given.insert("uuid".into(), parent.1.hyphenated().into());
        let nested = ElementKind::ANALYST_DATA.map(|kind| (kind, given.remove(kind.key())));
        for (kind, list) in nested {
            let replies = list.iter().filter_map(Value::as_array).flatten().filter_map(Value::as_object);
            // A reply with an `id` was served to the client, and is not new.
            all.extend(
                replies.filter(|reply| is_push || !reply.contains_key("id")).map(|reply| (kind, reply.clone(), parent)),
            );
        }
        next += 1;
        if all.len() > NESTED_MAX {
            return Err(ApiError::bad_request(format!("A request may contain at most {NESTED_MAX} replies.")));
        }
    }
    let first = all.first().and_then(|(_, given, _)| uuid_in(given.get("uuid"))).ok_or_else(none)?;
    for (kind, given, subject) in all {
        write(api, &upload.writer, move |reader| Ok((store(reader, kind, &given, subject, is_push)?, ()))).await?;
    }
    Ok(first)
}

fn store(
    reader: &EventReader<'_>,
    kind: ElementKind,
    given: &Fields,
    subject: (ElementKind, ObjectUuid),
    is_push: bool,
) -> Result<Option<PendingVersion>> {
    let organisation = organisation_of(reader.account);
    let now = reader.now();
    let annotator = Annotator { organisation: &organisation, is_server: is_push, now };
    let read = || NewAnnotation::analyst_data(kind, given, subject, annotator, random_uuid());
    let uuid = uuid_in(given.get("uuid"));
    let known = uuid.map_or(Ok(None), |uuid| reader.annotation(&|found| found == kind, EventName::Uuid(uuid)))?;
    let Some(known) = known else {
        let new = read()?;
        let about = target(reader, subject)?;
        let mut annotating = AnnotationEdit::begin(reader, EventName::Uuid(about.event))?;
        annotating.add(&about, new);
        return annotating.finish(is_push);
    };
    let mut fields = match is_push {
        true => match read()? {
            new if new.is_newer_than(&known) => new.fields,
            _ => return Ok(None),
        },
        false => known.edited(given, now),
    };
    let mut annotating = own(reader, &known)?;
    let about = target(reader, (subject.0, known.subject))?;
    // A note cannot move to another element. If it is stored in a separate event, it must stay as restricted as its element.
    fields.retain(|key, _| !["object_uuid", "object_type"].contains(&key.as_str()));
    if about.holder != known.own.holder && fields.contains_key("distribution") {
        about.restrict(&mut fields, None);
    }
    annotating.revision.update(kind, known.own.uuid, fields);
    annotating.finish(is_push)
}

/// Finds the element that analyst data refers to, if it is visible to the caller.
fn target(reader: &EventReader<'_>, (kind, uuid): (ElementKind, ObjectUuid)) -> Result<AnnotationTarget> {
    let locate = |listing| reader.locate(listing, kind, EventName::Uuid(uuid)).map(|found| found?.target());
    let target = match kind {
        _ if kind.is_analyst_data() => {
            reader.annotation(&|found| found == kind, EventName::Uuid(uuid))?.map(|found| found.own)
        }
        // A cluster can be in many events. Prefer the organisation's own, where the note is shared most widely.
        ElementKind::Cluster => {
            locate(ListingScope::Own)?.map_or_else(|| locate(ListingScope::AsAuthor), |own| Ok(Some(own)))?
        }
        _ => locate(ListingScope::AsAuthor)?,
    };
    target.ok_or_else(no_subject)
}

fn own<'r, 'a>(reader: &'r EventReader<'a>, known: &Annotation) -> Result<AnnotationEdit<'r, 'a>> {
    let annotating = AnnotationEdit::begin(reader, EventName::Uuid(known.own.event))?;
    match annotating.holds(known) {
        true => Ok(annotating),
        false => Err(forbidden("Only the organisation that submitted this analyst data may change it.")),
    }
}

fn find(reader: &EventReader<'_>, name: EventName) -> Result<Annotation> {
    reader.annotation(&ElementKind::is_analyst_data, name)?.ok_or_else(none)
}

async fn shown(api: Arc<ApiState>, caller: Caller, name: EventName) -> JsonResult {
    let found = api.look_up(&caller, move |reader| find(reader, name)).await?;
    Ok(Json(json!({ found.own.kind.key(): found.fields })))
}

fn kind_of(name: &str) -> Result<ElementKind> {
    let kind = ElementKind::ANALYST_DATA.into_iter().find(|kind| kind.key() == name);
    kind.ok_or_else(|| ApiError::bad_request("Invalid type: expected `Note`, `Opinion` or `Relationship`."))
}

fn subject_kind(name: Option<&str>) -> Result<ElementKind> {
    let kind = SUBJECTS.into_iter().chain(ElementKind::ANALYST_DATA).find(|kind| Some(kind.key()) == name);
    kind.ok_or_else(|| {
        forbidden(
            "This server accepts analyst data only on events, attributes, objects, reports, custom clusters and analyst data.",
        )
    })
}

fn none() -> ApiError {
    ApiError::not_found("Invalid analyst data.")
}

fn no_subject() -> ApiError {
    ApiError::not_found("The annotated element was not found. Send its event first.")
}
