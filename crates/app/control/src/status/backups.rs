//! Judges the last backup and the last verification, for `status`, `doctor`, the metrics and the console.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;

use super::StatusService;
use super::checks::Finding;

const CHECK: &str = "backup";
/// Daily backups, and one day of grace.
const AGE_MAX_S: u64 = 2 * SECONDS_PER_DAY;
const REMEDY: &str = "run `cresset backup DIRECTORY` daily, as cresset-backup.timer does";

/// A stage of `backup --verify`. Each has its own record, so that the nightly check of digests cannot hide a failure to
/// decrypt.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum VerificationStage {
    /// Every file is there and unchanged.
    Digests,
    /// The token or the recovery file opens every object.
    Decryption,
}

impl VerificationStage {
    /// Records that this stage has failed. The record is an empty file, which needs neither a running hub nor disk space.
    pub fn record_failure(self, fence_dir: &Path) -> io::Result<()> {
        match File::create_new(self.marker_path(fence_dir)) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            _ => Ok(()),
        }
    }

    /// Forgets an earlier failure of this stage.
    pub fn record_success(self, fence_dir: &Path) -> io::Result<()> {
        match fs::remove_file(self.marker_path(fence_dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn marker_path(self, fence_dir: &Path) -> PathBuf {
        fence_dir.join(match self {
            Self::Digests => "failed-backup-digests",
            Self::Decryption => "failed-backup-decryption",
        })
    }
}

/// Warns if a stage of `backup --verify` failed when it last ran on this machine.
pub fn find_failed_verification(fence_dir: &Path) -> Option<Finding> {
    if VerificationStage::Digests.marker_path(fence_dir).exists() {
        let remedy = "make a new backup, and run `cresset backup DIRECTORY --verify` again";
        return Some(Finding::warn(CHECK, "the last verification of the backups failed", remedy));
    }
    if VerificationStage::Decryption.marker_path(fence_dir).exists() {
        let remedy = "run `cresset backup DIRECTORY --verify` with --token or --recovery-key again";
        return Some(Finding::warn(CHECK, "the last attempt to decrypt a backup failed", remedy));
    }
    None
}

/// Judges the time of the last good backup, in POSIX seconds.
pub fn check_backup_age(last: Option<u64>, now: UnixSeconds) -> Finding {
    let Some(last) = last else { return Finding::warn(CHECK, "no good backup is on record", REMEDY) };

    let finding = format!("the last good backup is from {}", format_utc_time(last));
    if last > now.0.saturating_add(CLOCK_SKEW_SECONDS_MAX) {
        return Finding::warn(
            CHECK,
            format!("{finding}, which is in the future"),
            "check the clock, and back up again",
        );
    }
    if now.0.saturating_sub(last) > AGE_MAX_S {
        return Finding::warn(CHECK, format!("{finding}, more than two days ago"), REMEDY);
    }
    Finding::ok(CHECK, finding)
}

impl StatusService {
    /// Judges this hub's last good backup. `None` on PostgreSQL before the first, because its own tools may be in use.
    pub fn check_last_backup(&self) -> Option<Finding> {
        if let Some(failure) = find_failed_verification(self.log.data_dir.fence_dir()) {
            return Some(failure);
        }

        let last = self.disk.last_backup_time();
        (last.is_some() || !self.store.is_postgres()).then(|| check_backup_age(last, self.log.now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::checks::Verdict;

    #[test]
    fn a_failed_verification_is_reported_until_the_same_stage_passes() {
        let folder = tempfile::tempdir().unwrap();
        let fence_dir = folder.path();
        for stage in [VerificationStage::Digests, VerificationStage::Digests, VerificationStage::Decryption] {
            stage.record_failure(fence_dir).unwrap();
        }
        assert!(find_failed_verification(fence_dir).unwrap().finding.contains("last verification"));

        VerificationStage::Digests.record_success(fence_dir).unwrap();
        assert!(find_failed_verification(fence_dir).unwrap().finding.contains("to decrypt"));

        VerificationStage::Decryption.record_success(fence_dir).unwrap();
        assert!(find_failed_verification(fence_dir).is_none());
    }

    #[test]
    fn only_a_recent_backup_is_ok() {
        let now = 1_790_000_000;
        for (last, verdict, text) in [
            (Some(now - AGE_MAX_S), Verdict::Ok, "is from 2026-09-19"),
            (Some(now - AGE_MAX_S - 1), Verdict::Warn, "more than two days ago"),
            (Some(now + SECONDS_PER_DAY), Verdict::Warn, "in the future"),
            (None, Verdict::Warn, "no good backup"),
        ] {
            let found = check_backup_age(last, UnixSeconds(now));
            assert!(found.verdict == verdict && found.finding.contains(text), "{found:?}");
        }
    }
}
