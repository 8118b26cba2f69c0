//! Reference data: who actors, malware and techniques are, by ATT&CK, MISP's galaxies and this hub's operators.
//!
//! The index holds what each report wrote, and [`ReferenceCatalogue::build_search_terms`] expands a name when it is asked for, so a new catalogue
//! needs no indexing. Catalogues stay at this hub and take nothing from shared objects, so no read policy applies to them.

mod build;
mod catalogue;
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

use std::fs::File;
use std::io;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::http::HeaderMap;
use cresset_gateway::connector::{Connector, ConnectorFailure, ConnectorHandle, Downloader, StepProgress, StepTrigger};
use cresset_gateway::{GatewayContext, HubFeature, HubInfo, TargetStatus};
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_tasks::block_in_place;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::source_section::{
    FileStamp, SourceLocation, SourceSection, check_sections, read_file_stamp, unreadable_file_error,
};

pub use self::catalogue::{NAMED_KINDS, ReferenceCatalogue};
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
    pub fn new(context: &GatewayContext, sources: &[SourceSection]) -> Self {
        let catalogues = ReferenceStore::new(context);
        let puller = |source: &SourceSection| ReferenceConnector::new(&context.hub, source.clone(), catalogues.clone());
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

/// Longest pause after a failure. Every attempt downloads the whole catalogue from a public server.
const RETRY_MAX_S: u64 = 3_600;

/// Keeps a catalogue up to date from the file or URL of a `[[reference]]` section.
#[derive(Clone)]
struct ReferenceConnector {
    config: SourceSection,
    catalogues: ReferenceStore,
    handle: ConnectorHandle,
    /// The file when it was last loaded.
    loaded: Option<FileStamp>,
}

impl Connector for ReferenceConnector {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        match self.config.parse_location().map_err(Problem::new)? {
            SourceLocation::File(path) => self.loaded = Some(block_in_place(|| self.import_file_if_changed(path))?),
            SourceLocation::Download(url) => self.download_and_import(&url).await?,
        }
        Ok(StepProgress::Idle)
    }
}

impl ReferenceConnector {
    fn new(hub: &HubInfo, config: SourceSection, catalogues: ReferenceStore) -> Self {
        let handle = config.create_handle(hub, "reference", URL_EVERY_S, RETRY_MAX_S);
        Self { config, catalogues, handle, loaded: None }
    }

    fn import_file_if_changed(&self, path: &Path) -> Result<FileStamp, ConnectorFailure> {
        let unreadable = |error| unreadable_file_error(path, error);
        let stamp = read_file_stamp(path).map_err(unreadable)?;
        if self.loaded != Some(stamp) {
            self.catalogues.import(File::open(path).map_err(unreadable)?, false)?;
        }
        Ok(stamp)
    }

    async fn download_and_import(&self, url: &Url) -> Result<(), ConnectorFailure> {
        let downloader = Downloader::new(&self.handle, url, self.config.egress(), None)?;
        let response = downloader.download_list(url, &HeaderMap::new(), FILE_BYTES_MAX).await?;
        block_in_place(|| self.catalogues.import(io::Cursor::new(response.body), false))?;
        Ok(())
    }
}

/// Default polling interval for URLs, in seconds. Catalogues are large and change slowly.
const URL_EVERY_S: u64 = SECONDS_PER_DAY;

/// Validates the sections. The error names the invalid section and the reason.
pub fn check_sources(sources: &[SourceSection]) -> Result<(), String> {
    check_sections("reference", "cresset reference import", sources, |source| source.parse_location().err())
}
