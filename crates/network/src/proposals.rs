//! Both sides of `/cresset/proposals/1` (`protocol-spec/23-proposals.md`): one request and one response on each stream.

use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::HubId;
use cresset_protocol::membership::proposals::{MESSAGE_BYTES_MAX, ProposalMessage};
use futures::AsyncWriteExt;
use libp2p::Stream;
use tokio::sync::OwnedSemaphorePermit;

use crate::behaviour::PROPOSALS_PROTOCOL;
use crate::frame::{self, FrameError};
use crate::handle::{NetworkHandle, RequestError};
use crate::messages::RequestRejection;
use crate::serve::{RateLimitedResource, reject_and_close, serve_each};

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
        Ok(frame::within(EXCHANGE_TIMEOUT, exchange).await?)
    }

    /// Answers other hubs' messages about open proposals: changes to the member list for which signatures are being
    /// collected. Each stream carries one request, which `handler` answers. Runs until the future is dropped, and
    /// returns at once if a server is already running.
    pub async fn serve_proposals(&self, handler: Arc<dyn ProposalHandler>) {
        let Ok(incoming) = self.control.clone().accept(PROPOSALS_PROTOCOL) else { return };

        let serve = |_, stream, slot: Option<_>| {
            Some(frame::within(EXCHANGE_TIMEOUT, serve_proposal_request(handler.clone(), stream, slot?)))
        };
        serve_each(
            PROPOSALS_PROTOCOL,
            incoming,
            &self.peers,
            &self.rate_limits,
            RateLimitedResource::ProposalRequests,
            STREAMS_PER_HUB_MAX,
            serve,
        )
        .await;
    }
}

async fn serve_proposal_request(
    handler: Arc<dyn ProposalHandler>,
    mut stream: Stream,
    _slot: OwnedSemaphorePermit,
) -> Result<(), FrameError> {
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
