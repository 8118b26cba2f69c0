//! CTI objects that were published here or admitted from others: records, and payloads encrypted at rest.

use cresset_protocol::ids::{
    HeaderDigest, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::catalog::entry::{self, StoredEntry};
use crate::catalog::{ChangeKind, Details, feed};
use crate::db::{Batch, decode_row};
use crate::erasure::{Context, DataKeyId};
use crate::error::{Result, StoreError};
use crate::large::{Held, NewPayload, PayloadReader};
use crate::schema::{Cf, Key, LocalLog};
use crate::store::Store;

/// Where a view of an object comes from: it names the object in this store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Encode, Decode)]
#[cbor(map)]
pub struct ObjectRef {
    /// The object.
    #[n(0)]
    pub uuid: ObjectUuid,
    /// Its version.
    #[n(1)]
    pub version: ObjectVersion,
    /// Log of the PUBLISH leaf.
    #[n(2)]
    pub log: LogId,
    /// Index of the PUBLISH leaf.
    #[n(3)]
    pub index: LeafIndex,
}

/// Standing of an object at this hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(index_only)]
pub enum ObjectStanding {
    /// Published here.
    #[n(0)]
    Own,
    /// Passed the ingress policy.
    #[n(1)]
    Admitted,
    /// Held for review.
    #[n(2)]
    Held,
    /// Withdrawn by its owner; not served, destroyed under national rules.
    #[n(3)]
    Withdrawn,
    /// A person looked at it and decided against it; destroyed.
    #[n(4)]
    Dropped,
}

/// What the store says of an object without opening its payload.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct ObjectRecord {
    /// Its name here.
    #[n(0)]
    pub object: ObjectRef,
    /// The hub that published it.
    #[n(1)]
    pub origin: HubId,
    /// Its standing.
    #[n(2)]
    pub standing: ObjectStanding,
    /// When it was stored.
    #[n(3)]
    pub stored: UnixSeconds,
    /// Root of its attribute tree.
    #[n(4)]
    pub object_root: ObjectRoot,
    /// Header of the envelope it came in.
    #[n(5)]
    pub header: Option<HeaderDigest>,
    /// Format, for example `misp`.
    #[n(6)]
    pub format: String,
    /// Title for lists. Stored encrypted; empty in records that come from the catalog.
    #[n(7)]
    pub title: String,
    /// Canonical bytes of the strictest marking of the view.
    #[cbor(n(8), with = "minicbor::bytes")]
    pub marking: Vec<u8>,
    /// Units disclosed to this hub.
    #[n(9)]
    pub units: u64,
    /// The payload's data key; set by the store.
    #[n(10)]
    pub data_key: Option<DataKeyId>,
    /// Values for [`Store::search`], stored encrypted; set by the store.
    #[n(11)]
    pub observables: Vec<String>,
    /// End of retention, if the publisher set one.
    #[n(12)]
    pub retain_until: Option<UnixSeconds>,
}

/// An object on its way into the store.
#[derive(Debug)]
pub struct NewObject {
    /// The record; the store fills in data key and observables.
    pub record: ObjectRecord,
    /// The payload: from the clear, or from [`Store::payload_writer`] for this object.
    pub payload: NewPayload,
    /// Values under which [`Store::search`] finds it. The catalog takes its terms from [`NewPayload::with_entry`] instead.
    pub observables: Vec<String>,
}

/// Longest indexed value; longer ones are indexed by their beginning.
pub const OBSERVABLE_BYTES_MAX: usize = 512;

impl Store {
    /// One object's record.
    ///
    /// # Errors
    /// [`StoreError::UnknownLog`] or the database's.
    pub fn object(&self, object: &ObjectRef) -> Result<Option<ObjectRecord>> {
        let record = self.db.get_row(Cf::Object, self.object_key(object)?)?;
        record.map(|record| self.with_details(record)).transpose()
    }

    /// All records of a uuid, by version, then origin log.
    ///
    /// # Errors
    /// The database's.
    pub fn object_versions(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        let rows = self.db.scan(Cf::Object, uuid.as_bytes(), None);
        rows.map(|row| self.with_details(decode_row(Cf::Object, &row?.1)?)).collect()
    }

    /// Records in the order of storing, from a time on, at most `limit`.
    ///
    /// # Errors
    /// The database's.
    pub fn objects_since(&self, from: UnixSeconds, limit: usize) -> Result<Vec<ObjectRecord>> {
        let start = Key::number(from.0);
        let rows = self.db.scan(Cf::ObjectByTime, &[], Some(start.as_ref())).take(limit);
        rows.map(|row| self.record_at(row?.0.get(8..).unwrap_or_default())).collect()
    }

    /// Counts stored versions, up to `limit`.
    ///
    /// # Errors
    /// The database's.
    pub fn object_count(&self, limit: usize) -> Result<u64> {
        self.db.scan(Cf::ObjectByTime, &[], None).take(limit).map(|row| row.map(|_| 1u64)).sum()
    }

    /// Records by uuid, version and log, from a uuid on.
    pub fn objects_from(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectRecord>> {
        let rows = self.db.scan(Cf::Object, &[], Some(from.as_bytes()));
        rows.map(move |row| self.with_details(decode_row(Cf::Object, &row?.1)?))
    }

    /// Records with one of their [`NewObject::observables`] that starts with `prefix`, with the value found, at most `limit`.
    ///
    /// # Errors
    /// The database's.
    #[deprecated(note = "values are encrypted, so this reads every record; use `Store::scan`")]
    pub fn search(&self, prefix: &str, limit: usize) -> Result<Vec<(String, ObjectRecord)>> {
        let mut found = Vec::new();
        for record in self.objects_from(&ObjectUuid([0; 16])) {
            let record = record?;
            // A zero byte ends a value.
            let is_match = |value: &&String| value.starts_with(prefix) || prefix.strip_suffix('\0') == Some(value);
            found.extend(record.observables.iter().filter(is_match).map(|value| (value.clone(), record.clone())));
        }
        found.sort_by(|a, b| a.0.cmp(&b.0));
        found.truncate(limit);
        Ok(found)
    }

    /// Replaces the values under which [`Store::search`] finds an object.
    ///
    /// # Errors
    /// The database's.
    #[deprecated(note = "use `Store::set_catalog_entry`")]
    pub fn index_anew(&self, object: &ObjectRef, observables: &[String]) -> Result<()> {
        let _commit = self.lock_commit();
        let key = self.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        let Some(mut details) = self.details(&record)? else { return Ok(()) };
        details.observables = observables.iter().map(|value| clipped(value).to_owned()).collect();
        let mut batch = self.db.batch();
        entry::put_details(&mut batch, &key, &self.seal_details(&record, &details)?);
        batch.commit_unsynced()
    }

    /// Takes replaced values off the disk.
    #[deprecated(note = "replaced values are erased with the object's data key")]
    pub fn forget_replaced_values(&self) {
        self.db.compact(Cf::Summary, &[]);
    }

    /// Opens an object's whole payload; [`Store::read_payload`] does it piece by piece.
    ///
    /// # Errors
    /// [`StoreError::Erased`] if it was destroyed, [`StoreError::PayloadLost`] if damage took it, [`StoreError::DataKeys`] if it
    /// cannot be opened.
    pub fn payload(&self, object: &ObjectRef) -> Result<Option<Zeroizing<Vec<u8>>>> {
        self.read_payload(object)?.map(PayloadReader::into_whole).transpose()
    }

    /// Changes an object's standing.
    ///
    /// # Errors
    /// The database's.
    pub fn set_object_standing(&self, object: &ObjectRef, standing: ObjectStanding) -> Result<()> {
        let _commit = self.lock_commit();
        let key = self.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        let mut batch = self.db.batch();
        put_standing(&mut batch, &key, record, standing)?;
        batch.commit()
    }

    /// Destroys an object: data key first, then payload, title, marking and index entries; what remains says only that
    /// it was here.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn erase_object(&self, object: &ObjectRef) -> Result<()> {
        self.destroy_object(object, ObjectStanding::Withdrawn)
    }

    pub(crate) fn destroy_object(&self, object: &ObjectRef, standing: ObjectStanding) -> Result<()> {
        let _commit = self.lock_commit();
        let key = self.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        if record.data_key.is_some() {
            self.data_keys()?.destroy(self.own_data_key(key.as_ref(), &record)?.as_slice())?;
        }
        let mut batch = self.db.batch();
        self.empty_object(&mut batch, object, standing)?;
        batch.commit()?;
        self.db.compact(Cf::Payload, key.as_ref());
        self.db.compact(Cf::Object, key.as_ref());
        Ok(())
    }

    /// Deletes payload, marking and catalog entry of an object.
    pub(crate) fn empty_object(
        &self,
        batch: &mut Batch<'_>,
        object: &ObjectRef,
        standing: ObjectStanding,
    ) -> Result<()> {
        let key = self.object_key(object)?;
        let Some(mut record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        // Withdrawing a copy that was never admitted must not hide the object of the hub that owns the uuid.
        let is_unadmitted = matches!(record.standing, ObjectStanding::Held | ObjectStanding::Dropped);
        let standing = if is_unadmitted && self.has_other_owner(&record)? { ObjectStanding::Dropped } else { standing };
        let before = ChangeKind::of(&record);
        entry::delete(batch, &key)?;
        batch.let_go(Cf::Payload, &key)?;
        Details::take(&mut record);
        put_changed(batch, &key, before, &ObjectRecord { data_key: None, marking: Vec::new(), standing, ..record })
    }

    pub(crate) fn encrypt_objects(&self, objects: Vec<NewObject>) -> Result<Vec<EncryptedObject>> {
        let (mut keys, mut encrypted) = (Vec::with_capacity(objects.len()), Vec::with_capacity(objects.len()));
        for NewObject { mut record, mut payload, observables } in objects {
            let entry = payload.take_entry();
            let (key, ciphertext) = self.encrypted(&payload_context(&record.object), payload)?;
            record.observables = observables.iter().map(|value| clipped(value).to_owned()).collect();
            let entry = Some(self.seal_entry(&key, &mut record, entry)?);
            keys.push(key);
            encrypted.push(EncryptedObject { record, ciphertext, entry });
        }
        for (object, id) in encrypted.iter_mut().zip(self.data_keys()?.keep(&keys)?) {
            object.record.data_key = Some(id);
        }
        Ok(encrypted)
    }

    /// Opens an object that is not, or no longer, in its place.
    pub(crate) fn open_object(&self, object: EncryptedObject) -> Result<Zeroizing<Vec<u8>>> {
        let id = object.record.data_key.ok_or(StoreError::Erased)?;
        self.open_held(id, &payload_context(&object.record.object), object.ciphertext)?.into_whole()
    }

    /// Takes an object out again, for a leaf that gets another index.
    pub(crate) fn take_object(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<Option<EncryptedObject>> {
        let key = self.object_key(object)?;
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(None) };
        let Some(ciphertext) = batch.move_out(Cf::Payload, &key)? else { return Ok(None) };
        let entry = StoredEntry::read(&self.db, &key)?;
        delete_record(batch, &key, &record)?;
        Ok(Some(EncryptedObject { record, ciphertext, entry }))
    }

    pub(crate) fn object_key(&self, object: &ObjectRef) -> Result<Key> {
        Ok(Key::object(&object.uuid, object.version, self.number(&object.log)?, object.index))
    }

    fn record_at(&self, key: &[u8]) -> Result<ObjectRecord> {
        let record = self.db.get_row(Cf::Object, key)?.ok_or(StoreError::Inconsistent { what: "object index" })?;
        self.with_details(record)
    }

    /// A record with its title and values decrypted, where that is possible.
    fn with_details(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
        if let Some(details) = self.details(&record)? {
            (record.title, record.observables) = (details.title, details.observables);
        }
        self.as_it_counts(record)
    }

    /// An admitted object whose leaf turned out to stand behind a fork is held, without a word written about each.
    pub(crate) fn as_it_counts(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
        if record.standing == ObjectStanding::Admitted
            && self.is_behind_fork(&record.object.log, record.object.index)?
        {
            record.standing = ObjectStanding::Held;
        }
        Ok(record)
    }
}

/// An object whose payload is encrypted at rest, ready for a batch.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct EncryptedObject {
    #[n(0)]
    pub(crate) record: ObjectRecord,
    #[n(1)]
    pub(crate) ciphertext: Held,
    /// Absent in rows of the durable queue from schema 5.
    #[n(2)]
    pub(crate) entry: Option<StoredEntry>,
}

/// Stores an object under `record`, which names its leaf. The caller holds the commit lock.
pub(crate) fn put_object(
    batch: &mut Batch<'_>,
    number: LocalLog,
    record: &ObjectRecord,
    object: &EncryptedObject,
) -> Result<()> {
    let key = Key::object(&record.object.uuid, record.object.version, number, record.object.index);
    batch.hold(Cf::Payload, &key, &object.ciphertext)?;
    batch.put(Cf::ObjectByTime, time_key(&key, record), []);
    match &object.entry {
        Some(entry) => entry.put(batch, &key),
        None => StoredEntry::unindexed(Vec::new()).put(batch, &key),
    }
    put_changed(batch, &key, None, record)
}

/// Changes a record's standing. The caller holds the commit lock.
pub(crate) fn put_standing(
    batch: &mut Batch<'_>,
    key: &Key,
    record: ObjectRecord,
    standing: ObjectStanding,
) -> Result<()> {
    put_changed(batch, key, ChangeKind::of(&record), &ObjectRecord { standing, ..record })
}

/// Writes a record, and adds to the change feed if its state there is no longer `before`.
fn put_changed(batch: &mut Batch<'_>, key: &Key, before: Option<ChangeKind>, record: &ObjectRecord) -> Result<()> {
    batch.put_row(Cf::Object, key, record);
    let gone = if record.data_key.is_some() { ChangeKind::Withdrawn } else { ChangeKind::Erased };
    match ChangeKind::of(record).or(before.map(|_| gone)) {
        Some(kind) if Some(kind) != before => feed::append(batch, kind, key, record.stored),
        _ => Ok(()),
    }
}

/// Takes a record out of the family and the catalog.
pub(crate) fn delete_record(batch: &mut Batch<'_>, key: &Key, record: &ObjectRecord) -> Result<()> {
    batch.delete(Cf::Object, key);
    batch.delete(Cf::ObjectByTime, time_key(key, record));
    entry::delete(batch, key)
}

/// Key of [`Cf::ObjectByTime`].
pub(crate) fn time_key(key: &Key, record: &ObjectRecord) -> Key {
    Key::number(record.stored.0).then(key.as_ref())
}

/// The index is not part of the context: an own object is encrypted before its leaf has one.
pub(crate) fn payload_context(object: &ObjectRef) -> Context {
    Context::new(&[b"payload", object.uuid.as_bytes(), &object.version.0.to_be_bytes(), object.log.as_bytes()])
}

fn clipped(value: &str) -> &str {
    value.get(..value.floor_char_boundary(OBSERVABLE_BYTES_MAX)).unwrap_or(value)
}
