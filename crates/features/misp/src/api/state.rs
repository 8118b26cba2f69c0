//! What the handlers share.

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_hub::publish::Publisher;
use cresset_interop::misp::server::Taxonomy;
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::Semaphore;

use crate::contributions::Contributions;
use crate::reader::Events;

/// State of the MISP routes.
pub(crate) struct ApiState {
    pub(crate) hub: HubInfo,
    pub(crate) events: Arc<Events>,
    pub(crate) contributions: Arc<Contributions>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) taxonomies: Vec<Taxonomy>,
    /// Uploads in memory.
    pub(crate) uploads: Arc<Semaphore>,
    /// Uploads in transit, by organisation, so that a slow sender holds up only its own.
    pub(crate) arriving: KeyedSemaphore<ObjectUuid>,
}
