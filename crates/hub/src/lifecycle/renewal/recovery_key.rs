//! Which recovery key is this hub's own, and what is sealed to it: the escrow, and a supplement for each change of keys.
//!
//! The key is offline, so the hub knows it only from its enrolment, its own requests and the file given to `recover`.
//! The escrow is never sealed to any other, or a quorum of officers could have it sealed to a key of theirs.
//!
//! A supplement has the new encryption keys, and the wrapped keys of a token without ML-DSA.

use cresset_crypto::{EncryptionKeyPair, HpkeError, encryption_key_id, hpke_open, hpke_seal};
use cresset_protocol::codec::{self, CodecError};
use cresset_protocol::domain;
use cresset_protocol::ids::{ConsortiumId, EncryptionKeyId, HubId, KeyPeriod};
use cresset_protocol::limits::{KEYS_PER_HUB_MAX, STATEMENT_BYTES_MAX};
use cresset_protocol::signing::EncryptionPublicKey;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use super::error::RenewalError;
use crate::lifecycle::LifecycleService;
use crate::state::data_dir::DataDirError;
use crate::state::escrow::EscrowSeal;
use crate::state::software_keys::KeySnapshot;

/// The most recovery keys that may wait for the officers. The oldest request is forgotten first.
const REQUESTED_KEYS_MAX: usize = 16;

const PERIOD_BYTES: usize = 8;
/// A period and the seed of its key.
const ROW_BYTES: usize = PERIOD_BYTES + 32;

/// Whether `key` is the recovery key in force, or one that this hub has asked for since.
pub(super) fn is_own_key(lifecycle: &LifecycleService, key: &EncryptionPublicKey) -> Result<bool, DataDirError> {
    Ok(load_own_keys(lifecycle)?.contains(&encryption_key_id(key)))
}

fn load_own_keys(lifecycle: &LifecycleService) -> Result<Vec<EncryptionKeyId>, DataDirError> {
    if let Some(ids) = lifecycle.log.data_dir.load_own_recovery_keys()? {
        return Ok(ids);
    }
    let history = lifecycle.membership.chain().list_hub_key_history(&lifecycle.me);
    Ok(Vec::from_iter(history.first().map(|enrolled| enrolled.keys.recovery_key)))
}

/// Remembers that this hub asks for `key`. The caller holds the lock for key generation.
pub(super) fn record_requested_key(
    lifecycle: &LifecycleService,
    key: &EncryptionPublicKey,
) -> Result<(), RenewalError> {
    if lifecycle.membership.find_first_version_with_hub(|hub| hub.recovery_key == encryption_key_id(key)).is_some() {
        return Err(RenewalError::RecoveryKeyUsed);
    }

    let mut ids = load_own_keys(lifecycle)?;
    if ids.len() > REQUESTED_KEYS_MAX {
        ids.remove(1);
    }
    ids.push(encryption_key_id(key));
    Ok(lifecycle.log.data_dir.set_own_recovery_keys(&ids)?)
}

/// Accepts `key`, whose file the operator has shown. A restore may have lost the request for it.
pub(crate) fn accept_proven_key(lifecycle: &LifecycleService, key: &EncryptionPublicKey) -> Result<(), DataDirError> {
    let _guard = lifecycle.renewal.key_generation.lock();
    if is_own_key(lifecycle, key)? {
        return Ok(());
    }
    lifecycle.log.data_dir.set_requested_recovery_key(key)?;
    lifecycle.log.data_dir.set_own_recovery_keys(&[encryption_key_id(key)])
}

/// Brings the escrow in line with the configuration, the secrets and the roster. A failure is only logged, because the hub
/// must run on a full disk; `doctor` and each backup report what the escrow lacks.
pub(crate) fn update_escrow(lifecycle: &LifecycleService) {
    let _guard = lifecycle.renewal.key_generation.lock();
    if let Err(error) = try_update_escrow(lifecycle) {
        tracing::warn!(%error, "cannot update the escrow yet");
    }
}

fn try_update_escrow(lifecycle: &LifecycleService) -> Result<(), RenewalError> {
    let data_dir = &lifecycle.log.data_dir;
    let folder = data_dir.keys_folder();
    let listed = adopt_listed_key_if_own(lifecycle)?;
    if !data_dir.wants_escrow {
        return Ok(EscrowSeal::remove(folder)?);
    }

    let recovery_key = match listed {
        Some(key) => key,
        None => EscrowSeal::load(folder).map_err(|_| RenewalError::ForeignRecoveryKey)?.recovery_key().clone(),
    };
    if !is_own_key(lifecycle, &recovery_key)? {
        return Err(RenewalError::ForeignRecoveryKey);
    }

    let wrapped_kek = lifecycle.store.read_wrapped_kek(&lifecycle.store.path().with_file_name("erase"))?;
    Ok(EscrowSeal::update(folder, wrapped_kek.as_deref(), &*lifecycle.keys, &recovery_key)?)
}

/// Returns the roster's recovery key if it is this hub's own, and forgets those before it, which may be exposed.
fn adopt_listed_key_if_own(lifecycle: &LifecycleService) -> Result<Option<EncryptionPublicKey>, RenewalError> {
    let snapshot = lifecycle.membership.snapshot();
    let listed = &snapshot.roster.hub(&lifecycle.me).ok_or(RenewalError::NotListed)?.recovery_key;
    let listed_id = encryption_key_id(listed);

    let mut ids = load_own_keys(lifecycle)?;
    let Some(position) = ids.iter().position(|id| *id == listed_id) else { return Ok(None) };
    if position > 0 {
        lifecycle.log.data_dir.set_requested_recovery_key(listed)?;
        lifecycle.log.data_dir.set_own_recovery_keys(&ids.split_off(position))?;
        tracing::info!(key = %listed_id, "the new recovery key is in use; make a backup");
    }
    Ok(Some(listed.clone()))
}

/// The contents of a recovery supplement file.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub struct RecoverySupplement {
    #[n(0)]
    pub consortium: ConsortiumId,
    /// The hub that owns the keys.
    #[n(1)]
    pub hub: HubId,
    /// HPKE encapsulation and ciphertext of rows: period (8 bytes, big-endian), seed (32).
    #[cbor(n(2), with = "minicbor::bytes")]
    pub sealed: Vec<u8>,
    /// The hub's `software_keys`, if it has any.
    #[n(3)]
    pub software_keys: Option<KeySnapshot>,
}

impl RecoverySupplement {
    pub(crate) fn seal<'a>(
        consortium: ConsortiumId,
        hub: HubId,
        recovery_key: &EncryptionPublicKey,
        keys: impl IntoIterator<Item = (KeyPeriod, &'a EncryptionKeyPair)>,
    ) -> Result<Self, HpkeError> {
        let mut rows = Zeroizing::new(Vec::with_capacity(KEYS_PER_HUB_MAX * ROW_BYTES));
        for (period, pair) in keys {
            rows.extend_from_slice(&period.0.to_be_bytes());
            rows.extend_from_slice(&*pair.to_secret_bytes());
        }
        let sealed = hpke_seal(recovery_key, &hpke_info(&consortium, &hub), &[], &rows)?;
        Ok(Self { consortium, hub, sealed, software_keys: None })
    }

    pub fn decrypt_keys(&self, recovery: &EncryptionKeyPair) -> Result<Vec<(KeyPeriod, EncryptionKeyPair)>, HpkeError> {
        let rows = hpke_open(recovery, &hpke_info(&self.consortium, &self.hub), &[], &self.sealed)?;
        let mut keys = Vec::new();
        for row in rows.chunks(ROW_BYTES) {
            let (period, seed) = row.split_first_chunk::<PERIOD_BYTES>().ok_or(HpkeError::Open)?;
            keys.push((KeyPeriod(u64::from_be_bytes(*period)), EncryptionKeyPair::from_secret_bytes(seed)?));
        }
        Ok(keys)
    }

    /// Canonical bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Parses the file.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, CodecError> {
        codec::decode(bytes, STATEMENT_BYTES_MAX)
    }
}

fn hpke_info(consortium: &ConsortiumId, hub: &HubId) -> Vec<u8> {
    domain::RECOVERY.message(&[consortium.as_bytes(), hub.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_recovery_key_opens_it_and_only_for_its_hub() {
        let recovery = EncryptionKeyPair::generate().unwrap();
        let keys = [3, 4].map(|period| (KeyPeriod(period), EncryptionKeyPair::generate().unwrap()));
        let made = RecoverySupplement::seal(
            ConsortiumId([1; 32]),
            HubId([2; 16]),
            recovery.public(),
            keys.iter().map(|(period, pair)| (*period, pair)),
        );
        let read = RecoverySupplement::from_bytes(&made.unwrap().to_bytes()).unwrap();
        let opened = read.decrypt_keys(&recovery).unwrap();
        let public = |keys: &[(KeyPeriod, EncryptionKeyPair)]| {
            keys.iter().map(|(period, pair)| (*period, pair.public().clone())).collect::<Vec<_>>()
        };
        assert!(public(&opened) == public(&keys));
        assert!(matches!(read.decrypt_keys(&keys[0].1), Err(HpkeError::Open)));
        let stolen = RecoverySupplement { hub: HubId([3; 16]), ..read };
        assert!(matches!(stolen.decrypt_keys(&recovery), Err(HpkeError::Open)));
    }
}
