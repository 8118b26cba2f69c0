//! Opening data keys that are rows in PostgreSQL.

use std::path::Path;

use cresset_protocol::domain::AT_REST;
use cresset_token::keystore::{KeyName, KeyStore};
use zeroize::Zeroizing;

use super::{DataKeys, KEY_BYTES, random};
use crate::error::Result;
use crate::postgres::KeySlots;

impl DataKeys {
    /// As [`DataKeys::open`]. `dir` only appears in messages.
    pub(crate) fn open_in(rows: KeySlots, dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<Self> {
        let kek = match rows.kek()? {
            Some(wrapped) => keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?,
            None => {
                rows.ensure_never_used()?;
                let kek = Zeroizing::new(random::<KEY_BYTES>(dir)?.to_vec());
                rows.set_kek(&keys.wrap(name, AT_REST.as_bytes(), &kek)?)?;
                kek
            }
        };
        let next = rows.next_id()?;
        Self::with_kek(&kek, dir, Some(rows), next)
    }

    /// As [`DataKeys::rewrap`].
    pub(crate) fn rewrap_in(rows: &KeySlots, keys: &dyn KeyStore, name: &KeyName) -> Result<()> {
        let Some(wrapped) = rows.kek()? else { return Ok(()) };
        let kek = keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?;
        Ok(rows.set_kek(&keys.wrap(name, AT_REST.as_bytes(), &kek)?)?)
    }
}
