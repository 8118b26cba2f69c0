//! The handle through which the rest of the node uses the network.

use std::io::{self, Write};
use std::sync::Arc;
use std::time::Duration;

use cresset_protocol::ids::{HeaderDigest, HubId, LogId};
use cresset_protocol::limits::{ENVELOPE_RANGE_BYTES_MAX, FRAME_BYTES_MAX};
use cresset_protocol::log::evidence::LeafPath;
use cresset_protocol::membership::roster::SignedRoster;
use cresset_protocol::membership::suspension::SignedSuspension;
use cresset_protocol::sync::comparison::{HeadRangeDigest, HeadsComparison, WantedNote};
use cresset_protocol::sync::engine::{GossipVerdict, MessageId};
use libp2p::{Stream, StreamProtocol};
use libp2p_stream::{Control, OpenStreamError};
use tokio::sync::{mpsc, oneshot};

use super::frame::{self, Frame, FrameError};
use super::messages::{
    Delivery, DeliveryAck, EntriesRequest, EnvelopeRange, EnvelopesRequest, Head, LogRequest, LogResponse, PathRequest,
    PeerRosterState, RangeHead, Receipt, ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse,
};
use super::peers::{DialAttempt, Peer, Peers};
use super::serve::EnvelopeBytes;
use crate::serve::{
    RateLimits, StreamKind, is_delivery_within_size_limits, is_valid_entries_request, is_valid_envelopes_request,
};
use crate::transport::{Handshaker, Identity, TlsError};

/// Maximum wait for a free stream slot on the connection.
const OPEN_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for one envelope request. At the 4 MiB limit this requires about 35 kB/s.
const ENVELOPES_TIMEOUT: Duration = Duration::from_secs(120);

/// A cheaply cloneable handle to the network task. Requests fail with [`RequestError::Stopped`] once the task has ended.
#[derive(Clone)]
pub struct NetworkHandle {
    pub(crate) commands: mpsc::Sender<Command>,
    pub(crate) control: Control,
    pub(crate) peers: Peers,
    pub(crate) rate_limits: Arc<RateLimits>,
    pub(crate) handshaker: Option<Arc<Handshaker>>,
}

/// A command for the swarm task. A dropped reply channel means that it has stopped.
pub(crate) enum Command {
    Publish { bytes: Vec<u8>, reply: oneshot::Sender<Result<(), RequestError>> },
    Report { id: MessageId, from: HubId, verdict: GossipVerdict },
    Log { hub: HubId, request: LogRequest, reply: oneshot::Sender<Result<LogResponse, RequestError>> },
    Roster { hub: HubId, request: RosterRequest, reply: oneshot::Sender<Result<RosterResponse, RequestError>> },
    Disconnect { hub: HubId },
}

impl NetworkHandle {
    /// A handle without a network, for a process that talks to no hub.
    pub fn stopped() -> Self {
        let control = libp2p_stream::Behaviour::new().new_control();
        let (commands, _) = mpsc::channel(1);
        Self { commands, control, peers: Peers::default(), rate_limits: Arc::default(), handshaker: None }
    }

    /// Uses a new certificate or keys for future connections. Existing connections are unaffected.
    ///
    /// # Errors
    /// [`TlsError`] if the certificate does not match the key store.
    pub fn present(&self, identity: &Identity) -> Result<(), TlsError> {
        match &self.handshaker {
            Some(handshaker) => handshaker.set_identity(identity),
            None => Ok(()),
        }
    }

    /// Connected hubs sorted by id, including those with limited sessions.
    pub fn peers(&self) -> Vec<Peer> {
        self.peers.all()
    }

    /// Connected hubs with a full session, sorted by id.
    pub fn full_peers(&self) -> Vec<Peer> {
        self.peers().into_iter().filter(|peer| !peer.limited).collect()
    }

    /// The wire version negotiated with `hub`, if it has connected since start-up.
    pub fn wire_version(&self, hub: &HubId) -> Option<u16> {
        self.peers.details(hub).wire_version
    }

    /// This hub's latest attempt to connect to `hub`. It may have failed although the hubs are connected, if `hub` dialled or a
    /// carrier joins them.
    pub fn last_dial(&self, hub: &HubId) -> Option<DialAttempt> {
        self.peers.details(hub).last_dial
    }

    /// The carrier through which `hub` is connected; `None` for a direct session or none.
    pub fn carrier(&self, hub: &HubId) -> Option<HubId> {
        self.peers.details(hub).carrier
    }

    /// Seconds by which the clock of `hub` is ahead of ours, measured every 30 seconds. `None` without a full session.
    pub fn clock_offset(&self, hub: &HubId) -> Option<i64> {
        self.peers.get(hub).and(self.peers.details(hub).clock_offset)
    }

    /// Whether the peer has subscribed to announcements. A peer sends its subscription only on its first session with a hub, so a
    /// missing one indicates that this hub is connected to it twice.
    pub fn listens(&self, peer: &Peer) -> bool {
        self.peers.is_subscribed(&peer.peer)
    }

    /// Gossips an announcement. Having no peers is not an error, because they catch up by comparing log heads.
    ///
    /// # Errors
    /// [`RequestError::TooLarge`], or [`RequestError::Overloaded`] if every neighbour's queue is full.
    pub async fn publish_announcement(&self, bytes: Vec<u8>) -> Result<(), RequestError> {
        if bytes.len() > FRAME_BYTES_MAX {
            return Err(RequestError::TooLarge);
        }
        self.send_and_await_reply(|reply| Command::Publish { bytes, reply }).await?
    }

    /// Reports a gossip message's validation result. Unreported messages are dropped within seconds.
    pub async fn report_validation(
        &self,
        id: MessageId,
        from: HubId,
        verdict: GossipVerdict,
    ) -> Result<(), RequestError> {
        self.send_command(Command::Report { id, from, verdict }).await
    }

    /// Ends every session with a hub; it is dialled again unless the roster changed.
    pub async fn disconnect(&self, hub: HubId) -> Result<(), RequestError> {
        self.send_command(Command::Disconnect { hub }).await
    }

    /// Compares the peer's heads for a range of logs with this hub's.
    pub async fn compare_heads(&self, hub: HubId, range: HeadRangeDigest) -> Result<HeadsComparison, RequestError> {
        match self.log(hub, LogRequest::Heads(range)).await? {
            LogResponse::Heads(comparison) if comparison.answers(&range) => Ok(comparison),
            other => Err(unwanted_response_error(other)),
        }
    }

    /// Requests signed checkpoint notes of several logs. The peer omits those that it does not have.
    pub async fn request_notes(&self, hub: HubId, wanted: Vec<WantedNote>) -> Result<Vec<Head>, RequestError> {
        let logs: Vec<LogId> = wanted.iter().map(|one| one.log).collect();
        match self.log(hub, LogRequest::Notes(wanted)).await? {
            // Expect at most one note per requested log, in request order.
            LogResponse::Notes(notes) if are_notes_subsequence_of_logs(&notes, &logs) => Ok(notes),
            other => Err(unwanted_response_error(other)),
        }
    }

    /// Requests one log leaf with its Merkle inclusion proof. The peer must have the requested tree.
    pub async fn request_path(&self, hub: HubId, request: PathRequest) -> Result<LeafPath, RequestError> {
        match self.log(hub, LogRequest::Path(request)).await? {
            LogResponse::Path(path) => Ok(path),
            other => Err(unwanted_response_error(other)),
        }
    }

    /// Requests the peer's newest checkpoint of a log.
    pub async fn request_checkpoint(&self, hub: HubId, log: LogId) -> Result<Head, RequestError> {
        match self.log(hub, LogRequest::Checkpoint(log)).await? {
            LogResponse::Checkpoint(head) => Ok(head),
            other => Err(unwanted_response_error(other)),
        }
    }

    /// Sends a log protocol request.
    pub async fn log(&self, hub: HubId, request: LogRequest) -> Result<LogResponse, RequestError> {
        self.send_and_await_reply(|reply| Command::Log { hub, request, reply }).await?
    }

    /// Sends a roster protocol request. Also works on limited sessions.
    pub async fn roster(&self, hub: HubId, request: RosterRequest) -> Result<RosterResponse, RequestError> {
        self.send_and_await_reply(|reply| Command::Roster { hub, request, reply }).await?
    }

    /// Pushes newer roster versions and returns the peer's resulting roster state.
    pub async fn push_roster(&self, hub: HubId, rosters: Vec<SignedRoster>) -> Result<PeerRosterState, RequestError> {
        self.push_membership_update(hub, RosterRequest::Push(rosters)).await
    }

    /// Pushes officers' suspensions, [`cresset_protocol::limits::SUSPENSIONS_PER_MESSAGE_MAX`] at most.
    pub async fn push_suspensions(
        &self,
        hub: HubId,
        suspensions: Vec<SignedSuspension>,
    ) -> Result<PeerRosterState, RequestError> {
        self.push_membership_update(hub, RosterRequest::Suspensions(suspensions)).await
    }

    async fn push_membership_update(
        &self,
        hub: HubId,
        request: RosterRequest,
    ) -> Result<PeerRosterState, RequestError> {
        match self.roster(hub, request).await? {
            RosterResponse::Standing(standing) => Ok(standing),
            RosterResponse::Refused(refusal) => Err(RequestError::Refused(refusal)),
            RosterResponse::Rosters(_) | RosterResponse::Policy(_) => Err(RequestError::UnexpectedAnswer),
        }
    }

    /// Starts fetching packages of log entries. Read them with [`Packages::next`].
    pub async fn fetch_entries(&self, hub: HubId, request: EntriesRequest) -> Result<Packages, RequestError> {
        if !is_valid_entries_request(&request) {
            return Err(RequestError::TooLarge);
        }
        let mut stream = self.open_stream(hub, StreamKind::Entries.protocol()).await?;
        frame::write_message(&mut stream, &request).await?;
        Ok(Packages { stream, ended: false })
    }

    /// Fetches envelope ranges over one stream. The peer serves or rejects each range separately.
    ///
    /// # Errors
    /// [`RequestError`] if the request fails. Ranges received before the error are discarded.
    pub async fn fetch_envelopes(
        &self,
        hub: HubId,
        ranges: Vec<EnvelopeRange>,
    ) -> Result<Vec<Result<EnvelopeBytes, RequestRejection>>, RequestError> {
        // The timeout keeps a very slow peer from holding one of its few request slots forever.
        let fetched = tokio::time::timeout(ENVELOPES_TIMEOUT, self.fetch_ranges(hub, ranges));
        fetched.await.map_err(|_| RequestError::TimedOut)?
    }

    /// Requests byte ranges of envelopes from `hub`. Returns the bytes or the peer's rejection for each, in request
    /// order.
    async fn fetch_ranges(
        &self,
        hub: HubId,
        ranges: Vec<EnvelopeRange>,
    ) -> Result<Vec<Result<EnvelopeBytes, RequestRejection>>, RequestError> {
        let request = EnvelopesRequest { ranges };
        if !is_valid_envelopes_request(&request) {
            return Err(RequestError::TooLarge);
        }

        let mut stream = self.open_stream(hub, StreamKind::Envelopes.protocol()).await?;
        frame::write_message(&mut stream, &request).await?;

        let mut responses = Vec::with_capacity(request.ranges.len());
        for range in &request.ranges {
            responses.push(read_range_response(&mut stream, range).await?);
        }

        Ok(responses)
    }

    /// Fetches one whole envelope of at most `bytes_max` bytes, range by range, and writes it.
    ///
    /// # Errors
    /// [`RequestError`], with [`RequestError::TooLarge`] above `bytes_max`. The caller must discard any partial output.
    pub async fn fetch_envelope(
        &self,
        hub: HubId,
        header: HeaderDigest,
        bytes_max: u64,
        out: &mut (dyn Write + Send),
    ) -> Result<(), RequestError> {
        // An envelope is an encrypted object, identified by the digest of its `header`. It may be too large for one
        // response, so ask for one range at a time.
        let mut offset = 0;
        loop {
            let range = EnvelopeRange { header, offset, length: ENVELOPE_RANGE_BYTES_MAX };
            let response = self.fetch_envelopes(hub, vec![range]).await?.pop().ok_or(RequestError::UnexpectedAnswer)?;
            let part = response.map_err(RequestError::Refused)?;

            // Every part states the total size, so an oversized envelope is refused at its first part.
            if part.total > bytes_max {
                return Err(RequestError::TooLarge);
            }

            // Only the last part may be short. Otherwise a peer could stall the fetch by sending one byte at a time.
            let expected_length = ENVELOPE_RANGE_BYTES_MAX.min(part.total.saturating_sub(offset));
            if part.bytes.len() as u64 != expected_length {
                return Err(RequestError::UnexpectedAnswer);
            }

            // `out` may be a file, so let the runtime know that this can block.
            cresset_tasks::block_in_place(|| out.write_all(&part.bytes)).map_err(RequestError::NotKept)?;
            offset += part.bytes.len() as u64;
            if offset >= part.total {
                return Ok(());
            }
        }
    }

    /// Delivers a leaf directly to a hub. `Ok` means that the recipient has stored it durably.
    ///
    /// # Errors
    /// [`RequestError`] if the request fails. Retry unless the peer rejected it as `Invalid` or `DoesNotVerify`.
    pub async fn deliver(&self, hub: HubId, delivery: &Delivery) -> Result<DeliveryAck, RequestError> {
        let head = &delivery.head;
        if !is_delivery_within_size_limits(head) || head.envelope_bytes != delivery.envelope.len() as u64 {
            return Err(RequestError::TooLarge);
        }

        let mut stream = self.open_stream(hub, StreamKind::Deliver.protocol()).await?;
        frame::write_message(&mut stream, head).await?;
        frame::write_data_frames(&mut stream, &delivery.envelope).await?;
        Ok(frame::read_message(&mut stream).await?)
    }

    /// Asks a hub what it did with its copies of objects that this hub has withdrawn.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn receipts(&self, hub: HubId, request: &ReceiptsRequest) -> Result<Vec<Receipt>, RequestError> {
        let mut stream = self.open_stream(hub, StreamKind::Receipts.protocol()).await?;
        frame::write_message(&mut stream, request).await?;
        let receipts: Vec<Receipt> = frame::read_message(&mut stream).await?;
        if receipts.len() == request.views.len() { Ok(receipts) } else { Err(RequestError::UnexpectedAnswer) }
    }

    pub(crate) async fn open_stream(&self, hub: HubId, protocol: StreamProtocol) -> Result<Stream, RequestError> {
        let peer = self.peers.get(&hub).ok_or(RequestError::NotConnected)?;
        if peer.limited {
            return Err(RequestError::Limited);
        }

        let mut control = self.control.clone();
        let opening = control.open_stream(peer.peer, protocol);
        let opened = tokio::time::timeout(OPEN_TIMEOUT, opening).await.map_err(|_| RequestError::TimedOut)?;
        opened.map_err(|error| match error {
            OpenStreamError::UnsupportedProtocol(_) => RequestError::Unsupported,
            _ => RequestError::NotConnected,
        })
    }

    async fn send_command(&self, command: Command) -> Result<(), RequestError> {
        self.commands.send(command).await.map_err(|_| RequestError::Stopped)
    }

    async fn send_and_await_reply<T>(
        &self,
        command: impl FnOnce(oneshot::Sender<T>) -> Command,
    ) -> Result<T, RequestError> {
        let (reply, answer) = oneshot::channel();
        self.send_command(command(reply)).await?;
        answer.await.map_err(|_| RequestError::Stopped)
    }
}

/// Reads the peer's answer for one range: its bytes, or a rejection.
async fn read_range_response(
    stream: &mut Stream,
    range: &EnvelopeRange,
) -> Result<Result<EnvelopeBytes, RequestRejection>, RequestError> {
    let head: RangeHead = frame::read_message(stream).await?;
    match (head.total, head.refusal) {
        // The peer chooses the length, so never read more than we asked for.
        (Some(total), None) if head.length <= range.length => {
            let bytes = frame::read_bytes(stream, head.length).await?;
            Ok(Ok(EnvelopeBytes { total, bytes }))
        }
        (None, Some(rejection)) if head.length == 0 => Ok(Err(rejection)),
        _ => Err(RequestError::UnexpectedAnswer),
    }
}

fn unwanted_response_error(response: LogResponse) -> RequestError {
    match response {
        LogResponse::Refused(refusal) => RequestError::Refused(refusal),
        _ => RequestError::UnexpectedAnswer,
    }
}

/// A stream of packages (batches of log entries with proofs) from a peer. Dropping it ends the fetch.
pub struct Packages {
    stream: Stream,
    ended: bool,
}

impl Packages {
    /// The next encoded package, unverified; `None` when the peer has sent all.
    pub async fn next(&mut self) -> Result<Option<Vec<u8>>, RequestError> {
        if self.ended {
            return Ok(None);
        }
        let frame = frame::read(&mut self.stream).await?;
        self.ended = !matches!(frame, Frame::Data(_));
        match frame {
            Frame::Data(package) => Ok(Some(package)),
            Frame::End => Ok(None),
            Frame::Refused(refusal) => Err(RequestError::Refused(refusal)),
        }
    }
}

/// Why a request to a peer failed.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// No session with that hub.
    #[error("the hub is not connected")]
    NotConnected,
    /// The session is limited to the roster protocol.
    #[error("the session with this hub only allows roster updates")]
    Limited,
    /// The hub runs a release without this protocol.
    #[error("the hub does not support this protocol")]
    Unsupported,
    /// The network task has ended.
    #[error("the network is stopped")]
    Stopped,
    /// Queues are full.
    #[error("the network is overloaded")]
    Overloaded,
    /// A protocol limit is exceeded.
    #[error("the request or its response exceeds a limit")]
    TooLarge,
    #[error("the hub did not answer in time")]
    TimedOut,
    #[error("the hub's response does not match the request")]
    UnexpectedAnswer,
    /// The peer refused the request.
    #[error(transparent)]
    Refused(RequestRejection),
    /// The response cannot be written to disk.
    #[error("cannot store the hub's response")]
    NotKept(#[source] io::Error),
    #[error("the exchange with the hub failed")]
    Stream(#[source] FrameError),
}

impl From<FrameError> for RequestError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Refused(refusal) => Self::Refused(refusal),
            FrameError::Stalled => Self::TimedOut,
            other => Self::Stream(other),
        }
    }
}

/// Whether the notes' logs form a subsequence of `logs`.
fn are_notes_subsequence_of_logs(notes: &[Head], logs: &[LogId]) -> bool {
    let mut logs = logs.iter();
    notes.iter().all(|note| logs.any(|log| *log == note.log))
}
