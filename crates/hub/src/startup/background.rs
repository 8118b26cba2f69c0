//! The background jobs of a hub, which are restarted after a panic.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::NetworkHandle;

use super::services::HubServices;
use crate::activity::ActivityLog;
use crate::catalog::Catalog;
use crate::config::HubConfig;
use crate::error::ServiceError;
use crate::history::HistoryService;
use crate::jobs::{Job, JobFailures, Next};
use crate::lifecycle::{leaving, own_envelopes, pull, rebuild, renewal, repair, republish};
use crate::log::{LocalLog, audiences};
use crate::migrate::Migrator;
use crate::missed::MissedUpdateService;
use crate::publish::waiting;
use crate::retention::RetentionService;
use crate::sites::SiteDeclarationService;
use crate::subject::DataSubjectService;
use crate::supervisor::Supervisor;
use crate::sync::{contacts, deliver, gate, patches, time_check, waiting_versions, withdrawals};
use crate::{cleanup, policy, quarantine, sightings, withdrawal};

const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(60);
const EXPIRED_PER_ROUND: usize = 4_096;

/// Starts the loops that run for as long as the node does.
pub(super) fn spawn_loops(tasks: &mut Supervisor, services: &HubServices, config: &HubConfig, peers: NetworkHandle) {
    let HubServices { log, policy, publisher, withdrawals, subjects, sightings, sync, lifecycle, .. } = services;
    let mut jobs = Spawner { tasks, failures: &log.jobs };

    // Routine work: deleting expired data, keeping the sharing policy current, and sending delayed publishes.
    let relay_bytes = config.storage.relay_bytes;
    jobs.spawn("housekeeping", log, move |log, job| prune_keys_and_envelopes_periodically(log, relay_bytes, job));
    jobs.spawn("policy", policy, move |policy, job| policy::keep_policy_current(policy, peers.clone(), job));
    jobs.spawn("holds", publisher, waiting::run_timed_releases);

    // The activity record.
    jobs.spawn("activity record", &log.activity, ActivityLog::flush_periodically);
    jobs.spawn("activity expiry", log, expire_activity_periodically);

    // Taking objects back, and destroying them.
    jobs.spawn("withdrawals", sync, withdrawals::run_withdrawal_loop);
    jobs.spawn("receipts", sync, withdrawals::run_receipt_polling_loop);
    jobs.spawn("destruction", withdrawals, withdrawal::destroy_when_due);
    jobs.spawn("clean-up", publisher, cleanup::run_erasure_cleanup);
    let retention = Arc::new(RetentionService::new(publisher.clone(), withdrawals.clone()));
    jobs.spawn("retention", &retention, RetentionService::run_expiry_loop);
    jobs.spawn("erasures", subjects, DataSubjectService::enforce_erasures);
    jobs.spawn("stricter versions", withdrawals, withdrawal::run_overshare_withdrawal_loop);
    jobs.spawn("superseded versions", withdrawals, withdrawal::run_supersession_logging_loop);
    jobs.spawn("derived objects", withdrawals, withdrawal::run_cascade_loop);
    jobs.spawn("quarantine notices", publisher, quarantine::retry_notices_periodically);

    // Publishing without a request.
    jobs.spawn("related objects", publisher, crate::publish::revise::republish::run_marking_propagation);
    jobs.spawn("sightings", sightings, sightings::run_forwarding_loop);
    jobs.spawn("declared sites", &services.sites, SiteDeclarationService::reload_on_changes);
    jobs.spawn("own sites", &services.sites, SiteDeclarationService::resend_on_changes);

    // Exchanges with peers.
    jobs.spawn("time check", sync, time_check::run_time_checks);
    jobs.spawn("start-up check", sync, gate::poll_peers_about_own_log);
    jobs.spawn("direct deliveries", sync, deliver::run_outbox_loop);
    jobs.spawn("patches", sync, patches::run_patch_expansion);
    jobs.spawn("waiting versions", sync, waiting_versions::run_restriction_checks);
    jobs.spawn_procedure("whole views", publisher, patches::serve_whole_views);
    jobs.spawn("contacts", sync, contacts::distribute_and_prune_cards);

    // Making up for what this hub or another one has lost or missed.
    jobs.spawn("own envelopes", lifecycle, own_envelopes::run_envelope_recovery);
    jobs.spawn("rebuilding", lifecycle, rebuild::run_rebuild_loop);
    jobs.spawn("republishing", lifecycle, republish::run_republish_loop);
    jobs.spawn("history", &services.history, HistoryService::run_job_loop);
    jobs.spawn("missed updates", &services.missed, MissedUpdateService::run_resend_loop);
    jobs.spawn("repair", lifecycle, repair::run_repair_loop);

    // Keys and certificates.
    jobs.spawn("key renewal", lifecycle, renewal::run_key_rotation);
    let desk = renewal::issuing_service::DeskSettings::from_config(config);
    let renew_certificate =
        move |service, job| renewal::issuing_service::poll_issuing_service(service, desk.clone(), job);
    jobs.spawn("issuing service", lifecycle, renew_certificate);
    jobs.spawn("certificate", lifecycle, renewal::certificate::watch_certificate);
}

/// Starts the tasks that end when their work is done. `unapplied` names the journaled withdrawals to complete.
pub(super) fn spawn_one_off_jobs(tasks: &mut Supervisor, services: &HubServices, unapplied: Vec<String>) {
    let HubServices { catalog, withdrawals, lifecycle, log, .. } = services;
    let mut jobs = Spawner { tasks, failures: &log.jobs };

    jobs.spawn("search index", catalog, Catalog::backfill_search_indexes);
    jobs.spawn_procedure("migrations", &Arc::new(services.build_migrator()), Migrator::run_in_background);
    let finish_unapplied =
        move |service, job| withdrawal::finish_unapplied_withdrawals(service, unapplied.clone(), job);
    jobs.spawn("journaled withdrawals", withdrawals, finish_unapplied);
    jobs.spawn("cut-off withdrawals", withdrawals, withdrawal::log_cut_off_withdrawals);
    jobs.spawn_procedure("log recovery", lifecycle, pull::run_log_recovery);
    jobs.spawn_procedure("restored journal", log, pull::trust_once_log_is_complete);
    jobs.spawn("leaving", lifecycle, leaving::await_request_and_leave);
}

struct Spawner<'a> {
    tasks: &'a mut Supervisor,
    failures: &'a JobFailures,
}

impl Spawner<'_> {
    fn spawn<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        &mut self,
        name: &str,
        service: &Arc<S>,
        start: impl Fn(Arc<S>, Job<'static>) -> F + Send + 'static,
    ) {
        let service = service.clone();
        self.tasks.spawn_job(Job::new(self.failures, name), move |job| start(service.clone(), job));
    }

    /// Starts work that has no steps. It counts as failing only from a panic to its restart.
    fn spawn_procedure<S: Send + Sync + 'static, F: Future<Output = ()> + Send + 'static>(
        &mut self,
        name: &str,
        service: &Arc<S>,
        start: impl Fn(Arc<S>) -> F + Send + 'static,
    ) {
        self.spawn(name, service, move |service, job| {
            job.record_success();
            start(service)
        });
    }
}

/// Periodically destroys expired audience keys and deletes old relayed envelopes.
async fn prune_keys_and_envelopes_periodically(local: Arc<LocalLog>, relay_bytes: u64, job: Job<'_>) {
    job.repeat(Next::After(HOUSEKEEPING_PERIOD), || -> Result<(), ServiceError> {
        audiences::expiry::destroy_expired_keys(&local);

        let count = local.store.envelopes.expire_envelopes(local.confirmed_now(), relay_bytes, EXPIRED_PER_ROUND)?;
        if count > 0 {
            tracing::info!(count, "deleted expired relayed envelopes");
        }
        Ok(())
    })
    .await;
}

async fn expire_activity_periodically(local: Arc<LocalLog>, job: Job<'_>) {
    local.activity.clone().expire_periodically(Arc::new(move || local.confirmed_now()), job).await;
}
