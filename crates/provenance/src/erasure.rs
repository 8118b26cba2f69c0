//! The data keys of stored objects, in `erase/`. Destroying a key makes its payload unreadable in the database at once, and in
//! all backups of a directory after the next backup to it.
//!
//! `erase/kek` holds the key-encryption key, wrapped by the hub's token. `erase/<segment>` holds 4,096 fixed slots of one
//! data key each, encrypted under it; a segment has its full length from the start, so that adding a key costs one data
//! sync. Destroying a key rewrites its segment without it; the old file's blocks are freed.

mod piece_cipher;
pub(crate) mod segments;

use std::fs;
use std::path::{Path, PathBuf};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use cresset_crypto::random_bytes;
use cresset_protocol::domain::AT_REST;
use cresset_token::keystore::{KeyName, KeyStore};
use parking_lot::Mutex;
use zeroize::Zeroizing;

use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::files::{create_private_folder, read_if_present, sync_folder, write_atomically};
use crate::postgres::{KeySlots, Snapshot};
use crate::schema::{SLOTS_PER_SEGMENT, parse_trailing_number};
use segments::{ERASED, KEY_BYTES, SLOT_BYTES, TAG_BYTES, data_keys_error, slot_offset};

pub(crate) use piece_cipher::{DICTIONARY, PieceCipher};
pub use segments::DataKeyId;

/// Associated data that binds a ciphertext to its location.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EncryptionContext(Vec<u8>);

impl EncryptionContext {
    pub(crate) fn new(parts: &[&[u8]]) -> Self {
        Self(parts.concat())
    }

    /// The associated data for an uncompressed secret stored in one row.
    pub(crate) fn plain_associated_data(&self) -> Vec<u8> {
        self.associated_data(CiphertextLayout::Whole, PlaintextEncoding::Plain)
    }

    /// Covers layout and encoding, so that a piece cannot be mistaken for a whole value, or compressed data for plain data.
    fn associated_data(&self, layout: CiphertextLayout, encoding: PlaintextEncoding) -> Vec<u8> {
        let layout: &[u8] = if layout == CiphertextLayout::Pieces { b"pieces" } else { b"" };
        let encoding: &[u8] = if encoding == PlaintextEncoding::Lz4 { b"lz4" } else { b"" };
        AT_REST.message(&[encoding, layout, &self.0])
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum CiphertextLayout {
    Whole,
    Pieces,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum PlaintextEncoding {
    Plain,
    Lz4,
}

/// Keys derived from the key-encryption key. They are not stored, so backups and token changes need not handle them.
pub(crate) struct DerivedKeys {
    /// Hashes index terms.
    pub(crate) index: hmac::Key,
    /// Encrypts cursors of the change feed.
    pub(crate) cursor: hmac::Key,
}

impl DerivedKeys {
    fn new(kek: &[u8]) -> Self {
        let kek = hmac::Key::new(hmac::HMAC_SHA256, kek);
        let derive =
            |label: &[u8]| hmac::Key::new(hmac::HMAC_SHA256, hmac::sign(&kek, &AT_REST.message(&[label])).as_ref());
        Self { index: derive(b"index key"), cursor: derive(b"cursor key") }
    }
}

/// The key for one payload. It exists only in memory until [`DataKeys::persist_keys`].
pub(crate) struct DataKey(Zeroizing<[u8; KEY_BYTES]>);

/// The per-object encryption keys, unlocked through the hub's key store.
pub struct DataKeys {
    dir: PathBuf,
    /// On PostgreSQL, used instead of the files in `dir`.
    rows: Option<KeySlots>,
    kek: LessSafeKey,
    pub(crate) derived: DerivedKeys,
    next_slot: Mutex<u64>,
}

/// File of the wrapped key-encryption key.
pub(crate) const KEK: &str = "kek";
/// File that marks data keys which came from a backup.
pub(crate) const RESTORED: &str = "restored";

impl DataKeys {
    /// Opens the directory, or creates it with a fresh key that `keys` wraps under `name`.
    ///
    /// # Errors
    /// A key store or I/O error, or [`StoreError::DataKeys`] for a damaged file.
    pub fn open(dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<Self> {
        create_private_folder(dir)?;
        let path = dir.join(KEK);
        let kek = match read_if_present(&path)? {
            Some(wrapped) => keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?,
            None => {
                // Set aside segments that were encrypted under a lost key-encryption key.
                for segment in segments::list(dir)?.into_values() {
                    fs::rename(&segment, segment.with_extension("orphaned")).map_err(StoreError::from_io(&segment))?;
                }
                let kek = Zeroizing::new(random_byte_array::<KEY_BYTES>(dir)?.to_vec());
                let wrapped = keys.wrap(name, AT_REST.as_bytes(), &kek)?;
                write_atomically(&path, &wrapped)?;
                kek
            }
        };
        Self::with_kek(&kek, dir, None, find_next_slot(dir)?)
    }

    fn with_kek(kek: &[u8], dir: &Path, rows: Option<KeySlots>, next: u64) -> Result<Self> {
        let derived = DerivedKeys::new(kek);
        let kek = create_gcm_key(kek).ok_or_else(|| data_keys_error(dir))?;
        Ok(Self { dir: dir.to_owned(), rows, kek, derived, next_slot: Mutex::new(next) })
    }

    /// Opens the directory if it has a key-encryption key. Creates nothing.
    ///
    /// # Errors
    /// As [`DataKeys::open`].
    pub fn open_existing(dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<Option<Self>> {
        if !dir.join(KEK).is_file() {
            return Ok(None);
        }
        Self::open(dir, keys, name).map(Some)
    }

    /// Calls `handle` if the keys were restored from a backup, and so may include keys that the hub destroyed later. Once `handle`
    /// has succeeded, further calls do nothing.
    pub fn after_restore(dir: &Path, handle: impl FnOnce() -> Result<()>) -> Result<()> {
        let marker = dir.join(RESTORED);
        if !marker.exists() {
            return Ok(());
        }
        handle()?;
        fs::remove_file(&marker).map_err(StoreError::from_io(&marker))?;
        sync_folder(dir)
    }

    /// Runs `work` on the directory while no key is added or destroyed.
    pub(crate) fn run_while_locked<T>(&self, work: impl FnOnce(&Path) -> T) -> T {
        let _next = self.next_slot.lock();
        work(&self.dir)
    }

    /// Prevents reuse of a slot that the database refers to, even if its segment was lost.
    pub(crate) fn reserve_slots_through(&self, id: DataKeyId) {
        let mut next = self.next_slot.lock();
        *next = (*next).max(id.0.saturating_add(1));
    }

    /// Rewraps the key-encryption key, if it exists, when a hub moves to another token.
    ///
    /// # Errors
    /// A key store or I/O error. The old file is then unchanged.
    pub fn rewrap(dir: &Path, keys: &dyn KeyStore, name: &KeyName) -> Result<()> {
        let path = dir.join(KEK);
        if !path.exists() {
            return Ok(());
        }
        let wrapped = fs::read(&path).map_err(StoreError::from_io(&path))?;
        let kek = keys.unwrap(name, AT_REST.as_bytes(), &wrapped)?;
        write_atomically(&path, &keys.wrap(name, AT_REST.as_bytes(), &kek)?)
    }

    /// Encrypts each plaintext under a data key of its own. The keys are on disk when this returns; `context(i)` is
    /// authenticated with the i-th payload.
    ///
    /// # Errors
    /// I/O errors. The keys may then not be on disk.
    pub fn encrypt(&self, payloads: &[(&[u8], &[u8])]) -> Result<Vec<(DataKeyId, Vec<u8>)>> {
        let sealed = payloads.iter().map(|(context, plaintext)| self.encrypt_under_new_key(context, plaintext));
        let (keys, ciphertexts): (Vec<_>, Vec<_>) = sealed.collect::<Result<Vec<_>>>()?.into_iter().unzip();
        Ok(self.persist_keys(&keys)?.into_iter().zip(ciphertexts).collect())
    }

    pub(crate) fn generate_key(&self) -> Result<DataKey> {
        Ok(DataKey(Zeroizing::new(random_byte_array::<KEY_BYTES>(&self.dir)?)))
    }

    /// Encrypts a payload under a new key, which the caller must persist.
    fn encrypt_under_new_key(&self, context: &[u8], plaintext: &[u8]) -> Result<(DataKey, Vec<u8>)> {
        let key = self.generate_key()?;
        let cipher = self.create_cipher(&key)?;
        // The key encrypts this one payload, so its nonce may be constant.
        let sealed =
            aead_encrypt(&cipher, [0; NONCE_LEN], context, plaintext).ok_or_else(|| data_keys_error(&self.dir))?;
        Ok((key, sealed))
    }

    /// Writes keys to the disk, all under one sync.
    ///
    /// # Errors
    /// I/O errors. The keys may then not be on disk.
    pub(crate) fn persist_keys(&self, keys: &[DataKey]) -> Result<Vec<DataKeyId>> {
        let ids = self.allocate_ids(keys.len() as u64);
        let slots = ids
            .clone()
            .zip(keys)
            .map(|(id, key)| self.encrypt_with_random_nonce(&self.kek, &slot_associated_data(id), &*key.0));
        let slots = slots.collect::<Result<Vec<_>>>()?;
        self.write_slots(ids.clone(), &slots)?;
        Ok(ids.map(DataKeyId).collect())
    }

    /// Decrypts one payload.
    ///
    /// # Errors
    /// [`StoreError::Erased`] if the key was destroyed, [`StoreError::DataKeys`] if it is missing or decryption fails.
    pub fn decrypt(&self, id: DataKeyId, context: &[u8], ciphertext: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let cipher = self.create_cipher(&self.load_key(id)?)?;
        aead_decrypt(&cipher, [0; NONCE_LEN], context, ciphertext.to_vec()).ok_or_else(|| data_keys_error(&self.dir))
    }

    fn create_cipher(&self, key: &DataKey) -> Result<LessSafeKey> {
        create_gcm_key(&*key.0).ok_or_else(|| data_keys_error(&self.dir))
    }

    /// Decrypts a payload, or returns `None` if `id` is not its key. After a loss of `erase/`, an old row may refer to a missing
    /// key or to another payload's key, which must not cause an error or be destroyed.
    pub fn decrypt_own(&self, id: DataKeyId, context: &[u8], ciphertext: &[u8]) -> Result<Option<Zeroizing<Vec<u8>>>> {
        none_if_payload_unreadable(self.decrypt(id, context, ciphertext))
    }

    /// Destroys data keys. When this returns, no file below `erase/` holds them.
    ///
    /// # Errors
    /// I/O errors. Some keys may then remain, and the call can be retried.
    pub fn destroy(&self, ids: &[DataKeyId]) -> Result<()> {
        // No slot may be added to a segment while it is being rewritten, and no key destroyed while a backup begins.
        let _next = self.next_slot.lock();
        if let Some(rows) = &self.rows {
            return Ok(rows.erase(ids.iter().map(|id| id.0), &[ERASED; SLOT_BYTES])?);
        }

        // Each segment file is replaced as a whole, once for all of its keys.
        let mut ids: Vec<u64> = ids.iter().map(|id| id.0).collect();
        ids.sort_unstable();
        for segment in ids.chunk_by(|a, b| a / SLOTS_PER_SEGMENT == b / SLOTS_PER_SEGMENT) {
            self.erase_slots(segment)?;
        }
        Ok(())
    }

    /// Rewrites one segment file without the keys `ids`, which all belong to it.
    fn erase_slots(&self, ids: &[u64]) -> Result<()> {
        let Some(first) = ids.first() else { return Ok(()) };
        let path = segments::path(&self.dir, first / SLOTS_PER_SEGMENT);
        // If the segment is missing, its keys are already gone.
        let Some(mut bytes) = read_if_present(&path)?.map(Zeroizing::new) else { return Ok(()) };

        for id in ids {
            let start = usize::try_from(slot_offset(*id)).unwrap_or(usize::MAX);
            if let Some(slot) = start.checked_add(SLOT_BYTES).and_then(|end| bytes.get_mut(start..end)) {
                slot.fill(ERASED);
            }
        }
        write_atomically(&path, &bytes)
    }

    /// Encrypts a small secret of the database (an audience key) under the key-encryption key.
    ///
    /// # Errors
    /// Fails only if the operating system's random number generator fails.
    pub fn wrap(&self, context: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        self.encrypt_with_random_nonce(&self.kek, &AT_REST.message(&[context]), secret)
    }

    /// Undoes [`DataKeys::wrap`].
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if decryption fails.
    pub fn unwrap(&self, context: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        self.decrypt_nonce_prefixed(&self.kek, &AT_REST.message(&[context]), wrapped)
    }

    fn decrypt_nonce_prefixed(&self, key: &LessSafeKey, aad: &[u8], wrapped: &[u8]) -> Result<Zeroizing<Vec<u8>>> {
        let (nonce, sealed) = wrapped.split_first_chunk::<NONCE_LEN>().ok_or_else(|| data_keys_error(&self.dir))?;
        aead_decrypt(key, *nonce, aad, sealed.to_vec()).ok_or_else(|| data_keys_error(&self.dir))
    }

    /// Encrypts under a random nonce, which precedes the ciphertext.
    fn encrypt_with_random_nonce(&self, key: &LessSafeKey, aad: &[u8], secret: &[u8]) -> Result<Vec<u8>> {
        let nonce = random_byte_array::<NONCE_LEN>(&self.dir)?;
        let sealed = aead_encrypt(key, nonce, aad, secret).ok_or_else(|| data_keys_error(&self.dir))?;
        Ok([nonce.as_slice(), &sealed].concat())
    }

    fn allocate_ids(&self, count: u64) -> std::ops::Range<u64> {
        let mut next = self.next_slot.lock();
        let first = *next;
        *next += count;
        first..*next
    }

    fn write_slots(&self, ids: std::ops::Range<u64>, slots: &[Vec<u8>]) -> Result<()> {
        let slots = ids.zip(slots.iter().map(Vec::as_slice));
        if let Some(rows) = &self.rows {
            return Ok(rows.put(slots)?);
        }
        // Held so that a concurrent rewrite of the segment cannot lose these slots.
        let _next = self.next_slot.lock();
        segments::write_slots(&self.dir, &slots.collect::<Vec<_>>())
    }

    /// The slot of a key, still encrypted.
    fn read_slot(&self, id: DataKeyId) -> Result<[u8; SLOT_BYTES]> {
        let Some(rows) = &self.rows else { return segments::read_slot(&self.dir, id) };
        let slot = rows.get(id.0)?.and_then(|slot| slot.try_into().ok());
        segments::require_key_in_slot(&self.dir, slot.ok_or_else(|| data_keys_error(&self.dir))?)
    }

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

impl std::fmt::Debug for DataKeys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DataKeys").field("dir", &self.dir).finish_non_exhaustive()
    }
}

/// First unused slot: after the last used one of the last segment, so that an id is never given twice even if the
/// database was restored.
fn find_next_slot(dir: &Path) -> Result<u64> {
    let Some((segment, path)) = segments::list(dir)?.pop_last() else { return Ok(0) };
    let bytes = fs::read(&path).map_err(StoreError::from_io(&path))?;
    let used = bytes
        .rchunks(SLOT_BYTES)
        .position(|slot| slot.iter().any(|byte| *byte != 0))
        .map_or(0, |unused| (bytes.len().div_ceil(SLOT_BYTES) - unused) as u64);
    Ok(segment * SLOTS_PER_SEGMENT + used)
}

fn slot_associated_data(id: u64) -> Vec<u8> {
    AT_REST.message(&[b"slot", &id.to_be_bytes()])
}

fn random_byte_array<const N: usize>(dir: &Path) -> Result<[u8; N]> {
    random_bytes().map_err(|_| data_keys_error(dir))
}

fn create_gcm_key(key: &[u8]) -> Option<LessSafeKey> {
    UnboundKey::new(&AES_256_GCM, key).ok().map(LessSafeKey::new)
}

fn aead_encrypt(key: &LessSafeKey, nonce: [u8; NONCE_LEN], aad: &[u8], plaintext: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(plaintext.len() + TAG_BYTES);
    out.extend_from_slice(plaintext);
    key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut out).ok()?;
    Some(out)
}

fn aead_decrypt(key: &LessSafeKey, nonce: [u8; NONCE_LEN], aad: &[u8], sealed: Vec<u8>) -> Option<Zeroizing<Vec<u8>>> {
    let mut buffer = Zeroizing::new(sealed);
    let len = key.open_in_place(Nonce::assume_unique_for_key(nonce), Aad::from(aad), &mut buffer).ok()?.len();
    buffer.truncate(len);
    Some(buffer)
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
