//! The services in one bundle, for the control API until each route takes only what it needs.

use std::sync::Arc;

use cresset_hub::catalog::Catalog;
use cresset_hub::ingest::Ingest;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::Membership;
use cresset_hub::policy::Policy;
use cresset_hub::publish::Publisher;
use cresset_hub::review::ReviewQueue;
use cresset_hub::startup::Services;
use cresset_hub::sync::Replicator;
use cresset_misp::contributions::Contributions;
use cresset_protocol::ids::HubId;
use cresset_provenance::Store;

pub(crate) struct Parts {
    pub(crate) me: HubId,
    pub(crate) store: Arc<Store>,
    pub(crate) membership: Arc<Membership>,
    pub(crate) contributions: Arc<Contributions>,
    pub(crate) log: Arc<LocalLog>,
    pub(crate) policy: Arc<Policy>,
    pub(crate) catalog: Arc<Catalog>,
    pub(crate) review: Arc<ReviewQueue>,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) ingest: Arc<Ingest>,
    pub(crate) sync: Arc<Replicator>,
    pub(crate) lifecycle: Arc<Lifecycle>,
}

impl Parts {
    pub(crate) fn of(services: &Services, contributions: Arc<Contributions>) -> Self {
        Self {
            me: services.log.me,
            store: services.log.store.clone(),
            membership: services.log.membership.clone(),
            contributions,
            log: services.log.clone(),
            policy: services.policy.clone(),
            catalog: services.catalog.clone(),
            review: services.review.clone(),
            publisher: services.publisher.clone(),
            ingest: services.ingest.clone(),
            sync: services.sync.clone(),
            lifecycle: services.lifecycle.clone(),
        }
    }
}
