//! Which recovery key is this hub's own, and the escrow that is sealed to it.
//!
//! The key is offline, so the hub knows it only from its enrolment, its own requests and the file given to `recover`.
//! The escrow is never sealed to any other, or a quorum of officers could have it sealed to a key of theirs.

use cresset_crypto::encryption_key_id;
use cresset_protocol::ids::EncryptionKeyId;
use cresset_protocol::signing::EncryptionPublicKey;

use super::error::RenewalError;
use crate::lifecycle::LifecycleService;
use crate::state::data_dir::DataDirError;
use crate::state::escrow::EscrowSeal;

/// The most recovery keys that may wait for the officers. The oldest request is forgotten first.
const REQUESTED_KEYS_MAX: usize = 16;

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
