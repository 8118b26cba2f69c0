//! Exporting an audit bundle.

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::Membership;
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LogId};
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::associate::Matter;
use cresset_provenance::Store;
use cresset_provenance::export::{BackupSelection, BundleScope, LogSelection, OpeningSelection};
use serde::{Deserialize, Serialize};

use super::http::{Answer, REQUEST_BYTES_MAX, read_json};

/// `POST /v1/export` writes an audit bundle into a directory on the hub's machine.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportRequest {
    /// Absolute path of a directory that does not exist yet.
    pub(crate) directory: String,
    /// Generation of the own log whose private records are exported; the current one if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) generation: Option<u32>,
}

/// What was exported.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ExportAnswer {
    /// The directory.
    pub(crate) directory: String,
    /// Files written.
    pub(crate) files: u64,
    /// Leaves, own and mirrored.
    pub(crate) leaves: u64,
}

/// What these routes need.
#[derive(Clone)]
pub(crate) struct Export {
    pub(super) me: HubId,
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
    pub(super) log: Arc<LocalLog>,
}

pub(super) fn routes(control: Export) -> Router {
    Router::new().route("/v1/export", post(export)).with_state(control)
}

async fn export(State(control): State<Export>, body: Body) -> Answer<ExportAnswer> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(control.export(request).await?))
}

impl Export {
    /// Writes an audit bundle.
    pub(crate) async fn export(&self, request: ExportRequest) -> Result<ExportAnswer, ServiceError> {
        let directory = PathBuf::from(&request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let rosters = self.membership.all_rosters();
        let associates = self.membership.snapshot().associates.clone();
        let has_auditor = associates.iter().any(|associate| associate.role.may_read(Matter::Openings));
        let scope = BundleScope {
            consortium: self.log.consortium,
            own: request.generation.map_or(Ok(self.log.id), |generation| self.own_generation(generation))?,
            logs: LogSelection::All,
            openings: OpeningSelection::Private,
            backups: if has_auditor { BackupSelection::Kept } else { BackupSelection::LeftOut },
            rosters: rosters.iter().map(|(version, signed)| (*version, codec::encode(signed))).collect(),
            suspensions: self
                .log
                .data_dir
                .past_suspensions()
                .map_err(|error| ServiceError::internal(error.to_string()))?,
            created: self.log.now(),
        };
        let control = self.clone();
        let target = directory.clone();
        let export = move || control.store.export_bundle(&target, &scope);
        let manifest =
            tokio::task::spawn_blocking(export).await.map_err(|_| ServiceError::internal("the export stopped"))??;
        let logs = self.store.logs()?;
        let leaves = logs.iter().filter_map(|log| self.store.log_size(&log.id).ok());
        Ok(ExportAnswer {
            directory: request.directory,
            files: manifest.files.len() as u64,
            leaves: leaves.map(|size| size.0).sum(),
        })
    }

    /// The log of one generation of this hub.
    fn own_generation(&self, generation: u32) -> Result<LogId, ServiceError> {
        let manifests = self
            .store
            .logs()?
            .into_iter()
            .filter_map(|log| Some((log.id, LogManifest::decode(&log.manifest).ok()?.into_value())));
        let mut own = manifests.filter(|(_, manifest)| manifest.hub == self.me);
        own.find(|(_, manifest)| manifest.origin.generation() == generation).map(|(id, _)| id).ok_or_else(|| {
            ServiceError::usage(format!("this hub holds no generation {generation} of its log"))
                .hint(format!("its current log is {}", self.log.origin))
        })
    }
}
