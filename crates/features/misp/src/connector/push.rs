//! Push: sends the server what policy lets this hub's own organisation see. Retractions go first.
//!
//! A round examines only changed and unfinished events, so that its cost does not depend on the store's size.

use std::collections::{BTreeMap, BTreeSet};

use cresset_hub::access::ReadCheckpoint;
use cresset_interop::in_seconds;
use cresset_interop::misp::served::{ElementKind, Fields};
use cresset_misp_events::{Annotation, lower_distribution};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::error::{FailureCounter, StageErrors};
use super::event_push::{VisibleEvent, push_events_and_record_outcomes};
use super::server::{MispServerCapabilities, MispServerClient};
use super::sync_state::{PushBacklog, SyncProgress};
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncDirection, SyncEntry, SyncOutcome, SyncState, proposals,
    retraction,
};
use crate::reader::{EventContext, EventFingerprint};

const OFFERED_MAX: usize = 1_000;

/// Runs one push: retractions first, then updates, new events, sightings and annotations.
///
/// With [`SyncDirection::Update`], only events that were pushed before are updated or retracted. `retries` also
/// resends events that the server stored incompletely.
pub(super) async fn push_to_server(
    connector: &MispConnector,
    state: &mut SyncState,
    direction: SyncDirection,
    retries: bool,
) -> Result<()> {
    let is_full_push = direction == SyncDirection::Push;
    if connector.config.kind == MispSourceKind::Feed {
        return Err(ConnectorError::NoServer);
    }
    if !is_full_push && !state.entries().any(|(_, entry)| entry.may_have_reached_server()) {
        return Ok(());
    }
    let candidates = PushCandidates::collect(connector, state, is_full_push).await?;
    // Save the backlog first, so that anything that fails or is deferred in this round is retried in the next.
    state.backlog = candidates.build_backlog(|event, fingerprint| match state.get(event) {
        Some(entry) if is_full_push || entry.progress().was_pushed => !is_up_to_date(entry, fingerprint),
        _ => is_full_push,
    });
    let PushCandidates { visible, hidden, has_waited_for_lost, .. } = candidates;
    let retractions = retraction::select_and_record_retractions(connector, state, hidden).await?;
    let DueEvents { updates, offers } = select_due_events(connector, state, &visible, retries, has_waited_for_lost);

    // If nothing has changed, the server is not contacted.
    let has_news = is_full_push && (!offers.is_empty() || has_sightings_or_context_to_push(state, &visible));
    if retractions.is_empty() && updates.is_empty() && !has_news {
        return Ok(());
    }
    let server = MispServerClient::with_config(&connector.config)?;
    let capabilities = server.fetch_capabilities().await?;
    if !capabilities.can_sync {
        // Without the sync permission, the server would record the sync user's organisation as each event's creator.
        return Err(ConnectorError::NoSync);
    }

    // A stage that fails does not keep the later ones from running.
    let mut stages = StageErrors::default();
    stages.record(retraction::retract_events(connector, &server, state, retractions).await)?;
    stages.record(
        push_events_and_record_outcomes(connector, &server, state, updates, &mut FailureCounter::default()).await,
    )?;
    if is_full_push {
        stages.record(offer_and_push_events(connector, &server, state, &offers).await)?;
        if capabilities.can_push_sightings {
            stages.record(proposals::push(connector, &server, state, &visible).await)?;
        }
        stages.record(push_clusters_and_annotations(connector, &server, &capabilities, state, &visible).await)?;
    }
    stages.finish()
}

fn has_sightings_or_context_to_push(state: &SyncState, visible: &BTreeMap<ObjectUuid, EventFingerprint>) -> bool {
    let lacks_context =
        |(event, fingerprint)| state.get(event).is_some_and(|entry| needs_context_push(entry, fingerprint));
    proposals::find_events_with_new_sightings(state, visible).next().is_some() || visible.iter().any(lacks_context)
}

/// Offers events to the server in batches, and pushes those that it asks for.
async fn offer_and_push_events(
    connector: &MispConnector,
    server: &MispServerClient,
    state: &mut SyncState,
    offers: &[VisibleEvent],
) -> Result<()> {
    let mut failures = FailureCounter::default();
    for offered in offers.chunks(OFFERED_MAX) {
        let names: Vec<(ObjectUuid, u64)> =
            offered.iter().map(|(event, fingerprint)| (*event, in_seconds(fingerprint.version))).collect();
        let wanted = server.query_wanted_events(&names).await?;
        let (wanted, known): (Vec<_>, Vec<_>) = offered.iter().copied().partition(|(event, _)| wanted.contains(event));

        let known = known
            .into_iter()
            .map(|(event, fingerprint)| (event, SyncEntry::new(fingerprint.version, SyncOutcome::Known, "")));
        state.record_outcomes(known.collect())?;
        push_events_and_record_outcomes(connector, server, state, wanted, &mut failures).await?;
    }
    Ok(())
}

struct DueEvents {
    /// Pushed before: the server's copy has to be checked.
    updates: Vec<VisibleEvent>,
    /// Not pushed yet: the server may lack them.
    offers: Vec<VisibleEvent>,
}

/// Whether the server may lack the current version of an event that it was offered.
fn is_outdated(entry: &SyncEntry, fingerprint: &EventFingerprint, retries: bool) -> bool {
    entry.version < fingerprint.version
        || matches!(entry.outcome, SyncOutcome::Failed | SyncOutcome::StillThere | SyncOutcome::Retracted)
        || (retries && entry.outcome == SyncOutcome::Incomplete)
        || (matches!(entry.outcome, SyncOutcome::Pushed | SyncOutcome::Declined) && !entry.progress().is_verified)
}

/// Whether a visible event needs no further work until it changes.
fn is_up_to_date(entry: &SyncEntry, fingerprint: &EventFingerprint) -> bool {
    let marks = entry.progress();
    let differs = marks.view != fingerprint.view || entry.version > fingerprint.version;
    let is_due = is_outdated(entry, fingerprint, true) || (marks.was_pushed && differs);
    (entry.outcome.is_from_server() || !is_due)
        && [0, marks.pushed_sightings_digest].contains(&fingerprint.sightings)
        && !needs_context_push(entry, fingerprint)
}

/// Selects the events to push to a MISP server, by comparing those it may see now (`visible`) with what it was sent
/// (`state`). `updates` were pushed before and have changed, and `offers` may be missing there. With `retries`,
/// events that the server stored incompletely are due again.
fn select_due_events(
    connector: &MispConnector,
    state: &SyncState,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
    retries: bool,
    has_waited_for_lost: bool,
) -> DueEvents {
    // Taking content back from the server is suspended at times, such as during a passing policy error.
    let may_retract = retraction::are_retractions_allowed(connector);
    let mut updates = Vec::new();
    let mut offers = Vec::new();

    for (event, fingerprint) in visible {
        match state.get(event) {
            // Never push an event back to where it came from.
            Some(entry) if entry.outcome.is_from_server() => {}
            Some(entry) if entry.progress().was_pushed => {
                // Policy can change what the server may see of an event, without a new version.
                let has_view_changed = entry.progress().view != fingerprint.view;
                let is_lost = has_waited_for_lost && entry.version > fingerprint.version;
                if is_outdated(entry, fingerprint, retries) || (may_retract && (has_view_changed || is_lost)) {
                    updates.push((*event, *fingerprint));
                }
            }

            // Not pushed, but this version is dealt with: the server declined it, for example.
            Some(entry) if !is_outdated(entry, fingerprint, retries) => {}

            // Never offered, or due for another attempt.
            _ => offers.push((*event, *fingerprint)),
        }
    }

    // Repeated failures end a stage, so events that keep failing go last.
    let failures = |(event, _): &VisibleEvent| state.get(event).map_or(0, |entry| entry.progress().failed_updates);
    updates.sort_by_key(failures);
    offers.sort_by_key(failures);
    DueEvents { updates, offers }
}

/// Maximum unfinished events carried into the next round. Beyond it, that round scans all events.
const CARRIED_MAX: usize = 100_000;

struct PushCandidates {
    /// Events that policy allows the server to see.
    visible: BTreeMap<ObjectUuid, EventFingerprint>,
    /// Pushed events that policy now hides and that have not been retracted.
    hidden: Vec<ObjectUuid>,
    checkpoint: ReadCheckpoint,
    has_offers: bool,
    has_waited_for_lost: bool,
}

impl PushCandidates {
    /// Collects changed and unfinished events. Without `has_offers`, only previously pushed events are considered.
    async fn collect(connector: &MispConnector, state: &mut SyncState, has_offers: bool) -> Result<Self> {
        // A backlog that covers only pushed events is of no use to a round that also offers new ones.
        let backlog = state.backlog.take().filter(|backlog| backlog.has_offers || !has_offers);
        let pushed = state.entries().filter(|(_, entry)| entry.may_have_reached_server()).map(|(event, _)| *event);
        let pushed = (!has_offers).then_some(pushed).map(BTreeSet::from_iter);

        let read = connector.run_as_server_account(move |reader| {
            let (checkpoint, changed) =
                reader.find_changes_since(backlog.as_ref().map(|backlog| &backlog.checkpoint))?;
            // The events to examine, or `None` for all.
            let events = match (changed, backlog) {
                (Some(changed), Some(backlog)) => Some(&changed | &backlog.unfinished),
                _ => pushed,
            };
            let has_waited_for_lost = reader.has_waited_for_lost_versions();
            Ok((checkpoint, reader.compute_fingerprints(events.as_ref())?, events, has_waited_for_lost))
        });
        let (checkpoint, visible, examined, has_waited_for_lost) = read.await?;

        let retractable = state.entries().filter(|(_, entry)| entry.is_retractable()).map(|(event, _)| *event);
        let was_examined = |event: &ObjectUuid| examined.as_ref().is_none_or(|events| events.contains(event));
        let hidden = retractable.filter(|event| was_examined(event) && !visible.contains_key(event)).collect();

        Ok(Self { hidden, visible, checkpoint, has_offers, has_waited_for_lost })
    }

    /// The events that the next round must examine again: all hidden ones, and visible ones that satisfy `needs_work`.
    fn build_backlog(&self, needs_work: impl Fn(&ObjectUuid, &EventFingerprint) -> bool) -> Option<PushBacklog> {
        let shown = self.visible.iter().filter(|(event, fingerprint)| needs_work(event, fingerprint));
        let unfinished = shown.map(|(event, _)| event).chain(&self.hidden).copied();
        let unfinished: BTreeSet<_> = unfinished.take(CARRIED_MAX + 1).collect();
        let checkpoint = self.checkpoint.clone();
        (unfinished.len() <= CARRIED_MAX).then_some(PushBacklog { checkpoint, unfinished, has_offers: self.has_offers })
    }
}

/// Batch size for recording progress on events that have no context.
const MARKED_MAX: usize = 1_000;

/// Whether the server may lack some of an event's custom clusters, analyst data or proposals.
fn needs_context_push(entry: &SyncEntry, fingerprint: &EventFingerprint) -> bool {
    entry.outcome.is_on_both_sides() && entry.progress().context != compute_context_digest(entry, fingerprint)
}

/// A digest of the context to push. For an event that came from the server, it covers only annotations by others.
fn compute_context_digest(entry: &SyncEntry, fingerprint: &EventFingerprint) -> u64 {
    match entry.outcome.is_from_server() {
        true => fingerprint.annotations,
        false => fingerprint.annotations ^ fingerprint.view ^ fingerprint.version,
    }
}

/// Sends a MISP server the context of the events that both sides have: custom clusters (such as threat actors),
/// analysts' notes and proposed changes, which MISP transfers apart from the event. `visible` has the events that
/// the server may see, and `state` remembers what it was sent. Stops after repeated failures.
async fn push_clusters_and_annotations(
    connector: &MispConnector,
    server: &MispServerClient,
    capabilities: &MispServerCapabilities,
    state: &mut SyncState,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
) -> Result<()> {
    let mut unsaved_progress = Vec::new();
    let mut failures = FailureCounter::default();

    for (&event, fingerprint) in visible {
        // We keep a digest of the context that was last sent. Skip the event if it is unchanged, or if the server
        // lacks the event.
        let Some(entry) = state.get(&event).filter(|entry| needs_context_push(entry, fingerprint)) else { continue };
        let progress = SyncProgress { context: compute_context_digest(entry, fingerprint), ..entry.progress() };

        // An event that came from the server needs only what others have added to it.
        let with_own = !entry.outcome.is_from_server();
        let context =
            connector.run_as_server_account(move |reader| Ok(reader.load_event_context(&event, with_own))).await??;
        let is_empty = context.clusters.is_empty() && context.annotations.is_empty();

        // Only a success records the new digest, so a failed event is tried again in the next run.
        if failures.record(push_event_context(server, capabilities, &event, context).await)?.is_some() {
            unsaved_progress.push((event, progress));
        }

        // Save progress after each real push. Events without context are saved in batches.
        if !is_empty || unsaved_progress.len() >= MARKED_MAX {
            state.record_progress(std::mem::take(&mut unsaved_progress))?;
        }
    }

    Ok(state.record_progress(unsaved_progress)?)
}

/// Sends a MISP server the three things that it ignores inside an event: custom clusters (such as descriptions of
/// threat actors), analyst data (notes and opinions), and proposals (suggested changes). `capabilities` says what
/// our API key may push. An item that the server rejects is only logged.
async fn push_event_context(
    server: &MispServerClient,
    capabilities: &MispServerCapabilities,
    event: &ObjectUuid,
    EventContext { clusters, annotations }: EventContext,
) -> Result<()> {
    // Push in reverse order: related clusters are listed last, and MISP links a relation only if it already has the target.
    if capabilities.can_push_clusters {
        for cluster in clusters.into_iter().rev() {
            let mut fields = cluster.to_fields();

            // In MISP, each hop narrows how far data may be passed on. In a push, that is the sender's job.
            lower_distribution(&mut fields);
            push_item_logging_rejection(
                server,
                event,
                "galaxies/pushCluster",
                None,
                json!([{ "GalaxyCluster": fields }]),
            )
            .await?;
        }
    }

    // Proposals and analyst data are stored together here, but MISP has a route for each.
    let (proposals, analyst_data): (Vec<_>, Vec<_>) =
        annotations.into_iter().partition(|annotation| annotation.own.kind == ElementKind::Proposal);
    if capabilities.can_push_analyst_data && !analyst_data.is_empty() {
        push_analyst_data(server, event, analyst_data).await?;
    }

    // Send only the proposals that the server lacks, or still has open although they are closed.
    let proposals = proposals::prepare_unsynced_proposals_for_push(server, event, proposals).await?;
    if !proposals.is_empty() {
        push_item_logging_rejection(server, event, "events/pushProposals", Some(event), Value::from(proposals)).await?;
    }
    Ok(())
}

/// Offers notes, opinions and relationships to the server, and pushes those that it asks for.
async fn push_analyst_data(server: &MispServerClient, event: &ObjectUuid, items: Vec<Annotation>) -> Result<()> {
    let mut offered = BTreeMap::<&str, Fields>::new();
    for item in &items {
        offered.entry(item.own.kind.key()).or_default().insert(item.own.uuid.hyphenated(), item.modified().into());
    }
    let wanted = server.query_wanted_analyst_data(&json!(offered)).await?;

    for item in items.into_iter().filter(|item| wanted.contains(&item.own.uuid)) {
        let kind = item.own.kind;
        let mut fields = item.into_portable();
        lower_distribution(&mut fields);
        push_item_logging_rejection(server, event, "analyst_data/pushAnalystData", None, json!({ kind.key(): fields }))
            .await?;
    }
    Ok(())
}

/// Pushes one item and only logs a rejection, since a server rejects items that it created itself or has blocklisted.
async fn push_item_logging_rejection(
    server: &MispServerClient,
    event: &ObjectUuid,
    route: &'static str,
    in_path: Option<&ObjectUuid>,
    body: Value,
) -> Result<()> {
    if let Some(reason) =
        server.extract_permanent_refusal(server.post_json_to_route(route, in_path, &body).await).await?
    {
        tracing::warn!(event = %event.hyphenated(), reason, "a MISP server rejected a cluster, note or proposal");
    }
    Ok(())
}
