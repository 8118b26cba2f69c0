//! The network of a hub: connections to every other hub of the roster, and the protocols over them.
//!
//! One task owns the libp2p swarm. The node sends commands through [`NetworkHandle`], receives a bounded stream of
//! [`NetworkEvent`], and serves peers through [`Serve`]. Leaves, notes and envelopes are verified by `protocol::sync` and the
//! store, not here.
//!
//! Deliberately absent: identify, Kademlia, hole punching, DNS discovery. Membership is closed and addresses come
//! from the roster.
//!
//! This crate is internal to the node; `cresset_node::{network, transport}` are its stable paths.

mod attachments;
mod auditors;
mod behaviour;
mod carrier;
mod clocks;
mod dialling;
mod error;
mod frame;
#[cfg(any(test, feature = "test-util"))]
#[allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::missing_panics_doc, reason = "test code")]
pub mod fuzzing;
mod gossip;
mod handle;
mod messages;
mod peers;
pub mod proxy;
pub mod resolve;
mod serve;
mod swarm_task;
pub mod transport;
mod views;

use std::net::SocketAddr;
use std::sync::Arc;

use cresset_protocol::ids::HubId;
use cresset_protocol::signing::SignatureVerifier;
use cresset_protocol::sync::engine::MessageId;
use libp2p::core::Multiaddr;
use libp2p::core::multiaddr::Protocol;
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::transport::{Clock, Identity, MembershipReader};

pub use attachments::{
    AttachmentPiece, AttachmentSource, AttachmentStream, CHUNKS_PER_REQUEST_MAX, STREAMS_PER_HUB_MAX,
};
pub use auditors::AuditHandler;
pub use carrier::Routing;
pub use frame::FrameError;
pub use handle::{NetworkHandle, Packages, RequestError};
pub use messages::{
    AttachmentRequest, ChunkRange, Delivery, DeliveryAck, DeliveryHead, EntriesRequest, EnvelopeRange,
    EnvelopesRequest, Head, LogRequest, LogResponse, PathRequest, PeerRosterState, RECEIPTS_PER_REQUEST_MAX, RangeHead,
    Receipt, ReceiptsRequest, RequestRejection, RosterRequest, RosterResponse,
};
pub use peers::{DialAttempt, Peer};
pub use serve::{EnvelopeBytes, Serve};
pub use views::{ViewHandler, ViewRequest};

pub use self::error::NetworkError;
/// The dependencies of the network.
pub struct NetworkParts {
    /// This hub's identity.
    pub identity: Identity,
    /// The membership; changes take effect at once.
    pub membership: MembershipReader,
    /// The clock for certificate validation.
    pub clock: Clock,
    /// Verifies hellos.
    pub verifier: Arc<dyn SignatureVerifier + Send + Sync>,
    /// Handles requests from peers.
    pub serve: Arc<dyn Serve>,
    /// Where to listen; empty for a hub that only dials.
    pub listen: Vec<SocketAddr>,
    /// Network labels whose endpoints we dial, in order of preference; empty means all.
    pub networks: Vec<String>,
}

/// An event for the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NetworkEvent {
    /// A session with a hub began, or switched between full and limited (roster-only) access.
    PeerUp(Peer),
    /// The last session with a hub ended.
    PeerDown(HubId),
    /// A gossip message awaits [`NetworkHandle::report_validation`].
    Announcement {
        /// The gossip message id.
        id: MessageId,
        /// The neighbour that forwarded it.
        from: HubId,
        /// The encoded announcement.
        bytes: Vec<u8>,
    },
}

/// A running network. Dropping or aborting the task closes every connection.
pub struct Network {
    /// Sends requests and announcements.
    pub handle: NetworkHandle,
    /// Must be read continuously.
    pub events: mpsc::Receiver<NetworkEvent>,
    /// Ends when every handle is dropped.
    pub task: JoinHandle<()>,
}

fn to_multiaddr(address: SocketAddr) -> Multiaddr {
    Multiaddr::from(address.ip()).with(Protocol::Tcp(address.port()))
}

#[cfg(test)]
#[path = "network_tests.rs"]
mod tests;
