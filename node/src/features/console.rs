//! Opens the web console on top of the features.

use std::sync::Arc;

use cresset_console::operations::OperatorServices;
use cresset_console::{Console, ConsoleServices, OpenError, server};
use cresset_hub::state::folder::StateDirectory;

use super::Features;
use crate::config::Config;
use crate::startup::Node;
use crate::storage;

impl Features {
    pub(crate) fn open_console(
        &self,
        node: &Node,
        config: &Config,
        folder: StateDirectory,
    ) -> Result<Option<Arc<Console>>, OpenError> {
        config.check_same_oidc_provider()?;
        let hub = &self.context.hub;
        let domain = hub.domain().unwrap_or_else(|| "localhost".to_owned());
        let Some(listener) = server::bind_listener(&config.console, folder, &domain, hub.now())? else {
            return Ok(None);
        };
        node.control.status.https_certificates.console.get_or_init(|| listener.server_certificate());
        let listener = storage::announce_listener(&config.hub, &self.context, storage::CONSOLE, listener)?;
        let console = Console::new(&self.context, &config.console, self.build_console_services(node))?;
        Ok(Some(Arc::new(console.with_listener(listener))))
    }

    pub(crate) fn build_console_services(&self, node: &Node) -> ConsoleServices {
        let block_lists = self.block_lists.clone();
        let operations =
            OperatorServices::new(&node.services, &node.control, &self.context, block_lists, node.pending.clone());
        ConsoleServices {
            features: self.all.clone(),
            alerts: self.alerts.clone(),
            work: self.work.clone(),
            reports: self.reports.clone(),
            attachments: Some(node.attachments.clone()),
            notifier: Some(self.notifier.clone()),
            operations: Some(operations),
        }
    }
}
