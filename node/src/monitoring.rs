//! The monitoring endpoints `/healthz`, `/readyz` and `/metrics`. They are served during start-up too, which can be
//! slow.
//!
//! The Prometheus metrics are read from the hub at each scrape. Label cardinality is bounded: peers are labelled by
//! their roster domain, and rejections by fixed reason codes.

use std::fmt;
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use cresset_cli::deadlines::{Deadline, DeadlineLevel};
use cresset_control::status::StatusService;
use cresset_control::status::metrics::HubMetricsSnapshot;
use cresset_gateway::TargetStatus;
use cresset_gateway::forwarding::ReadOnlyDatabaseView;
use cresset_hub::sync::replicate::MirroredLogStatus;
use cresset_protocol::diagnostic::Problem;
use cresset_transfer::TransferStatus;
use cresset_transfer::import::ImportProblemKind;
use prometheus_client::encoding::text::{encode, encode_registry};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::registry::Registry;
use tokio::sync::watch;

use crate::replica::ReplicaView;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
const NOT_RUNNING: &str = "the hub is starting or stopping";
/// Why a standby that is able to take over refuses commands.
pub(crate) const STANDBY_WITHOUT_FAULT: &str = "another process is the writer";

#[derive(Clone)]
pub(crate) enum ProcessRole {
    /// Starting or stopping.
    Changing,
    /// Running the hub.
    Writer(Box<StatusService>),
    /// Waiting to become the writer.
    Standby {
        /// The problem, if any, that would prevent this standby from taking over.
        fault: Option<Problem>,
    },
    /// Serving reads alongside the writer.
    Gateway(Arc<ReplicaView>),
}

pub(crate) fn build_monitoring_router(role: watch::Receiver<ProcessRole>) -> Router {
    Router::new()
        .route("/healthz", get(|| async { "ok\n" }))
        .route("/readyz", get(handle_readiness))
        .route("/metrics", get(serve_prometheus_metrics))
        .with_state(role)
}

async fn handle_readiness(State(role): State<watch::Receiver<ProcessRole>>) -> Response {
    let role = role.borrow().clone();
    let reasons = match role {
        ProcessRole::Changing => vec![NOT_RUNNING],
        ProcessRole::Writer(status) => status.list_readiness_problems(),
        ProcessRole::Standby { fault: None } => vec!["standby: another process is the writer"],
        ProcessRole::Standby { fault: Some(_) } => vec!["standby: the database cannot be used; see `cresset status`"],
        ProcessRole::Gateway(view) if view.is_current() => Vec::new(),
        ProcessRole::Gateway(_) => vec!["this gateway process is behind the database"],
    };
    match reasons.as_slice() {
        [] => "ok\n".into_response(),
        reasons => (StatusCode::SERVICE_UNAVAILABLE, reasons.join("\n") + "\n").into_response(),
    }
}

async fn serve_prometheus_metrics(State(role): State<watch::Receiver<ProcessRole>>) -> Response {
    let role = role.borrow().clone();
    let rest = match &role {
        ProcessRole::Changing => return (StatusCode::SERVICE_UNAVAILABLE, format!("{NOT_RUNNING}\n")).into_response(),
        ProcessRole::Writer(status) => render(&status.collect_metrics()),
        ProcessRole::Standby { .. } | ProcessRole::Gateway(_) => Ok("# EOF\n".to_owned()),
    };
    match (render_role_metrics(&role), rest) {
        (Ok(role), Ok(rest)) => ([(header::CONTENT_TYPE, OPENMETRICS)], role + &rest).into_response(),
        _ => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

/// Renders, as Prometheus text, the metrics that every process has: its role, and the state of its connection to
/// PostgreSQL. Several processes can share one database. One is the writer, standbys wait to take over from it, and
/// gateways serve requests from a read-only view.
fn render_role_metrics(role: &ProcessRole) -> Result<String, fmt::Error> {
    let (current, is_cut_off, lag_s) = match role {
        // A process that is starting or stopping is reported as a writer.
        ProcessRole::Changing | ProcessRole::Writer(_) => ("writer", false, 0.0),
        ProcessRole::Standby { fault } => ("standby", fault.is_some(), 0.0),

        // Only a gateway can lag behind. An unknown lag counts as infinite, so that it exceeds any threshold.
        ProcessRole::Gateway(view) => {
            ("gateway", !view.is_current(), view.lag().map_or(f64::INFINITY, |lag| lag.as_secs_f64()))
        }
    };

    // Every role has a series, which is 1 for the current role and 0 for the others.
    let roles = Family::<[(&str, &str); 1], Gauge>::default();
    for name in ["writer", "standby", "gateway"] {
        roles.get_or_create(&[("role", name)]).set(i64::from(name == current));
    }

    let cut_off = ConstGauge::new(i64::from(is_cut_off));
    let lag = ConstGauge::<f64>::new(lag_s);
    let epoch = ConstGauge::<i64>::new(writer_epoch(role));

    let mut registry = Registry::with_prefix("cresset");
    registry.register("role", "Whether this process is the writer, a standby or a gateway process", roles);
    registry.register("database_unusable", "Whether a standby or gateway process cannot use PostgreSQL", cut_off);
    registry.register("database_lag_seconds", "How far a gateway process may be behind the writer", lag);
    registry.register(
        "database_epoch",
        "Epoch of the writer on PostgreSQL, which rises with each takeover; otherwise 0",
        epoch,
    );

    let mut text = String::new();
    encode_registry(&mut text, &registry)?;
    Ok(text)
}

/// Returns the epoch of this process's lease on PostgreSQL, or 0 if it holds none.
fn writer_epoch(role: &ProcessRole) -> i64 {
    let ProcessRole::Writer(status) = role else { return 0 };
    let Some(lease) = &status.lease else { return 0 };
    lease.epoch().try_into().unwrap_or(i64::MAX)
}

/// All series are always exported, so that alert rules can rely on them.
const DISK_TROUBLES: [&str; 3] = ["full", "damaged", "refused"];

/// Renders all metrics of a running hub in the OpenMetrics text format.
pub(crate) fn render(figures: &HubMetricsSnapshot) -> Result<String, fmt::Error> {
    let mut registry = Registry::with_prefix("cresset");
    register_replication_gauges(&mut registry, figures);
    register_queue_gauges(&mut registry, figures);
    register_health_gauges(&mut registry, figures);
    register_throughput_metrics(&mut registry, figures);
    register_peer_gauges(&mut registry, figures);
    register_peer_log_gauges(&mut registry, figures);
    register_failure_metrics(&mut registry, figures);
    register_deadline_gauges(&mut registry, &figures.deadlines);
    register_connector_gauges(&mut registry, &figures.targets);
    register_attachment_metrics(&mut registry, &figures.attachments);
    register_transfer_metrics(&mut registry, &figures.transfers);

    let mut text = String::new();
    encode(&mut text, &registry)?;
    Ok(text)
}

fn register_throughput_metrics(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    for (name, help, value) in [
        ("objects_received", "Objects received from other hubs since the start", figures.received),
        ("activity_rows", "Records written to the activity record since the start", figures.activity.written),
        (
            "activity_lost",
            "Activity records dropped since the start, because they could not be written",
            figures.activity.lost,
        ),
        ("store_written_rows", "Rows put into the database or deleted since the start", figures.store.rows_written),
        ("store_written_bytes", "Bytes committed to the database since the start", figures.store.bytes_written),
        ("store_reads", "Lookups and scans of the database since the start", figures.store.reads),
        ("json_parsed_bytes", "Bytes of JSON documents parsed since the start", figures.json_parsed_bytes),
    ] {
        registry.register(name, help, ConstCounter::new(value));
    }

    let sign = ConstGauge::new(f64::from(u32::try_from(figures.sign_us).unwrap_or(u32::MAX)) / 1_000_000.0);
    registry.register("checkpoint_sign_seconds", "Time that the token took for the last checkpoint", sign);
}

fn register_peer_gauges(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    let [up, mirrored, barred] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());
    for (domain, connected, leaves) in &figures.peers {
        let peer = vec![("peer", domain.clone())];
        up.get_or_create(&peer).set(i64::from(*connected));
        mirrored.get_or_create(&peer).set(saturate_to_i64(*leaves));
        barred.get_or_create(&peer).set(i64::from(figures.barred.contains(domain)));
    }
    registry.register("peer_connected", "Whether a session with the hub is up", up);
    registry.register("peer_mirrored_leaves", "Leaves of the hub's log held here", mirrored);
    registry.register("peer_barred", "Whether an officer suspended the hub, or operators here blocked it", barred);
}

fn register_peer_log_gauges(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    let [stale, frozen] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());
    for (domain, status) in &figures.log_statuses {
        let peer = vec![("peer", domain.clone())];
        stale.get_or_create(&peer).set(i64::from(*status == MirroredLogStatus::Stale));
        frozen.get_or_create(&peer).set(i64::from(matches!(status, MirroredLogStatus::Frozen(_))));
    }
    registry.register("peer_log_stale", "Whether the hub's log has not grown for half an hour", stale);
    registry.register("peer_log_frozen", "Whether the hub's log signed two histories", frozen);
}

/// Adds Prometheus metrics for three kinds of failure, each with a `reason` label. The registry is built anew for
/// each scrape from the snapshot in `figures`, so counters start at zero and are raised to their current totals.
fn register_failure_metrics(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    // Objects that arrived, but that this hub did not accept.
    let not_taken = Family::<Labels, Counter>::default();
    for (reason, count) in &figures.not_taken {
        not_taken.get_or_create(&vec![("reason", (*reason).to_owned())]).inc_by(*count);
    }
    registry.register(
        "objects_not_taken",
        "Objects of other hubs that were refused or held for review since the start (docs/reference/not-taken.md)",
        not_taken,
    );

    let failing_jobs = Family::<Labels, Gauge>::default();
    for job in &figures.failing_jobs {
        failing_jobs.get_or_create(&vec![("name", job.name.clone()), ("reason", job.reason.clone())]).set(1);
    }
    registry.register("job_failing", "1 for a background job whose last step failed", failing_jobs);

    let refused = Family::<Labels, Counter>::default();
    // Network messages. Always export one series, even at zero: an empty family is omitted,
    // which a dashboard cannot distinguish from a failure.
    refused.get_or_create(&vec![("reason", "envelope".to_owned())]).inc_by(0);
    for (reason, count) in &figures.refused {
        refused.get_or_create(&vec![("reason", reason.clone())]).inc_by(*count);
    }
    registry.register("refused_messages", "Messages of peers that were refused", refused);

    // One gauge for each possible disk problem: 1 for the present one, and 0 for the others.
    let trouble = Family::<Labels, Gauge>::default();
    for reason in DISK_TROUBLES {
        let is_present = figures.disk_trouble == Some(reason);
        trouble.get_or_create(&vec![("reason", reason.into())]).set(i64::from(is_present));
    }
    registry.register("disk_trouble", "Whether the disk is full, holds damaged files, or refuses writes", trouble);
}

fn register_replication_gauges(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    let mut gauge =
        |name: &str, help: &str, value: u64| registry.register(name, help, ConstGauge::new(saturate_to_i64(value)));
    let connected = figures.peers.iter().filter(|(_, connected, _)| *connected).count();
    let HubMetricsSnapshot { outbox, deferred, .. } = *figures;

    gauge("log_leaves", "Leaves in the own log", figures.leaves);
    gauge("log_signed_leaves", "Leaves of the own log under a signed checkpoint", figures.signed_leaves);
    gauge("writer_outstanding_leaves", "Leaves accepted and not yet signed", figures.writer_outstanding);
    gauge("replication_lag_leaves", "Leaves of other logs that are known but not mirrored yet", figures.lag);
    gauge("envelopes_missing", "Envelopes announced and not yet fetched", figures.envelopes_missing);
    gauge("outbox_deliveries", "Direct deliveries waiting for their recipient; counting stops at 10,000", outbox);
    gauge("patches_waiting", "Updates that build on a version which this hub lacks", figures.patches_waiting);
    gauge("objects_deferred", "Objects of other hubs that wait for an upgrade; counting stops at 10,000", deferred);
    gauge("peers_connected", "Other hubs with a session", connected as u64);
    gauge("peers_known", "Other hubs in the roster", figures.peers.len() as u64);
    gauge("quarantined_hubs", "Other hubs in quarantine", figures.quarantined);
    gauge("releases_stopped", "Whether operators stopped all releases", u64::from(figures.stopped));
    gauge("store_envelope_bytes", "Disk space of envelopes, opening backups and large values", figures.envelope_bytes);
    gauge("disk_free_bytes", "Free space on the file system of the data directory", figures.disk_free_bytes);
    gauge("clock_unconfirmed_seconds", "How far the clock is ahead of the confirmed time", figures.clock_unconfirmed_s);
}

/// Adds the Prometheus gauges that count what waits for a person or a deadline, so that operators can be alerted to
/// a forgotten queue. The values are constants, because the registry is built anew from `figures` for each scrape.
fn register_queue_gauges(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    let mut gauge =
        |name: &str, help: &str, value: u64| registry.register(name, help, ConstGauge::new(saturate_to_i64(value)));
    let oldest = figures.review.oldest.map_or(0, |oldest| oldest.0);
    let withdrawals = figures.withdrawals;

    // Content that is held until a person reviews it.
    gauge("review_received", "Objects of other hubs that await review", figures.review.received);
    gauge("review_own", "Own objects with units that await review", figures.review.own);
    gauge("review_overdue", "Review items that are overdue", figures.review.overdue);
    gauge(
        "review_oldest_timestamp_seconds",
        "POSIX time at which the oldest review item was queued; 0 for none",
        oldest,
    );

    // Output that is delayed on purpose, so that a mistake can still be stopped.
    gauge(
        "blocklist_values_waiting",
        "New values that stay out of the block lists until an operator decides, because their source grew suddenly",
        figures.blocklist_waiting,
    );
    gauge(
        "publishes_on_hold",
        "Objects that wait for a hold window, an embargo or the start-up check",
        figures.review.held,
    );

    // Withdrawals, by which an owner takes an object back from the hubs that have it.
    gauge(
        "withdrawals_awaiting_confirmation",
        "Withdrawn objects that are destroyed only if a person confirms it",
        withdrawals.awaiting_confirmation,
    );
    gauge("withdrawals_overdue", "Own withdrawals that a recipient has not honoured in time", withdrawals.overdue);
}

/// Adds the Prometheus gauges that show whether the hub is healthy. The values are constants, because the registry
/// is built anew from `figures` for each scrape. Conditions are exported as 1 for true and 0 for false.
fn register_health_gauges(registry: &mut Registry, figures: &HubMetricsSnapshot) {
    let mut gauge =
        |name: &str, help: &str, value: u64| registry.register(name, help, ConstGauge::new(saturate_to_i64(value)));
    let HubMetricsSnapshot { unreadable, last_backup, .. } = *figures;

    // Stored data that is damaged, lost, or not yet processed.
    gauge("damaged_bundles", "Damaged bundles of leaves that are being fetched again", figures.gaps);
    gauge("extract_lag_changes", "Changes of objects whose extracts are not stored yet", figures.extract_lag);
    gauge("unreadable_metrics", "Metrics that could not be read, and are reported as 0", figures.unreadable_figures);
    gauge("unreadable_objects", "Stored objects whose data key or content is lost", unreadable.objects);
    gauge("unreadable_documents", "Drafts and waiting documents whose data key is lost", unreadable.documents);

    // Dates, as absolute times, so that alert rules can choose their own margin. The roster is the member list.
    gauge(
        "certificate_expires_timestamp_seconds",
        "POSIX time at which the hub's certificate expires",
        figures.certificate_expires,
    );
    gauge("roster_expires_timestamp_seconds", "POSIX time at which the roster expires", figures.roster_expires);
    gauge("last_backup_timestamp_seconds", "POSIX time of the last good `cresset hub backup`; 0 for none", last_backup);
    gauge(
        "backup_overdue",
        "Whether the last good backup is missing, older than two days or dated in the future, or a verification failed",
        u64::from(figures.backup_overdue),
    );

    // Background work that could otherwise fail unnoticed.
    gauge(
        "jobs_failing",
        "Background jobs whose last step failed; cresset_job_failing has each by name and reason",
        figures.failing_jobs.len() as u64,
    );
    gauge(
        "erasure_incomplete",
        "Whether the last attempt to take erased rows out of PostgreSQL's files failed",
        u64::from(figures.erasure_incomplete),
    );
    gauge(
        "last_time_stamp_timestamp_seconds",
        "POSIX time in the newest RFC 3161 time stamp of the own log; 0 for none",
        figures.last_time_stamp,
    );
    gauge(
        "time_stamps_failing",
        "Whether the last request to the time-stamp authority failed",
        u64::from(figures.time_stamps_failing),
    );

    // Overall readiness, and the number of connections to external systems that are failing.
    gauge("ready", "Whether the hub can publish, as /readyz reports it", u64::from(figures.ready));
    gauge(
        "targets_failing",
        "Connectors whose last pull or delivery failed; cresset_target_failing, cresset_target_backlog and \
         cresset_target_last_success_timestamp_seconds have each by kind and name",
        figures.targets.iter().map(|target| u64::from(target.error.is_some())).sum(),
    );
}

fn register_deadline_gauges(registry: &mut Registry, deadlines: &[(DeadlineLevel, Deadline)]) {
    let [dates, levels] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());
    for (level, deadline) in deadlines {
        let labels = vec![("kind", deadline.kind.code()), ("subject", deadline.subject.clone())];
        dates.get_or_create(&labels).set(saturate_to_i64(deadline.at));
        levels.get_or_create(&labels).set(*level as i64);
    }
    registry.register("deadline_timestamp_seconds", "POSIX time by which somebody must act", dates);
    registry.register(
        "deadline_level",
        "0 while there is time, 1 if somebody must act, 2 if something has stopped working",
        levels,
    );
}

fn register_connector_gauges(registry: &mut Registry, targets: &[TargetStatus]) {
    let [failing, backlog, last_success] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());
    for status in targets {
        let target = vec![("kind", status.kind.clone()), ("name", status.name.clone())];
        failing.get_or_create(&target).set(i64::from(status.error.is_some()));
        backlog.get_or_create(&target).set(saturate_to_i64(status.backlog));
        last_success.get_or_create(&target).set(saturate_to_i64(status.last_success.unwrap_or(0)));
    }

    registry.register(
        "target_failing",
        "Whether the connector's last pull or delivery failed, or single items fail",
        failing,
    );
    registry.register("target_backlog", "Items that wait to be delivered or pulled", backlog);
    registry.register(
        "target_last_success_timestamp_seconds",
        "POSIX time of the connector's last success; 0 for none",
        last_success,
    );
}

fn register_attachment_metrics(registry: &mut Registry, figures: &cresset_attachments::AttachmentMetrics) {
    let cresset_attachments::AttachmentMetrics { served_bytes, fetched_bytes, bad_chunks, evicted, .. } = *figures;
    for (name, help, value) in [
        ("attachments_own_bytes", "Disk space used by own attachments and uploads", figures.own_bytes),
        ("attachments_copy_bytes", "Disk space used by fetched attachments and running fetches", figures.copy_bytes),
        ("attachments_limit_bytes", "Maximum disk space for all attachments", figures.bytes_max),
        ("attachments_fetching", "Attachments that are being fetched, or wait for their origin", figures.fetching),
        ("attachments_failed", "Attachments whose fetch has failed permanently", figures.failed),
        ("attachments_missing", "Own attachments whose file is missing", figures.missing),
    ] {
        registry.register(name, help, ConstGauge::new(saturate_to_i64(value)));
    }

    for (name, help, value) in [
        ("attachments_served_bytes", "Bytes of chunks served to other hubs since the start", served_bytes),
        ("attachments_fetched_bytes", "Bytes of chunks received from other hubs since the start", fetched_bytes),
        ("attachments_bad_chunks", "Received chunks that did not match their manifest, since the start", bad_chunks),
        ("attachments_evicted", "Fetched attachments deleted to make room since the start", evicted),
    ] {
        registry.register(name, help, ConstCounter::new(value));
    }
}

/// Adds the Prometheus metrics for transfers, which carry objects to or from another consortium as numbered files.
/// Each configured transfer gets series labelled with its name and direction. The registry is built anew for each
/// scrape, so counters start at zero and are raised to the totals in `status`.
fn register_transfer_metrics(registry: &mut Registry, status: &TransferStatus) {
    let [files, objects, withdrawals, skipped] = std::array::from_fn(|_| Family::<Labels, Counter>::default());
    let [last_file, missing, set_aside] = std::array::from_fn(|_| Family::<Labels, Gauge>::default());

    for export in &status.outgoing {
        let labels = transfer_labels(&export.target.name, "out");
        files.get_or_create(&labels).inc_by(export.files);
        objects.get_or_create(&labels).inc_by(export.sent);
        withdrawals.get_or_create(&labels).inc_by(export.withdrawn);
        last_file.get_or_create(&labels).set(saturate_to_i64(export.last_written.unwrap_or(0)));
    }

    for import in &status.incoming {
        let labels = transfer_labels(&import.target.name, "in");
        files.get_or_create(&labels).inc_by(import.totals.files);
        objects.get_or_create(&labels).inc_by(import.totals.objects);
        withdrawals.get_or_create(&labels).inc_by(import.totals.withdrawals);
        last_file.get_or_create(&labels).set(saturate_to_i64(import.last_imported.unwrap_or(0)));

        // Only the receiving side can skip objects, notice a gap in the file numbers, or refuse a file.
        skipped.get_or_create(&labels).inc_by(import.totals.skipped);
        missing.get_or_create(&labels).set(saturate_to_i64(import.missing_file_count()));
        set_aside.get_or_create(&labels).set(saturate_to_i64(import.set_aside.len() as u64));
    }

    registry.register("transfer_files", "Transfer files written or imported", files);
    registry.register("transfer_objects", "Versions of objects sent or imported", objects);
    registry.register("transfer_withdrawals", "Withdrawals sent or carried out", withdrawals);
    registry.register("transfer_skipped", "Objects in valid files that were not imported", skipped);
    registry.register("transfer_last_file_timestamp_seconds", "POSIX time of the last file; 0 for none", last_file);
    registry.register("transfer_missing_files", "Files whose numbers were not imported", missing);
    registry.register("transfer_set_aside_files", "Refused files that are still in the directory", set_aside);

    register_import_problems(registry, status);
}

/// Registers how many incoming transfers have each kind of problem.
fn register_import_problems(registry: &mut Registry, status: &TransferStatus) {
    // All series are always exported, so that alert rules can rely on them.
    let trouble = Family::<Labels, Gauge>::default();
    for (kind, reason) in ImportProblemKind::ALL {
        let count = status.incoming.iter().filter(|import| import.has_problem(kind)).count();
        trouble.get_or_create(&vec![("reason", reason.to_owned())]).set(saturate_to_i64(count as u64));
    }

    registry.register(
        "transfer_trouble",
        "Incoming transfers that are stopped by a fork, fail, have files set aside, miss files or are silent \
         (docs/guides/transfers.md has the metrics of each transfer)",
        trouble,
    );
}

fn transfer_labels(name: &str, direction: &str) -> Labels {
    vec![("name", name.to_owned()), ("direction", direction.to_owned())]
}

type Labels = Vec<(&'static str, String)>;

fn saturate_to_i64(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use cresset_cli::deadlines::DeadlineKind;
    use cresset_hub::review::ReviewBacklog;
    use cresset_protocol::ids::{TreeSize, UnixSeconds};
    use cresset_transfer::import::{ImportStatus, MissingFiles};

    use super::*;

    #[test]
    fn figures_become_openmetrics_text() {
        let figures = HubMetricsSnapshot {
            leaves: 9,
            signed_leaves: 8,
            sign_us: 2_300,
            lag: 3,
            peers: vec![("ee.hub.example".into(), true, 7), ("lu.hub.example".into(), false, 0)],
            log_statuses: vec![("ee.hub.example".into(), MirroredLogStatus::Frozen(TreeSize(4)))],
            writer_outstanding: 1,
            outbox: 2,
            envelopes_missing: 4,
            deferred: 3,
            patches_waiting: 2,
            received: 6,
            store: Default::default(),
            activity: Default::default(),
            envelope_bytes: 4_096,
            json_parsed_bytes: 1_087,
            not_taken: [("fork", 2), ("policy", 0)].into(),
            review: ReviewBacklog {
                received: 1,
                own: 2,
                held: 1,
                contributions: 0,
                overdue: 1,
                oldest: Some(UnixSeconds(1_790_000_000)),
            },
            blocklist_waiting: 12_000,
            refused: [("bad-signature".to_owned(), 5)].into(),
            disk_trouble: Some("full"),
            disk_free_bytes: 4_096,
            clock_unconfirmed_s: 900,
            gaps: 6,
            attachments: cresset_attachments::AttachmentMetrics { missing: 1, served_bytes: 52, ..Default::default() },
            extract_lag: 0,
            unreadable: cresset_provenance::unreadable::UnreadableCounts { objects: 7, documents: 0 },
            certificate_expires: 1_800_000_000,
            barred: ["lu.hub.example".to_owned()].into(),
            quarantined: 1,
            stopped: true,
            roster_expires: 1_810_000_000,
            deadlines: vec![(DeadlineLevel::Due, Deadline::new(DeadlineKind::IssuingCa, "", UnixSeconds(9)))],
            last_backup: 1_790_000_001,
            backup_overdue: true,
            unreadable_figures: 2,
            erasure_incomplete: false,
            last_time_stamp: 0,
            time_stamps_failing: false,
            failing_jobs: vec![cresset_hub::jobs::FailingJob {
                name: "retention".into(),
                reason: "disk_full".into(),
                cause: "the disk is full".into(),
                failing_s: 60,
            }],
            targets: vec![TargetStatus {
                kind: "notify".into(),
                name: "duty".into(),
                backlog: 4,
                last_success: Some(1_790_000_002),
                error: Some(Problem::new("connection refused")),
                ..TargetStatus::default()
            }],
            transfers: Default::default(),
            ready: false,
            withdrawals: Default::default(),
        };
        let text = render(&figures).unwrap();
        for line in [
            "cresset_log_leaves 9",
            "cresset_blocklist_values_waiting 12000",
            "cresset_checkpoint_sign_seconds 0.0023",
            "cresset_objects_received_total 6",
            "cresset_store_written_rows_total 0",
            "cresset_store_envelope_bytes 4096",
            "cresset_json_parsed_bytes_total 1087",
            "cresset_objects_deferred 3",
            "cresset_patches_waiting 2",
            "cresset_peers_connected 1",
            "cresset_peer_mirrored_leaves{peer=\"ee.hub.example\"} 7",
            "cresset_peer_connected{peer=\"lu.hub.example\"} 0",
            "cresset_peer_log_frozen{peer=\"ee.hub.example\"} 1",
            "cresset_peer_log_stale{peer=\"ee.hub.example\"} 0",
            "cresset_refused_messages_total{reason=\"bad-signature\"} 5",
            "cresset_disk_trouble{reason=\"full\"} 1",
            "cresset_disk_trouble{reason=\"damaged\"} 0",
            "cresset_disk_free_bytes 4096",
            "cresset_clock_unconfirmed_seconds 900",
            "cresset_damaged_bundles 6",
            "cresset_attachments_missing 1",
            "cresset_attachments_served_bytes_total 52",
            "cresset_unreadable_objects 7",
            "cresset_certificate_expires_timestamp_seconds 1800000000",
            "cresset_peer_barred{peer=\"lu.hub.example\"} 1",
            "cresset_peer_barred{peer=\"ee.hub.example\"} 0",
            "cresset_quarantined_hubs 1",
            "cresset_releases_stopped 1",
            "cresset_objects_not_taken_total{reason=\"fork\"} 2",
            "cresset_objects_not_taken_total{reason=\"policy\"} 0",
            "cresset_review_own 2",
            "cresset_review_overdue 1",
            "cresset_review_oldest_timestamp_seconds 1790000000",
            "cresset_publishes_on_hold 1",
            "cresset_roster_expires_timestamp_seconds 1810000000",
            "cresset_last_backup_timestamp_seconds 1790000001",
            "cresset_backup_overdue 1",
            "cresset_unreadable_metrics 2",
            "cresset_jobs_failing 1",
            r#"cresset_job_failing{name="retention",reason="disk_full"} 1"#,
            "cresset_targets_failing 1",
            r#"cresset_target_backlog{kind="notify",name="duty"} 4"#,
            r#"cresset_target_last_success_timestamp_seconds{kind="notify",name="duty"} 1790000002"#,
            r#"cresset_deadline_level{kind="issuing_ca",subject=""} 1"#,
            r#"cresset_deadline_timestamp_seconds{kind="issuing_ca",subject=""} 9"#,
            "cresset_ready 0",
            "# EOF",
        ] {
            assert!(text.lines().any(|have| have == line), "no `{line}` in\n{text}");
        }
    }

    #[test]
    fn a_transfer_has_its_counts_and_its_troubles() {
        let missing = MissingFiles { sender: "lu".into(), files: 3, gaps: vec![(4, 6)], resend: String::new() };
        let mut import = ImportStatus { last_imported: Some(17), missing: vec![missing], ..ImportStatus::default() };
        (import.target.name, import.totals.objects) = ("north".into(), 5);
        let mut registry = Registry::default();
        let mut text = String::new();
        register_transfer_metrics(
            &mut registry,
            &TransferStatus { incoming: vec![import], ..TransferStatus::default() },
        );
        encode(&mut text, &registry).unwrap();
        for line in [
            r#"transfer_objects_total{name="north",direction="in"} 5"#,
            r#"transfer_missing_files{name="north",direction="in"} 3"#,
            r#"transfer_last_file_timestamp_seconds{name="north",direction="in"} 17"#,
            r#"transfer_trouble{reason="missing"} 1"#,
            r#"transfer_trouble{reason="fork"} 0"#,
        ] {
            assert!(text.lines().any(|have| have == line), "no `{line}` in\n{text}");
        }
    }
}
