//! Assembles the gateway.

use std::sync::Arc;
use std::time::{Duration, Instant};

use cresset_gateway::accounts::Accounts;
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::jobs::Next;
use cresset_tasks::block_in_place;
use utoipa::openapi::OpenApi;

use crate::api::{self, TaxiiServerState};
use crate::client::{Poller, SourceConfig};
use crate::read::StixRepository;
use crate::write::TaxiiWriter;

/// Interval for polling the change feed. Requests also catch up on it, so this only reduces their latency.
const UPKEEP_PAUSE: Duration = Duration::from_secs(1);
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
const IDLE_CLIENTS_PAUSE: Duration = Duration::from_secs(6 * 3_600);

/// The TAXII server and the pollers.
pub struct TaxiiGateway {
    pub(crate) server: Arc<TaxiiServerState>,
    pub(crate) pollers: Vec<Arc<Poller>>,
    accounts: Arc<Accounts>,
    hub: HubInfo,
}

impl TaxiiGateway {
    /// Prepares a poller for each of `sources`. Nothing is sent yet.
    pub fn new(context: &GatewayContext, sources: &[SourceConfig]) -> Self {
        let library = Arc::new(StixRepository::new(context));
        let writer = Arc::new(TaxiiWriter::new(context, library.clone()));
        let pollers = sources.iter().map(|source| Arc::new(Poller::new(source.clone(), context, writer.clone())));
        Self {
            accounts: context.accounts.clone(),
            hub: context.hub.clone(),
            pollers: pollers.collect(),
            server: Arc::new(TaxiiServerState::new(context, library, writer)),
        }
    }

    /// The OpenAPI description of the routes. Needs no running hub.
    pub fn openapi_description() -> OpenApi {
        api::routes().into_openapi()
    }

    /// The pollers, one per configured collection.
    pub fn pollers(&self) -> &[Arc<Poller>] {
        &self.pollers
    }

    /// Covers the clients of every protocol, since they share one ledger.
    pub(crate) async fn forget_idle_clients(&self) {
        let mut job = self.hub.create_job("idle clients");
        loop {
            let accounts = self.accounts.snapshot();
            job.record(block_in_place(|| self.server.repository.endings.remove_idle_copies()));

            // A change of the accounts may be a removal.
            let finished = Instant::now();
            while finished.elapsed() < IDLE_CLIENTS_PAUSE && Arc::ptr_eq(&accounts, &self.accounts.snapshot()) {
                job.wait(Next::After(UPKEEP_PAUSE)).await;
            }
        }
    }

    pub(crate) async fn run_maintenance(&self) {
        let TaxiiServerState { repository, statuses, .. } = &*self.server;
        let job = self.hub.create_job("TAXII collections");
        job.run(Next::After(FAILURE_PAUSE), || {
            statuses.remove_expired()?;
            let has_more = repository.timeline.process_next_changes()?;
            Ok(if has_more { Next::Now } else { Next::After(UPKEEP_PAUSE) })
        })
        .await;
    }
}
