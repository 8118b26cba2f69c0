//! Content that has to survive a crash between two writes. It has a data key of its own, so that discarding it also erases it.

use zeroize::Zeroizing;

use crate::cursors::Cursors;
use crate::erasure::DataKeyId;
use crate::error::Result;

impl Cursors {
    /// Stores content durably under the name of a cursor. Discard earlier content of that name first.
    pub fn stash(&self, name: &str, content: &[u8]) -> Result<()> {
        let encrypted = self.keys.data_keys()?.encrypt(&[(name.as_bytes(), content)])?;
        let row = |(key, ciphertext): (DataKeyId, Vec<u8>)| [key.0.to_be_bytes().to_vec(), ciphertext].concat();
        self.change_cursors(encrypted.into_iter().map(|one| (name.to_owned(), Some(row(one)))))
    }

    /// Stashed content; `None` if there is none, or if its key is gone.
    pub fn stashed(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>> {
        let Some(row) = self.cursor(name)? else { return Ok(None) };
        let Some((key, ciphertext)) = split_key_id_and_ciphertext(&row) else { return Ok(None) };
        self.keys.data_keys()?.decrypt_own(key, name.as_bytes(), ciphertext)
    }

    /// Destroys stashed content.
    ///
    /// # Errors
    /// An I/O or database error; the call can be repeated.
    pub fn discard_stashed(&self, name: &str) -> Result<()> {
        let Some(row) = self.cursor(name)? else { return Ok(()) };
        // Destroy the key only if it decrypts this content: after a loss of `erase/`, its id may belong to another object.
        if let Some((key, ciphertext)) = split_key_id_and_ciphertext(&row)
            && self.keys.data_keys()?.decrypt_own(key, name.as_bytes(), ciphertext)?.is_some()
        {
            self.keys.data_keys()?.destroy(&[key])?;
        }
        self.change_cursors([(name.to_owned(), None)])
    }
}

fn split_key_id_and_ciphertext(row: &[u8]) -> Option<(DataKeyId, &[u8])> {
    let (key, ciphertext) = row.split_first_chunk()?;
    Some((DataKeyId(u64::from_be_bytes(*key)), ciphertext))
}
