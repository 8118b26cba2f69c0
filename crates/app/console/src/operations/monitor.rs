//! The health of this hub, other hubs and outside systems. Unlike `cresset status`, it reveals no counts of stored or pending objects.

use std::sync::Arc;

use cresset_control::contacts::{ContactEntry, ContactService};
use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, StoreMaintenance};
use cresset_control::status::StatusService;
use cresset_control::status::checks::{self, Finding, Verdict, check_clocks, check_connections, check_deadline};
use cresset_control::status::types::{PeerConnectionState, PeerResponse, PeerStatus};
use cresset_feeds::BlockLists;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY};
use cresset_gateway::TargetStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, SigningStatus};
use cresset_hub::sync::evidence::MirroredLogStatus;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::PqCustody;
use cresset_ui::text::capitalise_first_letter;

/// Reports locally known status, without network requests.
pub(crate) struct NodeMonitor {
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) log: Arc<LocalLog>,
    pub(super) status: StatusService,
    pub(super) disk: StoreMaintenance,
    pub(super) contacts: ContactService,
    pub(super) block_lists: Arc<BlockLists>,
}

impl NodeMonitor {
    pub(crate) fn run_health_checks(&self) -> Result<Vec<HealthCheck>, ServiceError> {
        let Self { lifecycle, log, status, disk, block_lists, .. } = self;
        let now = log.now();
        let mut checks = vec![check_signing(log), check_key_token_health(lifecycle, status), check_storage(disk)];

        let peers = status.list_peers().peers;
        let mut findings = check_connections(&peers);
        findings.push(check_clocks(&peers, now));
        findings.extend(status.collect_deadlines().iter().map(|deadline| check_deadline(deadline, now)));
        findings.extend(status.check_backups());
        checks.extend(findings.into_iter().map(convert_to_health_check));

        let mut warn = |name: &str, finding: &str, remedy: &str| {
            checks.push(new_check(name, HealthLevel::Warning, finding, remedy))
        };
        for fault in status.collect_console_warnings(now) {
            warn("Notice", &fault, "run `cresset doctor` for details");
        }
        if !block_lists.waiting_sources().is_empty() {
            warn(
                "Block lists",
                "a source suddenly added many values, which await an operator's approval",
                GROWTH_REMEDY,
            );
        }
        if block_lists.are_newest_withheld_by_pap()? {
            warn("Block lists", PAP_FINDING, PAP_REMEDY);
        }
        for target in self.list_connections() {
            let Some(error) = &target.error else { continue };
            warn(
                "Connection",
                &format!("`{}` ({}): {}", target.name, target.kind, error.message),
                &suggest_connection_remedy(&target),
            );
        }

        Ok(checks)
    }

    /// Lists every hub in the roster (the consortium's member list), including this one, sorted by country. Each
    /// row tells an operator whether that hub is connected, whether it has confirmed this hub's log, and whom to
    /// call there.
    pub(crate) fn list_members(&self) -> Result<Vec<MemberHubRow>, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let logs = self.log.logs();
        let peers = self.status.list_peers().peers;
        let contact_cards = self.contacts.list_contacts()?.hubs;

        // A head, or checkpoint, is a signed state of a log. Load the heads of our log that other hubs have seen,
        // and our own latest.
        let observations = logs.observed_heads(&self.log.id)?;
        let own_head = logs.head(&self.log.id)?;

        let mut members = Vec::new();
        for hub in snapshot.roster.hubs() {
            // The only hub that is not among the peers is this one.
            let peer = peers.iter().find(|peer| peer.domain == hub.domain);
            let (verdict, status) = peer.map_or((HealthLevel::Ok, "this hub"), classify_peer_health);
            let confirmation = observations
                .iter()
                .find(|(observer, observation)| *observer == hub.id && observation.confirmed_by.is_some());
            let cards = contact_cards.iter().filter(|card| card.domain == hub.domain);

            members.push(MemberHubRow {
                country: hub.country.to_string(),
                domain: hub.domain.clone(),
                is_local: hub.id == self.log.me,
                verdict,
                status: status.to_owned(),
                away_since: peer.and_then(|peer| peer.away_since),
                cause: peer.and_then(checks::describe_connection_problem),
                lag: peer.map_or(0, |peer| peer.lag),
                last_checkpoint: match peer {
                    Some(peer) => peer.head_time.map(UnixSeconds),
                    None => own_head.as_ref().map(|head| head.timestamp),
                },
                confirmed: confirmation.map(|(_, observation)| observation.heard),
                contacts: cards.flat_map(|card| &card.contacts).cloned().collect(),
            });
        }

        members.sort_by(|a, b| (&a.country, &a.domain).cmp(&(&b.country, &b.domain)));
        Ok(members)
    }

    pub(crate) fn list_connections(&self) -> Vec<TargetStatus> {
        self.status.targets.list_statuses()
    }
}

fn classify_peer_health(peer: &PeerResponse) -> (HealthLevel, &str) {
    match (peer.standing, peer.connection, peer.log) {
        (_, _, Some(MirroredLogStatus::Frozen(_))) => (HealthLevel::Fault, "log forked"),
        _ if peer.quarantined_since.is_some() => (HealthLevel::Fault, "in quarantine"),
        (PeerStatus::Active, PeerConnectionState::Connected, Some(MirroredLogStatus::Stale)) => {
            (HealthLevel::Warning, "log is stale")
        }
        (PeerStatus::Active, PeerConnectionState::Connected, _) => (HealthLevel::Ok, "connected"),
        (PeerStatus::Active, session, _) => (HealthLevel::Warning, session.name()),
        (status, ..) => (HealthLevel::Fault, status.name()),
    }
}

/// A health level, ordered from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HealthLevel {
    Ok,
    /// Working, but needs attention.
    Warning,
    /// Not working.
    Fault,
}

/// The result of one health check.
#[derive(Clone, Debug)]
pub(crate) struct HealthCheck {
    pub(crate) name: String,
    pub(crate) verdict: HealthLevel,
    /// What was found. Commands are in backticks.
    pub(crate) finding: String,
    /// What to do about it. Commands are in backticks.
    pub(crate) remedy: Option<String>,
}

pub(crate) struct MemberHubRow {
    pub(crate) country: String,
    pub(crate) domain: String,
    pub(crate) is_local: bool,
    pub(crate) verdict: HealthLevel,
    /// A short status text, such as `connected`.
    pub(crate) status: String,
    pub(crate) away_since: Option<u64>,
    /// Why it is not connected, or not directly.
    pub(crate) cause: Option<String>,
    /// Number of known leaves of the hub's log that are not mirrored here yet.
    pub(crate) lag: u64,
    pub(crate) last_checkpoint: Option<UnixSeconds>,
    /// When the member's latest confirmation of this hub's log was received.
    pub(crate) confirmed: Option<UnixSeconds>,
    pub(crate) contacts: Vec<ContactEntry>,
}

/// What to do about a failing connection to an external system. Commands are in backticks.
pub(crate) fn suggest_connection_remedy(TargetStatus { kind, name, error, .. }: &TargetStatus) -> String {
    error.as_ref().and_then(|error| error.hint.clone()).unwrap_or_else(|| match kind.as_str() {
        "misp" | "feed" => format!("`cresset connector misp test {name}` checks the server and the key"),
        "transfer_in" | "transfer_out" => "`cresset transfer status` has the details".to_owned(),
        "taxii" => format!("`cresset connector taxii poll {name}` tries again"),
        _ => format!(
            "check the server, and its `{kind}` section with `cresset hub config check`; the hub retries and loses nothing"
        ),
    })
}

fn convert_to_health_check(found: Finding) -> HealthCheck {
    let verdict = match found.verdict {
        Verdict::Ok => HealthLevel::Ok,
        Verdict::Warn => HealthLevel::Warning,
        Verdict::Fail => HealthLevel::Fault,
    };
    new_check(&capitalise_first_letter(found.check), verdict, found.finding, found.remedy.unwrap_or_default())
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
