//! Alerts, early warnings and messages, for the operator.

use cresset_alerts::{AlertEntry, Escalation, MessageEntry};
use serde::{Deserialize, Serialize};

/// `GET /v1/alerts`
#[derive(Serialize, Deserialize)]
pub struct AlertList {
    /// Newest first.
    pub alerts: Vec<AlertEntry>,
    /// All that were not acknowledged in time, whatever the filter.
    pub escalations: Vec<Escalation>,
}

/// `GET /v1/messages`
#[derive(Serialize, Deserialize)]
pub struct MessageList {
    pub messages: Vec<MessageEntry>,
}
