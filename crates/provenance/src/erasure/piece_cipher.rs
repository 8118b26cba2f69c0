//! AES-256-GCM over the pieces of one secret, numbered as in STREAM: none can be left out, moved or taken for the last.

use std::path::PathBuf;

use aws_lc_rs::aead::LessSafeKey;
use cresset_protocol::envelope::segment_nonce;
use zeroize::Zeroizing;

use super::{Context, DataKey, DataKeyId, DataKeys, damaged, gcm, open, seal};
use crate::error::Result;

/// Encrypts or opens the pieces of one secret. Its key serves no other.
pub(crate) struct PieceCipher {
    key: LessSafeKey,
    context: Vec<u8>,
    keys: PathBuf,
}

impl PieceCipher {
    pub(crate) fn seal(&self, number: u32, is_last: bool, plain: &[u8]) -> Result<Vec<u8>> {
        let sealed = seal(&self.key, segment_nonce(number, is_last), &self.context, plain);
        sealed.ok_or_else(|| damaged(&self.keys))
    }

    /// # Errors
    /// [`crate::StoreError::DataKeys`] unless it is this piece of this secret.
    pub(crate) fn open(&self, number: u32, is_last: bool, sealed: Vec<u8>) -> Result<Zeroizing<Vec<u8>>> {
        let plain = open(&self.key, segment_nonce(number, is_last), &self.context, sealed);
        plain.ok_or_else(|| damaged(&self.keys))
    }
}

impl DataKeys {
    /// For writing, under a key that is kept later.
    pub(crate) fn piece_cipher(&self, key: &DataKey, context: &Context) -> Result<PieceCipher> {
        let cipher = gcm(&*key.0).ok_or_else(|| damaged(&self.dir))?;
        Ok(PieceCipher { key: cipher, context: context.pieces(), keys: self.dir.clone() })
    }

    /// For reading.
    ///
    /// # Errors
    /// As [`DataKeys::decrypt`].
    pub(crate) fn stored_piece_cipher(&self, id: DataKeyId, context: &Context) -> Result<PieceCipher> {
        Ok(PieceCipher { key: self.cipher(id)?, context: context.pieces(), keys: self.dir.clone() })
    }
}
