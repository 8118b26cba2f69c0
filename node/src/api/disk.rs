//! What the control API says about the disk: looks through the store, backups, and logs as static files.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_provenance::fsck::{Fault, Part};
use serde::{Deserialize, Serialize};

use super::{Answer, Api, Asked, REQUEST_BYTES_MAX, asked, read};

/// `GET /v1/fsck` tells how far a look through the store is; `POST` begins one, unless one is under way.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FsckState {
    /// Whether one is under way.
    pub(crate) running: bool,
    /// What is being looked at.
    pub(crate) part: String,
    /// Leaves, envelopes or objects seen of it.
    pub(crate) done: u64,
    /// How many there are, where that is known beforehand.
    pub(crate) total: Option<u64>,
    /// What the last one found.
    pub(crate) report: Option<FsckAnswer>,
    /// Why the last one could not look at all.
    pub(crate) failure: Option<String>,
}

/// What a look through the store found.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FsckAnswer {
    /// Leaves hashed.
    pub(crate) leaves: u64,
    /// Signed heads compared with the tree.
    pub(crate) heads: u64,
    /// Openings compared with their leaves.
    pub(crate) openings: u64,
    /// Envelopes compared with their headers.
    pub(crate) envelopes: u64,
    /// Objects looked at.
    pub(crate) objects: u64,
    /// What is wrong; empty if everything is as it was written.
    pub(crate) findings: Vec<FsckFinding>,
    /// Objects that cannot be read, because their data key or their content is lost.
    #[serde(default)]
    pub(crate) unreadable_objects: u64,
    /// Why payloads were looked for but not decrypted.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) not_decrypted: Option<String>,
    /// What a repair did before that.
    #[serde(skip_serializing_if = "Option::is_none", default)]
    pub(crate) repair: Option<RepairAnswer>,
}

/// One thing that is wrong.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FsckFinding {
    /// Origin of the log that it belongs to.
    pub(crate) log: Option<String>,
    /// What it is: `leaves`, `tiles`, `envelopes`...
    pub(crate) part: String,
    /// First leaf that it concerns.
    pub(crate) first: Option<u64>,
    /// End of the leaves that it concerns, exclusive.
    pub(crate) end: Option<u64>,
    /// `unreadable`, `missing` or `wrong`.
    pub(crate) fault: String,
    /// What brings it back.
    pub(crate) remedy: String,
    /// Whether only a backup has it.
    pub(crate) backup_only: bool,
}

impl FsckFinding {
    /// Whether it is about objects that are there and cannot be decrypted.
    pub(crate) fn is_lost_key(&self) -> bool {
        self.part == Part::Objects.to_string() && self.fault == Fault::Unreadable.to_string()
    }
}

/// What a repair did.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct RepairAnswer {
    /// Wrong bytes that their checksums put right, as `file:offset`.
    pub(crate) corrected: Vec<String>,
    /// Families in which a stretch of rows was unreadable and dropped.
    pub(crate) dropped: Vec<String>,
    /// Findings before the repair.
    pub(crate) found: usize,
    /// The damaged database, if a copy took its place.
    pub(crate) set_aside: Option<String>,
    /// Unreadable objects and documents that were given up.
    #[serde(default)]
    pub(crate) discarded: u64,
}

/// Routes of this part.
pub(super) fn routes() -> Router<Arc<Api>> {
    Router::new()
        .route("/v1/fsck", get(state).post(begin))
        .route("/v1/backup", post(backup))
        .route("/v1/tiles", post(tiles))
        .route("/v1/proof", get(proof))
}

async fn state(State(api): State<Arc<Api>>) -> Json<FsckState> {
    Json(api.hub.fsck_state())
}

async fn begin(State(api): State<Arc<Api>>) -> Json<FsckState> {
    Json(api.hub.begin_fsck())
}

/// `POST /v1/backup` writes a backup into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BackupRequest {
    /// Absolute path. Earlier backups there are built upon.
    pub(crate) directory: String,
}

/// A backup, made or restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct BackupAnswer {
    /// Where it is.
    pub(crate) directory: String,
    /// Its folder there.
    pub(crate) name: String,
    /// Its files.
    pub(crate) files: u64,
    /// Their length in bytes.
    pub(crate) bytes: u64,
    /// Bytes that earlier backups did not have.
    pub(crate) new_bytes: u64,
    /// Leaves of the own log under the last signed head.
    pub(crate) signed_size: u64,
    /// What the backup lacks, or what the restore did not bring back.
    #[serde(default)]
    pub(crate) warnings: Vec<String>,
}

async fn backup(State(api): State<Arc<Api>>, body: Body) -> Answer<BackupAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.back_up(request).await?))
}

/// `POST /v1/tiles` writes a log as static files into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TilesRequest {
    /// Absolute path. An earlier export there is continued.
    pub(crate) directory: String,
    /// Country, domain or origin of the log; this hub's own if absent.
    #[serde(default)]
    pub(crate) origin: Option<String>,
}

/// What was written.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TilesAnswer {
    /// The directory.
    pub(crate) directory: String,
    /// Origin of the log.
    pub(crate) origin: String,
    /// Leaves under the exported checkpoint.
    pub(crate) size: u64,
    /// Files written now.
    pub(crate) written: u64,
    /// Files that were there.
    pub(crate) kept: u64,
}

/// `GET /v1/proof?index=&origin=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ProofQuery {
    /// Index of the leaf.
    pub(crate) index: u64,
    /// Country, domain or origin of the log; this hub's own if absent.
    #[serde(default)]
    pub(crate) origin: Option<String>,
}

/// A proof file.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ProofAnswer {
    /// Its text (C2SP tlog-proof).
    pub(crate) proof: String,
}

async fn tiles(State(api): State<Arc<Api>>, body: Body) -> Answer<TilesAnswer> {
    let body = read(body, REQUEST_BYTES_MAX).await?;
    let request = serde_json::from_slice(&body).map_err(|error| ServiceError::usage(error.to_string()))?;
    Ok(Json(api.hub.export_tiles(request).await?))
}

async fn proof(State(api): State<Arc<Api>>, query: Asked<ProofQuery>) -> Answer<ProofAnswer> {
    Ok(Json(api.hub.proof(asked(query)?)?))
}
