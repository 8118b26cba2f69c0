//! Checking the store, and backing it up.

pub(crate) mod backup;
pub(crate) mod inspection;

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_hub::catalog::unreadable;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::Membership;
use cresset_provenance::fsck::{Fault, Part};
use cresset_provenance::unreadable::Unreadable;
use cresset_provenance::{DiskTrouble, Store};
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};

use super::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::control::disk::inspection::{Scope, answer};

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
/// What these routes need.
#[derive(Clone)]
pub(crate) struct Disk {
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
    pub(super) log: Arc<LocalLog>,
    pub(super) inspection: Inspection,
}

pub(super) fn routes(control: Disk) -> Router {
    Router::new().route("/v1/fsck", get(state).post(begin)).route("/v1/backup", post(backup)).with_state(control)
}

async fn state(State(control): State<Disk>) -> Json<FsckState> {
    Json(control.fsck_state())
}

async fn begin(State(control): State<Disk>) -> Json<FsckState> {
    Json(control.begin_fsck())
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

async fn backup(State(control): State<Disk>, body: Body) -> Answer<BackupAnswer> {
    let request = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(control.back_up(request).await?))
}

/// The look that is under way, or the last one.
#[derive(Clone, Default)]
pub(super) struct Inspection(Arc<Mutex<FsckState>>);

impl Inspection {
    fn lock(&self) -> MutexGuard<'_, FsckState> {
        self.0.lock()
    }
}

impl Disk {
    /// How far the look through the store is, and what the last one found.
    pub(crate) fn fsck_state(&self) -> FsckState {
        self.inspection.lock().clone()
    }

    /// Begins to look through the store, unless that is under way.
    pub(crate) fn begin_fsck(&self) -> FsckState {
        let mut state = self.inspection.lock();
        if !state.running {
            *state = FsckState { running: true, ..FsckState::default() };
            let (control, inspection) = (self.clone(), self.inspection.clone());
            tokio::task::spawn_blocking(move || {
                let directory = control.membership.snapshot().directory.clone();
                let scope = Scope { directory: &directory, own: control.log.id };
                let report = scope.look(&control.store, &|progress| {
                    let mut state = inspection.lock();
                    progress.part.clone_into(&mut state.part);
                    (state.done, state.total) = (progress.done, progress.total);
                });
                let mut state = inspection.lock();
                state.running = false;
                match report {
                    Ok(report) => state.report = Some(answer(&control.store, &report)),
                    Err(error) => state.failure = Some(error.to_string()),
                }
            });
        }
        state.clone()
    }
}

/// What status says of a disk without trouble.
pub(crate) const STORE_WORKS: &str = "works";
/// Free space below which the disk is worth a warning, and a fault.
pub(crate) const DISK_WARN_BYTES: u64 = 10 << 30;
pub(crate) const DISK_FAIL_BYTES: u64 = 1 << 30;

impl Disk {
    /// The disk in words, with what to do.
    pub(crate) fn disk(&self) -> String {
        let gaps = self.store.gaps().map_or(0, |gaps| gaps.len());
        match self.store.trouble() {
            Some(DiskTrouble::Full) => {
                "full: nothing is logged until there is room again; what is stored is served".to_owned()
            }
            Some(DiskTrouble::Damaged { detail }) => {
                format!("damaged: stop the node and run `cresset log fsck --repair` ({detail})")
            }
            Some(DiskTrouble::Refused { detail }) => {
                format!(
                    "refuses writes: look at the disk; the node tries again by itself. If this comes back, stop it and run `cresset log fsck --repair` \
                     ({detail})"
                )
            }
            None if gaps > 0 => format!("{gaps} damaged ranges are being fetched again from peers"),
            None => STORE_WORKS.to_owned(),
        }
    }

    /// What is stored and cannot be read.
    pub(crate) fn unreadable(&self) -> Unreadable {
        self.store.unreadable()
    }

    /// The same in words, with what to do.
    pub(super) fn unreadable_warning(&self) -> Option<String> {
        unreadable::summary(self.unreadable()).map(|summary| format!("{summary}: {}", unreadable::REMEDY))
    }

    /// Trouble with the disk, for metrics.
    pub(super) fn disk_trouble(&self) -> Option<&'static str> {
        self.store.trouble().map(|trouble| match trouble {
            DiskTrouble::Full => "full",
            DiskTrouble::Damaged { .. } => "damaged",
            DiskTrouble::Refused { .. } => "refused",
        })
    }
}

impl Disk {
    /// Writes a backup into a directory on this machine.
    pub(crate) async fn back_up(&self, request: BackupRequest) -> Result<BackupAnswer, ServiceError> {
        let directory = PathBuf::from(request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let control = self.clone();
        let work = move || {
            backup::back_up(&control.store, control.log.data_dir.software_keys(), &directory, control.log.now())
        };
        Ok(tokio::task::spawn_blocking(work).await.map_err(|_| ServiceError::internal("the backup stopped"))??)
    }
}
