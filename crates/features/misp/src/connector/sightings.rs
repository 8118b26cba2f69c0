//! Syncs sightings of events that both sides have. A sighting keeps its UUID, so that it is stored once even where servers and hubs form a
//! cycle.

use std::collections::{BTreeMap, BTreeSet};

use cresset_gateway::outbound::OutboundError;
use cresset_interop::misp::served::EventName;
use cresset_interop::sightings::Sighting;
use cresset_misp_events::{ServedSighting, pushed_sightings};
use cresset_protocol::ids::ObjectUuid;
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::error::FailureCounter;
use super::server::{MispServerClient, RemoteIndexEntry};
use super::source::PullSource;
use super::sync_state::SyncProgress;
use super::{ConnectorError, MispConnector, Result, SyncState};
use crate::reader::{EventFingerprint, SightingReporterScope};

const BATCH_MAX: usize = 1_000;

/// The events with sightings to push.
pub(super) fn find_events_with_new_sightings<'b>(
    state: &'b SyncState,
    shown: &'b BTreeMap<ObjectUuid, EventFingerprint>,
) -> impl Iterator<Item = (ObjectUuid, SyncProgress)> + 'b {
    let known = state.entries().filter(|(_, entry)| entry.outcome.is_on_both_sides());
    known.filter_map(|(event, entry)| {
        let marks = entry.progress();
        let pushed_sightings_digest = shown.get(event)?.sightings;
        (pushed_sightings_digest != 0 && pushed_sightings_digest != marks.pushed_sightings_digest)
            .then_some((*event, SyncProgress { pushed_sightings_digest, ..marks }))
    })
}

/// Sends a MISP server the new sightings (reports that a value was seen) of the `visible` events, those that it may
/// see. The sightings are anonymised. `state` remembers what was sent, and counts it for the run's report. Stops
/// after repeated failures.
pub(super) async fn push(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
) -> Result<()> {
    // An event is due if both sides have it, and its sightings have changed since the last push.
    let due = Vec::from_iter(find_events_with_new_sightings(state, visible));
    let mut failures = FailureCounter::default();

    for (event, progress) in due {
        // Read with the server's rights. If the event has become hidden meanwhile, there is nothing to send.
        let sightings =
            connector.run_as_server_account(move |reader| match reader.open_published(EventName::Uuid(event))? {
                Some(event) => reader.load_anonymised_sightings(event.uuid()),
                None => Ok(Vec::new()),
            });

        // Progress is recorded only on success, so the next run retries a failed event.
        match push_event_sightings(server, &event, sightings.await?).await {
            Ok(count) => {
                state.sightings += count;
                state.record_progress(vec![(event, progress)])?;
                failures.record_success();
            }
            Err(error) => failures.record_failure_or_abort(error)?,
        }
    }
    Ok(())
}

/// Pushes those sightings of one event that the server lacks, and returns their number.
async fn push_event_sightings(
    server: &MispServerClient,
    event: &ObjectUuid,
    sightings: Vec<ServedSighting>,
) -> Result<usize> {
    let mut pushed = 0;
    for batch in sightings.chunks(BATCH_MAX) {
        let uuids: Vec<String> = batch.iter().map(|served| served.sighting.uuid.hyphenated()).collect();
        let known = match server.query_known_sightings(event, &uuids).await {
            // The event is gone there, or hidden from this key.
            Err(ConnectorError::Refused { status: 403..=405, .. }) => return Ok(pushed),
            known => known?,
        };

        let missing = batch.iter().filter(|served| !known.contains(&served.sighting.uuid));
        let missing: Vec<Value> = missing.map(ServedSighting::for_server).collect();
        if missing.is_empty() {
            continue;
        }

        let count = missing.len();
        let response = server.post_json_to_route("sightings/bulkSaveSightings", Some(event), &missing.into()).await;
        if let Some(reason) = server.extract_permanent_refusal(response).await? {
            tracing::warn!(event = %event.hyphenated(), reason, "a MISP server rejected sightings");
            return Ok(pushed);
        }
        pushed += count;
    }

    Ok(pushed)
}

/// Records the time of each event's last sighting, as the server's index has it.
pub(super) fn record_last_sighting_times(state: &mut SyncState, listed: &[RemoteIndexEntry]) -> Result<()> {
    let marks = listed.iter().filter_map(|event| {
        let marks = state.get(&event.uuid)?.progress();
        (marks.listed != event.last_sighting)
            .then_some((event.uuid, SyncProgress { listed: event.last_sighting, ..marks }))
    });
    let marks = marks.collect();
    Ok(state.record_progress(marks)?)
}

/// Imports the server's sightings, as if it had pushed them.
pub(super) async fn pull(connector: &MispConnector, source: &PullSource, state: &mut SyncState) -> Result<()> {
    let PullSource::Server(server) = source else { return Ok(()) };
    let mut due = Vec::new();
    for (event, entry) in state.entries() {
        let progress = entry.progress();
        if entry.outcome.is_on_both_sides() && progress.listed != progress.sightings_pulled_until {
            due.push((*event, progress));
        }
    }

    if due.is_empty() {
        return Ok(());
    }

    let local_creators = source.fetch_local_creators(&connector.config).await?.unwrap_or_default();
    let mut failures = FailureCounter::default();
    for (event, progress) in due {
        match fetch_local_sightings(server, event, &local_creators, connector.hub.now().0).await {
            Ok(sightings) => {
                state.sightings += import_sightings(connector, event, sightings).await?;
                state.record_progress(vec![(
                    event,
                    SyncProgress { sightings_pulled_until: progress.listed, ..progress },
                )])?;
                failures.record_success();
            }
            Err(error) => failures.record_failure_or_abort(error)?,
        }
    }
    Ok(())
}

/// Downloads the sightings of one event. A permanent failure counts as having none.
async fn fetch_local_sightings(
    server: &MispServerClient,
    event: ObjectUuid,
    local_creators: &BTreeSet<ObjectUuid>,
    now: u64,
) -> Result<Vec<(Sighting, String)>> {
    let response = server.fetch_sightings(&event).await;
    match response.and_then(|body| parse_local_sightings(event, &body, local_creators, now)) {
        // A retry would fail in the same way, and block other events.
        Err(
            error @ (ConnectorError::Unreadable(_)
            | ConnectorError::Refused { status: 400 | 403..=405, .. }
            | ConnectorError::Outbound(OutboundError::TooLarge(_))),
        ) => {
            tracing::warn!(event = %event.hyphenated(), %error, "skipping the sightings of an event");
            Ok(Vec::new())
        }
        result => result,
    }
}

/// Stores sightings if their event is visible, and returns how many are new.
async fn import_sightings(
    connector: &MispConnector,
    event: ObjectUuid,
    sightings: Vec<(Sighting, String)>,
) -> Result<usize> {
    if sightings.is_empty() {
        return Ok(0);
    }

    let added = connector.run_as_server_account(move |reader| match reader.open_published(EventName::Uuid(event))? {
        Some(event) => reader.import_sightings(&event, sightings, SightingReporterScope::Local),
        None => Ok(0),
    });
    added.await
}

/// Parses a MISP server's list of sightings (reports that a value was seen) for one `event`. The response has the
/// form `{"response": [{"Sighting": {..}}]}`. Keeps those of the server's own organisations (`local_creators`), and
/// anonymous ones. Others arrive through their own hubs.
fn parse_local_sightings(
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

    // Parse only the wrappers, and leave each sighting as JSON text.
    let unreadable = |_| ConnectorError::Unreadable("sightings/restSearch");
    let response: Response<'_> = serde_json::from_slice(response).map_err(unreadable)?;

    let local: Vec<&str> = response
        .response
        .iter()
        .map(|wrapped| wrapped.sighting.get())
        .filter(|sighting| is_local_or_anonymous(sighting, local_creators))
        .collect();
    // Without their wrappers, the sightings have the form in which a server pushes them, so reuse that parser.
    pushed_sightings(event, format!("[{}]", local.join(",")).as_bytes(), now).map_err(unreadable)
}

/// Whether a sighting, given as JSON, names no reporter or one of `local_creators`.
fn is_local_or_anonymous(sighting: &str, local_creators: &BTreeSet<ObjectUuid>) -> bool {
    #[derive(Deserialize)]
    struct SightingReporterField {
        #[serde(default, rename = "Organisation")]
        organisation: Option<Reporter>,
    }

    #[derive(Deserialize)]
    struct Reporter {
        uuid: Option<String>,
    }

    let fields: Option<SightingReporterField> = serde_json::from_str(sighting).ok();
    let Some(reporter) = fields.and_then(|fields| fields.organisation?.uuid) else { return true };
    ObjectUuid::parse_hyphenated(&reporter).is_ok_and(|uuid| local_creators.contains(&uuid))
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
        let read = |response: &str| parse_local_sightings(uuid(0), response.as_bytes(), &[uuid(9)].into(), 10);
        let seen: Vec<ObjectUuid> = read(&response).unwrap().into_iter().map(|(sighting, _)| sighting.uuid).collect();
        assert_eq!(seen, [uuid(1), uuid(3)]);
        assert!(["", "[]", "{}", r#"{"response":[{}]}"#].iter().all(|response| read(response).is_err()));
    }
}
