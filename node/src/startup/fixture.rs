//! A whole node for tests, on the files of a [`TestConsortium`].

use std::ops::Deref;

use cresset_csaf::ProviderConfig;
use cresset_gateway::config::GatewayConfig;
use cresset_hub::config::HubConfig;
use cresset_hub::startup::fixture::{TestConsortium, until_signed};

use super::Node;
use crate::config::{Config, ControlApiConfig, MetricsConfig};

pub(crate) struct TestNode {
    pub(crate) node: Node,
    pub(crate) node_config: Config,
    consortium: TestConsortium,
}

impl TestNode {
    /// Starts the node and waits until its log is signed.
    pub(crate) async fn start(configure: impl FnOnce(&mut HubConfig)) -> Self {
        Self::run(TestConsortium::found(configure)).await
    }

    pub(crate) async fn restart(self) -> Self {
        self.node.stop().await;
        Self::run(self.consortium).await
    }

    async fn run(consortium: TestConsortium) -> Self {
        let api = ControlApiConfig::default();
        let metrics = MetricsConfig::default();
        let national = GatewayConfig::default();
        let config = Config {
            hub: consortium.config.clone(),
            api,
            metrics,
            tls: Default::default(),
            timestamps: None,
            audit_export: None,
            national,
            attachments: cresset_attachments::AttachmentsConfig { free_bytes_min: 0, ..Default::default() },
            console: Default::default(),
            misp: Vec::new(),
            feed: Vec::new(),
            taxii: Vec::new(),
            notify: Vec::new(),
            csaf_provider: ProviderConfig::default(),
            csaf: Vec::new(),
            exploited: Vec::new(),
            reference: Vec::new(),
            list: Vec::new(),
            known_feed: Vec::new(),
            matching: None,
            siem: Vec::new(),
            lake: Vec::new(),
            transfer_out: Vec::new(),
            transfer_in: Vec::new(),
        };
        let node = Node::start_with_clock(
            &config,
            Default::default(),
            consortium.keys(),
            consortium.clock(),
            consortium.monotonic_clock(),
        )
        .await
        .unwrap();
        until_signed(&node.services.log).await;
        Self { node, node_config: config, consortium }
    }
}

impl Deref for TestNode {
    type Target = TestConsortium;

    fn deref(&self) -> &TestConsortium {
        &self.consortium
    }
}
