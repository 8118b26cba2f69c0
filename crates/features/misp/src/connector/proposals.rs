//! Syncs proposals on events that both sides have. They need their own listing, as they do not advance the event's timestamp.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use cresset_gateway::Caller;
use cresset_interop::misp::served::{Fields, is_true};
use cresset_misp_events::Annotation;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};

use super::server::{MispServerClient, PROPOSALS_PAGE, field_to_string};
use super::source::PullSource;
use super::sync_state::PullCursor;
use super::{ConnectorError, MispConnector, Result, SyncOutcome, SyncState};
use crate::api::import_proposals;
use crate::ids::parse_json_uuid;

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
    let listing = fetch_proposals_since(server, since).await?;
    let Some(mut cursor) = listing.compute_next_cursor(since, now) else { return Ok(()) };

    let mut creators = source.fetch_local_creators(&connector.config).await?.unwrap_or_default();
    // The server attributes proposals pushed by this hub to the sync user's organisation, so do not pull those back.
    creators.remove(&server.fetch_own_organisation().await?.1);
    let by_event = group_local_proposals_by_event(connector, listing.proposals, &creators)?;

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

struct ProposalListing {
    proposals: Vec<Fields>,
    /// Whether the page limit was reached, so that the server may have more.
    is_cut_short: bool,
}

impl ProposalListing {
    /// Computes the time at which the next run resumes, for a list that began at `since`. Returns `None` if no
    /// proposal has a timestamp.
    fn compute_next_cursor(&self, since: u64, now: u64) -> Option<u64> {
        let newest = self.proposals.iter().filter_map(parse_timestamp).max()?;

        // A list that was cut short may end in the middle of a second, so repeat that second, but still advance.
        let listed_until =
            if self.is_cut_short { newest.max(since.saturating_add(1)) } else { newest.saturating_add(1) };

        // Stay a little in the past, in case the server's clock is slow.
        Some(listed_until.min(now.saturating_sub(CLOCK_SKEW_S)))
    }
}

/// Lists the server's proposals from a time on, ordered by time.
async fn fetch_proposals_since(server: &MispServerClient, since: u64) -> Result<ProposalListing> {
    let mut proposals = Vec::new();
    for page in 1..=PAGES_MAX {
        let filter = format!("all:1/timestamp:{since}/sort:timestamp/limit:{PROPOSALS_PAGE}/page:{page}");
        let batch = server.fetch_proposals(&filter).await?;
        let is_last_page = batch.len() < PROPOSALS_PAGE;
        proposals.extend(batch);
        if is_last_page {
            return Ok(ProposalListing { proposals, is_cut_short: false });
        }
    }
    Ok(ProposalListing { proposals, is_cut_short: true })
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
