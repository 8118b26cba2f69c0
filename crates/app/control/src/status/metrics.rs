//! Collects the hub's metrics.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;

use cresset_cli::deadlines::{Deadline, DeadlineLevel};
use cresset_hub::lifecycle::renewal::certificate;
use cresset_hub::log::status::{self as log_status, SigningStatus};
use cresset_hub::sync::replicate::MirroredLogStatus;
use cresset_protocol::ids::HubId;
use cresset_protocol::membership::snapshot::RosterValidity;

use super::StatusService;
use super::checks::Verdict;
use crate::disk::backup;
use crate::limits::COUNTED_MAX;
use crate::withdrawals::WithdrawalBacklog;

#[derive(Clone, Debug, Default)]
pub struct HubMetricsSnapshot {
    /// Leaves in the own log.
    pub leaves: u64,
    /// Leaves covered by a signed checkpoint.
    pub signed_leaves: u64,
    /// Microseconds that the two signatures of the last checkpoint took.
    pub sign_us: u64,
    /// Leaves of other hubs that are not mirrored yet.
    pub lag: u64,
    /// Per other hub: domain, connected, mirrored leaves.
    pub peers: Vec<(String, bool, u64)>,
    /// The status of each other hub's log.
    pub log_statuses: Vec<(String, MirroredLogStatus)>,
    /// Leaves accepted and not yet signed.
    pub writer_outstanding: u64,
    /// Direct deliveries waiting.
    pub outbox: u64,
    /// Envelopes not yet fetched.
    pub envelopes_missing: u64,
    /// Received objects that cannot be read until this hub is upgraded.
    pub deferred: u64,
    /// Patches whose base is missing.
    pub patches_waiting: u64,
    /// Objects received from other hubs since the start.
    pub received: u64,
    /// Database operation counters since the start.
    pub store: cresset_provenance::StoreCounts,
    /// Bytes on disk of encrypted envelopes, backups of commitment openings, and large values.
    pub envelope_bytes: u64,
    /// Records of the activity record.
    pub activity: cresset_hub::activity::ActivityCounts,
    /// Bytes of JSON documents parsed since the start.
    pub json_parsed_bytes: u64,
    /// Received objects that were not admitted, by reason code.
    pub not_taken: std::collections::BTreeMap<&'static str, u64>,
    /// Counts of open review cases.
    pub review: cresset_hub::review::ReviewBacklog,
    /// New values for block lists that wait for a person.
    pub blocklist_waiting: u64,
    /// Withdrawals that need an operator's attention.
    pub withdrawals: WithdrawalBacklog,
    /// Refused messages by reason.
    pub refused: std::collections::BTreeMap<String, u64>,
    /// What is wrong with the disk: `full`, `damaged`, `refused`.
    pub disk_trouble: Option<&'static str>,
    /// Free bytes on the file system of the data directory.
    pub disk_free_bytes: u64,
    /// Seconds by which the clock is ahead of the confirmed time.
    pub clock_unconfirmed_s: u64,
    /// Changes whose extracts are not stored yet.
    pub extract_lag: u64,
    /// Counts of unreadable stored items.
    pub unreadable: cresset_provenance::unreadable::UnreadableCounts,
    /// Disk usage, fetches and traffic of attachments.
    pub attachments: cresset_attachments::AttachmentMetrics,
    /// Damaged ranges of log leaves that are being fetched again.
    pub gaps: u64,
    /// POSIX seconds at which the hub's certificate ends.
    pub certificate_expires: u64,
    /// Domains of the hubs that are suspended or blocked.
    pub barred: BTreeSet<String>,
    /// The number of hubs in quarantine.
    pub quarantined: u64,
    /// Whether operators stopped releases.
    pub stopped: bool,
    /// POSIX seconds at which the roster expires.
    pub roster_expires: u64,
    /// Each deadline with its urgency.
    pub deadlines: Vec<(DeadlineLevel, Deadline)>,
    /// POSIX seconds of the last backup; 0 if there is none.
    pub last_backup: u64,
    /// Whether `status` warns of the last good backup's age.
    pub backup_overdue: bool,
    /// The number of figures that could not be read, and are given as 0.
    pub unreadable_figures: u64,
    /// Whether PostgreSQL keeps erased rows in its files.
    pub erasure_incomplete: bool,
    /// POSIX seconds of the newest RFC 3161 time stamp; 0 if there is none.
    pub last_time_stamp: u64,
    /// Whether the last time-stamp request failed.
    pub time_stamps_failing: bool,
    /// The background jobs whose last step failed.
    pub failing_jobs: Vec<cresset_hub::jobs::FailingJob>,
    /// The status of each connector.
    pub targets: Vec<cresset_gateway::TargetStatus>,
    /// Transfers to and from other consortia.
    pub transfers: cresset_transfer::TransferStatus,
    /// Whether the hub can publish.
    pub ready: bool,
}

/// Counts the figures that cannot be read, so that a failing store neither hides the other metrics nor looks idle.
#[derive(Default)]
struct ReadFailures(u64);

impl ReadFailures {
    fn default_on_error<T: Default, E>(&mut self, figure: Result<T, E>) -> T {
        self.0 += u64::from(figure.is_err());
        figure.unwrap_or_default()
    }
}

impl StatusService {
    /// Takes a snapshot of the figures that a monitoring system collects from this hub: log sizes, the state of the
    /// other hubs, queue lengths and expiry times. It never fails. A leaf is one log entry, and a head is a log's
    /// latest signed state.
    pub fn collect_metrics(&self) -> HubMetricsSnapshot {
        let writer = self.log.writer.status();
        let replication = self.replication.borrow().clone();
        let connected: BTreeSet<HubId> =
            self.sync.network.peers().iter().filter(|peer| !peer.limited).map(|peer| peer.hub).collect();
        let snapshot = self.log.membership.snapshot();

        // For each other hub: whether it is connected, and the size and state of our copy (mirror) of its log.
        let mut peers = Vec::new();
        let mut statuses = Vec::new();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != self.log.me) {
            let mirror = self.compute_mirror_progress(hub);
            peers.push((hub.domain.clone(), connected.contains(&hub.id), mirror.mirrored));
            statuses.extend(mirror.log_status.map(|status| (hub.domain.clone(), status)));
        }

        let mut failures = ReadFailures::default();
        HubMetricsSnapshot {
            activity: self.log.activity.counts(),
            // The logs, and how far they are signed and copied.
            leaves: failures.default_on_error(self.store.logs.log_size(&self.log.id).map(|size| size.0)),
            signed_leaves: writer.signed.map_or(0, |head| head.size.0),
            sign_us: self.sign_us.load(Ordering::Relaxed),
            lag: replication.lag,
            peers,
            log_statuses: statuses,

            // Traffic and storage.
            writer_outstanding: writer.outstanding as u64,
            outbox: failures.default_on_error(self.store.queues.delivery_count(COUNTED_MAX)),
            envelopes_missing: replication.envelopes_missing,
            deferred: self.count_objects_needing_newer_software(),
            patches_waiting: self.list_stalled_patches().len() as u64,
            received: self.ingest.received.load(Ordering::Relaxed),
            store: self.store.counts(),
            envelope_bytes: self.store.envelopes.bytes(),
            json_parsed_bytes: cresset_interop::json::bytes_parsed(),
            not_taken: self.ingest.not_accepted.counts_by_code(),

            // Work that waits for a person or a deadline.
            review: failures.default_on_error(cresset_hub::review::count_backlog(&self.review)),
            blocklist_waiting: self.block_lists.waiting_sources().iter().map(|source| source.waiting as u64).sum(),
            withdrawals: failures.default_on_error(self.withdrawals.count_backlog()),
            refused: replication.refused,

            // The health of the stored data.
            disk_trouble: self.disk.disk_problem_label(),
            disk_free_bytes: self.log.disk.free_bytes().unwrap_or(0),
            clock_unconfirmed_s: self.log.confirmed_clock.lag_s(),
            extract_lag: failures.default_on_error(self.catalog.count_changes_awaiting_extracts()),
            unreadable: self.disk.count_unreadable(),
            attachments: self.disk.attachments.collect_metrics(),
            gaps: failures.default_on_error(self.store.logs.gaps().map(|gaps| gaps.len() as u64)),

            // Membership, and what is due to expire.
            certificate_expires: certificate::expiry_time(&self.lifecycle).0,
            quarantined: snapshot.quarantines.len() as u64,
            barred: snapshot.barred.keys().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone())).collect(),
            stopped: snapshot.stopped.is_some(),
            roster_expires: snapshot.roster.body().expires.0,
            deadlines: self.collect_deadlines().into_iter().map(|it| (it.urgency_level(self.log.now()), it)).collect(),

            // Background jobs and outside systems.
            last_backup: backup::read_last_backup_time(&self.store).unwrap_or(0),
            backup_overdue: self.check_backups().iter().any(|finding| finding.verdict != Verdict::Ok),
            erasure_incomplete: self.lease.as_ref().is_some_and(|lease| lease.scrub_failure().is_some()),
            last_time_stamp: self.timestamps.last.load(Ordering::Relaxed),
            time_stamps_failing: self.timestamps.failing.load(Ordering::Relaxed),
            failing_jobs: self.list_failing_jobs(),
            targets: self.targets.list_statuses(),
            transfers: self.transfers.status(),
            ready: self.list_readiness_problems().is_empty(),
            unreadable_figures: failures.0,
        }
    }

    /// Why the hub cannot publish; empty if it can. The texts are fixed, because the endpoint is unauthenticated.
    pub fn list_readiness_problems(&self) -> Vec<&'static str> {
        let now = self.log.now();
        let is_signing = log_status::current_signing_status(&self.log) == SigningStatus::Open;
        let faults = [
            (!is_signing, "the log is not open for signing; see `cresset status`"),
            (self.describe_token_problem().is_some(), "the token does not answer"),
            (self.disk.disk_problem_label().is_some(), "the disk is full, damaged or refuses writes"),
            (self.log.membership.snapshot().roster.validity(now) == RosterValidity::Expired, "the roster has expired"),
            (certificate::expiry_time(&self.lifecycle) <= now, "the certificate has expired"),
        ];
        faults.into_iter().filter_map(|(applies, reason)| applies.then_some(reason)).collect()
    }
}
