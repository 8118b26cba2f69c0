//! Rows that may quote a title or a value but belong to no stored object. They are encrypted under the key-encryption key.

use crate::error::Result;
use crate::keys::Keys;
use crate::schema::Cf;

/// The column families and key prefixes of encrypted rows.
pub(crate) const PRIVATE_ROWS: [(Cf, &[u8]); 3] =
    [(Cf::Review, b""), (Cf::Contribution, b""), (Cf::Cursor, b"private/")];

/// Starts an encrypted row. No CBOR value starts with 0xff.
const SEALED: &[u8] = b"\xffsealed1";

pub(crate) fn is_sealed(value: &[u8]) -> bool {
    value.starts_with(SEALED)
}

fn is_private(cf: Cf, key: &[u8]) -> bool {
    PRIVATE_ROWS.iter().any(|(family, prefix)| *family == cf && key.starts_with(prefix))
}

fn encryption_context(cf: Cf, key: &[u8]) -> Vec<u8> {
    [b"row", cf.name().as_bytes(), &[0], key].concat()
}

impl Keys {
    /// Takes deleted and replaced private rows out of the table files, and everything deleted out of the write-ahead log. Their key
    /// outlives them, so deleting alone does not make them unreadable.
    pub fn purge_deleted_rows(&self) -> Result<()> {
        self.db.flush()?;
        PRIVATE_ROWS.iter().for_each(|(family, prefix)| self.db.compact(*family, prefix));
        Ok(())
    }

    /// A value as it is stored: encrypted if the row is private and the store has data keys.
    pub(crate) fn encrypt_row_if_private(&self, cf: Cf, key: impl AsRef<[u8]>, value: &[u8]) -> Result<Vec<u8>> {
        match self.data_keys.get() {
            Some(keys) if is_private(cf, key.as_ref()) => {
                Ok([SEALED, &keys.wrap(&encryption_context(cf, key.as_ref()), value)?].concat())
            }
            _ => Ok(value.to_vec()),
        }
    }

    /// Undoes [`Keys::encrypt_row_if_private`]. `None` if the row was encrypted under a key that is lost.
    pub(crate) fn decrypt_row_if_sealed(
        &self,
        cf: Cf,
        key: impl AsRef<[u8]>,
        value: Vec<u8>,
    ) -> Result<Option<Vec<u8>>> {
        if !is_private(cf, key.as_ref()) {
            return Ok(Some(value));
        }
        let Some(sealed) = value.strip_prefix(SEALED) else { return Ok(Some(value)) };
        Ok(self.data_keys()?.unwrap(&encryption_context(cf, key.as_ref()), sealed).ok().map(|plain| plain.to_vec()))
    }

    /// Reads a row that may be private.
    pub(crate) fn get_decrypted_row(&self, cf: Cf, key: impl AsRef<[u8]>) -> Result<Option<Vec<u8>>> {
        let Some(value) = self.db.get(cf, &key)? else { return Ok(None) };
        self.decrypt_row_if_sealed(cf, &key, value)
    }
}
