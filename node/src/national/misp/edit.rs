//! `events/edit`, and what becomes of an event as a whole: published, taken back, deleted.

use std::sync::Arc;

use axum::Json;
use axum::extract::{OriginalUri, State};
use axum::response::Response;
use cresset_hub::error::ServiceError;
use cresset_interop::misp::server::{EventName, Revision};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::refusal::{Refusal, forbidden};
use super::subject::{Ready, own_event, subject};
use super::upload::Upload;
use super::writing::{Saved, answer, carry_out, save};
use super::{reading, schemas};
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::contributions::{self, Contribution, State as Standing};
use crate::national::reader::Reader;

const STAYS_OUT: &str = "What is out stays out: this takes nothing back from others.";

/// Changes an event. Elements are found by UUID and the newer one counts; what is not mentioned stays. Of an event that is out this
/// makes the next version.
#[utoipa::path(
    post,
    path = "/events/edit/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The changed event is kept, waits for an operator, or is out.", body = schemas::Saved))
)]
pub(super) async fn event(State(side): State<Arc<Side>>, mut upload: Upload) -> Result<Response, Refusal> {
    let work = async move {
        let body = std::mem::take(&mut upload.body);
        let ready = change(&side, &upload.writer, upload.name()?, upload.is_push, body).await?;
        let saved = save(&side, &upload.writer, ready).await?;
        answer(&side, &upload.writer, saved, upload.is_brief).await
    };
    carry_out(work).await
}

/// The same at the address of the event.
#[utoipa::path(
    method(post, put),
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    request_body = Value,
    responses((status = 200, description = "The changed event is kept, waits for an operator, or is out.", body = schemas::Saved))
)]
pub(super) async fn event_in_place(side: State<Arc<Side>>, upload: Upload) -> Result<Response, Refusal> {
    event(side, upload).await
}

async fn change(
    side: &Arc<Side>,
    caller: &Caller,
    name: EventName,
    is_push: bool,
    change: Vec<u8>,
) -> Result<Ready, Refusal> {
    let work =
        move |reader: &Reader<'_>| subject(reader, name)?.merge(reader.side(), &change, is_push, Revision::default());
    reading(side.clone(), caller.clone(), Surface::Misp, work).await
}

/// Shares a draft: the hub publishes it, or an operator decides about it.
#[utoipa::path(
    post,
    path = "/events/publish/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "What became of it.", body = schemas::Done))
)]
pub(super) async fn publish(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    let work = async move {
        let ready = match at(&side, &upload.writer, upload.name()?).await? {
            Next::Nothing(event) => return Ok(done(uri.path(), side.number_of(&event), "Event published already")),
            Next::Share(ready) => *ready,
        };
        let Saved { event, state, release, .. } = save(&side, &upload.writer, ready).await?;
        let warning = release.as_ref().and_then(|release| release.get("warning")?.as_str());
        let words = match state {
            Standing::Submitted => "Event submitted: an operator of this hub publishes or refuses it",
            Standing::OnHold => "Event published: it goes out when its hold ends",
            _ => warning.unwrap_or("Event published without alerts"),
        };
        let Json(mut answer) = done(uri.path(), side.number_of(&event), words);
        if let (Some(release), Some(fields)) = (release, answer.as_object_mut()) {
            fields.insert("Release".to_owned(), release);
        }
        Ok(Json(answer))
    };
    carry_out(work).await
}

/// The same. This server sends no e-mail alerts.
#[utoipa::path(
    post,
    path = "/events/alert/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "What became of it.", body = schemas::Done))
)]
pub(super) async fn alert(side: State<Arc<Side>>, uri: OriginalUri, upload: Upload) -> Result<Json<Value>, Refusal> {
    publish(side, uri, upload).await
}

/// What publishing an event comes to.
enum Next {
    Share(Box<Ready>),
    /// There is nothing newer than what is out.
    Nothing(ObjectUuid),
}

async fn at(side: &Arc<Side>, caller: &Caller, name: EventName) -> Result<Next, Refusal> {
    let work = move |reader: &Reader<'_>| {
        let subject = subject(reader, name)?;
        Ok(match subject.entry.of.state {
            Standing::Published | Standing::OnHold => Next::Nothing(subject.entry.of.event),
            _ => Next::Share(Box::new(subject.into_published())),
        })
    };
    reading(side.clone(), caller.clone(), Surface::Misp, work).await
}

/// Makes a draft of an event: of its next version if it is out, which stays out; of the same one if it waits for an operator.
#[utoipa::path(
    post,
    path = "/events/unpublish/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "There is a draft.", body = schemas::Done))
)]
pub(super) async fn unpublish(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    let work = async move {
        let ready = change(&side, &upload.writer, upload.name()?, false, b"{}".to_vec()).await?;
        let saved = save(&side, &upload.writer, ready).await?;
        Ok(done(
            uri.path(),
            side.number_of(&saved.event),
            &format!("Event unpublished: it is a draft now. {STAYS_OUT}"),
        ))
    };
    carry_out(work).await
}

/// Deletes a draft. What is out cannot be called back by this.
#[utoipa::path(
    post,
    path = "/events/delete/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft is gone.", body = schemas::Done))
)]
pub(super) async fn delete(
    State(side): State<Arc<Side>>,
    OriginalUri(uri): OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    let work = async move {
        let (name, shared) = (upload.name()?, side.clone());
        let delete = move |reader: &Reader<'_>| {
            let subject = own_event(reader, name)?;
            let (parts, event) = (&shared.parts, subject.entry.of.event);
            if subject.entry.of.state == Standing::OnHold {
                contributions::take_back(parts, &subject.entry.of).map_err(ServiceError::from)?;
            }
            // It may have gone out just before.
            let entry = reader.own_contribution(EventName::Uuid(event)).map_err(ServiceError::from)?;
            let entry = entry.ok_or_else(Refusal::no_event)?;
            if entry.of.state == Standing::Published {
                return Err(forbidden(format!("Event not deleted: it was published. {STAYS_OUT}")));
            }
            let Some(out) = contributions::published_by(parts, &entry)? else {
                parts.contributions.remove(&parts.store, &entry).map_err(ServiceError::from)?;
                return Ok((event, "Event deleted.".to_owned()));
            };
            let authors = entry.of.out_authors.clone().filter(|_| entry.of.out == Some(out.version));
            let before = Contribution { version: out.version, authors, source_version: None, ..entry.of };
            parts.contributions.close(&parts.store, before).map_err(ServiceError::from)?;
            Ok((event, format!("Draft of the next version deleted. {STAYS_OUT}")))
        };
        let (event, words) = reading(side.clone(), upload.writer.clone(), Surface::Misp, delete).await?;
        Ok(done(uri.path(), side.number_of(&event), &words))
    };
    carry_out(work).await
}

/// The same at the address of the event.
#[utoipa::path(
    delete,
    path = "/events/{event}",
    tag = "Events",
    params(("event" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The draft is gone.", body = schemas::Done))
)]
pub(super) async fn delete_in_place(
    side: State<Arc<Side>>,
    uri: OriginalUri,
    upload: Upload,
) -> Result<Json<Value>, Refusal> {
    delete(side, uri, upload).await
}

/// How MISP says that something was done.
fn done(path: &str, id: u64, words: &str) -> Json<Value> {
    let id = id.to_string();
    Json(json!({ "saved": true, "success": true, "name": words, "message": words, "url": path, "id": id }))
}
