//! Pushes an event's context (custom clusters, analyst data and proposals), which MISP ignores when embedded in the event.

use std::collections::BTreeMap;

use cresset_interop::misp::server::{Annotation, ElementKind, Fields, lower_distribution};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::failures::FailureCounter;
use super::server::{MispServerCapabilities, MispServerClient};
use super::sync_state::SyncProgress;
use super::{MispConnector, Result, SyncEntry, SyncState, proposals};
use crate::reader::{EventContext, EventFingerprint};

/// Batch size for recording progress on events that have no context.
const MARKED_MAX: usize = 1_000;

/// Whether the server may lack some of an event's custom clusters, analyst data or proposals.
pub(super) fn needs_context_push(entry: &SyncEntry, fingerprint: &EventFingerprint) -> bool {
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
pub(super) async fn push_clusters_and_annotations(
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
        match push_event_context(server, capabilities, &event, context).await {
            Ok(()) => {
                unsaved_progress.push((event, progress));
                failures.record_success();
            }
            Err(error) => failures.record_failure_or_abort(error)?,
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
