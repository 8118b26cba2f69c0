//! Tags on events: on those of the caller's own organisation they become a part of the event; on others they are the organisation's own
//! notes, which nobody else sees.

use std::sync::Arc;

use axum::Json;
use axum::extract::{FromRequest, FromRequestParts, OriginalUri, Request, State};
use axum::response::{IntoResponse, Response};
use cresset_interop::misp::server::{Edit, Element, ElementKind, EventName, Fields, is_true};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::Value;

use super::elements::{Change, Changed, edit, shown};
use super::refusal::Refusal;
use super::writing::{carry_out, done};
use super::{asked, reading, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::local_tags::LocalTagsError;
use crate::national::reader::{Listing, Reader};

/// A tag and a UUID take less.
const BODY_BYTES_MAX: usize = 16 << 10;
const TAGGABLE: [ElementKind; 3] = [ElementKind::Event, ElementKind::Attribute, ElementKind::Object];

/// Puts a tag on an event, an attribute or an object. On an event of others it is the own organisation's alone.
#[utoipa::path(
    post,
    path = "/tags/attachTagToObject",
    tag = "Elements",
    request_body = schemas::Tagging,
    responses((status = 200, description = "The tag stands in the draft, or on the event for the own organisation.", body = schemas::Done))
)]
pub(super) async fn attach_tag(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    Tagging { caller, element, tag, is_local }: Tagging,
) -> Result<Json<Value>, Refusal> {
    let work = async move {
        let name = tag.clone();
        let note = move |side: &Side, organisation, event| side.local_tags.attach(organisation, event, &name);
        if on_event_of_others(&side, &caller, element, note).await?.is_some() {
            return Ok(done(uri.path(), &format!("Local tag {tag} successfully attached.")));
        }
        let name = tag.clone();
        let attach = move |element: &Element<'_>| {
            let change = element.change(Edit::Tag { name: &name, is_local })?;
            Ok(if is_local { Change::Local(change) } else { Change::Merge(change) })
        };
        let changed = edit(&side, writer(&caller)?, &TAGGABLE, element, attach).await?;
        let scope = if is_local { "Local" } else { "Global" };
        Ok(done(uri.path(), &format!("{scope} tag {tag} successfully attached to {}.", described(&changed))))
    };
    carry_out(work).await
}

/// Takes a tag away from an event, an attribute or an object.
#[utoipa::path(
    post,
    path = "/tags/removeTagFromObject",
    tag = "Elements",
    request_body = schemas::Tagging,
    responses((status = 200, description = "The tag is gone from the draft, or from what the own organisation sees.", body = schemas::Done))
)]
pub(super) async fn remove_tag(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    Tagging { caller, element, tag, .. }: Tagging,
) -> Result<Json<Value>, Refusal> {
    let work = async move {
        let name = tag.clone();
        let forget = move |side: &Side, organisation, event| side.local_tags.remove(organisation, event, &name);
        match on_event_of_others(&side, &caller, element, forget).await? {
            Some(true) => return Ok(done(uri.path(), &format!("Tag {tag} successfully removed."))),
            Some(false) => return Err(Refusal::bad_request("Your organisation has not put this tag there.")),
            None => {}
        }
        let name = tag.clone();
        let remove = move |element: &Element<'_>| Ok(Change::Merge(element.change(Edit::Untag(&name))?));
        let changed = edit(&side, writer(&caller)?, &TAGGABLE, element, remove).await?;
        let element = changed.event.as_ref().and_then(|event| event.find(changed.kind, EventName::Uuid(changed.uuid)));
        if element.is_some_and(|element| element.has_tag(&tag)) {
            return Err(Refusal::bad_request(
                "This label follows from how the event is marked: attach another one instead.",
            ));
        }
        Ok(done(uri.path(), &format!("Tag {tag} successfully removed from {}.", described(&changed))))
    };
    carry_out(work).await
}

/// Writes a note on an event that the caller sees and does not own; `None`, without effect, for everything else.
async fn on_event_of_others<T: Send + 'static>(
    side: &Arc<Side>,
    caller: &Caller,
    name: EventName,
    write: impl FnOnce(&Side, ObjectUuid, ObjectUuid) -> Result<T, LocalTagsError> + Send + 'static,
) -> Result<Option<T>, Refusal> {
    let (shared, organisation) = (side.clone(), caller.0.organisation.uuid);
    let work = move |reader: &Reader<'_>| {
        if reader.locate(Listing::Own, ElementKind::Event, name)?.is_some() {
            return Ok(None);
        }
        let Some(event) = reader.event(name)? else { return Ok(None) };
        Ok(Some(write(&shared, organisation, *event.uuid())?))
    };
    reading(side.clone(), caller.clone(), Surface::Misp, work).await
}

/// Tags become a part of events only for those who may write.
fn writer(caller: &Caller) -> Result<&Caller, Refusal> {
    if caller.0.may_write() { Ok(caller) } else { Err(Refusal::reads_only()) }
}

/// Which tag, and on what.
pub(super) struct Tagging {
    caller: Caller,
    element: EventName,
    tag: String,
    is_local: bool,
}

impl FromRequest<Arc<Side>> for Tagging {
    type Rejection = Response;

    async fn from_request(request: Request, side: &Arc<Side>) -> Result<Self, Response> {
        let (mut parts, body) = request.into_parts();
        let caller = Caller::from_request_parts(&mut parts, side).await?;
        let body = asked::read(body, BODY_BYTES_MAX).await.map_err(IntoResponse::into_response)?;
        Self::read(caller, &body).map_err(IntoResponse::into_response)
    }
}

impl Tagging {
    fn read(caller: Caller, body: &[u8]) -> Result<Self, Refusal> {
        let fields: Fields = asked::parse(body)?;
        let text = |name: &str| fields.get(name).and_then(Value::as_str).filter(|text| !text.is_empty());
        let element = text("uuid").and_then(EventName::parse).ok_or_else(Refusal::no_event)?;
        let tag = text("tag").ok_or_else(|| Refusal::bad_request("Name the tag in `tag`."))?.to_owned();
        Ok(Self { caller, element, tag, is_local: is_true(fields.get("local")) })
    }
}

/// An element in MISP's words: `Attribute(7)`.
fn described(changed: &Changed) -> String {
    let shown = shown(changed.event.as_ref(), changed.kind, &changed.uuid);
    let name = ["id", "uuid"].into_iter().find_map(|key| shown.get(key)?.as_str());
    format!("{}({})", changed.kind.key(), name.unwrap_or_default())
}
