//! The small files about recovery: the hub's own recovery keys, and an unfinished move to a new token.

use cresset_protocol::ids::{EncryptionKeyId, KeyPeriod, UnixSeconds};
use cresset_protocol::limits::STATEMENT_BYTES_MAX;
use cresset_protocol::{codec, domain};
use cresset_token::KeyStore;
use minicbor::{Decode, Encode};

use crate::state::data_dir::{DataDir, DataDirError, wrapping_key_name};
use crate::state::wrapped_secrets::{WrappedSecret, list_encryption_key_files};

const OWN_RECOVERY_KEYS: &str = "recovery-key-ids.cbor";
const NEW_TOKEN: &str = "new-token.cbor";
/// More encryption periods than ordinary renewals use up in the life of a hub.
const PERIOD_GAP: u64 = 1_000;

/// A recovery on a new token that waits for its welcome bundle.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct PendingTokenRecovery {
    /// The period of the encryption key in the recovery request.
    #[n(0)]
    pub(crate) period: KeyPeriod,
    /// The start of that period. It is stored, so that a repeated request has the same digest.
    #[n(1)]
    pub(crate) begun: UnixSeconds,
    /// Zeros that the new token has wrapped, by which it is recognised.
    #[cbor(n(2), with = "minicbor::bytes")]
    probe: Vec<u8>,
}

impl DataDir {
    /// The recovery key in force, and then those that this hub has asked for. `None` if it never asked for another.
    pub(crate) fn load_own_recovery_keys(&self) -> Result<Option<Vec<EncryptionKeyId>>, DataDirError> {
        self.keys.read_and_decode(OWN_RECOVERY_KEYS, STATEMENT_BYTES_MAX)
    }

    pub(crate) fn set_own_recovery_keys(&self, ids: &[EncryptionKeyId]) -> Result<(), DataDirError> {
        self.keys.write(OWN_RECOVERY_KEYS, &codec::encode(&ids.to_vec()))
    }

    /// Chooses a number for an encryption period that no other request uses, even one that a restore has lost.
    pub(crate) fn choose_unused_key_period(&self, now: UnixSeconds) -> Result<KeyPeriod, DataDirError> {
        let last = list_encryption_key_files(&self.keys)?.last().map_or(0, |(period, _)| period.0);
        Ok(KeyPeriod(last.saturating_add(PERIOD_GAP).max(now.0.saturating_mul(PERIOD_GAP))))
    }

    /// Whether `recover --new-token` has begun, and its welcome bundle is not installed yet.
    pub fn is_token_recovery_pending(&self) -> Result<bool, DataDirError> {
        self.keys.has_file(NEW_TOKEN)
    }

    /// The pending recovery, if that was begun on the token `keys`.
    pub(crate) fn load_token_recovery(
        &self,
        keys: &dyn KeyStore,
    ) -> Result<Option<PendingTokenRecovery>, DataDirError> {
        let Some(pending) = self.keys.read_and_decode::<PendingTokenRecovery>(NEW_TOKEN, STATEMENT_BYTES_MAX)? else {
            return Ok(None);
        };
        let probe = WrappedSecret { context: probe_wrap_context(), wrapped: pending.probe.clone() };
        Ok(probe.is_wrapped_by(keys)?.then_some(pending))
    }

    pub(crate) fn begin_token_recovery(
        &self,
        keys: &dyn KeyStore,
        now: UnixSeconds,
    ) -> Result<PendingTokenRecovery, DataDirError> {
        let probe = keys.wrap(&wrapping_key_name()?, &probe_wrap_context(), &[0; 32])?;
        let pending = PendingTokenRecovery { period: self.choose_unused_key_period(now)?, begun: now, probe };
        self.keys.write(NEW_TOKEN, &codec::encode(&pending))?;
        Ok(pending)
    }

    pub(crate) fn mark_token_recovery_finished(&self) -> Result<(), DataDirError> {
        self.keys.remove(NEW_TOKEN)
    }
}

fn probe_wrap_context() -> Vec<u8> {
    domain::KEY_WRAP.message(&[b"new token"])
}
