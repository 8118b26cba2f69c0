//! What waits for a time or for a person: an entry for lists and, where something is to be done with it, its document, encrypted
//! at rest under a data key of its own.

use zeroize::Zeroizing;

use crate::db::{Batch, Row};
use crate::erasure::{Context, DataKeyId};
use crate::error::{Result, StoreError};
use crate::large::{Held, NewPayload, PayloadReader};
use crate::objects::{ObjectRecord, ObjectRef, ObjectStanding, put_standing};
use crate::queues::QueueNumber;
use crate::reception::Counter;
use crate::schema::{Cf, Key, last_number};
use crate::store::Store;
use crate::unreadable::Item;

/// Where it waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Desk {
    /// Somebody has to decide about it.
    Review,
    /// It goes out when its time comes, unless somebody takes it back.
    Hold,
    /// Somebody behind this hub works on it, or has handed it in.
    Contribution,
}

/// What a person decided about another hub's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ruling {
    /// It is served from now on.
    Admit,
    /// It is destroyed.
    Drop,
}

/// Something with its document.
#[derive(Debug)]
pub struct NewEntry {
    /// What lists show, encoded by the caller.
    pub entry: Vec<u8>,
    /// The document: from the clear, or from [`Store::document_writer`] for this desk.
    pub document: NewPayload,
}

impl Desk {
    pub(crate) const ALL: [Self; 3] = [Self::Review, Self::Hold, Self::Contribution];

    /// Deletes an entry with its document.
    pub(crate) fn delete(self, batch: &mut Batch<'_>, number: QueueNumber) -> Result<()> {
        batch.delete(self.family(), Key::number(number.0));
        batch.let_go(Cf::Document, self.document_key(number))
    }

    pub(crate) const fn family(self) -> Cf {
        match self {
            Self::Review => Cf::Review,
            Self::Hold => Cf::Hold,
            Self::Contribution => Cf::Contribution,
        }
    }

    fn document_key(self, number: QueueNumber) -> Key {
        Key::bytes(&[self as u8]).then_number(number.0)
    }

    pub(crate) fn context(self) -> Context {
        Context::new(&[b"document", &[self as u8]])
    }
}

impl Store {
    /// Puts things on a desk: data keys first, then everything else in one synced batch.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] without data keys, the database's.
    pub fn put_on_desk(&self, desk: Desk, new: Vec<NewEntry>) -> Result<Vec<QueueNumber>> {
        let (mut keys, mut encrypted) = (Vec::with_capacity(new.len()), Vec::with_capacity(new.len()));
        for NewEntry { entry, document } in new {
            let (key, document) = self.encrypted(&desk.context(), document)?;
            keys.push(key);
            encrypted.push((entry, document));
        }
        let keys = self.data_keys()?.keep(&keys)?;
        let _commit = self.lock_commit();
        let mut batch = self.db.batch();
        let (mut counter, mut numbers) = (Counter::default(), Vec::new());
        for ((entry, document), key) in encrypted.into_iter().zip(keys) {
            let number = QueueNumber(counter.next(self, &mut batch, desk.family().name())?);
            self.put_desk_entry(&mut batch, desk, number, &entry)?;
            put_document(&mut batch, &desk.document_key(number), key, &document)?;
            numbers.push(number);
        }
        batch.commit()?;
        Ok(numbers)
    }

    /// Puts down an entry without a document.
    ///
    /// # Errors
    /// The database's.
    pub fn note_on_desk(&self, desk: Desk, entry: &[u8]) -> Result<QueueNumber> {
        let _commit = self.lock_commit();
        let mut batch = self.db.batch();
        let number = QueueNumber(Counter::default().next(self, &mut batch, desk.family().name())?);
        self.put_desk_entry(&mut batch, desk, number, entry)?;
        batch.commit()?;
        Ok(number)
    }

    /// What lies on a desk, oldest first, at most `limit`. Entries that were encrypted under a lost key are left out.
    ///
    /// # Errors
    /// The database's.
    pub fn on_desk(&self, desk: Desk, limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>> {
        let open = |(key, value): Row| {
            let number = QueueNumber(last_number(&key).unwrap_or_default());
            Ok(self.open_row(desk.family(), &key, value.into_vec())?.map(|entry| (number, entry)))
        };
        let rows = self.db.scan(desk.family(), &[], None);
        rows.filter_map(|row| row.and_then(open).transpose()).take(limit).collect()
    }

    /// How much lies on a desk, counted up to `limit`.
    ///
    /// # Errors
    /// The database's.
    pub fn desk_len(&self, desk: Desk, limit: usize) -> Result<usize> {
        let rows = self.db.scan(desk.family(), &[], None);
        rows.take(limit).try_fold(0, |count, row| row.map(|_| count + 1))
    }

    /// One entry.
    ///
    /// # Errors
    /// The database's.
    pub fn desk_entry(&self, desk: Desk, number: QueueNumber) -> Result<Option<Vec<u8>>> {
        self.get_private(desk.family(), Key::number(number.0))
    }

    fn put_desk_entry(&self, batch: &mut Batch<'_>, desk: Desk, number: QueueNumber, entry: &[u8]) -> Result<()> {
        let key = Key::number(number.0);
        batch.put(desk.family(), &key, self.seal_row(desk.family(), &key, entry)?);
        Ok(())
    }

    /// Replaces an entry; its document stays.
    ///
    /// # Errors
    /// The database's.
    pub fn change_desk_entry(&self, desk: Desk, number: QueueNumber, entry: &[u8]) -> Result<()> {
        let mut batch = self.db.batch();
        self.put_desk_entry(&mut batch, desk, number, entry)?;
        batch.commit()
    }

    /// The whole document of an entry, if it has one; [`Store::read_desk_document`] opens it piece by piece.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if its key is lost.
    pub fn desk_document(&self, desk: Desk, number: QueueNumber) -> Result<Option<Zeroizing<Vec<u8>>>> {
        self.read_desk_document(desk, number)?.map(PayloadReader::into_whole).transpose()
    }

    /// Opens the document of an entry, if it has one, for reading piece by piece.
    ///
    /// # Errors
    /// As [`Store::desk_document`].
    pub fn read_desk_document(&self, desk: Desk, number: QueueNumber) -> Result<Option<PayloadReader>> {
        let document = self.document(&desk.document_key(number))?;
        let reader = document.map(|(key, held)| self.open_held(key, &desk.context(), held)).transpose();
        self.note_read(Item::Document(desk, number), &reader);
        reader
    }

    /// Replaces an entry and destroys its document: nothing more is to be done with it.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn close_desk_entry(&self, desk: Desk, number: QueueNumber, entry: &[u8]) -> Result<()> {
        if let Some(key) = self.document_data_key(desk, number)? {
            self.data_keys()?.destroy(&[key])?;
        }
        let mut batch = self.db.batch();
        self.put_desk_entry(&mut batch, desk, number, entry)?;
        batch.let_go(Cf::Document, desk.document_key(number))?;
        batch.commit()
    }

    /// Takes things off a desk and destroys their documents.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn clear_desk(&self, desk: Desk, numbers: &[QueueNumber]) -> Result<()> {
        let mut keys = Vec::new();
        let mut batch = self.db.batch();
        for number in numbers {
            keys.extend(self.document_data_key(desk, *number)?);
            desk.delete(&mut batch, *number)?;
        }
        if !keys.is_empty() {
            self.data_keys()?.destroy(&keys)?;
        }
        batch.commit()
    }

    /// The data key of a document, if it opens it. In a database out of a backup a row may name one that is gone, or that belongs to
    /// something else by now: that one must not be destroyed.
    fn document_data_key(&self, desk: Desk, number: QueueNumber) -> Result<Option<DataKeyId>> {
        let Some((key, held)) = self.document(&desk.document_key(number))? else { return Ok(None) };
        Ok(self.is_own_key(key, &desk.context(), held)?.then_some(key))
    }

    /// A document's data key and where its ciphertext is.
    fn document(&self, at: &Key) -> Result<Option<(DataKeyId, Held)>> {
        let Some(mut row) = self.db.get(Cf::Document, at)? else { return Ok(None) };
        let key = row.first_chunk().copied().map(u64::from_be_bytes);
        let key = DataKeyId(key.ok_or(StoreError::Inconsistent { what: "document" })?);
        let held = match self.db.named_pieces(Cf::Document, at)? {
            Some(pieces) => Held::Pieces(pieces),
            None => Held::Whole(row.split_off(DATA_KEY_BYTES)),
        };
        Ok(Some((key, held)))
    }

    /// Carries out what a person decided about a held object, and queues what its owner is told.
    ///
    /// # Errors
    /// [`StoreError::UnknownLog`], I/O errors; the call can be repeated.
    pub fn rule_on(&self, number: QueueNumber, object: &ObjectRef, ruling: Ruling, statement: &[u8]) -> Result<()> {
        if ruling == Ruling::Drop {
            self.destroy_object(object, ObjectStanding::Dropped)?;
        }
        let _commit = self.lock_commit();
        let mut batch = self.db.batch();
        if ruling == Ruling::Admit {
            self.admit(&mut batch, object)?;
        }
        let told = Counter::default().next(self, &mut batch, "statement")?;
        batch.put(Cf::Statement, Key::number(told), statement);
        batch.delete(Cf::Review, Key::number(number.0));
        batch.commit()
    }

    fn admit(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<()> {
        let key = self.object_key(object)?;
        let record = self.db.get_row::<ObjectRecord>(Cf::Object, &key)?;
        let record = record.ok_or(StoreError::Inconsistent { what: "review" })?;
        put_standing(batch, &key, record, ObjectStanding::Admitted)
    }
}

/// Length of a data key's number in front of a document.
const DATA_KEY_BYTES: usize = 8;

/// The data key's number, and behind it the ciphertext unless that lies in pieces.
fn put_document(batch: &mut Batch<'_>, at: &Key, key: DataKeyId, document: &Held) -> Result<()> {
    let mut row = key.0.to_be_bytes().to_vec();
    match document {
        Held::Whole(ciphertext) => row.extend_from_slice(ciphertext),
        Held::Pieces(_) => batch.hold(Cf::Document, at, document)?,
    }
    batch.put(Cf::Document, at, row);
    Ok(())
}

#[cfg(test)]
mod tests;
