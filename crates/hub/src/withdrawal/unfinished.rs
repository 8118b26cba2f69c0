//! Completes the supersessions in the journal whose leaves a restore has lost, or that did not fit into one append.

use std::sync::Arc;
use std::time::Duration;

use cresset_provenance::StoreError;
use cresset_provenance::withdrawal::WithdrawalBatch;

use super::Withdrawals;
use super::order::LEAVES_PER_APPEND;
use crate::catalog::superseded::SupersededScope;
use crate::error::ServiceError;
use crate::log::supersession;
use crate::publish::restriction::{leaves_for, unlogged_views};

/// The pause while the local log is being recovered, or cannot be signed.
const RETRY_PERIOD: Duration = Duration::from_secs(2);

/// Logs what is missing, for as long as the node runs.
pub(crate) async fn finish_supersessions(service: Arc<Withdrawals>) {
    loop {
        match cresset_tasks::block_in_place(|| service.log_supersessions()) {
            Ok(true) => service.publisher.superseding.notified().await,
            Ok(false) => tokio::time::sleep(RETRY_PERIOD).await,
            Err(error) => {
                tracing::warn!(%error, "other hubs cannot be told yet that a version is superseded");
                tokio::time::sleep(RETRY_PERIOD).await;
            }
        }
    }
}

impl Withdrawals {
    /// Hides the local versions whose successor a restore has lost. It needs no peer, and runs before anything is served.
    pub(crate) fn hide_superseded(&self) -> Result<(), StoreError> {
        let mut update = WithdrawalBatch::default();
        for scope in SupersededScope::unfinished(&self.store, &self.log.id)? {
            self.hide_up_to(self.log.me, &scope.uuid, scope.here, &mut update)?;
        }

        if update.standings.is_empty() { Ok(()) } else { self.store.update(update) }
    }

    /// Returns whether every decision is in the log now.
    pub(super) fn log_supersessions(&self) -> Result<bool, ServiceError> {
        let scopes = SupersededScope::unfinished(&self.store, &self.log.id)?;
        if !scopes.is_empty() && !self.has_followed_own_log()? {
            self.arrived.notify_one();
            return Ok(false);
        }

        let mut is_finished = true;
        for scope in &scopes {
            is_finished &= self.log_scope(scope)?;
        }
        Ok(is_finished)
    }

    fn log_scope(&self, scope: &SupersededScope) -> Result<bool, ServiceError> {
        let views = unlogged_views(&self.publisher, scope)?;
        for views in views.chunks(LEAVES_PER_APPEND) {
            if !leaves_for(&self.publisher, views)?.is_empty() {
                self.append(|| Ok(leaves_for(&self.publisher, views)?))?;
            }
        }

        // A queued leaf can still be taken back, together with its version.
        for view in &views {
            let state = self.store.publish_state(&supersession::key(&view.leaf.leaf))?;
            if state.is_some_and(|state| state.index.is_none()) {
                return Ok(false);
            }
        }

        self.store.cursors.change_cursors([scope.logged_row(&self.log.id)])?;
        Ok(true)
    }
}
