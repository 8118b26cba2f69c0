//! From the hubs to the server: what policy lets this hub's own organisation see. What the server was given and may not have any more is
//! taken back before anything new is given.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_interop::misp::server::{DocumentWriter, EventName, Fields, ServedEvent};
use cresset_policy::Surface;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_provenance::StoreError;
use serde_json::Value;

use super::book::{Book, Entry, Marks, Outcome};
use super::held::Held;
use super::patience::Patience;
use super::server::Server;
use super::settings::Kind;
use super::stored::Missing;
use super::update::{Deletion, complete};
use super::{Link, LinkError, reason, recall, sightings};
use crate::long_text::LongText;
use crate::national::reader::{Extent, Reader};

/// Events offered at a time.
const OFFERED_MAX: usize = 1_000;

/// Without `gives`, the server gets nothing but the next versions of what it has from here.
pub(super) async fn run(link: &Arc<Link>, book: &mut Book, gives: bool, retries: bool) -> Result<(), LinkError> {
    if link.settings.kind == Kind::Feed {
        return Err(LinkError::NoServer);
    }
    if !gives && !book.entries().any(|(_, entry)| entry.marks().was_given) {
        return Ok(());
    }
    let shown = link.read(|reader| reader.extents()).await?;
    let closed = recall::closed(link, book, &shown).await?;
    let (updates, mut offers) = due(link, book, &shown, retries);
    offers.retain(|_| gives);
    let is_told = !gives || !sightings::has_news(book, &shown);
    if closed.is_empty() && updates.is_empty() && offers.is_empty() && is_told {
        // Not even a question: nothing changed.
        return Ok(());
    }
    let server = Server::connect(&link.settings)?;
    let version = server.version().await?;
    if !version.takes_others {
        // It would put its own name on what others wrote.
        return Err(LinkError::NoSync);
    }
    // Events that always fail in one step keep nothing from the next.
    let recalled = recall::run(link, &server, book, closed).await;
    let updated = give_all(link, &server, book, updates, &mut Patience::default()).await;
    let mut patience = Patience::default();
    for offered in offers.chunks(OFFERED_MAX) {
        let names: Vec<(ObjectUuid, u64)> = offered.iter().map(|(event, extent)| (*event, extent.version)).collect();
        let wanted = server.wanted(&names).await?;
        let (wanted, known): (Vec<_>, Vec<_>) = offered.iter().copied().partition(|(event, _)| wanted.contains(event));
        let known = known.into_iter().map(|(event, extent)| (event, Entry::new(extent.version, Outcome::Known, "")));
        book.note(known.collect())?;
        give_all(link, &server, book, wanted, &mut patience).await?;
    }
    if gives && version.takes_sightings {
        sightings::tell(link, &server, book, &shown, &mut patience).await?;
    }
    recalled.and(updated)
}

type Shown = (ObjectUuid, Extent);

/// Events whose copy on the server has to be looked at, and events that it may not have yet. What is at home there is never given.
fn due(link: &Link, book: &Book, shown: &BTreeMap<ObjectUuid, Extent>, retries: bool) -> (Vec<Shown>, Vec<Shown>) {
    let may_recall = recall::is_time(link);
    let (mut updates, mut offers) = (Vec::new(), Vec::new());
    for (event, extent) in shown {
        let Some(entry) = book.get(event) else {
            offers.push((*event, *extent));
            continue;
        };
        if entry.outcome.is_from_there() {
            continue;
        }
        let marks = entry.marks();
        let is_to_do = entry.version < extent.version
            || matches!(entry.outcome, Outcome::Failed | Outcome::StillThere | Outcome::TakenBack)
            || (retries && entry.outcome == Outcome::Incomplete)
            || (matches!(entry.outcome, Outcome::Given | Outcome::Declined) && !marks.is_verified);
        match marks.was_given {
            true if is_to_do || (may_recall && marks.view != extent.view) => updates.push((*event, *extent)),
            false if is_to_do => offers.push((*event, *extent)),
            _ => {}
        }
    }
    let failures = |(event, _): &Shown| book.get(event).map_or(0, |entry| entry.marks().missed);
    updates.sort_by_key(failures);
    offers.sort_by_key(failures);
    (updates, offers)
}

async fn give_all(
    link: &Arc<Link>,
    server: &Server,
    book: &mut Book,
    events: Vec<Shown>,
    patience: &mut Patience,
) -> Result<(), LinkError> {
    for (event, extent) in events {
        let before = book.get(&event).cloned();
        let mut marks = Marks { was_given: true, ..before.as_ref().map(Entry::marks).unwrap_or_default() };
        let was_given = before.as_ref().is_some_and(|before| before.marks().was_given);
        if !was_given {
            // Noted first: after a stop in between, nobody would know that the server has it.
            let begun = Entry::new(extent.version, Outcome::Failed, "the hub stopped while it gave this event");
            if book.note(vec![(event, Entry { marks: Some(marks), ..begun })])? > 0 {
                let (server, event) = (&link.settings.name, event.hyphenated());
                tracing::warn!(server, event, "not given: there is no room to note it, and it could not be taken back");
                continue;
            }
        }
        match give(link, server, book, event, extent, before.as_ref(), &mut marks).await {
            Ok(Some(entry)) => {
                let was_given = was_given || entry.outcome != Outcome::Declined;
                book.note(vec![(
                    event,
                    Entry {
                        marks: Some(Marks { view: extent.view, was_given, missed: 0, is_verified: true, ..marks }),
                        ..entry
                    },
                )])?;
                patience.renew();
            }
            // Withdrawn or marked more strictly in between: the next exchange sees to it.
            Ok(None) => {
                let hidden = Entry::new(extent.version, Outcome::Failed, "this hub cannot show it any more");
                book.note(vec![(event, Entry { marks: Some(marks), ..hidden })])?;
            }
            Err(error) => {
                let failed = match before {
                    // Until the server says otherwise.
                    Some(before) if before.outcome == Outcome::StillThere => Entry { detail: reason(&error), ..before },
                    Some(before) if before.version == extent.version => before.failed(Outcome::Failed, reason(&error)),
                    _ => Entry::new(extent.version, Outcome::Failed, "").failed(Outcome::Failed, reason(&error)),
                };
                book.note(vec![(event, Entry { marks: Some(marks.missed_again()), ..failed })])?;
                patience.lose(error)?;
            }
        }
    }
    Ok(())
}

/// Gives one event, and deletes what the server has of it and may not have any more. `None` if there is nothing to give. An error is about
/// the server or the way to it: the event is given another time.
async fn give(
    link: &Arc<Link>,
    server: &Server,
    book: &mut Book,
    event: ObjectUuid,
    extent: Extent,
    before: Option<&Entry>,
    marks: &mut Marks,
) -> Result<Option<Entry>, LinkError> {
    let entry = |outcome, detail: String| Ok(Some(Entry::new(extent.version, outcome, detail)));
    let mut left = 0;
    for deletion in [Deletion::Emptied, Deletion::Bare] {
        let Some(held) = server.copy(&event).await? else {
            let was_there = |before: &Entry| {
                matches!(before.outcome, Outcome::Given | Outcome::Incomplete | Outcome::StillThere)
                    && marks.is_verified
            };
            if before.is_some_and(|before| was_there(before) && before.version == extent.version) {
                // The next version is another matter.
                return entry(Outcome::Declined, "it was deleted on the server".to_owned());
            }
            let read =
                link.read(move |reader| Ok(text(reader, event)?.map(|text| (Held::read("events/add", &text), text))));
            let Some((given, text)) = read.await? else { return Ok(None) };
            let given = given?;
            // Noted first: the server may store it and never say so.
            marks.was_added = true;
            book.mark_events(vec![(event, *marks)])?;
            if let Some(reason) = server.refusal(server.add(text).await).await? {
                marks.was_added = false;
                return entry(Outcome::Declined, reason);
            }
            return Ok(Some(verified(extent.version, &given, server.copy(&event).await?.as_ref())));
        };
        let Some(mut document) = link.read(move |reader| document(reader, event)).await? else { return Ok(None) };
        let known = link.read(move |reader| reader.known_elements(&event)).await?;
        let Some(fields) = document.get_mut("Event").and_then(Value::as_object_mut) else { return Ok(None) };
        let is_stored = Missing::of(&Held::of_given(fields)?, &held).detail().is_none();
        let update = complete(fields, &held, &known, deletion);
        let is_settled = is_stored && !update.differs;
        let is_to_wait = before.is_some_and(|before| before.version == extent.version && recall::is_to_wait(before));
        if is_settled && update.removed.is_empty() {
            return entry(Outcome::Given, String::new());
        }
        if is_settled || (is_to_wait && !update.removed.is_empty()) {
            // Another version of the same would change nothing.
            left = held.count_living(&|element| update.removed.contains(element));
            break;
        }
        let given = Held::of_given(fields)?;
        drop(held);
        match server.refusal(server.edit(&event, &document).await).await? {
            Some(reason) if update.removed.is_empty() => return entry(Outcome::Declined, reason),
            Some(reason) => return Ok(Some(recall::refused(extent.version, &reason))),
            None => drop(document),
        }
        let held = server.copy(&event).await?;
        left = held.as_ref().map_or(0, |held| held.count_living(&|element| update.removed.contains(element)));
        if left == 0 {
            return Ok(Some(verified(extent.version, &given, held.as_ref())));
        }
    }
    let before = before.cloned().unwrap_or_else(|| Entry::new(extent.version, Outcome::StillThere, ""));
    Ok(Some(recall::still_there(&before, extent.version, left)))
}

/// The outcome for an event that the server accepted, by its copy afterwards.
fn verified(version: u64, given: &Held, held: Option<&Held>) -> Entry {
    let Some(held) = held else {
        return Entry::new(
            version,
            Outcome::Incomplete,
            "the server accepted it, but does not have it: see its audit log",
        );
    };
    match Missing::of(given, held).detail() {
        Some(detail) => Entry::new(version, Outcome::Incomplete, detail),
        None => Entry::new(version, Outcome::Given, ""),
    }
}

/// What the server may have of an event, to be compared with its copy.
fn document(reader: &Reader<'_>, event: ObjectUuid) -> Result<Option<Value>, StoreError> {
    let whole = reader.event(EventName::Uuid(event))?.and_then(|event| event.whole());
    Ok(whole.map(|event| for_server(event).into_document()))
}

/// The same as text, made portion by portion.
fn text(reader: &Reader<'_>, event: ObjectUuid) -> Result<Option<Vec<u8>>, StoreError> {
    Ok(reader.event(EventName::Uuid(event))?.and_then(|event| {
        let mut text = LongText::up_to(OBJECT_BYTES_MAX as usize);
        let mut document = DocumentWriter::new(&mut text).ok()?;
        for portion in event.portions() {
            document.add(for_server(portion.ok()?.into_owned())).ok()?;
        }
        document.finish(&Fields::new()).ok()?;
        Some(text.finish())
    }))
}

/// As a server that pulls would store it.
fn for_server(mut event: ServedEvent) -> ServedEvent {
    event.prepare_for_server();
    lower(event.fields_mut());
    // Only what is locked takes its next version from another server.
    event.fields_mut().insert("locked".into(), true.into());
    event
}

/// A server that pulls stores an event one community further in; of what is given to it, the giver has to take that step.
fn lower(element: &mut Fields) {
    if let Some(level) = element.get_mut("distribution") {
        // MISP and its clients write it as text or as a number.
        match level.as_str().map_or_else(|| level.to_string(), str::to_owned).as_str() {
            "2" => *level = "1".into(),
            "1" => *level = "0".into(),
            _ => {}
        }
    }
    element.values_mut().for_each(lower_inside);
}

fn lower_inside(value: &mut Value) {
    match value {
        Value::Object(element) => lower(element),
        Value::Array(members) => members.iter_mut().for_each(lower_inside),
        _ => {}
    }
}

impl Link {
    /// Reads as the server's account, on a thread of its own.
    pub(super) async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        work: impl FnOnce(&Reader<'_>) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, LinkError> {
        let permit = self.side.readers.clone().acquire_owned().await.map_err(|_| LinkError::Stopped)?;
        let (asker, link) = (Arc::new(()), self.clone());
        let waiting = Arc::downgrade(&asker);
        let work = move || {
            let _permit = permit;
            work(&Reader::new(&link.side, &link.account, Surface::Misp, waiting))
        };
        let answer = tokio::task::spawn_blocking(work).await.map_err(|_| LinkError::Stopped)?;
        drop(asker);
        Ok(answer?)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn what_is_given_stands_one_community_further_in() {
        let mut event = json!({ "Event": { "distribution": "2", "Attribute": [{ "distribution": "5" }, { "distribution": 1 }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        lower_inside(&mut event);
        let expected = json!({ "Event": { "distribution": "1", "Attribute": [{ "distribution": "5" }, { "distribution": "0" }],
            "Object": [{ "distribution": "3", "Attribute": [{ "distribution": "0" }] }] } });
        assert_eq!(event, expected);
    }
}
