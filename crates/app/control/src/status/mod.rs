//! The status and deadlines of this hub, and the status of its peers.

pub mod backups;
pub mod checks;
pub mod commands;
pub mod conditions;
pub mod metrics;
pub mod token;
pub mod types;
mod warnings;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_cli::deadlines::{Deadline, DeadlineKind};
use cresset_gateway::listener::ServerCertificate;
use cresset_hub::catalog::Catalog;
use cresset_hub::error::ServiceError;
use cresset_hub::history::HistoryService;
use cresset_hub::ingest::IngestService;
use cresset_hub::jobs::FailingJob;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::lifecycle::renewal::certificate::{self, CertificateValidity};
use cresset_hub::log::{LocalLog, openings};
use cresset_hub::membership::{HubBlockReason, MembershipSnapshot, revocation};
use cresset_hub::missed::MissedUpdateService;
use cresset_hub::policy::PolicyService;
use cresset_hub::publish::Publisher;
use cresset_hub::review::ReviewQueue;
use cresset_hub::state::data_dir::DataDir;
use cresset_hub::sync::replicate::{self, MirroredLogStatus};
use cresset_hub::sync::{ReplicationStatus, Replicator};
use cresset_protocol::ids::{HubId, UnixSeconds};
use cresset_protocol::membership::RosterChain;
use cresset_protocol::membership::roster::{CustodyRequirement, HubEntry, HubStatus};
use cresset_provenance::Store;
use cresset_provenance::postgres::Lease;
use parking_lot::Mutex;
use tokio::sync::watch;

use self::types::{
    AccountMonitor, BlockListMonitor, CappedCount, CsafKeyMonitor, LastDial, PeerConnectionState, PeerResponse,
    PeerStatus, PeersResponse, QueuedObjects, StatusResponse, TransferMonitor,
};
use crate::connectors::{ConnectorRegistry, TimestampStatus};
use crate::contacts::ContactService;
use crate::disk::StoreMaintenance;
use crate::limits::COUNTED_MAX;
use crate::publish::HeldPublishService;
use crate::quarantine::list_quarantined_hubs;
use crate::review::ReviewService;
use crate::withdrawals::WithdrawalService;

/// How many of the objects that wait for one hub are named.
const QUEUED_NAMED_MAX: usize = 5;

/// Response: the hub's own state, with its delivery `targets` and warnings for people. `clock_unconfirmed_s` is how far
/// the clock is ahead of the confirmed time. `gate` begins with `failing` from a failed signature until the next signed
/// checkpoint. `last_backup` is the time of the last good backup, and `listening` has the addresses bound for other
/// hubs and the metrics. `quarantines` has `country`, `domain`, `since` and `by`. `lower_bounds` names those of
/// `objects`, `outbox`, `holds` and `deferred` whose count has stopped at 10,000. `deadlines` has `kind`, `subject`,
/// `at`, `warn_from` and, for a failing issuing service, `cause`. `failing_jobs` has the `name`, `reason`, `cause` and
/// `failing_s` of each background job whose last step failed. `queued` has the `count` of objects that wait for each
/// hub, and up to five `objects`. `missed` has the same for updates that a hub is owed, with its `country`, `domain`
/// and the `state` `waiting` or `sending`.
pub const STATUS: Operation<(), StatusResponse> = Operation::get("/v1/status");

/// Response: every other hub: standing, connection, mirrored size, lag, whether its log grows, is stale or frozen;
/// where known, `last_dial` (`address`, `time`, `failure`), `carrier`, `away_since`, `quarantined_since` and
/// `clock_offset_s`. `clock_warning` says whose clock is wrong.
pub const PEERS: Operation<(), PeersResponse> = Operation::get("/v1/peers");

/// Response: starts the parser process once: its `fault`, if any, and the protections that are `missing` (`Landlock`,
/// `seccomp`).
pub const PARSER: Operation<(), types::ParserResponse> = Operation::get("/v1/parser");

/// Reports the status of this hub and its peers.
#[derive(Clone)]
pub struct StatusService {
    pub(super) store: Arc<Store>,
    pub lease: Option<Lease>,
    pub(super) log: Arc<LocalLog>,
    pub(super) catalog: Arc<Catalog>,
    pub(super) policy: Arc<PolicyService>,
    pub history: Arc<HistoryService>,
    pub(super) missed: Arc<MissedUpdateService>,
    pub(super) review: Arc<ReviewQueue>,
    pub(super) publisher: Arc<Publisher>,
    pub(super) ingest: Arc<IngestService>,
    pub(super) sync: Arc<Replicator>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) replication: watch::Receiver<ReplicationStatus>,
    pub(super) sign_us: Arc<AtomicU64>,
    /// Why the last probe of the token failed. Before the first one, the start has used the token.
    pub(super) token_probe_failure: Arc<Mutex<Option<String>>>,
    pub(super) absences: Arc<Absences>,
    /// The addresses that this process has bound for other hubs and for the metrics.
    pub listening: Arc<Mutex<Vec<SocketAddr>>>,
    pub timestamps: Arc<TimestampStatus>,
    pub targets: Arc<ConnectorRegistry>,
    pub accounts: Arc<AccountMonitor>,
    pub block_lists: Arc<BlockListMonitor>,
    pub transfers: Arc<TransferMonitor>,
    pub csaf_key: Arc<CsafKeyMonitor>,
    pub https_certificates: Arc<HttpsCertificates>,
    pub(super) started: UnixSeconds,
    pub(super) disk: StoreMaintenance,
    pub(super) reviews: ReviewService,
    pub(super) contacts: ContactService,
    pub(super) holds: HeldPublishService,
    pub(super) withdrawals: WithdrawalService,
}

pub(crate) fn routes(status: StatusService) -> Router {
    Routes::new(status)
        .awaiting(STATUS, async |status, _, ()| Ok(status.collect_status().await?))
        .blocking(PEERS, |status, _, ()| Ok(status.list_peers()))
        .blocking(PARSER, |_, _, ()| Ok(types::ParserResponse::probe()))
        .finish()
}

impl StatusService {
    /// Reports on every other hub of the roster: its membership, its connection, and how much of its log is
    /// mirrored here.
    pub fn list_peers(&self) -> PeersResponse {
        let snapshot = self.log.membership.snapshot();
        let connected = self.sync.network.peers();

        let mut peers = Vec::new();
        for hub in snapshot.roster.hubs().iter().filter(|hub| hub.id != self.log.me) {
            let session = connected.iter().find(|peer| peer.hub == hub.id);
            let connection = match session {
                Some(peer) if peer.limited => PeerConnectionState::Limited,
                Some(_) => PeerConnectionState::Connected,
                None => PeerConnectionState::Away,
            };
            peers.push(self.describe_peer(&snapshot, hub, connection));
        }

        let clock_warning = checks::format_warning(&checks::check_clocks(&peers, self.log.now()));
        PeersResponse { peers, clock_warning }
    }

    /// Builds the row of `cresset peer list` for another hub: its standing as a member, how this hub reaches it, and
    /// how current our copy (mirror) of its log is.
    fn describe_peer(
        &self,
        snapshot: &MembershipSnapshot,
        hub: &HubEntry,
        connection: PeerConnectionState,
    ) -> PeerResponse {
        let MirrorProgress { mirrored, lag, head_time, log_status } = self.compute_mirror_progress(hub);

        // Our last attempt to connect, which says why it failed if it did.
        let dial = self.sync.network.last_dial(&hub.id);

        // A session that is not direct is carried by a third hub.
        let carrier = self.sync.network.carrier(&hub.id).and_then(|carrier| snapshot.roster.hub(&carrier));

        let standing = determine_peer_status(snapshot, hub);
        let is_away = standing == PeerStatus::Active && connection == PeerConnectionState::Away;

        PeerResponse {
            country: hub.country.to_string(),
            domain: hub.domain.clone(),
            hub: hub.id.to_string(),
            standing,
            away_since: self.absences.observe(hub.id, is_away, || self.estimate_start_of_absence(hub)),
            quarantined_since: snapshot.quarantine_of(&hub.id).map(|quarantine| quarantine.since.0),
            connection,
            mirrored,
            lag,
            head_time: head_time.map(|time| time.0),
            log: log_status,

            // `pq` stands for post-quantum cryptography.
            pq: hub.pq.into(),
            wire_version: self.sync.network.wire_version(&hub.id),
            last_dial: dial.map(|dial| LastDial { address: dial.address, time: dial.time.0, failure: dial.failure }),
            carrier: carrier.map(|carrier| carrier.country.to_string()),
            clock_offset_s: self.sync.network.clock_offset(&hub.id),
        }
    }

    /// A hub that has had a session since this process started has only just left. Any other was last heard of when it reported
    /// the head of this hub's log.
    fn estimate_start_of_absence(&self, hub: &HubEntry) -> u64 {
        if self.sync.network.wire_version(&hub.id).is_some() {
            return self.log.now().0;
        }

        let observations = self.log.logs().observed_heads(&self.log.id).unwrap_or_default();
        let heard = observations.iter().find(|(observer, _)| *observer == hub.id).map(|(_, report)| report.heard);
        heard.unwrap_or(self.started).0
    }

    /// Compares the local copy of a hub's log with the newest checkpoint of that log.
    fn compute_mirror_progress(&self, hub: &HubEntry) -> MirrorProgress {
        let Some(log) = hub.current_log() else { return MirrorProgress::default() };
        let mirrored = self.store.logs.log_size(&log.id).map_or(0, |size| size.0);
        let (lag, head_time) = match self.store.logs.head(&log.id) {
            Ok(Some(checkpoint)) => (checkpoint.head.size.0.saturating_sub(mirrored), Some(checkpoint.timestamp)),
            _ => (0, None),
        };
        let log_status = Some(replicate::mirrored_log_status(&self.log, &log.id, head_time));
        MirrorProgress { mirrored, lag, head_time, log_status }
    }

    /// The dates by which somebody must act, earliest first. Every warning about an expiry comes from this list.
    pub fn collect_deadlines(&self) -> Vec<Deadline> {
        let mut all = collect_current_deadlines(&self.lifecycle);
        all.extend(self.https_certificates.list_expiry_deadlines());
        all.extend(self.transfers.find_key_deadline());
        all.extend(self.csaf_key.find_deadline());
        all.sort_by_key(|deadline| deadline.at);
        all
    }

    fn list_failing_jobs(&self) -> Vec<FailingJob> {
        self.log.jobs.list(Instant::now())
    }

    fn list_queued_objects(&self) -> Result<Vec<QueuedObjects>, ServiceError> {
        let waiting = self.publisher.list_waiting_deliveries()?.into_iter().map(|(to, objects)| {
            let named = objects.iter().take(QUEUED_NAMED_MAX).map(|object| object.hyphenated());
            QueuedObjects { to, count: objects.len(), objects: named.collect() }
        });
        Ok(waiting.collect())
    }

    /// Builds the answer to `cresset status`, an operator's overview of the running hub. Asks each service for its
    /// part: membership, the hub's own log, stored objects, work that waits, and warnings.
    pub async fn collect_status(&self) -> Result<StatusResponse, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let own = snapshot.roster.hub(&self.log.me).ok_or_else(|| ServiceError::internal("not in the roster"))?;
        let writer = self.log.writer.status();
        let replication = self.replication.borrow().clone();
        let now = self.log.now();
        let peers = self.sync.network.peers().iter().filter(|peer| !peer.limited).count();
        let reviews = cresset_hub::review::count_backlog(&self.review)?;

        // Counting stops at a limit, to keep the status cheap. `lower_bounds` names the counts that reached it.
        let objects = self.store.objects.object_count(COUNTED_MAX)?;
        let outbox = self.store.queues.delivery_count(COUNTED_MAX)?;
        let holds = reviews.held.min(COUNTED_MAX as u64);
        let deferred = self.count_objects_needing_newer_software();
        let counts = [
            (CappedCount::Objects, objects),
            (CappedCount::Outbox, outbox),
            (CappedCount::Holds, holds),
            (CappedCount::Deferred, deferred),
        ];

        let queued = self.list_queued_objects()?;
        let missed = self.missed.report();
        let deadlines = self.collect_deadlines();

        // Some sharing groups require their members to keep their keys on a token, such as a hardware security
        // module.
        let token_only_groups =
            snapshot.groups.values().filter(|group| group.demand == Some(CustodyRequirement::OnToken));

        Ok(StatusResponse {
            hub: format!("{} {}", own.country, own.domain),
            consortium: snapshot.roster.body().name.clone(),
            history: self.history.progress()?.retain_unfinished_or_recent(now),
            roster_conflicts: self.log.membership.list_roster_conflicts().iter().map(ToString::to_string).collect(),
            consortium_id: self.log.consortium.to_string(),
            quarantines: list_quarantined_hubs(&snapshot),
            roster_version: snapshot.roster.version().0,
            roster_expires: snapshot.roster.body().expires.0,
            wire_version: self.summarise_wire_versions(),
            deferred,

            // This hub's own log. `gate` says whether the hub may sign it at present.
            origin: self.log.origin.to_string(),
            size: self.store.logs.log_size(&self.log.id)?.0,
            signed_size: writer.signed.map_or(0, |head| head.size.0),
            gate: cresset_hub::log::status::current_signing_status(&self.log),
            backed_up: openings::backed_up_size(&self.log)?.0,
            peers,

            // Stored data, and what is damaged or not yet indexed.
            objects,
            lower_bounds: find_counts_at_limit(counts),
            unreadable_objects: self.disk.count_unreadable().objects,
            unreadable_documents: self.disk.count_unreadable().documents,
            extract_lag: self.catalog.count_changes_awaiting_extracts()?,
            missing_attachments: self.disk.attachments.missing_file_count(),

            // What has yet to be fetched from, or delivered to, other hubs.
            lag: replication.lag,
            envelopes_missing: replication.envelopes_missing,
            outbox,

            // What waits for a person or a timer, and what was refused on arrival.
            review: reviews.received + reviews.own,
            review_overdue: reviews.overdue,
            holds,
            contributions: reviews.contributions,
            not_taken: self.reviews.count_unadmitted_by_reason(),

            // Where the post-quantum keys are kept, and the sharing groups.
            pq: self.lifecycle.keys.pq_custody().into(),
            groups: snapshot.groups.values().map(|group| group.name.clone()).collect(),
            groups_refusing_software_keys: token_only_groups.map(|group| group.name.clone()).collect(),

            targets: self.targets.list_statuses(),
            failing_jobs: self.list_failing_jobs(),
            warnings: self.collect_all_warnings(now, &deadlines, &queued, missed.as_deref()),
            missed: missed.unwrap_or_default(),
            queued,
            deadlines,
            disk: self.disk.assess_disk_state(),
            clock_unconfirmed_s: self.log.confirmed_clock.lag_s(),
            database: self.lease.as_ref().map(describe_database_writer_lease),
            last_backup: self.disk.last_backup_time(),
            listening: self.listening.lock().clone(),
            uptime_s: now.0.saturating_sub(self.started.0),
        })
    }
}

/// How far this hub has copied another hub's log.
#[derive(Default)]
struct MirrorProgress {
    mirrored: u64,
    lag: u64,
    head_time: Option<UnixSeconds>,
    log_status: Option<MirroredLogStatus>,
}

fn describe_database_writer_lease(lease: &Lease) -> String {
    format!("writer in epoch {}, on PostgreSQL at {}", lease.epoch(), lease.host())
}

/// A hub's membership status, including a local block.
fn determine_peer_status(snapshot: &MembershipSnapshot, hub: &HubEntry) -> PeerStatus {
    if hub.status == HubStatus::Active && matches!(snapshot.barred.get(&hub.id), Some(HubBlockReason::Blocked(_))) {
        return PeerStatus::Blocked;
    }
    match snapshot.status(hub) {
        HubStatus::Active => PeerStatus::Active,
        HubStatus::Suspended => PeerStatus::Suspended,
        HubStatus::Removed => PeerStatus::Removed,
        HubStatus::Left => PeerStatus::Left,
    }
}

fn find_counts_at_limit(counts: impl IntoIterator<Item = (CappedCount, u64)>) -> Vec<CappedCount> {
    counts.into_iter().filter(|(_, count)| *count >= COUNTED_MAX as u64).map(|(field, _)| field).collect()
}

/// The start of each current absence, in POSIX seconds. The network keeps no such time, so it is the first look that found the
/// hub away.
#[derive(Default)]
pub(crate) struct Absences(Mutex<BTreeMap<HubId, u64>>);

impl Absences {
    /// Notes whether a hub is away, and returns since when. `start` is asked only when an absence begins.
    fn observe(&self, hub: HubId, is_away: bool, start: impl FnOnce() -> u64) -> Option<u64> {
        let mut absences = self.0.lock();
        if !is_away {
            absences.remove(&hub);
            return None;
        }
        Some(*absences.entry(hub).or_insert_with(start))
    }
}

/// The deadlines in the roster and the data directory. Those of other members are left to them and the officers.
pub fn collect_stored_deadlines(home: &DataDir, chain: &RosterChain, me: &HubId, now: UnixSeconds) -> Vec<Deadline> {
    let roster = chain.effective();
    let own = roster.hub(me);
    let mut all = vec![Deadline::from_roster(roster.body())];
    all.extend(own.into_iter().flat_map(Deadline::list_for_hub));
    all.extend(Deadline::list_for_listed_keys(chain, me));
    all.extend(revocation::next_update_time(home, now).map(|at| Deadline::new(DeadlineKind::RevocationList, "", at)));

    let Ok(files) = home.load_certificates() else { return all };
    // After a replacement of the root, the hub's file has the old certificates until its next renewal.
    let replaced = chain.ca_certificates().filter(|current| current.root != files.root);
    let root = replaced.map_or(&files.root, |current| &current.root);
    let issuing = replaced.map(|current| &current.issuing).or(files.chain.get(1));

    let domain = own.map_or("this hub", |hub| hub.domain.as_str());
    all.extend(
        files.chain.first().and_then(|leaf| parse_certificate_deadline(DeadlineKind::Certificate, domain, leaf)),
    );
    all.extend(issuing.and_then(|issuing| parse_certificate_deadline(DeadlineKind::IssuingCa, "", issuing)));
    all.extend(parse_certificate_deadline(DeadlineKind::Root, "", root));
    all
}

/// The expiry of a DER certificate; `None` if it is invalid.
pub fn parse_certificate_deadline(kind: DeadlineKind, subject: &str, der: &[u8]) -> Option<Deadline> {
    CertificateValidity::from_der(der)
        .map(|life| Deadline::new(kind, subject, life.until).limit_warnings_by_certificate_lifetime(life.from))
}

/// The certificates that the HTTPS listeners present; `None` for a listener without TLS.
#[derive(Debug, Default)]
pub struct HttpsCertificates {
    /// That of the HTTPS API.
    pub national: OnceLock<Option<Arc<ServerCertificate>>>,
    pub console: OnceLock<Option<Arc<ServerCertificate>>>,
}

impl HttpsCertificates {
    fn list_expiry_deadlines(&self) -> Vec<Deadline> {
        let mut all = Vec::new();
        for (section, presented) in [("[national]", &self.national), ("[console]", &self.console)] {
            if let Some(Some(certificate)) = presented.get() {
                all.extend(parse_certificate_deadline(DeadlineKind::HttpsCertificate, section, &certificate.leaf()));
            }
        }
        all
    }
}

/// The stored deadlines, corrected by what only the running hub knows.
fn collect_current_deadlines(lifecycle: &LifecycleService) -> Vec<Deadline> {
    let log = &lifecycle.log;
    let mut all = collect_stored_deadlines(&log.data_dir, &log.membership.chain(), &log.me, log.now());
    // The hub keeps its old certificate if it cannot use the one on disk.
    let in_use = certificate::expiry_time(lifecycle);
    if let Some(own) = all.iter_mut().find(|one| one.kind == DeadlineKind::Certificate && one.at != in_use.0) {
        *own = Deadline::new(own.kind, &own.subject, in_use);
    }
    if let Some(poll) = lifecycle.renewal.last_issuer_poll_result().filter(|poll| poll.error.is_some()) {
        let deadline = Deadline::new(DeadlineKind::IssuingService, &poll.address, in_use);
        all.push(Deadline { cause: poll.error, ..deadline });
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_at_the_limit_is_a_lower_bound() {
        let limit = COUNTED_MAX as u64;
        let bounds = find_counts_at_limit([
            (CappedCount::Objects, limit),
            (CappedCount::Outbox, limit - 1),
            (CappedCount::Holds, 0),
        ]);
        assert_eq!(serde_json::json!(bounds), serde_json::json!(["objects"]));
    }

    #[test]
    fn an_absence_keeps_its_start_until_the_hub_is_back() {
        let absences = Absences::default();
        let looks = [(true, 10), (true, 20), (false, 30), (true, 40)];
        let since = looks.map(|(is_away, now)| absences.observe(HubId([1; 16]), is_away, || now));
        assert_eq!(since, [Some(10), Some(10), None, Some(40)]);
    }
}
