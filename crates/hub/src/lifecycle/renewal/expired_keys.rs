//! Destroys expired and replaced keys.
//!
//! A log key is destroyed once its successor has signed. An encryption key is destroyed two weeks after every other
//! hub's log has been replicated past the start of its successor; until then envelopes for it may still arrive.
//!
//! A TLS key is destroyed once it is neither listed nor certified. An authentication key is destroyed once every active
//! hub has the roster that replaced it. Nothing is destroyed while rosters conflict, because the version that resolves
//! the conflict may list either key.

use std::collections::BTreeSet;

use cresset_protocol::ids::{KeyPeriod, LogId, RosterDigest, UnixSeconds};
use cresset_protocol::limits::ENCRYPTION_KEY_OVERLAP_SECONDS;
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::summary::HubKeys;
use cresset_provenance::StoreError;
use cresset_token::KeyName;

use super::RenewalError;
use super::connection_keys::{ConnectionKeys, load_authentication_keys, load_tls_keys};
use crate::lifecycle::LifecycleService;
use crate::log::log_keys;
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

/// What this run has destroyed, to avoid repeated calls to the HSM token.
#[derive(Default)]
pub(super) struct ExpiredKeyCleaner {
    log_keys: BTreeSet<(LogId, usize)>,
    /// The last roster under which no replaced connection key was left.
    finished_roster: Option<RosterDigest>,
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
        self.destroy_replaced_keys(lifecycle, snapshot, hub)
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

        // Destroy the keys of each period, in any log generation, that ended by `time`.
        let time = newest.timestamp.min(lifecycle.log.confirmed_now());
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

    /// Destroys the TLS and authentication keys that a roster once listed for `hub`, and that are no longer needed.
    ///
    /// The roster is the signed list of members and their keys. This is called repeatedly, so it remembers the roster
    /// for which nothing is left to destroy.
    fn destroy_replaced_keys(
        &mut self,
        lifecycle: &LifecycleService,
        snapshot: &MembershipSnapshot,
        hub: &HubEntry,
    ) -> Result<(), RenewalError> {
        let digest = snapshot.roster.digest();
        // Skip a roster that is done. Also wait while two rosters conflict: the one that resolves the conflict may
        // list the old keys again.
        if self.finished_roster == Some(digest) || lifecycle.membership.has_roster_conflict() {
            return Ok(());
        }

        // Wait until the TLS key in use has its certificate.
        let current = ConnectionKeys::select_from_key_store(lifecycle, hub)?;
        if !current.is_certified {
            return Ok(());
        }

        // An old authentication key is kept until every active hub has the roster that replaces it.
        let (tls_name, tls_key) = &current.tls;
        destroy_replaced_tls_keys(lifecycle, snapshot, hub, tls_name)?;
        let has_kept_key = destroy_replaced_authentication_keys(lifecycle, snapshot, hub)?;

        // Come back to this roster if such a key was kept, or if the TLS key in use is itself no longer listed.
        let has_keys_left = has_kept_key || !hub.tls_keys.contains(&p384_spki_digest(tls_key));
        self.finished_roster = if has_keys_left { None } else { Some(digest) };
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
            Some(_) => {
                // Group documents may stay encrypted to this key for the life of the roster.
                let groups: Vec<_> = snapshot.groups.values().cloned().collect();
                lifecycle.log.data_dir.set_group_documents(&*lifecycle.keys, &groups)?;
                lifecycle.log.data_dir.remove_encryption_key(period)?;
                lifecycle.membership.forget_encryption_key(period);
                tracing::info!(%period, "an old encryption key is destroyed");
            }
        }
    }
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

/// Destroys the TLS keys that are no longer listed, except for `tls_name`, which is in use.
fn destroy_replaced_tls_keys(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    hub: &HubEntry,
    tls_name: &KeyName,
) -> Result<(), RenewalError> {
    // A key that was never listed belongs to a pending request, and stays.
    for (name, key) in load_tls_keys(&*lifecycle.keys)? {
        let key = p384_spki_digest(&key);
        let was_listed = || was_listed_before(lifecycle, snapshot, |hub| hub.tls_keys.contains(&key));
        if name != *tls_name && !hub.tls_keys.contains(&key) && was_listed() {
            lifecycle.keys.destroy(&name)?;
            tracing::info!(key = name.as_str(), "the former TLS key is destroyed");
        }
    }
    Ok(())
}

/// Destroys the authentication keys that are no longer listed. Returns whether one has to stay for now.
fn destroy_replaced_authentication_keys(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    hub: &HubEntry,
) -> Result<bool, RenewalError> {
    let mut has_keys_left = false;
    for (name, key) in load_authentication_keys(&*lifecycle.keys)? {
        let was_listed = || was_listed_before(lifecycle, snapshot, |hub| hub.authentication_key == key);
        if key == hub.authentication_key || !was_listed() {
            continue;
        }

        // A peer with an older roster still expects the old key.
        if all_peers_know_authentication_key(lifecycle, snapshot, hub) {
            lifecycle.keys.destroy(&name)?;
            lifecycle.renewal.record_key_change();
            tracing::info!(key = name.as_str(), "the former authentication key is destroyed");
        } else {
            has_keys_left = true;
        }
    }
    Ok(has_keys_left)
}

/// Whether a roster older than that of `snapshot` lists a key.
///
/// A newer roster can arrive while the token is being read. Its keys are missing from `snapshot` too, but must stay.
fn was_listed_before(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    lists_key: impl Fn(&HubKeys) -> bool,
) -> bool {
    let first = lifecycle.membership.find_first_version_with_hub(lists_key);
    first.is_some_and(|first| first < snapshot.roster.version())
}

/// Whether every other active hub is connected and has shown a roster that lists the authentication key.
fn all_peers_know_authentication_key(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    hub: &HubEntry,
) -> bool {
    let since =
        lifecycle.membership.find_first_version_with_hub(|entry| entry.authentication_key == hub.authentication_key);
    let peers = lifecycle.network.peers();
    let knows = |other: &HubEntry| {
        peers.iter().any(|peer| peer.hub == other.id && !peer.limited && Some(peer.roster_version) >= since)
    };
    snapshot.active_hubs().into_iter().filter(|other| other.id != lifecycle.me).all(knows)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::membership::roster::RosterBody;

    use super::super::connection_keys::ensure_next_tls_key;
    use super::*;
    use crate::startup::fixture::TestHub;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_key_stays_if_its_roster_arrives_during_the_cleanup() {
        let hub = TestHub::start(|_| ()).await;
        let lifecycle = &hub.services.lifecycle;
        let snapshot = lifecycle.membership.snapshot();
        let entry = snapshot.roster.hub(&lifecycle.me).unwrap();
        let current = ConnectionKeys::select_from_key_store(lifecycle, entry).unwrap();
        let next_key = ensure_next_tls_key(lifecycle, &current).unwrap();

        let mut body = RosterBody { predecessors: vec![snapshot.roster.digest()], ..snapshot.roster.body().clone() };
        body.version.0 += 1;
        let next_entry = body.hubs.iter_mut().find(|entry| entry.id == lifecycle.me).unwrap();
        next_entry.tls_keys.push(p384_spki_digest(&next_key.1));
        next_entry.tls_keys.sort_unstable();
        assert!(hub.adopt_roster(&hub.signed_roster(&body)).unwrap());

        ExpiredKeyCleaner::default().destroy_replaced_keys(lifecycle, &snapshot, entry).unwrap();
        assert!(load_tls_keys(&*lifecycle.keys).unwrap().contains(&next_key));
    }
}
