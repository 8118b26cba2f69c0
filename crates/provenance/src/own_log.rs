//! The writer's storage operations on this hub's log: flushes, checkpoints, the durable queue, and loading state at start-up.

use cresset_protocol::ids::{LeafIndex, LogId, TreeSize};
use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::leaf::LeafKind;
use cresset_protocol::log::merkle::Frontier;
use cresset_protocol::log::record::{AuditPart, Opening};
use cresset_protocol::log::writer::{Head, Lane, UnsignedHead};
use minicbor::{Decode, Encode};

use crate::db::{Batch, PiecesRef, StoredBytes, decode_row, reserve_number};
use crate::envelopes::Envelopes;
use crate::error::{Result, StoreError};
use crate::logs::{HEAD_PENDING, Logs, StoredHead};
use crate::objects::{EncryptedObject, put_objects};
use crate::queues::{Delivery, compute_leaf_outbox_number, outbox_key, statements};
use crate::record::ObjectRef;
use crate::schema::{Cf, Key, LogNumber, parse_trailing_number};
use crate::store::Store;

/// The idempotency key of a publish: a digest over object, version and view, chosen by the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Encode, Decode)]
#[cbor(transparent)]
pub struct PublishKey(#[cbor(with = "minicbor::bytes")] pub [u8; 32]);

/// The state of a leaf that has a [`PublishKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Encode, Decode)]
#[cbor(map)]
pub struct PublishState {
    /// The leaf index, or `None` while the leaf is in the durable queue.
    #[n(0)]
    pub index: Option<LeafIndex>,
    /// Local number of the log in which it has that index.
    #[n(1)]
    pub(crate) log: Option<u32>,
}

impl PublishState {
    pub(crate) const QUEUED: Self = Self { index: None, log: None };

    pub(crate) const fn from_leaf(log: LogNumber, index: LeafIndex) -> Self {
        Self { index: Some(index), log: Some(log.0) }
    }
}

/// A leaf with everything that becomes durable together with it.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct PreparedLeaf {
    #[n(0)]
    pub(crate) entry: Entry,
    #[n(1)]
    pub(crate) opening: Option<Opening>,
    #[n(2)]
    pub(crate) audit: Option<AuditPart>,
    #[n(3)]
    pub(crate) envelope: Option<StoredBytes>,
    #[n(4)]
    pub(crate) object: Option<EncryptedObject>,
    #[n(5)]
    pub(crate) deliveries: Vec<Delivery>,
    #[n(6)]
    pub(crate) publish_key: Option<PublishKey>,
    #[n(7)]
    pub(crate) statements: Vec<u64>,
}

impl PreparedLeaf {
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &PiecesRef> {
        let payload = self.object.as_ref().map(|object| &object.ciphertext);
        self.envelope.iter().chain(payload).filter_map(|held| match held {
            StoredBytes::Whole(_) => None,
            StoredBytes::Pieces(pieces) => Some(pieces),
        })
    }

    /// Deletes the chunked large values of a leaf that will never be appended.
    pub(crate) fn delete_large_values(&self, batch: &mut Batch<'_>) {
        self.pieces().for_each(|pieces| batch.delete_large_value(pieces));
    }
}

/// Leaves of one append in the durable queue.
#[derive(Clone, Debug, Encode, Decode)]
#[cbor(map)]
pub(crate) struct DurableAppend {
    #[n(0)]
    pub(crate) urgent: bool,
    #[n(1)]
    pub(crate) leaves: Vec<PreparedLeaf>,
}

impl DurableAppend {
    pub(crate) fn pieces(&self) -> impl Iterator<Item = &PiecesRef> {
        self.leaves.iter().flat_map(PreparedLeaf::pieces)
    }

    pub(crate) fn lane(&self) -> Lane {
        match self.urgent {
            true => Lane::Urgent,
            false if self.leaves.iter().any(|leaf| leaf.entry.leaf.kind == LeafKind::Policy) => Lane::Barrier,
            false => Lane::Normal,
        }
    }
}

/// The head that was persisted and is not signed yet.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct PendingRow {
    #[n(0)]
    pub(crate) head: Head,
    #[n(1)]
    pub(crate) first: LeafIndex,
    /// `None` if no leaf has an idempotency key or an object.
    #[n(2)]
    pub(crate) taken: Option<Vec<LeafUndoRecord>>,
}

impl PendingRow {
    /// Describes an unsigned flush of `leaves`, with what is needed to undo it.
    fn for_flush(head: Head, first: LeafIndex, leaves: &[&PreparedLeaf]) -> Self {
        let undo_records: Vec<LeafUndoRecord> = (first.0..)
            .zip(leaves)
            .filter_map(|(index, leaf)| LeafUndoRecord::from_leaf(LeafIndex(index), leaf))
            .collect();
        let taken = if undo_records.is_empty() { None } else { Some(undo_records) };
        Self { head, first, taken }
    }
}

/// The idempotency key and object stored with a pending leaf, recorded so that the flush can be undone.
#[derive(Encode, Decode)]
#[cbor(map)]
pub(crate) struct LeafUndoRecord {
    #[n(0)]
    pub(crate) index: LeafIndex,
    #[n(1)]
    pub(crate) publish_key: Option<PublishKey>,
    #[n(2)]
    pub(crate) object: Option<ObjectRef>,
}

impl LeafUndoRecord {
    fn from_leaf(index: LeafIndex, leaf: &PreparedLeaf) -> Option<Self> {
        let object = leaf.object.as_ref().map(|object| ObjectRef { index, ..object.record.object });
        if leaf.publish_key.is_none() && object.is_none() {
            return None;
        }
        Some(Self { index, publish_key: leaf.publish_key, object })
    }
}

/// The state of this hub's log on disk.
pub(crate) struct StoredLogState {
    pub(crate) frontier: Frontier,
    pub(crate) signed: Option<StoredHead>,
    pub(crate) pending: Option<UnsignedHead>,
}

/// Marks queue rows of a closed log generation, which the writer ignores.
pub(crate) const CLOSED: u64 = 1 << 63;

impl Store {
    /// The state of the publish with this idempotency key, if it was accepted.
    pub fn publish_state(&self, key: &PublishKey) -> Result<Option<PublishState>> {
        let state = self.db.get_row(Cf::PublishKey, key.0)?;
        // A duplicate publish is acknowledged based on this read, so check that the row is durably committed.
        if state.is_some() {
            self.db.ensure_reads_were_committed()?;
        }
        Ok(state)
    }

    /// The log and index of the leaf with this idempotency key. `None` if there is none, or while it is queued.
    pub fn published_leaf(&self, key: &PublishKey) -> Result<Option<(LogId, LeafIndex)>> {
        let state: Option<PublishState> = self.db.get_row(Cf::PublishKey, key.0)?;
        Ok(state.and_then(|state| self.logs.find_log_id(LogNumber(state.log?)).zip(state.index)))
    }

    /// Entries of one kind that are durable and have no index yet, oldest first.
    pub fn queued_entries(&self, kind: LeafKind) -> Result<Vec<Entry>> {
        let leaves = self.load_queued_appends()?.into_iter().flat_map(|(_, intake)| intake.leaves);
        Ok(leaves.map(|leaf| leaf.entry).filter(|entry| entry.leaf.kind == kind).collect())
    }

    /// Loads the tree and the heads of this hub's log, and checks that the newest head matches the tree.
    pub(crate) fn load_own_log_state(&self, log: &LogId) -> Result<StoredLogState> {
        let number = self.logs.log_number(log)?;
        let frontier = self.logs.load_edges(number)?.compute_frontier()?;
        let signed = self.logs.head(log)?;
        let pending = match self.read_pending_head(number)? {
            Some(row) => {
                let before = self.logs.tree(log)?.frontier_at(TreeSize(row.first.0))?;
                Some(UnsignedHead { head: row.head, before })
            }
            None => None,
        };

        let newest = pending.as_ref().map(|pending| pending.head).or(signed.as_ref().map(|signed| signed.head));
        let head_matches_tree = match newest {
            Some(head) => head.size == frontier.size() && head.root == frontier.root(),
            None => frontier.size() == TreeSize(0),
        };
        if !head_matches_tree {
            return Err(StoreError::Inconsistent { what: "head of the own log" });
        }
        Ok(StoredLogState { frontier, signed, pending })
    }

    /// Appends a batch of entries (leaves) to this hub's log from index `first` on, in one atomic commit. Such a
    /// batch is called a flush, and is stored before it is signed, so that a crash never loses what we have signed.
    ///
    /// `head` is the resulting size and root hash, which will be signed next. `intakes` are the rows of the on-disk
    /// queue in which the leaves have waited.
    pub(crate) fn commit_unsigned_leaves(
        &self,
        log: &LogId,
        first: LeafIndex,
        leaves: &[&PreparedLeaf],
        head: Head,
        intakes: &[u64],
    ) -> Result<()> {
        let _commit = self.db.lock_commit();
        let number = self.logs.log_number(log)?;
        let mut batch = self.db.new_batch();

        // Extend the Merkle tree. Its right edge gives its size and root, which must be exactly what will be signed.
        let entries: Vec<&Entry> = leaves.iter().map(|leaf| &leaf.entry).collect();
        let edges = self.logs.put_entries(&mut batch, number, first, &entries)?;
        if edges.size() != head.size || edges.compute_frontier()?.root() != head.root {
            return Err(StoreError::RootMismatch { size: head.size });
        }

        // Store what the leaves stand for, such as their records and documents.
        put_leaves_objects_and_data(&mut batch, number, first, leaves)?;

        // What is now in the log leaves its queue in the same commit, so that it is never appended twice. Statements,
        // such as receipts for other hubs, have a queue of their own.
        statements::remove(&mut batch, &leaves.iter().flat_map(|leaf| &leaf.statements).copied().collect())?;
        for intake in intakes {
            batch.delete(Cf::Intake, Key::from_number(*intake));
        }

        // Mark the head as not yet signed, along with what a recovery would need to undo this flush.
        batch.put_row(Cf::Head, pending_head_row_key(number), &PendingRow::for_flush(head, first, leaves));

        // Update the cached edge of the tree only once the commit has succeeded.
        batch.commit()?;
        self.logs.cache_edge_tiles(number, edges);
        Ok(())
    }

    pub(crate) fn commit_signed_head(&self, log: &LogId, note: &StoredHead) -> Result<()> {
        let number = self.logs.log_number(log)?;
        let mut batch = self.db.new_batch();
        Logs::put_head_and_checkpoint(&mut batch, number, note);
        batch.delete(Cf::Head, pending_head_row_key(number));
        batch.commit()
    }

    pub(crate) fn read_pending_head(&self, number: LogNumber) -> Result<Option<PendingRow>> {
        self.db.get_row(Cf::Head, pending_head_row_key(number))
    }

    /// Returns the state of the first idempotency key, if all of them were already accepted.
    pub(crate) fn find_earlier_publish(&self, keys: &[PublishKey]) -> Result<Option<PublishState>> {
        let mut first = None;
        for key in keys {
            // If any view is new, the whole append counts as new.
            let Some(state) = self.publish_state(key)? else { return Ok(None) };
            first = first.or(Some(state));
        }
        Ok(first)
    }

    pub(crate) fn enqueue_append(&self, intake: &DurableAppend) -> Result<u64> {
        let (_commit, mut batch) = self.db.begin_commit();
        let number = reserve_number(&mut batch, "intake")?;
        batch.put_row(Cf::Intake, Key::from_number(number), intake);
        intake.pieces().for_each(|pieces| batch.retain_pieces(pieces));
        for key in intake.leaves.iter().filter_map(|leaf| leaf.publish_key) {
            batch.put_row(Cf::PublishKey, key.0, &PublishState::QUEUED);
        }
        batch.commit()?;
        Ok(number)
    }

    /// Drops queued confirmations of other logs (HEADS leaves) before the writer starts, as they would conflict with newer ones.
    pub(crate) fn delete_queued_log_confirmations(&self) -> Result<()> {
        let mut queued = self.load_queued_appends()?;
        queued.retain(|(_, intake)| intake.leaves.iter().all(|leaf| leaf.entry.leaf.kind == LeafKind::Heads));
        if queued.is_empty() {
            return Ok(());
        }
        self.db.write(|batch| queued.iter().for_each(|(row, _)| batch.delete(Cf::Intake, Key::from_number(*row))))
    }

    pub(crate) fn is_close_queued(&self) -> Result<bool> {
        let is_close = |leaf: &PreparedLeaf| leaf.entry.leaf.kind == LeafKind::Close;
        Ok(self.load_queued_appends()?.iter().any(|(_, intake)| intake.leaves.iter().any(is_close)))
    }

    /// The durably queued appends, oldest first. Excludes those of a closed log generation.
    pub(crate) fn load_queued_appends(&self) -> Result<Vec<(u64, DurableAppend)>> {
        let mut out = Vec::new();
        for row in self.db.scan(Cf::Intake, &[], None) {
            let (key, value) = row?;
            let number = parse_trailing_number(&key).unwrap_or_default();
            if number >= CLOSED {
                break;
            }
            out.push((number, decode_row(Cf::Intake, &value)?));
        }
        Ok(out)
    }
}

/// Writes the objects and all other data of consecutive leaves.
fn put_leaves_objects_and_data(
    batch: &mut Batch<'_>,
    number: LogNumber,
    first: LeafIndex,
    leaves: &[&PreparedLeaf],
) -> Result<()> {
    let with_envelope = leaves.iter().filter(|leaf| leaf.envelope.is_some());
    batch.cache_keys_without_pieces(Cf::Envelope, with_envelope.map(|leaf| leaf.entry.leaf.binding))?;

    let mut objects = Vec::new();
    for (index, leaf) in (first.0..).zip(leaves) {
        if let Some(object) = &leaf.object {
            objects.push((number, LeafIndex(index), object));
        }
    }
    put_objects(batch, &objects)?;

    for (index, leaf) in (first.0..).zip(leaves) {
        put_leaf_data(batch, number, LeafIndex(index), leaf)?;
    }
    Ok(())
}

/// Stores the data that accompanies the entry (leaf) at `index` of this hub's log. The leaf itself reveals no content,
/// and each of these parts is optional.
///
/// The caller stores the published document (the leaf's object), and removes the statements that the leaf covers
/// from their queue.
pub(crate) fn put_leaf_data(
    batch: &mut Batch<'_>,
    number: LogNumber,
    index: LeafIndex,
    leaf: &PreparedLeaf,
) -> Result<()> {
    // The private record behind the leaf (its opening), and further data for auditors, are stored by position.
    let key = Key::from_leaf(number, index);
    if let Some(opening) = &leaf.opening {
        batch.put_row(Cf::Opening, &key, opening);
    }
    if let Some(audit) = &leaf.audit {
        batch.put_row(Cf::Audit, &key, audit);
    }

    // The encrypted message for other hubs is stored by its header's digest, which is the leaf's `binding`.
    if let Some(envelope) = &leaf.envelope {
        Envelopes::put_own_envelope(batch, leaf.entry.leaf.binding, envelope)?;
    }

    // Queue the direct deliveries to single hubs. They were prepared before the leaf had an index, so fill it in.
    for (row, delivery) in (0u64..).zip(&leaf.deliveries) {
        let delivery = Delivery { index: Some(index), ..delivery.clone() };
        batch.put_row(Cf::Outbox, outbox_key(&delivery.to, compute_leaf_outbox_number(number, index, row)), &delivery);
    }

    // Point the idempotency key at the leaf, so that a retried publish finds it instead of appending another.
    if let Some(publish_key) = &leaf.publish_key {
        batch.put_row(Cf::PublishKey, publish_key.0, &PublishState::from_leaf(number, index));
    }
    Ok(())
}

pub(crate) fn pending_head_row_key(number: LogNumber) -> Key {
    Key::from_log(number).append_byte(HEAD_PENDING)
}
