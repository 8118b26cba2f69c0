//! Queues for reviews, delayed publishes and drafts. Each entry has a summary, and may have a separately encrypted document.

use std::io::Write;

use zeroize::Zeroizing;

use crate::db::{Batch, Row, StoredBytes, reserve_number};
use crate::erasure::{DataKeyId, EncryptionContext};
use crate::error::{Result, StoreError};
use crate::objects::{NewPayload, PayloadReader, PayloadWriter, put_status};
use crate::queues::{Queues, statements};
use crate::record::{EncryptedItem, ObjectRecord, ObjectRef, ObjectStatus, Queue, QueueNumber};
use crate::schema::{Cf, Key, parse_trailing_number};

/// A reviewer's decision about another hub's object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeldObjectDecision {
    /// Serve the object from now on.
    Admit,
    /// Destroy the object.
    Drop,
}

/// A new queue entry with its document.
#[derive(Debug)]
pub struct NewQueueEntry {
    /// The summary shown in lists, encoded by the caller.
    pub entry: Vec<u8>,
    /// The document, made from plaintext or by [`Queues::document_writer`] for this queue.
    pub document: NewPayload,
}

impl Queue {
    pub(crate) const ALL: [Self; 3] = [Self::Review, Self::Hold, Self::Contribution];

    pub(crate) fn delete_entry_and_document(self, batch: &mut Batch<'_>, number: QueueNumber) -> Result<()> {
        batch.delete(self.family(), Key::from_number(number.0));
        batch.delete_stored_bytes(Cf::Document, self.document_key(number))
    }

    pub(crate) const fn family(self) -> Cf {
        match self {
            Self::Review => Cf::Review,
            Self::Hold => Cf::Hold,
            Self::Contribution => Cf::Contribution,
        }
    }

    fn document_key(self, number: QueueNumber) -> Key {
        Key::from_bytes(&[self as u8]).append_number(number.0)
    }

    pub(crate) fn encryption_context(self) -> EncryptionContext {
        EncryptionContext::new(&[b"document", &[self as u8]])
    }
}

impl Queues {
    /// Adds entries to a queue: data keys first, then everything else in one synced batch.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn enqueue(&self, queue: Queue, new: Vec<NewQueueEntry>) -> Result<Vec<QueueNumber>> {
        let mut keys = Vec::with_capacity(new.len());
        let mut encrypted = Vec::with_capacity(new.len());
        for NewQueueEntry { entry, document } in new {
            let (key, document) = self.objects.encrypt_payload(&queue.encryption_context(), document)?;
            keys.push(key);
            encrypted.push((entry, document));
        }
        let keys = self.keys.data_keys()?.persist_keys(&keys)?;

        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        let mut numbers = Vec::new();
        for ((entry, document), key) in encrypted.into_iter().zip(keys) {
            let number = QueueNumber(reserve_number(&mut batch, queue.family().name())?);
            self.put_entry(&mut batch, queue, number, &entry)?;
            put_document(&mut batch, &queue.document_key(number), key, &document)?;
            numbers.push(number);
        }
        batch.commit()?;
        Ok(numbers)
    }

    /// Adds an entry without a document.
    pub fn enqueue_note(&self, queue: Queue, entry: &[u8]) -> Result<QueueNumber> {
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        let number = QueueNumber(reserve_number(&mut batch, queue.family().name())?);
        self.put_entry(&mut batch, queue, number, entry)?;
        batch.commit()?;
        Ok(number)
    }

    /// Up to `limit` entries of a queue, oldest first. Skips entries that were encrypted under a lost key.
    pub fn list(&self, queue: Queue, limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>> {
        let open = |(key, value): Row| {
            let number = QueueNumber(parse_trailing_number(&key).unwrap_or_default());
            Ok(self.keys.decrypt_row_if_sealed(queue.family(), &key, value.into_vec())?.map(|entry| (number, entry)))
        };
        let rows = self.db.scan(queue.family(), &[], None);
        rows.filter_map(|row| row.and_then(open).transpose()).take(limit).collect()
    }

    /// Counts the entries of a queue, up to `limit`.
    pub fn count(&self, queue: Queue, limit: usize) -> Result<usize> {
        let rows = self.db.scan(queue.family(), &[], None);
        rows.take(limit).try_fold(0, |count, row| row.map(|_| count + 1))
    }

    pub fn entry(&self, queue: Queue, number: QueueNumber) -> Result<Option<Vec<u8>>> {
        self.keys.get_decrypted_row(queue.family(), Key::from_number(number.0))
    }

    fn put_entry(&self, batch: &mut Batch<'_>, queue: Queue, number: QueueNumber, entry: &[u8]) -> Result<()> {
        let key = Key::from_number(number.0);
        batch.put(queue.family(), &key, self.keys.encrypt_row_if_private(queue.family(), &key, entry)?);
        Ok(())
    }

    /// Replaces an entry; its document stays.
    pub fn replace_entry(&self, queue: Queue, number: QueueNumber, entry: &[u8]) -> Result<()> {
        let mut batch = self.db.new_batch();
        self.put_entry(&mut batch, queue, number, entry)?;
        batch.commit()
    }

    /// The whole document of an entry, if it has one; [`Queues::read_document`] opens it piece by piece.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if its key is lost.
    pub fn document(&self, queue: Queue, number: QueueNumber) -> Result<Option<Zeroizing<Vec<u8>>>> {
        self.read_document(queue, number)?.map(PayloadReader::into_bytes).transpose()
    }

    /// Opens the document of an entry, if it has one, for reading piece by piece.
    ///
    /// # Errors
    /// As [`Queues::document`].
    pub fn read_document(&self, queue: Queue, number: QueueNumber) -> Result<Option<PayloadReader>> {
        let document = self.load_encrypted_document(&queue.document_key(number))?;
        let reader = document
            .map(|(key, ciphertext)| self.objects.open_decrypting_reader(key, &queue.encryption_context(), ciphertext))
            .transpose();
        self.keys.record_read_outcome(EncryptedItem::Document(queue, number), &reader);
        reader
    }

    /// Replaces a finished entry and destroys its document.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn close_entry(&self, queue: Queue, number: QueueNumber, entry: &[u8]) -> Result<()> {
        if let Some(key) = self.find_verified_document_key(queue, number)? {
            self.keys.data_keys()?.destroy(&[key])?;
        }
        let mut batch = self.db.new_batch();
        self.put_entry(&mut batch, queue, number, entry)?;
        batch.delete_stored_bytes(Cf::Document, queue.document_key(number))?;
        batch.commit()
    }

    /// Removes entries from a queue and destroys their documents.
    ///
    /// # Errors
    /// I/O errors; the call can be repeated.
    pub fn remove(&self, queue: Queue, numbers: &[QueueNumber]) -> Result<()> {
        let mut keys = Vec::new();
        let mut batch = self.db.new_batch();
        for number in numbers {
            keys.extend(self.find_verified_document_key(queue, *number)?);
            queue.delete_entry_and_document(&mut batch, *number)?;
        }
        if !keys.is_empty() {
            self.keys.data_keys()?.destroy(&keys)?;
        }
        batch.commit()
    }

    /// A document's data key, if it decrypts the document. After a restore the id may belong to other data, whose key must survive.
    fn find_verified_document_key(&self, queue: Queue, number: QueueNumber) -> Result<Option<DataKeyId>> {
        let Some((key, ciphertext)) = self.load_encrypted_document(&queue.document_key(number))? else {
            return Ok(None);
        };
        Ok(self.objects.can_decrypt_with(key, &queue.encryption_context(), ciphertext)?.then_some(key))
    }

    fn load_encrypted_document(&self, row_key: &Key) -> Result<Option<(DataKeyId, StoredBytes)>> {
        let Some(mut row) = self.db.get(Cf::Document, row_key)? else { return Ok(None) };
        let key = row.first_chunk().copied().map(u64::from_be_bytes);
        let key = DataKeyId(key.ok_or(StoreError::Inconsistent { what: "document" })?);
        let ciphertext = match self.db.get_pieces_ref(Cf::Document, row_key)? {
            Some(pieces) => StoredBytes::Pieces(pieces),
            None => StoredBytes::Whole(row.split_off(DATA_KEY_BYTES)),
        };
        Ok(Some((key, ciphertext)))
    }

    /// Applies a reviewer's decision on an object held for review, and queues a receipt (statement) for the publishing hub.
    ///
    /// # Errors
    /// [`StoreError::UnknownLog`], I/O errors; the call can be repeated.
    pub fn rule_on(
        &self,
        number: QueueNumber,
        object: &ObjectRef,
        ruling: HeldObjectDecision,
        statement: &[u8],
    ) -> Result<()> {
        if ruling == HeldObjectDecision::Drop {
            self.objects.destroy_object(object, ObjectStatus::Dropped)?;
        }

        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        if ruling == HeldObjectDecision::Admit {
            self.mark_object_admitted(&mut batch, object)?;
        }
        statements::enqueue_statements(&mut batch, vec![statement.to_vec()])?;
        batch.delete(Cf::Review, Key::from_number(number.0));
        batch.commit()
    }

    fn mark_object_admitted(&self, batch: &mut Batch<'_>, object: &ObjectRef) -> Result<()> {
        let key = self.logs.object_key(object)?;
        let record = self.db.get_row::<ObjectRecord>(Cf::Object, &key)?;
        let record = record.ok_or(StoreError::Inconsistent { what: "review" })?;
        put_status(batch, &key, record, ObjectStatus::Admitted)
    }

    /// Returns a writer for a document, which is temporary until it is passed to [`Queues::enqueue`].
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn document_writer(&self, queue: Queue) -> Result<PayloadWriter> {
        self.objects.create_writer(queue.encryption_context())
    }

    /// Encrypts the concatenation of `parts` as a document, without joining them in memory first.
    ///
    /// # Errors
    /// As [`Queues::document_writer`], or a disk error.
    pub fn new_document(&self, queue: Queue, parts: &[&[u8]]) -> Result<NewPayload> {
        let mut writer = self.document_writer(queue)?;
        parts.iter().try_for_each(|part| writer.write_all(part)).map_err(StoreError::of_stream)?;
        writer.finish()
    }
}

/// Length of a data key's number in front of a document.
const DATA_KEY_BYTES: usize = 8;

/// Writes the data key id, followed by the ciphertext unless that is stored in pieces.
fn put_document(batch: &mut Batch<'_>, row_key: &Key, key: DataKeyId, document: &StoredBytes) -> Result<()> {
    let mut row = key.0.to_be_bytes().to_vec();
    match document {
        StoredBytes::Whole(ciphertext) => row.extend_from_slice(ciphertext),
        StoredBytes::Pieces(_) => batch.put_stored_bytes(Cf::Document, row_key, document)?,
    }
    batch.put(Cf::Document, row_key, row);
    Ok(())
}

#[cfg(test)]
mod tests;
