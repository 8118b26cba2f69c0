//! The checks of the health page. Unlike `cresset status`, they reveal no counts of stored or pending objects.

use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, Disk};
use cresset_control::status::Status;
use cresset_control::status::types::{PeerAnswer, PeerStatus, Session};
use cresset_feeds::BlockLists;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::lifecycle::renewal::certificate::{self, WARN_SECONDS};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, Signing};
use cresset_hub::text::span;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::membership::snapshot::Validity;

use super::status::{Check, Connection, Verdict};

/// A daily backup may be late by a day.
const BACKUP_AGE_MAX_S: u64 = 2 * 86_400;
/// Warn early enough for the officers to sign the next roster.
const ROSTER_WARN_S: u64 = 30 * 86_400;

pub(super) fn of_hub(log: &LocalLog, lifecycle: &Lifecycle, disk: &Disk, status: &Status) -> Vec<Check> {
    let now = log.now();
    let mut checks = vec![signing(log), token(lifecycle), storage(disk), expiry(lifecycle, now), roster(log)];
    // PostgreSQL may be backed up with its own tools, which the hub cannot detect.
    checks.extend((disk.database_dir().is_some() || disk.last_backup().is_some()).then(|| last_backup(log, disk)));
    let notice = |fault: String| check("Notice", Verdict::Warning, fault, "run `cresset doctor` for details");
    checks.extend(status.faults(now).into_iter().map(notice));
    checks
}

pub(super) fn of_peers(peers: &[PeerAnswer]) -> Check {
    let active = || peers.iter().filter(|peer| peer.standing == PeerStatus::Active);
    let away: Vec<&str> =
        active().filter(|peer| peer.connection != Session::Connected).map(|peer| &*peer.domain).collect();
    let remedy = "`cresset peers` shows each connection; the Consortium page has the duty contacts";
    match away.len() {
        0 => check("Other hubs", Verdict::Ok, "every active hub is connected", ""),
        all if all == active().count() => check("Other hubs", Verdict::Fault, "no other hub is connected", remedy),
        _ => check("Other hubs", Verdict::Warning, format!("not connected: {}", away.join(", ")), remedy),
    }
}

/// Returns a warning if the connection is failing.
pub(super) fn of_connection(connection: Connection) -> Option<Check> {
    let finding = format!("`{}` ({}): {}", connection.name, connection.kind, connection.error?);
    Some(check("Connection", Verdict::Warning, finding, &connection.remedy))
}

pub(super) fn of_block_lists(lists: &BlockLists) -> Result<Vec<Check>, ServiceError> {
    let warning = |finding: &str, remedy: &str| check("Block lists", Verdict::Warning, finding, remedy);
    let growth = (!lists.waiting().is_empty())
        .then(|| warning("a source grew suddenly, and its new values wait for an operator", GROWTH_REMEDY));
    let pap = lists.pap_withholds_newest()?.then(|| warning(PAP_FINDING, PAP_REMEDY));
    Ok(growth.into_iter().chain(pap).collect())
}

fn signing(log: &LocalLog) -> Check {
    match status::signing(log) {
        Signing::Open => check("Signing", Verdict::Ok, "the log is open and signs what is published", ""),
        Signing::Stopped(state) => {
            check("Signing", Verdict::Fault, state, "publishes are queued until signing resumes; see `cresset status`")
        }
    }
}

fn token(lifecycle: &Lifecycle) -> Check {
    match (lifecycle.keys.trouble(), lifecycle.keys.pq_custody()) {
        (Some(trouble), _) => check("Token", Verdict::Fault, trouble, "`cresset doctor` tests the token and its PIN"),
        (None, PqCustody::Token) => {
            check("Token", Verdict::Ok, "the token responds, and holds the post-quantum keys", "")
        }
        (None, PqCustody::Software) => {
            check("Token", Verdict::Ok, "the token responds; post-quantum keys are in software", "")
        }
    }
}

fn storage(disk: &Disk) -> Check {
    if let DiskState::Faulty(state) = disk.disk() {
        return check("Disk", Verdict::Fault, state, "`cresset doctor` checks the disk and the data keys");
    }
    let Some(directory) = disk.database_dir() else {
        return check(
            "Disk",
            Verdict::Ok,
            "PostgreSQL accepts writes; monitor free space and backups on its server",
            "",
        );
    };
    let free = match rustix::fs::statvfs(directory) {
        Ok(space) => space.f_bavail.saturating_mul(space.f_frsize),
        Err(error) => return check("Disk", Verdict::Warning, error.to_string(), "`cresset doctor` checks the disk"),
    };
    let verdict = match free {
        0..DISK_FAIL_BYTES => Verdict::Fault,
        DISK_FAIL_BYTES..DISK_WARN_BYTES => Verdict::Warning,
        _ => Verdict::Ok,
    };
    check(
        "Disk",
        verdict,
        format!("{} GiB free", free >> 30),
        "free up disk space, or lower `relay_bytes` in `[storage]`",
    )
}

fn last_backup(log: &LocalLog, disk: &Disk) -> Check {
    let remedy = "run `cresset backup DIRECTORY` daily";
    let Some(time) = disk.last_backup() else {
        return check("Backup", Verdict::Warning, "no backup has been made", remedy);
    };
    let age = log.now().0.saturating_sub(time);
    let verdict = if age > BACKUP_AGE_MAX_S { Verdict::Warning } else { Verdict::Ok };
    check("Backup", verdict, format!("the last backup is {} old", span(age)), remedy)
}

fn expiry(lifecycle: &Lifecycle, now: UnixSeconds) -> Check {
    let expires = certificate::expires(lifecycle);
    let (verdict, finding) = match expires.0.saturating_sub(now.0) {
        0 => (Verdict::Fault, "expired: connections to and from other hubs fail"),
        1..WARN_SECONDS => (Verdict::Warning, "expires soon"),
        _ => (Verdict::Ok, "valid"),
    };
    let remedy = "run `cresset renew --certificate-only`, then `cresset enrol finish` with the file from the officers";
    Check { expires: Some(expires), ..check("Certificate", verdict, finding, remedy) }
}

fn roster(log: &LocalLog) -> Check {
    let roster = log.membership.snapshot().roster.clone();
    let now = log.now();
    let expires = roster.body().expires;
    let (verdict, state) = match roster.validity(now) {
        Validity::Current if expires.0.saturating_sub(now.0) >= ROSTER_WARN_S => (Verdict::Ok, "is in force"),
        Validity::Current => (Verdict::Warning, "expires soon"),
        Validity::Grace => (Verdict::Warning, "has expired, and is within its grace period"),
        Validity::Expired => (Verdict::Fault, "has expired"),
    };
    let remedy = "ask the officers for the next version, then `cresset roster import FILE`";
    Check {
        expires: Some(expires),
        ..check("Roster", verdict, format!("version {} {state}", roster.version()), remedy)
    }
}

fn check(name: &str, verdict: Verdict, finding: impl Into<String>, remedy: &str) -> Check {
    let remedy = (verdict != Verdict::Ok).then(|| remedy.to_owned());
    Check { name: name.to_owned(), verdict, finding: finding.into(), remedy, expires: None }
}
