//! Durable queues: the inbox, the outbox, receipts (statements) to be logged, and entries that await a deadline or a decision.
//!
//! An entry for a review, a delayed publish or a draft has a summary, and may have a separately encrypted document.

pub mod deferred;
pub(crate) mod statements;
#[cfg(test)]
mod tests;

use std::io::Write;
use std::sync::Arc;

use cresset_protocol::ids::{HubId, LeafIndex, LogId, UnixSeconds};
use minicbor::{Decode, Encode};
use zeroize::Zeroizing;

use crate::db::{Batch, Db, Row, StoredBytes, decode_row_with_key_number, reserve_number, reserve_numbers};
use crate::erasure::{DataKeyId, EncryptionContext};
use crate::error::{Result, StoreError};
use crate::keys::Keys;
use crate::logs::{Logs, inbox};
use crate::objects::{NewPayload, Objects, PayloadReader, PayloadWriter};
use crate::record::EncryptedItem;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};

pub use crate::logs::inbox::{InboxEntry, InboxWaitReason};
pub use crate::record::{Queue, QueueNumber};

/// A message that is sent directly to one hub, and retried until acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct Delivery {
    /// The recipient.
    #[n(0)]
    pub to: HubId,
    /// The related leaf of this hub's log. Set by the store if the delivery is queued with a leaf.
    #[n(1)]
    pub index: Option<LeafIndex>,
    /// What to send.
    #[cbor(n(2), with = "minicbor::bytes")]
    pub body: Vec<u8>,
    /// Attempts so far.
    #[n(3)]
    pub attempts: u32,
    /// When to try again.
    #[n(4)]
    pub next_try: UnixSeconds,
}

/// The inbox, the outbox, slot statements and the entries of each [`Queue`]. Methods that take a log id fail with
/// [`crate::StoreError::UnknownLog`] if it is not registered.
pub struct Queues {
    pub(crate) db: Arc<Db>,
    pub(crate) logs: Arc<Logs>,
    pub(crate) keys: Arc<Keys>,
    pub(crate) objects: Arc<Objects>,
}

impl Queues {
    /// Changes the state of leaves in the inbox. Not synced: an older state only means one more try.
    pub fn put_inbox(&self, rows: &[(LogId, LeafIndex, InboxEntry)]) -> Result<()> {
        let mut batch = self.db.new_batch();
        for (log, index, entry) in rows {
            batch.put_row(Cf::Inbox, Key::from_leaf(self.logs.log_number(log)?, *index), entry);
        }
        batch.commit_unsynced()
    }

    /// State of a leaf in the inbox.
    pub fn inbox_entry(&self, log: &LogId, index: LeafIndex) -> Result<Option<InboxEntry>> {
        inbox::get(&self.db, self.logs.log_number(log)?, index)
    }

    /// Among a log's first `limit` inbox entries, makes those waiting for `awaits` due now.
    pub fn wake_inbox(&self, log: &LogId, awaits: InboxWaitReason, limit: usize) -> Result<()> {
        let number = self.logs.log_number(log)?;
        let mut batch = self.db.new_batch();
        for row in inbox::scan(&self.db, number).take(limit) {
            let (index, entry) = row?;
            if entry.awaits == awaits && entry.next_try != UnixSeconds(0) {
                batch.put_row(
                    Cf::Inbox,
                    Key::from_leaf(number, index),
                    &InboxEntry { next_try: UnixSeconds(0), ..entry },
                );
            }
        }
        batch.commit_unsynced()
    }

    /// Takes a leaf out of the inbox.
    pub fn remove_inbox(&self, log: &LogId, index: LeafIndex) -> Result<()> {
        let (_commit, mut batch) = self.db.begin_commit();
        inbox::remove(&mut batch, &[(self.logs.log_number(log)?, index)])?;
        batch.commit_unsynced()
    }

    /// Inbox entries that are due, by log. `limit` applies per log, so that one stalled log cannot block the others.
    pub fn due_inbox(&self, now: UnixSeconds, limit: usize) -> Result<Vec<(LogId, LeafIndex, InboxEntry)>> {
        // An idle hub asks every second, and must not scan twice for each log.
        if self.db.count(Cf::Inbox, &[], 1)? == 0 {
            return Ok(Vec::new());
        }

        let mut out = Vec::new();
        for log in self.logs.logs()? {
            let rows = inbox::scan(&self.db, self.logs.log_number(&log.id)?);
            for row in rows.filter(|row| !matches!(row, Ok((_, entry)) if entry.next_try > now)).take(limit) {
                out.push(row.map(|(index, entry)| (log.id, index, entry))?);
            }
        }
        Ok(out)
    }

    pub fn put_delivery(&self, delivery: &Delivery) -> Result<QueueNumber> {
        let (_commit, mut batch) = self.db.begin_commit();
        let number = reserve_number(&mut batch, "outbox")?;
        batch.put_row(Cf::Outbox, outbox_key(&delivery.to, number), delivery);
        batch.commit()?;
        Ok(QueueNumber(number))
    }

    /// Deliveries to one hub, oldest first, at most `limit`.
    pub fn deliveries_to(&self, hub: &HubId, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        self.read_outbox(hub.as_bytes(), None, limit)
    }

    /// Like [`Self::deliveries_to`], from the number `first` on.
    pub fn deliveries_from(
        &self,
        hub: &HubId,
        first: QueueNumber,
        limit: usize,
    ) -> Result<Vec<(QueueNumber, Delivery)>> {
        self.read_outbox(hub.as_bytes(), Some(outbox_key(hub, first.0).as_ref()), limit)
    }

    /// Counts up to `limit` deliveries, without keeping them in memory.
    pub fn delivery_count(&self, limit: usize) -> Result<u64> {
        self.db.count(Cf::Outbox, &[], limit)
    }

    /// All deliveries, by hub, at most `limit`.
    pub fn deliveries(&self, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        self.read_outbox(&[], None, limit)
    }

    /// Updates a delivery after an attempt.
    pub fn update_delivery(&self, number: QueueNumber, delivery: &Delivery) -> Result<()> {
        self.db.write_unsynced(|batch| batch.put_row(Cf::Outbox, outbox_key(&delivery.to, number.0), delivery))
    }

    /// Drops an acknowledged delivery.
    pub fn finish_delivery(&self, hub: &HubId, number: QueueNumber) -> Result<()> {
        self.db.write(|batch| batch.delete(Cf::Outbox, outbox_key(hub, number.0)))
    }

    /// Up to `limit` statements (receipts) that await the log's next time-slot leaf, oldest first.
    pub fn statements(&self, limit: usize) -> Result<Vec<(QueueNumber, Vec<u8>)>> {
        statements::read_oldest(&self.db, limit)
    }

    /// Dequeues statements that a time-slot leaf has logged. Normally done in that leaf's batch ([`crate::NewLeaf::statements`]).
    pub fn remove_statements(&self, numbers: &[QueueNumber]) -> Result<()> {
        let (_commit, mut batch) = self.db.begin_commit();
        statements::remove(&mut batch, &numbers.iter().map(|number| number.0).collect())?;
        batch.commit()
    }

    fn read_outbox(&self, prefix: &[u8], from: Option<&[u8]>, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        let rows = self.db.scan(Cf::Outbox, prefix, from).take(limit);
        rows.map(|row| decode_row_with_key_number(Cf::Outbox, row?, QueueNumber)).collect()
    }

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

        let (_commit, mut batch) = self.db.begin_commit();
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

    /// Makes the numbers of a queue's next entries greater than `last`.
    pub fn skip_numbers_up_to(&self, queue: Queue, last: QueueNumber) -> Result<()> {
        let (_commit, mut batch) = self.db.begin_commit();
        let next = reserve_number(&mut batch, queue.family().name())?;
        reserve_numbers(&mut batch, queue.family().name(), last.0.saturating_sub(next))?;
        batch.commit()
    }

    /// Adds an entry without a document.
    pub fn enqueue_note(&self, queue: Queue, entry: &[u8]) -> Result<QueueNumber> {
        let (_commit, mut batch) = self.db.begin_commit();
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
        Ok(self.db.count(queue.family(), &[], limit)? as usize)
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

pub(crate) fn outbox_key(hub: &HubId, number: u64) -> Key {
    Key::from_hub(hub).append_number(number)
}

/// The outbox number of a leaf's delivery. It is above all counter values, distinct per log generation, and ascends by leaf.
pub(crate) fn compute_leaf_outbox_number(log: LogNumber, index: LeafIndex, row: u64) -> u64 {
    const BY_LEAF: u64 = 1 << 63;
    const LOG_BITS: u32 = 10;
    const INDEX_BITS: u32 = 41;
    /// Enough for one delivery per hub.
    const ROW_BITS: u32 = 12;
    let log = u64::from(log.0) % (1 << LOG_BITS);
    let index = index.0.min((1 << INDEX_BITS) - 1);
    BY_LEAF | (((log << INDEX_BITS) | index) << ROW_BITS) | row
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
