//! Builds the request for new keys and a new certificate.
//!
//! It is idempotent: *waiting* keys, which an earlier request has made and no roster has listed, are reused, except after a leak.

use std::sync::Arc;

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::ids::{ConsortiumId, HubId, KeyPeriod, LogId, UnixSeconds};
use cresset_protocol::log::checkpoint::Origin;
use cresset_protocol::membership::digest::p384_spki_digest;
use cresset_protocol::membership::renewal::{NextLogKeys, RenewalBody, RenewalPossession, RenewalRequest};
use cresset_protocol::membership::roster::{EncryptionKeyEntry, HubEntry};
use cresset_protocol::signing::{EncryptionPublicKey, MlDsa65PublicKey, P384PublicKey};
use cresset_provenance::log_writer::LogKeyNames;
use cresset_token::{KeyName, KeyStore, KeyStoreError};

use super::connection_keys::{
    ConnectionKeys, NamedPublicKey, ensure_next_authentication_key, ensure_next_tls_key, load_authentication_keys,
    load_tls_keys,
};
use super::listing::meets_listed_key_protection;
use super::recovery_key::RecoverySupplement;
use super::{RenewalError, recovery_key};
use crate::lifecycle::LifecycleService;
use crate::lifecycle::key_periods::{AHEAD_S, PERIOD_S, plan_periods};
use crate::log::log_keys;

/// Which keys to renew.
#[derive(Clone, Debug, Default)]
pub struct RenewalOptions {
    /// Asks for new log keys.
    pub log: bool,
    /// Asks for new encryption keys.
    pub encryption: bool,
    /// Asks for new TLS keys.
    pub tls: bool,
    /// Asks for new authentication keys.
    pub authentication: bool,
    /// Start the next encryption key as soon as it is listed, not when the current one expires.
    pub at_once: bool,
    /// Asks for this recovery key. The encryption keys then change at once, because the former recovery file has them.
    pub recovery_key: Option<EncryptionPublicKey>,
    /// Generates every requested key now, because those that exist may be known to others. The encryption keys then
    /// change at once.
    pub after_leak: bool,
    /// With `after_leak`: destroys the signing keys of an earlier request, which the officers must then never list.
    pub discard_waiting_keys: bool,
}

/// A renewal request for the officers, with its accompanying data.
pub struct PreparedRenewal {
    /// Bytes of the request file.
    pub request: Vec<u8>,
    /// The digest that the officers confirm over a second channel.
    pub digest: [u8; 32],
    pub log_keys: bool,
    pub tls_key: bool,
    pub authentication_key: bool,
    /// Periods of the new encryption keys.
    pub periods: Vec<KeyPeriod>,
    /// The new encryption keys and the software keys for the recovery file, if there are any.
    pub supplement: Option<Vec<u8>>,
}

/// The keys that a request names. Each of them signs it.
struct RenewalSigningKeys<'a> {
    tls: &'a NamedPublicKey<P384PublicKey>,
    authentication: &'a KeyName,
    log: Option<&'a (NextLogKeys, LogKeyNames)>,
    next_tls: Option<&'a NamedPublicKey<P384PublicKey>>,
    next_authentication: Option<&'a NamedPublicKey<MlDsa65PublicKey>>,
}

/// Builds a request for a certificate only. It needs just the HSM token, so it works after the disk is lost. If the token has two
/// keys of a kind, the request names both, and the roster determines which is used.
pub fn build_certificate_request(
    keys: &dyn KeyStore,
    consortium: ConsortiumId,
    hub: HubId,
    now: UnixSeconds,
) -> Result<RenewalRequest, KeyStoreError> {
    build_request_for_held_keys(keys, consortium, hub, now, &load_authentication_keys(keys)?)
}

/// A request that also verifies under a roster which this hub has not seen yet, and which may list its next keys.
pub(super) fn build_membership_proof(lifecycle: &LifecycleService) -> Result<RenewalRequest, RenewalError> {
    let mut authentication = load_authentication_keys(&*lifecycle.keys)?;
    let snapshot = lifecycle.membership.snapshot();
    let current = snapshot.roster.hub(&lifecycle.me).map(|hub| &hub.authentication_key);
    // A request has room for two keys, so leave out those that were replaced.
    authentication.retain(|(_, key)| {
        Some(key) == current
            || lifecycle.membership.find_first_version_with_hub(|hub| hub.authentication_key == *key).is_none()
    });
    let log = &lifecycle.log;
    Ok(build_request_for_held_keys(&*lifecycle.keys, log.consortium, lifecycle.me, log.now(), &authentication)?)
}

fn build_request_for_held_keys(
    keys: &dyn KeyStore,
    consortium: ConsortiumId,
    hub: HubId,
    now: UnixSeconds,
    all_authentication: &[NamedPublicKey<MlDsa65PublicKey>],
) -> Result<RenewalRequest, KeyStoreError> {
    let all_tls = load_tls_keys(keys)?;
    let (Some(tls), Some((authentication, _))) = (all_tls.first(), all_authentication.first()) else {
        return Err(KeyStoreError::NotFound { name: "tls or auth".into() });
    };
    let next_tls = all_tls.get(1);
    let next_authentication = all_authentication.get(1);
    let signers = RenewalSigningKeys { tls, authentication, log: None, next_tls, next_authentication };
    build_signed_request(keys, consortium, hub, now, Vec::new(), None, &signers)
}

/// [`build_certificate_request`] for a hub that has its files: for the next TLS key if one waits, else for the one in use.
pub(super) fn build_certificate_request_for_keys(
    lifecycle: &LifecycleService,
    keys: &ConnectionKeys,
) -> Result<RenewalRequest, RenewalError> {
    let tls = &keys.tls;
    let authentication = &keys.authentication.0;
    let next_tls = keys.next_tls.as_ref();
    let signers = RenewalSigningKeys { tls, authentication, log: None, next_tls, next_authentication: None };
    Ok(build_signed_request(
        &*lifecycle.keys,
        lifecycle.log.consortium,
        lifecycle.me,
        lifecycle.log.now(),
        Vec::new(),
        None,
        &signers,
    )?)
}

/// Builds the signed request to list new keys of this hub in the roster, the consortium's member list. `options`
/// selects which kinds of key are renewed. Blocks on the HSM token.
///
/// The consortium's officers must approve the request before the new keys are used. Calling this again in the
/// meantime reuses them, except after a leak.
pub fn prepare_renewal(
    lifecycle: &LifecycleService,
    options: &RenewalOptions,
) -> Result<PreparedRenewal, RenewalError> {
    let prepared = generate_keys_and_build_request(lifecycle, options);
    // The next backup must have the new encryption keys, even those of a request that failed later.
    recovery_key::update_escrow(lifecycle);
    prepared
}

fn generate_keys_and_build_request(
    lifecycle: &LifecycleService,
    options: &RenewalOptions,
) -> Result<PreparedRenewal, RenewalError> {
    let _guard = lifecycle.renewal.key_generation.lock();
    let snapshot = lifecycle.membership.snapshot();
    let hub = snapshot.roster.hub(&lifecycle.me).ok_or(RenewalError::NotListed)?;

    // The roster states how our post-quantum keys are protected. New keys must be protected at least as well.
    if !meets_listed_key_protection(hub.pq, &*lifecycle.keys) {
        return Err(RenewalError::WeakerCustody);
    }

    let mut current = ConnectionKeys::select_from_key_store(lifecycle, hub)?;
    if options.after_leak {
        discard_waiting_keys(lifecycle, hub, options)?;
        // A listed key that waits for its certificate has leaked too.
        current.next_tls = None;
    } else {
        refuse_if_leak_pending(lifecycle, hub, options)?;
    }

    let next_recovery_key = options.recovery_key.as_ref();
    if let Some(key) = next_recovery_key {
        recovery_key::record_requested_key(lifecycle, key)?;
    }

    // Generate each kind of key that is asked for, or reuse one that still waits to be listed.
    let log = if options.log { ensure_next_log_keys(lifecycle, hub)? } else { None };
    let encryption = ensure_future_encryption_keys(lifecycle, hub, options)?;
    if options.after_leak
        && let Some((first, _)) = encryption.first()
    {
        lifecycle.log.data_dir.save_first_period_after_leak(first.period)?;
    }
    // A key that waits for its certificate stays listed, whatever else is asked for.
    let next_tls = if options.tls { Some(ensure_next_tls_key(lifecycle, &current)?) } else { current.next_tls.clone() };
    let next_authentication =
        if options.authentication { Some(ensure_next_authentication_key(lifecycle, &current)?) } else { None };
    lifecycle.renewal.record_key_change();

    let pairs: Vec<_> = encryption.iter().map(|(entry, pair)| (entry.period, pair.clone())).collect();

    // The current keys sign to authenticate the request, and the new ones to prove possession.
    let signers = RenewalSigningKeys {
        tls: &current.tls,
        authentication: &current.authentication.0,
        log: log.as_ref(),
        next_tls: next_tls.as_ref(),
        next_authentication: next_authentication.as_ref(),
    };
    let entries = encryption.into_iter().map(|(key, _)| key).collect();
    let now = lifecycle.log.now();
    let request = build_signed_request(
        &*lifecycle.keys,
        lifecycle.log.consortium,
        lifecycle.me,
        now,
        entries,
        next_recovery_key,
        &signers,
    )?;

    // The hub's offline recovery file lacks the new secret keys, so encrypt them into a supplement for it.
    let supplement = encrypt_recovery_supplement(lifecycle, next_recovery_key.unwrap_or(&hub.recovery_key), &pairs)?;

    Ok(PreparedRenewal {
        digest: request.digest(),
        request: request.to_bytes(),
        log_keys: log.is_some(),
        tls_key: options.tls,
        authentication_key: options.authentication,
        periods: pairs.into_iter().map(|(period, _)| period).collect(),
        supplement,
    })
}

/// Refuses a request for keys until a roster lists those of the last renewal after a leak.
fn refuse_if_leak_pending(
    lifecycle: &LifecycleService,
    hub: &HubEntry,
    options: &RenewalOptions,
) -> Result<(), RenewalError> {
    let Some(first) = lifecycle.log.data_dir.load_first_period_after_leak()? else { return Ok(()) };
    let is_listed = hub.encryption_keys.last().is_some_and(|last| last.period >= first);
    let asks_for_keys =
        options.log || options.encryption || options.tls || options.authentication || options.recovery_key.is_some();
    if asks_for_keys && !is_listed { Err(RenewalError::LeakPending) } else { Ok(()) }
}

/// Destroys the signing keys of earlier requests, so that this one cannot reuse them.
fn discard_waiting_keys(
    lifecycle: &LifecycleService,
    hub: &HubEntry,
    options: &RenewalOptions,
) -> Result<(), RenewalError> {
    // A roster that lists a destroyed key would lock this hub out, and only the operator can ask the officers.
    let waiting = list_waiting_keys(lifecycle, hub)?;
    if !waiting.is_empty() && !options.discard_waiting_keys {
        return Err(RenewalError::KeysWait);
    }

    for name in waiting {
        lifecycle.keys.destroy(&name)?;
        lifecycle.renewal.record_key_change();
        tracing::info!(key = name.as_str(), "a key of an earlier request is destroyed");
    }
    Ok(())
}

/// Packs the new keys that would be lost with the disk into a supplement to the recovery file, if there are any.
fn encrypt_recovery_supplement(
    lifecycle: &LifecycleService,
    recipient: &EncryptionPublicKey,
    pairs: &[(KeyPeriod, Arc<EncryptionKeyPair>)],
) -> Result<Option<Vec<u8>>, RenewalError> {
    let software_keys = lifecycle.log.data_dir.software_keys().take_snapshot(lifecycle.log.now())?;
    if pairs.is_empty() && software_keys.is_none() {
        return Ok(None);
    }

    let keys = pairs.iter().map(|(period, pair)| (*period, &**pair));
    let sealed = RecoverySupplement::seal(lifecycle.log.consortium, lifecycle.me, recipient, keys)?;
    Ok(Some(RecoverySupplement { software_keys, ..sealed }.to_bytes()))
}

/// Builds a renewal request and signs it with each of `signers`, which proves that this hub holds those keys.
fn build_signed_request(
    keys: &dyn KeyStore,
    consortium: ConsortiumId,
    hub: HubId,
    created: UnixSeconds,
    encryption_keys: Vec<EncryptionKeyEntry>,
    next_recovery_key: Option<&EncryptionPublicKey>,
    signers: &RenewalSigningKeys<'_>,
) -> Result<RenewalRequest, KeyStoreError> {
    let RenewalSigningKeys { tls, log, next_tls, next_authentication, .. } = *signers;
    let body = RenewalBody {
        consortium,
        hub,
        created,
        tls_key: tls.1.clone(),
        log: log.map(|(next, _)| next.clone()),
        encryption_keys,
        next_tls_key: next_tls.map(|(_, key)| key.clone()),
        next_authentication_key: next_authentication.map(|(_, key)| key.clone()),
    };

    let body = body.to_bytes_with_recovery_key(next_recovery_key);

    // Sign `message` with the current keys, and with each new key.
    let message = &RenewalRequest::signing_bytes(&body);
    let mut possession = RenewalPossession {
        tls: keys.sign_p384(&tls.0, message)?,
        authentication: keys.sign_ml_dsa_65(signers.authentication, message)?,
        log: None,
        next_tls: None,
        next_authentication: None,
    };

    if let Some((_, names)) = log {
        possession.log = Some(log_keys::sign(keys, names, message)?);
    }
    if let Some((name, _)) = next_tls {
        possession.next_tls = Some(keys.sign_p384(name, message)?);
    }
    if let Some((name, _)) = next_authentication {
        possession.next_authentication = Some(keys.sign_ml_dsa_65(name, message)?);
    }
    Ok(RenewalRequest { body, possession })
}

/// The next log key pair; `None` once the log has ended.
fn ensure_next_log_keys(
    lifecycle: &LifecycleService,
    hub: &HubEntry,
) -> Result<Option<(NextLogKeys, LogKeyNames)>, RenewalError> {
    let Some((log, names)) = find_next_log_key_names(hub)? else { return Ok(None) };
    let keys = log_keys::ensure_log_keys(&*lifecycle.keys, &names)?;
    Ok(Some((NextLogKeys { log, keys }, names)))
}

/// Keys for a year from now, if `options` asks for them. The roster lists them in place of all that begin later.
fn ensure_future_encryption_keys(
    lifecycle: &LifecycleService,
    hub: &HubEntry,
    options: &RenewalOptions,
) -> Result<Vec<(EncryptionKeyEntry, Arc<EncryptionKeyPair>)>, RenewalError> {
    let periods = plan_future_key_periods(lifecycle, hub, options)?;

    let held = lifecycle.membership.encryption_keys();
    let mut keys = Vec::new();
    for (period, active_from) in periods {
        let pair = match held.get(&period) {
            Some(pair) => pair.clone(),
            None => {
                let pair = EncryptionKeyPair::generate()?;
                lifecycle.log.data_dir.add_encryption_key(&*lifecycle.keys, period, &pair)?;
                Arc::new(pair)
            }
        };
        keys.push((EncryptionKeyEntry { period, active_from, key: pair.public().clone() }, pair));
    }

    lifecycle.membership.add_encryption_keys(keys.iter().map(|(key, pair)| (key.period, pair.clone())));
    Ok(keys)
}

/// Numbers and beginnings of the periods that `options` asks for, up to a year from now.
fn plan_future_key_periods(
    lifecycle: &LifecycleService,
    hub: &HubEntry,
    options: &RenewalOptions,
) -> Result<Vec<(KeyPeriod, UnixSeconds)>, RenewalError> {
    let Some(last) = hub.encryption_keys.last() else { return Ok(Vec::new()) };
    if !options.encryption && options.recovery_key.is_none() {
        return Ok(Vec::new());
    }
    let now = lifecycle.log.now();
    let until = UnixSeconds(now.0.saturating_add(AHEAD_S));

    // These share no key with another request. Waiting keys may have leaked, and the caller gets those for a new
    // recovery file before the officers decide.
    if options.after_leak || options.recovery_key.is_some() {
        return Ok(plan_periods(lifecycle.log.data_dir.choose_unused_key_period(now)?, now, until));
    }

    let from = match hub.encryption_key_at(now) {
        Some(current) if !options.at_once => UnixSeconds(current.active_from.0.saturating_add(PERIOD_S)).max(now),
        _ => now,
    };
    Ok(plan_periods(KeyPeriod(last.period.0.saturating_add(1)), from, until))
}

/// The current log, and the names of its next key pair; `None` once the log has ended.
fn find_next_log_key_names(hub: &HubEntry) -> Result<Option<(LogId, LogKeyNames)>, KeyStoreError> {
    let Some(log) = hub.current_log() else { return Ok(None) };
    let is_open = log.keys.last().is_some_and(|period| period.until.is_none());
    if !is_open {
        return Ok(None);
    }

    let Ok(origin) = Origin::parse(&log.origin) else { return Ok(None) };
    Ok(Some((log.id, log_keys::key_names_for_period(&origin, log.keys.len())?)))
}

/// Lists the names of the waiting keys, which the next request would reuse.
fn list_waiting_keys(lifecycle: &LifecycleService, hub: &HubEntry) -> Result<Vec<KeyName>, KeyStoreError> {
    let keys = &*lifecycle.keys;
    let membership = &lifecycle.membership;
    let mut names = Vec::new();

    for (name, key) in load_tls_keys(keys)? {
        let digest = p384_spki_digest(&key);
        if membership.find_first_version_with_hub(|hub| hub.tls_keys.contains(&digest)).is_none() {
            names.push(name);
        }
    }
    for (name, key) in load_authentication_keys(keys)? {
        if membership.find_first_version_with_hub(|hub| hub.authentication_key == key).is_none() {
            names.push(name);
        }
    }

    // An interrupted request may have made only one half of the pair.
    let Some((_, log)) = find_next_log_key_names(hub)? else { return Ok(names) };
    if is_found(keys.p384(&log.p384))? {
        names.push(log.p384);
    }
    if is_found(keys.ml_dsa_65(&log.ml_dsa_65))? {
        names.push(log.ml_dsa_65);
    }
    Ok(names)
}

fn is_found<K>(lookup: Result<K, KeyStoreError>) -> Result<bool, KeyStoreError> {
    match lookup {
        Ok(_) => Ok(true),
        Err(KeyStoreError::NotFound { .. }) => Ok(false),
        Err(error) => Err(error),
    }
}
