//! Connects notifications to the node and to `cresset connector notify`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_gateway::{HubFeature, NavEntry, TargetStatus, connector};
use cresset_tasks::block_in_place;
use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::channel::ChannelStatus;
use crate::sender::OutboxSender;
use crate::service::Notifier;
use crate::{collect, pages};

impl HubFeature for Notifier {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.status().into_iter().map(|status| status.target).collect()
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes(self)
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::SUBSCRIPTIONS]
    }

    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self)
            .blocking(STATUS, |notifier, _, ()| Ok(ChannelList { channels: notifier.status() }))
            .awaiting(TEST, async |notifier, call, ()| Ok(notifier.send_test_message(call.id()).await?))
            .finish()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            if let Err(error) = block_in_place(|| self.purge_removed_channels()) {
                tracing::warn!(%error, "cannot delete the state of removed notification channels");
            }

            let stop = stop.child_token();
            let senders =
                self.channels.iter().map(|slot| (slot.current().handle.clone(), OutboxSender::new(slot.clone())));
            let senders: Vec<_> = senders.collect();

            // If the collectors of one channel end, all senders and collectors stop.
            let ending = &stop;
            let collectors = self.channels.iter().map(|slot| async move {
                collect::run_collectors(slot, ending).await;
                ending.cancel();
            });
            let collectors = join_all(collectors.collect::<Vec<_>>());
            tokio::join!(connector::run_connectors_until_stopped(senders, stop.clone()), collectors);
        })
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ChannelList {
    pub(crate) channels: Vec<ChannelStatus>,
}

/// Response: the mail and webhook channels: subscriptions, backlog, last success, last error.
pub(crate) const STATUS: Operation<(), ChannelList> = Operation::get("/v1/notify");

/// Response: sends a test message; the state of that channel afterwards.
pub(crate) const TEST: Operation<(), ChannelStatus> = Operation::post_query("/v1/notify/{name}/test");
