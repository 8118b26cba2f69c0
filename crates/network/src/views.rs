//! Both sides of `/cresset/views/1` (`protocol-spec/24-patches.md`): the whole view for a hub that lacks the base of a patch.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HubId, LeafIndex, LogId};
use cresset_protocol::limits::OBJECT_BYTES_MAX;
use cresset_protocol::object::patch::PatchTarget;
use futures::AsyncWriteExt;
use libp2p::Stream;
use minicbor::{Decode, Encode};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use crate::behaviour::VIEWS_PROTOCOL;
use crate::frame::{self, FrameError};
use crate::handle::{NetworkHandle, RequestError};
use crate::messages::RequestRejection;
use crate::peers::Peer;
use crate::serve::{RateLimitedResource, reject_and_close, serve_each};

/// Time for the other hub to queue the request and build the view.
const PREPARATION: Duration = Duration::from_secs(180);
/// The slowest link that is waited for, as for envelopes.
const BYTES_PER_SECOND_MIN: u64 = 35_000;
/// A hub sends one request at a time, but its previous stream may still be closing.
const STREAMS_PER_HUB_MAX: usize = 2;
/// Views that are in memory at once, each for another hub.
const RESPONSES_MAX: usize = 2;
/// A hub's next request waits this many times as long as its last took to build, so it gets at most a quarter of the time.
const PAUSE_FACTOR: u32 = 3;

/// Asks for the whole view that a leaf has published as a patch.
#[derive(Clone, Copy, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ViewRequest {
    #[n(0)]
    pub log: LogId,
    /// The PUBLISH leaf.
    #[n(1)]
    pub index: LeafIndex,
    /// The patch's target, which shows that the requester could open the envelope.
    #[n(2)]
    pub target: PatchTarget,
}

impl ViewRequest {
    fn compute_timeout(&self) -> Duration {
        PREPARATION + Duration::from_secs(self.target.bytes.min(OBJECT_BYTES_MAX) / BYTES_PER_SECOND_MIN)
    }
}

/// Answers other hubs' requests for whole views.
pub trait ViewHandler: Send + Sync + 'static {
    /// The view's payload, if this hub may have it. May block.
    fn whole_view(&self, hub: HubId, request: &ViewRequest) -> Result<Vec<u8>, RequestRejection>;
}

impl NetworkHandle {
    /// Fetches the payload of a whole view.
    ///
    /// # Errors
    /// [`RequestError`], with [`RequestError::UnexpectedAnswer`] if the response is not the request's target.
    pub async fn fetch_view(&self, hub: HubId, request: &ViewRequest) -> Result<Vec<u8>, RequestError> {
        let mut stream = self.open_stream(hub, VIEWS_PROTOCOL).await?;
        let response = tokio::time::timeout(request.compute_timeout(), request_view(&mut stream, request)).await;
        let payload = response.map_err(|_| RequestError::TimedOut)??;
        let is_target = cresset_tasks::block_in_place(|| request.target.matches(&payload));
        if is_target { Ok(payload) } else { Err(RequestError::UnexpectedAnswer) }
    }

    /// Serves other hubs' requests for whole views. A view is the part of an object that a hub may see. Updates can
    /// travel as patches, and a hub that lacks the earlier version asks here for the full copy. Runs until the
    /// future is dropped, and returns at once if a server is already running.
    pub async fn serve_views(&self, handler: Arc<dyn ViewHandler>) {
        let Ok(incoming) = self.control.clone().accept(VIEWS_PROTOCOL) else { return };
        let mut next_turns = BTreeMap::new();
        // Views can be large, so all hubs share a limit on how many are in memory.
        let response_slots = Arc::new(Semaphore::new(RESPONSES_MAX));

        let serve = |peer: Peer, stream, slot: Option<_>| {
            let next_turn = next_turns.entry(peer.hub).or_insert_with(|| Arc::new(Mutex::new(Instant::now())));
            Some(serve_view(handler.clone(), response_slots.clone(), next_turn.clone(), peer.hub, stream, slot?))
        };
        serve_each(
            VIEWS_PROTOCOL,
            incoming,
            &self.peers,
            &self.rate_limits,
            RateLimitedResource::Streams,
            STREAMS_PER_HUB_MAX,
            serve,
        )
        .await;
    }
}

async fn request_view(stream: &mut Stream, request: &ViewRequest) -> Result<Vec<u8>, RequestError> {
    frame::write_message(stream, request).await?;
    let length = loop {
        match frame::read_message::<_, u64>(stream).await {
            // Building a large view may take longer than a frame's timeout.
            Err(FrameError::Stalled) => {}
            length => break length?,
        }
    };

    if length != request.target.bytes || length > OBJECT_BYTES_MAX {
        return Err(RequestError::UnexpectedAnswer);
    }
    Ok(frame::read_bytes(stream, length).await?)
}

/// Answers one request for a whole view, the full copy of what `hub` may see of an object, which it needs when it
/// cannot apply a patch. Building a view is costly, so each hub is paced: `next_turn` is the earliest time at which
/// its next one is built.
async fn serve_view(
    handler: Arc<dyn ViewHandler>,
    response_slots: Arc<Semaphore>,
    next_turn: Arc<Mutex<Instant>>,
    hub: HubId,
    mut stream: Stream,
    _slot: OwnedSemaphorePermit,
) -> Result<(), FrameError> {
    let request: ViewRequest = frame::read_message(&mut stream).await?;

    // Wait for this hub's turn. Holding the lock to the end keeps its other requests waiting.
    let mut next_turn = next_turn.lock().await;
    tokio::time::sleep_until(*next_turn).await;

    // All hubs share a limit on views in memory. Wait for at most half the time that the peer allows for
    // preparation.
    let Ok(_permit) = tokio::time::timeout(PREPARATION / 2, response_slots.acquire_owned()).await else {
        return reject_and_close(&mut stream, RequestRejection::Busy).await;
    };

    // The longer this view takes to build, the longer the hub waits for its next one.
    let start = Instant::now();
    let response = cresset_tasks::spawn_blocking(move || handler.whole_view(hub, &request)).await;
    *next_turn = Instant::now() + start.elapsed() * PAUSE_FACTOR;

    // The handler refuses if the hub may not have the view. A panic in it counts as `Failed`.
    let payload = match response.unwrap_or(Err(RequestRejection::Failed)) {
        Ok(payload) => payload,
        Err(rejection) => return reject_and_close(&mut stream, rejection).await,
    };

    // Send the length and then the bytes, within a time limit that grows with the size.
    frame::write_message_unflushed(&mut stream, &(payload.len() as u64)).await?;
    frame::within(request.compute_timeout(), frame::write_data_frames(&mut stream, &payload)).await?;
    stream.close().await.map_err(FrameError::Io)
}
