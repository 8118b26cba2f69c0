//! Destroys expired keys.
//!
//! A log key is destroyed once its successor has signed. An encryption key is destroyed two weeks after every other
//! hub's log has been replicated past the start of its successor; until then envelopes for it may still arrive.

use std::collections::BTreeSet;

use cresset_protocol::ids::{KeyPeriod, LogId, UnixSeconds};
use cresset_protocol::limits::ENCRYPTION_KEY_OVERLAP_SECONDS;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::roster::HubEntry;
use cresset_provenance::StoreError;

use super::RenewalError;
use super::replaced_keys::ReplacedKeyCleaner;
use crate::lifecycle::LifecycleService;
use crate::log::log_keys;
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

/// What this run has destroyed, to avoid repeated calls to the HSM token.
#[derive(Default)]
pub(super) struct ExpiredKeyCleaner {
    log_keys: BTreeSet<(LogId, usize)>,
    connection_keys: ReplacedKeyCleaner,
}

impl ExpiredKeyCleaner {
    pub(super) fn destroy_expired_keys(
        &mut self,
        lifecycle: &LifecycleService,
        snapshot: &MembershipSnapshot,
    ) -> Result<(), RenewalError> {
        let Some(hub) = snapshot.roster.hub(&lifecycle.me) else { return Ok(()) };
        self.destroy_expired_log_keys(lifecycle, snapshot, hub)?;
        destroy_expired_encryption_keys(lifecycle, snapshot, hub)?;
        self.connection_keys.destroy_replaced_keys(lifecycle, snapshot, hub)
    }

    /// Destroys the signing keys of every log key period that ended before the newest checkpoint was signed.
    fn destroy_expired_log_keys(
        &mut self,
        lifecycle: &LifecycleService,
        snapshot: &MembershipSnapshot,
        hub: &HubEntry,
    ) -> Result<(), RenewalError> {
        let Some(newest) = lifecycle.store.logs.head(&lifecycle.log.id)? else { return Ok(()) };
        let Some(listed_log) = snapshot.directory.log(&lifecycle.log.id) else { return Ok(()) };

        // Check which keys signed the newest checkpoint: a hub that learns of a rotation late is still using the old ones.
        if listed_log.parse_note(&newest.note).is_err() {
            return Ok(());
        }

        self.destroy_log_keys_ended_by(lifecycle, hub, newest.timestamp.min(lifecycle.log.confirmed_now()))
    }

    /// Destroys the keys of each period, in any log generation, that ended by `time`.
    fn destroy_log_keys_ended_by(
        &mut self,
        lifecycle: &LifecycleService,
        hub: &HubEntry,
        time: UnixSeconds,
    ) -> Result<(), RenewalError> {
        for log in &hub.logs {
            let Ok(origin) = Origin::parse(&log.origin) else { continue };
            for (number, period) in log.keys.iter().enumerate() {
                let is_over = period.until.is_some_and(|until| until <= time);
                if is_over && !self.log_keys.contains(&(log.id, number)) {
                    let names = log_keys::find_key_names(&*lifecycle.keys, &origin, number, &period.keys)?;
                    log_keys::destroy(&*lifecycle.keys, &names)?;
                    tracing::info!(log = %log.origin, period = number, "old log keys are destroyed");
                    self.log_keys.insert((log.id, number));
                }
            }
        }

        Ok(())
    }
}

fn destroy_expired_encryption_keys(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    hub: &HubEntry,
) -> Result<(), RenewalError> {
    let held = lifecycle.membership.encryption_keys();
    if held.keys().all(|period| !has_active_successor(hub, *period, lifecycle.log.now())) {
        return Ok(());
    }

    let replicated_time = find_oldest_replication_time(lifecycle, snapshot)?;
    for period in held.into_keys().filter(|period| has_active_successor(hub, *period, replicated_time)) {
        // Grants and deliveries encrypted to this key may still be in transit.
        let replaced = Table::ReplacedKeys.open(&lifecycle.store);
        match replaced.get_number(period)? {
            None => replaced.set_number(period, replicated_time.0)?,
            Some(since) if replicated_time.0.saturating_sub(since) < ENCRYPTION_KEY_OVERLAP_SECONDS => {}
            Some(_) => destroy_encryption_key(lifecycle, snapshot, period)?,
        }
    }
    Ok(())
}

fn destroy_encryption_key(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    period: KeyPeriod,
) -> Result<(), RenewalError> {
    // Group documents may stay encrypted to this key for the life of the roster.
    let groups: Vec<_> = snapshot.groups.values().cloned().collect();
    lifecycle.log.data_dir.set_group_documents(&*lifecycle.keys, &groups)?;
    lifecycle.log.data_dir.remove_encryption_key(period)?;
    lifecycle.membership.forget_encryption_key(period);
    tracing::info!(%period, "an old encryption key is destroyed");
    Ok(())
}

/// The time up to which every other writing hub is replicated, by their clocks. It is at most the confirmed time.
fn find_oldest_replication_time(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
) -> Result<UnixSeconds, RenewalError> {
    let mut until = lifecycle.log.confirmed_now();
    for (id, _) in snapshot.directory.logs().filter(|(id, log)| log.live && **id != lifecycle.log.id) {
        let head = match lifecycle.store.logs.head(id) {
            // A hub that never wrote has used no key.
            Ok(None) | Err(StoreError::UnknownLog { .. }) => continue,
            head => head?,
        };

        let size = lifecycle.store.logs.log_size(id)?;
        let followed = head.filter(|head| size >= head.head.size).map_or(UnixSeconds(0), |head| head.timestamp);
        until = until.min(followed);
    }
    Ok(until)
}

/// Whether the key's successor was in force at `at`.
fn has_active_successor(hub: &HubEntry, period: KeyPeriod, at: UnixSeconds) -> bool {
    hub.encryption_keys.iter().find(|key| key.period > period).is_some_and(|next| next.active_from <= at)
}
