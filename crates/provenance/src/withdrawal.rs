//! The writes of a withdrawal. Each is one synced batch, so that a hub's receipts always match its actions.

use crate::db::Batch;
use crate::error::Result;
use crate::objects::put_status;
use crate::queues::statements;
use crate::record::{ObjectRef, ObjectStatus};
use crate::schema::{Cf, Key};
use crate::store::Store;

/// Up to this many erased objects are compacted away at once. More are left to the background compaction: their keys are gone.
const COMPACTED_AT_ONCE_MAX: usize = 16;

/// Changes that become durable together.
#[derive(Debug, Default)]
pub struct WithdrawalBatch {
    /// New statuses of objects.
    pub standings: Vec<(ObjectRef, ObjectStatus)>,
    /// Objects to destroy, as [`Objects::erase_object`](crate::objects::Objects::erase_object) does.
    pub erased: Vec<ObjectRef>,
    /// Cursors to set or, without a value, to delete.
    pub cursors: Vec<(String, Option<Vec<u8>>)>,
    /// Encoded receipts to log in the next time-slot leaf.
    pub statements: Vec<Vec<u8>>,
}

impl WithdrawalBatch {
    const fn is_empty(&self) -> bool {
        self.standings.is_empty() && self.erased.is_empty() && self.cursors.is_empty() && self.statements.is_empty()
    }
}

impl Store {
    /// Destroys the data keys of the erased objects, then writes everything else in one batch, unless there is nothing.
    ///
    /// # Errors
    /// An I/O or database error; the call can be repeated.
    pub fn update(&self, update: WithdrawalBatch) -> Result<()> {
        if update.is_empty() {
            return Ok(());
        }

        let (commit, mut batch) = self.db.begin_commit();
        for (object, status) in update.standings {
            if let Some((key, record)) = self.catalog.read_stored_record(&object)? {
                put_status(&mut batch, &key, record, status)?;
            }
        }

        // This destroys the keys at once, so no receipt is stored for an object that can still be read.
        let erased = self.erase_objects(&mut batch, &update.erased)?;

        self.cursors.put_changes(&mut batch, &update.cursors)?;
        statements::enqueue_statements(&mut batch, update.statements)?;
        batch.commit()?;

        // An observer may use the store, so the lock is released first.
        drop(commit);
        self.cursors.notify_observer(&update.cursors);

        if erased.len() <= COMPACTED_AT_ONCE_MAX {
            for key in erased {
                self.db.compact(Cf::Payload, key.as_ref());
                self.db.compact(Cf::Object, key.as_ref());
            }
        }
        Ok(())
    }

    /// Destroys the objects' data keys, and adds the deletion of their content to `batch`. Returns the row keys of
    /// those that had content.
    fn erase_objects(&self, batch: &mut Batch<'_>, objects: &[ObjectRef]) -> Result<Vec<Key>> {
        let mut rows = Vec::new();
        let mut data_keys = Vec::new();
        for object in objects {
            if let Some((key, record)) = self.catalog.read_stored_record(object)?
                && record.data_key.is_some()
            {
                data_keys.extend(self.objects.find_data_key_to_destroy(key.as_ref(), &record)?);
                self.objects.delete_content(batch, object)?;
                rows.push(key);
            }
        }

        if !data_keys.is_empty() {
            self.keys.data_keys()?.destroy(&data_keys)?;
        }
        Ok(rows)
    }
}
