//! Judges the age of the last good backup, for `status`, `doctor`, the metrics and the console.

use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::{SECONDS_PER_DAY, UnixSeconds};
use cresset_protocol::limits::CLOCK_SKEW_SECONDS_MAX;

use super::StatusService;
use super::checks::Finding;

const CHECK: &str = "backup";
/// Daily backups, and one day of grace.
const AGE_MAX_S: u64 = 2 * SECONDS_PER_DAY;
const REMEDY: &str = "run `cresset backup DIRECTORY` daily, as cresset-backup.timer does";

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
        let last = self.disk.last_backup_time();
        (last.is_some() || !self.store.is_postgres()).then(|| check_backup_age(last, self.log.now()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::status::checks::Verdict;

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
