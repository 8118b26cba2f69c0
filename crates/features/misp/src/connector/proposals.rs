//! Syncs proposals on events that both sides have. They need their own listing, as they do not advance the event's timestamp.

use std::collections::{BTreeMap, HashMap};

use cresset_gateway::Caller;
use cresset_interop::misp::server::{Annotation, Fields, is_true};
use cresset_protocol::ids::ObjectUuid;

use super::server::{MispServerClient, PROPOSALS_PAGE, text};
use super::source::PullSource;
use super::sync_state::PullCursor;
use super::{ConnectorError, MispConnector, Result, SyncOutcome, SyncState};
use crate::api::import_proposals;
use crate::ids::uuid_in;

/// How far a first run looks back: as far as MISP's own pull.
const FIRST_RUN_S: u64 = 90 * 86_400;
/// How far the server's clock may be behind.
const CLOCK_SKEW_S: u64 = 300;
const PAGES_MAX: usize = 20;

/// Shares the proposals of the server's local organisations. Others arrive through their own hubs.
pub(super) async fn pull(connector: &MispConnector, source: &PullSource, state: &mut SyncState) -> Result<()> {
    let PullSource::Server(server) = source else { return Ok(()) };
    let now = connector.hub.now().0;
    let since = state.mark().proposals_since.unwrap_or(now.saturating_sub(FIRST_RUN_S));
    let mut listed = Vec::new();
    let mut is_cut_short = true;
    for page in 1..=PAGES_MAX {
        let filter = format!("all:1/timestamp:{since}/sort:timestamp/limit:{PROPOSALS_PAGE}/page:{page}");
        let before = listed.len();
        listed.extend(server.proposals(&filter).await?);
        if listed.len() - before < PROPOSALS_PAGE {
            is_cut_short = false;
            break;
        }
    }
    let Some(newest) = listed.iter().filter_map(timestamp).max() else { return Ok(()) };
    let mut creators = source.local_creators(&connector.config).await?.unwrap_or_default();
    // The server attributes proposals pushed by this hub to the sync user's organisation, so do not pull those back.
    creators.remove(&server.own_organisation().await?.1);
    let mut by_event = BTreeMap::<ObjectUuid, Vec<Fields>>::new();
    for proposal in listed {
        let creator = uuid_in(proposal.get("Org").and_then(|it| it.get("uuid")));
        let is_local = creator.is_some_and(|it| creators.contains(&it));
        if let Some(event) = uuid_in(proposal.get("event_uuid")).filter(|_| is_local) {
            by_event.entry(connector.events.stored_uuid(&event)?).or_default().push(proposal);
        }
    }
    // A list that was cut short may end in the middle of a second.
    let next = if is_cut_short { newest.max(since.saturating_add(1)) } else { newest.saturating_add(1) };
    let mut next = next.min(now.saturating_sub(CLOCK_SKEW_S));
    for (event, proposals) in by_event {
        match state.get(&event).map(|entry| entry.outcome) {
            Some(outcome) if outcome.is_on_both_sides() => {
                let caller = Caller::new(connector.account.clone(), None);
                import_proposals(&connector.api, &caller, event, proposals).await.map_err(ConnectorError::Paused)?;
            }
            // Keep the cursor before these proposals until their event has been published.
            Some(SyncOutcome::Waiting | SyncOutcome::OnHold) => {
                let oldest = proposals.iter().filter_map(timestamp).min().unwrap_or(next);
                next = next.min(oldest.saturating_sub(1).max(now.saturating_sub(FIRST_RUN_S)));
            }
            _ => {}
        }
    }
    Ok(state.set_mark(PullCursor { proposals_since: Some(next.max(since)), ..state.mark().clone() })?)
}

/// The proposals that the server lacks, or still has open although they are closed, in the format of `events/pushProposals`.
pub(super) async fn missing(
    server: &MispServerClient,
    event: &ObjectUuid,
    proposals: Vec<Annotation>,
) -> Result<Vec<Fields>> {
    if proposals.is_empty() {
        return Ok(Vec::new());
    }
    // Servers store some values in lower case.
    let identity = |one: &Fields| ["uuid", "type", "value"].map(|key| text(one, key).to_lowercase());
    let is_closed = |one: &Fields| is_true(one.get("deleted"));
    let listed = server.proposals(&super::server::name(event)).await?;
    let closed_there: HashMap<_, _> = listed.iter().map(|one| (identity(one), is_closed(one))).collect();
    let is_news = |one: &Fields| match closed_there.get(&identity(one)) {
        Some(is_closed_there) => is_closed(one) && !is_closed_there,
        None => !is_closed(one),
    };
    let mut missing: Vec<Fields> = proposals.into_iter().map(Annotation::into_portable).filter(is_news).collect();
    if !missing.is_empty() {
        // MISP stores these ids unchanged and cannot resolve an organisation by name.
        let (organisation, _) = server.own_organisation().await?;
        for proposal in &mut missing {
            proposal.extend(["org_id", "event_org_id"].map(|key| (key.to_owned(), organisation.clone().into())));
        }
    }
    Ok(missing)
}

fn timestamp(proposal: &Fields) -> Option<u64> {
    text(proposal, "timestamp").parse().ok()
}
