//! Control routes for the catalogues and aliases.

use std::io::{self, Read};

use axum::Router;
use axum::body::{BodyDataStream, Bytes};
use cresset_api::routes::run_blocking;
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_tasks::block_in_place;
use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;

use super::parse::FILE_BYTES_MAX;
use super::source::{AliasRequest, ReferenceImportResponse, ReferenceStatus};
use super::store::ReferenceStore;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportQuery {
    #[serde(default)]
    pub(crate) force: bool,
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

pub(crate) fn routes(store: ReferenceStore) -> Router {
    Routes::new(store)
        .blocking(STATUS, |store, _, ()| Ok(store.load_catalogue()?.status()))
        .awaiting(IMPORT, import_catalogue)
        .blocking(REMOVE, remove_catalogue)
        .blocking(DECIDE_ALIAS, decide_alias)
        .finish()
}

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
