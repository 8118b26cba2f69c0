//! Opens the web console on top of the gateways.

use std::sync::Arc;

use cresset_console::operations::Operations;
use cresset_console::{Console, ConsoleServices, OpenError, server};
use cresset_hub::state::folder::Folder;

use super::Gateways;
use crate::config::Config;
use crate::startup::Node;
use crate::storage;

impl Gateways {
    /// What the console needs of a node.
    pub(crate) fn operations(&self, node: &Node) -> Operations {
        let block_lists = self.feeds.block_lists.clone();
        Operations::new(&node.services, &node.control, &self.context, block_lists, node.pending.clone())
    }

    /// With the console and its listener, if one is configured. Call it last: the console reports on the other gateways.
    pub(crate) fn with_console(
        self,
        config: &Config,
        folder: Folder,
        operations: Operations,
    ) -> Result<Self, OpenError> {
        if let (Some(console), Some(api)) = (&config.console.oidc, &config.national.oidc)
            && (&console.issuer, &console.claim) != (&api.issuer, &api.claim)
        {
            return Err(OpenError::TwoProviders);
        }
        let hub = &self.context.hub;
        let domain = hub.domain().unwrap_or_else(|| "localhost".to_owned());
        let Some(listener) = server::bind(&config.console, folder, &domain, hub.now())? else {
            return Ok(self);
        };
        let listener = storage::announce(&config.hub, &self.context, storage::CONSOLE, listener)?;
        let console = Console::new(&self.context, &config.console, self.console_services(operations))?;
        Ok(Self { console: Some(Arc::new(console.listening(listener))), ..self })
    }

    pub(crate) fn console_services(&self, operations: Operations) -> ConsoleServices {
        ConsoleServices {
            features: self.all(),
            alerts: self.alerts.clone(),
            matching: self.matching.clone(),
            reports: self.reports.clone(),
            attachments: Some(self.attachments.clone()),
            operations: Some(operations),
        }
    }
}
