//! Pull: publishes the events of the server's local organisations.
//!
//! New entries of the server's index are recorded first, and then processed one by one. So a run can be interrupted at any point, and an
//! unchanged index costs one request.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::catalog::ownership::Owner;
use cresset_interop::misp::served::{is_misp_uuid, portable_uuid};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;
use data_encoding::HEXLOWER;

use super::error::{FailureCounter, StageErrors};
use super::event_pull::{
    OutcomeWithReason, derive_owner_organisation, download_and_publish_event, migrate_owner_and_precheck_pull,
};
use super::server::RemoteIndexEntry;
use super::source::PullSource;
use super::sync_state::PullCursor;
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncEntry, SyncOutcome, SyncState, error_message, missing,
    proposals, sightings,
};

/// Outcomes of events that were not shared.
const UNSHARED: [SyncOutcome; 5] =
    [SyncOutcome::Refused, SyncOutcome::NotOurs, SyncOutcome::Unreadable, SyncOutcome::TooLarge, SyncOutcome::Gone];

/// Maximum retries of a missing or invalid feed file. A web server may serve the manifest before the file is complete.
const FEED_ATTEMPTS_MAX: u32 = 24;

pub(super) async fn pull_from_source(connector: &MispConnector, state: &mut SyncState) -> Result<()> {
    state.is_listed = false;
    // An event fetched while this hub cannot publish would be recorded as permanently rejected.
    connector.publisher.check_ready().map_err(ConnectorError::Paused)?;
    let source = PullSource::with_config(&connector.config)?;
    queue_new_and_changed_events(connector, &source, state).await?;
    state.is_listed = true;

    let mut stages = StageErrors::default();
    stages.defer_error_unless_throttled(fetch_and_publish_waiting_events(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(missing::check_and_withdraw_unlisted(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(sightings::pull(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(proposals::pull_and_share_proposals(connector, &source, state).await)?;
    stages.finish()
}

/// Fetches and publishes each event that is waiting, and records its outcome. Stops after repeated failures.
async fn fetch_and_publish_waiting_events(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
) -> Result<()> {
    let mut failures = FailureCounter::default();
    for (event, waiting) in list_due_events(connector, state) {
        match download_and_publish_event(connector, source, state, &event, &waiting).await {
            Ok(outcome) => {
                state.record_outcomes(vec![(event, build_pulled_entry(connector, &event, &waiting, outcome)?)])?;
                failures.record_success();
            }
            Err(error) => {
                // Reread the entry: the attempt may have recorded the server as the event's owner.
                let current = state.get(&event).cloned().unwrap_or(waiting);
                state
                    .record_outcomes(vec![(event, current.into_failed(SyncOutcome::Waiting, error_message(&error)))])?;
                failures.record_failure_or_abort(error)?;
            }
        }
    }
    Ok(())
}

/// Lists the events to fetch, in order.
fn list_due_events(connector: &MispConnector, state: &SyncState) -> Vec<(ObjectUuid, SyncEntry)> {
    let mut due = state.list_entries_with_outcome(&[SyncOutcome::Waiting]);
    if connector.config.kind == MispSourceKind::Feed {
        // A web server may serve a feed's manifest before an event's file is complete, so try those again.
        let incomplete = state.list_entries_with_outcome(&[SyncOutcome::Gone, SyncOutcome::Unreadable]).into_iter();
        due.extend(incomplete.filter(|(_, entry)| entry.failures < FEED_ATTEMPTS_MAX));
        // Events that always fail end the stage, so they must come last.
        due.sort_by_key(|(_, entry)| entry.failures);
    }
    due
}

/// Builds the entry that replaces `waiting` once its event has an outcome.
fn build_pulled_entry(
    connector: &MispConnector,
    event: &ObjectUuid,
    waiting: &SyncEntry,
    (outcome, detail): OutcomeWithReason,
) -> Result<SyncEntry> {
    // After a restore, only the hub's register knows what this connector published since the backup.
    let is_recovered = outcome == SyncOutcome::Unchanged
        && connector.publisher.find_owner(event)? == Some(Owner::Organisation(derive_owner_organisation(connector)));
    let is_theirs =
        waiting.is_theirs || is_recovered || matches!(outcome, SyncOutcome::Published | SyncOutcome::OnHold);

    let failures = if outcome == waiting.outcome { waiting.failures.saturating_add(1) } else { 0 };
    Ok(SyncEntry { is_theirs, failures, ..SyncEntry::new(waiting.version, outcome, detail) })
}

/// First step of a pull: reads the event index of a MISP server or feed, and queues the new and changed events in
/// `state`. They are downloaded later, one by one, so a run can be interrupted at any point.
async fn queue_new_and_changed_events(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
) -> Result<()> {
    // If the sharing rules have changed since the last run, events that were not shared get another chance.
    let basis = compute_rules_digest(connector);
    let is_same_basis = state.cursor().basis == basis;
    if !is_same_basis {
        let unshared = state.list_entries_with_outcome(&UNSHARED).into_iter();
        state.record_outcomes(
            unshared.map(|(event, entry)| (event, build_waiting_entry(entry.version, Some(&entry)))).collect(),
        )?;
    }

    // A publish may be held (delayed) so that it can be cancelled. Queue again those that expired during an outage,
    // and note those that have gone out.
    requeue_expired_holds(connector, state)?;
    record_ended_holds(connector, state)?;

    // Stop if the HTTP entity tag shows that the index is unchanged. Under changed rules, read it regardless.
    let known_etag = if is_same_basis { state.cursor().etag.clone() } else { None };
    let Some(mut index) = source.fetch_index(known_etag.as_deref()).await? else { return Ok(()) };

    // We pushed some events under a substitute UUID that MISP accepts. Map those back, or they would look new.
    restore_pushed_uuids(&mut index.events, state);

    let local_creators = source.fetch_local_creators(&connector.config).await?;

    // The queue is bounded, so some events may be left out.
    state.left_out =
        state.record_outcomes(build_entries_for_new_versions(&index.events, local_creators.as_ref(), state))?;

    if connector.config.kind == MispSourceKind::Server {
        missing::record_unlisted_events(state, &index.events)?;
        sightings::record_last_sighting_times(state, &index.events)?;
    }

    // Drop the entity tag if some events did not fit into the state, so that the next run lists them again.
    let etag = if state.left_out == 0 { index.etag } else { None };
    state.set_cursor(PullCursor { etag, basis, ..state.cursor().clone() })?;
    Ok(())
}

/// Builds a waiting entry for each new or changed event of `creators`, or of anybody if that is `None`.
fn build_entries_for_new_versions(
    listed: &[RemoteIndexEntry],
    creators: Option<&BTreeSet<ObjectUuid>>,
    state: &SyncState,
) -> Vec<(ObjectUuid, SyncEntry)> {
    let mut entries = Vec::new();
    for event in listed {
        let is_local = creators.is_none_or(|local| event.creator.is_some_and(|creator| local.contains(&creator)));
        if is_local && is_unprocessed_version(event, state) {
            entries.push((event.uuid, build_waiting_entry(event.timestamp, state.get(&event.uuid))));
        }
    }
    entries
}

/// Gives events that were pushed under a mapped UUID their own UUID back, so that they do not count as new.
fn restore_pushed_uuids(listed: &mut [RemoteIndexEntry], state: &SyncState) {
    let pushed = state.entries().filter(|(event, entry)| entry.outcome.was_offered() && !is_misp_uuid(event));
    let stored_uuids: BTreeMap<ObjectUuid, ObjectUuid> =
        pushed.map(|(event, _)| (portable_uuid(event), *event)).collect();

    for event in listed {
        if let Some(stored) = stored_uuids.get(&event.uuid) {
            event.uuid = *stored;
        }
    }
}

/// Requeues events whose hold expired during a long outage and is no longer released automatically. Holds that an operator
/// cancelled are not retried.
fn requeue_expired_holds(connector: &MispConnector, state: &mut SyncState) -> Result<()> {
    let on_hold: BTreeMap<ObjectUuid, SyncEntry> =
        state.list_entries_with_outcome(&[SyncOutcome::OnHold]).into_iter().collect();
    if on_hold.is_empty() {
        return Ok(());
    }

    let unsent = connector.publisher.review().list_unsent()?;
    for (number, waiting) in unsent.into_iter().filter(|(_, waiting)| waiting.stop_reason().is_some()) {
        let event = waiting.uuid;
        let Some(entry) = on_hold.get(&event) else { continue };
        // If it cannot be cancelled now, the next run tries again.
        if entry.version == waiting.version.0 && connector.publisher.reject_waiting(&[number]).is_ok() {
            state.record_outcomes(vec![(event, build_waiting_entry(entry.version, Some(entry)))])?;
        }
    }
    Ok(())
}

fn record_ended_holds(connector: &MispConnector, state: &mut SyncState) -> Result<()> {
    for (event, entry) in state.list_entries_with_outcome(&[SyncOutcome::OnHold]) {
        if matches!(migrate_owner_and_precheck_pull(connector, &event, &entry)?, Some((SyncOutcome::Unchanged, _))) {
            state.record_outcomes(vec![(event, SyncEntry { outcome: SyncOutcome::Published, ..entry })])?;
        }
    }
    Ok(())
}

fn build_waiting_entry(version: u64, before: Option<&SyncEntry>) -> SyncEntry {
    let is_theirs = before.is_some_and(|before| before.is_theirs);
    let may_return = before.is_some_and(|before| before.may_return);
    SyncEntry { is_theirs, may_return, ..SyncEntry::new(version, SyncOutcome::Waiting, "") }
}

/// Whether a version has not been processed yet. An event that was offered to the server is never published for it.
fn is_unprocessed_version(event: &RemoteIndexEntry, state: &SyncState) -> bool {
    state.get(&event.uuid).is_none_or(|entry| {
        !entry.outcome.was_offered() && (entry.version != event.timestamp || entry.outcome.is_missing())
    })
}

/// A digest of the inputs other than the event that can cause a rejection: policy, membership, settings and program version.
fn compute_rules_digest(connector: &MispConnector) -> String {
    let rules = connector.publisher.collect_release_rule_fingerprints();
    let mut pieces: Vec<&[u8]> = vec![env!("CARGO_PKG_VERSION").as_bytes()];
    pieces.extend(rules.iter().map(Vec::as_slice));
    pieces.extend(connector.config.organisations.iter().map(|organisation| organisation.0.as_slice()));
    HEXLOWER.encode(&domain::NATIVE.digest(&pieces))
}
