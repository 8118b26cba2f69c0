//! Connects the MISP API and connectors to the node.

use std::sync::{Arc, LazyLock};

use axum::Router;
use cresset_gateway::accounts::Account;
use cresset_gateway::{HubFeature, TargetStatus};
use cresset_hub::access::{Extractor, OutputTarget};
use cresset_hub::error::ServiceError;
use cresset_interop::misp::served::EventName;
use cresset_protocol::ids::ObjectUuid;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use utoipa_axum::router::OpenApiRouter;

use crate::api::{self, MountedPaths};
use crate::gateway::MispGateway;
use crate::reader::IndexExtract;
use crate::{control, erasure};

impl HubFeature for MispGateway {
    fn extractors(&self) -> Vec<Extractor> {
        vec![Extractor::new::<IndexExtract>()]
    }

    fn routes(self: Arc<Self>) -> OpenApiRouter {
        api::routes().with_state(self.api.clone())
    }

    fn normalise_path(&self, path: &str) -> Option<String> {
        static PATHS: LazyLock<MountedPaths> = LazyLock::new(|| MountedPaths::new(api::routes().into_openapi()));
        PATHS.normalise(path)
    }

    fn may_withdraw(&self, account: &Account, object: &ObjectUuid) -> Result<bool, ServiceError> {
        let request = Arc::new(());
        let reader = self
            .event_service()
            .create_reader(account, OutputTarget::INTERACTIVE, Arc::downgrade(&request))
            .for_kind_of_event(object);
        let own = reader.find_and_reconcile_own_contribution(EventName::Uuid(*object))?.map(|entry| entry.contribution);
        // An object without a published contribution came through another gateway.
        let Some(own) = own.filter(|own| own.published.is_some()) else { return Ok(true) };
        // Treat a colleague's hidden event as absent. Authors are exempt, so they can withdraw again with a stricter class.
        Ok(own.account == account.id || own.authors().contains(&account.id) || reader.can_see(object)?)
    }

    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.connectors.all().map(|connector| connector.health()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self)
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let clearing = self.follower.follow_removals(|removals| {
                erasure::erase_data_of_removed_versions(self.event_service(), &self.storage, removals)
            });
            futures::future::join(self.connectors.run(stop.clone()), stop.run_until_cancelled(clearing)).await;
        })
    }
}
