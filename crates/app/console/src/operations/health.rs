//! The checks of the health page. Unlike `cresset status`, they reveal no counts of stored or pending objects.

use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, StoreMaintenance};
use cresset_control::status::StatusService;
use cresset_control::status::checks::{Finding, Verdict, check_clocks, check_connections, check_deadline};
use cresset_feeds::BlockLists;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY};
use cresset_gateway::TargetStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, SigningStatus};
use cresset_protocol::membership::roster::PqCustody;
use cresset_ui::text::capitalise_first_letter;

use super::status::{HealthCheck, HealthLevel, suggest_connection_remedy};

pub(super) fn run_core_health_checks(
    lifecycle: &LifecycleService,
    disk: &StoreMaintenance,
    status: &StatusService,
) -> Vec<HealthCheck> {
    let log = &lifecycle.log;
    let now = log.now();
    let mut checks = vec![check_signing(log), check_key_token_health(lifecycle, status), check_storage(disk)];
    let peers = status.list_peers().peers;
    checks
        .extend(check_connections(&peers).into_iter().chain([check_clocks(&peers, now)]).map(convert_to_health_check));
    checks.extend(status.collect_deadlines().iter().map(|one| convert_to_health_check(check_deadline(one, now))));
    checks.extend(status.check_backups().into_iter().map(convert_to_health_check));

    let notice = |fault: String| new_check("Notice", HealthLevel::Warning, fault, "run `cresset doctor` for details");
    checks.extend(status.collect_console_warnings(now).into_iter().map(notice));
    checks
}

fn convert_to_health_check(found: Finding) -> HealthCheck {
    let verdict = match found.verdict {
        Verdict::Ok => HealthLevel::Ok,
        Verdict::Warn => HealthLevel::Warning,
        Verdict::Fail => HealthLevel::Fault,
    };
    new_check(&capitalise_first_letter(found.check), verdict, found.finding, found.remedy.unwrap_or_default())
}

/// Returns a warning if the connection is failing.
pub(super) fn build_warning_for_failing_connection(target: TargetStatus) -> Option<HealthCheck> {
    let finding = format!("`{}` ({}): {}", target.name, target.kind, target.error.as_ref()?.message);
    Some(new_check("Connection", HealthLevel::Warning, finding, &suggest_connection_remedy(&target)))
}

pub(super) fn check_block_lists(lists: &BlockLists) -> Result<Vec<HealthCheck>, ServiceError> {
    let warning = |finding: &str, remedy: &str| new_check("Block lists", HealthLevel::Warning, finding, remedy);
    let growth = (!lists.waiting_sources().is_empty())
        .then(|| warning("a source suddenly added many values, which await an operator's approval", GROWTH_REMEDY));
    let pap = lists.are_newest_withheld_by_pap()?.then(|| warning(PAP_FINDING, PAP_REMEDY));
    Ok(growth.into_iter().chain(pap).collect())
}

fn check_signing(log: &LocalLog) -> HealthCheck {
    let remedy = "publishes are queued until signing resumes; see `cresset status`";
    match status::current_signing_status(log) {
        SigningStatus::Open => new_healthy_check("Signing", "the hub is signing new log entries"),
        SigningStatus::Stopped(state) => new_check("Signing", HealthLevel::Fault, state, remedy),
    }
}

fn check_key_token_health(lifecycle: &LifecycleService, status: &StatusService) -> HealthCheck {
    match (status.describe_token_problem(), lifecycle.keys.pq_custody()) {
        (Some(trouble), _) => {
            new_check("Token", HealthLevel::Fault, trouble, "`cresset doctor` tests the token and its PIN")
        }
        (None, PqCustody::Token) => new_healthy_check("Token", "the token responds, and holds the post-quantum keys"),
        (None, PqCustody::Software) => {
            new_healthy_check("Token", "the token responds; post-quantum keys are in software")
        }
    }
}

fn check_storage(disk: &StoreMaintenance) -> HealthCheck {
    if let DiskState::Faulty(state) = disk.assess_disk_state() {
        return new_check("Disk", HealthLevel::Fault, state, "`cresset doctor` checks the disk and the data keys");
    }
    let Some(directory) = disk.database_dir() else {
        return new_healthy_check("Disk", "PostgreSQL accepts writes; monitor free space and backups on its server");
    };

    let free = match rustix::fs::statvfs(directory) {
        Ok(space) => space.f_bavail.saturating_mul(space.f_frsize),
        Err(error) => {
            return new_check("Disk", HealthLevel::Warning, error.to_string(), "`cresset doctor` checks the disk");
        }
    };

    let verdict = match free {
        0..DISK_FAIL_BYTES => HealthLevel::Fault,
        DISK_FAIL_BYTES..DISK_WARN_BYTES => HealthLevel::Warning,
        _ => HealthLevel::Ok,
    };
    let remedy = "free up disk space, or lower `relay_bytes` in `[storage]`";
    new_check("Disk", verdict, format!("{} GiB free", free >> 30), remedy)
}

fn new_healthy_check(name: &str, finding: &str) -> HealthCheck {
    new_check(name, HealthLevel::Ok, finding, "")
}

fn new_check(name: &str, verdict: HealthLevel, finding: impl Into<String>, remedy: &str) -> HealthCheck {
    let remedy = (verdict != HealthLevel::Ok).then(|| remedy.to_owned());
    HealthCheck { name: name.to_owned(), verdict, finding: finding.into(), remedy }
}
