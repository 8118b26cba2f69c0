//! Durable queues: the inbox, the outbox, receipts (statements) to be logged, and entries that await a deadline or a decision.

pub mod deferred;
mod entries;
pub(crate) mod statements;

use std::sync::Arc;

use cresset_protocol::ids::{HubId, LeafIndex, LogId, UnixSeconds};
use minicbor::{Decode, Encode};

use crate::db::{Db, decode_row_with_key_number, reserve_number};
use crate::error::Result;
use crate::keys::Keys;
use crate::logs::{Logs, inbox};
use crate::objects::Objects;
use crate::schema::{Cf, Key, LogNumber};

pub use crate::logs::inbox::{InboxEntry, InboxWaitReason};
pub use crate::record::{Queue, QueueNumber};
pub use entries::{HeldObjectDecision, NewQueueEntry};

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
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        inbox::remove(&mut batch, &[(self.logs.log_number(log)?, index)])?;
        batch.commit_unsynced()
    }

    /// Inbox entries that are due, by log. `limit` applies per log, so that one stalled log cannot block the others.
    pub fn due_inbox(&self, now: UnixSeconds, limit: usize) -> Result<Vec<(LogId, LeafIndex, InboxEntry)>> {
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
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        let number = reserve_number(&mut batch, "outbox")?;
        batch.put_row(Cf::Outbox, outbox_key(&delivery.to, number), delivery);
        batch.commit()?;
        Ok(QueueNumber(number))
    }

    /// Deliveries to one hub, oldest first, at most `limit`.
    pub fn deliveries_to(&self, hub: &HubId, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        self.read_outbox(hub.as_bytes(), limit)
    }

    /// Like [`Self::deliveries_to`], from the number `first` on.
    pub fn deliveries_from(
        &self,
        hub: &HubId,
        first: QueueNumber,
        limit: usize,
    ) -> Result<Vec<(QueueNumber, Delivery)>> {
        let start = outbox_key(hub, first.0);
        let rows = self.db.scan(Cf::Outbox, hub.as_bytes(), Some(start.as_ref())).take(limit);
        rows.map(|row| decode_row_with_key_number(Cf::Outbox, row?, QueueNumber)).collect()
    }

    /// Counts up to `limit` deliveries, without keeping them in memory.
    pub fn delivery_count(&self, limit: usize) -> Result<u64> {
        self.db.scan(Cf::Outbox, &[], None).take(limit).map(|row| row.map(|_| 1u64)).sum()
    }

    /// All deliveries, by hub, at most `limit`.
    pub fn deliveries(&self, limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        self.read_outbox(&[], limit)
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
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        statements::remove(&mut batch, &numbers.iter().map(|number| number.0).collect())?;
        batch.commit()
    }

    fn read_outbox(&self, prefix: &[u8], limit: usize) -> Result<Vec<(QueueNumber, Delivery)>> {
        let rows = self.db.scan(Cf::Outbox, prefix, None).take(limit);
        rows.map(|row| decode_row_with_key_number(Cf::Outbox, row?, QueueNumber)).collect()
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
