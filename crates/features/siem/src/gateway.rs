//! The streams of a hub.

use cresset_gateway::{GatewayContext, connector};
use cresset_hub::error::ServiceError;
use cresset_hub::subject::{GatewayData, SubjectDataRecipient, SubjectItemVisitor, SubjectValueMatcher};
use cresset_protocol::ids::ObjectUuid;

use crate::activity_stream::ActivityStream;
use crate::config::SiemConfig;
use crate::ledger::StreamLedger;
use crate::status::{SharedStreamStatus, StreamList};
use crate::stream::SiemStream;

/// Runs one stream for each `[[siem]]` entry. It has no HTTPS routes.
pub struct SiemGateway {
    context: GatewayContext,
    pub(crate) entries: Vec<(SiemConfig, SharedStreamStatus)>,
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
