//! The own log after its disk was restored from a backup: what was persisted and never signed goes back into the durable
//! queue, and what peers hold of the log takes its place.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::record::AuditPart;
use zeroize::Zeroizing;

use crate::db::{Batch, decode_row, next_number};
use crate::error::{Result, StoreError};
use crate::logs::Logs;
use crate::objects::put_objects;
use crate::own_log::{CLOSED, Intake, PreparedLeaf, PublishKey, PublishState, Taken, pending_key, put_companions};
use crate::queues::{Delivery, delivery_number, statements};
use crate::record::{ObjectRecord, QueueNumber};
use crate::schema::{Cf, Key, LocalLog, last_number};
use crate::store::Store;

/// What became of the durable queue after the log was pulled back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Settled {
    /// Appends that the recovered log holds already, or a part of them.
    pub found: usize,
    /// Appends that are still to be written.
    pub waiting: usize,
}

/// A publish that a closed generation of the log did not keep: what is needed to make it again.
#[derive(Debug)]
pub struct ClosedPublish {
    /// The own copy of the object, as it was stored.
    pub object: Zeroizing<Vec<u8>>,
    /// Audit part of its RELEASE: to whom it was addressed.
    pub audit: AuditPart,
}

/// Cursor that is set while nothing on this disk tells how large the own log is: no writer starts before enough hubs were
/// asked.
pub const OWN_LOG_LOST: &str = "own-log/lost";

impl Store {
    /// Ends a generation of the own log at a size: what stands behind it and what waits in the durable queue belongs to a log
    /// that nobody will continue. Publishes among it are kept as [`ClosedPublish`], their idempotency keys become free.
    ///
    /// No writer may run. Repeating it is harmless.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows, or the database's.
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
                batch.put_row(Cf::Intake, Key::number(CLOSED | next), &Intake { urgent: false, leaves: vec![leaf] });
                next += 1;
            } else {
                leaf.let_go(&mut batch);
            }
        }
        batch.put(Cf::Meta, Key::bytes(b"intake"), next.to_be_bytes());
        self.logs.cut_heads(&mut batch, number, first)?;
        if first < end {
            self.logs.cut_bundles(&mut batch, number, first.0..end.0)?;
            let edges = self.logs.edges(number)?.cut(&self.db, &mut batch, number, first)?;
            batch.delete(Cf::Head, pending_key(number));
            batch.commit()?;
            self.logs.set_edges(number, edges);
        } else {
            batch.commit()?;
        }
        Ok(end.0 - first.0)
    }

    /// Numbers of the publishes of closed generations that are to be made again, oldest first.
    pub fn closed_publishes(&self) -> Result<Vec<QueueNumber>> {
        let start = Key::number(CLOSED);
        let rows = self.db.scan(Cf::Intake, &[], Some(start.as_ref()));
        rows.map(|row| Ok(QueueNumber(last_number(&row?.0).unwrap_or_default()))).collect()
    }

    /// One of them.
    ///
    /// # Errors
    /// [`crate::StoreError::DataKeys`] if its object cannot be opened, [`crate::StoreError::Inconsistent`] if it is damaged or
    /// not there, or the database's.
    pub fn closed_publish(&self, number: QueueNumber) -> Result<ClosedPublish> {
        let row: Option<Intake> = self.db.get_row(Cf::Intake, Key::number(number.0))?;
        let leaf = row.and_then(|mut intake| intake.leaves.pop());
        let inconsistent = || StoreError::Inconsistent { what: "closed publish" };
        let (audit, object) = leaf.map_or((None, None), |leaf| (leaf.audit, leaf.object));
        let object = object.ok_or_else(inconsistent)?;
        let payload = self.objects.open_object(object)?;
        Ok(ClosedPublish { object: payload, audit: audit.ok_or_else(inconsistent)? })
    }

    /// Drops a closed publish that was made again.
    pub fn finish_closed_publish(&self, number: QueueNumber) -> Result<()> {
        let mut batch = self.db.batch();
        if let Some(row) = self.db.get_row::<Intake>(Cf::Intake, Key::number(number.0))? {
            row.leaves.iter().for_each(|leaf| leaf.let_go(&mut batch));
        }
        batch.delete(Cf::Intake, Key::number(number.0));
        batch.commit()
    }

    /// Whether the newest verified note of the own log covers other leaves than are here and no head is pending: pulling the
    /// log back was begun and is not complete, and no writer may start.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`] or the database's.
    pub fn is_incomplete(&self, log: &LogId) -> Result<bool> {
        let signed = self.logs.head(log)?.map_or(TreeSize(0), |head| head.head.size);
        Ok(self.logs.log_size(log)? != signed && self.pending_row(self.logs.number(log)?)?.is_none())
    }

    /// Cuts what was persisted and never signed off the own log and queues it again, before all that came since, under its
    /// idempotency keys, in one synced batch. The pending head is gone then and can never be signed. Returns how many leaves were cut.
    ///
    /// No writer may run.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`], [`crate::StoreError::Inconsistent`] for damaged rows, or the database's.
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
        let mut taken: BTreeMap<LeafIndex, Taken> =
            pending.taken.into_iter().flatten().map(|taken| (taken.index, taken)).collect();
        let mut leaves = Vec::with_capacity(entries.len());
        for (index, entry) in (first.0..).map(LeafIndex).zip(entries) {
            // The heartbeat makes new ones, over newer heads.
            let wanted = entry.leaf.kind != LeafKind::Heads;
            let leaf = self.take_leaf(&mut batch, number, index, entry, taken.remove(&index))?;
            let deliveries = deliveries.remove(&index).unwrap_or_default();
            leaves.extend(wanted.then_some(PreparedLeaf { deliveries, ..leaf }));
        }
        if !leaves.is_empty() {
            let urgent = leaves.iter().any(|leaf| leaf.entry.leaf.flags.urgent);
            let mut row = next_number(&mut batch, "intake")?;
            batch.put_row(Cf::Intake, Key::number(row), &Intake { urgent, leaves });
            for (old, intake) in since {
                row += 1;
                batch.delete(Cf::Intake, Key::number(old));
                batch.put_row(Cf::Intake, Key::number(row), &intake);
            }
            batch.put(Cf::Meta, Key::bytes(b"intake"), (row + 1).to_be_bytes());
        }
        self.logs.cut_bundles(&mut batch, number, first.0..end.0)?;
        let edges = self.logs.edges(number)?.cut(&self.db, &mut batch, number, TreeSize(first.0))?;
        batch.delete(Cf::Head, pending_key(number));
        batch.commit()?;
        self.logs.set_edges(number, edges);
        Ok(end.0 - first.0)
    }

    /// Compares the durable queue with the recovered log: appends that are in it get their openings, objects and keys back
    /// at their place, and so does nothing else. Leaves that would open an empty log are dropped.
    ///
    /// # Errors
    /// [`crate::StoreError::UnknownLog`] or the database's.
    pub fn settle_queue(&self, log: &LogId) -> Result<Settled> {
        let mut settled = Settled::default();
        let number = self.logs.number(log)?;
        let is_open = self.logs.log_size(log)? > TreeSize(0);
        for (row, intake) in self.intakes()? {
            let Some(first) = intake.leaves.first() else { continue };
            let opens_log = is_open && first.entry.leaf.kind == LeafKind::Genesis;
            let _commit = self.db.lock_commit();
            let mut batch = self.db.batch();
            let all = intake.leaves.len();
            // What was set aside comes of several callers: another node may have written some of it and not the rest.
            let mut waiting = Vec::new();
            let mut stated = BTreeSet::new();
            for leaf in intake.leaves {
                match self.logs.index_of(log, &leaf.entry.leaf.hash())? {
                    Some(index) => {
                        put_objects(&mut batch, leaf.object.as_ref().map(|object| (number, index, object)).as_slice())?;
                        put_companions(&mut batch, number, index, &leaf)?;
                        stated.extend(leaf.statements);
                    }
                    // The log has a beginning; whoever repeats this one hears so.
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
            match waiting.is_empty() {
                true => batch.delete(Cf::Intake, Key::number(row)),
                false => {
                    batch.put_row(Cf::Intake, Key::number(row), &Intake { urgent: intake.urgent, leaves: waiting })
                }
            }
            batch.commit()?;
        }
        Ok(settled)
    }

    /// Takes those publishes out of the durable queue whose decision does not stand where it would come in the log, and keeps each as
    /// a [`ClosedPublish`]; their idempotency keys become free. `stands` sees every decision with its table, and every public leaf
    /// before and behind it. Grants stay: other publishes may use their keys. Returns how many were taken.
    ///
    /// No writer may run.
    pub fn take_back_publishes(&self, mut stands: impl FnMut(&Entry, Option<&AuditPart>) -> bool) -> Result<usize> {
        let queued = self.intakes()?;
        let _commit = self.db.lock_commit();
        let mut batch = self.db.batch();
        let mut next = next_number(&mut batch, "intake")?;
        let mut taken = 0;
        for (row, Intake { urgent, leaves }) in queued {
            let all = leaves.len();
            let mut staying = Vec::with_capacity(all);
            // A decision comes before the views that it permits.
            let mut falls = false;
            for leaf in leaves {
                let is_decision = leaf.object.is_some();
                if is_decision || leaf.entry.opening.is_some() {
                    let stands = stands(&leaf.entry, leaf.audit.as_ref());
                    falls = if is_decision { !stands } else { falls };
                }
                match leaf.publish_key {
                    _ if falls && is_decision => {
                        let row = Key::number(CLOSED | next);
                        batch.put_row(Cf::Intake, row, &Intake { urgent: false, leaves: vec![leaf] });
                        (next, taken) = (next + 1, taken + 1);
                    }
                    Some(key) if falls => {
                        batch.delete(Cf::PublishKey, key.0);
                        leaf.let_go(&mut batch);
                    }
                    _ => staying.push(leaf),
                }
            }
            match staying.len() {
                0 => batch.delete(Cf::Intake, Key::number(row)),
                some if some < all => batch.put_row(Cf::Intake, Key::number(row), &Intake { urgent, leaves: staying }),
                _ => {}
            }
        }
        if taken > 0 {
            batch.put(Cf::Meta, Key::bytes(b"intake"), next.to_be_bytes());
            batch.commit()?;
        }
        Ok(taken)
    }

    /// A stored leaf as it was prepared, out of every index. Its envelope stays: it is found by its header's digest.
    fn take_leaf(
        &self,
        batch: &mut Batch<'_>,
        number: LocalLog,
        index: LeafIndex,
        entry: Entry,
        taken: Option<Taken>,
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
        let object = match object {
            Some(object) => self.objects.take_object(batch, &object)?,
            None => None,
        };
        let envelope = None;
        let deliveries = Vec::new();
        let statements = Vec::new();
        Ok(PreparedLeaf { entry, opening, audit, envelope, object, deliveries, publish_key, statements })
    }

    /// What the leaves from `first` on took with them, found by looking through keys and objects.
    pub(crate) fn taken_since(&self, number: LocalLog, first: LeafIndex) -> Result<BTreeMap<LeafIndex, Taken>> {
        let mut out: BTreeMap<LeafIndex, Taken> = BTreeMap::new();
        let empty = |index| Taken { index, publish_key: None, object: None };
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

    /// Deliveries of the leaves of an own log from `first` on, by leaf, out of the outbox.
    pub(crate) fn take_deliveries(
        &self,
        batch: &mut Batch<'_>,
        number: LocalLog,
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
