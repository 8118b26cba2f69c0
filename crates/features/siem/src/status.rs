//! Stream status for operators.

use std::sync::Arc;

use cresset_gateway::connector::{ConnectorHandle, ConnectorSchedule};
use cresset_gateway::{ConnectorDirection, HubInfo};
use cresset_protocol::diagnostic::{Diagnostic, Problem};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::config::{SiemConfig, StreamContent};
use crate::error::SiemError;

const POLL_S: u64 = 1;
const RETRY_MAX_S: u64 = 30;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct StreamList {
    /// Every configured stream.
    pub streams: Vec<StreamStatus>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct StreamStatus {
    /// The stream's name in the configuration.
    pub name: String,
    /// The server, with the index of a search engine.
    pub destination: String,
    /// What it sends.
    #[serde(default)]
    pub content: StreamContent,
    /// The configured account.
    pub account: String,
    /// The number of values at the target.
    pub indicators: u64,
    /// The number of values that the index mapping rejected.
    pub rejected: u64,
    /// Changes of objects that are not yet compared with the target; or the events of the next batch of activity.
    pub backlog: u64,
    /// Whether all objects are being compared, as after a start or a change of policy.
    pub comparing: bool,
    /// When the target last accepted something or was found up to date, in POSIX seconds.
    pub last_success: Option<u64>,
    /// Why the last attempt failed.
    #[serde(default, with = "cresset_gateway::problem_text")]
    pub error: Option<Problem>,
    /// Index fields whose mapping prevents rule matches.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mapping: Option<String>,
}

#[derive(Clone)]
pub(crate) struct SharedStreamStatus {
    pub(crate) handle: ConnectorHandle,
    /// The status, except for the last success and error, which `handle` tracks.
    own: Arc<Mutex<StreamStatus>>,
}

impl StreamStatus {
    /// Returns a problem that needs the operator's attention, if any.
    pub fn problem(&self) -> Option<Problem> {
        if let Some(error) = &self.error {
            return Some(error.clone());
        }
        if self.rejected > 0 {
            let message = format!("the mapping of the index rejects {} indicators", self.rejected);
            return Some(Problem::hinted(message, "delete the index, and the hub creates and fills it again"));
        }
        Some(SiemError::Mapping(self.mapping.clone()?).problem())
    }
}

impl SharedStreamStatus {
    pub(crate) fn new(hub: &HubInfo, config: &SiemConfig) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(POLL_S).with_retry_max(RETRY_MAX_S);
        let name = config.name.clone();
        let account = config.account.clone();
        let destination = config.describe_destination();
        let own = StreamStatus {
            name,
            account,
            destination,
            content: config.content,
            comparing: !config.is_activity(),
            ..StreamStatus::default()
        };
        let handle = ConnectorHandle::new(hub, "siem", &config.name, ConnectorDirection::Push, schedule);
        Self { handle, own: Arc::new(own.into()) }
    }

    pub(crate) fn get(&self) -> StreamStatus {
        let own = self.own.lock().clone();
        StreamStatus { last_success: self.handle.status().last_success, error: self.handle.last_failure(), ..own }
    }

    pub(crate) fn update(&self, change: impl FnOnce(&mut StreamStatus)) {
        let mut own = self.own.lock();
        change(&mut own);
        self.handle.set_backlog(own.backlog);
        self.handle.set_item_problem(own.problem());
    }
}
