//! Reference data: who actors, malware and techniques are, by ATT&CK, MISP's galaxies and this hub's operators.
//!
//! The index holds what each report wrote, and [`ReferenceCatalogue::build_search_terms`] expands a name when it is asked for, so a new catalogue
//! needs no indexing. Catalogues stay at this hub and take nothing from shared objects, so no read policy applies to them.

mod build;
mod catalogue;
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
use std::io::{self, Read};
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::body::{BodyDataStream, Bytes};
use axum::http::HeaderMap;
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_gateway::connector::{Connector, ConnectorFailure, ConnectorHandle, Downloader, StepProgress, StepTrigger};
use cresset_gateway::{GatewayContext, HubFeature, HubInfo, TargetStatus};
use cresset_hub::error::ServiceError;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_tasks::block_in_place;
use futures::StreamExt;
use futures::future::BoxFuture;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use url::Url;

use crate::exploited::ImportQuery;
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
        Routes::new(self.catalogues.clone())
            .blocking(STATUS, |store, _, ()| Ok(store.load_catalogue()?.status()))
            .awaiting(IMPORT, import_catalogue)
            .blocking(REMOVE, remove_catalogue)
            .blocking(DECIDE_ALIAS, decide_alias)
            .finish()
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

/// Reads a request's body in blocking code, without holding all of it.
struct BodyReader {
    chunks: BodyDataStream,
    chunk: Bytes,
}

/// Response: the loaded `catalogues` of actors, malware and techniques, and the `aliases` that operators have added or
/// rejected.
pub(crate) const STATUS: Operation<(), ReferenceStatus> = Operation::get("/v1/reference");

/// Request: a STIX bundle of ATT&CK or the clusters of a MISP galaxy, at most 128 MiB; `force`.
/// Response: loads it, or changes nothing; the `catalogue`, and how many entries were `added` and `removed`.
pub(crate) const IMPORT: Operation<ImportQuery, ReferenceImportResponse> = Operation::post_query("/v1/reference");

/// Response: removes a catalogue; as `GET /v1/reference`.
pub(crate) const REMOVE: Operation<(), ReferenceStatus> = Operation::post_query("/v1/reference/{name}/remove");

/// Request: `topic`, `alias`, and `action`: `add`, `reject` or `reset`.
/// Response: as `GET /v1/reference`.
pub(crate) const DECIDE_ALIAS: Operation<AliasRequest, ReferenceStatus> = Operation::post("/v1/reference/aliases");

/// Imports the catalogue file that is streamed in the request body, and logs the operator's action.
///
/// This serves `cresset reference import`, which loads reference data such as MITRE ATT&CK. `force` accepts a file
/// that is older or much shorter than the loaded one.
async fn import_catalogue(
    store: ReferenceStore,
    call: Call,
    ImportQuery { force }: ImportQuery,
) -> Result<ReferenceImportResponse, ApiError> {
    // The log names the operator by Unix user id, so require one before anything changes.
    let uid = call.caller.require_uid()?;
    let mut file = BodyReader { chunks: call.body.into_data_stream(), chunk: Bytes::new() };

    // Parse on another thread. This task also receives the body, so it must not block while waiting for it.
    let result = run_blocking(move || {
        let result = store.import(&mut file, force);
        // Read and discard the rest. A client that is still sending would otherwise see a closed socket in place of
        // the refusal.
        let _ = io::copy(&mut file.take(FILE_BYTES_MAX as u64), &mut io::sink());
        result
    })
    .await?;

    // The import has succeeded. Record who made it, and what it changed.
    let change = format!("{} added, {} removed{}", result.added, result.removed, if force { ", forced" } else { "" });
    block_in_place(|| {
        call.context.action_log.record_action(uid, format!("import reference data: {}", result.catalogue.name), change)
    });
    Ok(result)
}

fn remove_catalogue(store: &ReferenceStore, call: &Call, (): ()) -> Result<ReferenceStatus, ServiceError> {
    let uid = call.caller.require_uid()?;
    let status = store.remove(call.id())?;
    call.context.action_log.record_action(uid, format!("remove reference data: {}", call.id()), "removed".to_owned());
    Ok(status)
}

fn decide_alias(store: &ReferenceStore, call: &Call, request: AliasRequest) -> Result<ReferenceStatus, ServiceError> {
    let uid = call.caller.require_uid()?;
    let status = store.record_alias_decision(&request)?;

    // The record of actions cannot be erased, so it gets no names.
    let change = format!("{} decisions in force", status.aliases.len());
    call.context.action_log.record_action(uid, format!("{} an alias", request.action.name()), change);
    Ok(status)
}

impl Read for BodyReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.chunk.is_empty() {
            let Some(chunk) = Handle::current().block_on(self.chunks.next()) else { return Ok(0) };
            self.chunk = chunk.map_err(io::Error::other)?;
        }
        let next = self.chunk.split_to(buffer.len().min(self.chunk.len()));
        next.as_ref().read(buffer)
    }
}
