//! Sync connectors: the hub as a client of national MISP servers and feeds. A connector publishes the events of the server's local
//! organisations, and pushes what policy lets the hub's own organisation see.
//!
//! Hubs, their MISP servers and links between those can form cycles. Two rules make them converge. A hub publishes only the events of
//! organisations that are local on its MISP. And over one connector an event only ever goes one way: what was pulled is never pushed back,
//! and what was pushed is never published for that server.

mod config;
mod control;
mod error;
mod event_push;
mod missing;
mod proposals;
mod pull;
mod push;
mod remote_copy;
mod report;
mod retraction;
mod server;
mod source;
mod sync_state;
mod update;

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::accounts::Account;
use cresset_gateway::connector::ConnectorHandle;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::access::Follower;
use cresset_hub::publish::Publisher;
use cresset_protocol::diagnostic::Diagnostic;
use tokio::sync::Mutex;

use self::error::Result;
use crate::api::ApiState;
use crate::reader::MispEventService;

pub use self::control::MispConnectorSet;
pub use self::sync_state::{SyncEntry, SyncOutcome, SyncProgress, SyncState};
pub use config::{ConnectorConfig, FeedConfig, MispSourceKind, ServerConfig};
pub use error::ConnectorError;
pub use report::{
    ConnectionTest, ConnectorInfo, ConnectorList, ConnectorStatus, EventOutcome, PullPageQuery, PulledEvent,
    PulledPage, SyncReport,
};

/// Syncs with one server or feed.
pub struct MispConnector {
    config: ConnectorConfig,
    hub: HubInfo,
    events: Arc<MispEventService>,
    publisher: Arc<Publisher>,
    /// Used to store proposals and to share the API's upload limit.
    api: Arc<ApiState>,
    storage: GatewayStorage,
    state_store: sync_state::SyncRows,
    follower: Follower,
    handle: ConnectorHandle,
    /// The account under which policy filters pushed events: a system of the hub's own organisation.
    account: Arc<Account>,
    /// Loaded on first use, and locked during a run.
    state: Mutex<Option<SyncState>>,
    /// The last run since the hub started.
    last_report: parking_lot::Mutex<Option<SyncReport>>,
}

/// The direction of a sync run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncDirection {
    /// From the server to this hub.
    Pull,
    /// From this hub to the server.
    Push,
    /// Like `Push`, but only updates and retracts previously pushed events.
    Update,
}

/// The message of an error, which is stored with an event.
fn error_message(error: &ConnectorError) -> String {
    error.problem().message
}
