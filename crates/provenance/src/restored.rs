//! Recovers this hub's log after a restore. Unsigned leaves return to the durable queue, and the leaves from peers replace them.
//!
//! These are the storage steps of a recovery (`protocol-spec/08-storage.md`, 8.5). The hub decides when to take them.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::AuditPart;
use zeroize::Zeroizing;

use crate::db::{Batch, decode_row, reserve_number};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::objects::put_objects;
use crate::own_log::{
    CLOSED, DurableAppend, LeafUndoRecord, PendingRow, PreparedLeaf, PublishKey, PublishState, pending_head_row_key,
    put_leaf_data,
};
use crate::queues::{Delivery, compute_leaf_outbox_number, statements};
use crate::record::{ObjectRecord, QueueNumber};
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;

/// The result of reconciling the durable queue with the recovered log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QueueReconciliation {
    /// Appends that are already in the recovered log, wholly or partly.
    pub found: usize,
    /// Appends that are still to be written.
    pub waiting: usize,
}

/// A publish that was discarded when a log generation closed, with the data needed to repeat it.
#[derive(Debug)]
pub struct ClosedPublish {
    /// This hub's stored copy of the object.
    pub object: Zeroizing<Vec<u8>>,
    /// The encoded policy decision table of the release, which lists the recipients.
    pub audit: AuditPart,
}

/// A cursor that is set while the size of this hub's log is unknown. No writer starts until enough peers have been asked.
pub const OWN_LOG_LOST: &str = "own-log/lost";

/// Writes a row of the durable queue, or deletes it if no leaves remain.
fn put_or_delete_queue_row(batch: &mut Batch<'_>, row: u64, urgent: bool, leaves: Vec<PreparedLeaf>) {
    if leaves.is_empty() {
        batch.delete(Cf::Intake, Key::from_number(row));
    } else {
        batch.put_row(Cf::Intake, Key::from_number(row), &DurableAppend { urgent, leaves });
    }
}

/// Frees the idempotency keys of leaves that will never be logged. Keeps those with an object as [`ClosedPublish`]es.
fn discard_leaves_keeping_objects(batch: &mut Batch<'_>, leaves: Vec<PreparedLeaf>) -> Result<()> {
    for leaf in leaves {
        if let Some(key) = leaf.publish_key {
            batch.delete(Cf::PublishKey, key.0);
        }

        if leaf.object.is_some() {
            keep_as_closed_publish(batch, leaf)?;
        } else {
            leaf.delete_large_values(batch);
        }
    }
    Ok(())
}

/// Keeps a leaf's object in a row that the writer ignores, so that it can be published again.
fn keep_as_closed_publish(batch: &mut Batch<'_>, leaf: PreparedLeaf) -> Result<()> {
    let row = CLOSED | reserve_number(batch, "intake")?;
    put_or_delete_queue_row(batch, row, false, vec![leaf]);
    Ok(())
}

/// Puts `leaves` at the front of the durable queue, by giving them a new row and moving the `queued` rows behind it.
fn prepend_to_queue(batch: &mut Batch<'_>, leaves: Vec<PreparedLeaf>, queued: Vec<(u64, DurableAppend)>) -> Result<()> {
    let urgent = leaves.iter().any(|leaf| leaf.entry.leaf.flags.urgent);
    let row = reserve_number(batch, "intake")?;
    batch.put_row(Cf::Intake, Key::from_number(row), &DurableAppend { urgent, leaves });

    for (old_row, append) in queued {
        let row = reserve_number(batch, "intake")?;
        batch.delete(Cf::Intake, Key::from_number(old_row));
        batch.put_row(Cf::Intake, Key::from_number(row), &append);
    }
    Ok(())
}

/// Stores the object and the other data of a queued leaf, which the recovered log has at `index`.
fn put_recovered_leaf(batch: &mut Batch<'_>, log: LogNumber, index: LeafIndex, leaf: &PreparedLeaf) -> Result<()> {
    let object = leaf.object.as_ref().map(|object| (log, index, object));
    put_objects(batch, object.as_slice())?;
    put_leaf_data(batch, log, index, leaf)
}

impl Store {
    /// Ends this hub's log at `size`, before the hub continues in a new log (the next generation), as it must after
    /// signing two conflicting histories. Discards the later entries, whose number it returns, and the durable queue.
    ///
    /// Each discarded publish is kept as a [`ClosedPublish`] and its idempotency key is freed, so that it can be
    /// published again. The writer must be stopped. Idempotent.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows.
    pub fn close_generation(&self, log: &LogId, size: TreeSize) -> Result<u64> {
        // Read what is to be discarded: the log entries (leaves) `first..end`, and the appends that still wait. An undo
        // record names the document and the idempotency key that were stored with a leaf.
        let number = self.logs.log_number(log)?;
        let end = self.logs.log_size(log)?;
        let first = size.min(end);
        let mut undo_records = self.find_undo_records(number, LeafIndex(first.0))?;
        let entries = self.logs.entries(log, first.0..end.0)?;
        let queued = self.load_queued_appends()?;

        // All changes go into one batch. Discarded leaves must no longer be delivered to peers.
        let (_commit, mut batch) = self.db.begin_commit();
        self.take_deliveries(&mut batch, number, LeafIndex(first.0))?;

        // Discard the leaves beyond `size`, and then the queued ones, in their original order.
        let mut leaves = Vec::new();
        for (index, entry) in (first.0..).map(LeafIndex).zip(entries) {
            leaves.push(self.take_leaf(&mut batch, number, index, entry, undo_records.remove(&index))?);
        }
        for (row, intake) in queued {
            leaves.extend(intake.leaves);
            batch.delete(Cf::Intake, Key::from_number(row));
        }
        discard_leaves_keeping_objects(&mut batch, leaves)?;

        // Drop the signed root hashes (heads) beyond the new end. If any leaves were removed, cut the Merkle tree too.
        self.logs.truncate_heads(&mut batch, number, first)?;
        if first < end {
            self.commit_truncation(batch, number, first, end)?;
        } else {
            batch.commit()?;
        }
        Ok(end.0 - first.0)
    }

    /// The queue numbers of publishes that were discarded unsent and must be repeated, oldest first.
    pub fn closed_publishes(&self) -> Result<Vec<QueueNumber>> {
        let start = Key::from_number(CLOSED);
        let rows = self.db.scan(Cf::Intake, &[], Some(start.as_ref()));
        rows.map(|row| Ok(QueueNumber(parse_trailing_number(&row?.0).unwrap_or_default()))).collect()
    }

    /// Loads a discarded publish, so that it can be repeated.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if it cannot be decrypted, [`crate::StoreError::Inconsistent`] if it is damaged or missing.
    pub fn closed_publish(&self, number: QueueNumber) -> Result<ClosedPublish> {
        let row: Option<DurableAppend> = self.db.get_row(Cf::Intake, Key::from_number(number.0))?;
        let leaf = row.and_then(|mut intake| intake.leaves.pop());
        let inconsistent = || StoreError::Inconsistent { what: "closed publish" };
        let leaf = leaf.ok_or_else(inconsistent)?;

        let payload = self.objects.decrypt_object(leaf.object.ok_or_else(inconsistent)?)?;
        Ok(ClosedPublish { object: payload, audit: leaf.audit.ok_or_else(inconsistent)? })
    }

    /// Deletes a discarded publish once it has been repeated.
    pub fn finish_closed_publish(&self, number: QueueNumber) -> Result<()> {
        let mut batch = self.db.new_batch();
        if let Some(row) = self.db.get_row::<DurableAppend>(Cf::Intake, Key::from_number(number.0))? {
            row.leaves.iter().for_each(|leaf| leaf.delete_large_values(&mut batch));
        }
        batch.delete(Cf::Intake, Key::from_number(number.0));
        batch.commit()
    }

    /// Whether recovery of this hub's log is unfinished, so that no writer may start: the newest signed size differs from the
    /// stored size, and no head is pending.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`].
    pub fn is_incomplete(&self, log: &LogId) -> Result<bool> {
        let signed = self.logs.signed_size(log)?;
        Ok(self.logs.log_size(log)? != signed && self.read_pending_head(self.logs.log_number(log)?)?.is_none())
    }

    /// Moves the stored but unsigned entries (leaves) of this hub's log back to the front of the durable queue, with
    /// their idempotency keys, in one synced batch. Returns the number of leaves removed.
    ///
    /// After a restore from a backup, peers may hold other, signed entries at the same positions. This makes room for
    /// those, and deletes our pending head (root hash), so that it can never be signed. The writer must be stopped.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows.
    pub fn set_aside_unsigned(&self, log: &LogId) -> Result<u64> {
        // The pending head marks the leaves that were stored but not yet signed.
        let number = self.logs.log_number(log)?;
        let Some(pending) = self.read_pending_head(number)? else { return Ok(0) };
        let first = pending.first;
        let end = self.logs.log_size(log)?;
        let entries = self.logs.entries(log, first.0..end.0)?;
        let queued = self.load_queued_appends()?;

        let (_commit, mut batch) = self.db.begin_commit();
        let leaves = self.take_leaves_to_requeue(&mut batch, number, pending, entries)?;

        // They were accepted before anything that is queued now, so they go first.
        if !leaves.is_empty() {
            prepend_to_queue(&mut batch, leaves, queued)?;
        }

        // Cut the log back to its signed part, and commit everything at once.
        self.commit_truncation(batch, number, TreeSize(first.0), end)?;
        Ok(end.0 - first.0)
    }

    /// Takes the `entries` under the `pending` head out of the log, each with all that was stored for it. Returns those
    /// that are to be appended again.
    fn take_leaves_to_requeue(
        &self,
        batch: &mut Batch<'_>,
        log: LogNumber,
        pending: PendingRow,
        entries: Vec<Entry>,
    ) -> Result<Vec<PreparedLeaf>> {
        let mut deliveries_by_leaf = self.take_deliveries(batch, log, pending.first)?;
        let mut undo_records: BTreeMap<LeafIndex, LeafUndoRecord> =
            pending.taken.unwrap_or_default().into_iter().map(|record| (record.index, record)).collect();

        let mut leaves = Vec::with_capacity(entries.len());
        for (index, entry) in (pending.first.0..).map(LeafIndex).zip(entries) {
            let leaf = self.take_leaf(batch, log, index, entry, undo_records.remove(&index))?;
            let deliveries = deliveries_by_leaf.remove(&index).unwrap_or_default();
            // Confirmations of other logs (HEADS leaves) are not requeued, because newer ones are logged periodically.
            if leaf.entry.leaf.kind != LeafKind::Heads {
                leaves.push(PreparedLeaf { deliveries, ..leaf });
            }
        }
        Ok(leaves)
    }

    /// Commits `batch` together with the truncation of a log from `end` to `size` leaves, which also deletes its pending head.
    fn commit_truncation(&self, mut batch: Batch<'_>, log: LogNumber, size: TreeSize, end: TreeSize) -> Result<()> {
        self.logs.truncate_bundles(&mut batch, log, size.0..end.0)?;
        let edges = self.logs.load_edges(log)?.truncate(&self.db, &mut batch, log, size)?;
        batch.delete(Cf::Head, pending_head_row_key(log));
        batch.commit().map(|()| self.logs.cache_edge_tiles(log, edges))
    }

    /// Reconciles the queue of entries (leaves) that wait for this hub's log with that log, once it is recovered.
    ///
    /// A restored backup may still queue leaves that were appended after it was made. They are dequeued, and their
    /// private records, objects and keys are stored at their index. Queued genesis leaves, which start a log, are
    /// dropped if the log is not empty. Returns how many queue rows lost leaves, and how many still wait.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`].
    pub fn settle_queue(&self, log: &LogId) -> Result<QueueReconciliation> {
        let mut outcome = QueueReconciliation::default();
        let number = self.logs.log_number(log)?;
        let has_genesis = self.logs.log_size(log)? > TreeSize(0);

        for (row, append) in self.load_queued_appends()? {
            let Some(first) = append.leaves.first() else { continue };
            let repeats_genesis = has_genesis && first.entry.leaf.kind == LeafKind::Genesis;
            let queued_count = append.leaves.len();

            // Decide leaf by leaf: a row can combine several appends, of which only some have reached the log.
            let (_commit, mut batch) = self.db.begin_commit();
            let waiting = self.dequeue_logged_leaves(&mut batch, log, number, append.leaves, repeats_genesis)?;

            if !waiting.is_empty() {
                outcome.waiting += 1;
            }

            // Rewrite the row only if some of its leaves have left it. If none remain, this deletes it.
            if waiting.len() < queued_count {
                outcome.found += 1;
                put_or_delete_queue_row(&mut batch, row, append.urgent, waiting);
                batch.commit()?;
            }
        }
        Ok(outcome)
    }

    /// Sorts out queued log entries (`leaves`) after this hub's log was recovered from its peers. Stores the data
    /// of those that the log already has, and returns those that must still be appended.
    ///
    /// `repeats_genesis` says that the leaves begin with a log's first entry, although the log has one. They would
    /// start it a second time, so the public ones are dropped.
    fn dequeue_logged_leaves(
        &self,
        batch: &mut Batch<'_>,
        log: &LogId,
        number: LogNumber,
        leaves: Vec<PreparedLeaf>,
        repeats_genesis: bool,
    ) -> Result<Vec<PreparedLeaf>> {
        let mut waiting = Vec::new();
        let mut logged_statements = BTreeSet::new();

        for leaf in leaves {
            if let Some(index) = self.logs.index_of(log, &leaf.entry.leaf.hash())? {
                // A peer's copy has restored the leaf itself, but its private data exists only in the queue.
                put_recovered_leaf(batch, number, index, &leaf)?;
                logged_statements.extend(leaf.statements);
            } else if repeats_genesis && leaf.entry.leaf.kind.opening_is_public() {
                // Drop the leaf. Point its idempotency key at the existing first entry, so that a retry counts as done.
                if let Some(key) = leaf.publish_key {
                    batch.put_row(Cf::PublishKey, key.0, &PublishState::from_leaf(number, LeafIndex(0)));
                }
            } else {
                waiting.push(leaf);
            }
        }

        // Statements, such as receipts, wait in their own queue until a leaf covers them. These are now covered.
        statements::remove(batch, &logged_statements)?;
        Ok(waiting)
    }

    /// Undoes the storing of one log entry (leaf): deletes its rows and indexes, and returns it in the form in
    /// which it can be appended again.
    ///
    /// Its encrypted content (envelope) stays, because that is keyed by digest and not by position in the log.
    fn take_leaf(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        index: LeafIndex,
        entry: Entry,
        undo_record: Option<LeafUndoRecord>,
    ) -> Result<PreparedLeaf> {
        // Read and delete what is stored under the leaf's position: the record behind it (its opening), the data
        // for auditors, and its index rows.
        let key = Key::from_leaf(number, index);
        // A public record is already part of the entry, so only a private one needs saving.
        let opening = if entry.opening.is_some() { None } else { self.db.get_row(Cf::Opening, &key)? };
        let audit = self.db.get_row(Cf::Audit, &key)?;
        batch.delete(Cf::Opening, &key);
        batch.delete(Cf::Audit, &key);
        Logs::delete_indexes(batch, number, index, &entry.leaf);

        // The caller deals with the leaf's pending deliveries.
        let mut leaf = PreparedLeaf {
            entry,
            opening,
            audit,
            envelope: None,
            object: None,
            deliveries: Vec::new(),
            publish_key: None,
            statements: Vec::new(),
        };

        // There is an undo record only if a document (object) or an idempotency key was stored with the leaf.
        let Some(undo_record) = undo_record else { return Ok(leaf) };

        // Both refer to the leaf's index, which it no longer has. Mark the key as queued, so that a retry is still
        // recognised, and move the object from the store back into the leaf.
        if let Some(publish_key) = undo_record.publish_key {
            batch.put_row(Cf::PublishKey, publish_key.0, &PublishState::QUEUED);
            leaf.publish_key = Some(publish_key);
        }
        if let Some(object) = &undo_record.object {
            leaf.object = self.objects.take_object(batch, object)?;
        }
        Ok(leaf)
    }

    /// Finds the idempotency keys and objects of the leaves from `first` on, by a full scan.
    pub(crate) fn find_undo_records(
        &self,
        number: LogNumber,
        first: LeafIndex,
    ) -> Result<BTreeMap<LeafIndex, LeafUndoRecord>> {
        let mut undo_records = BTreeMap::new();
        for row in self.db.scan(Cf::PublishKey, &[], None) {
            let (key, value) = row?;
            let state: PublishState = decode_row(Cf::PublishKey, &value)?;
            let Some(index) = state.index else { continue };
            let Ok(key_bytes) = <[u8; 32]>::try_from(&*key) else { continue };

            if index >= first && state.log == Some(number.0) {
                let publish_key = Some(PublishKey(key_bytes));
                undo_records.insert(index, LeafUndoRecord { index, publish_key, object: None });
            }
        }

        for record in self.db.scan_rows::<ObjectRecord>(Cf::Object, &[], None) {
            let record = record?;
            let index = record.object.index;
            if index >= first && self.logs.log_number(&record.object.log).is_ok_and(|object_log| object_log == number) {
                let empty = LeafUndoRecord { index, publish_key: None, object: None };
                undo_records.entry(index).or_insert(empty).object = Some(record.object);
            }
        }

        Ok(undo_records)
    }

    /// Removes the deliveries of the leaves from `first` on from the outbox, and returns them by leaf.
    pub(crate) fn take_deliveries(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        first: LeafIndex,
    ) -> Result<BTreeMap<LeafIndex, Vec<Delivery>>> {
        let number_range =
            compute_leaf_outbox_number(number, first, 0)..compute_leaf_outbox_number(number, LeafIndex(u64::MAX), 0);
        let mut deliveries: BTreeMap<LeafIndex, Vec<Delivery>> = BTreeMap::new();
        for row in self.db.scan(Cf::Outbox, &[], None) {
            let (key, value) = row?;
            let delivery: Delivery = decode_row(Cf::Outbox, &value)?;
            let is_in_range = parse_trailing_number(&key).is_some_and(|number| number_range.contains(&number));
            if is_in_range && let Some(index) = delivery.index {
                batch.delete(Cf::Outbox, &key);
                deliveries.entry(index).or_default().push(Delivery { index: None, ..delivery });
            }
        }
        Ok(deliveries)
    }

    /// Turns each queued publish whose policy decision is no longer valid into a [`ClosedPublish`], frees its idempotency keys, and
    /// returns the count. `is_valid` is called in order with each public leaf, and with each decision and its audit part. Key grants
    /// stay queued, because other publishes may use them.
    ///
    /// The writer must be stopped.
    pub fn take_back_publishes(&self, mut is_valid: impl FnMut(&Entry, Option<&AuditPart>) -> bool) -> Result<usize> {
        let queued = self.load_queued_appends()?;
        let (_commit, mut batch) = self.db.begin_commit();
        let mut cancelled = 0;

        for (row, DurableAppend { urgent, leaves }) in queued {
            let (invalid, remaining) = partition_by_validity(leaves, &mut is_valid);
            if !invalid.is_empty() || remaining.is_empty() {
                put_or_delete_queue_row(&mut batch, row, urgent, remaining);
            }

            for leaf in invalid {
                cancelled += usize::from(is_decision(&leaf));
                // A history release has no object to keep, and the hub repeats it by itself.
                if leaf.object.is_some() {
                    keep_as_closed_publish(&mut batch, leaf)?;
                } else {
                    discard_leaves_keeping_objects(&mut batch, vec![leaf])?;
                }
            }
        }

        if cancelled > 0 {
            batch.commit()?;
        }
        Ok(cancelled)
    }
}

/// Splits queued leaves into those of the publishes that `is_valid` no longer allows, and the others.
///
/// A publish is one leaf with the policy's decision, followed by the leaves that this decision permitted. They go
/// together, except for those such as key grants, which other publishes may use.
fn partition_by_validity(
    leaves: Vec<PreparedLeaf>,
    is_valid: &mut dyn FnMut(&Entry, Option<&AuditPart>) -> bool,
) -> (Vec<PreparedLeaf>, Vec<PreparedLeaf>) {
    // The verdict on the latest decision, which applies to all leaves up to the next one.
    let mut is_cancelled = false;
    leaves.into_iter().partition(|leaf| {
        if is_decision(leaf) {
            is_cancelled = !is_valid(&leaf.entry, leaf.audit.as_ref());
        } else if leaf.entry.opening.is_some() {
            // A public leaf, such as a change of policy, can affect later verdicts. The answer for it is ignored.
            is_valid(&leaf.entry, leaf.audit.as_ref());
        }
        is_cancelled && (leaf.object.is_some() || leaf.publish_key.is_some())
    })
}

/// A decision either carries the published document, or releases an earlier one.
fn is_decision(leaf: &PreparedLeaf) -> bool {
    leaf.object.is_some() || is_history_release(leaf)
}

/// A history release has an idempotency key instead of an object.
fn is_history_release(leaf: &PreparedLeaf) -> bool {
    leaf.publish_key.is_some()
        && leaf.opening.as_ref().is_some_and(|opening| ReleaseShare::decode(&opening.share).is_ok())
}
