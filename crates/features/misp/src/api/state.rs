//! Shared state of the handlers.

use std::sync::Arc;

use cresset_gateway::HubInfo;
use cresset_gateway::limits::KeyedSemaphore;
use cresset_hub::publish::Publisher;
use cresset_interop::misp::server::Taxonomy;
use cresset_protocol::ids::ObjectUuid;
use tokio::sync::Semaphore;

use crate::contributions::Contributions;
use crate::reader::MispEventService;

pub(super) type Api = axum::extract::State<Arc<ApiState>>;

pub(crate) struct ApiState {
    pub(crate) hub: HubInfo,
    pub(crate) events: Arc<MispEventService>,
    pub(crate) contributions: Arc<Contributions>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) taxonomies: Vec<Taxonomy>,
    /// Limits the number of uploads held in memory.
    pub(crate) uploads: Arc<Semaphore>,
    /// Limits concurrent uploads per organisation, so that a slow sender delays only its own organisation.
    pub(crate) transfers: KeyedSemaphore<ObjectUuid>,
    /// Queues each organisation's samples. TheHive sends all files of a case at once, and ignores a refusal.
    pub(crate) samples: KeyedSemaphore<ObjectUuid>,
}
