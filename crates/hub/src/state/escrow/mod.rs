//! Escrow: a copy of every secret that the token wraps, sealed to the offline recovery key (`protocol-spec/08-storage.md`).
//!
//! The seal is a file beside the wrapped secrets, so each backup has it. It has no signing key and no data key, so it
//! neither signs for the hub nor undoes an erasure.

#[cfg(test)]
mod tests;

use cresset_crypto::{EncryptionKeyPair, encryption_key_id, hpke_open, hpke_seal};
use cresset_protocol::membership::roster::PqCustody;
use cresset_protocol::signing::EncryptionPublicKey;
use cresset_protocol::{codec, domain};
use cresset_token::{KeyKind, KeyName, KeyStore, KeyStoreError};
use minicbor::{Decode, Encode};
use thiserror::Error;
use zeroize::Zeroizing;

use super::folder::{DataDirError, StateDirectory};
use crate::state::data_dir::wrapping_key_name;
use crate::state::wrapped_secrets::{WrappedSecret, list_wrapped_secrets};

const FILE: &str = "escrow.cbor";
const FILE_BYTES_MAX: usize = 1 << 20;
/// The length of every secret, and of its id.
const SECRET_BYTES: usize = 32;

/// The hub's secrets, encrypted to its recovery key.
#[derive(Encode, Decode)]
#[cbor(map)]
pub struct EscrowSeal {
    #[n(0)]
    recovery_key: EncryptionPublicKey,
    /// The id of each secret. They show without any key whether the seal is current.
    #[cbor(n(1), with = "minicbor::bytes")]
    ids: Vec<u8>,
    /// HPKE encapsulation and ciphertext of the secrets, in the order of `ids`.
    #[cbor(n(2), with = "minicbor::bytes")]
    sealed: Vec<u8>,
    /// A digest of `sealed`, because the hub cannot decrypt that to notice damage.
    #[cbor(n(3), with = "minicbor::bytes")]
    checksum: [u8; 32],
}

impl EscrowSeal {
    /// Reads the seal in the folder `keys/` of a hub or a backup.
    pub fn load(folder: &StateDirectory) -> Result<Self, EscrowError> {
        let bytes = folder.read_optional(FILE, FILE_BYTES_MAX)?.ok_or(EscrowError::Missing)?;
        let seal: Self = codec::decode(&bytes, FILE_BYTES_MAX).map_err(|_| EscrowError::Damaged)?;
        if seal.checksum != compute_checksum(&seal.recovery_key, &seal.sealed) {
            return Err(EscrowError::Damaged);
        }
        Ok(seal)
    }

    /// Like [`Self::load`], and fails unless the seal covers `wrapped_kek` and every secret in the folder.
    pub fn load_complete(folder: &StateDirectory, wrapped_kek: Option<&[u8]>) -> Result<Self, EscrowError> {
        let seal = Self::load(folder)?;
        let secrets = list_wrapped_secrets(folder, wrapped_kek)?;
        if secrets.iter().any(|secret| seal.find_position(&secret.context, &secret.wrapped).is_none()) {
            return Err(EscrowError::Incomplete);
        }
        Ok(seal)
    }

    /// The public half of the key that opens the seal.
    pub const fn recovery_key(&self) -> &EncryptionPublicKey {
        &self.recovery_key
    }

    /// Seals exactly the present secrets to `recovery_key`. Uses neither token nor disk space if nothing has changed.
    pub(crate) fn update(
        folder: &StateDirectory,
        wrapped_kek: Option<&[u8]>,
        keys: &dyn KeyStore,
        recovery_key: &EncryptionPublicKey,
    ) -> Result<(), DataDirError> {
        let secrets = list_wrapped_secrets(folder, wrapped_kek)?;
        let ids: Vec<u8> = secrets.iter().flat_map(|secret| compute_id(&secret.context, &secret.wrapped)).collect();
        if Self::load(folder).is_ok_and(|seal| seal.ids == ids && seal.recovery_key == *recovery_key) {
            return Ok(());
        }

        let plaintext = unwrap_all(&secrets, keys)?;
        let sealed = hpke_seal(recovery_key, domain::ESCROW.as_bytes(), &ids, &plaintext)?;
        let checksum = compute_checksum(recovery_key, &sealed);
        folder.write(FILE, &codec::encode(&Self { recovery_key: recovery_key.clone(), ids, sealed, checksum }))
    }

    /// Deletes the seal, if there is one.
    pub(crate) fn remove(folder: &StateDirectory) -> Result<(), DataDirError> {
        if folder.has_file(FILE)? { folder.remove(FILE) } else { Ok(()) }
    }

    /// Decrypts the secrets, in the order of [`Self::find_position`].
    fn decrypt(&self, pair: &EncryptionKeyPair) -> Result<Vec<Zeroizing<Vec<u8>>>, EscrowError> {
        if *pair.public() != self.recovery_key {
            let expected = encryption_key_id(&self.recovery_key).to_string();
            return Err(EscrowError::OtherRecoveryKey {
                expected,
                found: encryption_key_id(pair.public()).to_string(),
            });
        }

        let plaintext =
            hpke_open(pair, domain::ESCROW.as_bytes(), &self.ids, &self.sealed).map_err(|_| EscrowError::Damaged)?;
        if plaintext.len() != self.ids.len() {
            return Err(EscrowError::Damaged);
        }
        Ok(plaintext.chunks(SECRET_BYTES).map(|secret| Zeroizing::new(secret.to_vec())).collect())
    }

    /// The number of a wrapped secret in this seal.
    fn find_position(&self, context: &[u8], wrapped: &[u8]) -> Option<usize> {
        let wanted = compute_id(context, wrapped);
        self.ids.chunks(SECRET_BYTES).position(|id| id == wanted.as_slice())
    }
}

fn unwrap_all(secrets: &[WrappedSecret], keys: &dyn KeyStore) -> Result<Zeroizing<Vec<u8>>, KeyStoreError> {
    // Allocate once, because a growing buffer would leave copies of the keys in freed memory.
    let mut plaintext = Zeroizing::new(Vec::with_capacity(secrets.len() * SECRET_BYTES));
    for WrappedSecret { context, wrapped } in secrets {
        let secret = keys.unwrap(&wrapping_key_name()?, context, wrapped)?;
        if secret.len() != SECRET_BYTES {
            return Err(KeyStoreError::BadLength { len: secret.len() });
        }
        plaintext.extend_from_slice(&secret);
    }
    Ok(plaintext)
}

fn compute_id(context: &[u8], wrapped: &[u8]) -> [u8; SECRET_BYTES] {
    domain::ESCROW.digest(&[&(context.len() as u64).to_be_bytes(), context, wrapped])
}

fn compute_checksum(recovery_key: &EncryptionPublicKey, sealed: &[u8]) -> [u8; 32] {
    cresset_protocol::hash::sha256(&[encryption_key_id(recovery_key).as_bytes(), sealed])
}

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

/// Why the escrow cannot be written or opened.
#[derive(Debug, Error)]
pub enum EscrowError {
    /// Escrow was off, or the data is from a release without it.
    #[error("this data has no escrow, so only its own token can decrypt it")]
    Missing,
    /// The recovery file has another key.
    #[error("the escrow is sealed to the recovery key {expected}, but the file has {found}")]
    OtherRecoveryKey {
        /// The fingerprint of the key that opens the escrow.
        expected: String,
        /// The fingerprint of the file's key.
        found: String,
    },
    /// The seal does not decode or decrypt.
    #[error("the escrow in keys/escrow.cbor is damaged")]
    Damaged,
    /// A wrapped secret is damaged, or newer than the seal.
    #[error("the escrow does not cover all of this hub's wrapped keys")]
    Incomplete,
    /// A data directory error.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    #[error(transparent)]
    KeyStore(#[from] KeyStoreError),
}

impl EscrowError {
    /// What to do next.
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Missing => {
                Some("use a backup that was made with escrow on; without one, see docs/guides/lose-a-token.md")
            }
            Self::OtherRecoveryKey { .. } => Some("use the recovery file that was in force when the backup was made"),
            Self::Damaged | Self::Incomplete => Some("move the data directory aside, and restore another backup"),
            Self::DataDir(_) | Self::KeyStore(_) => None,
        }
    }
}
