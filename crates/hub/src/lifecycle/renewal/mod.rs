//! Key rotation for an enrolled hub: requesting new keys, switching to them, destroying the old ones.
//!
//! Keys change only through the roster (`protocol-spec/05-membership.md` section 13), so every hub sees a change, and
//! one that this hub did not request raises an alarm.

pub mod certificate;
pub mod connection_keys;
pub mod desk_client;
mod error;
mod expired_keys;
pub(crate) mod issuing_service;
pub mod listing;
pub mod recovery_key;
pub mod request;
mod state;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::time::Duration;

use crate::error::ServiceError;
use crate::jobs::{Job, Next};
use crate::lifecycle::LifecycleService;
use crate::log::log_keys;
use crate::membership::MembershipSnapshot;

pub use self::desk_client::DeskProbe;
pub use error::RenewalError;
pub use issuing_service::submit_renewal;
pub use state::RenewalState;

const LOOK_PERIOD: Duration = Duration::from_secs(5);

/// Rotates keys as the roster and the clock require: starts to use new keys, logs the change, and destroys the old
/// ones.
pub async fn run_key_rotation(lifecycle: Arc<LifecycleService>, job: Job<'_>) {
    let mut cleaner = expired_keys::ExpiredKeyCleaner::default();
    let mut applied_roster = None;

    job.watching(lifecycle.membership.subscribe())
        .repeat(Next::NoticeOrAfter(LOOK_PERIOD), || {
            let snapshot = lifecycle.membership.snapshot();

            // Apply the roster in force, unless it is `applied_roster`. A failure is retried in the next round.
            let newest = Some(snapshot.roster.digest());
            let applied = if applied_roster == newest { Ok(()) } else { apply_roster_keys(&lifecycle, &snapshot) };
            if applied.is_ok() {
                applied_roster = newest;
            }

            let retired = log_and_retire_keys(&lifecycle, &snapshot, &mut cleaner);
            recovery_key::update_escrow(&lifecycle);
            applied.and(retired).map_err(ServiceError::internal)
        })
        .await;
}

/// Updates the escrow ahead of the next round, so that a backup right after a change of keys has it. Does nothing while
/// the token fails, because a backup must not wait for that.
pub fn update_escrow_if_token_works(lifecycle: &LifecycleService) {
    if lifecycle.keys.trouble().is_none() {
        recovery_key::update_escrow(lifecycle);
    }
}

/// Logs the keys that have come into use, and destroys those that have expired.
fn log_and_retire_keys(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    cleaner: &mut expired_keys::ExpiredKeyCleaner,
) -> Result<(), RenewalError> {
    // A leaving hub has destroyed listed keys, and starts no new ones.
    if lifecycle.log.leaving.is_requested() {
        return Ok(());
    }

    let logged = listing::log_key_changes(lifecycle, snapshot);
    let destroyed = cleaner.destroy_expired_keys(lifecycle, snapshot);
    logged.and(destroyed)
}

/// Gives the writer the roster's keys, and raises an alarm about any that are not this hub's.
fn apply_roster_keys(lifecycle: &LifecycleService, snapshot: &MembershipSnapshot) -> Result<(), RenewalError> {
    if let Some((_, log)) = snapshot.roster.log(&lifecycle.log.id) {
        lifecycle
            .log
            .writer
            .roster_changed(log_keys::find_signing_periods(&*lifecycle.keys, log)?, snapshot.active_hubs().len());
    }
    if lifecycle.log.leaving.is_requested() {
        return Ok(());
    }

    let foreign = listing::find_key_mismatches_in(lifecycle, &snapshot.roster)?;
    if !foreign.is_empty() {
        tracing::error!(
            keys = foreign.join(", "),
            "the roster lists keys for this hub that it does not have; if nobody here asked for them, call the officers"
        );
    }
    *lifecycle.renewal.roster_mismatches.lock() = foreign;
    Ok(())
}
