//! Moves a stopped hub from a lost token to an empty one, and asks the officers to list the new keys.
//!
//! Nothing is written until the escrow has opened and covers every secret. After that, each step can be repeated: a secret is
//! rewrapped in one atomic write, and the escrow is replaced only when all of them are.

use std::sync::Arc;

use cresset_crypto::{EncryptionKeyPair, HpkeError};
use cresset_protocol::ids::{KeyPeriod, UnixSeconds};
use cresset_protocol::log::events::HubEvent;
use cresset_protocol::membership::enrolment::PossessionProofs;
use cresset_protocol::membership::recovery::{RecoveryBody, RecoveryRequest};
use cresset_protocol::membership::roster::EncryptionKeyEntry;
use cresset_provenance::{Store, StoreError};
use cresset_token::csr::HubKeyNames;
use cresset_token::{HandoverKeyStore, KeyStore, KeyStoreError};
use thiserror::Error;

use super::renewal::connection_keys::load_tls_keys;
use super::renewal::recovery_key::RecoverySupplement;
use crate::config::HubConfig;
use crate::log::{events, log_keys};
use crate::state::backend::StorageBackend;
use crate::state::data_dir::{DataDir, DataDirError, ensure_wrapping_key, wrapping_key_name};
use crate::state::escrow::{EscrowError, EscrowSeal, EscrowedKeys};
use crate::state::shared_keys::StandbyKeySync;

/// What the operator takes away from [`move_to_new_token`].
pub struct PreparedRecovery {
    /// The request for the officers.
    pub request: RecoveryRequest,
    /// The new keys that are not on the token, to be kept with the recovery file.
    pub supplement: RecoverySupplement,
}

/// Rewraps the hub's secrets for the token `keys`, generates new keys, and builds the recovery request.
pub fn move_to_new_token(
    config: &HubConfig,
    backend: &StorageBackend,
    store: &Store,
    keys: &Arc<dyn KeyStore>,
    escrow: EscrowedKeys,
    now: UnixSeconds,
) -> Result<PreparedRecovery, NewTokenError> {
    let data_dir = DataDir::from_backend(backend, config);
    let data_keys_dir = config.data_keys_dir();
    let token = &**keys;
    let wrapping = wrapping_key_name()?;

    escrow.check_complete(data_dir.keys_folder(), store.read_wrapped_kek(&data_keys_dir)?.as_deref(), token)?;
    let pending = match data_dir.load_token_recovery(token)? {
        Some(pending) => pending,
        None => {
            require_empty_token(&data_dir, token)?;
            ensure_wrapping_key(token)?;
            StandbyKeySync::restore_and_delete_snapshot(backend, config)?;
            data_dir.software_keys().set_aside_all(now)?;
            data_dir.begin_token_recovery(token, now)?
        }
    };

    // The escrow is asked first, because the new token may not know the old one's format. Only the token can wrap.
    let recovery_key = escrow.recovery_key().clone();
    let both = HandoverKeyStore::new(Arc::new(escrow), keys.clone());
    data_dir.rewrap_all_files(&both)?;
    store.rewrap_data_keys(&data_keys_dir, &both, &wrapping)?;

    // With a current escrow, the recovery can begin again on yet another token.
    let pair = ensure_encryption_key(&data_dir, token, pending.period)?;
    EscrowSeal::update(
        data_dir.keys_folder(),
        store.read_wrapped_kek(&data_keys_dir)?.as_deref(),
        token,
        &recovery_key,
    )?;

    let encryption_key =
        EncryptionKeyEntry { period: pending.period, active_from: pending.begun, key: pair.public().clone() };
    let request = ensure_signing_keys_and_build_request(&data_dir, token, encryption_key, now)?;

    let body = request.body();
    let sealed = RecoverySupplement::seal(body.consortium, body.hub, &recovery_key, [(pending.period, &pair)])?;
    let software_keys = data_dir.software_keys().take_snapshot(now)?;
    Ok(PreparedRecovery { request, supplement: RecoverySupplement { software_keys, ..sealed } })
}

/// Lets the hub start again once its welcome bundle is installed, and tells its auditor of the recovery.
pub fn finish_move(data_dir: &DataDir, store: &Store, keys: &dyn KeyStore) -> Result<(), NewTokenError> {
    let pending = data_dir.load_token_recovery(keys)?.ok_or(NewTokenError::OtherToken)?;
    events::queue_event(store, pending.begun, HubEvent::TokenRecovery)?;
    Ok(data_dir.mark_token_recovery_finished()?)
}

fn require_empty_token(data_dir: &DataDir, keys: &dyn KeyStore) -> Result<(), NewTokenError> {
    if load_tls_keys(keys)?.is_empty() {
        return Ok(());
    }
    Err(if data_dir.belongs_to_other_token(keys)? { NewTokenError::NotEmpty } else { NewTokenError::SameToken })
}

fn ensure_encryption_key(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    period: KeyPeriod,
) -> Result<EncryptionKeyPair, DataDirError> {
    let held = data_dir.unwrap_encryption_keys(keys)?;
    if let Some((_, pair)) = held.into_iter().find(|(held_period, _)| *held_period == period) {
        return Ok(pair);
    }

    let pair = EncryptionKeyPair::generate()?;
    data_dir.add_encryption_key(keys, period, &pair)?;
    Ok(pair)
}

fn ensure_signing_keys_and_build_request(
    data_dir: &DataDir,
    keys: &dyn KeyStore,
    encryption_key: EncryptionKeyEntry,
    now: UnixSeconds,
) -> Result<RecoveryRequest, DataDirError> {
    let manifest = data_dir.load_manifest()?.into_value();
    let names = HubKeyNames::standard()?;
    let log_names = log_keys::recovery_key_names()?;

    let tls = log_keys::ensure_p384_key(keys, &names.tls)?;
    let authentication = log_keys::ensure_ml_dsa_key(keys, &names.authentication)?;
    let log = log_keys::ensure_log_keys(keys, &log_names)?;
    let body = RecoveryBody::new(manifest.consortium, manifest.hub, now, tls, authentication, log, keys.pq_custody())
        .with_encryption_keys(vec![encryption_key]);

    let message = body.signing_bytes();
    Ok(body.with_possession(PossessionProofs {
        tls: keys.sign_p384(&names.tls, &message)?,
        authentication: keys.sign_ml_dsa_65(&names.authentication, &message)?,
        log: log_keys::sign(keys, &log_names, &message)?,
    }))
}

/// Why a hub cannot recover with the configured token.
#[derive(Debug, Error)]
pub enum NewTokenError {
    /// An ordinary recovery was tried with another token.
    #[error("the token is another one than this hub's, so it can neither decrypt its data nor sign for it")]
    OtherToken,
    /// The token is not lost.
    #[error("the token has this hub's keys, so it is not a new one")]
    SameToken,
    /// The token has other keys.
    #[error("the token already has the keys of a hub, or of an earlier recovery")]
    NotEmpty,
    /// There is nothing to rewrap.
    #[error("the data directory has no hub")]
    NoData,
    /// The configuration names two tokens.
    #[error("the configuration still has [former_keys]")]
    FormerKeys,
    /// The second step lacks the officers' answer.
    #[error("the keys on the new token have no certificate yet")]
    WelcomeMissing,
    /// The escrow is unusable.
    #[error(transparent)]
    Escrow(#[from] EscrowError),
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
    /// A database error.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// An encryption error.
    #[error(transparent)]
    Hpke(#[from] HpkeError),
}

impl NewTokenError {
    /// What to do next.
    pub fn hint(&self) -> Option<&'static str> {
        Some(match self {
            Self::OtherToken => {
                "correct [keys]; if the hub's token is lost, run `cresset hub recover --recovery-key FILE --new-token --request FILE` \
                 (docs/guides/lose-a-token.md)"
            }
            Self::SameToken => "leave out --new-token and --request, or name an empty token in [keys]",
            Self::NotEmpty => "name an empty token in [keys]; `cresset-pki token init` makes one",
            Self::NoData => "`cresset hub restore` a backup first",
            Self::FormerKeys => "take that section out; the escrow replaces both tokens",
            Self::WelcomeMissing => {
                "add --welcome FILE or --desk HOST:PORT; to write the request again, add --new-token --request FILE"
            }
            Self::Escrow(error) => return error.hint(),
            Self::DataDir(_) | Self::KeyStore(_) | Self::Store(_) | Self::Hpke(_) => return None,
        })
    }
}
