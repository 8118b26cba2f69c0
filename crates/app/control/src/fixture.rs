//! The control services of a [`TestHub`].

use std::ops::Deref;
use std::sync::Arc;

use cresset_attachments::{AttachmentService, AttachmentsConfig};
use cresset_gateway::HubInfo;
use cresset_gateway::storage::GatewayStorage;
use cresset_hub::config::HubConfig;
use cresset_hub::startup::fixture::TestHub;
use cresset_misp::contributions::Contributions;

use crate::ControlServices;

pub(crate) struct TestNode {
    pub(crate) control: ControlServices,
    hub: TestHub,
}

impl TestNode {
    pub(crate) async fn start(configure: impl FnOnce(&mut HubConfig)) -> Self {
        Self::around(TestHub::start(configure).await)
    }

    pub(crate) async fn restart(self) -> Self {
        drop(self.control);
        Self::around(self.hub.restart().await)
    }

    fn around(hub: TestHub) -> Self {
        let services = &hub.services;
        let queue = GatewayStorage::from_hub(services).contribution_queue();
        let contributions = Contributions::new(HubInfo::new(&services.log), services.publisher.clone(), queue);
        let attachments =
            Arc::new(AttachmentService::new(services, &AttachmentsConfig::default(), &hub.config.data_dir));
        let control = ControlServices::new(services, &Arc::new(contributions), &attachments);
        Self { control, hub }
    }
}

impl Deref for TestNode {
    type Target = TestHub;

    fn deref(&self) -> &TestHub {
        &self.hub
    }
}
