//! Opening data keys that are rows in PostgreSQL.

use std::path::Path;

use cresset_protocol::domain::AT_REST;
use cresset_token::keystore::{KeyName, KeyStore};
use zeroize::Zeroizing;

use super::{DataKeys, KEK, KEY_BYTES, random_byte_array, segments};
use crate::error::{Result, StoreError};
use crate::files::{create_private_folder, write_atomically};
use crate::postgres::{KeySlots, Snapshot};
use crate::schema::{SLOTS_PER_SEGMENT, parse_trailing_number};

impl DataKeys {
    /// As [`DataKeys::open`]. `dir` only appears in messages.
    pub(crate) fn open_in_postgres(rows: KeySlots, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<Self> {
        let kek = match rows.read_wrapped_kek()? {
            Some(wrapped) => keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?,
            None => {
                rows.ensure_never_had_keys()?;
                let kek = Zeroizing::new(random_byte_array::<KEY_BYTES>(dir)?.to_vec());
                rows.set_kek(&keys.wrap(name, AT_REST.as_bytes(), &kek)?)?;
                kek
            }
        };
        let next = rows.find_next_unused_id()?;
        Self::with_kek(&kek, dir, Some(rows), next)
    }

    /// As [`DataKeys::rewrap`].
    pub(crate) fn rewrap_in_postgres(rows: &KeySlots, keys: &dyn KeyStore, name: &KeyName) -> Result<()> {
        let Some(wrapped) = rows.read_wrapped_kek()? else { return Ok(()) };
        let kek = keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?;
        Ok(rows.set_kek(&keys.wrap(name, AT_REST.as_bytes(), &kek)?)?)
    }
}

impl Snapshot<'_> {
    /// Writes the data keys as the files of `erase/`.
    pub(crate) fn write_data_keys(&self, dir: &Path) -> Result<()> {
        create_private_folder(dir)?;
        for rows in self.key_slots() {
            let mut rows = rows.peekable();
            while rows.peek().is_some() {
                let page: Vec<_> = rows.by_ref().take(SLOTS_PER_SEGMENT as usize).collect::<Result<_, _>>()?;
                let mut slots = Vec::with_capacity(page.len());
                for (id, slot) in &page {
                    match parse_trailing_number(id) {
                        Some(id) => slots.push((id, slot.as_slice())),
                        None if id.is_empty() => write_atomically(&dir.join(KEK), slot)?,
                        None => return Err(StoreError::Inconsistent { what: "data key" }),
                    }
                }
                segments::write_slots(dir, &slots)?;
            }
        }
        Ok(())
    }
}
