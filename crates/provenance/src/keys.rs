//! What is stored under the key-encryption key: audience keys (one per set of recipients), and private rows.
//!
//! Audience keys are keyed by log too, so an id from another log is useless. A private row may quote a title or a value, but
//! belongs to no stored object.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use cresset_protocol::ids::{AudienceId, GrantSerial, LogId, SECONDS_PER_DAY, UnixSeconds};
use minicbor::{Decode, Encode};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::db::{Batch, Db, decode_row};
use crate::erasure::{DataKeyId, DataKeys, KEK, segments};
use crate::error::{Result, StoreError};
use crate::record::EncryptedItem;
use crate::schema::Cf;

/// How long a hub encrypts under one audience key at most, in seconds.
pub const AUDIENCE_LIFE_S: u64 = SECONDS_PER_DAY;
/// How long an audience key is kept after [`AUDIENCE_LIFE_S`] has passed, in seconds.
pub const AUDIENCE_GRACE_S: u64 = 7 * SECONDS_PER_DAY;

/// The metadata of an audience key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct AudienceKeyInfo {
    /// Serial number of the log entry (key grant) that distributed the key.
    #[n(0)]
    pub serial: GrantSerial,
    /// When it was granted.
    #[n(1)]
    pub granted: UnixSeconds,
    /// When to destroy the key. Set once it is rotated.
    #[n(2)]
    pub destroy_after: Option<UnixSeconds>,
}

#[derive(Encode, Decode)]
#[cbor(map)]
struct AudienceKeyRow {
    #[n(0)]
    info: AudienceKeyInfo,
    #[cbor(n(1), with = "minicbor::bytes")]
    wrapped: Vec<u8>,
}

/// Data keys and audience keys. Also tracks the items that cannot be decrypted.
pub struct Keys {
    pub(crate) db: Arc<Db>,
    pub(crate) data_keys: OnceLock<DataKeys>,
    /// Directory of the data keys, for a check without the token.
    pub(crate) locked_keys: OnceLock<PathBuf>,
    pub(crate) unreadable: Mutex<BTreeSet<EncryptedItem>>,
}

impl Keys {
    /// Stores an audience key.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn put_audience_key(
        &self,
        log: &LogId,
        audience: &AudienceId,
        key: &[u8; 32],
        info: AudienceKeyInfo,
    ) -> Result<()> {
        let mut batch = self.db.new_batch();
        self.put_audience_key_row(&mut batch, log, audience, key, info)?;
        batch.commit()
    }

    pub(crate) fn put_audience_key_row(
        &self,
        batch: &mut Batch<'_>,
        log: &LogId,
        audience: &AudienceId,
        key: &[u8; 32],
        info: AudienceKeyInfo,
    ) -> Result<()> {
        let context = audience_row_key(log, audience);
        let wrapped = self.data_keys()?.wrap(&context, key)?;
        batch.put_row(Cf::AudienceKey, &context, &AudienceKeyRow { info, wrapped });
        Ok(())
    }

    /// An audience key.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if it cannot be unwrapped.
    pub fn audience_key(
        &self,
        log: &LogId,
        audience: &AudienceId,
    ) -> Result<Option<(Zeroizing<[u8; 32]>, AudienceKeyInfo)>> {
        let context = audience_row_key(log, audience);
        let Some(row) = self.db.get_row::<AudienceKeyRow>(Cf::AudienceKey, &context)? else { return Ok(None) };
        let key = self.data_keys()?.unwrap(&context, &row.wrapped)?;
        let mut out = Zeroizing::new([0; 32]);
        let bytes: &[u8; 32] =
            key.as_slice().try_into().map_err(|_| StoreError::Inconsistent { what: "audience key" })?;
        out.copy_from_slice(bytes);
        Ok(Some((out, row.info)))
    }

    /// The audiences of a log, with their key metadata.
    pub fn audiences(&self, log: &LogId) -> Result<Vec<(AudienceId, AudienceKeyInfo)>> {
        let rows = self.db.scan(Cf::AudienceKey, log.as_bytes(), None);
        rows.map(|row| {
            let (key, value) = row?;
            let inconsistent = StoreError::Inconsistent { what: "audience key" };
            let audience = key.last_chunk::<{ AudienceId::LEN }>().copied().map(AudienceId).ok_or(inconsistent)?;
            Ok((audience, decode_row::<AudienceKeyRow>(Cf::AudienceKey, &value)?.info))
        })
        .collect()
    }

    /// Marks a rotated key for destruction.
    pub fn retire_audience_key(&self, log: &LogId, audience: &AudienceId, destroy_after: UnixSeconds) -> Result<()> {
        let _commit = self.db.lock_commit();
        let key = audience_row_key(log, audience);
        let Some(mut row) = self.db.get_row::<AudienceKeyRow>(Cf::AudienceKey, &key)? else { return Ok(()) };
        row.info.destroy_after = Some(destroy_after);
        self.db.write(|batch| batch.put_row(Cf::AudienceKey, &key, &row))
    }

    pub(crate) fn data_keys(&self) -> Result<&DataKeys> {
        self.data_keys.get().ok_or_else(|| StoreError::DataKeys { path: self.db.path().to_owned() })
    }

    /// Updates the set of undecryptable items from the outcome of a read.
    pub(crate) fn record_read_outcome<T>(&self, item: EncryptedItem, outcome: &Result<T>) {
        match outcome {
            Ok(_) | Err(StoreError::Erased) => drop(self.unreadable.lock().remove(&item)),
            Err(error) if error.is_of_one_payload() => drop(self.unreadable.lock().insert(item)),
            Err(_) => {}
        }
    }

    /// Checks that a data key exists, without the token. Succeeds if no key directory is attached.
    pub(crate) fn check_key_slot_exists(&self, id: DataKeyId) -> Result<()> {
        match self.locked_keys.get() {
            None => Ok(()),
            Some(dir) if !dir.join(KEK).is_file() => Err(StoreError::DataKeys { path: dir.clone() }),
            Some(dir) => segments::read_slot(dir, id).map(drop),
        }
    }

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

pub(crate) fn audience_row_key(log: &LogId, audience: &AudienceId) -> Vec<u8> {
    [log.as_bytes().as_slice(), audience.as_bytes()].concat()
}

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
