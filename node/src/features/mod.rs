//! The list of features, and how they are built from the hub's services.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use cresset_alerts::AlertService;
use cresset_analysis::AnalysisGateway;
use cresset_analysis::exploited::ExploitedGateway;
use cresset_analysis::reference::ReferenceGateway;
use cresset_analysis::saved::SavedSearches;
use cresset_attachments::AttachmentRoutes;
use cresset_console::operations::OperatorServices;
use cresset_console::{Console, ConsoleServices, OpenError, server};
use cresset_constituents::ConcernService;
use cresset_control::export::fetched::FetchedExport;
use cresset_control::export::scheduled::ScheduledExport;
use cresset_control::inbox::{WaitingRoom, WorkQueue};
use cresset_control::status::conditions::HubConditions;
use cresset_control::status::conditions::{AbsentHubs, FailingConnectors};
use cresset_control::withdrawals::UnconfirmedDestructions;
use cresset_csaf::CsafGateway;
use cresset_feeds::{BlockLists, FeedsGateway};
use cresset_gateway::accounts::Accounts;
use cresset_gateway::oidc::TokenVerifier;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::state::folder::StateDirectory;
use cresset_hub::subject::GatewayData;
use cresset_intelmq::IntelMqGateway;
use cresset_lake::LakeService;
use cresset_matching::MatchingService;
use cresset_mcp::McpGateway;
use cresset_messages::{CatalogueError, Catalogues};
use cresset_misp::MispGateway;
use cresset_misp::connector::ConnectorConfig;
use cresset_notify::Notifier;
use cresset_provenance::StoreError;
use cresset_report::ReportService;
use cresset_siem::SiemGateway;
use cresset_taxii::TaxiiGateway;
use cresset_transfer::TransferService;
use cresset_ui::DraftStore;
use thiserror::Error;
use utoipa::openapi::OpenApi;

use crate::config::Config;
use crate::startup::Node;
use crate::storage;

/// The features of a running node. They keep its database open.
pub(crate) struct Features {
    pub(crate) context: GatewayContext,
    pub(crate) all: Vec<Arc<dyn HubFeature>>,
    /// The features that store content outside the object store, or record who received an object.
    pub(crate) data: Vec<Arc<dyn GatewayData>>,
    // The hub's own routes and pages also use these.
    pub(crate) misp: Arc<MispGateway>,
    pub(crate) block_lists: Arc<BlockLists>,
    alerts: Arc<AlertService>,
    room: Arc<WaitingRoom>,
    pub(crate) work: Arc<WorkQueue>,
    reports: Arc<ReportService>,
    notifier: Arc<Notifier>,
}

/// A feature cannot load its stored state or its files.
#[derive(Debug, Error)]
pub(crate) enum FeatureError {
    #[error(transparent)]
    Misp(#[from] cresset_misp::MispOpenError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Languages(#[from] CatalogueError),
}

impl Features {
    /// Constructs and wires up every feature: the parts around the hub's core, such as its MISP and TAXII
    /// interfaces, alerts and block lists. Nothing runs yet; the caller starts their routes and background work.
    /// `directory` holds their files, and `misp_connectors` lists the MISP servers and feeds to synchronise with.
    pub(crate) fn open(
        node: &Node,
        accounts: Arc<Accounts>,
        directory: impl Into<StateDirectory>,
        config: &Config,
        misp_connectors: Vec<ConnectorConfig>,
    ) -> Result<Self, FeatureError> {
        let services = &node.services;
        let status = &node.control.status;
        let national = &config.national;

        accounts.set_catalogues(national.languages.as_deref().map(Catalogues::load).transpose()?.unwrap_or_default());

        // The context is the features' shared access to the core and to user accounts.
        let context = GatewayContext {
            public_url: national.url.clone(),
            ..GatewayContext::new(services, accounts.clone(), national.default_pap.clone())
        };
        context.protect_constituents_assets();

        // First the features that others use, or that are in both lists below.
        let taxonomies = national.taxonomies.as_deref();
        let misp = MispGateway::open(&context, node.contributions.clone(), directory, taxonomies, misp_connectors)?;
        let misp = Arc::new(misp.with_formats(&national.misp_formats));
        let intelmq = Arc::new(IntelMqGateway::new(&context));
        let alerts = Arc::new(AlertService::new(&context));
        let matching = Arc::new(MatchingService::new(&context, alerts.clone(), config.matching.clone()));
        let reports = Arc::new(ReportService::new(&context, alerts.clone()));
        let siem = Arc::new(SiemGateway::new(&context, &config.siem));
        let transfers = Arc::new(TransferService::new(&context, services, &config.transfer_out, &config.transfer_in));
        let csaf = Arc::new(CsafGateway::new(&context, config.csaf_provider.clone(), config.csaf.clone()));
        let feeds = Arc::new(FeedsGateway::new(&context).with_sources(&config.list));
        let block_lists = feeds.block_lists.clone();

        // The notifier reports both alerts and the hub's own problems.
        let conditions = HubConditions { status: status.clone(), accounts };
        let notifier = Arc::new(Notifier::new(&context, alerts.clone(), Arc::new(conditions), &config.notify)?);

        // The status service was created before these features, so tell it about them now.
        status.accounts.register(&context.accounts);
        status.block_lists.register(&block_lists);
        status.transfers.register(&transfers);
        status.csaf_key.register(csaf.provider_key());

        // A search for a person's data, and its erasure, must reach everything in this list.
        let mut data: Vec<Arc<dyn GatewayData>> = vec![
            misp.clone(),
            intelmq.clone(),
            siem.clone(),
            matching.clone(),
            transfers.exports.clone(),
            node.pending.clone(),
            reports.clone(),
            Arc::new(SavedSearches::new(&context)),
            Arc::new(DraftStore::new(&context)),
            notifier.clone(),
        ];

        // The features whose routes, pages and background work the node runs.
        let mut all: Vec<Arc<dyn HubFeature>> = vec![
            misp.clone(),
            Arc::new(TaxiiGateway::new(&context, &config.taxii)),
            siem,
            csaf,
            Arc::new(LakeService::new(&context, &services.log, &config.lake)),
            transfers,
            intelmq,
            Arc::new(McpGateway::new(&context, alerts.clone(), national)),
            alerts.clone(),
            matching.clone(),
            Arc::new(ExploitedGateway::new(&context, &config.exploited)),
            Arc::new(ReferenceGateway::new(&context, &config.reference)),
            reports.clone(),
            feeds,
            Arc::new(ConcernService::new(&context).with_alerts(alerts.clone())),
            Arc::new(AnalysisGateway::new(&context)),
            Arc::new(AttachmentRoutes::new(&context, node.attachments.clone())),
            notifier.clone(),
            node.attachments.clone(),
            Arc::new(FetchedExport::new(node.control.export.clone(), config.auditors, &config.hub.data_dir)),
        ];

        // Regular exports for the auditor exist only if they are configured.
        if let Some(section) = &config.audit_export {
            let export = ScheduledExport::new(node.control.export.clone(), section.clone(), &config.hub.data_dir);
            all.push(Arc::new(export));
        }

        let room = Arc::new(WaitingRoom::new(&context, &node.control));
        all.push(room.clone());

        // The inbox has the work of every feature, unconfirmed withdrawals, absent hubs and failing connectors.
        let mut sources = Vec::from_iter(all.iter().flat_map(|feature| feature.clone().work_sources()));
        sources.push(Arc::new(UnconfirmedDestructions(node.control.withdrawals.clone())));
        sources.push(Arc::new(AbsentHubs(status.clone())));
        sources.push(Arc::new(FailingConnectors(status.clone())));
        let work = Arc::new(WorkQueue::new(&context, sources));
        data.push(work.store.clone());
        all.push(work.clone());

        Ok(Self { context, all, data, misp, block_lists, alerts, room, work, reports, notifier })
    }

    pub(crate) fn build_router(&self, tokens: Option<TokenVerifier>) -> Router {
        cresset_gateway::add_path_normalisation(self.build_routes(tokens), &self.all)
    }

    /// The router without the other spellings of its paths, for a caller that adds a layer.
    pub(crate) fn build_routes(&self, tokens: Option<TokenVerifier>) -> Router {
        cresset_gateway::build_api_router(&self.context, tokens, &self.all)
    }

    /// The OpenAPI description of the HTTPS API. Needs no running node.
    pub(crate) fn describe_api() -> OpenApi {
        cresset_gateway::build_openapi_description([
            MispGateway::build_openapi_description(),
            TaxiiGateway::openapi_description(),
            CsafGateway::describe(),
            IntelMqGateway::describe(),
            McpGateway::describe(),
            AlertService::describe_api(),
            ExploitedGateway::describe_api(),
            ReportService::build_openapi(),
            FeedsGateway::openapi_description(),
            ConcernService::describe_api(),
            AnalysisGateway::describe_api(),
            AttachmentRoutes::build_openapi(),
        ])
    }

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
        let pending = node.pending.clone();
        let room = self.room.clone();
        let operations =
            OperatorServices::new(&node.services, &node.control, &self.context, block_lists, pending, room);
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
