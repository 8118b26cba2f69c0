//! Destroys replaced connection keys.
//!
//! A TLS key is destroyed once it is neither listed nor certified. An authentication key is destroyed once every active
//! hub has the roster that replaced it. Nothing is destroyed while rosters conflict, because the version that resolves
//! the conflict may list either key.

use cresset_protocol::ids::RosterDigest;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::HubEntry;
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
        destroy_replaced_tls_keys(lifecycle, hub, tls_name)?;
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
    hub: &HubEntry,
    tls_name: &KeyName,
) -> Result<(), RenewalError> {
    // A key that was never listed belongs to a pending request, and stays.
    for (name, key) in load_tls_keys(&*lifecycle.keys)? {
        let key = p384_spki_digest(&key);
        let was_listed =
            || lifecycle.membership.find_first_version_with_hub(|hub| hub.tls_keys.contains(&key)).is_some();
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
        let was_listed =
            || lifecycle.membership.find_first_version_with_hub(|hub| hub.authentication_key == key).is_some();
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
