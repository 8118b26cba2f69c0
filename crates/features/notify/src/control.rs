//! The control routes behind `cresset connector notify`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use serde::{Deserialize, Serialize};

use crate::channel::ChannelStatus;
use crate::service::Notifier;

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChannelList {
    pub(crate) channels: Vec<ChannelStatus>,
}

/// Response: the mail and webhook channels: subscriptions, backlog, last success, last error.
pub(crate) const STATUS: Operation<(), ChannelList> = Operation::get("/v1/notify");

/// Response: sends a test message; the state of that channel afterwards.
pub(crate) const TEST: Operation<(), ChannelStatus> = Operation::post_query("/v1/notify/{name}/test");

pub(crate) fn routes(notifier: Arc<Notifier>) -> Router {
    Routes::new(notifier)
        .blocking(STATUS, |notifier, _, ()| Ok(ChannelList { channels: notifier.status() }))
        .awaiting(TEST, async |notifier, call, ()| Ok(notifier.send_test_message(call.id()).await?))
        .finish()
}
