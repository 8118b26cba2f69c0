//! What the control API reports about connectors.

use std::collections::BTreeMap;
use std::time::Duration;

use cresset_hub::publish::response::PublishedObject;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectorList {
    /// Every configured server.
    pub servers: Vec<ConnectorInfo>,
}

/// One server, as configured.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectorInfo {
    /// The server's name in commands.
    pub name: String,
    pub url: String,
    /// Whether this hub pulls and publishes the events of the server's organisations.
    pub pull: bool,
    /// Whether this hub pushes the events that its own organisation may see.
    pub push: bool,
    /// Seconds between runs.
    pub every_s: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectorStatus {
    pub server: ConnectorInfo,
    /// Number of events by outcome.
    pub outcomes: BTreeMap<String, usize>,
    /// Events that may need attention.
    pub events: Vec<EventOutcome>,
    /// The last run since the hub started.
    pub last: Option<SyncReport>,
}

/// `POST /v1/misp/NAME/pull` and `push`: one run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SyncReport {
    /// `pull` or `push`.
    pub direction: String,
    /// When the run ended, in POSIX seconds.
    pub finished: u64,
    /// Number of events by outcome in this run.
    pub outcomes: BTreeMap<String, usize>,
    /// The processed events; truncated if there are many.
    pub events: Vec<EventOutcome>,
    /// Sightings that were new to either side.
    #[serde(default)]
    pub sightings: usize,
    /// The error that ended the run early.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The delay from the server's `Retry-After` header.
    #[serde(skip)]
    pub retry_after: Option<Duration>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct EventOutcome {
    /// Hyphenated UUID.
    pub uuid: String,
    /// Stable code, for scripts.
    pub outcome: String,
    /// A human-readable explanation.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub detail: String,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PullPageQuery {
    /// The hyphenated UUID of the last event of the page before.
    pub after: Option<String>,
}

/// A part of a pull.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PulledPage {
    pub events: Vec<PulledEvent>,
    /// How many events wait for later pages.
    pub remaining: usize,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PulledEvent {
    /// Empty if policy has not seen the event.
    pub title: String,
    pub object: PublishedObject,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ConnectionTest {
    pub server: ConnectorInfo,
    /// The server's product and version.
    pub version: String,
    /// Problems with the server's setup, such as onward links.
    pub warnings: Vec<String>,
    /// Why the test failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
}
