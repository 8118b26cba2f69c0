//! Both sides of `/cresset/proposals/1` (`protocol-spec/23-proposals.md`): one request and one response on each stream.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::proposals::{MESSAGE_BYTES_MAX, ProposalMessage};
use cresset_tasks::JoinSetExt;
use futures::{AsyncWriteExt, StreamExt};
use libp2p::Stream;
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

use crate::behaviour::PROPOSALS_PROTOCOL;
use crate::frame::{self, FrameError};
use crate::handle::{NetworkHandle, RequestError};
use crate::messages::RequestRejection;
use crate::rate_limit::RateLimitedResource;
use crate::streams::reject_and_close;

/// Maximum duration of a request and its response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);
/// A hub sends one request at a time, but its previous stream may still be closing.
const STREAMS_PER_HUB_MAX: usize = 2;

/// Answers other hubs' messages about open proposals.
pub trait ProposalHandler: Send + Sync + 'static {
    /// Handles a request from a hub with a full session. May block.
    fn respond(&self, request: ProposalMessage) -> Result<ProposalMessage, RequestRejection>;
}

impl NetworkHandle {
    /// Sends a message about open proposals, and returns the hub's unverified response.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn exchange_proposals(
        &self,
        hub: HubId,
        request: &ProposalMessage,
    ) -> Result<ProposalMessage, RequestError> {
        let mut stream = self.open_stream(hub, PROPOSALS_PROTOCOL).await?;
        let exchange = async {
            write_message(&mut stream, request).await?;
            read_message(&mut stream).await
        };
        Ok(tokio::time::timeout(EXCHANGE_TIMEOUT, exchange).await.map_err(|_| RequestError::TimedOut)??)
    }

    /// Answers other hubs' messages about open proposals: changes to the member list for which signatures are being
    /// collected. Each stream carries one request, which `handler` answers. Runs until the future is dropped, and
    /// returns at once if a server is already running.
    pub async fn serve_proposals(&self, handler: Arc<dyn ProposalHandler>) {
        let Ok(mut incoming) = self.control.clone().accept(PROPOSALS_PROTOCOL) else { return };
        let mut running = JoinSet::new();
        let mut slots = BTreeMap::<HubId, Arc<Semaphore>>::new();

        while let Some((peer, stream)) = incoming.next().await {
            // Reap finished tasks, so that the set does not grow.
            while running.try_join_next().is_some() {}

            // Serve only hubs with full access (not a suspended one, for example) and within their rate limit. A
            // stream that is skipped here is dropped, which resets it.
            let Some(hub) = self.peers.find_hub_with_full_session(&peer) else { continue };
            if !self.rate_limits.try_consume(hub, RateLimitedResource::ProposalRequests, 1) {
                continue;
            }

            // Each hub may have only a few streams at once, so that a slow one cannot block the others.
            let hub_slots = slots.entry(hub).or_insert_with(|| Arc::new(Semaphore::new(STREAMS_PER_HUB_MAX)));
            let Ok(slot) = hub_slots.clone().try_acquire_owned() else { continue };

            // Answer in a separate task, which holds the slot until the exchange ends or times out.
            let serving = tokio::time::timeout(EXCHANGE_TIMEOUT, serve_proposal_request(handler.clone(), stream));
            running.spawn_boxed(async move {
                if let Ok(Err(error)) = serving.await {
                    tracing::debug!(%hub, %error, "an exchange of proposals ended early");
                }
                drop(slot);
            });
        }
    }
}

async fn serve_proposal_request(handler: Arc<dyn ProposalHandler>, mut stream: Stream) -> Result<(), FrameError> {
    let request = read_message(&mut stream).await?;
    let response = cresset_tasks::spawn_blocking(move || handler.respond(request)).await;
    match response.unwrap_or(Err(RequestRejection::Failed)) {
        Ok(response) => {
            write_message(&mut stream, &response).await?;
            stream.close().await.map_err(FrameError::Io)
        }
        Err(rejection) => reject_and_close(&mut stream, rejection).await,
    }
}

async fn write_message(stream: &mut Stream, message: &ProposalMessage) -> Result<(), FrameError> {
    let bytes = message.to_bytes();
    frame::write_message_unflushed(stream, &(bytes.len() as u64)).await?;
    frame::write_data_frames(stream, &bytes).await
}

async fn read_message(stream: &mut Stream) -> Result<ProposalMessage, FrameError> {
    let length: u64 = frame::read_message(stream).await?;
    if length > MESSAGE_BYTES_MAX as u64 {
        return Err(FrameError::TooLarge { length: usize::try_from(length).unwrap_or(usize::MAX) });
    }
    Ok(ProposalMessage::from_bytes(&frame::read_bytes(stream, length).await?)?)
}
