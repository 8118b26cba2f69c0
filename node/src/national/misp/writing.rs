//! What becomes of a changed event: it is kept as a draft, handed to the operators, or published.

use std::sync::Arc;

use axum::Json;
use axum::response::{IntoResponse, Response};
use cresset_hub::catalog::ownership;
use cresset_hub::error::ServiceError;
use cresset_hub::publish;
use cresset_interop::misp::server::{EventName, Fields, ServedEvent};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::beat::wait_for_beat;
use super::events::document;
use super::reading;
use super::refusal::{Refusal, forbidden};
use super::release::release;
use super::subject::Ready;
use crate::national::Side;
use crate::national::authenticate::Caller;
use crate::national::contributions::{self, Contribution, Entry, State};
use crate::national::reader::{Act, Reader};

/// All that is said of an event that somebody else hands in at this moment, or that a colleague keeps from the caller.
pub(super) const NOT_SAVED: &str = "Event could not be saved.";

/// What became of a document.
pub(super) struct Saved {
    pub(super) event: ObjectUuid,
    pub(super) title: String,
    /// How far it has come.
    pub(super) state: State,
    /// Who gets it, if it was published.
    pub(super) release: Option<Value>,
}

/// Writes to the end, also when the client hangs up meanwhile. Nobody hears sooner that there is nothing to change: how long the hub
/// looks would tell what is hidden from what is not there.
pub(super) async fn carry_out<T: Send + 'static>(
    work: impl Future<Output = Result<T, Refusal>> + Send + 'static,
) -> Result<T, Refusal> {
    let asked_at = Instant::now();
    let outcome = tokio::spawn(work).await.map_err(|_| Refusal::stopped())?;
    if matches!(&outcome, Err(refusal) if refusal.is_nothing()) {
        wait_for_beat(asked_at).await;
    }
    outcome
}

/// Saves the next version that `make` gives, if any, and returns what it gives beside that.
pub(super) async fn write<T: Send + 'static>(
    side: &Arc<Side>,
    caller: &Caller,
    make: impl FnOnce(&Reader<'_>) -> Result<(Option<Ready>, T), Refusal> + Send + 'static,
) -> Result<T, Refusal> {
    let (ready, outcome) = reading(side.clone(), caller.clone(), Surface::Misp, make).await?;
    if let Some(ready) = ready {
        save(side, caller, ready).await?;
    }
    Ok(outcome)
}

/// Keeps a document as a draft, hands it to the operators, or publishes it: as the client wants and the account may.
///
/// The operators also get what somebody else has published under the same UUID. Whose it is may be hidden from the caller, who hears no
/// more than that an operator decides.
pub(super) async fn save(side: &Arc<Side>, caller: &Caller, ready: Ready) -> Result<Saved, Refusal> {
    let may_publish = ready.is_published && caller.0.publishes && !is_of_others(side, caller, ready.event).await?;
    let is_amended = ready.source_version.is_some();
    let is_waiting = ready.before.as_ref().is_some_and(|before| matches!(before.state, State::Submitted));
    // A note or cluster must neither release what waits for an operator, nor replace the recipients that an operator chose.
    match may_publish && !(is_amended && (is_waiting || was_addressed(side, ready.event).await?)) {
        true => publish_now(side, caller, ready).await,
        false => keep(side.clone(), caller.clone(), ready).await,
    }
}

async fn was_addressed(side: &Arc<Side>, event: ObjectUuid) -> Result<bool, Refusal> {
    let parts = side.parts.clone();
    let looked = tokio::task::spawn_blocking(move || ownership::was_addressed(&parts.catalog, &event)).await;
    Ok(looked.map_err(|_| Refusal::stopped())??)
}

async fn is_of_others(side: &Arc<Side>, caller: &Caller, event: ObjectUuid) -> Result<bool, Refusal> {
    let (parts, organisation) = (side.parts.clone(), caller.0.organisation.uuid);
    let look = move || contributions::is_of_others(&parts, &event, &organisation);
    let looked = tokio::task::spawn_blocking(look).await.map_err(|_| Refusal::stopped())?;
    Ok(looked.map_err(ServiceError::from)?)
}

async fn keep(side: Arc<Side>, caller: Caller, ready: Ready) -> Result<Saved, Refusal> {
    let state = if ready.is_published { State::Submitted } else { State::Draft };
    let work = move || {
        // What could never be published is refused now, with the reason.
        publish::read_one(&side.parts.publisher, &ready.document).map_err(ServiceError::from)?;
        take_back(&side, &ready)?;
        let contribution = contribution(&side, &caller, &ready, state.clone());
        let kept = side.parts.contributions.keep(&side.parts.store, contribution, ready.document);
        kept.map_err(ServiceError::from)?;
        tracing::info!(account = %caller.0.id, event = %ready.event.hyphenated(), state = state.name(), "an event of the national side is kept");
        Ok(Saved { event: ready.event, title: ready.title, state, release: None })
    };
    tokio::task::spawn_blocking(work).await.map_err(|_| Refusal::stopped())?
}

async fn publish_now(side: &Arc<Side>, caller: &Caller, mut ready: Ready) -> Result<Saved, Refusal> {
    // Whether it is put on hold shows when it is published, and its organisation goes on seeing it then.
    let document = Arc::new(std::mem::take(&mut ready.document));
    let (shared, claimed) = (side.clone(), contribution(side, caller, &ready, State::Published));
    let claim = move || {
        let parts = &shared.parts;
        take_back(&shared, &ready)?;
        let before = parts.contributions.claim(&parts.store, &claimed).map_err(ServiceError::from)?;
        Ok::<_, Refusal>((ready, claimed, before))
    };
    let (ready, claimed, before) = tokio::task::spawn_blocking(claim).await.map_err(|_| Refusal::stopped())??;
    let published = side.parts.publisher.publish_handed_in(document.clone()).await;
    let published = published.map_err(Refusal::from).and_then(|answer| Ok((release(&answer)?, answer)));
    let (release, answer) = match published {
        Ok(published) => published,
        Err(refusal) => return Err(disclaim(side, claimed, before, refusal).await),
    };
    let state = if answer.hold.is_some() { State::OnHold } else { State::Published };
    tracing::info!(account = %caller.0.id, event = %ready.event.hyphenated(), "the hub takes in an event of the national side");
    let contribution = contribution(side, caller, &ready, state.clone());
    let (parts, event) = (side.parts.clone(), ready.event);
    let is_on_hold = state == State::OnHold;
    let remember = move || contributions::released(&parts, contribution, is_on_hold, document);
    if let Ok(Err(error)) = tokio::task::spawn_blocking(remember).await {
        // It is out already.
        tracing::error!(event = %event.hyphenated(), %error, "nobody will be able to change a published event");
    }
    let noted =
        reading(side.clone(), caller.clone(), Surface::Misp, move |reader| Ok(reader.note(Act::Published, &event)?));
    if noted.await.is_err() {
        tracing::error!("the access log lacks an entry");
    }
    Ok(Saved { event, title: ready.title, state, release: Some(release) })
}

/// What its author has corrected must not go out.
fn take_back(side: &Side, ready: &Ready) -> Result<(), Refusal> {
    match ready.before.as_ref().filter(|before| before.state == State::OnHold) {
        Some(on_hold) => Ok(contributions::take_back(&side.parts, on_hold).map_err(ServiceError::from)?),
        None => Ok(()),
    }
}

/// Nothing went out. Gives what the caller hears of it.
async fn disclaim(side: &Arc<Side>, claimed: Contribution, before: Option<Entry>, refusal: Refusal) -> Refusal {
    let parts = side.parts.clone();
    let disclaim = move || {
        parts.contributions.disclaim(&parts.store, &claimed, before)?;
        contributions::is_of_others(&parts, &claimed.event, &claimed.organisation)
    };
    match tokio::task::spawn_blocking(disclaim).await {
        Ok(Ok(false)) => refusal,
        // It came from another hub in that moment: the refusal may name the owner of what is hidden from the caller.
        Ok(Ok(true)) => forbidden(NOT_SAVED),
        Ok(Err(error)) => ServiceError::from(error).into(),
        Err(_) => Refusal::stopped(),
    }
}

fn contribution(side: &Side, caller: &Caller, ready: &Ready, state: State) -> Contribution {
    Contribution {
        event: ready.event,
        version: ready.version,
        title: ready.title.clone(),
        organisation: caller.0.organisation.uuid,
        account: caller.0.id,
        bytes: 0,
        since: side.parts.log.now(),
        state,
        out: ready.before.as_ref().and_then(|before| before.out),
        authors: Some(ready.authors.clone()),
        source_version: ready.source_version,
        out_authors: ready.before.as_ref().and_then(|before| before.out_authors.clone()),
    }
}

/// What the caller sees of an event that was saved.
pub(super) async fn show(side: &Arc<Side>, caller: &Caller, saved: &Saved) -> Result<Option<ServedEvent>, Refusal> {
    let name = EventName::Uuid(saved.event);
    let current = move |reader: &Reader<'_>| {
        let event = reader.current(name).map_err(ServiceError::from)?;
        Ok(event.and_then(|event| event.whole()))
    };
    reading(side.clone(), caller.clone(), Surface::Misp, current).await
}

/// The answer to a whole event: the event as the caller sees it now, and who gets it.
pub(super) async fn answer(
    side: &Arc<Side>,
    caller: &Caller,
    saved: Saved,
    is_brief: bool,
) -> Result<Response, Refusal> {
    let name = EventName::Uuid(saved.event);
    let find = move |reader: &Reader<'_>| {
        let change = move |portion: &mut ServedEvent| {
            if is_brief {
                portion.retain_outline();
            }
        };
        Ok(reader.current(name).map_err(ServiceError::from)?.map(|event| (event, change)))
    };
    let release: Fields = saved.release.map(|release| ("Release".to_owned(), release)).into_iter().collect();
    let shown = document(side.clone(), caller.clone(), Surface::Misp, release.clone(), find).await?;
    Ok(shown.unwrap_or_else(|| {
        // It waits for the log.
        let event = json!({
            "id": side.number_of(&saved.event).to_string(),
            "uuid": saved.event.hyphenated(),
            "info": saved.title,
            "published": false,
        });
        let mut answer = Fields::from_iter([("Event".to_owned(), event)]);
        answer.extend(release);
        Json(answer).into_response()
    }))
}

/// How MISP says that something was done.
pub(super) fn done(path: &str, message: &str) -> Json<Value> {
    Json(json!({ "saved": true, "success": true, "name": message, "message": message, "url": path }))
}
