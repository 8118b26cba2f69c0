//! Compares the open parts with each connected hub after every change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_api::routes::run_blocking;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::{Job, Next};
use cresset_network::{ProposalHandler, RequestRejection};
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::proposals::ProposalMessage;
use cresset_tasks::JoinSetExt;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use crate::service::ProposalService;

/// Changes within this time share one exchange.
const BATCH_PERIOD: Duration = Duration::from_millis(500);
/// How often to look for new peers and a new roster or certificate, and to retry a failed exchange.
const POLL_PERIOD: Duration = Duration::from_secs(3);

impl ProposalHandler for ProposalService {
    fn respond(&self, request: ProposalMessage) -> Result<ProposalMessage, RequestRejection> {
        self.merge_and_reply_to_hub(&request).map_err(|_| RequestRejection::Failed)
    }
}

/// Runs one task for each connected hub, so that a slow one delays no other. Dropping the future ends them.
pub(crate) async fn run_peer_exchanges(service: Arc<ProposalService>) {
    let mut tasks = JoinSet::new();
    let mut followed = BTreeMap::<HubId, AbortHandle>::new();
    let mut job = Job::new(&service.log.jobs, "open proposals");

    loop {
        let listing = service.clone();
        let refreshed = run_blocking(move || listing.refresh_and_list_pending_digests()).await;
        job.record(refreshed.map(drop));

        // Stop the tasks of disconnected hubs, and remove ended tasks from the set.
        let connected = service.connected_hubs();
        for (hub, task) in &followed {
            if !connected.contains(hub) {
                task.abort();
            }
        }
        followed.retain(|hub, _| connected.contains(hub));
        while tasks.try_join_next().is_some() {}

        for hub in connected {
            followed.entry(hub).or_insert_with(|| tasks.spawn_boxed(keep_peer_in_sync(service.clone(), hub)));
        }
        job.wait(Next::After(POLL_PERIOD)).await;
    }
}

async fn keep_peer_in_sync(service: Arc<ProposalService>, hub: HubId) {
    let mut exchanged = None;
    loop {
        let generation = Some(service.generation());
        if exchanged != generation {
            match exchange_proposal_documents_with_peer(&service, hub).await {
                Ok(()) => exchanged = generation,
                Err(error) => {
                    tracing::debug!(%hub, %error, "cannot exchange proposals with a peer; retrying");
                    sleep(POLL_PERIOD).await;
                }
            }
        }
        sleep(BATCH_PERIOD).await;
    }
}

/// Fetches the parts that this hub lacks, then sends those that the peer lacks.
async fn exchange_proposal_documents_with_peer(service: &Arc<ProposalService>, hub: HubId) -> Result<(), ServiceError> {
    let listing = service.clone();
    let known_parts = run_blocking(move || listing.refresh_and_list_pending_digests()).await?;
    let request = ProposalMessage { known_parts, ..ProposalMessage::default() };
    let response = service.network.exchange_proposals(hub, &request).await.map_err(ServiceError::retryable_error)?;

    let merging = service.clone();
    let missing = run_blocking(move || merging.merge_and_reply_to_hub(&response)).await?;
    if !missing.parts.is_empty() {
        service.network.exchange_proposals(hub, &missing).await.map_err(ServiceError::retryable_error)?;
    }
    Ok(())
}
