//! The streams of a hub, and how they are connected to the node and to `cresset connector siem`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::activity_stream::ActivityStream;
use crate::config::SiemConfig;
use crate::selector::StreamLedger;
use crate::status::{SharedStreamStatus, StreamList};
use crate::stream::SiemStream;

/// Runs one stream for each `[[siem]]` entry. It has no HTTPS routes.
pub struct SiemGateway {
    context: GatewayContext,
    entries: Vec<(SiemConfig, SharedStreamStatus)>,
}

impl SiemGateway {
    /// Creates the gateway. An invalid entry is reported in the status and does not stop the hub.
    pub fn new(context: &GatewayContext, configs: &[SiemConfig]) -> Self {
        let entry = |config: &SiemConfig| (config.clone(), SharedStreamStatus::new(&context.hub, config));
        Self { context: context.clone(), entries: configs.iter().map(entry).collect() }
    }

    /// Returns the status of each stream without blocking.
    pub fn status(&self) -> StreamList {
        StreamList { streams: self.entries.iter().map(|(_, status)| status.get()).collect() }
    }

    pub(crate) fn create_streams(&self) -> Vec<(connector::ConnectorHandle, SiemStream)> {
        let stream = |(config, status): &(SiemConfig, SharedStreamStatus)| {
            (status.handle.clone(), SiemStream::new(config.clone(), &self.context, status.clone()))
        };
        self.entries.iter().filter(|(config, _)| !config.is_activity()).map(stream).collect()
    }

    pub(crate) fn create_activity_streams(&self) -> Vec<(connector::ConnectorHandle, ActivityStream)> {
        let stream = |(config, status): &(SiemConfig, SharedStreamStatus)| {
            (status.handle.clone(), ActivityStream::new(config.clone(), &self.context, status.clone()))
        };
        self.entries.iter().filter(|(config, _)| config.is_activity()).map(stream).collect()
    }
}

impl GatewayData for SiemGateway {
    /// Streams store no content.
    fn search_and_erase_selected(
        &self,
        _: &SubjectValueMatcher,
        _: SubjectItemVisitor<'_>,
    ) -> Result<(), ServiceError> {
        Ok(())
    }

    fn recipients(&self, object: &ObjectUuid) -> Result<Vec<SubjectDataRecipient>, ServiceError> {
        let mut recipients = Vec::new();
        for (config, _) in &self.entries {
            let ledger = StreamLedger::new(&self.context.storage, &config.name);
            if ledger.load_delivery_state(object)?.is_some_and(|entry| entry.slots > 0) {
                let name = format!("SIEM {}", config.name);
                recipients.push(SubjectDataRecipient { name, how: "pushed".to_owned() });
            }
        }
        Ok(recipients)
    }
}

impl HubFeature for SiemGateway {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.entries.iter().map(|(_, status)| status.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self).blocking(STATUS, |siem, _, ()| Ok(siem.status())).finish()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let indicators = connector::run_connectors_until_stopped(self.create_streams(), stop.clone());
            let activity = connector::run_connectors_until_stopped(self.create_activity_streams(), stop);
            futures::future::join(indicators, activity).await;
        })
    }
}

/// Response: each SIEM stream: indicators at its target, backlog, last success and error.
pub(crate) const STATUS: Operation<(), StreamList> = Operation::get("/v1/siem");
