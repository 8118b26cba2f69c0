//! The writes with which a restored hub rebuilds the rows of its own publishes.

use cresset_protocol::ids::{LeafIndex, LogId, ObjectUuid, ObjectVersion, UnixSeconds};

use crate::catalog::{ChangeKind, feed};
use crate::error::{Result, StoreError};
use crate::objects::{delete_record_and_derived_rows, put_objects};
use crate::own_log::{PublishKey, PublishState};
use crate::record::{ObjectRecord, ObjectRef, ObjectStatus, object_time_index_key};
use crate::schema::{Cf, Key};
use crate::store::Store;

impl Store {
    /// The records of one version as they are stored, by log and leaf. They have no titles.
    pub fn version_records(&self, uuid: &ObjectUuid, version: ObjectVersion) -> Result<Vec<ObjectRecord>> {
        let prefix = Key::from_bytes(uuid.as_bytes()).append_number(version.0);
        self.db.scan_rows(Cf::Object, prefix.as_ref(), None).collect()
    }

    /// Stores a record for which [`ObjectRecord::is_content_lost`] holds, unless its leaf has a record already.
    pub fn put_lost_version(&self, record: ObjectRecord) -> Result<()> {
        let record = ObjectRecord { standing: ObjectStatus::Own, data_key: None, units: 0, ..record };
        let key = self.logs.object_key(&record.object)?;

        let _commit = self.db.lock_commit();
        if self.db.contains(Cf::Object, &key)? {
            return Ok(());
        }

        let mut batch = self.db.new_batch();
        batch.put(Cf::ObjectByTime, object_time_index_key(&key, &record), []);
        batch.put_row(Cf::Object, &key, &record);
        // Followers learn both that the version exists, and that it is not served.
        let changes = [ChangeKind::Stored, ChangeKind::Withdrawn].map(|kind| (kind, &key, record.stored));
        feed::append_changes(&mut batch, &changes)?;
        batch.commit()
    }

    /// Moves a view that a peer gave back to the RELEASE leaf of the same log, and destroys any copy there. The moved copy keeps its
    /// data key, and is unindexed.
    ///
    /// # Errors
    /// [`StoreError::PayloadLost`] if the view has no content.
    pub fn move_to_release(&self, view: &ObjectRef, release: LeafIndex, now: UnixSeconds) -> Result<()> {
        let target = self.logs.object_key(&ObjectRef { index: release, ..*view })?;

        let (_commit, mut batch) = self.db.begin_commit();
        let mut moved = self.objects.take_object(&mut batch, view)?.ok_or(StoreError::PayloadLost)?;
        moved.record.header = None;
        moved.record.stored = now;
        // The entry of a large object refers to rows of its term table, which do not move.
        moved.entry = None;

        if let Some(replaced) = self.db.get_row::<ObjectRecord>(Cf::Object, &target)? {
            self.destroy_data_key(&target, &replaced)?;
            delete_record_and_derived_rows(&mut batch, &target, &replaced)?;
        }

        put_objects(&mut batch, &[(self.logs.log_number(&view.log)?, release, &moved)])?;
        batch.commit()
    }

    /// Destroys a redundant copy together with its record. Unlike an erasure, this does not affect other copies of the version.
    pub fn remove_redundant_copy(&self, copy: &ObjectRef) -> Result<()> {
        let key = self.logs.object_key(copy)?;

        let _commit = self.db.lock_commit();
        let Some(record) = self.db.get_row::<ObjectRecord>(Cf::Object, &key)? else { return Ok(()) };

        // After a crash, a record whose key is destroyed counts as erased. Only a dropped one then leaves the version served.
        let dropped = ObjectRecord { standing: ObjectStatus::Dropped, ..record.clone() };
        self.db.write(|batch| batch.put_row(Cf::Object, &key, &dropped))?;
        self.destroy_data_key(&key, &record)?;

        let mut batch = self.db.new_batch();
        batch.delete_stored_bytes(Cf::Payload, &key)?;
        delete_record_and_derived_rows(&mut batch, &key, &record)?;
        batch.commit()
    }

    /// Records the idempotency key of a logged leaf, unless the key is in use. Not synced.
    pub fn restore_publish_key(&self, key: &PublishKey, log: &LogId, index: LeafIndex) -> Result<()> {
        let state = PublishState::from_leaf(self.logs.log_number(log)?, index);

        let _commit = self.db.lock_commit();
        if self.db.contains(Cf::PublishKey, key.0)? {
            return Ok(());
        }

        self.db.write_unsynced(|batch| batch.put_row(Cf::PublishKey, key.0, &state))
    }

    fn destroy_data_key(&self, key: &Key, record: &ObjectRecord) -> Result<()> {
        if let Some(id) = self.objects.find_data_key_to_destroy(key.as_ref(), record)? {
            self.keys.data_keys()?.destroy(&[id])?;
        }
        Ok(())
    }
}
