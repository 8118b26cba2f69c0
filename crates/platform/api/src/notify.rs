//! Notification channels.

use cresset_notify::ChannelStatus;
use serde::{Deserialize, Serialize};

/// `GET /v1/notify`
#[derive(Debug, Serialize, Deserialize)]
pub struct ChannelList {
    /// In the order of the configuration.
    pub channels: Vec<ChannelStatus>,
}
