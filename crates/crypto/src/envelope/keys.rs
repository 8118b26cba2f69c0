//! The key schedule: audience key -> object key -> envelope key and key commitment.

use std::fmt;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use cresset_protocol::domain;
use cresset_protocol::envelope::{EnvelopeHeader, audience_context};
use cresset_protocol::ids::{AudienceId, ConsortiumId, GrantSerial, KeyCommitment, LogId};
use thiserror::Error;
use zeroize::Zeroizing;

use crate::kdf::{hkdf, hkdf_expand};
use crate::random::{RandomnessError, copy_secret, random_secret};

/// The symmetric key that an audience shares (K_aud), and the audience id derived from it.
///
/// The id is always recomputed, so a key cannot be stored under the wrong id.
#[derive(Clone)]
pub struct AudienceKey {
    key: Zeroizing<[u8; 32]>,
    serial: GrantSerial,
    id: AudienceId,
}

impl AudienceKey {
    /// Generates a random audience key for the key grant with this serial number.
    pub fn generate(consortium: &ConsortiumId, log: &LogId, serial: GrantSerial) -> Result<Self, KeyDerivationError> {
        Self::from_key(random_secret()?, consortium, log, serial)
    }

    /// Restores a stored key.
    ///
    /// # Errors
    /// [`KeyDerivationError`], including when `bytes` is not 32 bytes long.
    pub fn from_secret_bytes(
        bytes: &[u8],
        consortium: &ConsortiumId,
        log: &LogId,
        serial: GrantSerial,
    ) -> Result<Self, KeyDerivationError> {
        Self::from_key(copy_secret(bytes).ok_or(KeyDerivationError::Length)?, consortium, log, serial)
    }

    pub(super) fn from_key(
        key: Zeroizing<[u8; 32]>,
        consortium: &ConsortiumId,
        log: &LogId,
        serial: GrantSerial,
    ) -> Result<Self, KeyDerivationError> {
        let context = audience_context(consortium, log, serial);
        let id = hkdf::<32>(key.as_slice(), &[], &[&context]).ok_or(KeyDerivationError::Derivation)?;
        Ok(Self { key, serial, id: AudienceId(*id) })
    }

    /// The audience's identifier.
    pub fn id(&self) -> &AudienceId {
        &self.id
    }

    /// Serial of the grant that carries the key.
    pub fn serial(&self) -> GrantSerial {
        self.serial
    }

    /// The key, for wrapping at rest.
    pub fn secret_bytes(&self) -> &[u8; 32] {
        &self.key
    }

    /// Derives the key of one envelope (K_obj). Revealing it in a complaint exposes no other envelope.
    pub fn object_key(&self, header: &EnvelopeHeader) -> Result<ObjectKey, KeyDerivationError> {
        ObjectKey::derive(&self.key, &header.terms().salt, &header.prefix())
    }
}

impl fmt::Debug for AudienceKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AudienceKey").field("id", &self.id).field("serial", &self.serial).finish_non_exhaustive()
    }
}

/// The key that decrypts exactly one envelope (K_obj).
#[derive(Clone)]
pub struct ObjectKey(Zeroizing<[u8; 32]>);

impl ObjectKey {
    pub(super) fn derive(key: &[u8; 32], salt: &[u8; 32], prefix: &[u8]) -> Result<Self, KeyDerivationError> {
        let info = [domain::OBJECT_KEY.as_bytes(), prefix];
        hkdf::<32>(key, salt, &info).map(Self).ok_or(KeyDerivationError::Derivation)
    }

    /// Wraps a key that was revealed in a complaint.
    pub fn from_revealed_bytes(bytes: [u8; 32]) -> Self {
        Self(Zeroizing::new(bytes))
    }

    /// Returns the key bytes for a complaint.
    pub fn reveal(&self) -> &[u8; 32] {
        &self.0
    }

    /// Derives the AES key (K_env) and its key commitment.
    pub(super) fn derive_envelope_keys(&self) -> Result<EnvelopeKeys, KeyDerivationError> {
        let okm =
            hkdf_expand::<64>(&self.0, &[domain::ENVELOPE_KEY.as_bytes()]).ok_or(KeyDerivationError::Derivation)?;
        let (key, commitment) = okm.split_first_chunk::<32>().ok_or(KeyDerivationError::Derivation)?;
        let commitment = KeyCommitment::try_from(commitment).map_err(|_| KeyDerivationError::Derivation)?;
        Ok(EnvelopeKeys { key: Zeroizing::new(*key), commitment })
    }
}

impl fmt::Debug for ObjectKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ObjectKey(..)")
    }
}

pub(super) struct EnvelopeKeys {
    pub(super) key: Zeroizing<[u8; 32]>,
    pub(super) commitment: KeyCommitment,
}

impl EnvelopeKeys {
    /// Checks the key commitment. AES-GCM is not key-committing: a crafted ciphertext can decrypt under two keys.
    pub(super) fn matches_commitment(&self, header: &EnvelopeHeader) -> bool {
        verify_slices_are_equal(self.commitment.as_bytes(), header.commitment().as_bytes()).is_ok()
    }
}

/// An error from generating or deriving a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum KeyDerivationError {
    /// Not 32 bytes.
    #[error("an audience key must be 32 bytes long")]
    Length,
    /// Key derivation failed inside the library.
    #[error("key derivation failed")]
    Derivation,
    /// The random generator failed.
    #[error(transparent)]
    Randomness(#[from] RandomnessError),
}
