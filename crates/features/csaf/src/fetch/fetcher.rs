//! The state of the connector that fetches from one CSAF provider.

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::connector::ConnectorHandle;
use cresset_hub::publish::Publisher;
use cresset_hub::tables::TableRows;
use cresset_hub::withdrawal::Withdrawals;

use crate::config::SourceConfig;

#[derive(Clone)]
pub(crate) struct CsafFetcher {
    pub(super) config: SourceConfig,
    pub(super) hub: HubInfo,
    pub(super) publisher: Arc<Publisher>,
    pub(super) withdrawals: Arc<Withdrawals>,
    pub(super) state: TableRows,
    /// Where the provider has each published advisory, by UUID. Encrypted, because a URL may hold a key.
    pub(super) locations: TableRows,
    /// The backlog counts the files that failed in the last complete run.
    pub(crate) handle: ConnectorHandle,
}
