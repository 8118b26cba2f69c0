//! Checking the store, and backing it up.
//!
//! The checks and repairs are used both by the running hub and by offline commands.

pub mod backup;
pub mod types;

use std::path::Path;
use std::sync::Arc;

use axum::Router;
use cresset_api::routes::{require_absolute_path, run_blocking};
use cresset_api::{ApiError, Call, Operation, Routes};
use cresset_attachments::{AttachmentService, ContentDamage};
use cresset_crypto::Verifier;
use cresset_hub::catalog::unreadable;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::renewal::update_escrow_if_token_works;
use cresset_hub::lifecycle::{LifecycleService, own_envelopes};
use cresset_hub::log::LocalLog;
use cresset_hub::log::events::collect_due_events;
use cresset_protocol::ids::{LogId, ObjectUuid};
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::sync::directory::LogDirectory;
use cresset_provenance::fsck::{
    DamageKind, FsckOptions, FsckProgress, FsckReport, RepairAction, RepairOutcome, StoreFinding,
};
use cresset_provenance::logs::StoredHead;
use cresset_provenance::unreadable::{KeyAccess, UnreadableCounts};
use cresset_provenance::{StorageProblem, Store, StoreError, StoreOptions};
use parking_lot::Mutex;

use self::types::{
    ATTACHMENT_PART, BackupRequest, BackupResponse, DiskState, FsckFinding, FsckResponse, FsckState, RepairResponse,
};

/// Checks and backs up the store.
#[derive(Clone)]
pub struct StoreMaintenance {
    pub(super) store: Arc<Store>,
    pub(super) log: Arc<LocalLog>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) attachments: Arc<AttachmentService>,
    /// The state of the running or most recent check.
    pub(super) inspection: Arc<Mutex<FsckState>>,
}

/// Response: the progress of a check of the store, and what the last one found.
pub const FSCK_STATE: Operation<(), FsckState> = Operation::get("/v1/fsck");

/// Response: starts a check of the store, unless one is running; as `GET /v1/fsck`.
pub const START_FSCK: Operation<(), FsckState> = Operation::post_query("/v1/fsck");

/// Request: `{"directory": "/absolute/path"}`, and optionally `keep_s`.
/// Response: a backup is written there and read back (8.11). `faulty` is true if it cannot be relied on. With `keep_s`,
/// backups older than that many seconds are deleted, and `pruned` has the names `deleted` and `kept`; if it is absent,
/// `warnings` says why.
pub const BACK_UP: Operation<BackupRequest, BackupResponse> =
    Operation::post("/v1/backup").recorded_as(ActionKind::Backup).naming("directory").without_deadline();

pub(crate) fn routes(disk: StoreMaintenance) -> Router {
    Routes::new(disk)
        .blocking(FSCK_STATE, |disk, _, ()| Ok(disk.inspection.lock().clone()))
        .blocking(START_FSCK, start_fsck)
        .awaiting(BACK_UP, back_up_running_hub)
        .finish()
}

/// Starts a store check in the background, unless one is running.
fn start_fsck(control: &StoreMaintenance, _: &Call, (): ()) -> Result<FsckState, ServiceError> {
    let mut state = control.inspection.lock();
    if !state.running {
        *state = FsckState { running: true, ..FsckState::default() };
        let control = control.clone();
        cresset_tasks::spawn_blocking(move || {
            let report = control.run_fsck();

            let mut state = control.inspection.lock();
            state.running = false;
            match report {
                Ok(report) => state.report = Some(report),
                Err(error) => state.failure = Some(error),
            }
        });
    }
    Ok(state.clone())
}

async fn back_up_running_hub(
    control: StoreMaintenance,
    _: Call,
    request: BackupRequest,
) -> Result<BackupResponse, ApiError> {
    let StoreMaintenance { store, log, lifecycle, attachments, .. } = control;

    let directory = require_absolute_path(&request.directory)?;
    let task = run_blocking(move || {
        update_escrow_if_token_works(&lifecycle);

        // Unsealed activity records would be sealed again after a restore, and auditors would count them twice.
        collect_due_events(&log);
        Ok(backup::back_up(&store, &log.data_dir, attachments.directory(), &directory, log.now(), request.keep_s)?)
    });
    Ok(task.await?)
}

/// The message and remedy for missing files of this hub's attachments.
pub fn describe_missing_attachments_and_remedy(count: u64) -> Option<(String, &'static str)> {
    let remedy = "`cresset log fsck` names them; copy their files back from attachments/ in a backup directory";
    (count > 0).then(|| (format!("the content of {count} own attachment(s) is missing"), remedy))
}

/// Free space below which a warning is reported, and below which the check fails.
pub const DISK_WARN_BYTES: u64 = 10 << 30;
pub const DISK_FAIL_BYTES: u64 = 1 << 30;

impl StoreMaintenance {
    /// Checks the store and then the attachments, and reports its progress in `inspection`. Blocks the thread.
    fn run_fsck(&self) -> Result<FsckResponse, String> {
        let directory = self.log.membership.snapshot().directory.clone();
        let scope = StoreCheckScope { directory: &directory, own: self.log.id };
        let result = scope.check_store(&self.store, &|progress| {
            let mut state = self.inspection.lock();
            progress.part.clone_into(&mut state.part);
            state.done = progress.done;
            state.total = progress.total;
        });
        let report = result.map_err(|error| error.to_string())?;

        *self.inspection.lock() = FsckState { running: true, part: "attachments".to_owned(), ..FsckState::default() };
        let mut response = build_fsck_response(&self.store, &report);
        match self.attachments.find_damaged_own_attachments() {
            Ok(damaged) => response.findings.extend(damaged.into_iter().map(build_attachment_finding)),
            Err(error) if response.findings.is_empty() => return Err(error.to_string()),
            // If the attachments cannot be checked, still report the damage that was found in the store.
            Err(_) => {}
        }
        Ok(response)
    }

    /// The directory of the embedded database; `None` on PostgreSQL.
    pub fn database_dir(&self) -> Option<&Path> {
        (!self.store.is_postgres()).then(|| self.store.path())
    }

    /// When the last backup was made, in POSIX seconds.
    pub fn last_backup_time(&self) -> Option<u64> {
        backup::read_last_backup_time(&self.store)
    }

    /// The state of the disk, with a remedy if it has a problem.
    pub fn assess_disk_state(&self) -> DiskState {
        DiskState::Faulty(match self.store.trouble() {
            Some(StorageProblem::Full) => {
                "full: nothing is logged and no withdrawal is applied until space is freed; stored data is still served"
                    .to_owned()
            }
            Some(StorageProblem::Damaged { detail }) => {
                format!("damaged: stop the node and run `cresset log fsck --repair` ({detail})")
            }
            Some(StorageProblem::Refused { detail }) => {
                format!(
                    "refuses writes: check the disk; the node retries automatically. If this recurs, stop the node and run \
                     `cresset log fsck --repair` ({detail})"
                )
            }
            None if self.log.disk.is_full() => {
                "full: publishing and receiving wait until space is freed; reads, withdrawals and revocations go on; \
                 an object whose new version waits is not served"
                    .to_owned()
            }
            None => match self.store.logs.gaps() {
                Ok(gaps) if gaps.is_empty() => return DiskState::Works,
                Ok(gaps) => format!("{} damaged ranges are being fetched again from peers", gaps.len()),
                Err(error) => format!("cannot be read: {}", error.with_causes()),
            },
        })
    }

    /// Warns if the disk is full or nearly so. The text does not change with each write, because it is also logged.
    pub(super) fn format_space_warning(&self) -> Option<String> {
        if self.disk_problem_label() == Some("full")
            && let DiskState::Faulty(state) = self.assess_disk_state()
        {
            return Some(format!("the disk is {state}"));
        }

        let is_low = self.log.disk.free_bytes().ok()? < DISK_FAIL_BYTES;
        is_low.then(|| {
            format!(
                "the disk has less than {} GiB free: free some space, or publishing and receiving will stop",
                DISK_FAIL_BYTES >> 30
            )
        })
    }

    /// Counts the stored items that cannot be read.
    pub fn count_unreadable(&self) -> UnreadableCounts {
        self.store.unreadable()
    }

    pub(super) fn format_unreadable_warning(&self) -> Option<String> {
        unreadable::describe_unreadable_counts(self.count_unreadable())
            .map(|summary| format!("{summary}: {}", unreadable::REMEDY))
    }

    /// The disk's problem as a metric label.
    pub(super) fn disk_problem_label(&self) -> Option<&'static str> {
        let problem = self.store.trouble().or_else(|| self.log.disk.is_full().then_some(StorageProblem::Full));
        problem.map(|trouble| match trouble {
            StorageProblem::Full => "full",
            StorageProblem::Damaged { .. } => "damaged",
            StorageProblem::Refused { .. } => "refused",
        })
    }
}

/// The roster data that a store check needs to verify signatures.
#[derive(Clone, Copy)]
pub struct StoreCheckScope<'a> {
    /// All logs of the consortium.
    pub directory: &'a LogDirectory,
    /// The log that this hub writes.
    pub own: LogId,
}

impl StoreCheckScope<'_> {
    /// Checks an open store.
    pub fn check_store(
        self,
        store: &Store,
        progress: &(dyn Fn(FsckProgress<'_>) + Sync),
    ) -> Result<FsckReport, StoreError> {
        let is_signed = |log: &LogId, head: &StoredHead| self.has_valid_head_signature(log, head);
        store.fsck(&self.build_fsck_options(&is_signed, progress))
    }

    /// Repairs a database that no process has open.
    pub fn repair_store(
        self,
        path: &Path,
        keys: KeyAccess,
        progress: &(dyn Fn(FsckProgress<'_>) + Sync),
    ) -> Result<(Store, RepairOutcome), StoreError> {
        let is_signed = |log: &LogId, head: &StoredHead| self.has_valid_head_signature(log, head);
        let (store, repair) = Store::repair_with(
            path,
            &StoreOptions::default(),
            &self.build_fsck_options(&is_signed, progress),
            Some(keys),
        )?;
        if repair.lost_something() {
            let leaves = match store.logs.log_size(&self.own) {
                // The first leaf was lost, so the log must be recovered as a whole.
                Err(StoreError::UnknownLog { .. }) => 0,
                size => size?.0,
            };
            own_envelopes::add_pending_leaves(&store, 0..leaves)?;
        }
        Ok((store, repair))
    }

    fn build_fsck_options<'p>(
        self,
        is_signed: &'p (dyn Fn(&LogId, &StoredHead) -> bool + Sync),
        progress: &'p (dyn Fn(FsckProgress<'_>) + Sync),
    ) -> FsckOptions<'p> {
        FsckOptions { consortium: *self.directory.consortium(), own: self.own, is_signed, progress }
    }

    fn has_valid_head_signature(self, log: &LogId, head: &StoredHead) -> bool {
        let known = self.directory.log(log);
        known.is_some_and(|known| {
            known.parse_note(&head.note).and_then(|note| known.verify_note(note, &Verifier)).is_ok()
        })
    }
}

/// Builds the API response for a store check.
pub fn build_fsck_response(store: &Store, report: &FsckReport) -> FsckResponse {
    FsckResponse {
        leaves: report.leaves,
        heads: report.heads,
        openings: report.openings,
        envelopes: report.envelopes,
        objects: report.objects,
        findings: report.findings.iter().map(|finding| describe_finding(store, finding)).collect(),
        unreadable_objects: store.unreadable().objects,
        not_decrypted: None,
        repair: None,
    }
}

/// Builds the API response for a repair, including the remaining findings.
pub fn build_repair_response(store: &Store, repair: &RepairOutcome, discarded: u64) -> FsckResponse {
    let corrected = repair.corrected.iter().map(|byte| format!("{}:{}", byte.file, byte.offset));
    let done = RepairResponse {
        corrected: corrected.collect(),
        dropped: repair.dropped.iter().map(ToString::to_string).collect(),
        found: repair.found.findings.len(),
        set_aside: repair.set_aside.as_ref().map(|path| path.display().to_string()),
        discarded,
    };
    FsckResponse { repair: Some(done), ..build_fsck_response(store, &repair.left) }
}

fn describe_finding(store: &Store, finding: &StoreFinding) -> FsckFinding {
    FsckFinding {
        log: finding.log.map(|log| store.logs.log(&log).map_or_else(|_| log.to_string(), |record| record.origin)),
        part: finding.part.to_string(),
        first: finding.range.as_ref().map(|range| range.start),
        end: finding.range.as_ref().map(|range| range.end),
        fault: finding.fault.to_string(),
        remedy: finding.remedy.to_string(),
        backup_only: finding.remedy == RepairAction::Backup,
    }
}

/// The finding for a missing or damaged file of one of this hub's attachments.
fn build_attachment_finding((id, damage): (ObjectUuid, ContentDamage)) -> FsckFinding {
    let fault = match damage {
        ContentDamage::Missing => DamageKind::Missing,
        ContentDamage::Wrong => DamageKind::Wrong,
    };
    FsckFinding {
        log: None,
        part: ATTACHMENT_PART.to_owned(),
        first: None,
        end: None,
        fault: fault.to_string(),
        remedy: format!("copy attachments/{}.own back from a backup directory", id.hyphenated()),
        backup_only: true,
    }
}
