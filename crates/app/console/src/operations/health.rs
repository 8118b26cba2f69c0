//! The checks of the health page. Unlike `cresset status`, they reveal no counts of stored or pending objects.

use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, StoreMaintenance};
use cresset_control::status::StatusService;
use cresset_control::status::checks::{Finding, Verdict, clock, connections, deadline};
use cresset_feeds::BlockLists;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY};
use cresset_gateway::TargetStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, SigningStatus};
use cresset_hub::text::span;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::membership::roster::PqCustody;
use cresset_ui::text::sentence;

use super::status::{HealthCheck, HealthLevel, connection_remedy};

/// Backup age that causes a warning: daily backups, plus one day of grace.
const BACKUP_AGE_MAX_S: u64 = 2 * SECONDS_PER_DAY;

pub(super) fn of_hub(
    lifecycle: &LifecycleService,
    disk: &StoreMaintenance,
    status: &StatusService,
) -> Vec<HealthCheck> {
    let log = &lifecycle.log;
    let now = log.now();
    let mut checks = vec![signing(log), token(lifecycle), storage(disk)];
    let peers = status.peers().peers;
    checks.extend(connections(&peers).into_iter().chain([clock(&peers, now)]).map(of_finding));
    checks.extend(status.deadlines().iter().map(|one| of_finding(deadline(one, now))));

    // PostgreSQL may be backed up with its own tools, which the hub cannot detect.
    if disk.database_dir().is_some() || disk.last_backup().is_some() {
        checks.push(last_backup(log, disk));
    }

    let notice = |fault: String| check("Notice", HealthLevel::Warning, fault, "run `cresset doctor` for details");
    checks.extend(status.faults(now).into_iter().map(notice));
    checks
}

fn of_finding(found: Finding) -> HealthCheck {
    let verdict = match found.verdict {
        Verdict::Ok => HealthLevel::Ok,
        Verdict::Warn => HealthLevel::Warning,
        Verdict::Fail => HealthLevel::Fault,
    };
    check(&sentence(found.check), verdict, found.finding, found.remedy.unwrap_or_default())
}

/// Returns a warning if the connection is failing.
pub(super) fn of_connection(target: TargetStatus) -> Option<HealthCheck> {
    let finding = format!("`{}` ({}): {}", target.name, target.kind, target.error.as_ref()?.message);
    Some(check("Connection", HealthLevel::Warning, finding, &connection_remedy(&target)))
}

pub(super) fn of_block_lists(lists: &BlockLists) -> Result<Vec<HealthCheck>, ServiceError> {
    let warning = |finding: &str, remedy: &str| check("Block lists", HealthLevel::Warning, finding, remedy);
    let growth = (!lists.waiting().is_empty())
        .then(|| warning("a source suddenly added many values, which await an operator's approval", GROWTH_REMEDY));
    let pap = lists.pap_withholds_newest()?.then(|| warning(PAP_FINDING, PAP_REMEDY));
    Ok(growth.into_iter().chain(pap).collect())
}

fn signing(log: &LocalLog) -> HealthCheck {
    let remedy = "publishes are queued until signing resumes; see `cresset status`";
    match status::signing(log) {
        SigningStatus::Open => healthy("Signing", "the hub is signing new log entries"),
        SigningStatus::Stopped(state) => check("Signing", HealthLevel::Fault, state, remedy),
    }
}

fn token(lifecycle: &LifecycleService) -> HealthCheck {
    match (lifecycle.keys.trouble(), lifecycle.keys.pq_custody()) {
        (Some(trouble), _) => {
            check("Token", HealthLevel::Fault, trouble, "`cresset doctor` tests the token and its PIN")
        }
        (None, PqCustody::Token) => healthy("Token", "the token responds, and holds the post-quantum keys"),
        (None, PqCustody::Software) => healthy("Token", "the token responds; post-quantum keys are in software"),
    }
}

fn storage(disk: &StoreMaintenance) -> HealthCheck {
    if let DiskState::Faulty(state) = disk.disk() {
        return check("Disk", HealthLevel::Fault, state, "`cresset doctor` checks the disk and the data keys");
    }
    let Some(directory) = disk.database_dir() else {
        return healthy("Disk", "PostgreSQL accepts writes; monitor free space and backups on its server");
    };

    let free = match rustix::fs::statvfs(directory) {
        Ok(space) => space.f_bavail.saturating_mul(space.f_frsize),
        Err(error) => {
            return check("Disk", HealthLevel::Warning, error.to_string(), "`cresset doctor` checks the disk");
        }
    };

    let verdict = match free {
        0..DISK_FAIL_BYTES => HealthLevel::Fault,
        DISK_FAIL_BYTES..DISK_WARN_BYTES => HealthLevel::Warning,
        _ => HealthLevel::Ok,
    };
    let remedy = "free up disk space, or lower `relay_bytes` in `[storage]`";
    check("Disk", verdict, format!("{} GiB free", free >> 30), remedy)
}

fn last_backup(log: &LocalLog, disk: &StoreMaintenance) -> HealthCheck {
    let remedy = "run `cresset backup DIRECTORY` daily";
    let Some(time) = disk.last_backup() else {
        return check("Backup", HealthLevel::Warning, "no backup has been made", remedy);
    };
    let age = log.now().0.saturating_sub(time);
    let verdict = if age > BACKUP_AGE_MAX_S { HealthLevel::Warning } else { HealthLevel::Ok };
    check("Backup", verdict, format!("the last backup is {} old", span(age)), remedy)
}

fn healthy(name: &str, finding: &str) -> HealthCheck {
    check(name, HealthLevel::Ok, finding, "")
}

fn check(name: &str, verdict: HealthLevel, finding: impl Into<String>, remedy: &str) -> HealthCheck {
    let remedy = (verdict != HealthLevel::Ok).then(|| remedy.to_owned());
    HealthCheck { name: name.to_owned(), verdict, finding: finding.into(), remedy }
}
