//! Cancels queued publishes whose policy decision is no longer valid.

use cresset_protocol::log::entry::Entry;
use cresset_protocol::log::private::ReleaseShare;
use cresset_protocol::log::record::AuditPart;

use super::put_or_delete_queue_row;
use crate::db::{Batch, reserve_number};
use crate::error::Result;
use crate::own_log::{CLOSED, DurableAppend, PreparedLeaf};
use crate::schema::{Cf, Key};
use crate::store::Store;

impl Store {
    /// Turns each queued publish whose policy decision is no longer valid into a [`ClosedPublish`](super::ClosedPublish), frees its idempotency keys, and
    /// returns the count. `is_valid` is called in order with each public leaf, and with each decision and its audit part. Key grants
    /// stay queued, because other publishes may use them.
    ///
    /// The writer must be stopped.
    pub fn take_back_publishes(&self, mut is_valid: impl FnMut(&Entry, Option<&AuditPart>) -> bool) -> Result<usize> {
        let queued = self.load_queued_appends()?;
        let _commit = self.db.lock_commit();
        let mut batch = self.db.new_batch();
        let mut canceller = PublishCanceller { next_row: reserve_number(&mut batch, "intake")?, cancelled: 0 };

        for (row, DurableAppend { urgent, leaves }) in queued {
            let queued_count = leaves.len();
            let remaining = canceller.cancel_invalid_publishes(&mut batch, leaves, &mut is_valid);
            if remaining.is_empty() || remaining.len() < queued_count {
                put_or_delete_queue_row(&mut batch, row, urgent, remaining);
            }
        }

        if canceller.cancelled > 0 {
            batch.put(Cf::Meta, Key::from_bytes(b"intake"), canceller.next_row.to_be_bytes());
            batch.commit()?;
        }
        Ok(canceller.cancelled)
    }
}

/// Takes publishes out of the durable queue, for [`Store::take_back_publishes`].
struct PublishCanceller {
    /// The next free row of the queue.
    next_row: u64,
    cancelled: usize,
}

impl PublishCanceller {
    /// Cancels the queued publishes that `is_valid` no longer allows, for example because the sharing policy has
    /// changed while they waited. Returns the log entries (leaves) that stay queued.
    ///
    /// In `leaves`, a publish is one entry with the policy's decision, followed by the entries that this decision
    /// permitted. They are cancelled together, except entries such as key grants that other publishes may use.
    fn cancel_invalid_publishes(
        &mut self,
        batch: &mut Batch<'_>,
        leaves: Vec<PreparedLeaf>,
        is_valid: &mut dyn FnMut(&Entry, Option<&AuditPart>) -> bool,
    ) -> Vec<PreparedLeaf> {
        let mut remaining = Vec::with_capacity(leaves.len());
        // The verdict on the latest decision, which applies to all leaves up to the next one.
        let mut is_cancelled = false;
        for leaf in leaves {
            // A decision either carries the published document, or releases earlier ones.
            let is_decision = leaf.object.is_some() || is_history_release(&leaf);
            if is_decision {
                is_cancelled = !is_valid(&leaf.entry, leaf.audit.as_ref());
            } else if leaf.entry.opening.is_some() {
                // Show the callback the public leaves too, such as a change of policy, which can affect its later
                // verdicts. Its answer for these is ignored.
                is_valid(&leaf.entry, leaf.audit.as_ref());
            }

            if is_cancelled {
                // `cancel_or_keep_leaf` hands back a leaf that belongs to no single publish, and so stays queued.
                remaining.extend(self.cancel_or_keep_leaf(batch, leaf));
            } else {
                remaining.push(leaf);
            }
        }
        remaining
    }

    /// Cancels a leaf of an invalid publish. Returns it if it belongs to no publish, and so stays queued.
    fn cancel_or_keep_leaf(&mut self, batch: &mut Batch<'_>, leaf: PreparedLeaf) -> Option<PreparedLeaf> {
        if leaf.object.is_some() {
            // Keep the object in a row that the writer ignores, so that it can be published again.
            put_or_delete_queue_row(batch, CLOSED | self.next_row, false, vec![leaf]);
            self.next_row += 1;
            self.cancelled += 1;
            return None;
        }
        let Some(key) = leaf.publish_key else { return Some(leaf) };

        // A history release is not kept, because the hub repeats it by itself.
        self.cancelled += usize::from(is_history_release(&leaf));
        batch.delete(Cf::PublishKey, key.0);
        leaf.delete_large_values(batch);
        None
    }
}

/// A history release has an idempotency key instead of an object.
fn is_history_release(leaf: &PreparedLeaf) -> bool {
    leaf.publish_key.is_some()
        && leaf.opening.as_ref().is_some_and(|opening| ReleaseShare::decode(&opening.share).is_ok())
}
