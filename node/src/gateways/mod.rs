//! The list of gateways, and how they are built from the hub's services.

mod console;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use cresset_alerts::Alerts;
use cresset_analysis::AnalysisGateway;
use cresset_analysis::exploited::ExploitedGateway;
use cresset_attachments::{AttachmentRoutes, Attachments};
use cresset_constituents::ConstituentsGateway;
use cresset_csaf::{CsafGateway, ProviderConfig, SourceConfig};
use cresset_feeds::FeedsGateway;
use cresset_gateway::accounts::Accounts;
use cresset_gateway::config::GatewayConfig;
use cresset_gateway::oidc::TokenVerifier;
use cresset_gateway::{GatewayContext, HubFeature};
use cresset_hub::state::folder::Folder;
use cresset_hub::subject::GatewayData;
use cresset_intelmq::IntelMqGateway;
use cresset_lake::Lakes;
use cresset_matching::Matching;
use cresset_mcp::McpGateway;
use cresset_misp::connector::ConnectorConfig;
use cresset_misp::{MispGateway, OpenError};
use cresset_notify::{ChannelConfig, Conditions, Notifier};
use cresset_provenance::StoreError;
use cresset_report::Reports;
use cresset_siem::SiemGateway;
use cresset_taxii::TaxiiGateway;
use cresset_transfer::Transfers;
use utoipa::openapi::OpenApi;

use crate::config::Config;
use crate::startup::Node;

/// The gateways of a running node. They keep its database open.
pub(crate) struct Gateways {
    pub(crate) context: GatewayContext,
    pub(crate) console: Option<Arc<cresset_console::Console>>,
    pub(crate) misp: Arc<MispGateway>,
    pub(crate) taxii: Arc<TaxiiGateway>,
    pub(crate) alerts: Arc<Alerts>,
    pub(crate) matching: Arc<Matching>,
    pub(crate) reports: Arc<Reports>,
    pub(crate) notify: Option<Arc<Notifier>>,
    pub(crate) csaf: Arc<CsafGateway>,
    pub(crate) lakes: Arc<Lakes>,
    pub(crate) transfers: Arc<Transfers>,
    pub(crate) siem: Arc<SiemGateway>,
    pub(crate) feeds: Arc<FeedsGateway>,
    pub(crate) constituents: Arc<ConstituentsGateway>,
    pub(crate) exploited: Arc<ExploitedGateway>,
    attachments: Arc<Attachments>,
    intelmq: Arc<IntelMqGateway>,
    mcp: Arc<McpGateway>,
}

impl Gateways {
    /// `directory` holds their files.
    pub(crate) fn open(
        node: &Node,
        accounts: Arc<Accounts>,
        directory: impl Into<Folder>,
        config: &GatewayConfig,
        connectors: Vec<ConnectorConfig>,
    ) -> Result<Self, OpenError> {
        let services = &node.services;
        let submissions = node.submissions.clone();
        let context =
            GatewayContext { submissions, ..GatewayContext::new(services, accounts, config.default_pap.clone()) };
        let taxonomies = config.taxonomies.as_deref();
        let misp = MispGateway::open(&context, node.contributions.clone(), directory, taxonomies, connectors)?;
        let misp = Arc::new(misp.with_formats(&config.misp_formats));
        let csaf = Arc::new(CsafGateway::new(&context, ProviderConfig::default(), Vec::new()));
        let intelmq = Arc::new(IntelMqGateway::new(&context));
        let taxii = Arc::new(TaxiiGateway::new(&context, &[]));
        let alerts = Arc::new(Alerts::new(&context));
        let matching = Arc::new(Matching::new(&context, alerts.clone(), None));
        let reports = Arc::new(Reports::new(&context, alerts.clone()));
        let siem = Arc::new(SiemGateway::new(&context, &[]));
        let lakes = Arc::new(Lakes::new(&context, &services.log, &[]));
        let transfers = Arc::new(Transfers::new(&context, services, &[], &[]));
        let mcp = Arc::new(McpGateway::new(&context, config));
        let feeds = Arc::new(FeedsGateway::new(&context));
        let constituents = Arc::new(ConstituentsGateway::new(&context));
        let exploited = Arc::new(ExploitedGateway::new(&context, &[]));
        Ok(Self {
            context,
            console: None,
            exploited,
            misp,
            taxii,
            alerts,
            matching,
            reports,
            notify: None,
            lakes,
            transfers,
            siem,
            csaf,
            feeds,
            constituents,
            attachments: node.attachments.clone(),
            intelmq,
            mcp,
        })
    }

    /// With the operator's CSAF settings in place of the defaults.
    pub(crate) fn with_csaf(self, provider: ProviderConfig, sources: Vec<SourceConfig>) -> Self {
        Self { csaf: Arc::new(CsafGateway::new(&self.context, provider, sources)), ..self }
    }

    /// With the lakes, transfers, TAXII collections, SIEMs and lists of exploited vulnerabilities of the configuration, which only the writer runs.
    pub(crate) fn with_connectors(self, node: &Node, config: &Config) -> Self {
        Self {
            lakes: Arc::new(Lakes::new(&self.context, &node.services.log, &config.lake)),
            transfers: Arc::new(Transfers::new(
                &self.context,
                &node.services,
                &config.transfer_out,
                &config.transfer_in,
            )),
            taxii: Arc::new(TaxiiGateway::new(&self.context, &config.taxii)),
            siem: Arc::new(SiemGateway::new(&self.context, &config.siem)),
            exploited: Arc::new(ExploitedGateway::new(&self.context, &config.exploited)),
            matching: Arc::new(Matching::new(&self.context, self.alerts.clone(), config.matching.clone())),
            ..self
        }
    }

    /// With the operator's mail and webhook channels.
    pub(crate) fn with_notify(
        self,
        channels: &[ChannelConfig],
        conditions: Arc<dyn Conditions>,
    ) -> Result<Self, StoreError> {
        let notifier = Notifier::new(&self.context, self.alerts.clone(), conditions, channels)?;
        Ok(Self { notify: Some(Arc::new(notifier)), ..self })
    }

    pub(crate) fn all(&self) -> Vec<Arc<dyn HubFeature>> {
        let mut all: Vec<Arc<dyn HubFeature>> = vec![
            self.misp.clone(),
            self.taxii.clone(),
            self.siem.clone(),
            self.csaf.clone(),
            self.lakes.clone(),
            self.transfers.clone(),
            self.intelmq.clone(),
            self.mcp.clone(),
            self.alerts.clone(),
            self.matching.clone(),
            self.exploited.clone(),
            self.reports.clone(),
            self.feeds.clone(),
            self.constituents.clone(),
            Arc::new(AnalysisGateway::new(&self.context)),
            Arc::new(AttachmentRoutes::new(&self.context, self.attachments.clone())),
        ];
        all.extend(self.notify.clone().map(|notify| notify as Arc<dyn HubFeature>));
        all
    }

    /// Those that keep content beside the stored objects, or know who got one.
    pub(crate) fn data(&self, node: &Node) -> Vec<Arc<dyn GatewayData>> {
        let mut data: Vec<Arc<dyn GatewayData>> = vec![
            self.misp.clone(),
            self.context.submissions.clone(),
            self.intelmq.clone(),
            self.siem.clone(),
            self.matching.clone(),
            self.transfers.exports.clone(),
            node.pending.clone(),
        ];
        data.extend(self.notify.clone().map(|notify| notify as Arc<dyn GatewayData>));
        data
    }

    /// Everything that the HTTPS listener serves.
    pub(crate) fn router(&self, tokens: Option<TokenVerifier>) -> Router {
        cresset_gateway::router(&self.context, tokens, &self.all())
    }

    /// The OpenAPI description of that, without a running node.
    pub(crate) fn describe() -> OpenApi {
        cresset_gateway::describe([
            MispGateway::describe(),
            TaxiiGateway::describe(),
            CsafGateway::describe(),
            IntelMqGateway::describe(),
            McpGateway::describe(),
            Alerts::describe(),
            ExploitedGateway::describe(),
            Reports::describe(),
            FeedsGateway::describe(),
            ConstituentsGateway::describe(),
            AnalysisGateway::describe(),
            AttachmentRoutes::describe(),
        ])
    }
}
