//! The vocabularies of the hub in MISP's form: tags, taxonomies and warning lists, and tagging.
//!
//! On an event of the caller's organisation a tag becomes part of the event. On any other it is a local tag, which only
//! that organisation sees.
//!
//! Warning lists hold no event content, so every account may query them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{FromRequest, FromRequestParts, OriginalUri, Path, Request, State};
use cresset_gateway::Caller;
use cresset_gateway::body::read_body;
use cresset_interop::misp::served::{Element, ElementKind, EventName, Fields, is_true, number_of_name};
use cresset_interop::misp::warninglist::WarningList;
use cresset_misp_events::{Editable, ElementEdit, IndexSelection, TagCriteria};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Map, Value, json};

use super::elements::{EditedElement, ElementChange, edit_own_element, element_to_json};
use super::error::{ApiError, Result};
use super::params::{self, MispParams};
use super::saving::build_success_response;
use super::{Api, ApiState, JsonResult, schemas};
use crate::local_tags::LocalTagsError;
use crate::reader::{EventReader, ListingScope};

#[derive(Clone, Copy, Debug, Default)]
struct TagUsage {
    events: usize,
    attributes: usize,
}

/// Tags in use on anything visible.
#[utoipa::path(get, path = "/tags/index", tag = "Tags", responses((status = 200, description = "Tags with their usage counts.", body = schemas::TagListResponse)))]
pub(super) async fn list_visible_tags(State(api): Api, caller: Caller) -> JsonResult {
    let tags = count_visible_tags(&api, caller, IndexSelection::default()).await?;
    Ok(Json(json!({ "Tag": tags.iter().map(tag_to_json).collect::<Vec<Value>>() })))
}

/// Searches tags by name; `%` is a wildcard.
#[utoipa::path(
    method(get, post),
    path = "/tags/search",
    tag = "Tags",
    request_body = schemas::TagName,
    responses((status = 200, description = "Tags with their usage counts.", body = [Value]))
)]
pub(super) async fn search(State(api): Api, caller: Caller, params: MispParams) -> Result<Json<Vec<Value>>> {
    let sought = TagCriteria::read(&params.fields)?;
    let tags = count_visible_tags(&api, caller, sought.selection()).await?;
    let found = tags.iter().filter(|((name, _), _)| sought.accept(name));
    Ok(Json(found.map(|tag| json!({ "Tag": tag_to_json(tag) })).collect()))
}

/// Returns a tag as it will be served. Any name can be attached without being added first.
#[utoipa::path(
    post,
    path = "/tags/add",
    tag = "Tags",
    request_body = schemas::NewTag,
    responses((status = 200, description = "The tag.", body = Value)),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn validate_and_echo_tag(params: MispParams) -> JsonResult {
    let fields = params.fields.get("Tag").and_then(Value::as_object).unwrap_or(&params.fields);
    let text = |key: &str| fields.get(key).and_then(Value::as_str).filter(|text| !text.is_empty()).map(str::to_owned);
    let is_set = |key: &str| is_true(fields.get(key)) || text(key).is_some_and(|text| text != "0");

    // These restrictions would not be enforced.
    if ["org_id", "user_id", "local_only"].into_iter().any(is_set)
        || fields.get("exportable").is_some_and(|flag| !is_true(Some(flag)))
    {
        return Err(ApiError::bad_request(
            "This server does not store tag settings. Attach a tag with `local` to keep it in your organisation.",
        ));
    }

    let name = text("name").ok_or_else(|| ApiError::bad_request("Name the tag in `name`."))?;
    Ok(Json(json!({ "Tag": tag_to_json((&(name, text("colour").unwrap_or_default()), &TagUsage::default())) })))
}

/// The tags and organisations that a server's administrator can choose from for pull rules.
#[utoipa::path(get, path = "/servers/getAvailableSyncFilteringRules", tag = "Tags", responses((status = 200, description = "Names of the visible tags and organisations.", body = Value)))]
pub(super) async fn list_sync_filter_choices(State(api): Api, caller: Caller) -> JsonResult {
    let names = api.read_bulk(&caller, |reader| {
        let mut organisations = BTreeSet::new();
        let mut tags = BTreeSet::new();
        reader.for_each_index_entry(&IndexSelection::default(), |_, entry| {
            let creator = entry.fields().get("Orgc").and_then(|creator| creator.get("name")?.as_str());
            organisations.extend(creator.map(str::to_owned));
            tags.extend(entry.event_tags().chain(entry.attribute_tags().keys().cloned()).map(|(name, _)| name));
            Ok::<_, ApiError>(())
        })?;
        Ok(json!({ "organisations": organisations, "tags": tags }))
    });
    names.await.map(Json)
}

/// Name and colour of each tag in the visible events that may match `selection`, with its uses.
async fn count_visible_tags(
    api: &ApiState,
    caller: Caller,
    selection: IndexSelection,
) -> Result<BTreeMap<(String, String), TagUsage>> {
    let tags = api.read_bulk(&caller, move |reader| {
        let mut tags = BTreeMap::<(String, String), TagUsage>::new();
        reader.for_each_index_entry(&selection, |_, entry| {
            entry.event_tags().for_each(|tag| tags.entry(tag).or_default().events += 1);
            for (tag, count) in entry.attribute_tags() {
                tags.entry(tag.clone()).or_default().attributes += count;
            }
            Ok::<_, ApiError>(())
        })?;
        Ok(tags)
    });
    tags.await
}

fn tag_to_json(((name, colour), uses): (&(String, String), &TagUsage)) -> Value {
    json!({
        "id": number_of_name(name).to_string(),
        "name": name,
        "colour": colour,
        "exportable": true,
        "org_id": "0",
        "user_id": "0",
        "hide_tag": false,
        "numerical_value": null,
        "is_galaxy": name.starts_with("misp-galaxy:"),
        "is_custom_galaxy": false,
        "local_only": false,
        "favourite": false,
        "count": uses.events,
        "attribute_count": uses.attributes,
    })
}

/// Every taxonomy that this hub knows.
#[utoipa::path(
    get,
    path = "/taxonomies/index",
    tag = "Tags",
    responses((status = 200, description = "The taxonomies, each with the number of its tags in visible use.", body = [Value]))
)]
pub(super) async fn list_taxonomies(State(api): Api, caller: Caller) -> Result<Json<Vec<Value>>> {
    let used = collect_visible_tag_names(&api, caller).await?;
    Ok(Json(api.taxonomies.iter().map(|taxonomy| taxonomy.line(|tag| used.contains(tag))).collect()))
}

/// One taxonomy with its tags.
#[utoipa::path(
    get,
    path = "/taxonomies/view/{taxonomy}",
    tag = "Tags",
    params(("taxonomy" = String, Path, description = "Number or namespace", example = "tlp")),
    responses((status = 200, description = "The taxonomy.", body = Value))
)]
pub(super) async fn view_taxonomy(State(api): Api, caller: Caller, Path(name): Path<String>) -> JsonResult {
    let found = api.taxonomies.iter().find(|one| one.namespace() == name || one.number().to_string() == name);
    let taxonomy = found.ok_or_else(|| ApiError::not_found("Taxonomy not found."))?;
    let used = collect_visible_tag_names(&api, caller).await?;
    Ok(Json(taxonomy.view(|tag| used.contains(tag))))
}

/// Names of all tags that the caller sees somewhere.
async fn collect_visible_tag_names(api: &Arc<ApiState>, caller: Caller) -> Result<BTreeSet<String>> {
    if api.taxonomies.is_empty() {
        return Ok(BTreeSet::new());
    }
    Ok(count_visible_tags(api, caller, IndexSelection::default()).await?.into_keys().map(|(name, _)| name).collect())
}

/// Ample for a tag and a UUID.
const BODY_BYTES_MAX: usize = 16 << 10;
const TAGGABLE: [ElementKind; 3] = [ElementKind::Event, ElementKind::Attribute, ElementKind::Object];

/// Tags an event, attribute or object. On another organisation's event the tag is local.
#[utoipa::path(
    post,
    path = "/tags/attachTagToObject",
    tag = "Elements",
    request_body = schemas::TaggingBody,
    responses((status = 200, description = "The tag was added to the draft, or as a local tag.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn attach_tag(State(api): Api, OriginalUri(uri): OriginalUri, request: TaggingRequest) -> JsonResult {
    let TaggingRequest { caller, element, tag, is_local } = request;
    let name = tag.clone();
    let attach_local =
        move |api: &ApiState, organisation, event| api.events.local_tags.attach(organisation, event, &name);
    if change_foreign_event_local_tags(&api, &caller, element, attach_local).await?.is_some() {
        return Ok(build_success_response(uri.path(), &format!("Local tag {tag} successfully attached.")));
    }

    let name = tag.clone();
    let attach = move |element: &Element<'_>| {
        let change = element.change(ElementEdit::Tag { name: &name, is_local })?;
        Ok(if is_local { ElementChange::Local(change) } else { ElementChange::Merge(change) })
    };
    let changed = edit_own_element(&api, require_write_access(&caller)?, &TAGGABLE, element, attach).await?;

    let scope = if is_local { "Local" } else { "Global" };
    Ok(build_success_response(
        uri.path(),
        &format!("{scope} tag {tag} successfully attached to {}.", format_element_name(&changed)),
    ))
}

/// Removes a tag from an event, attribute or object.
#[utoipa::path(
    post,
    path = "/tags/removeTagFromObject",
    tag = "Elements",
    request_body = schemas::TaggingBody,
    responses((status = 200, description = "The tag was removed from the draft or from the local tags.", body = schemas::MispSuccessResponse))
)]
pub(super) async fn remove_tag(State(api): Api, OriginalUri(uri): OriginalUri, request: TaggingRequest) -> JsonResult {
    let TaggingRequest { caller, element, tag, .. } = request;
    // On another organisation's event, only a local tag can be removed.
    let name = tag.clone();
    let remove_local =
        move |api: &ApiState, organisation, event| api.events.local_tags.remove(organisation, event, &name);
    match change_foreign_event_local_tags(&api, &caller, element, remove_local).await? {
        Some(true) => return Ok(build_success_response(uri.path(), &format!("Tag {tag} successfully removed."))),
        Some(false) => return Err(ApiError::bad_request("Your organisation has not attached this tag.")),
        None => {}
    }

    let name = tag.clone();
    let remove = move |element: &Element<'_>| Ok(ElementChange::Merge(element.change(ElementEdit::Untag(&name))?));
    let changed = edit_own_element(&api, require_write_access(&caller)?, &TAGGABLE, element, remove).await?;

    // A label that is derived from the marking is still served after the edit.
    let served = changed.event.as_ref().and_then(|event| event.find(changed.kind, EventName::Uuid(changed.uuid)));
    if served.is_some_and(|element| element.has_tag(&tag)) {
        return Err(ApiError::bad_request(
            "This label is derived from the event's marking and cannot be removed. Attach another label instead.",
        ));
    }
    Ok(build_success_response(
        uri.path(),
        &format!("Tag {tag} successfully removed from {}.", format_element_name(&changed)),
    ))
}

/// Changes the local tags on another organisation's visible event. For any other target, does nothing and returns `None`.
async fn change_foreign_event_local_tags<T: Send + 'static>(
    api: &Arc<ApiState>,
    caller: &Caller,
    name: EventName,
    write: impl FnOnce(&ApiState, ObjectUuid, ObjectUuid) -> Result<T, LocalTagsError> + Send + 'static,
) -> Result<Option<T>> {
    let shared = api.clone();
    let organisation = caller.organisation.uuid;
    let work = move |reader: &EventReader<'_>| {
        if reader.locate_element(ListingScope::Own, ElementKind::Event, name)?.is_some() {
            return Ok(None);
        }
        let Some(event) = reader.open_published(name)? else { return Ok(None) };
        Ok(Some(write(&shared, organisation, *event.uuid())?))
    };
    api.run_as_caller(caller, work).await
}

/// Only accounts that may write can change an event's own tags.
fn require_write_access(caller: &Caller) -> Result<&Caller> {
    if caller.may_write() { Ok(caller) } else { Err(ApiError::read_only_account()) }
}

pub(super) struct TaggingRequest {
    caller: Caller,
    element: EventName,
    tag: String,
    is_local: bool,
}

impl FromRequest<Arc<ApiState>> for TaggingRequest {
    type Rejection = ApiError;

    async fn from_request(request: Request, api: &Arc<ApiState>) -> Result<Self> {
        let (mut parts, body) = request.into_parts();
        let caller = Caller::from_request_parts(&mut parts, api).await?;
        let fields: Fields = params::parse_json_within_limit(&read_body(body, BODY_BYTES_MAX).await?)?;
        let text = |name: &str| fields.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let element = text("uuid").and_then(EventName::parse).ok_or_else(ApiError::event_not_found)?;
        let tag = text("tag").ok_or_else(|| ApiError::bad_request("Name the tag in `tag`."))?.to_owned();
        Ok(Self { caller, element, tag, is_local: is_true(fields.get("local")) })
    }
}

/// An element as MISP names it: `Attribute(7)`.
fn format_element_name(changed: &EditedElement) -> String {
    let shown = element_to_json(changed.event.as_ref(), changed.kind, &changed.uuid);
    let name = ["id", "uuid"].into_iter().find_map(|key| shown.get(key)?.as_str());
    format!("{}({})", changed.kind.key(), name.unwrap_or_default())
}

const LOOKUP_BYTES_MAX: usize = 1 << 20;
/// Maximum values per request. Each is checked against every list.
const VALUES_MAX: usize = 5_000;

/// The lists that values are checked against before they are published.
#[utoipa::path(
    get,
    path = "/warninglists/index",
    tag = "Warning lists",
    responses((status = 200, description = "The lists, without their entries.", body = schemas::WarningLists))
)]
pub(super) async fn list_warning_lists(State(api): Api, _: Caller) -> Json<Value> {
    let lists: Vec<Value> =
        api.publisher.benign().get_or_rebuild_guard().warning_lists().iter().map(warning_list_to_json).collect();
    Json(json!({ "Warninglists": lists }))
}

fn warning_list_to_json(list: &WarningList) -> Value {
    let types: Vec<&str> = list.types.iter().map(String::as_str).collect();
    json!({ "Warninglist": {
        "id": number_of_name(&list.name).to_string(),
        "name": list.name,
        "type": list.kind.name(),
        "description": list.description,
        "version": list.version.to_string(),
        "enabled": true,
        "default": true,
        "category": list.category,
        "warninglist_entry_count": list.len.to_string(),
        "valid_attributes": if types.is_empty() { "ALL".to_owned() } else { types.join(", ") },
    } })
}

/// Checks values against the warning lists.
#[utoipa::path(
    post,
    path = "/warninglists/checkValue",
    tag = "Warning lists",
    extensions(("x-only-reads" = json!(true))),
    request_body = Vec<String>,
    responses((status = 200, description = "The matching lists by value; an empty array if nothing matches.", body = Value))
)]
pub(super) async fn look_up_values(State(api): Api, caller: Caller, body: Body) -> JsonResult {
    let body: Value = params::parse_json_within_limit(&read_body(body, LOOKUP_BYTES_MAX).await?)?;
    let values = params::parse_string_list(&body).filter(|values| values.len() <= VALUES_MAX);
    let values =
        values.ok_or_else(|| ApiError::bad_request(format!("Send a list of at most {VALUES_MAX} strings.")))?;

    let publisher = api.publisher.clone();
    let look_up = move |_: &EventReader<'_>| {
        let guard = publisher.benign().get_or_rebuild_guard();
        let mut found = Map::new();
        for value in values {
            let matches = Vec::from_iter(guard.warning_lists().find_untyped(&value).into_iter().map(|hit| {
                let id = number_of_name(&hit.list.name).to_string();
                json!({ "id": id, "name": hit.list.name, "matched": hit.entry })
            }));
            if !matches.is_empty() {
                found.insert(value, matches.into());
            }
        }
        Ok(found)
    };
    let found = api.run_as_caller(&caller, look_up).await?;

    // PHP writes an empty object like this, and clients count on it.
    Ok(Json(if found.is_empty() { json!([]) } else { Value::Object(found) }))
}
