//! What was seen of events that both sides have. A sighting keeps its UUID wherever it goes, so that each arrives once, also where servers
//! and hubs make a ring.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_interop::misp::server::{EventName, ServedSighting, portable_uuid, pushed_sightings};
use cresset_interop::sightings::Sighting;
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::book::{Book, Marks};
use super::patience::Patience;
use super::server::{Listed, Server};
use super::source::Source;
use super::{Link, LinkError};
use crate::national::reader::Extent;

/// Sightings handed over at a time.
const TOLD_MAX: usize = 1_000;

/// Whether the server does not know of all that it may know.
pub(super) fn has_news(book: &Book, shown: &BTreeMap<ObjectUuid, Extent>) -> bool {
    news(book, shown).next().is_some()
}

fn news<'b>(book: &'b Book, shown: &'b BTreeMap<ObjectUuid, Extent>) -> impl Iterator<Item = (ObjectUuid, Marks)> + 'b {
    let known = book.entries().filter(|(_, entry)| entry.outcome.is_on_both_sides());
    known.filter_map(|(event, entry)| {
        let (marks, told) = (entry.marks(), shown.get(event)?.sightings);
        (told != 0 && told != marks.told).then_some((*event, Marks { told, ..marks }))
    })
}

/// Tells the server what was seen, as it was reported to this hub.
pub(super) async fn tell(
    link: &Arc<Link>,
    server: &Server,
    book: &mut Book,
    shown: &BTreeMap<ObjectUuid, Extent>,
    patience: &mut Patience,
) -> Result<(), LinkError> {
    let news: Vec<_> = news(book, shown).collect();
    for (event, marks) in news {
        let seen = link.read(move |reader| {
            let event = reader.event(EventName::Uuid(event))?;
            event.map_or_else(|| Ok(Vec::new()), |event| reader.sightings_for_others(event.uuid()))
        });
        match hand_over(server, &event, seen.await?).await {
            Ok(new) => {
                book.count_sightings(new);
                book.mark_events(vec![(event, marks)])?;
                patience.renew();
            }
            Err(error) => patience.lose(error)?,
        }
    }
    Ok(())
}

async fn hand_over(server: &Server, event: &ObjectUuid, seen: Vec<ServedSighting>) -> Result<usize, LinkError> {
    let mut told = 0;
    for seen in seen.chunks(TOLD_MAX) {
        let uuids: Vec<String> = seen.iter().map(|seen| seen.sighting.uuid.hyphenated()).collect();
        let known = match server.known_sightings(event, &uuids).await {
            Ok(known) => known,
            // The event is not there any more, or not for this key.
            Err(LinkError::Refused { status: 403..=405, .. }) => return Ok(told),
            Err(error) => return Err(error),
        };
        let new = seen.iter().filter(|seen| !known.contains(&seen.sighting.uuid)).map(line);
        let new: Vec<Value> = new.collect();
        if !new.is_empty() {
            let count = new.len();
            if let Some(reason) = server.refusal(server.add_sightings(event, &new.into()).await).await? {
                tracing::warn!(event = %event.hyphenated(), reason, "a MISP server does not take sightings");
                return Ok(told);
            }
            told += count;
        }
    }
    Ok(told)
}

fn line(seen: &ServedSighting) -> Value {
    let mut fields = seen.with_reporter();
    fields.insert("attribute_uuid".to_owned(), portable_uuid(&seen.sighting.attribute).hyphenated().into());
    fields.into()
}

/// Notes for which events the server's list has a new time of the last sighting.
pub(super) fn note_listed(book: &mut Book, listed: &[Listed]) -> Result<(), LinkError> {
    let marks = listed.iter().filter_map(|event| {
        let marks = book.get(&event.uuid)?.marks();
        (marks.listed != event.sighted).then_some((event.uuid, Marks { listed: event.sighted, ..marks }))
    });
    let marks = marks.collect();
    Ok(book.mark_events(marks)?)
}

/// Takes in what was seen there, as if the server had pushed it.
pub(super) async fn hear(
    link: &Arc<Link>,
    source: &Source,
    book: &mut Book,
    patience: &mut Patience,
) -> Result<(), LinkError> {
    let Source::Server(server) = source else { return Ok(()) };
    let due = book.entries().filter(|(_, entry)| entry.outcome.is_on_both_sides());
    let due = due.map(|(event, entry)| (*event, entry.marks())).filter(|(_, marks)| marks.listed != marks.heard);
    let due: Vec<(ObjectUuid, Marks)> = due.collect();
    if due.is_empty() {
        return Ok(());
    }
    let at_home = source.at_home(&link.settings).await?.unwrap_or_default();
    for (event, marks) in due {
        let (at_home, now) = (&at_home, link.side.parts.log.now().0);
        let answer = server.sightings(&event).await.and_then(|answer| read(event, &answer, at_home, now));
        let seen = match answer {
            Ok(seen) => seen,
            // Asked again it would answer the same, and keep others from being asked.
            Err(error @ (LinkError::Unreadable(_) | LinkError::Refused { status: 400 | 403..=405, .. })) => {
                tracing::warn!(event = %event.hyphenated(), %error, "sightings of an event are left out");
                Vec::new()
            }
            Err(LinkError::Outbound(error)) if error.is_of_one_answer() => {
                tracing::warn!(event = %event.hyphenated(), %error, "sightings of an event are left out");
                Vec::new()
            }
            Err(error) => {
                patience.lose(error)?;
                continue;
            }
        };
        if !seen.is_empty() {
            let added = link.read(move |reader| match reader.event(EventName::Uuid(event))? {
                Some(event) => reader.take_sightings(&event, seen),
                None => Ok(0),
            });
            book.count_sightings(added.await?);
        }
        book.mark_events(vec![(event, Marks { heard: marks.listed, ..marks })])?;
        patience.renew();
    }
    Ok(())
}

/// Sightings of organisations that are at home there, and of those that the server does not name. Others reach this hub from their own.
fn read(
    event: ObjectUuid,
    answer: &[u8],
    at_home: &BTreeSet<ObjectUuid>,
    now: u64,
) -> Result<Vec<(Sighting, String)>, LinkError> {
    #[derive(Deserialize)]
    struct Answer<'a> {
        #[serde(borrow)]
        response: Vec<Line<'a>>,
    }
    #[derive(Deserialize)]
    struct Line<'a> {
        #[serde(borrow, rename = "Sighting")]
        sighting: &'a RawValue,
    }
    #[derive(Deserialize)]
    struct Reported {
        #[serde(default, rename = "Organisation")]
        organisation: Option<Reporter>,
    }
    #[derive(Deserialize)]
    struct Reporter {
        #[serde(default)]
        uuid: Option<String>,
    }
    let unreadable = |_| LinkError::Unreadable("sightings/restSearch");
    let answer: Answer<'_> = serde_json::from_slice(answer).map_err(unreadable)?;
    let is_at_home = |line: &&Line<'_>| {
        let reported: Option<Reported> = serde_json::from_str(line.sighting.get()).ok();
        let reporter = reported.and_then(|reported| reported.organisation?.uuid);
        reporter.is_none_or(|uuid| ObjectUuid::parse_hyphenated(&uuid).is_ok_and(|uuid| at_home.contains(&uuid)))
    };
    let lines: Vec<&str> = answer.response.iter().filter(is_at_home).map(|line| line.sighting.get()).collect();
    pushed_sightings(event, format!("[{}]", lines.join(",")).as_bytes(), now).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sightings_of_organisations_elsewhere_are_for_their_own_hubs_to_tell() {
        let uuid = |number: u8| ObjectUuid([number; 16]);
        let line = |number: u8, organisation: Value| {
            json!({ "Sighting": {
                "uuid": uuid(number).hyphenated(), "attribute_uuid": uuid(7).hyphenated(), "date_sighting": "5", "type": "0",
                "source": "", "Organisation": organisation,
            }})
        };
        let of = |number: u8| json!({ "id": "1", "uuid": uuid(number).hyphenated(), "name": "x" });
        let answer = json!({ "response": [line(1, of(9)), line(2, of(8)), line(3, json!(null))] }).to_string();
        let read = |answer: &str| read(uuid(0), answer.as_bytes(), &[uuid(9)].into(), 10);
        let seen: Vec<ObjectUuid> = read(&answer).unwrap().into_iter().map(|(sighting, _)| sighting.uuid).collect();
        assert_eq!(seen, [uuid(1), uuid(3)]);
        assert!(["", "[]", "{}", r#"{"response":[{}]}"#].iter().all(|answer| read(answer).is_err()));
    }
}
