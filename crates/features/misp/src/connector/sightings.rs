//! Syncs sightings of events that both sides have. A sighting keeps its UUID, so that it is stored once even where servers and hubs form a
//! cycle.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::outbound::OutboundError;
use cresset_interop::misp::server::{EventName, ServedSighting, pushed_sightings};
use cresset_interop::sightings::Sighting;
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::failures::FailureCounter;
use super::server::{MispServerClient, RemoteIndexEntry};
use super::source::PullSource;
use super::sync_state::SyncProgress;
use super::{ConnectorError, MispConnector, Result, SyncState};
use crate::reader::{EventFingerprint, SightingReporterScope};

const BATCH_MAX: usize = 1_000;

/// The events with sightings to push.
pub(super) fn news<'b>(
    state: &'b SyncState,
    shown: &'b BTreeMap<ObjectUuid, EventFingerprint>,
) -> impl Iterator<Item = (ObjectUuid, SyncProgress)> + 'b {
    let known = state.entries().filter(|(_, entry)| entry.outcome.is_on_both_sides());
    known.filter_map(|(event, entry)| {
        let marks = entry.marks();
        let told = shown.get(event)?.sightings;
        (told != 0 && told != marks.told).then_some((*event, SyncProgress { told, ..marks }))
    })
}

/// Pushes the sightings that the server is allowed to see.
pub(super) async fn push(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    shown: &BTreeMap<ObjectUuid, EventFingerprint>,
) -> Result<()> {
    let news = Vec::from_iter(news(state, shown));
    let mut failures = FailureCounter::default();
    for (event, marks) in news {
        let seen = connector.read(move |reader| {
            let event = reader.event(EventName::Uuid(event))?;
            event.map_or_else(|| Ok(Vec::new()), |event| reader.sightings_for_others(event.uuid()))
        });
        match push_event_sightings(server, &event, seen.await?).await {
            Ok(new) => {
                state.sightings += new;
                state.mark_events(vec![(event, marks)])?;
                failures.record_success();
            }
            Err(error) => failures.record_failure(error)?,
        }
    }
    Ok(())
}

async fn push_event_sightings(
    server: &MispServerClient,
    event: &ObjectUuid,
    seen: Vec<ServedSighting>,
) -> Result<usize> {
    let mut told = 0;
    for seen in seen.chunks(BATCH_MAX) {
        let uuids: Vec<String> = seen.iter().map(|seen| seen.sighting.uuid.hyphenated()).collect();
        let known = match server.known_sightings(event, &uuids).await {
            Ok(known) => known,
            // The event is gone there, or hidden from this key.
            Err(ConnectorError::Refused { status: 403..=405, .. }) => return Ok(told),
            Err(error) => return Err(error),
        };
        let new = seen.iter().filter(|seen| !known.contains(&seen.sighting.uuid)).map(ServedSighting::for_server);
        let new: Vec<Value> = new.collect();
        if !new.is_empty() {
            let count = new.len();
            let response = server.push("sightings/bulkSaveSightings", Some(event), &new.into()).await;
            if let Some(reason) = server.refusal(response).await? {
                tracing::warn!(event = %event.hyphenated(), reason, "a MISP server rejected sightings");
                return Ok(told);
            }
            told += count;
        }
    }
    Ok(told)
}

/// Records the time of each event's last sighting, as the server's index has it.
pub(super) fn record_listed(state: &mut SyncState, listed: &[RemoteIndexEntry]) -> Result<()> {
    let marks = listed.iter().filter_map(|event| {
        let marks = state.get(&event.uuid)?.marks();
        (marks.listed != event.sighted).then_some((event.uuid, SyncProgress { listed: event.sighted, ..marks }))
    });
    let marks = marks.collect();
    Ok(state.mark_events(marks)?)
}

/// Imports the server's sightings, as if it had pushed them.
pub(super) async fn pull(connector: &MispConnector, source: &PullSource, state: &mut SyncState) -> Result<()> {
    let PullSource::Server(server) = source else { return Ok(()) };
    let due = state.entries().filter(|(_, entry)| entry.outcome.is_on_both_sides());
    let due = due.map(|(event, entry)| (*event, entry.marks())).filter(|(_, marks)| marks.listed != marks.heard);
    let due: Vec<(ObjectUuid, SyncProgress)> = due.collect();
    if due.is_empty() {
        return Ok(());
    }
    let local_creators = source.local_creators(&connector.config).await?.unwrap_or_default();
    let mut failures = FailureCounter::default();
    for (event, marks) in due {
        let local_creators = &local_creators;
        let now = connector.hub.now().0;
        let response = server.sightings(&event).await.and_then(|response| read(event, &response, local_creators, now));
        let seen = match response {
            Ok(seen) => seen,
            // A retry would fail in the same way, and block other events.
            Err(
                error @ (ConnectorError::Unreadable(_)
                | ConnectorError::Refused { status: 400 | 403..=405, .. }
                | ConnectorError::Outbound(OutboundError::TooLarge(_))),
            ) => {
                tracing::warn!(event = %event.hyphenated(), %error, "skipping the sightings of an event");
                Vec::new()
            }
            Err(error) => {
                failures.record_failure(error)?;
                continue;
            }
        };
        if !seen.is_empty() {
            let added = connector.read(move |reader| match reader.event(EventName::Uuid(event))? {
                Some(event) => reader.import_sightings(&event, seen, SightingReporterScope::Local),
                None => Ok(0),
            });
            state.sightings += added.await?;
        }
        state.mark_events(vec![(event, SyncProgress { heard: marks.listed, ..marks })])?;
        failures.record_success();
    }
    Ok(())
}

/// Keeps the sightings of the server's local organisations, and anonymous ones. Others arrive through their own hubs.
fn read(
    event: ObjectUuid,
    response: &[u8],
    local_creators: &BTreeSet<ObjectUuid>,
    now: u64,
) -> Result<Vec<(Sighting, String)>> {
    #[derive(Deserialize)]
    struct Response<'a> {
        #[serde(borrow)]
        response: Vec<WrappedSighting<'a>>,
    }
    #[derive(Deserialize)]
    struct WrappedSighting<'a> {
        #[serde(borrow, rename = "Sighting")]
        sighting: &'a RawValue,
    }
    #[derive(Deserialize)]
    struct SightingReporterField {
        #[serde(default, rename = "Organisation")]
        organisation: Option<Reporter>,
    }
    #[derive(Deserialize)]
    struct Reporter {
        uuid: Option<String>,
    }
    let unreadable = |_| ConnectorError::Unreadable("sightings/restSearch");
    let response: Response<'_> = serde_json::from_slice(response).map_err(unreadable)?;
    let is_local = |line: &&WrappedSighting<'_>| {
        let reported: Option<SightingReporterField> = serde_json::from_str(line.sighting.get()).ok();
        let reporter = reported.and_then(|reported| reported.organisation?.uuid);
        reporter.is_none_or(|uuid| ObjectUuid::parse_hyphenated(&uuid).is_ok_and(|uuid| local_creators.contains(&uuid)))
    };
    let lines: Vec<&str> = response.response.iter().filter(is_local).map(|line| line.sighting.get()).collect();
    pushed_sightings(event, format!("[{}]", lines.join(",")).as_bytes(), now).map_err(unreadable)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn sightings_of_remote_organisations_are_skipped() {
        let uuid = |number: u8| ObjectUuid([number; 16]);
        let line = |number: u8, organisation: Value| {
            json!({ "Sighting": {
                "uuid": uuid(number).hyphenated(), "attribute_uuid": uuid(7).hyphenated(), "date_sighting": "5", "type": "0",
                "source": "", "Organisation": organisation,
            }})
        };
        let of = |number: u8| json!({ "id": "1", "uuid": uuid(number).hyphenated(), "name": "x" });
        let response = json!({ "response": [line(1, of(9)), line(2, of(8)), line(3, json!(null))] }).to_string();
        let read = |response: &str| read(uuid(0), response.as_bytes(), &[uuid(9)].into(), 10);
        let seen: Vec<ObjectUuid> = read(&response).unwrap().into_iter().map(|(sighting, _)| sighting.uuid).collect();
        assert_eq!(seen, [uuid(1), uuid(3)]);
        assert!(["", "[]", "{}", r#"{"response":[{}]}"#].iter().all(|response| read(response).is_err()));
    }
}
