//! Recovers this hub's log after a restore. Unsigned leaves return to the durable queue, and the leaves from peers replace them.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::AuditPart;
use zeroize::Zeroizing;

use crate::db::{Batch, decode_row, next_number};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::objects::put_objects;
use crate::own_log::{
    CLOSED, DurableAppend, LeafUndoRecord, PreparedLeaf, PublishKey, PublishState, pending_key, put_leaf_data,
};
use crate::queues::{Delivery, delivery_number, statements};
use crate::record::{ObjectRecord, QueueNumber};
use crate::schema::{Cf, Key, LogNumber, last_number};
use crate::store::Store;

pub use self::QueueReconciliation as Settled; // former name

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
fn put_queued(batch: &mut Batch<'_>, row: u64, urgent: bool, leaves: Vec<PreparedLeaf>) {
    match leaves.is_empty() {
        true => batch.delete(Cf::Intake, Key::number(row)),
        false => batch.put_row(Cf::Intake, Key::number(row), &DurableAppend { urgent, leaves }),
    }
}

impl Store {
    /// Ends a generation of this hub's log at `size`, discarding later leaves and the durable queue. Each discarded publish is kept
    /// as a [`ClosedPublish`], and its idempotency key is freed.
    ///
    /// The writer must be stopped. Idempotent.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows.
    pub fn close_generation(&self, log: &LogId, size: TreeSize) -> Result<u64> {
        let number = self.logs.number(log)?;
        let end = self.logs.log_size(log)?;
        let first = size.min(end);
        let mut taken = self.taken_since(number, LeafIndex(first.0))?;
        let entries = self.logs.entries(log, first.0..end.0)?;
        let queued = self.intakes()?;
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        self.take_deliveries(&mut batch, number, LeafIndex(first.0))?;
        let mut leaves = Vec::new();
        for (index, entry) in (first.0..).map(LeafIndex).zip(entries) {
            leaves.push(self.take_leaf(&mut batch, number, index, entry, taken.remove(&index))?);
        }
        for (row, intake) in queued {
            leaves.extend(intake.leaves);
            batch.delete(Cf::Intake, Key::number(row));
        }
        let mut next = next_number(&mut batch, "intake")?;
        for leaf in leaves {
            if let Some(key) = leaf.publish_key {
                batch.delete(Cf::PublishKey, key.0);
            }
            if leaf.object.is_some() {
                put_queued(&mut batch, CLOSED | next, false, vec![leaf]);
                next += 1;
            } else {
                leaf.let_go(&mut batch);
            }
        }
        batch.put(Cf::Meta, Key::bytes(b"intake"), next.to_be_bytes());
        self.logs.cut_heads(&mut batch, number, first)?;
        if first < end {
            self.commit_cut(batch, number, first, end)?;
        } else {
            batch.commit()?;
        }
        Ok(end.0 - first.0)
    }

    /// The queue numbers of publishes that were discarded unsent and must be repeated, oldest first.
    pub fn closed_publishes(&self) -> Result<Vec<QueueNumber>> {
        let start = Key::number(CLOSED);
        let rows = self.db.scan(Cf::Intake, &[], Some(start.as_ref()));
        rows.map(|row| Ok(QueueNumber(last_number(&row?.0).unwrap_or_default()))).collect()
    }

    /// Loads a discarded publish, so that it can be repeated.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if it cannot be decrypted, [`crate::StoreError::Inconsistent`] if it is damaged or missing.
    pub fn closed_publish(&self, number: QueueNumber) -> Result<ClosedPublish> {
        let row: Option<DurableAppend> = self.db.get_row(Cf::Intake, Key::number(number.0))?;
        let leaf = row.and_then(|mut intake| intake.leaves.pop());
        let inconsistent = || StoreError::Inconsistent { what: "closed publish" };
        let (audit, object) = leaf.map_or((None, None), |leaf| (leaf.audit, leaf.object));
        let object = object.ok_or_else(inconsistent)?;
        let payload = self.objects.open_object(object)?;
        Ok(ClosedPublish { object: payload, audit: audit.ok_or_else(inconsistent)? })
    }

    /// Deletes a discarded publish once it has been repeated.
    pub fn finish_closed_publish(&self, number: QueueNumber) -> Result<()> {
        let mut batch = self.db.batch();
        if let Some(row) = self.db.get_row::<DurableAppend>(Cf::Intake, Key::number(number.0))? {
            row.leaves.iter().for_each(|leaf| leaf.let_go(&mut batch));
        }
        batch.delete(Cf::Intake, Key::number(number.0));
        batch.commit()
    }

    /// Whether recovery of this hub's log is unfinished, so that no writer may start: the newest signed size differs from the
    /// stored size, and no head is pending.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`].
    pub fn is_incomplete(&self, log: &LogId) -> Result<bool> {
        let signed = self.logs.head(log)?.map_or(TreeSize(0), |head| head.head.size);
        Ok(self.logs.log_size(log)? != signed && self.pending_row(self.logs.number(log)?)?.is_none())
    }

    /// Moves unsigned leaves from this hub's log to the front of the durable queue, with their idempotency keys, in one synced
    /// batch. Deletes the pending head, so that it can never be signed. Returns the number of leaves removed.
    ///
    /// The writer must be stopped.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows.
    pub fn set_aside_unsigned(&self, log: &LogId) -> Result<u64> {
        let number = self.logs.number(log)?;
        let Some(pending) = self.pending_row(number)? else { return Ok(0) };
        let first = pending.first;
        let end = self.logs.log_size(log)?;
        let entries = self.logs.entries(log, first.0..end.0)?;
        let since = self.intakes()?;
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        let mut deliveries = self.take_deliveries(&mut batch, number, first)?;
        let mut taken: BTreeMap<LeafIndex, LeafUndoRecord> =
            pending.taken.into_iter().flatten().map(|taken| (taken.index, taken)).collect();
        let mut leaves = Vec::with_capacity(entries.len());
        for (index, entry) in (first.0..).map(LeafIndex).zip(entries) {
            // Confirmations of other logs (HEADS leaves) are not requeued, because newer ones are logged periodically.
            let wanted = entry.leaf.kind != LeafKind::Heads;
            let leaf = self.take_leaf(&mut batch, number, index, entry, taken.remove(&index))?;
            let deliveries = deliveries.remove(&index).unwrap_or_default();
            leaves.extend(wanted.then_some(PreparedLeaf { deliveries, ..leaf }));
        }
        if !leaves.is_empty() {
            let urgent = leaves.iter().any(|leaf| leaf.entry.leaf.flags.urgent);
            let mut row = next_number(&mut batch, "intake")?;
            batch.put_row(Cf::Intake, Key::number(row), &DurableAppend { urgent, leaves });
            for (old, intake) in since {
                row += 1;
                batch.delete(Cf::Intake, Key::number(old));
                batch.put_row(Cf::Intake, Key::number(row), &intake);
            }
            batch.put(Cf::Meta, Key::bytes(b"intake"), (row + 1).to_be_bytes());
        }
        self.commit_cut(batch, number, TreeSize(first.0), end)?;
        Ok(end.0 - first.0)
    }

    /// Commits `batch` together with the truncation of a log from `end` to `size` leaves, which also deletes its pending head.
    fn commit_cut(&self, mut batch: Batch<'_>, log: LogNumber, size: TreeSize, end: TreeSize) -> Result<()> {
        self.logs.cut_bundles(&mut batch, log, size.0..end.0)?;
        let edges = self.logs.edges(log)?.cut(&self.db, &mut batch, log, size)?;
        batch.delete(Cf::Head, pending_key(log));
        batch.commit().map(|()| self.logs.set_edges(log, edges))
    }

    /// Reconciles the durable queue with the recovered log. Queued leaves that the log already has are dequeued, and their
    /// openings, objects and keys are stored at their index. Queued genesis leaves are dropped if the log is not empty.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`].
    pub fn settle_queue(&self, log: &LogId) -> Result<QueueReconciliation> {
        let mut settled = QueueReconciliation::default();
        let number = self.logs.number(log)?;
        let is_open = self.logs.log_size(log)? > TreeSize(0);
        for (row, intake) in self.intakes()? {
            let Some(first) = intake.leaves.first() else { continue };
            let opens_log = is_open && first.entry.leaf.kind == LeafKind::Genesis;
            let _commit = self.db.lock_commit();
            let mut batch = self.db.batch();
            let all = intake.leaves.len();
            // A requeued row combines several appends, and another node may have written only some of them.
            let mut waiting = Vec::new();
            let mut stated = BTreeSet::new();
            for leaf in intake.leaves {
                match self.logs.index_of(log, &leaf.entry.leaf.hash())? {
                    Some(index) => {
                        put_objects(&mut batch, leaf.object.as_ref().map(|object| (number, index, object)).as_slice())?;
                        put_leaf_data(&mut batch, number, index, &leaf)?;
                        stated.extend(leaf.statements);
                    }
                    // The log already has a genesis, so report a retry of this leaf as a duplicate.
                    None if opens_log && leaf.entry.leaf.kind.opening_is_public() => {
                        leaf.publish_key.iter().for_each(|key| {
                            batch.put_row(Cf::PublishKey, key.0, &PublishState::at(number, LeafIndex(0)));
                        });
                    }
                    None => waiting.push(leaf),
                }
            }
            statements::remove(&mut batch, &stated)?;
            settled.waiting += usize::from(!waiting.is_empty());
            if waiting.len() == all {
                continue;
            }
            settled.found += 1;
            put_queued(&mut batch, row, intake.urgent, waiting);
            batch.commit()?;
        }
        Ok(settled)
    }

    /// Turns each queued publish whose policy decision is no longer valid into a [`ClosedPublish`], frees its idempotency keys, and
    /// returns the count. `stands` is called in order with each public leaf, and with each decision and its audit part. Key grants
    /// stay queued, because other publishes may use them.
    ///
    /// The writer must be stopped.
    pub fn take_back_publishes(&self, mut stands: impl FnMut(&Entry, Option<&AuditPart>) -> bool) -> Result<usize> {
        let queued = self.intakes()?;
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        let mut next = next_number(&mut batch, "intake")?;
        let mut taken = 0;
        for (row, DurableAppend { urgent, leaves }) in queued {
            let all = leaves.len();
            let mut staying = Vec::with_capacity(all);
            // Whether the last policy decision is no longer valid. The leaves that it permitted follow it, and are dropped too.
            let mut falls = false;
            for leaf in leaves {
                // A history release has a key instead of an object. It is dropped, because the hub repeats it by itself.
                let is_history = leaf.publish_key.is_some()
                    && leaf.opening.as_ref().is_some_and(|opening| ReleaseShare::decode(&opening.share).is_ok());
                let is_decision = leaf.object.is_some() || is_history;
                if is_decision || leaf.entry.opening.is_some() {
                    let stands = stands(&leaf.entry, leaf.audit.as_ref());
                    falls = if is_decision { !stands } else { falls };
                }
                match leaf.publish_key {
                    _ if falls && leaf.object.is_some() => {
                        put_queued(&mut batch, CLOSED | next, false, vec![leaf]);
                        (next, taken) = (next + 1, taken + 1);
                    }
                    Some(key) if falls => {
                        taken += usize::from(is_history);
                        batch.delete(Cf::PublishKey, key.0);
                        leaf.let_go(&mut batch);
                    }
                    _ => staying.push(leaf),
                }
            }
            if staying.is_empty() || staying.len() < all {
                put_queued(&mut batch, row, urgent, staying);
            }
        }
        if taken > 0 {
            batch.put(Cf::Meta, Key::bytes(b"intake"), next.to_be_bytes());
            batch.commit()?;
        }
        Ok(taken)
    }

    /// Unindexes a stored leaf and returns it in prepared form. Its envelope stays, because that is keyed by header digest.
    fn take_leaf(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        index: LeafIndex,
        entry: Entry,
        taken: Option<LeafUndoRecord>,
    ) -> Result<PreparedLeaf> {
        let key = Key::leaf(number, index);
        let opening = if entry.opening.is_some() { None } else { self.db.get_row(Cf::Opening, &key)? };
        let audit = self.db.get_row(Cf::Audit, &key)?;
        batch.delete(Cf::Opening, &key);
        batch.delete(Cf::Audit, &key);
        Logs::delete_indexes(batch, number, index, &entry.leaf);
        let (publish_key, object) = taken.map_or((None, None), |taken| (taken.publish_key, taken.object));
        if let Some(key) = &publish_key {
            batch.put_row(Cf::PublishKey, key.0, &PublishState::QUEUED);
        }
        let object = object.map_or(Ok(None), |object| self.objects.take_object(batch, &object))?;
        let envelope = None;
        let deliveries = Vec::new();
        let statements = Vec::new();
        Ok(PreparedLeaf { entry, opening, audit, envelope, object, deliveries, publish_key, statements })
    }

    /// Finds the idempotency keys and objects of the leaves from `first` on, by a full scan.
    pub(crate) fn taken_since(
        &self,
        number: LogNumber,
        first: LeafIndex,
    ) -> Result<BTreeMap<LeafIndex, LeafUndoRecord>> {
        let mut out: BTreeMap<LeafIndex, LeafUndoRecord> = BTreeMap::new();
        let empty = |index| LeafUndoRecord { index, publish_key: None, object: None };
        for row in self.db.scan(Cf::PublishKey, &[], None) {
            let (key, value) = row?;
            let state: PublishState = decode_row(Cf::PublishKey, &value)?;
            let key = <[u8; 32]>::try_from(&*key).map(PublishKey);
            let index = state.index.filter(|index| *index >= first && state.log == Some(number.0));
            if let (Some(index), Ok(key)) = (index, key) {
                out.entry(index).or_insert_with(|| empty(index)).publish_key = Some(key);
            }
        }
        for row in self.db.scan(Cf::Object, &[], None) {
            let record: ObjectRecord = decode_row(Cf::Object, &row?.1)?;
            let index = record.object.index;
            if index >= first && self.logs.number(&record.object.log).is_ok_and(|of| of == number) {
                out.entry(index).or_insert_with(|| empty(index)).object = Some(record.object);
            }
        }
        Ok(out)
    }

    /// Removes the deliveries of the leaves from `first` on from the outbox, and returns them by leaf.
    pub(crate) fn take_deliveries(
        &self,
        batch: &mut Batch<'_>,
        number: LogNumber,
        first: LeafIndex,
    ) -> Result<BTreeMap<LeafIndex, Vec<Delivery>>> {
        let of_these = delivery_number(number, first, 0)..delivery_number(number, LeafIndex(u64::MAX), 0);
        let mut out: BTreeMap<LeafIndex, Vec<Delivery>> = BTreeMap::new();
        for row in self.db.scan(Cf::Outbox, &[], None) {
            let (key, value) = row?;
            let delivery: Delivery = decode_row(Cf::Outbox, &value)?;
            let is_one = last_number(&key).is_some_and(|number| of_these.contains(&number));
            if let Some(index) = delivery.index.filter(|_| is_one) {
                batch.delete(Cf::Outbox, &key);
                out.entry(index).or_default().push(Delivery { index: None, ..delivery });
            }
        }
        Ok(out)
    }
}
