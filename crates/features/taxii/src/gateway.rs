//! Assembles the gateway, and connects it to the node and to `cresset connector taxii`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::accounts::Accounts;
use cresset_gateway::{ErrorFormat, GatewayContext, HubFeature, HubInfo, TargetStatus, connector};
use cresset_hub::access::AccessService;
use cresset_hub::error::ServiceError;
use cresset_hub::jobs::Next;
use cresset_tasks::block_in_place;
use futures::future::{BoxFuture, join};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;

use crate::api::{self, TaxiiServerState};
use crate::client::{Poller, ScheduledPoller, SourceConfig, SourceList, SourceStatus};
use crate::read::StixRepository;
use crate::write::TaxiiWriter;

/// Requests also catch up on the change feed, so following it only reduces their latency.
const GATHER_PAUSE: Duration = Duration::from_secs(1);
/// How often the ends of embargoes, old statuses and removed accounts are looked for.
const UPKEEP_PAUSE: Duration = Duration::from_secs(5);
const FAILURE_PAUSE: Duration = Duration::from_secs(60);
const IDLE_CLIENTS_PAUSE: Duration = Duration::from_secs(6 * 3_600);

/// The TAXII server and the pollers.
pub struct TaxiiGateway {
    pub(crate) server: Arc<TaxiiServerState>,
    pub(crate) pollers: Vec<Arc<Poller>>,
    access: Arc<AccessService>,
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
            access: context.access.clone(),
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
    async fn forget_idle_clients(&self) {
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

    async fn run_maintenance(&self) {
        let TaxiiServerState { repository, statuses, .. } = &*self.server;
        let job = self.hub.create_job("TAXII collections").watching(self.access.subscribe_to_commits());
        job.gathering(GATHER_PAUSE)
            .run(Next::After(FAILURE_PAUSE), || {
                statuses.remove_expired()?;
                let has_more = repository.timeline.process_next_changes()?;
                Ok(if has_more { Next::Now } else { Next::NoticeOrAfter(UPKEEP_PAUSE) })
            })
            .await;
    }
}

impl HubFeature for TaxiiGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        api::routes().with_state(self.server.clone())
    }

    fn error_format(&self) -> Option<ErrorFormat> {
        Some(api::ERROR_FORMAT)
    }

    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.pollers.iter().map(|poller| poller.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self).blocking(STATUS, list_source_statuses).awaiting(POLL, poll_named_source).finish()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let pollers: Vec<_> =
            self.pollers.iter().map(|poller| (poller.handle.clone(), ScheduledPoller(poller.clone()))).collect();
        Box::pin(async move {
            join(
                stop.run_until_cancelled(join(self.run_maintenance(), self.forget_idle_clients())),
                connector::run_connectors_until_stopped(pollers, stop.clone()),
            )
            .await;
        })
    }
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct PollQuery {
    #[serde(default)]
    pub(crate) from_start: bool,
}

/// Response: the TAXII collections that this hub polls: position, counts of objects, rejected objects, last error.
pub(crate) const STATUS: Operation<(), SourceList> = Operation::get("/v1/taxii");

/// Request: `from_start`.
/// Response: one poll; the state of that collection afterwards.
pub(crate) const POLL: Operation<PollQuery, SourceStatus> = Operation::post_query("/v1/taxii/{name}/poll");

fn list_source_statuses(taxii: &Arc<TaxiiGateway>, _: &Call, (): ()) -> Result<SourceList, ServiceError> {
    let sources = taxii.pollers().iter().map(|poller| poller.load_status()).collect::<Result<_, _>>()?;
    Ok(SourceList { sources })
}

async fn poll_named_source(taxii: Arc<TaxiiGateway>, call: Call, query: PollQuery) -> Result<SourceStatus, ApiError> {
    let name = call.id();
    let poller = taxii.pollers().iter().find(|poller| poller.name() == name).ok_or_else(|| {
        ServiceError::not_found_with_message(format!("no [[taxii]] entry is named `{name}`"))
            .with_hint("`cresset connector taxii status` lists them")
    })?;
    Ok(poller.poll(query.from_start).await?)
}
