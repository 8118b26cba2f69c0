//! Destroys replaced connection keys.
//!
//! A TLS key is destroyed once it is neither listed nor certified. An authentication key is destroyed once every active
//! hub has the roster that replaced it. Nothing is destroyed while rosters conflict, because the version that resolves
//! the conflict may list either key.

use cresset_protocol::ids::RosterDigest;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::HubEntry;
use cresset_protocol::membership::summary::HubKeys;
use cresset_token::KeyName;

use super::RenewalError;
use super::connection_keys::{ConnectionKeys, load_authentication_keys, load_tls_keys};
use crate::lifecycle::LifecycleService;
use crate::membership::MembershipSnapshot;

/// Destroys replaced keys. Remembers the last roster under which none was left.
#[derive(Default)]
pub(super) struct ReplacedKeyCleaner {
    finished_roster: Option<RosterDigest>,
}

impl ReplacedKeyCleaner {
    /// Destroys the TLS and authentication keys that a roster once listed for `hub`, and that are no longer needed.
    ///
    /// The roster is the signed list of members and their keys. This is called repeatedly, so it remembers the roster
    /// for which nothing is left to destroy.
    pub(super) fn destroy_replaced_keys(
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

        ReplacedKeyCleaner::default().destroy_replaced_keys(lifecycle, &snapshot, entry).unwrap();
        assert!(load_tls_keys(&*lifecycle.keys).unwrap().contains(&next_key));
    }
}
