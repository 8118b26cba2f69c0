//! CTI objects that were published here or admitted from others: records, payloads encrypted at rest, and the index of
//! their observables.

use cresset_protocol::ids::{
    HeaderDigest, HubId, LeafIndex, LogId, ObjectRoot, ObjectUuid, ObjectVersion, UnixSeconds,
};
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::db::{Batch, decode_row};
use crate::erasure::{Context, DataKeyId};
use crate::error::{Result, StoreError};
use crate::large::{Held, NewPayload, PayloadReader};
use crate::schema::{Cf, Key, LocalLog, OBJECT_KEY_BYTES};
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
    /// Title for lists. Erased with the object.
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
    /// Index entries, for erasure; set by the store.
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
    /// Observable values under which search finds it, normalised by the caller.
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
        record.map(|record| self.as_it_counts(record)).transpose()
    }

    /// All records of a uuid, by version, then origin log.
    ///
    /// # Errors
    /// The database's.
    pub fn object_versions(&self, uuid: &ObjectUuid) -> Result<Vec<ObjectRecord>> {
        let rows = self.db.scan(Cf::Object, uuid.as_bytes(), None);
        rows.map(|row| self.as_it_counts(decode_row(Cf::Object, &row?.1)?)).collect()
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

    /// Records by uuid, version and log, from a uuid on.
    pub fn objects_from(&self, from: &ObjectUuid) -> impl Iterator<Item = Result<ObjectRecord>> {
        let rows = self.db.scan(Cf::Object, &[], Some(from.as_bytes()));
        rows.map(move |row| self.as_it_counts(decode_row(Cf::Object, &row?.1)?))
    }

    /// Records with an observable that starts with `prefix`, with the value found, at most `limit`.
    ///
    /// # Errors
    /// The database's.
    pub fn search(&self, prefix: &str, limit: usize) -> Result<Vec<(String, ObjectRecord)>> {
        let rows = self.db.scan(Cf::Observable, prefix.as_bytes(), None).take(limit);
        rows.map(|row| {
            let (key, _) = row?;
            let split = key.len().checked_sub(OBJECT_KEY_BYTES + 1).and_then(|at| key.split_at_checked(at));
            let (value, rest) = split.ok_or(StoreError::Inconsistent { what: "observable" })?;
            let value = String::from_utf8_lossy(value).into_owned();
            Ok((value, self.record_at(rest.get(1..).unwrap_or_default())?))
        })
        .collect()
    }

    /// Replaces the values under which search finds an object, where an older version of the caller normalised them otherwise.
    ///
    /// # Errors
    /// The database's.
    pub fn index_anew(&self, object: &ObjectRef, observables: &[String]) -> Result<()> {
        let _commit = self.lock_commit();
        let key = self.object_key(object)?;
        let record: Option<ObjectRecord> = self.db.get_row(Cf::Object, &key)?;
        // Of what was destroyed meanwhile nothing comes back.
        let Some(mut record) = record.filter(|record| record.data_key.is_some()) else { return Ok(()) };
        let values = observables.iter().map(|value| clipped(value).to_owned()).collect();
        let before = std::mem::replace(&mut record.observables, values);
        let mut batch = self.db.batch();
        before.iter().for_each(|value| batch.delete(Cf::Observable, observable_key(value, &key)));
        batch.put_row(Cf::Object, &key, &record);
        record.observables.iter().for_each(|value| batch.put(Cf::Observable, observable_key(value, &key), []));
        batch.commit_unsynced()
    }

    /// Takes replaced values off the disk: erasure would not know of them any more.
    pub fn forget_replaced_values(&self) {
        self.db.compact(Cf::Observable, &[]);
        self.db.compact(Cf::Object, &[]);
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
        let Some(mut record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };
        record.standing = standing;
        let mut batch = self.db.batch();
        batch.put_row(Cf::Object, &key, &record);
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
        let values = self.empty_object(&mut batch, object, standing)?;
        batch.commit()?;
        for value in &values {
            self.db.compact(Cf::Observable, value.as_bytes());
        }
        self.db.compact(Cf::Payload, key.as_ref());
        self.db.compact(Cf::Object, key.as_ref());
        Ok(())
    }

    /// Deletes payload, title, marking and index entries of an object. Returns the values that were indexed.
    pub(crate) fn empty_object(
        &self,
        batch: &mut Batch<'_>,
        object: &ObjectRef,
        standing: ObjectStanding,
    ) -> Result<Vec<String>> {
        let key = self.object_key(object)?;
        let Some(mut record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(Vec::new()) };
        let values = std::mem::take(&mut record.observables);
        for value in &values {
            batch.delete(Cf::Observable, observable_key(value, &key));
        }
        batch.let_go(Cf::Payload, &key)?;
        let record = ObjectRecord { data_key: None, title: String::new(), marking: Vec::new(), standing, ..record };
        batch.put_row(Cf::Object, &key, &record);
        Ok(values)
    }

    pub(crate) fn encrypt_objects(&self, objects: Vec<NewObject>) -> Result<Vec<EncryptedObject>> {
        let (mut keys, mut encrypted) = (Vec::with_capacity(objects.len()), Vec::with_capacity(objects.len()));
        for NewObject { record, payload, observables } in objects {
            let (key, ciphertext) = self.encrypted(&payload_context(&record.object), payload)?;
            let observables = observables.iter().map(|value| clipped(value).to_owned()).collect();
            keys.push(key);
            encrypted.push(EncryptedObject { record: ObjectRecord { observables, ..record }, ciphertext });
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
        delete_record(batch, &key, &record);
        Ok(Some(EncryptedObject { record, ciphertext }))
    }

    pub(crate) fn object_key(&self, object: &ObjectRef) -> Result<Key> {
        Ok(Key::object(&object.uuid, object.version, self.number(&object.log)?, object.index))
    }

    fn record_at(&self, key: &[u8]) -> Result<ObjectRecord> {
        let record = self.db.get_row(Cf::Object, key)?.ok_or(StoreError::Inconsistent { what: "object index" })?;
        self.as_it_counts(record)
    }

    /// An admitted object whose leaf turned out to stand behind a fork is held, without a word written about each.
    fn as_it_counts(&self, mut record: ObjectRecord) -> Result<ObjectRecord> {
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
}

pub(crate) fn put_object(
    batch: &mut Batch<'_>,
    number: LocalLog,
    record: &ObjectRecord,
    ciphertext: &Held,
) -> Result<()> {
    let key = Key::object(&record.object.uuid, record.object.version, number, record.object.index);
    batch.put_row(Cf::Object, &key, record);
    batch.hold(Cf::Payload, &key, ciphertext)?;
    put_object_indexes(batch, &key, record);
    Ok(())
}

/// Takes a record out of the family and its indexes.
pub(crate) fn delete_record(batch: &mut Batch<'_>, key: &Key, record: &ObjectRecord) {
    batch.delete(Cf::Object, key);
    batch.delete(Cf::ObjectByTime, Key::number(record.stored.0).then(key.as_ref()));
    for value in &record.observables {
        batch.delete(Cf::Observable, observable_key(value, key));
    }
}

pub(crate) fn put_object_indexes(batch: &mut Batch<'_>, key: &Key, record: &ObjectRecord) {
    batch.put(Cf::ObjectByTime, Key::number(record.stored.0).then(key.as_ref()), []);
    for value in &record.observables {
        batch.put(Cf::Observable, observable_key(value, key), []);
    }
}

fn observable_key(value: &str, object: &Key) -> Key {
    Key::bytes(value.as_bytes()).then_byte(0).then(object.as_ref())
}

/// The index is not part of the context: an own object is encrypted before its leaf has one.
pub(crate) fn payload_context(object: &ObjectRef) -> Context {
    Context::new(&[b"payload", object.uuid.as_bytes(), &object.version.0.to_be_bytes(), object.log.as_bytes()])
}

fn clipped(value: &str) -> &str {
    value.get(..value.floor_char_boundary(OBSERVABLE_BYTES_MAX)).unwrap_or(value)
}
