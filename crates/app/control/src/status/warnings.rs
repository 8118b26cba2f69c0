//! The warnings of `cresset status` and of the console.

use cresset_api::orders;
use cresset_cli::deadlines::Deadline;
use cresset_hub::activity::ActivityCounts;
use cresset_hub::error::ServiceError;
use cresset_hub::ingest::WaitingPatch;
use cresset_hub::jobs::FailingJob;
use cresset_hub::lifecycle::renewal::certificate;
use cresset_hub::log::halt::RAISE_WIRE_VERSION;
use cresset_hub::membership::MembershipSnapshot;
use cresset_hub::missed::MissedUpdates;
use cresset_hub::sync::replicate::{self, MirroredLogStatus};
use cresset_network::transport::SUPPORTED_VERSIONS;
use cresset_protocol::diagnostic::Diagnostic;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::snapshot::RosterWarning;
use cresset_provenance::postgres::Lease;

use super::types::{QueuedObjects, WireVersions};
use super::{StatusService, checks};
use crate::connectors::format_failure_warning;
use crate::disk::describe_missing_attachments_and_remedy;
use crate::limits::COUNTED_MAX;

const ROSTER_CONFLICT_REMEDY: &str = "call the officers, and see \"A roster conflict\" in docs/guides/emergencies.md";

fn describe_unwritten_activity(counts: ActivityCounts) -> Option<String> {
    let ActivityCounts { stuck, lost, .. } = counts;
    if stuck > 0 {
        return Some(format!(
            "the activity record cannot be written, so TLP:RED is not served; {stuck} records wait in memory, and {lost} are lost"
        ));
    }
    (lost > 0).then(|| {
        format!("the activity record has lost {lost} records since the start; `cresset account activity` says when")
    })
}

fn describe_failing_job(FailingJob { name, cause, .. }: &FailingJob) -> String {
    format!("the background job `{name}` fails, and is tried again: {cause}")
}

impl StatusService {
    /// Lists all warnings for `cresset status`, most severe first. It adds those that only operators get to the
    /// general ones. The caller passes what it has already loaded: upcoming `deadlines`, objects `queued` for other
    /// hubs, and the updates that other hubs have `missed`.
    pub(super) fn collect_all_warnings(
        &self,
        now: UnixSeconds,
        deadlines: &[Deadline],
        queued: &[QueuedObjects],
        missed: Result<&[MissedUpdates], &ServiceError>,
    ) -> Vec<String> {
        // Check the connections to the other hubs, and the deliveries that wait for them.
        let peers = self.list_peers();
        let mut findings = checks::check_connections(&peers.peers);
        findings.extend(queued.iter().filter_map(checks::build_stalled_delivery_warning));
        findings.extend(self.check_backups());

        // These are for operators only: the console checks them separately, or must not show them.
        let mut operator_warnings: Vec<String> =
            deadlines.iter().filter_map(|deadline| deadline.format_warning_if_due(now)).collect();
        operator_warnings.extend(peers.clock_warning);
        operator_warnings.extend(self.disk.format_space_warning());
        operator_warnings.extend(findings.iter().filter_map(checks::format_warning));
        operator_warnings.extend(self.targets.list_statuses().iter().filter_map(format_failure_warning));
        operator_warnings.extend(self.list_failing_jobs().iter().map(describe_failing_job));
        match missed {
            Ok(missed) => operator_warnings.extend(missed.iter().map(ToString::to_string)),
            Err(error) => {
                operator_warnings.push(format!("cannot list the updates that hubs have missed: {}", error.message))
            }
        }
        operator_warnings.extend(self.holds.describe_unsent_publishes());
        operator_warnings.extend(self.withdrawals.collect_backlog_warnings());
        operator_warnings.extend(self.block_lists.list_growth_warnings());
        operator_warnings.extend(self.reviews.describe_overdue_reviews());
        operator_warnings.extend(self.accounts.describe_missing_assets());

        self.collect_warnings(now, Some(operator_warnings))
    }

    /// The warnings for the console. Omits the token, deadlines and peers, which it checks separately, and counts of waiting items,
    /// which the viewer may not be allowed to see.
    pub fn collect_console_warnings(&self, now: UnixSeconds) -> Vec<String> {
        self.collect_warnings(now, None)
    }

    /// Collects the hub's warnings as sentences, most severe first. The order is simply that of the checks below.
    /// `operator_warnings` are extra ones for the command line, and are placed among them. The web console passes
    /// `None`, which also omits problems of the token (the device that holds the signing keys).
    fn collect_warnings(&self, now: UnixSeconds, operator_warnings: Option<Vec<String>>) -> Vec<String> {
        let snapshot = self.log.membership.snapshot();

        // Problems of storage, membership and other hubs' logs come first.
        let mut warnings = Vec::from_iter(self.disk.format_unreadable_warning());
        if let Some((finding, remedy)) =
            describe_missing_attachments_and_remedy(self.disk.attachments.missing_file_count())
        {
            warnings.push(format!("{finding}: {remedy}"));
        }
        if let Some(cause) = self.lease.as_ref().and_then(Lease::scrub_failure) {
            warnings.push(cause.problem().context("an erasure is not complete").one_line());
        }

        warnings.extend(describe_unwritten_activity(self.log.activity.counts()));
        let conflicts = self.log.membership.list_roster_conflicts();
        warnings.extend(conflicts.iter().map(|conflict| format!("{conflict}; {ROSTER_CONFLICT_REMEDY}")));
        warnings.extend(orders::list_restriction_warnings(&snapshot, &self.log.me));
        warnings.extend(snapshot.roster.hubs().iter().filter_map(|hub| self.describe_ended_log(hub)));

        // Next is what may keep this hub from signing, publishing or receiving.
        if let Some(trouble) = self.describe_token_problem()
            && operator_warnings.is_some()
        {
            warnings.push(format!("{trouble}; publishes are kept and wait for their signature, new connections fail"));
        }
        warnings.extend(describe_roster_approved_without_quorum(&snapshot));
        warnings.extend(self.policy.fault().map(|fault| fault.problem().one_line()));
        let unconfirmed = checks::check_confirmed_time(self.log.confirmed_clock.lag_s());
        warnings.extend(unconfirmed.as_ref().and_then(checks::format_warning));
        warnings.extend(self.list_upgrade_warnings());
        warnings.extend(self.list_stalled_patch_warnings());
        warnings.extend(operator_warnings.unwrap_or_default());
        if let Err(refusal) = self.publisher.first_contact().require_confirmed_roster(self.log.now()) {
            warnings.push(refusal.message);
        }

        // Upkeep of rosters (member lists), certificates and contacts comes last.
        warnings.extend(self.describe_roster_mismatches());
        warnings.extend(certificate::revocation_warnings(&self.lifecycle));
        warnings.extend(self.contacts.describe_own_contacts_problem(now));
        warnings.extend(self.describe_pending_republication());
        for warning in &snapshot.roster.warnings(now) {
            // These two are reported as deadlines.
            if !matches!(warning, RosterWarning::LastEncryptionKey(..) | RosterWarning::VettingDue(_)) {
                warnings.push(warning.to_string());
            }
        }
        warnings
    }

    /// Warns if a hub's log is frozen because it has forked, or closed while the roster still lists it as a member.
    fn describe_ended_log(&self, hub: &HubEntry) -> Option<String> {
        let log = hub.current_log()?;
        match replicate::mirrored_log_status(&self.log, &log.id, None) {
            MirroredLogStatus::Frozen(_) => Some(format!(
                "{} signed two histories and is frozen; `cresset audit evidence` has the proof",
                log.origin
            )),
            MirroredLogStatus::Closed if hub.id != self.log.me && hub.status.in_standing() => Some(format!(
                "{} has left the consortium, but can be addressed until the officers record that; tell them",
                hub.domain
            )),
            _ => None,
        }
    }

    /// Warns if the roster lists values for this hub that are not its own.
    fn describe_roster_mismatches(&self) -> Option<String> {
        let foreign = self.lifecycle.renewal.roster_mismatches();
        if foreign.is_empty() {
            return None;
        }
        Some(format!(
            "the roster's entry for this hub has values that are not this hub's: {}; if nobody here asked for them, call the officers",
            foreign.join(", ")
        ))
    }

    /// Warns if objects of the previous log generation are not published again yet.
    fn describe_pending_republication(&self) -> Option<String> {
        match self.store.closed_publishes() {
            Ok(pending) if pending.is_empty() => None,
            Ok(pending) => Some(format!(
                "{} objects from the previous log generation still have to be published again; the service log says why",
                pending.len()
            )),
            Err(error) => Some(error.to_string()),
        }
    }

    /// Database errors are reported elsewhere.
    pub(crate) fn list_stalled_patches(&self) -> Vec<WaitingPatch> {
        self.sync.ingest.stalled_patches(COUNTED_MAX).unwrap_or_default()
    }

    /// One warning for each log. It names no object, because a reader of the status may not be cleared for it.
    fn list_stalled_patch_warnings(&self) -> Vec<String> {
        let snapshot = self.log.membership.snapshot();
        let warning = |patches: &[WaitingPatch]| {
            let first = patches.first()?;
            let origin = snapshot.roster.hub_by_log(&first.object.log)?;
            let advice = if origin.id == self.log.me {
                "if it lasts, publish those objects again"
            } else {
                "earlier versions are hidden within 10 minutes; if it lasts, call that hub"
            };
            Some(format!(
                "updates from {} that build on a version which this hub lacks: {} ({}); {advice}",
                origin.domain,
                patches.len(),
                first.failure.as_ref()?.reason
            ))
        };
        self.list_stalled_patches().chunk_by(|a, b| a.object.log == b.object.log).filter_map(warning).collect()
    }

    pub(crate) fn summarise_wire_versions(&self) -> WireVersions {
        let not_ready =
            self.list_peer_wire_versions().into_iter().filter(|(_, version)| *version < Some(SUPPORTED_VERSIONS.max));
        WireVersions {
            in_force: self.log.membership.snapshot().roster.body().versions.min,
            supported: SUPPORTED_VERSIONS.max,
            not_ready: not_ready.map(|(domain, _)| domain).collect(),
        }
    }

    /// Counts received objects that only a newer Cresset version can read. Database errors are reported elsewhere.
    pub fn count_objects_needing_newer_software(&self) -> u64 {
        self.store.queues.deferred_count(COUNTED_MAX).unwrap_or(0)
    }

    /// Returns a warning for each sign that some hub needs a software upgrade. The wire version is the version of
    /// the protocol between hubs. The roster (the signed member list) sets its minimum, and a hub that does not
    /// speak it is cut off.
    fn list_upgrade_warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();

        // The roster is too old.
        if let Err(halt) = self.log.check_wire_version() {
            warnings.push(format!("{halt}; {RAISE_WIRE_VERSION}"));
        }

        // This hub is too old.
        if let Some(version) = self.log.membership.unsupported_wire_version() {
            warnings.push(format!(
                "a newer roster raises the wire version to {version}, and this program speaks up to {}: hubs with that roster \
                 exchange nothing with this one; upgrade Cresset",
                SUPPORTED_VERSIONS.max
            ));
        }

        // A peer is too old. One whose version is unknown gets no warning.
        let in_force = self.log.membership.snapshot().roster.body().versions.min;
        for (domain, version) in self.list_peer_wire_versions() {
            if version.is_some_and(|version| version < in_force) {
                warnings
                    .push(format!("{domain} does not speak wire version {in_force} and is cut off until it upgrades"));
            }
        }

        // Objects have arrived that only a newer program can read.
        let deferred = self.count_objects_needing_newer_software();
        if deferred > 0 {
            warnings.push(format!(
                "objects of other hubs that this version cannot read: {deferred}; upgrade Cresset, which tries them again"
            ));
        }
        warnings
    }

    /// Every other hub that is or may become active again, with the wire version of its latest session.
    fn list_peer_wire_versions(&self) -> Vec<(String, Option<u16>)> {
        let snapshot = self.log.membership.snapshot();
        let others = snapshot.roster.hubs().iter().filter(|hub| hub.id != self.log.me && hub.status.in_standing());
        others.map(|hub| (hub.domain.clone(), self.sync.network.wire_version(&hub.id))).collect()
    }
}

/// Warns if the roster in force was approved without the officers' quorum.
fn describe_roster_approved_without_quorum(snapshot: &MembershipSnapshot) -> Option<String> {
    snapshot.roster.signed().rescue.as_ref()?;
    Some(format!(
        "roster version {} was approved by the hubs and the root key without the old quorum; ask the officers for the next version at once",
        snapshot.roster.version()
    ))
}

#[cfg(test)]
mod tests {
    use cresset_hub::jobs::Job;
    use serde_json::json;

    use super::*;
    use crate::fixture::TestNode;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_failing_job_is_in_the_status_and_the_metrics_until_it_succeeds() {
        let hub = TestNode::start(|_| ()).await;
        let service = &hub.control.status;
        let job = Job::new(&service.log.jobs, "sweep");
        let is_warned = |warnings: &[String]| {
            warnings
                .iter()
                .any(|text| text.starts_with("the background job `sweep` fails") && text.contains("a row is damaged"))
        };

        job.record(Err(ServiceError::integrity_error("a row is damaged")));
        let status = service.collect_status().await.unwrap();
        assert!(is_warned(&status.warnings), "{:?}", status.warnings);
        let listed = &json!(status)["failing_jobs"][0];
        assert_eq!([&listed["name"], &listed["reason"], &listed["cause"]], ["sweep", "integrity", "a row is damaged"]);
        assert_eq!(service.collect_metrics().failing_jobs[0].name, "sweep");

        job.record_success();
        let status = service.collect_status().await.unwrap();
        assert!(!is_warned(&status.warnings));
        assert_eq!((status.failing_jobs, service.collect_metrics().failing_jobs), (vec![], vec![]));
    }
}
