//! CTI objects that were published here or admitted from others: records, and payloads encrypted at rest.

mod handle;
mod payload;
mod payload_reader;

use cresset_protocol::ids::{LeafIndex, ObjectUuid, UnixSeconds};
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::catalog::entry::{self, StoredEntry};
use crate::catalog::{ChangeKind, VersionDetails, extracts, feed};
use crate::db::{Batch, StoredBytes};
use crate::erasure::DataKeyId;
use crate::error::{Result, StoreError};
use crate::record::{EncryptedItem, object_time_index_key};
use crate::schema::{Cf, Key, LogNumber};

pub use self::payload::{NewPayload, PayloadWriter, ViewWriter};
pub use crate::record::{ObjectRecord, ObjectRef, ObjectStatus};
pub use handle::Objects;
pub(crate) use handle::payload_encryption_context;
pub(crate) use payload::EnvelopeKey;
pub use payload_reader::PayloadReader;

/// An object to be stored.
#[derive(Debug)]
pub struct NewObject {
    /// The record; the store fills in data key and observables.
    pub record: ObjectRecord,
    /// The payload, made from plaintext or by [`Objects::payload_writer`] for this object.
    pub payload: NewPayload,
    /// Its main values. The catalog takes its terms from [`NewPayload::with_entry`] instead.
    pub observables: Vec<String>,
}

/// Longest indexed value; longer ones are indexed by their beginning.
const OBSERVABLE_BYTES_MAX: usize = 512;

impl Objects {
    /// One object's record.
    ///
    /// # Errors
    /// [`StoreError::UnknownLog`].
    pub fn object(&self, object: &ObjectRef) -> Result<Option<ObjectRecord>> {
        let record = self.db.get_row(Cf::Object, self.logs.object_key(object)?)?;
        record.map(|record| self.add_details_and_fork_status(record)).transpose()
    }

    /// All records of a uuid, by version, then origin log.
    pub fn object_versions(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        self.db
            .scan_rows(Cf::Object, uuid.as_bytes(), None)
            .map(|record| self.add_details_and_fork_status(record?))
            .collect()
    }

    /// Records in the order of storing, from a time on, at most `limit`.
    pub fn objects_since(&self, from: UnixSeconds, limit: usize) -> Result<Vec<ObjectRecord>> {
        let start = Key::from_number(from.0);
        let rows = self.db.scan(Cf::ObjectByTime, &[], Some(start.as_ref())).take(limit);
        rows.map(|row| {
            let record = self.db.get_row(Cf::Object, row?.0.get(8..).unwrap_or_default())?;
            self.add_details_and_fork_status(record.ok_or(StoreError::Inconsistent { what: "object index" })?)
        })
        .collect()
    }

    /// Counts stored versions, up to `limit`.
    pub fn object_count(&self, limit: usize) -> Result<u64> {
        self.db.count(Cf::ObjectByTime, &[], limit)
    }

    /// Records by uuid, version and log, from a uuid on.
    pub fn objects_from(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectRecord>> {
        self.db
            .scan_rows(Cf::Object, &[], Some(from.as_bytes()))
            .map(move |record| self.add_details_and_fork_status(record?))
    }

    /// Decrypts an object's whole payload. [`Objects::read_payload`] streams it instead.
    ///
    /// # Errors
    /// [`StoreError::Erased`] if destroyed, [`StoreError::PayloadLost`] if lost to damage, [`StoreError::DataKeys`] if
    /// undecryptable.
    pub fn payload(&self, object: &ObjectRef) -> Result<Option<Zeroizing<Vec<u8>>>> {
        self.read_payload(object)?.map(PayloadReader::into_bytes).transpose()
    }

    /// Erases an object: its data key first, then payload, title, marking and index entries. Only an empty record remains.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn erase_object(&self, object: &ObjectRef) -> Result<()> {
        let _commit = self.db.lock_commit();
        let Some((key, record)) = self.catalog.read_stored_record(object)? else { return Ok(()) };
        if record.data_key.is_some() {
            self.keys.data_keys()?.destroy(self.find_data_key_to_destroy(key.as_ref(), &record)?.as_slice())?;
        }

        let mut batch = self.db.new_batch();
        self.delete_content(&mut batch, object)?;
        batch.commit()?;
        self.db.compact(Cf::Payload, key.as_ref());
        self.db.compact(Cf::Object, key.as_ref());
        Ok(())
    }

    /// Deletes the content of one version of a shared document (an object) and everything derived from it, for
    /// example after its owner has withdrawn it.
    ///
    /// Its record stays as a tombstone with the status `Withdrawn`, or `Dropped` if it was dropped before or is held under another hub's UUID.
    /// Does nothing if the version is unknown.
    pub(crate) fn delete_content(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<()> {
        let Some((key, mut record)) = self.catalog.read_stored_record(object)? else { return Ok(()) };

        // The status `Withdrawn` hides all versions of the object, and `Dropped` only this copy. A copy that was already
        // replaced, or one that is held back and claims another hub's UUID, must not hide the genuine object.
        let standing = match record.standing {
            ObjectStatus::Dropped => ObjectStatus::Dropped,
            ObjectStatus::Held if self.catalog.has_other_owner(&record)? => ObjectStatus::Dropped,
            _ => ObjectStatus::Withdrawn,
        };

        // Note the old state for the feed that tells clients of changes. Then delete the cached derived data
        // (extracts), the search entry, the content itself, and the details that the record carries.
        let before = ChangeKind::from_record(&record);
        extracts::delete_version_extracts(batch, &record);
        entry::delete_version_entry(batch, &key)?;
        batch.delete_stored_bytes(Cf::Payload, &key)?;
        VersionDetails::take_from_record(&mut record);

        // Write the tombstone, without its encryption key's id and handling rules, and report the change.
        let cleared = ObjectRecord { data_key: None, marking: Vec::new(), standing, ..record };
        put_record_and_update_feed(batch, &key, before, &cleared)
    }

    pub(crate) fn encrypt_objects_and_persist_keys(&self, objects: Vec<NewObject>) -> Result<Vec<EncryptedObject>> {
        let mut keys = Vec::with_capacity(objects.len());
        let mut encrypted = Vec::with_capacity(objects.len());
        for NewObject { mut record, mut payload, observables } in objects {
            let entry = payload.take_entry();
            let (key, ciphertext) = self.encrypt_payload(&payload_encryption_context(&record.object), payload)?;
            record.observables = observables.iter().map(|value| truncate_observable(value).to_owned()).collect();
            let entry = Some(self.catalog.seal_details_into_entry(&key, &mut record, entry)?);
            keys.push(key);
            encrypted.push(EncryptedObject { record, ciphertext, entry });
        }

        for (object, id) in encrypted.iter_mut().zip(self.keys.data_keys()?.persist_keys(&keys)?) {
            object.record.data_key = Some(id);
        }
        Ok(encrypted)
    }

    /// Decrypts an object that is not stored under a leaf, such as a queued one.
    pub(crate) fn decrypt_object(&self, object: EncryptedObject) -> Result<Zeroizing<Vec<u8>>> {
        let id = object.record.data_key.ok_or(StoreError::Erased)?;
        self.open_decrypting_reader(id, &payload_encryption_context(&object.record.object), object.ciphertext)?
            .into_bytes()
    }

    /// Removes and returns a stored object, so that it can be stored under a new leaf index.
    pub(crate) fn take_object(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<Option<EncryptedObject>> {
        let Some((key, record)) = self.catalog.read_stored_record(object)? else { return Ok(None) };
        let Some(ciphertext) = batch.take_stored_bytes(Cf::Payload, &key)? else { return Ok(None) };
        let entry = StoredEntry::read(&self.db, &key)?;
        delete_record_and_derived_rows(batch, &key, &record)?;
        Ok(Some(EncryptedObject { record, ciphertext, entry }))
    }

    /// A record with its title and values decrypted, where that is possible.
    fn add_details_and_fork_status(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
        if let Some(details) = self.catalog.details(&record)? {
            record.title = details.title;
            record.observables = details.observables;
        }
        self.catalog.mark_held_if_after_fork(record)
    }

    /// An object's data key, or `None` if that key does not decrypt its payload. See [`Objects::can_decrypt_with`].
    pub(crate) fn find_data_key_to_destroy(&self, key: &[u8], record: &ObjectRecord) -> Result<Option<DataKeyId>> {
        let (Some(id), Some(ciphertext)) = (record.data_key, self.db.get_stored_bytes(Cf::Payload, key)?) else {
            return Ok(record.data_key);
        };
        Ok(self.can_decrypt_with(id, &payload_encryption_context(&record.object), ciphertext)?.then_some(id))
    }

    /// Whether an object's payload or data key was lost to damage. `false` for an erased object.
    pub fn has_lost_payload(&self, record: &ObjectRecord) -> Result<bool> {
        if record.data_key.is_none() {
            return Ok(false);
        }
        let has_lost_key = || {
            self.keys.data_keys().is_ok()
                && matches!(self.read_payload(&record.object), Err(StoreError::DataKeys { .. }))
        };
        Ok(!self.db.has_stored_bytes(Cf::Payload, self.logs.object_key(&record.object)?)? || has_lost_key())
    }

    /// Deletes the records that a new copy replaces: one from the same leaf, and those whose payload is lost.
    pub(crate) fn delete_replaced_records(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<()> {
        for record in self.catalog.object_records(&object.uuid)? {
            let is_same_version = record.object.log == object.log && record.object.version == object.version;
            let is_same_leaf = record.object.index == object.index;
            let is_replaced = is_same_version && (is_same_leaf || self.has_lost_payload(&record)?);
            if !is_replaced {
                continue;
            }

            // A payload outlasts its lost key, and the new copy overwrites only the one at its own leaf.
            let key = self.logs.object_key(&record.object)?;
            if !is_same_leaf {
                batch.delete_stored_bytes(Cf::Payload, &key)?;
            }
            delete_record_and_derived_rows(batch, &key, &record)?;
            self.keys.record_read_outcome(EncryptedItem::Object(record.object), &Ok(()));
        }
        Ok(())
    }
}

/// An object whose payload is encrypted at rest, ready for a batch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EncryptedObject {
    #[n(0)]
    pub(crate) record: ObjectRecord,
    #[n(1)]
    pub(crate) ciphertext: StoredBytes,
    /// The catalog entry. `None` if the object was queued under schema version 5.
    #[n(2)]
    pub(crate) entry: Option<StoredEntry>,
}

/// Stores objects at their leaves. Call once per batch, because objects share catalog rows, and hold the commit lock.
pub(crate) fn put_objects(batch: &mut Batch<'_>, objects: &[(LogNumber, LeafIndex, &EncryptedObject)]) -> Result<()> {
    let key = |(log, index, object): &(LogNumber, LeafIndex, &EncryptedObject)| {
        Key::from_object(&object.record.object.uuid, object.record.object.version, *log, *index)
    };
    let keys = Vec::from_iter(objects.iter().map(key));
    let unindexed = StoredEntry::unindexed(Vec::new());
    batch.cache_keys_without_pieces(Cf::Payload, keys.iter())?;

    let mut entries = Vec::with_capacity(objects.len());
    let mut changes = Vec::with_capacity(objects.len());
    for (key, (_, index, object)) in keys.iter().zip(objects) {
        let record =
            ObjectRecord { object: ObjectRef { index: *index, ..object.record.object }, ..object.record.clone() };
        batch.put_stored_bytes(Cf::Payload, key, &object.ciphertext)?;
        batch.put(Cf::ObjectByTime, object_time_index_key(key, &record), []);
        batch.put_row(Cf::Object, key, &record);
        changes.extend(ChangeKind::from_record(&record).map(|kind| (kind, key, record.stored)));
        entries.push((key, object.entry.as_ref().unwrap_or(&unindexed)));
    }

    entry::put_and_index_entries(batch, &entries)?;
    feed::append_changes(batch, &changes)
}

/// Changes a record's status. The caller holds the commit lock.
pub(crate) fn put_status(batch: &mut Batch<'_>, key: &Key, record: ObjectRecord, standing: ObjectStatus) -> Result<()> {
    put_record_and_update_feed(batch, key, ChangeKind::from_record(&record), &ObjectRecord { standing, ..record })
}

/// Writes a record, and adds to the change feed if its state there is no longer `before`.
fn put_record_and_update_feed(
    batch: &mut Batch<'_>,
    key: &Key,
    before: Option<ChangeKind>,
    record: &ObjectRecord,
) -> Result<()> {
    batch.put_row(Cf::Object, key, record);
    let gone = if record.data_key.is_some() { ChangeKind::Withdrawn } else { ChangeKind::Erased };
    match ChangeKind::from_record(record).or(before.map(|_| gone)) {
        Some(kind) if Some(kind) != before => feed::append_changes(batch, &[(kind, key, record.stored)]),
        _ => Ok(()),
    }
}

pub(crate) fn delete_record_and_derived_rows(batch: &mut Batch<'_>, key: &Key, record: &ObjectRecord) -> Result<()> {
    extracts::delete_version_extracts(batch, record);
    batch.delete(Cf::Object, key);
    batch.delete(Cf::ObjectByTime, object_time_index_key(key, record));
    entry::delete_version_entry(batch, key)
}

fn truncate_observable(value: &str) -> &str {
    value.get(..value.floor_char_boundary(OBSERVABLE_BYTES_MAX)).unwrap_or(value)
}

#[cfg(test)]
mod tests {
    use cresset_protocol::ids::{
        Binding, Commitment, ConsortiumId, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
    };
    use cresset_protocol::log::entry::Entry;
    use cresset_protocol::log::leaf::{Leaf, LeafFlags, LeafKind};
    use cresset_protocol::log::record::{Blinding, Opening, empty_audit};
    use cresset_token::{FileKeyStore, KeyName, KeyStore};
    use zeroize::Zeroizing;

    use super::*;
    use crate::fsck::{FsckOptions, RepairAction, StorePart};
    use crate::objects::{NewObject, ObjectStatus};
    use crate::reception::ProcessedLeaf;
    use crate::store::Store;

    const OWN: LogId = LogId([2; 32]);

    fn leaf(kind: LeafKind) -> Entry {
        let flags = LeafFlags { header_follows: kind.has_header(), ..LeafFlags::default() };
        let audit = empty_audit(Blinding::new([9; 32]));
        let opening = Opening { r: Blinding::new([1; 32]), share: vec![1], inner_mac: audit.inner_mac() };
        Entry {
            leaf: Leaf {
                kind,
                flags,
                time: UnixSeconds(1),
                commitment: Commitment([3; 32]),
                binding: Binding([kind.code(); 32]),
            },
            header: kind.has_header().then(|| vec![kind.code(); 150]),
            opening: kind.opening_is_public().then_some(opening),
        }
    }

    fn own_object(index: u64) -> ProcessedLeaf {
        let object =
            ObjectRef { uuid: ObjectUuid([5; 16]), version: ObjectVersion(1), log: OWN, index: LeafIndex(index) };
        let record = ObjectRecord {
            object,
            origin: HubId([6; 16]),
            standing: ObjectStatus::Own,
            stored: UnixSeconds(1),
            object_root: ObjectRoot([7; 32]),
            header: None,
            format: "misp".into(),
            title: "title".into(),
            marking: Vec::new(),
            units: 1,
            data_key: None,
            observables: Vec::new(),
            retain_until: None,
            terms: None,
        };
        let object =
            NewObject { record, payload: Zeroizing::new(vec![8; 100]).into(), observables: vec!["192.0.2.1".into()] };
        ProcessedLeaf { object: Some(object), ..ProcessedLeaf::nothing(OWN, LeafIndex(index)) }
    }

    /// The remedy that `fsck` reports for this hub's object with a lost payload, if `behind` follows its RELEASE leaf.
    fn remedy(behind: &[LeafKind]) -> (tempfile::TempDir, Store, RepairAction) {
        let dir = tempfile::tempdir().unwrap();
        let store = crate::test_backend::open(&dir.path().join("db"));
        let keys = FileKeyStore::open(dir.path().join("keys")).unwrap();
        let wrap = KeyName::new("wrap").unwrap();
        keys.generate_wrapping(&wrap).unwrap();
        store.attach_data_keys(store.open_data_keys(&dir.path().join("erase"), &keys, &wrap).unwrap());
        store.logs.register_log(&OWN, "at.example/prov/1", b"manifest").unwrap();
        let leaves: Vec<Entry> = [LeafKind::Private].iter().chain(behind).map(|kind| leaf(*kind)).collect();
        store.logs.commit_mirror(&OWN, LeafIndex(0), &leaves, None, &[]).unwrap();
        store.receive(vec![own_object(0)]).unwrap();
        let mut batch = store.db.new_batch();
        batch.delete_prefix(Cf::Payload, []);
        batch.commit().unwrap();
        let plan =
            FsckOptions { consortium: ConsortiumId([1; 32]), own: OWN, is_signed: &|_, _| true, progress: &|_| {} };
        let findings = store.fsck(&plan).unwrap().findings;
        let remedy = findings.iter().find(|finding| finding.part == StorePart::Objects).unwrap().remedy;
        (dir, store, remedy)
    }

    #[test]
    fn an_own_object_comes_back_if_others_got_a_view_of_it() {
        assert_eq!(remedy(&[LeafKind::KeyGrant, LeafKind::Publish]).2, RepairAction::Receive);
        assert_eq!(remedy(&[LeafKind::Publish, LeafKind::Heads]).2, RepairAction::Receive);
        assert_eq!(remedy(&[LeafKind::Private, LeafKind::Publish]).2, RepairAction::Backup);
        assert_eq!(remedy(&[]).2, RepairAction::Backup);
    }

    #[test]
    fn a_payload_that_no_key_opens_is_deleted_with_its_record() {
        let (_dir, store, _) = remedy(&[LeafKind::Publish]);
        let lost = store.objects.object_versions(&ObjectUuid([5; 16])).unwrap().remove(0);
        let key = store.logs.object_key(&lost.object).unwrap();
        let mut batch = store.db.new_batch();
        batch.put(Cf::Payload, &key, [0; 40]);
        batch.commit().unwrap();

        store.receive(vec![own_object(1)]).unwrap();
        assert!(store.objects.object(&lost.object).unwrap().is_none());
        assert!(!store.db.has_stored_bytes(Cf::Payload, &key).unwrap());
    }

    #[test]
    fn another_copy_takes_the_place_of_one_without_payload() {
        let (_dir, store, _) = remedy(&[LeafKind::Publish]);
        let only_copy = || {
            let copies = store.objects.object_versions(&ObjectUuid([5; 16])).unwrap();
            assert_eq!((copies.len(), store.objects.objects_since(UnixSeconds(0), 9).unwrap().len()), (1, 1));
            copies[0].clone()
        };
        let lost = only_copy();
        assert!(store.objects.has_lost_payload(&lost).unwrap());
        assert!(matches!(store.objects.payload(&lost.object), Err(StoreError::PayloadLost)));
        store.receive(vec![own_object(1)]).unwrap();
        let found = only_copy();
        assert_eq!((found.object.index, store.objects.has_lost_payload(&found).unwrap()), (LeafIndex(1), false));
        // An erased object does not count as lost.
        store.objects.erase_object(&found.object).unwrap();
        let erased = store.objects.object(&found.object).unwrap().unwrap();
        assert!(!store.objects.has_lost_payload(&erased).unwrap());
    }
}
