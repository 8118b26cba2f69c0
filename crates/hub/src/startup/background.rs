//! The background tasks of a hub that are restarted when they fail.

use std::sync::Arc;
use std::time::Duration;

use cresset_network::NetworkHandle;

use super::services::HubServices;
use crate::activity::ActivityLog;
use crate::catalog::Catalog;
use crate::cleanup;
use crate::config::HubConfig;
use crate::history::HistoryService;
use crate::ingest;
use crate::lifecycle::{leaving, own_envelopes, pull, rebuild, renewal, repair, republish, restored_journal};
use crate::log::LocalLog;
use crate::log::audiences;
use crate::missed::MissedUpdateService;
use crate::policy;
use crate::publish::hold::{embargo, queue};
use crate::quarantine;
use crate::retention::RetentionService;
use crate::sightings;
use crate::sites::SiteDeclarationService;
use crate::subject::DataSubjectService;
use crate::supervisor::Supervisor;
use crate::sync::{contacts, deliver, gate, patches, time_check, waiting_versions, whole_views, withdrawals};
use crate::withdrawal;

const HOUSEKEEPING_PERIOD: Duration = Duration::from_secs(60);
const EXPIRED_PER_ROUND: usize = 4_096;

/// Starts the loops that run for as long as the node does.
///
/// The supervisor `tasks` restarts a loop that fails. For that, `bind_task` pairs a service with its loop function
/// in a closure that can be called again. The string is the task's name.
pub(super) fn spawn_loops(tasks: &mut Supervisor, services: &HubServices, config: &HubConfig, peers: NetworkHandle) {
    let HubServices { log, policy, publisher, withdrawals, subjects, sightings, sync, lifecycle, .. } = services;

    // Routine work: deleting expired data, keeping the sharing policy current, and sending delayed publishes.
    let relay_bytes = config.storage.relay_bytes;
    tasks.spawn_restarting(
        "housekeeping",
        bind_task(log, move |log| prune_keys_and_envelopes_periodically(log, relay_bytes)),
    );
    tasks.spawn_restarting(
        "policy",
        bind_task(policy, move |policy| policy::keep_policy_current(policy, peers.clone())),
    );
    tasks.spawn_restarting("holds", bind_task(publisher, queue::run_hold_releases));

    // The activity record.
    tasks.spawn_restarting("activity record", bind_task(&log.activity, ActivityLog::flush_periodically));
    tasks.spawn_restarting("activity expiry", bind_task(log, expire_activity_periodically));

    // Taking objects back, and destroying them.
    tasks.spawn_restarting("withdrawals", bind_task(sync, withdrawals::run_withdrawal_loop));
    tasks.spawn_restarting("receipts", bind_task(sync, withdrawals::run_receipt_polling_loop));
    tasks.spawn_restarting("destruction", bind_task(withdrawals, withdrawal::destroy_when_due));
    tasks.spawn_restarting("clean-up", bind_task(publisher, cleanup::run_erasure_cleanup));
    let retention = Arc::new(RetentionService::new(publisher.clone(), withdrawals.clone()));
    tasks.spawn_restarting("retention", bind_task(&retention, RetentionService::run_expiry_loop));
    tasks.spawn_restarting("erasures", bind_task(subjects, DataSubjectService::enforce_erasures));
    tasks.spawn_restarting("stricter versions", bind_task(withdrawals, withdrawal::run_overshare_withdrawal_loop));
    tasks.spawn_restarting("superseded versions", bind_task(withdrawals, withdrawal::run_supersession_logging_loop));
    tasks.spawn_restarting("derived objects", bind_task(withdrawals, withdrawal::run_cascade_loop));
    tasks.spawn_restarting("quarantine notices", bind_task(publisher, quarantine::retry_notices_periodically));

    // Publishing without a request.
    tasks.spawn_restarting(
        "related objects",
        bind_task(publisher, crate::publish::revise::republish::run_marking_propagation),
    );
    tasks.spawn_restarting("embargoes", bind_task(publisher, embargo::run_embargo_releases));
    tasks.spawn_restarting("sightings", bind_task(sightings, sightings::run_forwarding_loop));
    tasks.spawn_restarting("declared sites", bind_task(&services.sites, SiteDeclarationService::reload_on_changes));
    tasks.spawn_restarting("own sites", bind_task(&services.sites, SiteDeclarationService::resend_on_changes));

    // Exchanges with peers.
    tasks.spawn_restarting("time check", bind_task(sync, time_check::run_time_checks));
    tasks.spawn_restarting("start-up check", bind_task(sync, gate::poll_peers_about_own_log));
    tasks.spawn_restarting("direct deliveries", bind_task(sync, deliver::run_outbox_loop));
    tasks.spawn_restarting("patches", bind_task(sync, patches::run_patch_expansion));
    tasks.spawn_restarting("waiting versions", bind_task(sync, waiting_versions::run_restriction_checks));
    tasks.spawn_restarting("whole views", bind_task(publisher, whole_views::serve));
    tasks.spawn_restarting("contacts", bind_task(sync, contacts::distribute_and_prune_cards));

    // Making up for what this hub or another one has lost or missed.
    tasks.spawn_restarting("own envelopes", bind_task(lifecycle, own_envelopes::run_envelope_recovery));
    tasks.spawn_restarting("rebuilding", bind_task(lifecycle, rebuild::run_rebuild_loop));
    tasks.spawn_restarting("republishing", bind_task(lifecycle, republish::run_republish_loop));
    tasks.spawn_restarting("history", bind_task(&services.history, HistoryService::run_job_loop));
    tasks.spawn_restarting("missed updates", bind_task(&services.missed, MissedUpdateService::run_resend_loop));
    tasks.spawn_restarting("repair", bind_task(lifecycle, repair::run_repair_loop));

    // Keys and certificates.
    tasks.spawn_restarting("key renewal", bind_task(lifecycle, renewal::run_key_rotation));
    let desk = renewal::issuing_service::DeskSettings::from_config(config);
    let renew_certificate = move |service| renewal::issuing_service::poll_issuing_service(service, desk.clone());
    tasks.spawn_restarting("issuing service", bind_task(lifecycle, renew_certificate));
    tasks.spawn_restarting("certificate", bind_task(lifecycle, renewal::certificate::watch_certificate));
}

/// Starts the tasks that end when their work is done. `unapplied` names the journaled withdrawals to complete.
pub(super) fn spawn_one_off_jobs(tasks: &mut Supervisor, services: &HubServices, unapplied: Vec<String>) {
    let HubServices { catalog, ingest, withdrawals, lifecycle, .. } = services;

    tasks.spawn_job("search index", bind_task(catalog, Catalog::backfill_search_indexes));
    tasks.spawn_job("earlier refusals", bind_task(ingest, ingest::requeue_legacy_refusals_once));
    let finish_unapplied = move |service| withdrawal::finish_unapplied_withdrawals(service, unapplied.clone());
    tasks.spawn_job("journaled withdrawals", bind_task(withdrawals, finish_unapplied));
    tasks.spawn_job("cut-off withdrawals", bind_task(withdrawals, withdrawal::log_cut_off_withdrawals));
    tasks.spawn_job("log recovery", bind_task(lifecycle, pull::run_log_recovery));
    tasks.spawn_job("restored journal", bind_task(&services.log, restored_journal::trust_once_log_is_complete));
    tasks.spawn_job("leaving", bind_task(lifecycle, leaving::await_request_and_leave));
}

/// Binds a task to its service, so that it can be started again.
fn bind_task<S, F, T: Fn(Arc<S>) -> F>(service: &Arc<S>, task: T) -> impl Fn() -> F + use<S, F, T> {
    let service = service.clone();
    move || task(service.clone())
}

/// Periodically destroys expired audience keys and deletes old relayed envelopes.
async fn prune_keys_and_envelopes_periodically(local: Arc<LocalLog>, relay_bytes: u64) {
    let mut tick = tokio::time::interval(HOUSEKEEPING_PERIOD);
    loop {
        tick.tick().await;
        cresset_tasks::block_in_place(|| audiences::expiry::destroy_expired_keys(&local));

        let expired = cresset_tasks::block_in_place(|| {
            local.store.envelopes.expire_envelopes(local.confirmed_now(), relay_bytes, EXPIRED_PER_ROUND)
        });
        match expired {
            Ok(0) => {}
            Ok(count) => tracing::info!(count, "deleted expired relayed envelopes"),
            Err(error) => tracing::error!(%error, "old envelopes cannot be dropped"),
        }
    }
}

async fn expire_activity_periodically(local: Arc<LocalLog>) {
    local.activity.clone().expire_periodically(Arc::new(move || local.confirmed_now())).await;
}
