//! Pull: publishes the events of the server's local organisations.
//!
//! New entries of the server's index are recorded first, and then processed one by one. So a run can be interrupted at any point, and an
//! unchanged index costs one request.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use cresset_gateway::outbound::OutboundError;
use cresset_hub::catalog::ownership::{Owner, derive_source_organisation_id};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::PublishError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::withdrawal::Class;
use cresset_interop::convert::is_converted_copy;
use cresset_interop::misp::server::{Contribution, Creator, Revision, forget_deleted, is_misp_uuid, portable_uuid};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use data_encoding::HEXLOWER;

use super::failures::{FailureCounter, StageErrors};
use super::server::RemoteIndexEntry;
use super::source::PullSource;
use super::sync_state::PullCursor;
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncEntry, SyncOutcome, SyncState, clusters, error_message,
    missing, proposals, sightings,
};
use crate::api::{format_withholding_reasons, recipient_countries};
use crate::contributions::ownership_claim;
use crate::organisations::host_organisation;

type OutcomeWithReason = (SyncOutcome, String);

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
    stages.defer_error_unless_throttled(process_waiting(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(missing::check_and_withdraw_unlisted(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(sightings::pull(connector, &source, state).await)?;
    stages.defer_error_unless_throttled(proposals::pull_and_share_proposals(connector, &source, state).await)?;
    stages.finish()
}

/// Fetches and publishes each event that is waiting, and records its outcome. Stops after repeated failures.
async fn process_waiting(connector: &MispConnector, source: &PullSource, state: &mut SyncState) -> Result<()> {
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
    let mut due = state.entries_with_outcome(&[SyncOutcome::Waiting]);
    if connector.config.kind == MispSourceKind::Feed {
        // A web server may serve a feed's manifest before an event's file is complete, so try those again.
        let incomplete = state.entries_with_outcome(&[SyncOutcome::Gone, SyncOutcome::Unreadable]).into_iter();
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
        && connector.publisher.find_owner(event)? == Some(Owner::Organisation(owner_organisation(connector)));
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
    let basis = rules_digest(connector);
    let is_same_basis = state.cursor().basis == basis;
    if !is_same_basis {
        requeue_unshared_events(state)?;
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

    // Queue the new events. The queue is bounded, so some may be left out.
    let local_creators = source.fetch_local_creators(&connector.config).await?;
    state.left_out = state.record_outcomes(select_new_events(&index.events, local_creators.as_ref(), state))?;

    // For a server, also note which events have vanished, and when each was last sighted.
    if connector.config.kind == MispSourceKind::Server {
        missing::record_unlisted(state, &index.events)?;
        sightings::record_last_sighting_times(state, &index.events)?;
    }

    // Drop the entity tag if some events did not fit into the state, so that the next run lists them again.
    let etag = if state.left_out == 0 { index.etag } else { None };
    state.set_cursor(PullCursor { etag, basis, ..state.cursor().clone() })?;
    Ok(())
}

/// Queues the events that were not shared: under other rules, or with another version of this program, they may be.
fn requeue_unshared_events(state: &mut SyncState) -> Result<()> {
    let unshared = state.entries_with_outcome(&UNSHARED).into_iter();
    state.record_outcomes(
        unshared.map(|(event, entry)| (event, waiting_entry(entry.version, Some(&entry)))).collect(),
    )?;
    Ok(())
}

/// Builds a waiting entry for each new or changed event of `creators`, or of anybody if that is `None`.
fn select_new_events(
    listed: &[RemoteIndexEntry],
    creators: Option<&BTreeSet<ObjectUuid>>,
    state: &SyncState,
) -> Vec<(ObjectUuid, SyncEntry)> {
    let mut entries = Vec::new();
    for event in listed {
        let is_local = creators.is_none_or(|local| event.creator.is_some_and(|creator| local.contains(&creator)));
        if is_local && is_unprocessed_version(event, state) {
            entries.push((event.uuid, waiting_entry(event.timestamp, state.get(&event.uuid))));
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
        state.entries_with_outcome(&[SyncOutcome::OnHold]).into_iter().collect();
    if on_hold.is_empty() {
        return Ok(());
    }

    let holds = connector.publisher.list_held().map_err(|error| ConnectorError::Paused(error.to_string()))?;
    for (number, held) in holds.into_iter().filter(|(_, held)| held.refused.is_some()) {
        let &[(event, version)] = held.objects.as_slice() else { continue };
        let Some(entry) = on_hold.get(&event) else { continue };
        // If it cannot be cancelled now, the next run tries again.
        if entry.version == version.0 && connector.publisher.cancel_held_publish(number).is_ok() {
            state.record_outcomes(vec![(event, waiting_entry(entry.version, Some(entry)))])?;
        }
    }
    Ok(())
}

fn record_ended_holds(connector: &MispConnector, state: &mut SyncState) -> Result<()> {
    for (event, entry) in state.entries_with_outcome(&[SyncOutcome::OnHold]) {
        if matches!(decide_without_fetching(connector, &event, &entry)?, Some((SyncOutcome::Unchanged, _))) {
            state.record_outcomes(vec![(event, SyncEntry { outcome: SyncOutcome::Published, ..entry })])?;
        }
    }
    Ok(())
}

fn waiting_entry(version: u64, before: Option<&SyncEntry>) -> SyncEntry {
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
fn rules_digest(connector: &MispConnector) -> String {
    let rules = connector.publisher.release_rule_fingerprints();
    let mut pieces: Vec<&[u8]> = vec![env!("CARGO_PKG_VERSION").as_bytes()];
    pieces.extend(rules.iter().map(Vec::as_slice));
    pieces.extend(connector.config.organisations.iter().map(|organisation| organisation.0.as_slice()));
    HEXLOWER.encode(&domain::NATIVE.digest(&pieces))
}

/// Downloads one queued event from a MISP server or feed, checks it, and shares it with the other hubs. `waiting`
/// is its entry in the queue. `Ok` has the outcome and its reason, even if the event turns out to be unusable.
/// `Err` is a fault at the server or this hub, after which the event is retried in the next run.
async fn download_and_publish_event(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
    event: &ObjectUuid,
    waiting: &SyncEntry,
) -> Result<OutcomeWithReason> {
    // No download is needed if we have this version already, or somebody else owns the event.
    if let Some(resolution) = decide_without_fetching(connector, event, waiting)? {
        return Ok(resolution);
    }

    let document = match download_event(connector, source, event).await? {
        ControlFlow::Continue(document) => document,
        ControlFlow::Break(outcome) => return Ok(outcome),
    };

    // Parsing shares a limit with clients' uploads. Take the permit only after the download, so that a slow server
    // cannot keep clients from writing.
    let _upload = connector.api.uploads.acquire().await.map_err(|_| ConnectorError::Stopped)?;
    let contribution = match parse_event(connector, *event, document).await? {
        Ok(contribution) => contribution,
        Err(error) if error.is_transient() => return Err(ConnectorError::Paused(error.to_string())),
        Err(error) => return Ok((SyncOutcome::Unreadable, ServiceError::from(error).message)),
    };

    // The download must be the event that the index promised.
    if contribution.uuid != *event {
        return Ok((SyncOutcome::Unreadable, "the server returned a different event".to_owned()));
    }
    if !contribution.is_published && connector.config.kind == MispSourceKind::Server {
        return Ok((SyncOutcome::Gone, "it is not published any more".to_owned()));
    }

    // Record this source as the event's owner, and publish it.
    claim_and_publish(connector, state, event, contribution, waiting).await
}

/// Locks a downloaded event, records the server as its owner, and publishes it.
async fn claim_and_publish(
    connector: &MispConnector,
    state: &mut SyncState,
    event: &ObjectUuid,
    contribution: Contribution,
    waiting: &SyncEntry,
) -> Result<OutcomeWithReason> {
    let _lock = connector.events.contributions.try_lock(*event).ok_or(ConnectorError::Changing)?;
    // An account may have submitted it during the download.
    if let Some(resolution) = decide_without_fetching(connector, event, waiting)? {
        return Ok(resolution);
    }

    // Record ownership before publishing. Otherwise, after a crash, the next version would seem to change another owner's event.
    state.record_outcomes(vec![(*event, SyncEntry { is_theirs: true, ..waiting.clone() })])?;
    let claim = ownership_claim(*event, owner_organisation(connector), Some(contribution.version));
    connector.publisher.claim_object(&claim).map_err(|error| ConnectorError::Paused(error.message))?;

    publish_event(connector, contribution, waiting).await
}

/// Downloads an event from a MISP server or feed, with its custom clusters (descriptions of threat actors and the
/// like). Returns `Continue` with the JSON, or `Break` with the reason why there is nothing to publish. An `Err`,
/// such as a network failure, leaves the event to be retried.
async fn download_event(
    connector: &MispConnector,
    source: &PullSource,
    event: &ObjectUuid,
) -> Result<ControlFlow<OutcomeWithReason, Vec<u8>>> {
    let skip = |outcome, reason: &str| Ok(ControlFlow::Break((outcome, reason.to_owned())));

    let document = match source.fetch_event(event).await {
        Ok(Some(document)) => document,
        Ok(None) => return skip(SyncOutcome::Gone, "the event is listed, but this API key cannot fetch it"),
        Err(ConnectorError::Outbound(error @ OutboundError::TooLarge(_))) => {
            return skip(SyncOutcome::TooLarge, &error.to_string());
        }
        Err(error) => return Err(error),
    };

    // The event is a hub's own MISP rendering of, say, a STIX bundle. Publishing it would duplicate the original.
    if is_converted_copy(event, &document) {
        return skip(SyncOutcome::NotOurs, "a hub converted this event from an object of another format");
    }

    // A server's event only names its custom clusters in tags, so fetch them separately.
    let document = match source {
        PullSource::Server(server) => {
            clusters::fetch_and_attach(server, document, &host_organisation(&connector.hub)).await?
        }
        PullSource::Feed(_) => document,
    };
    Ok(ControlFlow::Continue(document))
}

/// Normalises and parses an event on a blocking thread. The outer error means that the thread has failed.
async fn parse_event(
    connector: &MispConnector,
    event: ObjectUuid,
    document: Vec<u8>,
) -> Result<Result<Contribution, PublishError>> {
    let default_creator = host_organisation(&connector.hub);
    let now = connector.hub.now();
    let publisher = connector.publisher.clone();

    let parse = move || {
        let document = publisher.normalise(document)?;
        // Deleted elements lose their content: other hubs learn that they are gone, not what they were.
        let document = forget_deleted(document).map_err(PublishError::Parse)?;
        Contribution::read(document, Creator::IfUnnamed(&default_creator), event, now).map_err(PublishError::Parse)
    };
    cresset_tasks::spawn_blocking(parse).await.map_err(|_| ConnectorError::Stopped)
}

/// Publishes a pulled event, which the caller has locked and claimed for the server.
async fn publish_event(
    connector: &MispConnector,
    contribution: Contribution,
    waiting: &SyncEntry,
) -> Result<OutcomeWithReason> {
    let event = contribution.uuid;
    let document = raise_version_if_withdrawn(connector, contribution, waiting)?;

    // Publish without an operator's Unix user id, because a MISP server cannot give approvals.
    let published = connector.publisher.publish(None, document, PublishQuery::default()).await;
    let (outcome, mut detail) = match &published {
        Ok(report) => outcome_from_report(report),
        Err(error) if error.kind == ErrorKind::Invalid => (SyncOutcome::Refused, error.problem().message),
        Err(error) => return Err(ConnectorError::Paused(error.message.clone())),
    };

    // Other hubs may still have an earlier version, which the operator needs to know.
    if outcome == SyncOutcome::Refused && waiting.is_theirs {
        let object = published.as_ref().ok().and_then(|report| report.objects.first());
        let earlier = object.map(|object| object.earlier.as_slice()).unwrap_or_default();
        detail = missing::describe_earlier_versions(connector, &event, earlier, &detail);
    }
    Ok((outcome, detail))
}

/// Returns an event's document. If it returns after a withdrawal, it gets a later version than the one MISP reuses.
fn raise_version_if_withdrawn(connector: &MispConnector, event: Contribution, waiting: &SyncEntry) -> Result<Vec<u8>> {
    match min_republish_version(connector, &event.uuid, waiting)? {
        Some(version) if version > event.version => {
            let mut revision = Revision::default();
            revision.set_version(version);
            revision.apply(&event.document).map_err(|_| ConnectorError::Unreadable("events/view"))
        }
        _ => Ok(event.document),
    }
}

/// Returns the outcome of pulling a MISP event if it is clear without a download: somebody else owns the event, or
/// the hub has this version already. Only an event's owner, who first published it, may update it. Returns `None`
/// if the event must be fetched. `waiting` is its queue entry, with the version that the server lists.
fn decide_without_fetching(
    connector: &MispConnector,
    event: &ObjectUuid,
    waiting: &SyncEntry,
) -> Result<Option<OutcomeWithReason>> {
    // The claim pairs the event with the organisation that stands for this server.
    let claim = ownership_claim(connector.events.resolve_stored_uuid(event)?, owner_organisation(connector), None);
    if waiting.is_theirs {
        // We have published it for this server before. Releases up to 0.2.0 noted that only in the connector's
        // state, so record the ownership at the hub too.
        connector.publisher.assign_to_organisation(&claim.object, &claim.organisation)?;
    }

    // An event that another hub has published belongs to that hub.
    let versions = connector.publisher.known_versions(&claim.object)?;
    if let Some(foreign) = versions.iter().find(|known| known.origin() != connector.hub.id()) {
        let snapshot = connector.hub.membership();
        let owner = snapshot.roster.hub(&foreign.origin()).map(|hub| hub.country.to_string()).unwrap_or_default();
        return Ok(Some((SyncOutcome::NotOurs, format!("the hub of {owner} shares this event"))));
    }

    // The server has republished an event that this connector withdrew, so it must be fetched.
    if min_republish_version(connector, event, waiting)?.is_some() {
        return Ok(None);
    }

    // Skip a version that this hub already has, unless policy kept it from all other hubs: the policy may have changed since.
    if let Some(newest) = versions.last()
        && newest.version().0 >= waiting.version
    {
        let is_same_version = newest.version().0 == waiting.version;
        let should_retry = is_same_version && waiting.is_theirs && connector.publisher.was_kept_local(newest)?;
        if !should_retry {
            return Ok(Some((SyncOutcome::Unchanged, String::new())));
        }
    }

    // Within this hub, too, one source must not overwrite another's event.
    if connector.events.contributions.is_owned_by_others(&claim.object, &claim.organisation)? {
        return Ok(Some((SyncOutcome::NotOurs, "somebody else published it through this hub and owns it".to_owned())));
    }
    Ok(None)
}

/// The owner of the events that a connector publishes.
fn owner_organisation(connector: &MispConnector) -> ObjectUuid {
    derive_source_organisation_id(&format!("misp/{}", connector.config.id))
}

/// The lowest version for republishing an event that the connector withdrew. MISP reuses the old timestamp, and the next number
/// belongs to the tombstone. `None` if the event was not withdrawn, or an operator has since chosen a stricter withdrawal class.
fn min_republish_version(
    connector: &MispConnector,
    event: &ObjectUuid,
    waiting: &SyncEntry,
) -> Result<Option<ObjectVersion>> {
    if !waiting.may_return || connector.events.withdrawals.latest_withdrawal_class(event)? != Some(Class::Error) {
        return Ok(None);
    }
    let newest = connector.publisher.known_versions(event)?.pop();
    Ok(newest.map(|newest| ObjectVersion(newest.version().0.saturating_add(2))))
}

/// Converts a publish result to an outcome, with the recipients or the reason for having none.
fn outcome_from_report(report: &PublishResponse) -> OutcomeWithReason {
    let Some(object) = report.objects.first() else { return (SyncOutcome::Refused, "it is empty".to_owned()) };
    if let Some(reason) = &object.refused {
        return (SyncOutcome::Refused, reason.lines().next().unwrap_or_default().to_owned());
    }
    let recipients = recipient_countries(object);
    if recipients.is_empty() {
        return (SyncOutcome::Refused, format_withholding_reasons(object));
    }
    let outcome = if report.hold.is_some() { SyncOutcome::OnHold } else { SyncOutcome::Published };
    (outcome, format!("to {}", recipients.into_iter().collect::<Vec<_>>().join(", ")))
}
