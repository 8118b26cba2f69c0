//! Control routes for the catalogues and aliases.

use std::io::{self, Read};

use axum::body::{Body, BodyDataStream, Bytes};
use axum::extract::{Path, State};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use cresset_api::caller::Caller;
use cresset_api::http::{ApiResult, Params, REQUEST_BYTES_MAX, read_json, run_blocking};
use cresset_api::orders::OperatorActionLog;
use cresset_hub::error::ServiceError;
use cresset_tasks::block_in_place;
use futures::StreamExt;
use serde::Deserialize;
use tokio::runtime::Handle;

use super::parse::FILE_BYTES_MAX;
use super::store::ReferenceStore;
use super::types::{AliasRequest, ReferenceImportResponse, ReferenceStatus};

/// The query of `POST /v1/reference`, whose body is a catalogue.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct ImportQuery {
    #[serde(default)]
    force: bool,
}

/// Reads a request's body in blocking code, without holding all of it.
struct BodyReader {
    chunks: BodyDataStream,
    chunk: Bytes,
}

pub(super) fn build_router(store: ReferenceStore) -> Router {
    Router::new()
        .route("/v1/reference", get(handle_status).post(handle_import))
        .route("/v1/reference/aliases", post(handle_alias_decision))
        .route("/v1/reference/{name}/remove", post(handle_remove_catalogue))
        .with_state(store)
}

async fn handle_status(State(store): State<ReferenceStore>) -> ApiResult<ReferenceStatus> {
    Ok(Json(block_in_place(|| store.load_catalogue()).map_err(ServiceError::from)?.status()))
}

/// Imports the catalogue file that is streamed in the request body, and logs the operator's action.
///
/// This serves `cresset reference import`, which loads reference data such as MITRE ATT&CK. `force` accepts a file
/// that is older or much shorter than the loaded one.
async fn handle_import(
    State(store): State<ReferenceStore>,
    Extension(action_log): Extension<OperatorActionLog>,
    caller: Caller,
    Params(ImportQuery { force }): Params<ImportQuery>,
    body: Body,
) -> ApiResult<ReferenceImportResponse> {
    // The log names the operator by Unix user id, so require one before anything changes.
    let uid = caller.require_uid()?;
    let mut file = BodyReader { chunks: body.into_data_stream(), chunk: Bytes::new() };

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
        action_log.record_action(uid, format!("import reference data: {}", result.catalogue.name), change)
    });
    Ok(Json(result))
}

async fn handle_remove_catalogue(
    State(store): State<ReferenceStore>,
    Extension(action_log): Extension<OperatorActionLog>,
    caller: Caller,
    Path(name): Path<String>,
) -> ApiResult<ReferenceStatus> {
    let uid = caller.require_uid()?;
    let status = block_in_place(|| store.remove(&name))?;
    block_in_place(|| action_log.record_action(uid, format!("remove reference data: {name}"), "removed".to_owned()));
    Ok(Json(status))
}

async fn handle_alias_decision(
    State(store): State<ReferenceStore>,
    Extension(action_log): Extension<OperatorActionLog>,
    caller: Caller,
    body: Body,
) -> ApiResult<ReferenceStatus> {
    let uid = caller.require_uid()?;
    let request: AliasRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let status = block_in_place(|| store.record_alias_decision(&request))?;
    // The record of actions cannot be erased, so it gets no names.
    let change = format!("{} decisions in force", status.aliases.len());
    block_in_place(|| action_log.record_action(uid, format!("{} an alias", request.action.name()), change));
    Ok(Json(status))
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
