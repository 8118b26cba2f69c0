//! Compares this hub's roster entry with the keys that it holds. An extra key could let an attacker impersonate the hub.
//!
//! A KEY_EPOCH leaf records when a listed key came into use.

use cresset_protocol::codec::Canonical;
use cresset_protocol::domain;
use cresset_protocol::ids::{Binding, KeyPeriod, UnixSeconds};
use cresset_protocol::log::kinds::KindTag;
use cresset_protocol::log::manifest::LogManifest;
use cresset_protocol::log::public::{KeyEpochShare, PublicShare};
use cresset_protocol::membership::VerifiedRoster;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::roster::{HubEntry, PqCustody};
use cresset_protocol::signing::{EncryptionPublicKey, LogKeys};
use cresset_protocol::suite::Suite;
use cresset_provenance::NewLeaf;
use cresset_provenance::log_writer::Lane;
use cresset_provenance::own_log::PublishKey;
use cresset_token::{KeyStore, KeyStoreError};

use super::connection_keys::{load_authentication_keys, load_tls_keys};
use super::{RenewalError, recovery_key};
use crate::lifecycle::LifecycleService;
use crate::log::{is_append_accepted, log_keys, read_progress_mark, write_progress_mark};
use crate::membership::MembershipSnapshot;
use crate::tables::Table;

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

/// Keys that have come into use.
enum NewKeys {
    Log { number: u64, keys: Box<LogKeys> },
    Encryption(KeyPeriod),
}

pub(super) fn log_key_changes(lifecycle: &LifecycleService, snapshot: &MembershipSnapshot) -> Result<(), RenewalError> {
    // Nothing is signed until the start-up check passes.
    if !lifecycle.log.is_gate_open() {
        return Ok(());
    }

    let Some((hub, log)) = snapshot.roster.log(&lifecycle.log.id) else { return Ok(()) };
    let now = lifecycle.log.now();
    let foreign = lifecycle.renewal.roster_mismatches();

    let in_use = (0u64..).zip(&log.keys).find(|(_, period)| period.covers(now));
    if let Some((number, period)) = in_use
        && !foreign.contains(&LOG)
    {
        append_key_epoch(lifecycle, snapshot, now, NewKeys::Log { number, keys: Box::new(period.keys.clone()) })?;
    }
    if let Some(key) = hub.encryption_key_at(now)
        && !foreign.contains(&ENCRYPTION_KEY)
    {
        append_key_epoch(lifecycle, snapshot, now, NewKeys::Encryption(key.period))?;
    }
    Ok(())
}

/// Logs that `new_keys` are in use, unless their table shows that this is logged already.
///
/// Keys change from period to period. The public log entry (leaf) that this appends tells auditors when a change
/// took effect.
fn append_key_epoch(
    lifecycle: &LifecycleService,
    snapshot: &MembershipSnapshot,
    at: UnixSeconds,
    new_keys: NewKeys,
) -> Result<(), RenewalError> {
    let (table, number, log_keys, encryption_period) = match new_keys {
        NewKeys::Log { number, keys } => (Table::LogKeyPeriods, number, Some(*keys), None),
        NewKeys::Encryption(period) => (Table::EncryptionKeyPeriods, period.0, None, Some(period)),
    };
    let last_logged = read_progress_mark(&lifecycle.log, table)?;
    if last_logged >= number {
        return Ok(());
    }

    let share = PublicShare::KeyEpoch(KeyEpochShare {
        kind: KindTag,
        suite: Suite::Hybrid2026,
        roster_version: snapshot.roster.version(),
        roster_digest: snapshot.roster.digest(),
        log_keys,
        encryption_period,
    });

    // Build the leaf, without the urgent flag (`false`), and date it `at`. Auditors compare the key with the leaf's
    // time, and the next period may have begun since the key was chosen.
    let mut maker = lifecycle.log.leaf_maker(false);
    maker.time = at;

    // The binding ties a leaf to other data, such as encrypted content. This leaf has none, so it is zero.
    let leaf = maker.build_public_leaf(&share, Binding([0; 32]))?;

    // Append the leaf, and only then move the mark. The writer recognises a repeated `key`, so a crash between the
    // two does not log the change twice.
    let name = table.prefix().trim_end_matches('/');
    let key = PublishKey(domain::LOG.digest(&[name.as_bytes(), lifecycle.log.id.as_bytes(), &number.to_be_bytes()]));
    let outcome = lifecycle.log.writer.append_and_wait(vec![NewLeaf { publish_key: Some(key), ..leaf }], Lane::Urgent);
    if !is_append_accepted(&outcome) {
        return Err(RenewalError::NotWritten(format!("{outcome:?}")));
    }

    tracing::info!(name, number, "new keys are in use");
    Ok(write_progress_mark(&lifecycle.log, table, number)?)
}
