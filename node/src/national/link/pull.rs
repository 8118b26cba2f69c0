//! From the server to the other hubs: what organisations at home there publish.
//!
//! The list is compared first, and what is new in it noted; then each event is dealt with. So a stop in between costs nothing, and
//! an unchanged list is one request.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_hub::catalog::ownership;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishAnswer;
use cresset_hub::publish::{self, PublishError, hold};
use cresset_interop::misp::server::{Contribution, Creator, forget_deleted, is_misp_uuid, portable_uuid};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use data_encoding::HEXLOWER;

use super::book::{Book, Entry, Mark, Outcome};
use super::patience::Patience;
use super::server::Listed;
use super::settings::Kind;
use super::source::Source;
use super::{Link, LinkError, missing, reason, sightings};
use crate::api::socket::Caller;
use crate::national::contributions::{State, Turn};
use crate::national::host;
use crate::national::reader::stored_uuid;
use crate::parts::Parts;

/// What became of a version, and why.
type Fate = (Outcome, String);

/// What became of events that nobody gets.
const UNSHARED: [Outcome; 5] =
    [Outcome::Refused, Outcome::NotOurs, Outcome::Unreadable, Outcome::TooLarge, Outcome::Gone];

pub(super) async fn run(link: &Arc<Link>, book: &mut Book) -> Result<(), LinkError> {
    check_ready(link)?;
    let source = Source::connect(&link.settings)?;
    list(link, &source, book).await?;
    let mut patience = Patience::default();
    for (event, waiting) in book.with(&[Outcome::Waiting]) {
        match deal_with(link, &source, book, &event, &waiting).await {
            Ok((outcome, detail)) => {
                let is_theirs = waiting.is_theirs || matches!(outcome, Outcome::Published | Outcome::OnHold);
                book.note(vec![(event, Entry { is_theirs, ..Entry::new(waiting.version, outcome, detail) })])?;
                patience.renew();
            }
            Err(error) => {
                // Some of it may be on its way out.
                let noted = book.get(&event).cloned().unwrap_or(waiting);
                book.note(vec![(event, noted.failed(Outcome::Waiting, reason(&error)))])?;
                patience.lose(error)?;
            }
        }
    }
    missing::look(link, &source, book, &mut patience).await?;
    sightings::hear(link, &source, book, &mut patience).await
}

/// Nothing is fetched that would be refused for a reason of this hub's own: it would count as refused for good.
fn check_ready(link: &Link) -> Result<(), LinkError> {
    let parts = &link.side.parts;
    let paused = |error: ServiceError| LinkError::Paused(error.message);
    parts.publisher.first_contact.check(parts.log.now()).map_err(paused)?;
    parts.log.leaving.check().map_err(paused)?;
    let snapshot = parts.membership.snapshot();
    if snapshot.stopped.is_some() {
        return Err(LinkError::Paused("`cresset orders` says who stopped all releases".to_owned()));
    }
    parts.policy.for_release(&snapshot).map(drop).map_err(|fault| LinkError::Paused(fault.to_string()))
}

/// Notes which events are new or have another version.
async fn list(link: &Link, source: &Source, book: &mut Book) -> Result<(), LinkError> {
    let basis = basis(link);
    let is_same_basis = book.mark().basis == basis;
    if !is_same_basis {
        // Under other rules, or read by another version of this program, the answer may be another.
        let unshared = book.with(&UNSHARED).into_iter();
        book.note(unshared.map(|(event, entry)| (event, waiting(entry.version, Some(&entry)))).collect())?;
    }
    take_up_late_holds(link, book)?;
    note_ended_holds(&link.side.parts, book)?;
    let known = book.mark().etag.clone().filter(|_| is_same_basis);
    if let Some(mut index) = source.index(known.as_deref()).await? {
        // The server lists what it was given under mapped UUIDs: those are not new events.
        let given = book.entries().filter(|(event, entry)| entry.outcome.was_offered() && !is_misp_uuid(event));
        let stored: BTreeMap<ObjectUuid, ObjectUuid> = given.map(|(event, _)| (portable_uuid(event), *event)).collect();
        index.events.iter_mut().for_each(|event| event.uuid = stored.get(&event.uuid).copied().unwrap_or(event.uuid));
        let at_home = source.at_home(&link.settings).await?;
        let is_at_home = |event: &&Listed| {
            at_home.as_ref().is_none_or(|at_home| event.creator.is_some_and(|creator| at_home.contains(&creator)))
        };
        let new = index.events.iter().filter(is_at_home).filter(|event| is_new(event, book));
        let new = new.map(|event| (event.uuid, waiting(event.saved, book.get(&event.uuid)))).collect();
        let left_out = book.note(new)?;
        if link.settings.kind == Kind::Server {
            missing::note(book, &index.events)?;
            sightings::note_listed(book, &index.events)?;
        }
        if left_out > 0 {
            tracing::warn!(server = link.settings.name, left_out, "the server has more events than this hub follows");
        }
        book.set_mark(Mark { etag: index.etag, basis })?;
    }
    Ok(())
}

/// What was on hold while this hub was down for long does not go out by itself any more. The server still has it: it is published anew.
/// What an operator took back is not.
fn take_up_late_holds(link: &Link, book: &mut Book) -> Result<(), LinkError> {
    let on_hold: BTreeMap<ObjectUuid, Entry> = book.with(&[Outcome::OnHold]).into_iter().collect();
    if on_hold.is_empty() {
        return Ok(());
    }
    let parts = &link.side.parts;
    let holds = hold::list(&parts.publisher).map_err(|error| LinkError::Paused(error.to_string()))?;
    for (number, held) in holds.into_iter().filter(|(_, held)| held.refused.is_some()) {
        let &[(event, version)] = held.objects.as_slice() else { continue };
        let entry = on_hold.get(&event).filter(|entry| entry.version == version.0);
        // Where it cannot be taken back now it can be another time.
        if let Some(entry) = entry.filter(|_| hold::undo(&parts.publisher, number).is_ok()) {
            book.note(vec![(event, waiting(entry.version, Some(entry)))])?;
        }
    }
    Ok(())
}

/// What went out when its time had come is published like anything else.
fn note_ended_holds(parts: &Parts, book: &mut Book) -> Result<(), LinkError> {
    for (event, entry) in book.with(&[Outcome::OnHold]) {
        if matches!(settled(parts, &event, &entry)?, Some((Outcome::Unchanged, _))) {
            book.note(vec![(event, Entry { outcome: Outcome::Published, ..entry })])?;
        }
    }
    Ok(())
}

fn waiting(version: u64, before: Option<&Entry>) -> Entry {
    let is_theirs = before.is_some_and(|before| before.is_theirs);
    Entry { is_theirs, ..Entry::new(version, Outcome::Waiting, "") }
}

/// Whether a version was not dealt with yet. What was offered to the server from here is never published for it.
fn is_new(event: &Listed, book: &Book) -> bool {
    book.get(&event.uuid).is_none_or(|entry| {
        !entry.outcome.was_offered() && (entry.version != event.saved || entry.outcome.is_missing())
    })
}

/// What it depends on, beside the event, that nobody gets it: policies, members and groups, settings, and how this program reads.
fn basis(link: &Link) -> String {
    let parts = &link.side.parts;
    let (engine, snapshot) = (parts.policy.current(), parts.membership.snapshot());
    let (members, demands) = (snapshot.roster.digest(), parts.publisher.checks.demands_in_words());
    let mut pieces: Vec<&[u8]> = vec![env!("CARGO_PKG_VERSION").as_bytes(), demands.as_bytes(), &members.0];
    pieces.extend(engine.bundles().iter().map(|bundle| bundle.0.as_slice()));
    pieces.extend(snapshot.groups.keys().map(|group| group.0.as_slice()));
    pieces.extend(link.settings.organisations.iter().map(|organisation| organisation.0.as_slice()));
    HEXLOWER.encode(&domain::NATIVE.digest(&pieces))
}

/// Deals with one event. An error is about the server or this hub: the event waits for the next time.
async fn deal_with(
    link: &Link,
    source: &Source,
    book: &mut Book,
    event: &ObjectUuid,
    waiting: &Entry,
) -> Result<Fate, LinkError> {
    let parts = &link.side.parts;
    if let Some(fate) = settled(parts, event, waiting)? {
        return Ok(fate);
    }
    let document = match source.event(event).await {
        Ok(Some(document)) => document,
        Ok(None) => return Ok((Outcome::Gone, "it is listed, and not there for this key".to_owned())),
        Err(LinkError::Outbound(error)) if error.is_of_one_answer() => {
            return Ok((Outcome::TooLarge, error.to_string()));
        }
        Err(error) => return Err(error),
    };
    // Not before it is there: a slow server must not keep accounts from writing.
    let _upload = link.side.uploads.acquire().await.map_err(|_| LinkError::Stopped)?;
    let (own, now, spare) = (host(parts), parts.log.now(), *event);
    let shared = parts.clone();
    let read = move || {
        let document = publish::intake::normalise(&shared.publisher, document)?;
        // What was deleted there was taken back: the others learn that it is gone, and not what it was.
        let read =
            forget_deleted(document).and_then(|kept| Contribution::read(kept, Creator::IfUnnamed(&own), spare, now));
        read.map_err(PublishError::Parse)
    };
    let read = tokio::task::spawn_blocking(read).await.map_err(|_| LinkError::Stopped)?;
    let contribution = match read {
        Ok(contribution) if contribution.uuid != *event => {
            return Ok((Outcome::Unreadable, "the server answers with another event".to_owned()));
        }
        Ok(contribution) if !contribution.is_published && link.settings.kind == Kind::Server => {
            return Ok((Outcome::Gone, "it is not published any more".to_owned()));
        }
        Ok(contribution) => contribution,
        Err(error) if error.is_passing() => return Err(LinkError::Paused(error.to_string())),
        Err(error) => return Ok((Outcome::Unreadable, ServiceError::from(error).message)),
    };
    let _turn = Turn::take(parts, *event).ok_or(LinkError::Changing)?;
    // Somebody may have handed it in while it was fetched.
    if let Some(fate) = settled(parts, event, waiting)? {
        return Ok(fate);
    }
    // Noted first: after a stop in between, the next version would look like a change of what somebody else published.
    book.note(vec![(*event, Entry { is_theirs: true, ..waiting.clone() })])?;
    // No Unix user asks: a server can approve nothing.
    let published = link.side.hub.publish(Caller { uid: None }, contribution.document, PublishQuery::default()).await;
    let ((outcome, detail), earlier) = match &published {
        Ok(answer) => (fate(answer), answer.objects.first().map(|object| object.earlier.as_slice())),
        Err(error) if error.kind == ErrorKind::Invalid => {
            ((Outcome::Refused, error.message.lines().next().unwrap_or_default().to_owned()), None)
        }
        Err(error) => return Err(LinkError::Paused(error.message.clone())),
    };
    let detail = match outcome {
        Outcome::Refused if waiting.is_theirs => {
            missing::kept_elsewhere(link, event, earlier.unwrap_or_default(), &detail)
        }
        _ => detail,
    };
    Ok((outcome, detail))
}

/// What is clear without the event: whose it is, and whether this version is out.
fn settled(parts: &Parts, event: &ObjectUuid, waiting: &Entry) -> Result<Option<Fate>, LinkError> {
    let versions = ownership::versions_taken(&parts.store, &stored_uuid(&parts.store, event)?)?;
    if let Some(foreign) = versions.iter().find(|record| record.origin != parts.me) {
        let snapshot = parts.membership.snapshot();
        let owner = snapshot.roster.hub(&foreign.origin).map(|hub| hub.country.to_string()).unwrap_or_default();
        return Ok(Some((Outcome::NotOurs, format!("the hub of {owner} shares it"))));
    }
    // What stayed at home is tried again: under other rules it may go out.
    if let Some(newest) = versions.last().filter(|record| record.object.version.0 >= waiting.version)
        && (newest.object.version.0 > waiting.version
            || !waiting.is_theirs
            || !ownership::was_kept_at_home(&parts.catalog, newest)?)
    {
        return Ok(Some((Outcome::Unchanged, String::new())));
    }
    // A mere draft reserves nothing.
    let is_on_hold = || {
        let known = parts.contributions.about(&parts.store, event)?;
        Ok::<_, LinkError>(known.iter().any(|entry| entry.of.state == State::OnHold))
    };
    if !waiting.is_theirs && (!versions.is_empty() || is_on_hold()?) {
        return Ok(Some((Outcome::NotOurs, "somebody else published it through this hub, and changes it".to_owned())));
    }
    Ok(None)
}

/// Who gets it, or why nobody does.
fn fate(answer: &PublishAnswer) -> Fate {
    let Some(object) = answer.objects.first() else { return (Outcome::Refused, "it is empty".to_owned()) };
    if let Some(reason) = &object.refused {
        return (Outcome::Refused, reason.lines().next().unwrap_or_default().to_owned());
    }
    let recipients = object.hubs.iter().filter(|hub| !hub.released.is_empty());
    let recipients: BTreeSet<&str> = recipients.map(|hub| hub.country.as_str()).collect();
    if recipients.is_empty() {
        // What keeps the event itself keeps everything in it.
        let of_event = object.hubs.iter().flat_map(|hub| hub.held.iter()).filter(|held| held.unit.position == 0);
        let words: BTreeMap<&str, ()> = of_event.map(|held| (held.words.as_str(), ())).collect();
        let words: Vec<&str> = words.into_keys().collect();
        let words = if words.is_empty() { "there is no other hub".to_owned() } else { words.join("; ") };
        return (Outcome::Refused, words);
    }
    let outcome = if answer.hold.is_some() { Outcome::OnHold } else { Outcome::Published };
    (outcome, format!("to {}", recipients.into_iter().collect::<Vec<_>>().join(", ")))
}
