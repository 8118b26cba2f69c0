//! The back end of the pages about the hub itself: its health, its logs and its policy.
//!
//! Unlike `cresset status`, the health page reveals no counts of stored or pending objects.

use std::sync::Arc;

use cresset_control::contacts::{ContactEntry, ContactService};
use cresset_control::disk::types::DiskState;
use cresset_control::disk::{DISK_FAIL_BYTES, DISK_WARN_BYTES, StoreMaintenance};
use cresset_control::export::confirmation::{ConfirmationSnapshot, LogConfirmation};
use cresset_control::log as control;
use cresset_control::log::{LeafResponse, LogEntriesResponse, ProofQuery};
use cresset_control::policy::{BundleName, PolicyAdminService, PolicyChange};
use cresset_control::status::StatusService;
use cresset_control::status::checks::{self, Finding, Verdict, check_clocks, check_connections, check_deadline};
use cresset_control::status::types::{PeerConnectionState, PeerResponse, PeerStatus};
use cresset_feeds::BlockLists;
use cresset_feeds::control::{GROWTH_REMEDY, PAP_FINDING, PAP_REMEDY};
use cresset_gateway::TargetStatus;
use cresset_hub::access::AccessService;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::log::LocalLog;
use cresset_hub::log::anchoring::AnchoringLevel;
use cresset_hub::log::status::{self, SigningStatus};
use cresset_hub::order::PublishParameters;
use cresset_hub::publish::{self, Publisher};
use cresset_hub::sync::replicate::MirroredLogStatus;
use cresset_policy::explain::explain;
use cresset_policy::release::ReleaseAudit;
use cresset_policy::{Engine, Obligation, Rule};
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::{HubId, LeafIndex, NodeHash, UnixSeconds};
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::capitalise_first_letter;
use serde_json::json;

use super::release::UnitGroupDecision;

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

pub(crate) struct Leaf {
    pub(crate) entry: LeafResponse,
    pub(crate) level: AnchoringLevel,
    pub(crate) confirmed_by: Vec<String>,
    /// The number of confirmations that an audit requires.
    pub(crate) needed: usize,
}

#[derive(Clone, Debug)]
pub(crate) struct AccessEntry {
    /// Its position in the access log.
    pub(crate) number: u64,
    pub(crate) at: UnixSeconds,
    /// The account's pseudonym.
    pub(crate) account: String,
    /// `read` or `published`.
    pub(crate) action: String,
    /// A digest of the object's UUID.
    pub(crate) object: String,
}

/// Reads logs. `origin` selects a log by its origin line or its hub; `None` selects this hub's log.
pub(crate) struct LogReader {
    pub(super) access: Arc<AccessService>,
    pub(super) log: Arc<LocalLog>,
    pub(super) logs: control::LogQueryService,
}

impl LogReader {
    /// Returns a log's checkpoint and up to `limit` leaves before index `before` (default: the end), newest first.
    pub(crate) fn list_leaves(
        &self,
        origin: Option<&str>,
        before: Option<u64>,
        limit: u64,
    ) -> Result<(LogEntriesResponse, Vec<Leaf>), ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let end = before.unwrap_or(u64::MAX).min(self.log.logs().log_size(&log)?.0);
        let mut response = self.logs.read_entries(&log, Some(end.saturating_sub(limit)), limit.min(end))?;

        let confirmations = self.log.logs().confirmations(&self.log.membership.snapshot(), &log)?;
        let leaves = std::mem::take(&mut response.leaves).into_iter().rev().map(|entry| Leaf {
            level: confirmations.client_facing_anchoring_level(LeafIndex(entry.index)),
            confirmed_by: confirmations
                .countries_confirming_leaf(LeafIndex(entry.index))
                .map(|country| country.to_string())
                .collect(),
            needed: confirmations.majority_threshold().unwrap_or(1),
            entry,
        });
        Ok((response, leaves.collect()))
    }

    /// Reports how much of a log other Member States have witnessed, as an audit export would show it now.
    pub(crate) fn load_confirmation_status(&self, origin: Option<&str>) -> Result<LogConfirmation, ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let size = self.log.logs().log_size(&log)?.0;
        Ok(ConfirmationSnapshot::load(&self.log, &log)?.compute_confirmation(size, None)?)
    }

    /// The leaf at a decimal index or with a hexadecimal hash.
    pub(crate) fn find_leaf(&self, origin: Option<&str>, index_or_hash: &str) -> Result<Option<Leaf>, ServiceError> {
        let log = self.logs.resolve_log_or_own(origin)?;
        let index = match (index_or_hash.to_lowercase().parse::<NodeHash>(), index_or_hash.parse::<u64>()) {
            (Ok(hash), _) => self.log.logs().index_of(&log, &hash)?.map(|index| index.0),
            (_, Ok(index)) => Some(index),
            _ => return Err(ServiceError::usage_error("enter an index such as 42, or a leaf hash in hexadecimal")),
        };

        let size = self.log.logs().log_size(&log)?.0;
        let Some(index) = index.filter(|index| *index < size) else { return Ok(None) };
        Ok(self.list_leaves(origin, Some(index + 1), 1)?.1.pop())
    }

    /// The inclusion proof of a leaf (C2SP tlog-proof).
    pub(crate) fn prove_inclusion(&self, origin: Option<&str>, index: u64) -> Result<String, ServiceError> {
        Ok(self.logs.build_inclusion_proof(ProofQuery { index, origin: origin.map(str::to_owned) })?.proof)
    }

    /// Returns up to `limit` access log entries before `before` (default: the end), newest first, and the next page's cursor.
    pub(crate) fn list_accesses(
        &self,
        before: Option<u64>,
        limit: u64,
    ) -> Result<(Vec<AccessEntry>, Option<u64>), ServiceError> {
        let end = before.unwrap_or(u64::MAX);
        let limit = usize::try_from(limit).unwrap_or_default();
        let start = self.log.activity.find_access_log_page_start(end, limit)?;
        let rows = self.access.read_access_log(start, limit)?;

        let entries = rows.into_iter().rev().filter(|(number, _)| *number < end).filter_map(|(number, record)| {
            let record = record?;
            let object = record.object_digest();
            let at = UnixSeconds(record.at);
            Some(AccessEntry { number, at, account: record.account, action: record.action, object })
        });

        let has_earlier = self.access.read_access_log(0, 1)?.first().is_some_and(|(first, _)| *first < start);
        Ok((entries.collect(), has_earlier.then_some(start)))
    }
}

#[derive(Clone, Debug)]
pub(crate) struct PolicyInForce {
    /// The active policy bundles, baseline first.
    pub(crate) bundles: Vec<BundleName>,
    pub(crate) rules: Vec<Arc<Rule>>,
    /// The policy error that currently blocks all releases, if any.
    pub(crate) fault: Option<String>,
    /// All policy changes, newest first.
    pub(crate) history: Vec<PolicyChange>,
}

/// The policy decisions for a sample indicator with a given TLP.
#[derive(Clone, Debug)]
pub(crate) struct TlpReleasePreview {
    pub(crate) tlp: Tlp,
    /// If the publisher names no recipient, and if it names the hub.
    pub(crate) outcomes: [UnitGroupDecision; 2],
}

/// Reads the policy; changing it stays on the command line.
pub(crate) struct PolicyReader {
    pub(super) publisher: Arc<Publisher>,
    pub(super) policies: PolicyAdminService,
}

impl PolicyReader {
    pub(crate) fn load_active_policy(&self) -> Result<PolicyInForce, ServiceError> {
        let engine = self.publisher.policy().current_engine();
        Ok(PolicyInForce {
            bundles: self.policies.load_active_policy()?.bundles.into_iter().map(|text| text.bundle).collect(),
            rules: engine.rules().cloned().collect(),
            fault: self.publisher.policy().fault().map(|fault| fault.problem().one_line()),
            history: self.policies.list_changes()?.into_iter().rev().collect(),
        })
    }

    /// Previews, for each TLP, whether the hub with this domain would receive an indicator.
    pub(crate) fn preview_releases(&self, domain: &str) -> Result<Vec<TlpReleasePreview>, ServiceError> {
        let snapshot = self.publisher.membership().snapshot();
        let hub = snapshot.roster.find(domain).map_err(ServiceError::usage_error)?.id;
        let mut named = PublishParameters::default();
        named.addressing.to.insert(hub);
        let preview = |tlp| {
            let unaddressed = self.preview_sample_release(tlp, &PublishParameters::default(), &hub)?;
            Ok(TlpReleasePreview { tlp, outcomes: [unaddressed, self.preview_sample_release(tlp, &named, &hub)?] })
        };
        Tlp::ALL.into_iter().map(preview).collect()
    }

    /// Does a dry run of a sample event. It uses a file hash, which is never personal data.
    fn preview_sample_release(
        &self,
        tlp: Tlp,
        parameters: &PublishParameters,
        hub: &HubId,
    ) -> Result<UnitGroupDecision, ServiceError> {
        let event = build_sample_event(tlp);
        let planned = publish::parse_and_plan(&self.publisher, event.to_string().as_bytes(), parameters)?;

        let outcome = planned.first().and_then(|planned| {
            let plan = &planned.plan;
            let engine = self.publisher.policy().current_engine();
            let at = plan.audit.recipients.iter().position(|recipient| recipient.hub == *hub)?;
            let unit = u32::try_from(plan.units.iter().position(|unit| unit.kind == UnitKind::Attribute)?).ok()?;
            explain_decisions(&engine, &plan.audit, at).into_iter().find(|outcome| outcome.units.contains(&unit))
        });
        outcome.ok_or_else(|| ServiceError::usage_error("choose a hub other than this one"))
    }
}

/// Builds a MISP event with this TLP and one attribute.
fn build_sample_event(tlp: Tlp) -> serde_json::Value {
    json!({ "Event": {
        "uuid": "00000000-0000-4000-8000-000000000001", "timestamp": "1", "info": "Example", "distribution": "3",
        "Tag": [{ "name": tlp.label().to_lowercase() }],
        "Attribute": [{
            "uuid": "00000000-0000-4000-8000-000000000002", "type": "sha256", "category": "Payload delivery",
            "distribution": "5", "value": "ab".repeat(32),
        }],
    }})
}

pub(crate) const NEEDS_APPROVAL: &str = "needs a second person";

/// Explains the decisions in `table` for the recipient at this index.
pub(super) fn explain_decisions(engine: &Engine, table: &ReleaseAudit, recipient: usize) -> Vec<UnitGroupDecision> {
    let change = |duty: &Obligation| if *duty == Obligation::SecondPerson { NEEDS_APPROVAL } else { duty.done() };
    let decisions = explain(engine, table, recipient).into_iter().map(|decision| UnitGroupDecision {
        is_released: decision.outcome == cresset_policy::Outcome::Permit,
        rule: decision
            .reasons
            .into_iter()
            .map(|reason| reason.rule)
            .min_by_key(|rule| engine.obligation(&rule.id).is_some()),
        changes: decision.obligations.iter().map(change).collect(),
        units: decision.units,
    });
    decisions.collect()
}
