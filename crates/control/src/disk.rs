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
use cresset_hub::catalog::unreadable;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::Membership;
use cresset_provenance::unreadable::Unreadable;
use cresset_provenance::{DiskTrouble, Store};
use parking_lot::{Mutex, MutexGuard};

use self::inspection::{Scope, answer};
use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};

/// Routes of this part.
/// What these routes need.
#[derive(Clone)]
pub struct Disk {
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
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
pub const STORE_WORKS: &str = "works";
/// Free space below which the disk is worth a warning, and a fault.
pub const DISK_WARN_BYTES: u64 = 10 << 30;
pub const DISK_FAIL_BYTES: u64 = 1 << 30;

impl Disk {
    /// The disk in words, with what to do.
    pub fn disk(&self) -> String {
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
    pub fn unreadable(&self) -> Unreadable {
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
    pub async fn back_up(&self, request: BackupRequest) -> Result<BackupAnswer, ServiceError> {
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
