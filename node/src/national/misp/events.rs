//! The list of events, and single ones.

use std::io::{self, Write};
use std::ops::ControlFlow;
use std::sync::Arc;

use axum::extract::State;
use axum::http::header::{CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_hub::error::ServiceError;
use cresset_interop::misp::server::{
    Criteria, DocumentWriter, EventName, Fields, IndexEntry, ServedEvent, SightingsByAttribute, is_true,
};
use cresset_policy::Surface;
use cresset_protocol::domain;
use cresset_protocol::ids::UnixSeconds;
use data_encoding::HEXLOWER;
use serde_json::Value;
use tokio::time::Instant;

use super::asked::Asked;
use super::beat::wait_for_beat;
use super::outlet::telling;
use super::refusal::Refusal;
use super::search::RESULT_COUNT;
use super::{ANSWER_BYTES_MAX, reading, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::contributions::Drafts;
use crate::national::reader::{Listing, Reader, Shown};

/// Octets of an entity tag: MISP's own have the length of a SHA-1.
const ETAG_BYTES: usize = 20;

/// The events that the caller may see; with `minimal` what a server that pulls compares.
#[utoipa::path(
    method(get, post),
    path = "/events/index",
    tag = "Events",
    request_body = schemas::Filters,
    responses(
        (status = 200, description = "One line for each event.", body = [schemas::EventLine]),
        (status = 304, description = "The list is the one whose `ETag` the caller showed in `If-None-Match`.")
    )
)]
pub(super) async fn index(
    State(side): State<Arc<Side>>,
    caller: Caller,
    headers: HeaderMap,
    asked: Asked,
) -> Result<Response, Refusal> {
    let criteria = Criteria::read_index(&asked.fields, side.parts.log.now().0)?;
    if !asked.positional.is_empty() {
        return Err(Refusal::bad_request("The index takes parameters as `name:value`."));
    }
    let is_minimal = is_true(asked.fields.get("minimal"));
    // Servers that pull take what is out, and nothing that somebody still works on.
    let with_drafts = !is_minimal && !is_true(asked.fields.get("published"));
    let is_pull = is_minimal && is_true(asked.fields.get("published"));
    let answer = reading(side, caller, Surface::Misp, move |reader| {
        let (mut count, mut text) = (0, "[".to_owned());
        let mut append = |entry: &IndexEntry, sighted: Option<UnixSeconds>| {
            if criteria.page.holds(count) {
                let mut line = if is_minimal { entry.minimal() } else { entry.full() };
                // A server that pulls asks for sightings when this moves on.
                let sighted = sighted.map(|at| ("sighting_timestamp".to_owned(), at.to_string().into()));
                line.as_object_mut().into_iter().for_each(|fields| fields.extend(sighted.clone()));
                text.push_str(if text.len() > 1 { "," } else { "" });
                text.push_str(&line.to_string());
            }
            count += 1;
            if text.len() > ANSWER_BYTES_MAX { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let mut ordered = Vec::new();
        let mut add = |entry: Arc<IndexEntry>, sighted: Option<UnixSeconds>| match &criteria.order {
            Some(order) => {
                ordered.push((order.key(entry.fields(), entry.fields()), entry, sighted));
                ControlFlow::Continue(())
            }
            None => append(&entry, sighted),
        };
        let drafts = if with_drafts { reader.drafts().map_err(ServiceError::from)? } else { Drafts::default() };
        // Drafts are found by their own fields.
        let is_asked = |draft: &&IndexEntry| !criteria.asks_for_content() && criteria.may_hold(draft);
        let is_full = drafts.lines.values().filter(is_asked).any(|draft| add(Arc::new(draft.clone()), None).is_break());
        reader.index(&mut |record, entry| {
            let is_asked = !is_full
                && !drafts.lines.contains_key(&record.object.uuid)
                && criteria.may_hold(&entry)
                && (!criteria.asks_for_content()
                    || reader.content(record)?.is_some_and(|event| is_found(&event, &criteria)));
            if !is_asked {
                return Ok(ControlFlow::Continue(()));
            }
            let sighted = reader.last_sighting(record)?;
            Ok(match drafts.overtaken.get(&record.object.uuid) {
                Some(standing) => add(Arc::new(entry.in_place_of_own(standing.clone())), sighted),
                None => add(entry, sighted),
            })
        })?;
        if is_pull {
            // A server empties its copy only of an event that is listed, whatever its pull rules ask for.
            reader.retired(&mut |event, was_fetched| {
                let entry = IndexEntry::from(&event);
                let is_asked = was_fetched || (!criteria.asks_for_content() && criteria.may_hold(&entry));
                Ok(if is_asked { add(Arc::new(entry), None) } else { ControlFlow::Continue(()) })
            })?;
        }
        ordered.sort_by(|(one, ..), (other, ..)| one.cmp(other));
        // It breaks off at the length that is refused below.
        let _ = ordered.iter().try_for_each(|(_, entry, sighted)| append(entry, *sighted));
        if text.len() > ANSWER_BYTES_MAX {
            return Err(Refusal::too_long());
        }
        text.push(']');
        Ok((count, text))
    });
    let (count, body) = answer.await?;
    // Made of what this caller sees, so that it changes with that alone.
    let digest = domain::NATIVE.digest(&[b"index", body.as_bytes()]);
    let etag = format!("\"{}\"", HEXLOWER.encode(digest.get(..ETAG_BYTES).unwrap_or_default()));
    let kind = (CONTENT_TYPE, "application/json; charset=UTF-8".to_owned());
    if headers.get_all(IF_NONE_MATCH).iter().filter_map(|value| value.to_str().ok()).any(|known| known.contains(&etag))
    {
        return Ok((StatusCode::NOT_MODIFIED, [(ETAG, etag), kind]).into_response());
    }
    Ok(([(ETAG, etag), kind, (RESULT_COUNT, count.to_string())], body).into_response())
}

/// One event, as far as the caller may see it. `HEAD` tells whether there is one.
#[utoipa::path(
    method(get, post),
    path = "/events/view/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = schemas::Shown,
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view(State(side): State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    let name = EventName::parse(&asked.subject).ok_or_else(Refusal::no_event)?;
    let asked_at = Instant::now();
    // A parameter of servers that pull: they take what is out.
    let is_pull = is_true(asked.fields.get("excludeLocalTags"));
    let with_sightings = match asked.fields.get("includeSightings") {
        None => !is_pull && !is_true(asked.fields.get("noSightings")),
        asked => is_true(asked),
    };
    let with_deleted = match asked.fields.get("deleted") {
        Some(Value::Array(states)) => states.iter().any(|state| is_true(Some(state))),
        state => is_true(state),
    };
    let is_metadata = is_true(asked.fields.get("metadata"));
    if is_pull && with_deleted && !with_sightings && !is_metadata {
        return super::pull::event(side, caller, Surface::Misp, name).await;
    }
    let find = move |reader: &Reader<'_>| {
        let event = if is_pull { reader.event(name)? } else { reader.current(name).map_err(ServiceError::from)? };
        let Some(mut event) = event else { return Ok(None) };
        let seen = if with_sightings { reader.current_sightings(&event)? } else { Vec::new() };
        // Servers pull these by themselves. A large event is written in portions, which have no place for them.
        if !is_pull && matches!(event, Shown::Small(_)) {
            let others = reader.annotations_of_others(Listing::AsAuthor, &event)?;
            if let Shown::Small(event) = &mut event {
                event.add_annotations(others);
            }
        }
        let mut sightings: SightingsByAttribute = seen.into_iter().collect();
        let change = move |portion: &mut ServedEvent| {
            if is_pull {
                portion.leave_out_own_notes();
            }
            portion.add_sightings(&mut sightings);
            if !with_deleted {
                portion.retain(|element| !is_true(element.get("deleted")));
                portion.drop_other_deleted_elements();
            }
            if is_metadata {
                portion.retain_metadata();
            }
        };
        Ok(Some((event, change)))
    };
    or_none(asked_at, document(side, caller, Surface::Misp, Fields::new(), find).await).await
}

/// The same at the address of the event.
#[utoipa::path(
    get,
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The event.", body = schemas::EventDocument))
)]
pub(super) async fn view_in_place(side: State<Arc<Side>>, caller: Caller, asked: Asked) -> Result<Response, Refusal> {
    view(side, caller, asked).await
}

/// Answers with one event, written while its client reads if it is large. `find` gives it as the caller sees it, and what is still to be done
/// to each portion of it; `beside` stands beside `Event` in the answer. `None` if there is none.
pub(super) async fn document<C: FnMut(&mut ServedEvent)>(
    side: Arc<Side>,
    caller: Caller,
    surface: Surface,
    beside: Fields,
    find: impl FnOnce(&Reader<'_>) -> Result<Option<(Shown, C)>, Refusal> + Send + 'static,
) -> Result<Option<Response>, Refusal> {
    let answer = telling(side, caller, surface, move |reader, out| {
        let (event, change) = find(reader)?.ok_or_else(Refusal::no_event)?;
        write(&event, change, &beside, out)
    });
    match answer.await {
        Err(refusal) if refusal.is_nothing() => Ok(None),
        answer => answer.map(Some),
    }
}

/// Writes an event, each portion as `change` leaves it.
pub(super) fn write(
    event: &Shown,
    mut change: impl FnMut(&mut ServedEvent),
    beside: &Fields,
    out: &mut dyn Write,
) -> Result<(), Refusal> {
    let mut document = DocumentWriter::new(out).map_err(unread)?;
    for portion in event.portions() {
        let mut portion = portion.map_err(|_| Refusal::no_event())?.into_owned();
        change(&mut portion);
        document.add(portion).map_err(unread)?;
    }
    document.finish(beside).map_err(unread)
}

/// Nobody hears of it: the client is gone.
pub(super) fn unread(_: io::Error) -> Refusal {
    Refusal::stopped()
}

/// Says that there is no event, and no sooner than it takes to look for one.
pub(super) async fn or_none(asked_at: Instant, answer: Result<Option<Response>, Refusal>) -> Result<Response, Refusal> {
    match answer? {
        Some(answer) => Ok(answer),
        None => {
            wait_for_beat(asked_at).await;
            Err(Refusal::no_event())
        }
    }
}

/// Whether an event is what a search asks for.
pub(super) fn is_found(event: &Shown, criteria: &Criteria) -> bool {
    event.readable().any(|portion| criteria.accept_event(&portion))
}
