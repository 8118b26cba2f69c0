//! Completes the supersessions that a restore has undone, an earlier release has left out, or one append could not hold.

use std::sync::Arc;
use std::time::Duration;

use cresset_provenance::StoreError;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::Withdrawals;
use super::order::LEAVES_PER_APPEND;
use crate::catalog::superseded::{DeliveredSuccessor, SupersededScope};
use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::log::supersession;
use crate::publish::supersede::restriction::{build_supersession_leaves, find_views_to_supersede, retry_journaling};
use crate::review::{self, ReviewQueueCase};

/// The pause while the local log is being recovered, or cannot be signed.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Logs what is missing, for as long as the node runs.
pub(crate) async fn run_supersession_logging_loop(service: Arc<Withdrawals>, job: Job<'_>) {
    let retry = Next::After(RETRY_PERIOD);
    job.woken_by(service.publisher.supersession_signal())
        .run(retry, || Ok(if service.log_supersessions()? { Next::Notice } else { retry }))
        .await;
}

impl Withdrawals {
    /// Hides what a restore or an earlier release has left in service. It needs no peer, and runs before anything is served.
    pub(crate) fn hide_superseded(&self) {
        // A hub must start on a full disk.
        for result in [
            self.hide_own_superseded(),
            self.hide_predecessors_of_unreviewed_versions(),
            self.hide_predecessors_of_lost_versions(),
        ] {
            if let Err(error) = result {
                tracing::error!(%error, "superseded versions cannot be hidden; free some disk space and restart");
            }
        }
    }

    /// Releases up to 0.4.0 went on serving the predecessors of a version that waits for review.
    fn hide_predecessors_of_unreviewed_versions(&self) -> Result<(), StoreError> {
        for (_, case) in review::load_cases(&self.review)? {
            let ReviewQueueCase::Received(held) = case else { continue };
            if self.store.catalog.current(&held.object.uuid)?.live().is_some()
                && let Some(record) = self.store.objects.object(&held.object)?
                && let Ok(marking) = minicbor::decode(&record.marking)
            {
                self.record_successor_and_hide_predecessors(&held.object, &marking)?;
            }

            // A crash may have come between storing it and this step.
            self.queue_dependents_of_superseded(&held.object)?;
        }
        Ok(())
    }

    fn hide_predecessors_of_lost_versions(&self) -> Result<(), StoreError> {
        for successor in DeliveredSuccessor::find_lost(&self.store)? {
            self.hide_predecessors_and_queue_dependents(&successor.object, &successor.marking)?;
        }
        Ok(())
    }

    fn hide_own_superseded(&self) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        for scope in SupersededScope::find_unlogged(&self.store, &self.log.id)? {
            self.hide_versions_up_to(self.log.me, &scope.uuid, scope.here, &mut update)?;
        }

        if update.standings.is_empty() { Ok(()) } else { self.store.update(update) }
    }

    /// Returns whether every decision is in the log now.
    pub(crate) fn log_supersessions(&self) -> Result<bool, ServiceError> {
        retry_journaling(&self.publisher)?;

        let scopes = SupersededScope::find_unlogged(&self.store, &self.log.id)?;
        if !scopes.is_empty() && !self.has_scanned_own_log()? {
            self.arrived.notify_one();
            return Ok(false);
        }

        let mut is_finished = true;
        for scope in &scopes {
            is_finished &= self.log_and_hide_superseded_views(scope)?;
        }
        Ok(is_finished)
    }

    /// Logs the missing supersessions of one object, and hides its superseded version. Returns whether all are in
    /// the log.
    fn log_and_hide_superseded_views(&self, scope: &SupersededScope) -> Result<bool, ServiceError> {
        let views = find_views_to_supersede(&self.publisher, scope)?;
        for views in views.chunks(LEAVES_PER_APPEND) {
            if !build_supersession_leaves(&self.publisher, views)?.is_empty() {
                self.append_urgent_leaves(|| Ok(build_supersession_leaves(&self.publisher, views)?))?;
            }
        }

        // A queued leaf can still be taken back, together with its version.
        for view in &views {
            let state = self.store.publish_state(&supersession::idempotency_key(&view.leaf.leaf))?;
            if state.is_some_and(|state| state.index.is_none()) {
                return Ok(false);
            }
        }

        let mut update = WithdrawalBatch::default();
        self.hide_versions_up_to(self.log.me, &scope.uuid, scope.here, &mut update)?;
        update.cursors.push(scope.build_logged_scope_row(&self.log.id));
        self.store.update(update)?;
        Ok(true)
    }
}
