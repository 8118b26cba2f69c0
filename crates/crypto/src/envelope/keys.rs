//! The key schedule (audience key -> object key -> envelope key and key commitment), and AES-256-GCM under the envelope
//! key over segments, numbered as in STREAM (Hoang, Reyhanitabar, Rogaway and Vizár, CRYPTO 2015).

use std::fmt;
use std::io::{self, Read};
use std::ops::Range;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::constant_time::verify_slices_are_equal;
use cresset_protocol::domain;
use cresset_protocol::envelope::{EnvelopeHeader, PlaintextPrefix, SEGMENT_TAG_BYTES, audience_context, segment_nonce};
use cresset_protocol::ids::{AudienceId, ConsortiumId, GrantSerial, KeyCommitment, LogId};
use cresset_protocol::limits::SEGMENT_BYTES;
use cresset_protocol::log::record::Opening;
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

/// Encrypts or decrypts an envelope's segments in order. Each segment number is used once, so no nonce repeats.
pub(super) struct SegmentCipher {
    key: LessSafeKey,
    aad: Vec<u8>,
    numbers: Range<u32>,
}

impl SegmentCipher {
    pub(super) fn new(key: &[u8; 32], aad: Vec<u8>, segments: u64) -> Option<Self> {
        let key = UnboundKey::new(&AES_256_GCM, key).map(LessSafeKey::new).ok()?;
        Some(Self { key, aad, numbers: 0..u32::try_from(segments).ok()? })
    }

    /// Encrypts the next segment in place, writing the tag into its last bytes. Returns `None` after the last segment.
    pub(super) fn encrypt(&mut self, segment: &mut [u8]) -> Option<()> {
        let nonce = self.next_nonce()?;
        let (text, room) = segment.split_last_chunk_mut::<SEGMENT_TAG_BYTES>()?;
        let tag = self.key.seal_in_place_separate_tag(nonce, Aad::from(&self.aad), text).ok()?;
        *room = tag.as_ref().try_into().ok()?;
        Some(())
    }

    /// Decrypts the next segment in place. Returns `None` if authentication fails or no segment remains.
    pub(super) fn decrypt<'a>(&mut self, segment: &'a mut [u8]) -> Option<&'a [u8]> {
        let nonce = self.next_nonce()?;
        self.key.open_in_place(nonce, Aad::from(&self.aad), segment).ok().map(|text| &*text)
    }

    fn next_nonce(&mut self) -> Option<Nonce> {
        let number = self.numbers.next()?;
        Some(Nonce::assume_unique_for_key(segment_nonce(number, self.numbers.is_empty())))
    }
}

/// Rebuilds the body of an audience envelope. Returns `None` unless the result matches the header, because different content
/// encrypted under the same key and nonces would reveal both plaintexts.
///
/// A recipient thus need not store both the body and its plaintext.
pub fn reencrypt(header: &EnvelopeHeader, key: &ObjectKey, opening: &Opening, payload: &[u8]) -> Option<Vec<u8>> {
    let layout = header.terms().layout();
    let prefix = PlaintextPrefix::new(opening, payload.len() as u64).ok()?;
    if prefix.padded_bytes != header.terms().padded_bytes {
        return None;
    }

    let mut cipher = SegmentCipher::new(&key.derive_envelope_keys().ok()?.key, header.prefix(), layout.segments())?;
    let mut plaintext = prefix.length.as_slice().chain(prefix.content.as_slice()).chain(payload).chain(io::repeat(0));
    let mut body = Zeroizing::new(vec![0; usize::try_from(layout.body_bytes()).ok()?]);
    for segment in body.chunks_mut(SEGMENT_BYTES as usize + SEGMENT_TAG_BYTES) {
        let (text, _) = segment.split_last_chunk_mut::<SEGMENT_TAG_BYTES>()?;
        plaintext.read_exact(text).ok()?;
        cipher.encrypt(segment)?;
    }

    header.check_body(&body).ok()?;
    Some(std::mem::take(&mut *body))
}

#[cfg(test)]
mod tests {
    use super::*;

    const STEP: usize = 65_536 + SEGMENT_TAG_BYTES;

    fn encrypted(len: usize) -> Vec<u8> {
        let text = vec![5; len];
        let segments = text.chunks(65_536);
        let mut cipher = SegmentCipher::new(&[1; 32], b"aad".to_vec(), segments.len() as u64).unwrap();
        let encrypt = |text: &[u8]| {
            let mut segment = [text, &[0; SEGMENT_TAG_BYTES]].concat();
            cipher.encrypt(&mut segment).unwrap();
            segment
        };
        segments.flat_map(encrypt).collect()
    }

    fn decrypted(key: u8, aad: &[u8], segments: &[u8]) -> Option<Vec<u8>> {
        let mut segments = segments.to_vec();
        let segments = segments.chunks_mut(STEP);
        let mut cipher = SegmentCipher::new(&[key; 32], aad.to_vec(), segments.len() as u64)?;
        let texts: Option<Vec<_>> = segments.map(|segment| cipher.decrypt(segment).map(<[u8]>::to_vec)).collect();
        texts.map(|texts| texts.concat())
    }

    #[test]
    fn any_number_of_segments_opens() {
        for len in [512, 65_535, 65_536, 65_537, 3 * 65_536, 200_000] {
            let opened = decrypted(1, b"aad", &encrypted(len)).unwrap();
            assert!(opened.len() == len && opened.iter().all(|byte| *byte == 5), "{len}");
        }
    }

    #[test]
    fn every_rearrangement_is_refused() {
        let good = encrypted(3 * 65_536 + 100);
        let refused = |bytes: &[u8]| assert!(decrypted(1, b"aad", bytes).is_none());
        // Two swapped, one repeated, one missing, the last missing, the last alone, cut short.
        refused(&[&good[STEP..2 * STEP], &good[..STEP], &good[2 * STEP..]].concat());
        refused(&[&good[..STEP], &good[..STEP], &good[2 * STEP..]].concat());
        refused(&[&good[..STEP], &good[2 * STEP..]].concat());
        refused(&good[..3 * STEP]);
        refused(&good[3 * STEP..]);
        refused(&good[..good.len() - 1]);
        refused(&good[..8]);
        assert!(decrypted(2, b"aad", &good).is_none());
        assert!(decrypted(1, b"other", &good).is_none());
        for at in [0, STEP - 1, STEP, 3 * STEP, good.len() - 1] {
            let mut flipped = good.clone();
            flipped[at] ^= 1;
            refused(&flipped);
        }
    }

    #[test]
    fn there_is_no_segment_behind_the_last() {
        let mut cipher = SegmentCipher::new(&[1; 32], Vec::new(), 1).unwrap();
        assert!(cipher.encrypt(&mut [0; 32]).is_some());
        assert!(cipher.encrypt(&mut [0; 32]).is_none());
    }
}
