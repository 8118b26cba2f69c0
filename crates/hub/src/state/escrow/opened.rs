//! An opened escrow, which stands in for the lost token wherever a secret is unwrapped.

use cresset_crypto::EncryptionKeyPair;
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_token::{KeyKind, KeyName, KeyStore, KeyStoreError};
use zeroize::Zeroizing;

use super::error::EscrowError;
use super::seal::EscrowSeal;
use crate::state::folder::StateDirectory;
use crate::state::wrapped_secrets::list_wrapped_secrets;

/// A key store without keys, which only unwraps the secrets in an escrow.
pub struct EscrowedKeys {
    seal: EscrowSeal,
    secrets: Vec<Zeroizing<Vec<u8>>>,
}

impl EscrowedKeys {
    /// Opens the escrow in the folder `keys/` of a hub or a backup. Writes nothing.
    pub fn open(folder: &StateDirectory, recovery_key: &EncryptionKeyPair) -> Result<Self, EscrowError> {
        let seal = EscrowSeal::load(folder)?;
        Ok(Self { secrets: seal.decrypt(recovery_key)?, seal })
    }

    pub(crate) const fn recovery_key(&self) -> &EncryptionPublicKey {
        self.seal.recovery_key()
    }

    /// Fails unless each wrapped secret is in this escrow, or has been rewrapped for `token` already.
    pub(crate) fn check_complete(
        &self,
        folder: &StateDirectory,
        wrapped_kek: Option<&[u8]>,
        token: &dyn KeyStore,
    ) -> Result<(), EscrowError> {
        for secret in list_wrapped_secrets(folder, wrapped_kek)? {
            if !secret.is_wrapped_by(self)? && !secret.is_wrapped_by(token)? {
                return Err(EscrowError::Incomplete);
            }
        }
        Ok(())
    }
}

impl KeyStore for EscrowedKeys {
    fn unwrap(&self, name: &KeyName, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
        let secret = self.seal.find_position(context, wrapped).and_then(|position| self.secrets.get(position));
        secret.cloned().ok_or_else(|| KeyStoreError::NotAuthentic { name: name.as_str().to_owned() })
    }

    fn pq_custody(&self) -> PqCustody {
        PqCustody::Software
    }

    fn generate(&self, name: &KeyName, _: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        Err(not_found_error(name))
    }

    fn public_key(&self, name: &KeyName, _: KeyKind) -> Result<Vec<u8>, KeyStoreError> {
        Err(not_found_error(name))
    }

    fn sign(&self, name: &KeyName, _: KeyKind, _: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        Err(not_found_error(name))
    }

    fn wrap(&self, name: &KeyName, _: &[u8], _: &[u8]) -> Result<Vec<u8>, KeyStoreError> {
        Err(not_found_error(name))
    }

    fn destroy(&self, name: &KeyName) -> Result<(), KeyStoreError> {
        Err(not_found_error(name))
    }
}

fn not_found_error(name: &KeyName) -> KeyStoreError {
    KeyStoreError::NotFound { name: name.as_str().to_owned() }
}
