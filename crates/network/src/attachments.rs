//! Both sides of `/cresset/attachments/1` (`protocol-spec/20-attachments.md`).
//!
//! A stream carries many requests, which are answered in order. Yamux starts each stream with a window of 256 KiB and widens it to what
//! the path needs, so a stream for each request would be slow over a long distance.

use std::ops::ControlFlow;
use std::ops::ControlFlow::{Break, Continue};
use std::sync::Arc;

use bytes::Bytes;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::limits::FRAME_BYTES_MAX;
use futures::future::{BoxFuture, ready};
use futures::{AsyncRead, AsyncReadExt, AsyncWriteExt, FutureExt, StreamExt, stream};
use libp2p::Stream;
use tokio::sync::OwnedSemaphorePermit;

use crate::behaviour::ATTACHMENTS_PROTOCOL;
use crate::frame::{self, Frame, FrameError};
use crate::handle::{NetworkHandle, RequestError};
use crate::messages::{AttachmentRequest, ChunkRange, RequestRejection};
use crate::peers::Peer;
use crate::serve::{RateLimitedResource, RateLimits, STREAM_LIFETIME_MAX, reject_and_close, serve_each};

/// Maximum number of chunks per request.
pub const CHUNKS_PER_REQUEST_MAX: u32 = 4;
/// Maximum open streams per hub, and so the number of its requests served concurrently. More would delay alerts.
pub const STREAMS_PER_HUB_MAX: usize = 2;
/// Attachment pieces buffered per stream: two are read from disk while the third is sent.
const READ_AHEAD: usize = 3;

/// `Continue` with the next bytes to send, or `Break` with the stream's final frame or error.
type PieceOrEnd = ControlFlow<Result<Frame, FrameError>, Bytes>;

/// The part of an attachment that is read and sent in one step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachmentPiece {
    /// The digests of all chunks.
    Digests,
    /// The encrypted chunk with this number.
    Chunk(u32),
}

/// The attachments that a hub serves.
pub trait AttachmentSource: Send + Sync + 'static {
    /// Reads a piece for `hub`. May wait in order to limit the rate. An error ends the stream.
    fn piece(
        self: Arc<Self>,
        hub: HubId,
        object: ObjectUuid,
        piece: AttachmentPiece,
    ) -> BoxFuture<'static, Result<Bytes, RequestRejection>>;
}

/// A stream to the hub that published an attachment. Its methods fail with [`RequestError`].
pub struct AttachmentStream(Stream);

impl AttachmentStream {
    /// Sends a request without waiting for earlier responses.
    pub async fn ask(&mut self, request: &AttachmentRequest) -> Result<(), RequestError> {
        Ok(frame::write_message(&mut self.0, request).await?)
    }

    /// Reads the next piece without verifying it. `bytes` is its length according to the attachment's manifest.
    pub async fn piece(&mut self, bytes: usize) -> Result<Vec<u8>, RequestError> {
        let mut piece = vec![0; bytes];
        self.read_piece(&mut piece).await.map(|()| piece)
    }

    /// Reads the next piece, unverified, into a buffer of exactly its length.
    pub async fn read_piece(&mut self, piece: &mut [u8]) -> Result<(), RequestError> {
        Ok(frame::fill_buffer_from_data_frames(&mut self.0, piece).await?)
    }

    /// Closes the stream after all responses were read, and waits until the origin has freed its stream slot.
    pub async fn close(mut self) {
        if frame::write(&mut self.0, &Frame::End).await.is_ok() {
            let _ = frame::read(&mut self.0).await;
        }
    }
}

impl NetworkHandle {
    /// Opens an attachment stream to the hub that published the attachments.
    pub async fn fetch_attachments(&self, hub: HubId) -> Result<AttachmentStream, RequestError> {
        self.open_stream(hub, ATTACHMENTS_PROTOCOL).await.map(AttachmentStream)
    }

    /// Lets other hubs download attachments (large files) from `source`: accepts their streams, and serves each in
    /// its own task. Runs until the future is dropped, which ends every stream. Returns at once if a server is
    /// already running.
    pub async fn serve_attachments(&self, source: Arc<dyn AttachmentSource>) {
        let Ok(incoming) = self.control.clone().accept(ATTACHMENTS_PROTOCOL) else { return };

        // Without a free slot, `serve_stream` answers "busy".
        let serve = |peer: Peer, stream, slot| {
            let serving = serve_stream(source.clone(), self.rate_limits.clone(), peer.hub, slot, stream);
            Some(frame::within(STREAM_LIFETIME_MAX, serving))
        };
        serve_each(
            ATTACHMENTS_PROTOCOL,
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

/// Serves one stream to its end, or refuses it if the hub has no free `slot`.
async fn serve_stream(
    source: Arc<dyn AttachmentSource>,
    limits: Arc<RateLimits>,
    hub: HubId,
    slot: Option<OwnedSemaphorePermit>,
    mut stream: Stream,
) -> Result<(), FrameError> {
    let Some(slot) = slot else { return reject_and_close(&mut stream, RequestRejection::Busy).await };
    let final_frame = serve_requests(source, &limits, hub, &mut stream).await?;

    // Free the slot first: the peer may open its next stream as soon as it sees the final frame.
    drop(slot);
    frame::write(&mut stream, &final_frame).await?;
    stream.close().await.map_err(FrameError::Io)
}

/// Serves requests and returns the stream's final frame. Reads ahead across requests to hide disk latency.
async fn serve_requests(
    source: Arc<dyn AttachmentSource>,
    limits: &RateLimits,
    hub: HubId,
    stream: &mut Stream,
) -> Result<Frame, FrameError> {
    let (reader, mut writer) = stream.split();
    let source = &source;
    let requests = stream::unfold(reader, move |mut reader| async move {
        Some((stream::iter(read_request_and_prepare_responses(source, limits, hub, &mut reader).await), reader))
    });

    let mut answers = requests.flatten().buffered(READ_AHEAD).boxed();
    loop {
        match answers.next().await.unwrap_or(Break(Ok(Frame::End))) {
            Continue(bytes) => frame::write_data_frames(&mut writer, &bytes).await?,
            Break(end) => return end,
        }
    }
}

/// Reads a hub's next request for pieces of an attachment (a large file): a range of its chunks, or the list of
/// their digests. Returns one unstarted future for each piece, in the order in which to send them. If the peer has
/// finished or the request is refused, returns a single future that ends the stream instead.
async fn read_request_and_prepare_responses(
    source: &Arc<dyn AttachmentSource>,
    limits: &RateLimits,
    hub: HubId,
    reader: &mut (impl AsyncRead + Unpin),
) -> Vec<BoxFuture<'static, PieceOrEnd>> {
    let payload = match frame::read(reader).await {
        Ok(Frame::Data(payload)) => payload,

        // The peer has no more requests, so end our side too.
        Ok(Frame::End | Frame::Refused(_)) => return build_final_response(Ok(Frame::End)),
        Err(error) => return build_final_response(Err(error)),
    };

    let (object, requested_pieces) = match decode_and_admit_request(&payload, limits, hub) {
        Ok(admitted) => admitted,
        Err(rejection) => return build_final_response(Ok(Frame::Refused(rejection))),
    };

    // The caller polls only a few of these at once, which bounds the pieces in memory.
    let mut responses = Vec::new();
    for piece in requested_pieces {
        let reading = source.clone().piece(hub, object, piece);
        responses.push(reading.map(convert_piece_to_response).boxed());
    }
    responses
}

/// Returns the attachment and the pieces that `payload` requests. Refuses a request that is malformed, asks for no
/// chunks or too many, or exceeds the hub's rate limit.
fn decode_and_admit_request(
    payload: &[u8],
    limits: &RateLimits,
    hub: HubId,
) -> Result<(ObjectUuid, Vec<AttachmentPiece>), RequestRejection> {
    let request: AttachmentRequest = codec::decode(payload, FRAME_BYTES_MAX).map_err(|_| RequestRejection::Invalid)?;
    let pieces = list_requested_pieces(&request).ok_or(RequestRejection::Invalid)?;
    if !limits.try_consume(hub, RateLimitedResource::AttachmentRequests, 1) {
        return Err(RequestRejection::Busy);
    }
    Ok((request.object, pieces))
}

/// A single response that ends the stream with this frame or error.
fn build_final_response(end: Result<Frame, FrameError>) -> Vec<BoxFuture<'static, PieceOrEnd>> {
    vec![ready(Break(end)).boxed()]
}

fn convert_piece_to_response(piece: Result<Bytes, RequestRejection>) -> PieceOrEnd {
    match piece {
        Ok(bytes) => Continue(bytes),
        Err(rejection) => Break(Ok(Frame::Refused(rejection))),
    }
}

/// The requested pieces, or `None` if the request is invalid.
pub(crate) fn list_requested_pieces(request: &AttachmentRequest) -> Option<Vec<AttachmentPiece>> {
    let Some(ChunkRange { first, count }) = request.chunks else { return Some(vec![AttachmentPiece::Digests]) };
    if !(1..=CHUNKS_PER_REQUEST_MAX).contains(&count) {
        return None;
    }

    let end = first.checked_add(count)?;
    Some((first..end).map(AttachmentPiece::Chunk).collect())
}
