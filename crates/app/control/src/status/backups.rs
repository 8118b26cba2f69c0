//! Judges the last backup and the last verification, for `status`, `doctor`, the metrics and the console.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use cresset_hub::text::{escape_untrusted, format_utc_time};
use cresset_protocol::domain;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;
use data_encoding::HEXLOWER;

use super::StatusService;
use super::checks::Finding;

const CHECK: &str = "backup";
/// Daily backups, and one day of grace.
const AGE_MAX_S: u64 = 2 * SECONDS_PER_DAY;
const REMEDY: &str = "run `cresset hub backup DIRECTORY` daily, as cresset-backup.timer does";
const VERIFICATION_REMEDY: &str = "make a new backup, delete those that still fail, and repeat that check; if the \
    directory is no longer used, delete that marker from the fence directory";
const MARKER_PREFIX: &str = "failed-backup-";

/// A stage of `backup --verify`. Each has its own marker for each backup directory, so that no other check can hide a
/// failure.
#[derive(Clone, Copy, Debug)]
pub enum VerificationStage {
    /// Every file is there and unchanged.
    Digests,
    /// The token opens every object.
    Token,
    /// The recovery file opens every object.
    RecoveryKey,
}

impl VerificationStage {
    /// Records that this stage has failed, in a file that names the directory. On a full disk it stays empty, and counts too.
    pub fn record_failure(self, fence_dir: &Path, backup_dir: &Path) -> io::Result<()> {
        fs::write(self.marker_path(fence_dir, backup_dir), backup_dir.display().to_string())
    }

    /// Forgets an earlier failure of this stage in the same directory.
    pub fn record_success(self, fence_dir: &Path, backup_dir: &Path) -> io::Result<()> {
        match fs::remove_file(self.marker_path(fence_dir, backup_dir)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    fn marker_path(self, fence_dir: &Path, backup_dir: &Path) -> PathBuf {
        let stage = match self {
            Self::Digests => "digests",
            Self::Token => "token",
            Self::RecoveryKey => "recovery-key",
        };

        // Links are not resolved, because the name must be the same while the directory is missing.
        let normalised = PathBuf::from_iter(backup_dir.components());
        let digest = HEXLOWER.encode(&domain::NATIVE.digest(&[normalised.as_os_str().as_encoded_bytes()]));
        fence_dir.join(format!("{MARKER_PREFIX}{stage}-{digest:.16}"))
    }
}

/// Warns of each stage of `backup --verify` that failed when it last ran for a directory on this machine.
pub fn list_failed_verifications(fence_dir: &Path) -> Vec<Finding> {
    let entries = fs::read_dir(fence_dir).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    let mut markers = Vec::from_iter(names.filter(|name| name.starts_with(MARKER_PREFIX)));
    markers.sort();
    markers.iter().map(|marker| describe_failed_verification(fence_dir, marker)).collect()
}

fn describe_failed_verification(fence_dir: &Path, marker: &str) -> Finding {
    let place = match fs::read_to_string(fence_dir.join(marker)) {
        Ok(backup_dir) if !backup_dir.is_empty() => format!(" in {backup_dir}"),
        _ => String::new(),
    };
    let finding = format!("the last verification of the backups failed{place} (marker {marker})");
    Finding::warn(CHECK, escape_untrusted(&finding), VERIFICATION_REMEDY)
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
    /// Lists the failed verifications, and judges the age of this hub's last good backup.
    pub fn check_backups(&self) -> Vec<Finding> {
        let mut findings = list_failed_verifications(self.log.data_dir.fence_dir());

        // PostgreSQL's own tools may be in use.
        let last = self.disk.last_backup_time();
        if last.is_some() || !self.store.is_postgres() {
            findings.push(check_backup_age(last, self.log.now()));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::checks::Verdict;

    #[test]
    fn a_failed_verification_is_reported_until_the_same_check_passes() {
        let folder = tempfile::tempdir().unwrap();
        let fence_dir = folder.path();
        let off_site = Path::new("/mnt/off-site");
        VerificationStage::RecoveryKey.record_failure(fence_dir, off_site).unwrap();

        VerificationStage::RecoveryKey.record_success(fence_dir, Path::new("/var/backups")).unwrap();
        VerificationStage::Digests.record_success(fence_dir, off_site).unwrap();
        VerificationStage::Token.record_success(fence_dir, off_site).unwrap();
        let failures = list_failed_verifications(fence_dir);
        assert!(failures[0].finding.contains("in /mnt/off-site (marker failed-backup-recovery-key-"), "{failures:?}");

        VerificationStage::RecoveryKey.record_success(fence_dir, Path::new("/mnt/off-site/")).unwrap();
        assert!(list_failed_verifications(fence_dir).is_empty());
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
