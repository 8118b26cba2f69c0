//! Leaves whose objects this version cannot read. They wait outside the inbox, which is scanned every second, until the next start.
//!
//! The marks are rows of the cursor family, so that the schema stays the same.

use cresset_protocol::ids::{LeafIndex, LogId};

use crate::error::Result;
use crate::logs::inbox;
use crate::queues::Queues;
use crate::schema::{Cf, Key, parse_trailing_number};

const PREFIX: &[u8] = b"deferred/";

/// How a deferred envelope is retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeferredRetry {
    /// Its leaf is put back into the inbox.
    Inbox,
    /// Its sender keeps it, and delivers it again.
    Delivery,
}

impl Queues {
    /// Takes a leaf out of the inbox and marks it as deferred. Not synced: losing this only means one more try.
    pub fn defer(&self, log: &LogId, index: LeafIndex, retry: DeferredRetry) -> Result<()> {
        let number = self.logs.log_number(log)?;
        let leaf = Key::from_leaf(number, index);
        let (_commit, mut batch) = self.db.begin_commit();
        batch.put(Cf::Cursor, Key::from_bytes(PREFIX).append(leaf.as_ref()), [u8::from(retry == DeferredRetry::Inbox)]);
        inbox::remove(&mut batch, &[(number, index)])?;
        batch.commit_unsynced()
    }

    /// Counts deferred leaves, up to `limit`.
    pub fn deferred_count(&self, limit: usize) -> Result<u64> {
        self.db.count(Cf::Cursor, PREFIX, limit)
    }

    /// The first `limit` deferred leaves of a log.
    pub fn list_deferred(&self, log: &LogId, limit: usize) -> Result<Vec<LeafIndex>> {
        let prefix = Key::from_bytes(PREFIX).append(Key::from_log(self.logs.log_number(log)?).as_ref());
        let rows = self.db.scan(Cf::Cursor, prefix.as_ref(), None).take(limit);
        rows.map(|row| Ok(LeafIndex(parse_trailing_number(&row?.0).unwrap_or(0)))).collect()
    }

    /// Resumes up to `limit` deferred leaves and returns the count. Those with [`DeferredRetry::Inbox`] go back into the inbox.
    pub fn resume_deferred(&self, limit: usize) -> Result<usize> {
        let mut batch = self.db.new_batch();
        let mut count = 0;
        for row in self.db.scan(Cf::Cursor, PREFIX, None).take(limit) {
            let (key, is_for_inbox) = row?;
            if *is_for_inbox == [1]
                && let Some(leaf) = key.strip_prefix(PREFIX)
            {
                inbox::requeue(&mut batch, leaf);
            }
            batch.delete(Cf::Cursor, &key);
            count += 1;
        }
        if count > 0 {
            batch.commit_unsynced()?;
        }
        Ok(count)
    }

    /// Requeues another hub's leaf whose object was rejected, and deletes its commitment opening so that it is processed again.
    pub fn reopen_refused(&self, log: &LogId, index: LeafIndex) -> Result<()> {
        let leaf = Key::from_leaf(self.logs.log_number(log)?, index);
        let mut batch = self.db.new_batch();
        batch.delete(Cf::Opening, &leaf);
        inbox::requeue(&mut batch, &leaf);
        batch.commit_unsynced()
    }
}
