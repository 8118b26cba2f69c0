//! Reference data: who actors, malware and techniques are, by ATT&CK, MISP's galaxies and this hub's operators.
//!
//! The index holds what each report wrote, and [`ReferenceCatalogue::build_search_terms`] expands a name when it is asked for, so a new catalogue
//! needs no indexing. Catalogues stay at this hub and take nothing from shared objects, so no read policy applies to them.

mod build;
mod catalogue;
mod connector;
pub(crate) mod control;
mod correlation;
mod entity;
mod parse;
#[cfg(test)]
pub(crate) mod samples;
mod source;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus};
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use self::connector::ReferenceConnector;

pub use self::catalogue::{NAMED_KINDS, ReferenceCatalogue};
pub use self::connector::{ReferenceConfig, check_sources};
pub(crate) use self::correlation::ReportSubjects;
pub use self::entity::{AliasDecision, Entity, EntityAlias, Tactic, format_topic};
pub use self::parse::FILE_BYTES_MAX;
pub use self::source::{AliasAction, AliasRequest, ReferenceImportResponse, ReferenceSourceStatus, ReferenceStatus};
pub use self::store::ReferenceStore;

/// The control routes, and a connector for each configured file or URL.
pub struct ReferenceGateway {
    catalogues: ReferenceStore,
    connectors: Vec<ReferenceConnector>,
}

impl ReferenceGateway {
    /// Creates the gateway without loading or fetching any catalogue.
    pub fn new(context: &GatewayContext, sources: &[ReferenceConfig]) -> Self {
        let catalogues = ReferenceStore::new(context);
        let puller =
            |source: &ReferenceConfig| ReferenceConnector::new(&context.hub, source.clone(), catalogues.clone());
        Self { connectors: sources.iter().map(puller).collect(), catalogues }
    }
}

impl HubFeature for ReferenceGateway {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.connectors.iter().map(|puller| puller.handle.status()).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.catalogues.clone())
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let pullers: Vec<_> = self.connectors.iter().map(|puller| (puller.handle.clone(), puller.clone())).collect();
        Box::pin(cresset_gateway::connector::run_connectors_until_stopped(pullers, stop))
    }
}
