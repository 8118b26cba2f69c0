//! Push: sends the server what policy lets this hub's own organisation see. Retractions go first.

use std::collections::BTreeMap;

use cresset_hub::access::Unavailability;
use cresset_interop::misp::server::in_seconds;
use cresset_protocol::ids::ObjectUuid;

use super::backlog::PushCandidates;
use super::event_push::{VisibleEvent, push_events_and_record_outcomes};
use super::failures::{FailureCounter, StageErrors};
use super::server::{MispServerCapabilities, MispServerClient};
use super::{
    ConnectorError, MispConnector, MispSourceKind, Result, SyncDirection, SyncEntry, SyncOutcome, SyncState, context,
    retraction, sightings,
};
use crate::reader::EventFingerprint;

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
    // If nothing has changed, the server is not contacted.
    let plan = plan_push_and_record_backlog(connector, state, is_full_push, retries).await?;
    if plan.is_empty(state) {
        return Ok(());
    }
    execute_push(connector, state, plan).await
}

/// What one push must send.
struct PushPlan {
    retractions: Vec<(ObjectUuid, Unavailability)>,
    due: DueEvents,
    visible: BTreeMap<ObjectUuid, EventFingerprint>,
    /// Whether new events, sightings and annotations are sent too.
    is_full_push: bool,
}

impl PushPlan {
    fn is_empty(&self, state: &SyncState) -> bool {
        let has_extras = self.is_full_push && has_sightings_or_context_to_push(state, &self.visible);
        self.retractions.is_empty() && self.due.updates.is_empty() && self.due.offers.is_empty() && !has_extras
    }
}

/// Works out what to retract, update and offer, without contacting the server.
async fn plan_push_and_record_backlog(
    connector: &MispConnector,
    state: &mut SyncState,
    is_full_push: bool,
    retries: bool,
) -> Result<PushPlan> {
    let candidates = PushCandidates::collect(connector, state, is_full_push).await?;
    // Save the backlog first, so that anything that fails or is deferred in this round is retried in the next.
    state.backlog = candidates.build_backlog(|event, fingerprint| match state.get(event) {
        Some(entry) if is_full_push || entry.progress().was_pushed => !is_up_to_date(entry, fingerprint),
        _ => is_full_push,
    });

    let PushCandidates { visible, hidden, .. } = candidates;
    let retractions = retraction::select_and_record_retractions(connector, state, hidden).await?;
    let mut due = select_due_events(connector, state, &visible, retries);
    if !is_full_push {
        due.offers.clear();
    }
    Ok(PushPlan { retractions, due, visible, is_full_push })
}

/// Connects to the server, and checks that the API key has the sync permission.
async fn connect_for_sync(connector: &MispConnector) -> Result<(MispServerClient, MispServerCapabilities)> {
    let server = MispServerClient::with_config(&connector.config)?;
    let capabilities = server.fetch_capabilities().await?;
    if !capabilities.can_sync {
        // Without the sync permission, the server would record the sync user's organisation as each event's creator.
        return Err(ConnectorError::NoSync);
    }
    Ok((server, capabilities))
}

/// Sends what `plan` lists, stage by stage.
async fn execute_push(connector: &MispConnector, state: &mut SyncState, plan: PushPlan) -> Result<()> {
    let PushPlan { retractions, due: DueEvents { updates, offers }, visible, is_full_push } = plan;
    let (server, capabilities) = connect_for_sync(connector).await?;

    // A stage that fails does not keep the later ones from running.
    let mut stages = StageErrors::default();
    stages.defer_error_unless_throttled(retraction::retract_events(connector, &server, state, retractions).await)?;
    stages.defer_error_unless_throttled(
        push_events_and_record_outcomes(connector, &server, state, updates, &mut FailureCounter::default()).await,
    )?;
    stages.defer_error_unless_throttled(offer_and_push_events(connector, &server, state, &offers).await)?;
    if is_full_push && capabilities.can_push_sightings {
        stages.defer_error_unless_throttled(sightings::push(connector, &server, state, &visible).await)?;
    }
    if is_full_push {
        stages.defer_error_unless_throttled(
            context::push_clusters_and_annotations(connector, &server, &capabilities, state, &visible).await,
        )?;
    }
    stages.finish()
}

fn has_sightings_or_context_to_push(state: &SyncState, visible: &BTreeMap<ObjectUuid, EventFingerprint>) -> bool {
    let lacks_context =
        |(event, fingerprint)| state.get(event).is_some_and(|entry| context::needs_context_push(entry, fingerprint));
    sightings::find_events_with_new_sightings(state, visible).next().is_some() || visible.iter().any(lacks_context)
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
    let is_due = is_outdated(entry, fingerprint, true) || (marks.was_pushed && marks.view != fingerprint.view);
    (entry.outcome.is_from_server() || !is_due)
        && [0, marks.pushed_sightings_digest].contains(&fingerprint.sightings)
        && !context::needs_context_push(entry, fingerprint)
}

/// Selects the events to push to a MISP server, by comparing those it may see now (`visible`) with what it was sent
/// (`state`). `updates` were pushed before and have changed, and `offers` may be missing there. With `retries`,
/// events that the server stored incompletely are due again.
fn select_due_events(
    connector: &MispConnector,
    state: &SyncState,
    visible: &BTreeMap<ObjectUuid, EventFingerprint>,
    retries: bool,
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
                if is_outdated(entry, fingerprint, retries) || (may_retract && has_view_changed) {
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
