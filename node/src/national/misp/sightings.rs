//! Sightings: reported by accounts of this hub, passed on by MISP servers, and read by whoever sees the attribute.

use std::collections::{HashMap, HashSet};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use cresset_interop::misp::server::{
    EventName, Numbering, ServedSighting, Sighted, SightingCriteria, SightingReport, portable_uuid, pushed_sightings,
};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::asked::{self, Asked};
use super::beat::wait_for_beat;
use super::refusal::Refusal;
use super::search::RESULT_COUNT;
use super::{ANSWER_BYTES_MAX, reading, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::reader::{ALL_EVENTS, Listing, Reader, Shown};

/// Largest list of sightings that a server pushes at once.
const PUSHED_BYTES_MAX: usize = 8 << 20;
/// A sighting without what it is about.
const LINE_BYTES: usize = 512;
/// Largest list of their UUIDs.
const OFFERED_BYTES_MAX: usize = 1 << 20;

/// Adds a sighting of each attribute that has a value, or of one attribute.
#[utoipa::path(
    post,
    path = "/sightings/add",
    tag = "Sightings",
    request_body = schemas::NewSighting,
    responses((status = 200, description = "The sighting, the last one if there are several.", body = schemas::SightingLine))
)]
pub(super) async fn add(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    let report = SightingReport::read(&asked.fields, &asked.subject, side.parts.log.now().0)?;
    let asked_at = Instant::now();
    let added = reading(side.clone(), caller, Surface::Misp, move |reader| {
        let places = match &report.subject {
            Sighted::Attribute(name) => reader.place_of(*name)?.into_iter().collect(),
            Sighted::Values(values) => reader.places_with(values)?,
        };
        Ok(reader.report(&places, &report)?)
    });
    match added.await?.last() {
        Some(added) => Ok(Json(json!({ "Sighting": added.numbered(side.numbering()) }))),
        None => {
            wait_for_beat(asked_at).await;
            Err(Refusal::new(StatusCode::NOT_FOUND, "No valid attributes found that match the criteria."))
        }
    }
}

/// Adds a sighting of one attribute.
#[utoipa::path(
    post,
    path = "/sightings/add/{attribute}",
    tag = "Sightings",
    params(("attribute" = String, Path, description = "UUID or number")),
    request_body = schemas::NewSighting,
    responses((status = 200, description = "The sighting.", body = schemas::SightingLine))
)]
pub(super) async fn add_to(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    add(side, caller, asked).await
}

/// Takes back a sighting that the caller's organisation reported. Hubs that have heard of it keep it.
#[utoipa::path(
    post,
    path = "/sightings/delete/{sighting}",
    tag = "Sightings",
    params(("sighting" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "It is gone.", body = Value))
)]
pub(super) async fn delete(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
) -> Result<Json<Value>, Refusal> {
    let none = || Refusal::new(StatusCode::NOT_FOUND, "Invalid sighting.");
    let name = EventName::parse(&asked.subject).ok_or_else(none)?;
    reading(side, caller, Surface::Misp, move |reader| {
        let known = reader.own_sighting(name)?.ok_or_else(none)?;
        Ok(reader.parts().store.remove_sighting(&known)?)
    })
    .await?;
    let (message, url) = ("Sighting successfully deleted.", format!("/sightings/delete/{}", asked.subject));
    Ok(Json(json!({ "saved": true, "success": true, "name": message, "message": message, "url": url })))
}

/// Sightings of one event or attribute.
#[utoipa::path(
    method(get, post),
    path = "/sightings/listSightings",
    tag = "Sightings",
    request_body = schemas::SightingSubject,
    responses((status = 200, description = "The newest first.", body = [schemas::SightingLine]))
)]
pub(super) async fn list(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    let mut fields = asked.fields;
    // There is no end to how far back this list goes.
    fields.insert("last".to_owned(), 0.into());
    let criteria = SightingCriteria::read(&fields, side.parts.log.now().0)?;
    if criteria.subjects.is_none() {
        return Err(Refusal::bad_request("`id` names the event or attribute that the list is about."));
    }
    let context = Context::of(fields.get("context").and_then(Value::as_str).unwrap_or("attribute"))?;
    Ok(Json(listed(side.numbering(), find(side.clone(), caller, criteria, context, false).await?)))
}

/// Sightings of everything that the caller sees.
#[utoipa::path(
    method(get, post),
    path = "/sightings/index",
    tag = "Sightings",
    responses((status = 200, description = "The newest first.", body = [schemas::SightingLine]))
)]
pub(super) async fn index(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Json<Value>, Refusal> {
    let mut fields = asked.fields;
    fields.insert("last".to_owned(), 0.into());
    let criteria = SightingCriteria::read(&fields, side.parts.log.now().0)?;
    Ok(Json(listed(side.numbering(), find(side.clone(), caller, criteria, Context::Anything, false).await?)))
}

/// Searches sightings.
#[utoipa::path(
    method(get, post),
    path = "/sightings/restSearch",
    tag = "Sightings",
    request_body = schemas::SightingFilters,
    responses((status = 200, description = "Sightings of the last 30 days, unless `last` or `from` says otherwise.", body = schemas::Found))
)]
pub(super) async fn search(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    let context = asked.fields.get("context").and_then(Value::as_str).map_or(Ok(Context::Anything), Context::of)?;
    search_in(side, caller, asked, context).await
}

/// Searches sightings of events or attributes: what a server that pulls asks for.
#[utoipa::path(
    method(get, post),
    path = "/sightings/restSearch/{context}",
    tag = "Sightings",
    params(("context" = String, Path, description = "`event` or `attribute`", example = "event")),
    request_body = schemas::SightingFilters,
    responses((status = 200, description = "Sightings of the last 30 days, unless `last` or `from` says otherwise.", body = schemas::Found))
)]
pub(super) async fn search_context(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    let context = Context::of(&asked.subject)?;
    search_in(side, caller, asked, context).await
}

async fn search_in(
    State(side): State<Arc<Side>>,
    caller: Caller,
    asked: Asked,
    context: Context,
) -> Result<Response, Refusal> {
    let criteria = SightingCriteria::read(&asked.fields, side.parts.log.now().0)?;
    SightingCriteria::refuse_unknown(&asked.fields)?;
    if context == Context::Anything && criteria.subjects.is_some() {
        return Err(Refusal::bad_request("An `id` or `uuid` needs the context `event` or `attribute`."));
    }
    if context != Context::Anything && criteria.subjects.is_none() {
        return Err(Refusal::bad_request("An `id` or `uuid` must be provided if the context is set."));
    }
    // A parameter of servers that pull: they take what is published.
    let is_pull = asked.fields.contains_key("includeUuid");
    let found = find(side.clone(), caller, criteria, context, is_pull).await?;
    let count = found.len();
    // A parameter of servers that pull.
    let is_server = asked.fields.contains_key("includeUuid");
    let uuid = |stored: &ObjectUuid| if is_server { portable_uuid(stored) } else { *stored }.hyphenated();
    let line = |found: Found| {
        let Found { sighting, value, attribute, event } = found;
        let mut fields = sighting.with_reporter_numbered(side.numbering());
        let stated = [
            ("value", value),
            ("attribute_uuid", uuid(&sighting.sighting.attribute).into()),
            ("event_uuid", uuid(&sighting.sighting.event).into()),
        ];
        fields.extend(stated.map(|(key, value)| (key.to_owned(), value)));
        fields.extend(attribute.map(|attribute| ("Attribute".to_owned(), attribute)));
        fields.extend(event.map(|event| ("Event".to_owned(), event)));
        json!({ "Sighting": fields })
    };
    let lines: Vec<Value> = found.into_iter().map(line).collect();
    Ok(([(RESULT_COUNT, count.to_string())], Json(json!({ "response": lines }))).into_response())
}

/// What a search is limited to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Context {
    Event,
    Attribute,
    Anything,
}

impl Context {
    fn of(text: &str) -> Result<Self, Refusal> {
        match text {
            "event" => Ok(Self::Event),
            "attribute" => Ok(Self::Attribute),
            _ => Err(Refusal::bad_request("The context is `event` or `attribute`.")),
        }
    }
}

/// A sighting with what it is about.
struct Found {
    sighting: ServedSighting,
    value: Value,
    /// Where it is asked for.
    attribute: Option<Value>,
    /// Where it is asked for, without its content.
    event: Option<Value>,
}

fn listed(numbering: &Numbering, found: Vec<Found>) -> Value {
    found.iter().map(|found| found.sighting.listed_numbered(numbering)).collect()
}

async fn find(
    side: Arc<Side>,
    caller: Caller,
    criteria: SightingCriteria,
    context: Context,
    is_pull: bool,
) -> Result<Vec<Found>, Refusal> {
    let asked_at = Instant::now();
    let found = reading(side, caller, Surface::Misp, move |reader| {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let open = |name| if is_pull { Ok(reader.event(name)?) } else { reader.current(name) };
        let mut add = |event: Shown, attribute: Option<ObjectUuid>| {
            let seen = if is_pull { reader.sightings(event.uuid())? } else { reader.current_sightings(&event)? };
            let seen = seen.into_iter();
            let seen = seen.filter(|seen| attribute.is_none_or(|uuid| uuid == seen.sighting.attribute));
            let seen: Vec<ServedSighting> = seen.filter(|seen| criteria.accept(seen)).collect();
            for one in about(seen, &event, &criteria) {
                bytes += one.bytes();
                found.push(one);
                if bytes > ANSWER_BYTES_MAX {
                    return Err(Refusal::too_long());
                }
            }
            // Nobody waits for the rest.
            if reader.is_awaited() { Ok(()) } else { Err(Refusal::too_long()) }
        };
        match (context, &criteria.subjects) {
            (Context::Event, Some(events)) => {
                for name in events {
                    open(*name)?.map_or(Ok(()), |event| add(event, None))?;
                }
            }
            (Context::Attribute, Some(attributes)) => {
                for name in attributes {
                    let Some(place) = reader.place_of(*name)? else { continue };
                    let event = open(EventName::Uuid(place.event))?;
                    event.map_or(Ok(()), |event| add(event, Some(place.attribute)))?;
                }
            }
            _ => {
                for event in sighted(reader)? {
                    open(EventName::Uuid(event))?.map_or(Ok(()), |event| add(event, None))?;
                }
            }
        }
        found.sort_by_key(|found| std::cmp::Reverse(found.sighting.sighting.seen));
        Ok(found.into_iter().skip(criteria.page.skipped()).take(criteria.page.taken()).collect::<Vec<_>>())
    });
    let found = found.await?;
    if found.is_empty() {
        // How long the hub looked would tell what is hidden from what is not there.
        wait_for_beat(asked_at).await;
    }
    Ok(found)
}

/// Events of which the caller may see a sighting.
fn sighted(reader: &Reader<'_>) -> Result<Vec<ObjectUuid>, Refusal> {
    let mut events = Vec::new();
    reader.each_listed(Listing::AsAuthor, &ALL_EVENTS, &mut |listed| {
        let has_some = !cresset_hub::sightings::of_event(&reader.parts().store, listed.uuid())?.is_empty();
        events.extend(has_some.then_some(*listed.uuid()));
        Ok(ControlFlow::Continue(()))
    })?;
    Ok(events)
}

/// Sightings of one event, each with what was asked for of its attribute and the event.
fn about(seen: Vec<ServedSighting>, event: &Shown, criteria: &SightingCriteria) -> impl Iterator<Item = Found> + use<> {
    let uuids: HashSet<String> = seen.iter().map(|seen| seen.sighting.attribute.hyphenated()).collect();
    let (mut attributes, mut outline) = (HashMap::<String, (Value, Option<Value>)>::new(), None);
    // Most events have no sightings.
    let portions = (!seen.is_empty()).then(|| event.readable());
    for portion in portions.into_iter().flatten() {
        attributes.extend(portion.attributes().filter_map(|(_, fields)| {
            let uuid = fields.get("uuid").and_then(Value::as_str).filter(|uuid| uuids.contains(*uuid))?;
            let whole = criteria.with_attribute.then(|| Value::Object(fields.clone()));
            Some((uuid.to_owned(), (fields.get("value").cloned().unwrap_or_default(), whole)))
        }));
        if criteria.with_event {
            let mut portion = portion.into_owned();
            portion.retain_metadata();
            outline = Some(Value::Object(portion.fields().clone()));
        }
    }
    seen.into_iter().map(move |sighting| {
        let about = attributes.get(&sighting.sighting.attribute.hyphenated()).cloned();
        let (value, attribute) = about.unwrap_or_default();
        Found { sighting, value, attribute, event: outline.clone() }
    })
}

impl Found {
    fn bytes(&self) -> usize {
        let length = |value: &Option<Value>| value.as_ref().map_or(0, |value| value.to_string().len());
        LINE_BYTES + self.value.as_str().map_or(0, str::len) + length(&self.attribute) + length(&self.event)
    }
}

/// Which of these sightings of an event are here already, as far as the caller sees them: a server pushes the others.
#[utoipa::path(
    post,
    path = "/sightings/filterSightingUuidsForPush/{event}",
    tag = "Sightings",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = [String],
    responses((status = 200, description = "UUIDs of those that are here.", body = [String])),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn known(
    State(side): State<Arc<Side>>,
    caller: Caller,
    Path(event): Path<String>,
    body: Body,
) -> Result<Json<Vec<String>>, Refusal> {
    let unreadable = |_| Refusal::bad_request("The body is no list of UUIDs.");
    let offered: Vec<String> =
        serde_json::from_slice(&asked::read(body, OFFERED_BYTES_MAX).await?).map_err(unreadable)?;
    let known = of_event(side, caller, &event, move |reader, event| {
        let here = reader.sightings(event.uuid())?.into_iter().map(|seen| seen.sighting.uuid.hyphenated());
        let here: HashSet<String> = here.collect();
        Ok(offered.into_iter().filter(|uuid| here.contains(&uuid.to_ascii_lowercase())).collect())
    });
    known.await.map(Json)
}

/// Takes in sightings of an event that another server has. Those that are here already stay as they are.
#[utoipa::path(
    post,
    path = "/sightings/bulkSaveSightings/{event}",
    tag = "Sightings",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = [schemas::PushedSighting],
    responses((status = 200, description = "How many are new.", body = Value))
)]
pub(super) async fn take(
    State(side): State<Arc<Side>>,
    caller: Caller,
    Path(event): Path<String>,
    body: Body,
) -> Result<Json<Value>, Refusal> {
    let (now, body) = (side.parts.log.now().0, asked::read(body, PUSHED_BYTES_MAX).await?);
    let taken = of_event(side, caller, &event, move |reader, event| {
        let seen = pushed_sightings(*event.uuid(), &body, now);
        let seen = seen.map_err(|_| Refusal::bad_request("The body is no list of sightings."))?;
        Ok(reader.take_sightings(event, seen)?)
    });
    Ok(Json(match taken.await? {
        0 => json!({ "saved": false, "success": "No sightings added." }),
        added => json!({ "saved": true, "success": format!("{added} sightings added.") }),
    }))
}

/// Does something with an event that the caller sees.
async fn of_event<T: Send + 'static>(
    side: Arc<Side>,
    caller: Caller,
    event: &str,
    work: impl FnOnce(&Reader<'_>, &Shown) -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let name = EventName::parse(event).ok_or_else(Refusal::no_event)?;
    let asked_at = Instant::now();
    let done = reading(side, caller, Surface::Misp, move |reader| {
        reader.event(name)?.map(|event| work(reader, &event)).transpose()
    });
    match done.await? {
        Some(done) => Ok(done),
        None => {
            wait_for_beat(asked_at).await;
            Err(Refusal::no_event())
        }
    }
}
