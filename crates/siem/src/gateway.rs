//! The streams of a hub.

use std::sync::Arc;

use cresset_gateway::{Gateway, GatewayContext, TargetStatus};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, Needle, Recipient, Visit};
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::config::SiemConfig;
use crate::ledger::Ledger;
use crate::status::{StreamList, StreamStatus};
use crate::stream::Stream;

/// Runs one stream for each `[[siem]]` entry. It has no HTTPS routes.
pub struct SiemGateway {
    context: GatewayContext,
    entries: Vec<(SiemConfig, Arc<Mutex<StreamStatus>>)>,
}

impl SiemGateway {
    /// For a running hub. An entry with invalid settings shows in the status and does not stop the hub.
    pub fn new(context: &GatewayContext, configs: &[SiemConfig]) -> Self {
        let entry = |config: &SiemConfig| {
            let (name, account, destination) = (config.name.clone(), config.account.clone(), config.destination());
            let status = StreamStatus { name, account, destination, comparing: true, ..StreamStatus::default() };
            (config.clone(), Arc::new(Mutex::new(status)))
        };
        Self { context: context.clone(), entries: configs.iter().map(entry).collect() }
    }

    /// How each stream is doing. It does not block.
    pub fn status(&self) -> StreamList {
        StreamList { streams: self.entries.iter().map(|(_, status)| status.lock().clone()).collect() }
    }

    pub(crate) fn streams(&self) -> Vec<Stream> {
        self.entries.iter().map(|(config, status)| Stream::new(config.clone(), &self.context, status.clone())).collect()
    }
}

impl Gateway for SiemGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    fn targets(&self) -> Vec<TargetStatus> {
        self.status().streams.iter().map(StreamStatus::target).collect()
    }

    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut tasks: JoinSet<()> = self.streams().into_iter().map(Stream::run).collect();
            // A stream ends only by a panic, which must not go unnoticed: the node stops when a gateway ends.
            tokio::select! {
                () = stop.cancelled() => {}
                Some(ended) = tasks.join_next() => tracing::error!(?ended, "a SIEM stream ended"),
            }
            tasks.shutdown().await;
        })
    }
}

impl GatewayData for SiemGateway {
    /// Streams store no content.
    fn search(&self, _: &Needle, _: Visit<'_>) -> Result<(), ServiceError> {
        Ok(())
    }

    fn recipients(&self, object: &ObjectUuid) -> Result<Vec<Recipient>, ServiceError> {
        let mut recipients = Vec::new();
        for (config, _) in &self.entries {
            if Ledger::new(&self.context.storage, &config.name).entry(object)?.is_some_and(|entry| entry.slots > 0) {
                recipients.push(Recipient { name: format!("SIEM {}", config.name), how: "pushed".to_owned() });
            }
        }
        Ok(recipients)
    }
}
