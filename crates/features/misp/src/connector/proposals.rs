//! Syncs the proposals and sightings of events that both sides have.
//!
//! Proposals need their own listing, as they do not advance the event's timestamp.
//!
//! A sighting keeps its UUID, so that it is stored once even where servers and hubs form a cycle.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_gateway::Caller;
use cresset_gateway::outbound::OutboundError;
use cresset_interop::misp::served::{EventName, Fields, is_true};
use cresset_interop::sightings::Sighting;
use cresset_misp_events::{Annotation, ServedSighting, pushed_sightings};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::error::FailureCounter;
use super::server::{MispServerClient, PROPOSALS_PAGE, RemoteIndexEntry, field_to_string};
use super::source::PullSource;
use super::sync_state::{PullCursor, SyncProgress};
use super::{ConnectorError, MispConnector, Result, SyncOutcome, SyncState};
use crate::api::import_proposals;
use crate::ids::parse_json_uuid;
use crate::reader::{EventFingerprint, SightingReporterScope};

/// How far a first run looks back: as far as MISP's own pull.
const FIRST_RUN_S: u64 = 90 * SECONDS_PER_DAY;
/// How far the server's clock may be behind.
const CLOCK_SKEW_S: u64 = 300;
const PAGES_MAX: usize = 20;

/// Imports the new proposals (suggested changes to events) of a MISP server's local organisations. Those of other
/// organisations arrive through their own hubs. A proposal does not change its event's timestamp, so proposals are
/// listed separately, from a saved time (the cursor) that this call advances.
pub(super) async fn pull_and_share_proposals(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
) -> Result<()> {
    // Only a server can be asked for proposals, not a static feed.
    let PullSource::Server(server) = source else { return Ok(()) };

    // List the proposals since the time at which the last run stopped.
    let now = connector.hub.now().0;
    let since = state.cursor().proposals_since.unwrap_or(now.saturating_sub(FIRST_RUN_S));
    let mut listed = Vec::new();
    let mut has_more = true;
    for page in 1..=PAGES_MAX {
        let filter = format!("all:1/timestamp:{since}/sort:timestamp/limit:{PROPOSALS_PAGE}/page:{page}");
        let batch = server.fetch_proposals(&filter).await?;
        has_more = batch.len() >= PROPOSALS_PAGE;
        listed.extend(batch);
        if !has_more {
            break;
        }
    }
    let Some(newest) = listed.iter().filter_map(parse_timestamp).max() else { return Ok(()) };
    // A list that was cut short may end in the middle of a second, so repeat that second, but still advance.
    let listed_until = if has_more { newest.max(since.saturating_add(1)) } else { newest.saturating_add(1) };
    // Stay a little in the past, in case the server's clock is slow.
    let mut cursor = listed_until.min(now.saturating_sub(CLOCK_SKEW_S));

    let mut creators = source.fetch_local_creators(&connector.config).await?.unwrap_or_default();
    // The server attributes proposals pushed by this hub to the sync user's organisation, so do not pull those back.
    creators.remove(&server.fetch_own_organisation().await?.1);
    let by_event = group_local_proposals_by_event(connector, listed, &creators)?;

    // If an event's proposals cannot be imported yet, move the cursor back, within a limit, to list them again.
    let earliest_retry = now.saturating_sub(FIRST_RUN_S);
    for (event, proposals) in by_event {
        match state.get(&event).map(|entry| entry.outcome) {
            Some(outcome) if outcome.is_on_both_sides() => {
                let caller = Caller::new(connector.account.clone(), None);
                import_proposals(&connector.api, &caller, event, proposals).await.map_err(ConnectorError::Paused)?;
            }
            Some(SyncOutcome::Waiting | SyncOutcome::OnHold) => {
                let oldest = proposals.iter().filter_map(parse_timestamp).min().unwrap_or(cursor);
                cursor = cursor.min(oldest.saturating_sub(1).max(earliest_retry));
            }
            _ => {}
        }
    }

    // Save the cursor, but never earlier than where this run began.
    Ok(state.set_cursor(PullCursor { proposals_since: Some(cursor.max(since)), ..state.cursor().clone() })?)
}

/// Groups the proposals of `creators` by their event's UUID at this hub, and drops all others.
fn group_local_proposals_by_event(
    connector: &MispConnector,
    proposals: Vec<Fields>,
    creators: &BTreeSet<ObjectUuid>,
) -> Result<BTreeMap<ObjectUuid, Vec<Fields>>> {
    let mut by_event = BTreeMap::<ObjectUuid, Vec<Fields>>::new();
    for proposal in proposals {
        let creator = parse_json_uuid(proposal.get("Org").and_then(|organisation| organisation.get("uuid")));
        let is_local = creator.is_some_and(|creator| creators.contains(&creator));
        if is_local && let Some(event) = parse_json_uuid(proposal.get("event_uuid")) {
            by_event.entry(connector.events.resolve_stored_uuid(&event)?).or_default().push(proposal);
        }
    }
    Ok(by_event)
}

/// The proposals that the server lacks, or still has open although they are closed, in the format of `events/pushProposals`.
pub(super) async fn prepare_unsynced_proposals_for_push(
    server: &MispServerClient,
    event: &ObjectUuid,
    proposals: Vec<Annotation>,
) -> Result<Vec<Fields>> {
    if proposals.is_empty() {
        return Ok(Vec::new());
    }

    let remote = server.fetch_proposals(&super::server::format_remote_uuid(event)).await?;
    // Servers store some values in lower case.
    let identity =
        |proposal: &Fields| ["uuid", "type", "value"].map(|key| field_to_string(proposal, key).to_lowercase());
    let is_closed = |proposal: &Fields| is_true(proposal.get("deleted"));
    let closed_on_server: HashMap<_, _> = remote.iter().map(|known| (identity(known), is_closed(known))).collect();

    let needs_push = |proposal: &Fields| match closed_on_server.get(&identity(proposal)) {
        Some(is_closed_on_server) => is_closed(proposal) && !is_closed_on_server,
        None => !is_closed(proposal),
    };
    let mut missing: Vec<Fields> = proposals.into_iter().map(Annotation::into_portable).filter(needs_push).collect();

    if !missing.is_empty() {
        // MISP stores these ids unchanged and cannot resolve an organisation by name.
        let (organisation, _) = server.fetch_own_organisation().await?;
        for proposal in &mut missing {
            proposal.extend(["org_id", "event_org_id"].map(|key| (key.to_owned(), organisation.clone().into())));
        }
    }
    Ok(missing)
}

fn parse_timestamp(proposal: &Fields) -> Option<u64> {
    field_to_string(proposal, "timestamp").parse().ok()
}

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
        if let Some(count) = failures.record(push_event_sightings(server, &event, sightings.await?).await)? {
            state.sightings += count;
            state.record_progress(vec![(event, progress)])?;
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
        let fetched = fetch_local_sightings(server, event, &local_creators, connector.hub.now().0).await;
        if let Some(sightings) = failures.record(fetched)? {
            state.sightings += import_sightings(connector, event, sightings).await?;
            state
                .record_progress(vec![(event, SyncProgress { sightings_pulled_until: progress.listed, ..progress })])?;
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
