//! Checking the store, and backing it up.

pub mod backup;
pub mod inspection;

use std::path::PathBuf;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::disk::{BackupAnswer, BackupRequest, FsckState};
use cresset_api::status::DiskState;
use cresset_hub::catalog::unreadable;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_provenance::DiskTrouble;
use cresset_provenance::unreadable::Unreadable;
use parking_lot::{Mutex, MutexGuard};

use self::inspection::{Scope, answer};
use crate::http::{Answer, REQUEST_BYTES_MAX, blocking, read_json};

/// The service behind these routes.
#[derive(Clone)]
pub struct Disk {
    pub(super) log: Arc<LocalLog>,
    pub(super) inspection: Inspection,
}

pub fn routes(control: Disk) -> Router {
    Router::new().route("/v1/fsck", get(state).post(begin)).route("/v1/backup", post(backup)).with_state(control)
}

async fn state(State(control): State<Disk>) -> Json<FsckState> {
    Json(control.fsck_state())
}

async fn begin(State(control): State<Disk>) -> Json<FsckState> {
    Json(control.begin_fsck())
}

async fn backup(State(control): State<Disk>, body: Body) -> Answer<BackupAnswer> {
    Ok(Json(control.back_up(read_json(body, REQUEST_BYTES_MAX).await?).await?))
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
                let directory = control.log.membership.snapshot().directory.clone();
                let scope = Scope { directory: &directory, own: control.log.id };
                let report = scope.look(&control.log.store, &|progress| {
                    let mut state = inspection.lock();
                    progress.part.clone_into(&mut state.part);
                    (state.done, state.total) = (progress.done, progress.total);
                });
                let mut state = inspection.lock();
                state.running = false;
                match report {
                    Ok(report) => state.report = Some(answer(&control.log.store, &report)),
                    Err(error) => state.failure = Some(error.to_string()),
                }
            });
        }
        state.clone()
    }
}

/// Free space below which the disk is worth a warning, and a fault.
pub const DISK_WARN_BYTES: u64 = 10 << 30;
pub const DISK_FAIL_BYTES: u64 = 1 << 30;

impl Disk {
    /// The disk in words, with what to do.
    pub fn disk(&self) -> DiskState {
        let gaps = self.log.store.logs.gaps().map_or(0, |gaps| gaps.len());
        DiskState::Faulty(match self.log.store.trouble() {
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
            None => return DiskState::Works,
        })
    }

    /// What is stored and cannot be read.
    pub fn unreadable(&self) -> Unreadable {
        self.log.store.unreadable()
    }

    /// The same in words, with what to do.
    pub(super) fn unreadable_warning(&self) -> Option<String> {
        unreadable::summary(self.unreadable()).map(|summary| format!("{summary}: {}", unreadable::REMEDY))
    }

    /// Trouble with the disk, for metrics.
    pub(super) fn disk_trouble(&self) -> Option<&'static str> {
        self.log.store.trouble().map(|trouble| match trouble {
            DiskTrouble::Full => "full",
            DiskTrouble::Damaged { .. } => "damaged",
            DiskTrouble::Refused { .. } => "refused",
        })
    }

    /// Writes a backup into a directory on this machine.
    pub async fn back_up(&self, request: BackupRequest) -> Result<BackupAnswer, ServiceError> {
        let directory = PathBuf::from(request.directory);
        if !directory.is_absolute() {
            return Err(ServiceError::usage("the directory must be an absolute path"));
        }
        let log = self.log.clone();
        blocking(move || Ok(backup::back_up(&log.store, log.data_dir.software_keys(), &directory, log.now())?)).await
    }
}
