//! A whole node for tests, on the files of a [`TestConsortium`].

use std::ops::Deref;

use cresset_csaf::ProviderConfig;
use cresset_gateway::config::GatewayConfig;
use cresset_hub::config::HubConfig;
use cresset_hub::startup::fixture::{TestConsortium, back_up_database, restore_database, until_signed};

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

    pub(crate) fn back_up(&self) {
        back_up_database(&self.node.services.log, &self.config);
    }

    pub(crate) async fn restore(self) -> Self {
        self.node.stop().await;
        restore_database(&self.consortium.config);

        // No peer can confirm the log.
        let restored = Self::run_unsigned(self.consortium).await;
        restored.node.services.log.writer.override_gate();
        until_signed(&restored.node.services.log).await;
        restored
    }

    async fn run(consortium: TestConsortium) -> Self {
        let started = Self::run_unsigned(consortium).await;
        until_signed(&started.node.services.log).await;
        started
    }

    async fn run_unsigned(consortium: TestConsortium) -> Self {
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
            auditors: Default::default(),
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
        Self { node, node_config: config, consortium }
    }
}

impl Deref for TestNode {
    type Target = TestConsortium;

    fn deref(&self) -> &TestConsortium {
        &self.consortium
    }
}
