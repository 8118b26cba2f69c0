//! Pull: publishes the events of the server's local organisations.
//!
//! New entries of the server's index are recorded first, and then processed one by one. So a run can be interrupted at any point, and an
//! unchanged index costs one request.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cresset_gateway::outbound::OutboundError;
use cresset_hub::catalog::ownership::{Owner, derive_source_organisation_id};
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::response::{Outcome, PublishResponse, PublishedObject};
use cresset_hub::publish::{KnownVersion, PublishError};
use cresset_hub::withdrawal::Class;
use cresset_interop::convert::is_converted_copy;
use cresset_interop::misp::served::{Organisation, is_misp_uuid, portable_uuid};
use cresset_misp_events::{Contribution, Creator, CustomCluster, Revision, forget_deleted};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::domain;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use data_encoding::HEXLOWER;

use super::error::{FailureCounter, StageErrors};
use super::server::{MispServerClient, RemoteIndexEntry};
use super::source::PullSource;
use super::sync_state::PullCursor;
use super::{
    ConnectorError, MispConnector, MispSourceKind, PulledEvent, PulledPage, Result, SyncEntry, SyncOutcome, SyncState,
    error_message, missing, proposals,
};
use crate::api::{collect_recipient_countries, format_withholding_reasons};
use crate::contributions::ownership_claim;
use crate::ids::host_organisation;

/// Outcomes of events that were not shared.
const UNSHARED: [SyncOutcome; 5] =
    [SyncOutcome::Refused, SyncOutcome::NotOurs, SyncOutcome::Unreadable, SyncOutcome::TooLarge, SyncOutcome::Gone];

/// Maximum retries of a missing or invalid feed file. A web server may serve the manifest before the file is complete.
const FEED_ATTEMPTS_MAX: u32 = 24;

/// Few, because a report lists every unit for every hub.
const PAGE_EVENTS: usize = 25;

pub(super) async fn pull_from_source(connector: &MispConnector, state: &mut SyncState) -> Result<()> {
    state.is_listed = false;
    // An event fetched while this hub cannot publish would be recorded as permanently rejected.
    connector.publisher.check_ready().map_err(ConnectorError::Paused)?;
    let source = PullSource::with_config(&connector.config)?;
    queue_new_and_changed_events(connector, &source, state).await?;
    state.is_listed = true;

    let mut stages = StageErrors::default();
    stages.record(fetch_and_publish_waiting_events(connector, &source, state).await)?;
    stages.record(missing::check_and_withdraw_unlisted(connector, &source, state).await)?;
    stages.record(proposals::pull(connector, &source, state).await)?;
    stages.record(proposals::pull_and_share_proposals(connector, &source, state).await)?;
    stages.finish()
}

/// Fetches and publishes each event that is waiting, and records its outcome. Stops after repeated failures.
async fn fetch_and_publish_waiting_events(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
) -> Result<()> {
    let mut failures = FailureCounter::default();
    for due in list_due_events(connector, state) {
        pull_event(connector, source, state, due, &mut failures).await?;
    }
    Ok(())
}

/// Pulls the next few waiting events in the order of their UUIDs, and reports on each. Only the first page reads the index.
pub(super) async fn pull_page(
    connector: &MispConnector,
    state: &mut SyncState,
    after: Option<ObjectUuid>,
) -> Result<PulledPage> {
    connector.publisher.check_ready().map_err(ConnectorError::Paused)?;
    let source = PullSource::with_config(&connector.config)?;
    if after.is_none() {
        queue_new_and_changed_events(connector, &source, state).await?;
    }

    let due = list_due_events(connector, state).into_iter();
    let due = BTreeMap::from_iter(due.filter(|(event, _)| Some(*event) > after));
    let mut page = PulledPage { events: Vec::new(), remaining: due.len().saturating_sub(PAGE_EVENTS) };
    let mut failures = FailureCounter::default();
    for due in due.into_iter().take(PAGE_EVENTS) {
        page.events.push(pull_event(connector, &source, state, due, &mut failures).await?);
    }
    Ok(page)
}

/// Fetches and publishes one event, and records its outcome. Fails only if `failures` are too many.
async fn pull_event(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
    (event, waiting): (ObjectUuid, SyncEntry),
    failures: &mut FailureCounter,
) -> Result<PulledEvent> {
    let mut report = None;
    let pulled = download_and_publish_event(connector, source, state, &event, &waiting, &mut report).await;
    let entry = match &pulled {
        Ok(outcome) => build_pulled_entry(connector, &event, &waiting, outcome.clone())?,
        // Reread the entry: the attempt may have recorded the server as the event's owner.
        Err(error) => {
            state.get(&event).cloned().unwrap_or(waiting).into_failed(SyncOutcome::Waiting, error_message(error))
        }
    };
    let (outcome, detail) =
        pulled.as_ref().map_or_else(|error| (SyncOutcome::Waiting, error_message(error)), Clone::clone);
    state.record_outcomes(vec![(event, entry)])?;
    failures.record(pulled)?;

    Ok(report.unwrap_or_else(|| {
        let refused = (outcome != SyncOutcome::Unchanged).then_some(detail);
        let outcome = if refused.is_some() { Outcome::Refused } else { Outcome::Unchanged };
        let object = PublishedObject { uuid: event.hyphenated(), outcome, refused, ..PublishedObject::default() };
        PulledEvent { title: String::new(), object }
    }))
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

    let is_local = |event: &RemoteIndexEntry| {
        local_creators.as_ref().is_none_or(|local| event.creator.is_some_and(|creator| local.contains(&creator)))
    };
    let new = index.events.iter().filter(|event| is_local(event) && is_unprocessed_version(event, state));
    let waiting = new.map(|event| (event.uuid, build_waiting_entry(event.timestamp, state.get(&event.uuid)))).collect();
    // The queue is bounded, so some events may be left out.
    state.left_out = state.record_outcomes(waiting)?;

    if connector.config.kind == MispSourceKind::Server {
        missing::record_unlisted_events(state, &index.events)?;
        proposals::record_last_sighting_times(state, &index.events)?;
    }

    // Drop the entity tag if some events did not fit into the state, so that the next run lists them again.
    let etag = if state.left_out == 0 { index.etag } else { None };
    state.set_cursor(PullCursor { etag, basis, ..state.cursor().clone() })?;
    Ok(())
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

type OutcomeWithReason = (SyncOutcome, String);

/// Downloads one queued event from a MISP server or feed, checks it, and shares it with the other hubs. `waiting`
/// is its entry in the queue. `Ok` has the outcome and its reason, even if the event turns out to be unusable.
/// `Err` is a fault at the server or this hub, after which the event is retried in the next run. `report` is set if
/// policy has decided about the event.
async fn download_and_publish_event(
    connector: &MispConnector,
    source: &PullSource,
    state: &mut SyncState,
    event: &ObjectUuid,
    waiting: &SyncEntry,
    report: &mut Option<PulledEvent>,
) -> Result<OutcomeWithReason> {
    // No download is needed if we have this version already, or somebody else owns the event.
    if let Some(resolution) = migrate_owner_and_precheck_pull(connector, event, waiting)? {
        return Ok(resolution);
    }

    let skip = |outcome, reason: &str| Ok((outcome, reason.to_owned()));
    let mut document = match source.fetch_event(event).await {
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
    if let PullSource::Server(server) = source {
        document = fetch_and_embed_clusters(server, document, &host_organisation(&connector.hub)).await?;
    }

    // Parsing shares a limit with clients' uploads. Take the permit only after the download, so that a slow server
    // cannot keep clients from writing.
    let _upload = connector.api.uploads.acquire().await.map_err(|_| ConnectorError::Stopped)?;
    let (default_creator, now) = (host_organisation(&connector.hub), connector.hub.now());
    let (publisher, uuid) = (connector.publisher.clone(), *event);
    let parse = move || {
        // Deleted elements lose their content: other hubs learn that they are gone, not what they were.
        let document = forget_deleted(publisher.normalise(document)?).map_err(PublishError::Parse)?;
        Contribution::read(document, Creator::IfUnnamed(&default_creator), uuid, now).map_err(PublishError::Parse)
    };
    let contribution = match cresset_tasks::spawn_blocking(parse).await.map_err(|_| ConnectorError::Stopped)? {
        Ok(contribution) => contribution,
        Err(error) if error.is_transient() => return Err(ConnectorError::Paused(error.to_string())),
        Err(error) => return Ok((SyncOutcome::Unreadable, ServiceError::from(error).message)),
    };

    // The download must be the event that the index promised.
    if contribution.uuid != *event {
        return skip(SyncOutcome::Unreadable, "the server returned a different event");
    }
    if !contribution.is_published && connector.config.kind == MispSourceKind::Server {
        return skip(SyncOutcome::Gone, "it is not published any more");
    }

    // Record this source as the event's owner, and publish it.
    claim_and_publish(connector, state, event, contribution, waiting, report).await
}

/// Locks a downloaded event, records the server as its owner, and publishes it.
async fn claim_and_publish(
    connector: &MispConnector,
    state: &mut SyncState,
    event: &ObjectUuid,
    contribution: Contribution,
    waiting: &SyncEntry,
    report: &mut Option<PulledEvent>,
) -> Result<OutcomeWithReason> {
    let _lock = connector.events.contributions.try_lock(*event).ok_or(ConnectorError::Changing)?;
    // An account may have submitted it during the download.
    if let Some(resolution) = migrate_owner_and_precheck_pull(connector, event, waiting)? {
        return Ok(resolution);
    }

    // A mistake in the connector's section is not the fault of the event.
    connector
        .publisher
        .resolve_parameters(&connector.config.terms)
        .map_err(|error| ConnectorError::Paused(error.message))?;

    // Record ownership before publishing. Otherwise, after a crash, the next version would seem to change another owner's event.
    state.record_outcomes(vec![(*event, SyncEntry { is_theirs: true, ..waiting.clone() })])?;
    let claim = ownership_claim(*event, derive_owner_organisation(connector), Some(contribution.version));
    connector.publisher.claim_object(&claim).map_err(|error| ConnectorError::Paused(error.message))?;

    let title = contribution.title.clone();
    let document = raise_version_if_withdrawn(connector, contribution, waiting)?;

    // Publish without an operator's Unix user id, because a MISP server cannot give approvals.
    let published = connector.publisher.publish(None, document, connector.config.terms.clone()).await;
    let (outcome, mut detail) = match &published {
        Ok(response) => outcome_from_report(response),
        Err(error) if error.kind == ErrorKind::Invalid => (SyncOutcome::Refused, error.problem().message),
        Err(error) => return Err(ConnectorError::Paused(error.message.clone())),
    };

    // Other hubs may still have an earlier version, which the operator needs to know.
    let object = published.ok().and_then(|response| response.objects.into_iter().next());
    if outcome == SyncOutcome::Refused && waiting.is_theirs {
        let earlier = object.as_ref().map_or_default(|object| object.earlier.as_slice());
        detail = missing::describe_earlier_versions(connector, event, earlier, &detail);
    }

    *report = object.map(|object| PulledEvent { title, object });
    Ok((outcome, detail))
}

/// Returns an event's document. If it returns after a withdrawal, it gets a later version than the one MISP reuses.
fn raise_version_if_withdrawn(connector: &MispConnector, event: Contribution, waiting: &SyncEntry) -> Result<Vec<u8>> {
    match compute_min_republish_version(connector, &event.uuid, waiting)? {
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
fn migrate_owner_and_precheck_pull(
    connector: &MispConnector,
    event: &ObjectUuid,
    waiting: &SyncEntry,
) -> Result<Option<OutcomeWithReason>> {
    // The claim pairs the event with the organisation that stands for this server.
    let claim =
        ownership_claim(connector.events.resolve_stored_uuid(event)?, derive_owner_organisation(connector), None);
    if waiting.is_theirs {
        // We have published it for this server before. Releases up to 0.2.0 noted that only in the connector's
        // state, so record the ownership at the hub too.
        connector.publisher.assign_to_organisation(&claim.object, &claim.organisation)?;
    }

    // An event that another hub has published belongs to that hub.
    let versions = connector.publisher.list_known_versions(&claim.object)?;
    if let Some(foreign) = versions.iter().find(|known| known.origin() != connector.hub.id()) {
        let owner =
            connector.hub.membership().roster.hub(&foreign.origin()).map_or_default(|hub| hub.country.to_string());
        return Ok(Some((SyncOutcome::NotOurs, format!("the hub of {owner} shares this event"))));
    }

    // The server has republished an event that this connector withdrew, so it must be fetched.
    if compute_min_republish_version(connector, event, waiting)?.is_some() {
        return Ok(None);
    }

    if let Some(newest) = versions.last()
        && can_skip_listed_version(connector, newest, waiting)?
    {
        return Ok(Some((SyncOutcome::Unchanged, String::new())));
    }

    // Within this hub, too, one source must not overwrite another's event.
    if connector.events.contributions.is_owned_by_others(&claim.object, &claim.organisation)? {
        return Ok(Some((SyncOutcome::NotOurs, "somebody else published it through this hub and owns it".to_owned())));
    }
    Ok(None)
}

/// Whether this hub's `newest` version makes it needless to fetch the one that is `waiting`.
fn can_skip_listed_version(connector: &MispConnector, newest: &KnownVersion, waiting: &SyncEntry) -> Result<bool> {
    if newest.version().0 != waiting.version {
        return Ok(newest.version().0 > waiting.version);
    }

    // If policy kept this version from all other hubs, try again: the policy may have changed since.
    let should_retry = waiting.is_theirs && connector.publisher.was_kept_local(newest)?;
    Ok(!should_retry)
}

/// The owner of the events that a connector publishes.
fn derive_owner_organisation(connector: &MispConnector) -> ObjectUuid {
    derive_source_organisation_id(&format!("misp/{}", connector.config.id))
}

/// The lowest version for republishing an event that the connector withdrew. MISP reuses the old timestamp, and the next number
/// belongs to the tombstone. `None` if the event was not withdrawn, or an operator has since chosen a stricter withdrawal class.
fn compute_min_republish_version(
    connector: &MispConnector,
    event: &ObjectUuid,
    waiting: &SyncEntry,
) -> Result<Option<ObjectVersion>> {
    if !waiting.may_return || connector.events.withdrawals.latest_withdrawal_class(event)? != Some(Class::Error) {
        return Ok(None);
    }
    let newest = connector.publisher.list_known_versions(event)?.pop();
    Ok(newest.map(|newest| ObjectVersion(newest.version().0.saturating_add(2))))
}

/// Converts a publish result to an outcome, with the recipients or the reason for having none.
fn outcome_from_report(report: &PublishResponse) -> OutcomeWithReason {
    let Some(object) = report.objects.first() else { return (SyncOutcome::Refused, "it is empty".to_owned()) };
    if let Some(reason) = &object.refused {
        return (SyncOutcome::Refused, reason.lines().next().unwrap_or_default().to_owned());
    }
    let recipients = collect_recipient_countries(object);
    if recipients.is_empty() {
        return (SyncOutcome::Refused, format_withholding_reasons(object));
    }
    let outcome = if report.is_unsent() { SyncOutcome::OnHold } else { SyncOutcome::Published };
    (outcome, format!("to {}", recipients.into_iter().collect::<Vec<_>>().join(", ")))
}

/// Maximum clusters fetched per event, tagged ones first. The rest remain plain tags.
const CLUSTERS_MAX: usize = 200;

/// Custom clusters by UUID; `None` for a cluster that is built into MISP or hidden from the hub's sync user.
type FetchedClusters = BTreeMap<ObjectUuid, Option<Arc<CustomCluster>>>;

/// Downloads the custom clusters (descriptions of threat actors, tools and the like) that a MISP event's tags refer
/// to, and returns its `document` with them embedded. Without this, other hubs would get only the tags. `creator`
/// applies to clusters that name none.
async fn fetch_and_embed_clusters(
    server: &MispServerClient,
    mut document: Vec<u8>,
    creator: &Organisation,
) -> Result<Vec<u8>> {
    let mut fetched = FetchedClusters::new();

    // A fetched cluster may relate to further ones, so repeat until none is missing.
    loop {
        // Try to embed what we have. Parsing is slow, so the data moves to a blocking thread and back.
        let missing;
        (document, missing, fetched) = cresset_tasks::spawn_blocking(move || {
            let (document, missing) = embed_clusters_or_list_missing(document, &fetched);
            (document, missing, fetched)
        })
        .await
        .map_err(|_| ConnectorError::Stopped)?;
        if missing.is_empty() {
            return Ok(document);
        }

        // A withheld, invalid or different cluster is recorded as `None`, so that it is not asked for again.
        for uuid in missing {
            let cluster = server.fetch_cluster(&uuid).await?;
            let cluster = cluster.and_then(|cluster| CustomCluster::pushed(&cluster, creator, false).ok());
            fetched.insert(uuid, cluster.filter(|cluster| cluster.uuid == uuid).map(Arc::new));
        }
    }
}

/// Embeds the fetched clusters, or returns the document unchanged with the UUIDs still to fetch. An invalid document is also
/// returned unchanged, for the parser to reject.
fn embed_clusters_or_list_missing(document: Vec<u8>, fetched: &FetchedClusters) -> (Vec<u8>, Vec<ObjectUuid>) {
    let missing = RefCell::new(BTreeSet::new());
    let mut revision = Revision::default();
    let find = |name: &str| {
        let in_tag = name.rsplit('"').nth(1);
        let uuid = ObjectUuid::parse_hyphenated(in_tag.unwrap_or(name)).ok()?;
        if !fetched.contains_key(&uuid) {
            missing.borrow_mut().insert(uuid);
        }
        fetched.get(&uuid)?.clone().filter(|cluster| in_tag.is_none() || cluster.tag == name)
    };

    let is_valid = revision.attach_clusters(&document, None, &find).is_ok();
    let missing: Vec<_> = missing.into_inner().into_iter().take(CLUSTERS_MAX.saturating_sub(fetched.len())).collect();
    match is_valid && missing.is_empty() && !revision.is_empty() {
        true => (revision.apply(&document).unwrap_or(document), missing),
        false => (document, missing),
    }
}
