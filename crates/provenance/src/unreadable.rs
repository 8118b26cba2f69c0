//! Finds and removes what the store can no longer read: objects and documents whose data key or content is missing,
//! large values with missing rows, and orphaned rows.
//!
//! Unreadable items are counted so that an incomplete result is not mistaken for a complete one. Erased items are not
//! counted.

use std::collections::{BTreeSet, HashMap};
use std::path::PathBuf;

use crate::db::{Batch, PiecesId, PiecesRef, decode_row, split_large_value_key};
use crate::erasure::{DataKeyId, DataKeys};
use crate::error::{Result, StoreError, none_if_payload_unreadable};
use crate::own_log::DurableAppend;
use crate::record::{EncryptedItem, ObjectKeyRecord, Queue, QueueNumber};
use crate::schema::{Cf, SLOTS_PER_SEGMENT, parse_trailing_number, prefix_end, range_end};
use crate::store::Store;

/// Marks that a check has decrypted everything. It is encrypted itself, so a new key-encryption key invalidates it.
const VERIFIED: &str = "data-keys/verified";
/// Objects whose payloads are looked up together.
const BATCH: usize = 256;

/// How much of a store cannot be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnreadableCounts {
    /// Stored versions of objects.
    pub objects: u64,
    /// Drafts, publishes on hold and documents in review.
    pub documents: u64,
}

/// The access that an offline check has to the data keys.
#[derive(Debug)]
pub enum KeyAccess {
    /// The unlocked keys. The check decrypts everything.
    Open(Box<DataKeys>),
    /// Only the key directory, without the token. The check finds missing keys, but not wrong ones.
    Locked(PathBuf),
}

/// Which data keys decrypt. Cached by segment, because objects in UUID order hit the segments at random.
struct IntactSlotCache<'k> {
    keys: &'k DataKeys,
    by_segment: HashMap<u64, Vec<bool>>,
}

impl IntactSlotCache<'_> {
    fn is_intact(&mut self, id: DataKeyId) -> bool {
        let segment = id.0 / SLOTS_PER_SEGMENT;
        let slot = (id.0 % SLOTS_PER_SEGMENT) as usize;
        let slots = self.by_segment.entry(segment).or_insert_with(|| self.keys.find_intact_slots(segment));
        slots.get(slot) == Some(&true)
    }
}

impl Store {
    /// Attaches the data keys, or their directory, for an offline check.
    pub fn attach_key_access(&self, access: KeyAccess) {
        match access {
            KeyAccess::Open(keys) => self.attach_data_keys(*keys),
            KeyAccess::Locked(dir) => drop(self.keys.locked_keys.set(dir)),
        }
    }

    /// What is known to be unreadable: from [`Store::find_unreadable_in_passes`], from [`Store::fsck`], and from reads that failed since.
    pub fn unreadable(&self) -> UnreadableCounts {
        let items = self.keys.unreadable.lock();
        let objects = items.iter().filter(|item| matches!(item, EncryptedItem::Object(_))).count() as u64;
        UnreadableCounts { objects, documents: items.len() as u64 - objects }
    }

    /// Counts the stored items that can no longer be decrypted, because disk damage or a restore lost their key or content.
    ///
    /// Checks the keys, calls `keys_checked`, and then checks that the payloads exist. It also decrypts them until one check has
    /// passed under this key-encryption key, because a slot that was reused after a loss holds a valid but wrong key. Stops early,
    /// with the counts so far, if `should_continue` returns false.
    ///
    /// # Errors
    /// [`StoreError::DataKeys`] if no data keys are attached.
    pub fn find_unreadable_in_passes(
        &self,
        should_continue: impl Fn() -> bool,
        keys_checked: impl FnOnce(),
    ) -> Result<UnreadableCounts> {
        // A check that finds everything readable leaves an encrypted marker. If we can decrypt (`unwrap`) it, that
        // check was made with the keys that we have now.
        let keys = self.keys.data_keys()?;
        let marker = self.cursors.cursor(VERIFIED)?;
        let was_verified = marker.is_some_and(|marker| keys.unwrap(VERIFIED.as_bytes(), &marker).is_ok());

        // After such a check, it is enough that an item's key is undamaged. Otherwise try to decrypt the item. Failures
        // are recorded in the store, where `self.unreadable()` counts them.
        let mut slots = IntactSlotCache { keys, by_segment: HashMap::new() };
        for entry in self.scan_object_key_ids().chain(self.scan_document_key_ids()) {
            if !should_continue() {
                return Ok(self.unreadable());
            }
            let (item, id) = entry?;
            // Even if the key is lost, its id must not be given to another item.
            keys.reserve_slots_through(id);
            if !was_verified || !slots.is_intact(id) {
                self.probe_and_record_readability(item)?;
            }
        }
        keys_checked();

        // The items that were skipped above may still have lost their payload.
        if was_verified {
            self.record_missing_payloads(should_continue)?;
        }

        // Set the marker for the next check if all counts are zero, and clear it otherwise.
        let counts = self.unreadable();
        let is_verified = counts == UnreadableCounts::default();
        if is_verified != was_verified {
            let marker = if is_verified { keys.wrap(VERIFIED.as_bytes(), &[])? } else { Vec::new() };
            // If this fails, as on a full disk, the next start decrypts everything again.
            if let Err(error) = self.cursors.set_cursor(VERIFIED, &marker) {
                tracing::warn!(%error, "cannot record the result of the data key check");
            }
        }
        Ok(counts)
    }

    /// Tries everything unreadable again: it may have been received again or deleted.
    pub fn recheck_unreadable(&self) -> Result<UnreadableCounts> {
        let items = self.keys.unreadable.lock().clone();
        items.into_iter().try_for_each(|item| self.probe_and_record_readability(item))?;
        Ok(self.unreadable())
    }

    /// Discards unreadable items and returns their counts. Objects are emptied as if withdrawn, and documents are deleted.
    ///
    /// # Errors
    /// A database error; the call can be repeated.
    pub fn discard_unreadable(&self) -> Result<UnreadableCounts> {
        let counts = self.unreadable();
        let items = self.keys.unreadable.lock().clone();

        let (_commit, mut batch) = self.db.begin_commit();
        for item in &items {
            match item {
                EncryptedItem::Object(object) => self.objects.delete_content(&mut batch, object)?,
                EncryptedItem::Document(queue, number) => queue.delete_entry_and_document(&mut batch, *number)?,
            }
        }
        if self.keys.data_keys().is_ok() {
            self.delete_undecryptable_entries(&mut batch)?;
        }
        batch.commit()?;

        self.keys.unreadable.lock().retain(|item| !items.contains(item));
        self.db.compact(Cf::Object, &[]);
        Ok(counts)
    }

    /// Deletes the queue entries that were encrypted under a lost key.
    fn delete_undecryptable_entries(&self, batch: &mut Batch<'_>) -> Result<()> {
        for queue in Queue::ALL {
            for row in self.db.scan(queue.family(), &[], None) {
                let (key, value) = row?;
                if self.keys.decrypt_row_if_sealed(queue.family(), &key, value.into_vec())?.is_none() {
                    batch.delete(queue.family(), key);
                }
            }
        }
        Ok(())
    }

    /// Decrypts all documents or, without the token, checks that their keys exist.
    pub(crate) fn record_unreadable_documents(&self) -> Result<()> {
        for keyed in self.scan_document_key_ids() {
            let (item, id) = keyed?;
            if self.keys.data_keys().is_ok() {
                self.probe_and_record_readability(item)?
            } else {
                self.keys.record_read_outcome(item, &self.keys.check_key_slot_exists(id))
            }
        }
        Ok(())
    }

    /// Reads an item, which records whether it is readable.
    fn probe_and_record_readability(&self, item: EncryptedItem) -> Result<()> {
        let read = match item {
            EncryptedItem::Object(object) => self.objects.read_payload(&object),
            EncryptedItem::Document(queue, number) => self.queues.read_document(queue, number),
        };
        let Some(Some(mut reader)) = none_if_payload_unreadable(read)? else { return Ok(()) };
        // Only reading every chunk shows that an earlier failure is over.
        let has_failed = self.keys.unreadable.lock().contains(&item);
        if has_failed && reader.chunked().is_some() {
            self.keys.record_read_outcome(item, &reader.authenticate());
        }
        Ok(())
    }

    /// Checks that each object's payload exists. Documents need no such check, because key id and content share a row.
    fn record_missing_payloads(&self, should_continue: impl Fn() -> bool) -> Result<()> {
        let mut keyed = self.scan_object_key_ids().peekable();
        while keyed.peek().is_some() && should_continue() {
            let mut items = Vec::new();
            let mut keys = Vec::new();
            for keyed in keyed.by_ref().take(BATCH) {
                let (item @ EncryptedItem::Object(object), _) = keyed? else { continue };
                items.push(item);
                keys.push(self.logs.object_key(&object)?);
            }

            for ((item, key), has_row) in items.into_iter().zip(&keys).zip(self.db.contains_many(Cf::Payload, &keys)?) {
                if !has_row && !self.db.has_stored_bytes(Cf::Payload, key)? {
                    self.probe_and_record_readability(item)?;
                }
            }
        }
        Ok(())
    }

    fn scan_object_key_ids(&self) -> impl Iterator<Item = Result<(EncryptedItem, DataKeyId)>> {
        let records = self.db.scan(Cf::Object, &[], None).map(|row| -> Result<ObjectKeyRecord> {
            minicbor::decode(&row?.1).map_err(|_| StoreError::Inconsistent { what: Cf::Object.name() })
        });
        records.filter_map(|record| {
            record.map(|record| record.data_key.map(|id| (EncryptedItem::Object(record.object), id))).transpose()
        })
    }

    fn scan_document_key_ids(&self) -> impl Iterator<Item = Result<(EncryptedItem, DataKeyId)>> {
        self.db.scan(Cf::Document, &[], None).map(|row| {
            let (key, value) = row?;
            let queue = Queue::ALL.into_iter().find(|queue| key.first() == Some(&(*queue as u8)));
            let id = value.first_chunk().map(|id| DataKeyId(u64::from_be_bytes(*id)));
            let (Some(queue), Some(number), Some(id)) = (queue, parse_trailing_number(&key), id) else {
                return Err(StoreError::Inconsistent { what: "document" });
            };
            Ok((EncryptedItem::Document(queue, QueueNumber(number)), id))
        })
    }

    /// Deletes unreferenced pieces and chunks that a crash left behind. Must run before anything else uses the store.
    pub(crate) fn delete_orphaned_pieces(&self) -> Result<()> {
        let mut next_id = self.find_next_pieces_id(&[])?;
        let mut chunked = self.db.list_chunked_payloads()?;
        if next_id.is_none() && chunked.is_empty() {
            return Ok(());
        }

        let referenced = self.list_referenced_pieces()?;
        chunked.retain(|payload| !referenced.contains(&payload.id));
        self.db.delete_chunked_payloads(&chunked)?;

        let mut batch = self.db.new_batch();
        while let Some(id) = next_id {
            if !referenced.contains(&id) {
                batch.delete_pieces(&id);
            }
            let Some(next_key) = prefix_end(id.as_ref()) else { break };
            next_id = self.find_next_pieces_id(&next_key)?;
        }
        batch.commit_unsynced()
    }

    /// The first id at or after `from`. Its empty marker row sorts first, so no piece is read.
    fn find_next_pieces_id(&self, from: &[u8]) -> Result<Option<PiecesId>> {
        let rows = self.db.read_ranges(Cf::Piece, &[(from.to_vec(), range_end(&[]))], 1)?;
        Ok(rows.iter().flatten().next().and_then(|(key, _)| PiecesId::from_key(key)))
    }

    fn list_referenced_pieces(&self) -> Result<BTreeSet<PiecesId>> {
        let mut referenced = BTreeSet::new();
        for row in self.db.scan(Cf::Large, &[], None) {
            referenced.insert(decode_row::<PiecesRef>(Cf::Large, &row?.1)?.id);
        }
        for intake in self.db.scan_rows::<DurableAppend>(Cf::Intake, &[], None) {
            referenced.extend(intake?.pieces().map(|pieces| pieces.id));
        }
        Ok(referenced)
    }

    /// Deletes values with a missing piece, so that they are recovered like any lost value. Returns whether leaves in the durable
    /// queue have missing pieces, which cannot be recovered.
    pub(crate) fn delete_incomplete_values(&self) -> Result<bool> {
        let mut batch = self.db.new_batch();
        for row in self.db.scan(Cf::Large, &[], None) {
            let (key, value) = row?;
            match (split_large_value_key(&key), decode_row::<PiecesRef>(Cf::Large, &value)) {
                (Some(_), Ok(pieces)) if self.has_all_pieces(&pieces) => {}
                (Some((cf, key)), Ok(_)) => batch.delete_stored_bytes(cf, key)?,
                // The next start deletes any pieces that this row referred to.
                _ => batch.delete(Cf::Large, key),
            }
        }
        batch.commit()?;

        let mut has_incomplete = false;
        for row in self.db.scan(Cf::Intake, &[], None) {
            let append = decode_row::<DurableAppend>(Cf::Intake, &row?.1);
            has_incomplete |= !append.is_ok_and(|append| append.pieces().all(|pieces| self.has_all_pieces(pieces)));
        }
        Ok(has_incomplete)
    }

    fn has_all_pieces(&self, pieces: &PiecesRef) -> bool {
        if let Some(payload) = pieces.chunked_id() {
            return self.db.has_all_chunks(payload).unwrap_or(false);
        }
        let is_there = |number| pieces.read_piece(&self.db, number).is_ok_and(|piece| piece.is_some());
        u32::try_from(pieces.piece_count()).is_ok_and(|count| (0..count).all(is_there))
    }
}
