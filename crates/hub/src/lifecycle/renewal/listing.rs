//! Compares this hub's roster entry with the keys that it holds. An extra key could let an attacker impersonate the hub.

use cresset_protocol::codec::Canonical;
use cresset_protocol::ids::UnixSeconds;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::{HubEntry, PqCustody};
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::{KeyStore, KeyStoreError};

use super::connection_keys::{load_authentication_keys, load_tls_keys};
use super::{RenewalError, recovery_key};
use crate::lifecycle::LifecycleService;
use crate::log::log_keys;

/// The name of the log and its keys in the list of mismatches.
pub const LOG: &str = "log";
/// The name of an encryption key in the list of mismatches.
pub(crate) const ENCRYPTION_KEY: &str = "encryption key";

/// The keys and the manifest that a hub holds.
pub struct HeldKeyMaterial<'a> {
    pub keys: &'a dyn KeyStore,
    pub manifest: &'a Canonical<LogManifest>,
    pub encryption: &'a [EncryptionPublicKey],
}

impl HeldKeyMaterial<'_> {
    /// The current or future keys and settings in `entry` that this hub lacks. Expired keys are ignored: they may be destroyed.
    pub fn find_mismatches(&self, entry: &HubEntry, now: UnixSeconds) -> Result<Vec<&'static str>, KeyStoreError> {
        let tls: Vec<_> = load_tls_keys(self.keys)?.iter().map(|(_, key)| p384_spki_digest(key)).collect();
        let authentication = load_authentication_keys(self.keys)?;
        let rules = [
            ("domain", entry.domain == self.manifest.value().origin.domain()),
            ("TLS key", entry.tls_keys.iter().all(|key| tls.contains(key))),
            ("authentication key", authentication.iter().any(|(_, key)| *key == entry.authentication_key)),
            (LOG, self.holds_listed_log_signing_keys(entry, now)?),
            (ENCRYPTION_KEY, self.holds_encryption_keys(entry, now)),
            ("custody of post-quantum keys", meets_listed_key_protection(entry.pq, self.keys)),
        ];
        Ok(rules.into_iter().filter(|(_, holds)| !holds).map(|(what, _)| what).collect())
    }

    /// Whether the manifest's log is listed, and this hub holds all its current and future signing keys.
    fn holds_listed_log_signing_keys(&self, entry: &HubEntry, now: UnixSeconds) -> Result<bool, KeyStoreError> {
        let log = self.manifest.value();
        let id = LogManifest::log_id(self.manifest);
        let Some(listed) = entry.logs.iter().find(|listed| listed.id == id) else { return Ok(false) };
        let matches_manifest =
            listed.origin == log.origin.as_str() && listed.keys.first().is_some_and(|period| period.keys == log.keys);

        // A hub that lost its files may know an earlier log generation only, whose keys may be destroyed by now.
        if entry.current_log().is_some_and(|current| current.id != id) {
            return Ok(matches_manifest);
        }

        let held = log_keys::find_signing_periods(self.keys, listed)?;
        let mut unexpired = listed.keys.iter().filter(|period| period.until.is_none_or(|until| now < until));
        Ok(matches_manifest && unexpired.all(|period| held.iter().any(|held| held.period == *period)))
    }

    fn holds_encryption_keys(&self, entry: &HubEntry, now: UnixSeconds) -> bool {
        let in_force = entry.encryption_key_at(now).map(|key| key.period);
        let mut unexpired = entry.encryption_keys.iter().filter(|key| Some(key.period) >= in_force);
        unexpired.all(|key| self.encryption.contains(&key.key))
    }
}

/// What any roster lists for this hub that the hub does not hold, including the recovery key.
pub fn find_key_mismatches_in(
    lifecycle: &LifecycleService,
    roster: &VerifiedRoster,
) -> Result<Vec<&'static str>, RenewalError> {
    let entry = roster.hub(&lifecycle.me).ok_or(RenewalError::NotListed)?;
    let manifest = load_listed_manifest(lifecycle, entry)?;

    let held = lifecycle.membership.encryption_keys();
    let encryption: Vec<_> = held.values().map(|pair| pair.public().clone()).collect();
    let holdings = HeldKeyMaterial { keys: &*lifecycle.keys, manifest: &manifest, encryption: &encryption };
    let mut mismatches = holdings.find_mismatches(entry, lifecycle.log.now())?;

    let is_own_log = entry.current_log().is_some_and(|log| log.id == LogManifest::log_id(&manifest));
    if !is_own_log && !mismatches.contains(&LOG) {
        mismatches.push(LOG);
    }

    if !recovery_key::is_own_key(lifecycle, &entry.recovery_key)? {
        mismatches.push("recovery key");
    }
    Ok(mismatches)
}

/// Loads the manifest to compare with. The roster may already list the next log generation that this hub requested.
fn load_listed_manifest(
    lifecycle: &LifecycleService,
    entry: &HubEntry,
) -> Result<Canonical<LogManifest>, RenewalError> {
    if let Some(log) = entry.current_log()
        && let Some(next) = lifecycle.log.data_dir.load_next_manifest(&log.id)?
    {
        return Ok(next);
    }
    Ok(lifecycle.log.data_dir.load_manifest()?)
}

/// Whether post-quantum keys are protected at least as the roster says. A hub that moved them to a token keeps its old
/// listing.
pub(super) fn meets_listed_key_protection(listed: PqCustody, keys: &dyn KeyStore) -> bool {
    listed == PqCustody::Software || keys.pq_custody() == PqCustody::Token
}
