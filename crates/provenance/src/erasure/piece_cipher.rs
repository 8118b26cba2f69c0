//! AES-256-GCM over one secret, whole or in pieces. STREAM numbering detects missing or reordered pieces and truncation.

use std::path::PathBuf;

use aws_lc_rs::aead::{LessSafeKey, NONCE_LEN};
use cresset_crypto::envelope::ObjectKey;
use cresset_protocol::envelope::segment_nonce;
use zeroize::Zeroizing;

use super::compression::{compress_if_smaller, decompress};
use super::context::{CiphertextLayout, PlaintextEncoding};
use super::{DataKey, DataKeyId, DataKeys, EncryptionContext, TAG_BYTES, aead_decrypt, aead_encrypt, data_keys_error};
use crate::error::Result;

/// The nonce for a secret that is not split into pieces. It may be constant, because each key encrypts only one secret.
const WHOLE_NONCE: [u8; NONCE_LEN] = [0; NONCE_LEN];
/// The nonce for encrypting the key of the secret's envelope. It cannot collide with piece nonces, which start with zeroes.
const ENVELOPE_KEY_NONCE: [u8; NONCE_LEN] = [0xff; NONCE_LEN];

/// Encrypts or decrypts one secret, with a key that is used for no other.
pub(crate) struct PieceCipher {
    key: LessSafeKey,
    context: EncryptionContext,
    key_dir: PathBuf,
}

impl PieceCipher {
    pub(crate) fn compress_and_encrypt_piece(&self, number: u32, is_last: bool, plain: &[u8]) -> Result<Vec<u8>> {
        self.compress_and_seal(CiphertextLayout::Pieces, segment_nonce(number, is_last), plain)
    }

    /// Encrypts a secret in one piece. Consumes the cipher, because further use could repeat the nonce.
    pub(crate) fn encrypt_as_single_piece(self, plain: &[u8]) -> Result<Vec<u8>> {
        self.compress_and_seal(CiphertextLayout::Whole, WHOLE_NONCE, plain)
    }

    /// Decrypts one piece, whose plaintext has `len` bytes.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if authentication fails, as for a piece from another position or secret.
    pub(crate) fn decrypt_piece(
        &self,
        number: u32,
        is_last: bool,
        len: usize,
        sealed: Vec<u8>,
    ) -> Result<Zeroizing<Vec<u8>>> {
        let encoding = if sealed.len() < len + TAG_BYTES { PlaintextEncoding::Lz4 } else { PlaintextEncoding::Plain };
        let plain =
            self.open_and_decompress(CiphertextLayout::Pieces, encoding, segment_nonce(number, is_last), sealed);
        plain.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Reverses [`PieceCipher::encrypt_as_single_piece`]. The encoding is not stored, so both are tried; only one authenticates.
    pub(crate) fn decrypt_single_piece(&self, sealed: Vec<u8>) -> Result<Zeroizing<Vec<u8>>> {
        let open = |encoding, sealed| self.open_and_decompress(CiphertextLayout::Whole, encoding, WHOLE_NONCE, sealed);
        let plain = open(PlaintextEncoding::Lz4, sealed.clone()).or_else(|| open(PlaintextEncoding::Plain, sealed));
        plain.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Encrypts the key of the envelope that the secret came in. Call it at most once: the nonce is constant.
    pub(crate) fn seal_envelope_key(&self, key: &ObjectKey) -> Result<Vec<u8>> {
        aead_encrypt(&self.key, ENVELOPE_KEY_NONCE, &self.context.plain_associated_data(), key.reveal())
            .ok_or_else(|| data_keys_error(&self.key_dir))
    }

    /// Undoes [`PieceCipher::seal_envelope_key`].
    pub(crate) fn open_envelope_key(&self, sealed: &[u8]) -> Result<ObjectKey> {
        let key = aead_decrypt(&self.key, ENVELOPE_KEY_NONCE, &self.context.plain_associated_data(), sealed.to_vec());
        let key = key.and_then(|key| key.as_slice().try_into().ok()).ok_or_else(|| data_keys_error(&self.key_dir))?;
        Ok(ObjectKey::from_revealed_bytes(key))
    }

    fn compress_and_seal(&self, layout: CiphertextLayout, nonce: [u8; NONCE_LEN], plain: &[u8]) -> Result<Vec<u8>> {
        let seal =
            |encoding, bytes| aead_encrypt(&self.key, nonce, &self.context.associated_data(layout, encoding), bytes);
        let compressed = compress_if_smaller(plain);
        let sealed = match &compressed {
            Some(compressed) => seal(PlaintextEncoding::Lz4, compressed.as_slice()),
            None => seal(PlaintextEncoding::Plain, plain),
        };
        sealed.ok_or_else(|| data_keys_error(&self.key_dir))
    }

    fn open_and_decompress(
        &self,
        layout: CiphertextLayout,
        encoding: PlaintextEncoding,
        nonce: [u8; NONCE_LEN],
        sealed: Vec<u8>,
    ) -> Option<Zeroizing<Vec<u8>>> {
        let opened = aead_decrypt(&self.key, nonce, &self.context.associated_data(layout, encoding), sealed)?;
        match encoding {
            PlaintextEncoding::Plain => Some(opened),
            PlaintextEncoding::Lz4 => decompress(&opened),
        }
    }
}

impl DataKeys {
    /// A cipher for writing, under a key that is not persisted yet.
    pub(crate) fn create_piece_cipher(&self, key: &DataKey, context: &EncryptionContext) -> Result<PieceCipher> {
        Ok(PieceCipher { key: self.create_cipher(key)?, context: context.clone(), key_dir: self.dir.clone() })
    }

    /// A cipher for reading, under a stored key.
    ///
    /// # Errors
    /// As [`DataKeys::decrypt`].
    pub(crate) fn load_piece_cipher(&self, id: DataKeyId, context: &EncryptionContext) -> Result<PieceCipher> {
        self.create_piece_cipher(&self.load_key(id)?, context)
    }
}
