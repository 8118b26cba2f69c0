//! Tagging. On an event of the caller's organisation a tag becomes part of the event; on any other it is a local tag, which only that
//! organisation sees.

use std::sync::Arc;

use axum::extract::{FromRequest, FromRequestParts, OriginalUri, Request, State};
use cresset_gateway::Caller;
use cresset_gateway::body::read_body;
use cresset_interop::misp::server::{Element, ElementEdit, ElementKind, EventName, Fields, is_true};
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::elements::{EditedElement, ElementChange, edit_own_element, element_to_json};
use super::error::{ApiError, Result};
use super::saving::{build_success_response, spawn_and_delay_not_found};
use super::{Api, ApiState, JsonResult, params, schemas};
use crate::local_tags::LocalTagsError;
use crate::reader::{EventReader, ListingScope};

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
    let work = async move {
        let name = tag.clone();
        let attach_local =
            move |api: &ApiState, organisation, event| api.events.local_tags.attach(organisation, event, &name);
        if change_foreign_event_local_tags(&api, &caller, element, attach_local).await?.is_some() {
            return Ok(build_success_response(uri.path(), &format!("Local tag {tag} successfully attached.")));
        }

        let changed = tag_own_element(&api, &caller, element, tag.clone(), is_local).await?;
        let scope = if is_local { "Local" } else { "Global" };
        Ok(build_success_response(
            uri.path(),
            &format!("{scope} tag {tag} successfully attached to {}.", format_element_name(&changed)),
        ))
    };
    spawn_and_delay_not_found(work).await
}

/// Attaches a tag to an element of the caller's organisation.
async fn tag_own_element(
    api: &Arc<ApiState>,
    caller: &Caller,
    element: EventName,
    tag: String,
    is_local: bool,
) -> Result<EditedElement> {
    let attach = move |element: &Element<'_>| {
        let change = element.change(ElementEdit::Tag { name: &tag, is_local })?;
        Ok(if is_local { ElementChange::Local(change) } else { ElementChange::Merge(change) })
    };
    edit_own_element(api, require_write_access(caller)?, &TAGGABLE, element, attach).await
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
    let work = async move {
        // On another organisation's event, only a local tag can be removed.
        let name = tag.clone();
        let remove_local =
            move |api: &ApiState, organisation, event| api.events.local_tags.remove(organisation, event, &name);
        match change_foreign_event_local_tags(&api, &caller, element, remove_local).await? {
            Some(true) => return Ok(build_success_response(uri.path(), &format!("Tag {tag} successfully removed."))),
            Some(false) => return Err(ApiError::bad_request("Your organisation has not attached this tag.")),
            None => {}
        }

        let changed = untag_own_element(&api, &caller, element, &tag).await?;
        Ok(build_success_response(
            uri.path(),
            &format!("Tag {tag} successfully removed from {}.", format_element_name(&changed)),
        ))
    };
    spawn_and_delay_not_found(work).await
}

/// Removes a tag from an element of the caller's organisation.
async fn untag_own_element(
    api: &Arc<ApiState>,
    caller: &Caller,
    element: EventName,
    tag: &str,
) -> Result<EditedElement> {
    let name = tag.to_owned();
    let remove = move |element: &Element<'_>| Ok(ElementChange::Merge(element.change(ElementEdit::Untag(&name))?));
    let changed = edit_own_element(api, require_write_access(caller)?, &TAGGABLE, element, remove).await?;

    // A label that is derived from the marking is still served after the edit.
    let served = changed.event.as_ref().and_then(|event| event.find(changed.kind, EventName::Uuid(changed.uuid)));
    if served.is_some_and(|element| element.has_tag(tag)) {
        return Err(ApiError::bad_request(
            "This label is derived from the event's marking and cannot be removed. Attach another label instead.",
        ));
    }
    Ok(changed)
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
