//! What a gateway is, and what it is built from.

use std::sync::Arc;

use cresset_hub::access::{Access, DefaultPap};
use cresset_hub::error::ServiceError;
use cresset_hub::publish::Publisher;
use cresset_hub::sightings::Sightings;
use cresset_hub::subject::Subjects;
use cresset_hub::withdrawal::Withdrawals;
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::accounts::{Account, Accounts};
use crate::error::ErrorFormat;
use crate::hub_info::HubInfo;
use crate::storage::Storage;
use crate::submissions::SubmissionQueue;
use crate::targets::TargetStatus;

/// A protocol that the hub speaks to its own organisation and its constituents.
pub trait Gateway: Send + Sync {
    /// Its HTTPS routes with their description. They are mounted behind authentication and limits, and get the
    /// [`Caller`](crate::Caller) as an extractor. The description decides who may call a route: see [`RouteScopes`](crate::RouteScopes).
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// Routes for anybody, described with `security(())`. They get no [`Caller`](crate::Caller) and are limited by client address.
    fn public_routes(self: Arc<Self>) -> OpenApiRouter {
        OpenApiRouter::new()
    }

    /// How errors under its paths are written, if its protocol prescribes that.
    fn error_format(&self) -> Option<ErrorFormat> {
        None
    }

    /// Whether this gateway lets an account withdraw an object that its organisation owns. It blocks.
    fn may_withdraw(&self, _account: &Account, _object: &ObjectUuid) -> Result<bool, ServiceError> {
        Ok(true)
    }

    /// The health of its [connectors](crate::connector). It does not block.
    fn targets(&self) -> Vec<TargetStatus> {
        Vec::new()
    }

    /// Its background work; ends when `stop` is cancelled. It also runs on a hub without an HTTPS listener.
    fn run(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()>;
}

/// The parts of the hub that gateways may use. A gateway keeps only those that it needs.
#[derive(Clone)]
pub struct GatewayContext {
    /// Identity, clock and roster.
    pub hub: HubInfo,
    /// Reads objects.
    pub access: Arc<Access>,
    /// Publishes objects.
    pub publisher: Arc<Publisher>,
    /// Withdraws objects of this hub.
    pub withdrawals: Arc<Withdrawals>,
    /// Answers requests of data subjects; for the operator only.
    pub subjects: Arc<Subjects>,
    /// Reads and reports sightings.
    pub sightings: Arc<Sightings>,
    /// Who may call.
    pub accounts: Arc<Accounts>,
    /// Where documents wait for an operator.
    pub submissions: Arc<SubmissionQueue>,
    /// Handles for a gateway's private state.
    pub storage: Storage,
}

impl GatewayContext {
    /// Narrows the services of a running hub.
    pub fn new(hub: &cresset_hub::startup::Services, accounts: Arc<Accounts>, default_pap: DefaultPap) -> Self {
        let sources = hub.publisher.detectors.sources.clone();
        let known = Arc::downgrade(&accounts);
        let none = Arc::<[String]>::default();
        hub.publisher.benign.follow_constituents(move || {
            known.upgrade().map_or_else(|| none.clone(), |accounts| accounts.snapshot().own_names())
        });
        let access = Access::new(hub.log.clone(), hub.policy.clone(), hub.catalog.clone(), sources, default_pap);
        Self {
            hub: HubInfo::new(&hub.log),
            access: Arc::new(access),
            publisher: hub.publisher.clone(),
            withdrawals: hub.withdrawals.clone(),
            subjects: hub.subjects.clone(),
            sightings: hub.sightings.clone(),
            accounts,
            submissions: Arc::new(SubmissionQueue::new(hub)),
            storage: Storage::of(hub),
        }
    }
}
