//! Extracts: what the hub derives from a version so that it need not open the version again.
//!
//! The store does not parse them. Each is encrypted under the data key of its version and deleted with it. Rows are sorted by
//! time and data key, so that both the extracts of a period and their keys are read sequentially.

use std::iter::Peekable;
use std::sync::mpsc::sync_channel;

use cresset_protocol::ids::UnixSeconds;
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::catalog::Catalog;
use crate::db::{Batch, Rows, decode_row};
use crate::erasure::{DataKeyId, EncryptionContext};
use crate::error::{Result, StoreError};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef};
use crate::schema::{Cf, Key};

/// Prefix of the cursors that record how far extracts are written. A repair deletes them with the extracts.
pub const EXTRACT_CURSORS: &str = "extracts/";
/// Erasure deletes the row of each kind below this number.
const KINDS: u8 = 4;
const PAGE_ROWS: usize = 1_024;
const PAGE_BYTES: usize = 1 << 20;
/// Decrypted pages that may wait for the caller of a scan.
const PAGES_AHEAD: usize = 2;

/// A decrypted extract.
pub type ExtractBytes = Zeroizing<Vec<u8>>;
type ExtractPage = Vec<(ExtractId, ExtractBytes)>;

/// Identifies one kind of extract of one stored version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
pub struct ExtractId {
    #[n(0)]
    kind: u8,
    #[n(1)]
    stored: UnixSeconds,
    #[n(2)]
    data_key: DataKeyId,
}

impl ExtractId {
    /// `None` if the version is erased, or the kind is unknown.
    pub fn of(kind: u8, record: &ObjectRecord) -> Option<Self> {
        (kind < KINDS).then_some(Self { kind, stored: record.stored, data_key: record.data_key? })
    }

    /// When its version was stored.
    pub fn stored(&self) -> UnixSeconds {
        self.stored
    }

    fn key(&self) -> Key {
        Key::from_bytes(&[self.kind]).append_number(self.stored.0).append_number(self.data_key.0)
    }

    fn from_key(key: &[u8]) -> Option<Self> {
        let (kind, rest) = key.split_first()?;
        let stored = UnixSeconds(u64::from_be_bytes(*rest.first_chunk()?));
        Some(Self { kind: *kind, stored, data_key: DataKeyId(u64::from_be_bytes(*rest.last_chunk()?)) })
    }

    fn encryption_context(&self) -> EncryptionContext {
        EncryptionContext::new(&[b"extract", &[self.kind], &self.stored.0.to_be_bytes()])
    }
}

pub(crate) fn delete_version_extracts(batch: &mut Batch<'_>, record: &ObjectRecord) {
    for id in (0..KINDS).filter_map(|kind| ExtractId::of(kind, record)) {
        batch.delete(Cf::Extract, id.key());
    }
}

/// Deletes all extracts, so that the hub writes them again.
pub(crate) fn delete_all_extracts(batch: &mut Batch<'_>) {
    batch.delete_prefix(Cf::Extract, []);
    batch.delete_prefix(Cf::Cursor, EXTRACT_CURSORS);
}

impl Catalog {
    /// Reads extracts in one batch. `None` for one that is missing, erased or damaged.
    pub fn extracts(&self, ids: &[ExtractId]) -> Result<Vec<Option<ExtractBytes>>> {
        let rows = self.db.get_many(Cf::Extract, &Vec::from_iter(ids.iter().map(ExtractId::key)))?;
        let found = Vec::from_iter(ids.iter().zip(&rows).filter_map(|(id, row)| Some((*id, row.as_deref()?))));
        let mut opened = self.decrypt_extracts(&found)?.into_iter();
        Ok(rows.iter().map(|row| row.as_ref().and_then(|_| opened.next()?)).collect())
    }

    /// Those of `ids` that have a row.
    pub fn existing_extracts(&self, ids: &[ExtractId]) -> Result<Vec<ExtractId>> {
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let exists = self.db.contains_many(Cf::Extract, &Vec::from_iter(ids.iter().map(ExtractId::key)))?;
        Ok(ids.iter().zip(exists).filter_map(|(id, exists)| exists.then_some(*id)).collect())
    }

    /// Passes the readable extracts of the versions stored since a time to `visit`, oldest first, until it returns `false`.
    pub fn scan_extracts(
        &self,
        kind: u8,
        since: UnixSeconds,
        mut visit: impl FnMut(ExtractId, &[u8]) -> Result<bool>,
    ) -> Result<()> {
        // Reading and decrypting are a large part of a scan, so a second thread does them. It inherits the priority.
        std::thread::scope(|scope| {
            let (sender, pages) = sync_channel(PAGES_AHEAD);
            let read = move || self.read_extract_pages(kind, since).all(|page| sender.send(page).is_ok());
            let thread = std::thread::Builder::new().name("extract-scan".to_owned());
            thread.spawn_scoped(scope, read).map_err(StoreError::from_io(self.db.path()))?;

            // Returning drops the receiver, which ends the reading thread.
            for page in pages {
                for (id, plain) in page? {
                    if !visit(id, &plain)? {
                        return Ok(());
                    }
                }
            }
            Ok(())
        })
    }

    /// Stores and deletes extracts in one batch, not synced. Skips a version that was erased or replaced since it was read.
    pub fn replace_extracts(&self, new: &[(ObjectRef, ExtractId, ExtractBytes)], obsolete: &[ExtractId]) -> Result<()> {
        if new.is_empty() && obsolete.is_empty() {
            return Ok(());
        }

        // Encrypt before taking the commit lock. A version whose key is gone is skipped.
        let data_keys = self.keys.data_keys()?;
        let keys = data_keys.load_keys(&Vec::from_iter(new.iter().map(|(_, id, _)| id.data_key)))?;
        let mut sealed = Vec::with_capacity(new.len());
        let mut objects = Vec::with_capacity(new.len());
        for ((object, id, plain), key) in new.iter().zip(keys) {
            let Some(key) = key else { continue };
            sealed.push((*id, data_keys.encrypt_attached_secret(&key, &id.encryption_context(), plain)?));
            objects.push(self.logs.object_key(object)?);
        }

        self.commit_extracts(sealed, &objects, obsolete)
    }

    /// Deletes the `obsolete` extracts, and stores each encrypted one whose record, at its key in `objects`, still fits.
    fn commit_extracts(
        &self,
        sealed: Vec<(ExtractId, Vec<u8>)>,
        objects: &[Key],
        obsolete: &[ExtractId],
    ) -> Result<()> {
        let (_commit, mut batch) = self.db.begin_commit();
        for id in obsolete {
            batch.delete(Cf::Extract, id.key());
        }

        // Read the records again under the lock: erasing or replacing a version changes the id of its extract.
        let rows = self.db.get_many(Cf::Object, objects)?;
        for ((id, ciphertext), row) in sealed.into_iter().zip(rows) {
            let Some(row) = row else { continue };
            let record: ObjectRecord = decode_row(Cf::Object, &row)?;
            if ExtractId::of(id.kind, &record) == Some(id) {
                batch.put(Cf::Extract, id.key(), ciphertext);
            }
        }
        batch.commit_unsynced()
    }

    /// Whether the content of a version is known to be lost. Its extracts may still be readable.
    pub fn is_unreadable(&self, object: &ObjectRef) -> bool {
        self.keys.unreadable.lock().contains(&EncryptedItem::Object(*object))
    }

    /// All versions for which [`Self::is_unreadable`] holds.
    pub fn unreadable_versions(&self) -> Vec<ObjectRef> {
        let object = |item: &EncryptedItem| if let EncryptedItem::Object(object) = item { Some(*object) } else { None };
        self.keys.unreadable.lock().iter().filter_map(object).collect()
    }

    fn read_extract_pages(&self, kind: u8, since: UnixSeconds) -> impl Iterator<Item = Result<ExtractPage>> {
        let start = Key::from_bytes(&[kind]).append_number(since.0);
        let mut rows = self.db.scan(Cf::Extract, &[kind], Some(start.as_ref())).peekable();
        std::iter::from_fn(move || rows.peek().is_some().then(|| self.decrypt_next_extract_page(&mut rows)))
    }

    fn decrypt_next_extract_page(&self, rows: &mut Peekable<Rows<'_>>) -> Result<ExtractPage> {
        let mut page = Vec::new();
        let mut bytes = 0;
        while let Some(row) = rows.next_if(|_| page.len() < PAGE_ROWS && bytes < PAGE_BYTES) {
            let (key, sealed) = row?;
            bytes += sealed.len();
            page.extend(ExtractId::from_key(&key).map(|id| (id, sealed)));
        }
        let opened = page.iter().zip(self.decrypt_extracts(&page)?);
        Ok(opened.filter_map(|((id, _), plain)| Some((*id, plain?))).collect())
    }

    fn decrypt_extracts(&self, rows: &[(ExtractId, impl AsRef<[u8]>)]) -> Result<Vec<Option<ExtractBytes>>> {
        let data_keys = self.keys.data_keys()?;
        let keys = data_keys.load_keys(&Vec::from_iter(rows.iter().map(|(id, _)| id.data_key)))?;
        let rows = rows.iter().zip(keys);
        Ok(rows
            .map(|((id, sealed), key)| {
                data_keys.decrypt_attached_secret(&key?, &id.encryption_context(), sealed.as_ref()).ok()
            })
            .collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::tests::{open, reception, record, uuid};

    #[test]
    fn extracts_are_encrypted_and_go_with_their_version() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        store.receive((1..=4).map(|n| reception(record(n, 1), None)).collect()).unwrap();
        let records = store.catalog.records_from(&uuid(0), 4).unwrap();
        let ids = Vec::from_iter(records.iter().map(|record| ExtractId::of(1, record).unwrap()));
        let new = records.iter().zip(&ids).map(|(record, id)| (record.object, *id, Zeroizing::new(b"canary".to_vec())));
        store.objects.erase_object(&records[3].object).unwrap();
        store.catalog.replace_extracts(&Vec::from_iter(new), &[]).unwrap();
        let sealed = store.db.get(Cf::Extract, ids[1].key()).unwrap().unwrap();
        assert!(!sealed.windows(6).any(|bytes| bytes == b"canary"));
        store.objects.erase_object(&records[1].object).unwrap();
        assert_eq!(store.catalog.existing_extracts(&ids).unwrap(), [ids[0], ids[2]]);

        // A row that comes back from a backup has no key.
        store.db.write(|batch| batch.put(Cf::Extract, ids[1].key(), sealed)).unwrap();
        let read = store.catalog.extracts(&ids).unwrap();
        assert_eq!(Vec::from_iter(read.iter().map(Option::is_some)), [true, false, true, false]);
        let mut scanned = Vec::new();
        let visit = |id: ExtractId, plain: &[u8]| {
            scanned.push((id, plain.to_vec()));
            Ok(true)
        };
        store.catalog.scan_extracts(1, UnixSeconds(2), visit).unwrap();
        assert_eq!(scanned, [(ids[2], b"canary".to_vec())]);
    }

    #[test]
    fn a_scan_of_many_pages_keeps_their_order_and_can_stop_early() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        store.receive((1..=8).map(|n| reception(record(n, 1), None)).collect()).unwrap();
        let records = store.catalog.records_from(&uuid(0), 8).unwrap();
        let ids = Vec::from_iter(records.iter().map(|record| ExtractId::of(1, record).unwrap()));
        let new = records.iter().zip(&ids).map(|(record, id)| (record.object, *id, vec![0; PAGE_BYTES].into()));
        store.catalog.replace_extracts(&Vec::from_iter(new), &[]).unwrap();
        for wanted in [1, 8] {
            let mut scanned = Vec::new();
            let visit = |id: ExtractId, _: &[u8]| {
                scanned.push(id);
                Ok(scanned.len() < wanted)
            };
            store.catalog.scan_extracts(1, UnixSeconds(0), visit).unwrap();
            assert_eq!(scanned, ids[..wanted]);
        }
        let fail = |_: ExtractId, _: &[u8]| Err(StoreError::Inconsistent { what: "test" });
        let outcome = store.catalog.scan_extracts(1, UnixSeconds(0), fail);
        assert!(matches!(outcome, Err(StoreError::Inconsistent { what: "test" })));
    }
}
