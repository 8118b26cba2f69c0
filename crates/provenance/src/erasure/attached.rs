//! Loads data keys, and encrypts small secrets that share the data key of a payload.

use zeroize::Zeroizing;

use super::{DataKey, DataKeyId, DataKeys, EncryptionContext, data_keys_error, segments, slot_associated_data};
use crate::error::Result;
use crate::schema::{SLOTS_PER_SEGMENT, parse_trailing_number};

impl DataKeys {
    pub(crate) fn load_key(&self, id: DataKeyId) -> Result<DataKey> {
        self.decrypt_key_from_slot(id, &self.read_slot(id)?)
    }

    /// Loads several keys in one round trip to PostgreSQL. `None` for an erased or damaged key.
    pub(crate) fn load_keys(&self, ids: &[DataKeyId]) -> Result<Vec<Option<DataKey>>> {
        if let Some(rows) = &self.rows
            && !ids.is_empty()
        {
            let slots = rows.get_many(&Vec::from_iter(ids.iter().map(|id| id.0)))?;
            return Ok(ids.iter().zip(slots).map(|(id, slot)| self.decrypt_key_from_slot(*id, &slot?).ok()).collect());
        }

        let slots = segments::read_slots(&self.dir, ids);
        Ok(ids.iter().zip(slots).map(|(id, slot)| self.decrypt_key_from_slot(*id, &slot?).ok()).collect())
    }

    /// For each slot of a segment, whether it holds a key that decrypts. A segment that cannot be read has none.
    pub(crate) fn find_intact_slots(&self, segment: u64) -> Vec<bool> {
        let slots = match &self.rows {
            Some(rows) => rows.read_segment(segment).ok(),
            None => segments::read_used_slots(segment, &segments::path(&self.dir, segment)).ok(),
        };
        let mut intact = vec![false; SLOTS_PER_SEGMENT as usize];
        for (id, slot) in slots.iter().flatten().filter_map(|(id, slot)| Some((parse_trailing_number(id)?, slot))) {
            if let Some(is_intact) = intact.get_mut((id % SLOTS_PER_SEGMENT) as usize) {
                *is_intact = self.decrypt_key_from_slot(DataKeyId(id), slot).is_ok();
            }
        }
        intact
    }

    fn decrypt_key_from_slot(&self, id: DataKeyId, slot: &[u8]) -> Result<DataKey> {
        let key = self.decrypt_nonce_prefixed(&self.kek, &slot_associated_data(id.0), slot)?;
        Ok(DataKey(Zeroizing::new(key.as_slice().try_into().map_err(|_| data_keys_error(&self.dir))?)))
    }

    /// Encrypts a secret that is erased together with a payload. The nonce is random, because the secret can be replaced.
    pub(crate) fn encrypt_attached_secret(
        &self,
        key: &DataKey,
        context: &EncryptionContext,
        secret: &[u8],
    ) -> Result<Vec<u8>> {
        self.encrypt_with_random_nonce(&self.create_cipher(key)?, &context.plain_associated_data(), secret)
    }

    /// Undoes [`DataKeys::encrypt_attached_secret`].
    pub(crate) fn decrypt_attached_secret(
        &self,
        key: &DataKey,
        context: &EncryptionContext,
        sealed: &[u8],
    ) -> Result<Zeroizing<Vec<u8>>> {
        self.decrypt_nonce_prefixed(&self.create_cipher(key)?, &context.plain_associated_data(), sealed)
    }
}
