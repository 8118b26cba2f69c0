//! Counts other hubs' data, and destroys it when this hub leaves the consortium. The public logs are kept.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::{HubId, LeafIndex, LogId, NodeHash};
use cresset_protocol::log::record::Opening;

use crate::db::decode_row;
use crate::envelopes::{EnvelopeRetention, StatusRow, delete_envelope};
use crate::erasure::DataKeyId;
use crate::error::Result;
use crate::queues::statements;
use crate::record::{ObjectRecord, Queue, QueueNumber};
use crate::schema::{Cf, Key, parse_trailing_number};
use crate::store::Store;

const ROWS_PER_BATCH: usize = 1_024;

/// Counts of the stored data that belongs to other hubs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ForeignDataCounts {
    /// Objects whose content is here, by the hub that published them.
    pub objects: BTreeMap<HubId, u64>,
    /// Encrypted envelopes kept for relaying.
    pub envelopes: u64,
    /// Encrypted backups of other hubs' private log records.
    pub backups: u64,
    /// Group keys received from other hubs to decrypt their envelopes.
    pub audience_keys: u64,
}

/// What to do with another hub's object when leaving the consortium.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ObjectDisposition {
    /// Destroy the object, and queue this receipt for the log's next time-slot leaf.
    Destroyed(Vec<u8>),
    /// Keep the object, and queue this receipt for the log's next time-slot leaf.
    Kept(Vec<u8>),
    /// Keep the object. Its receipt was already queued for the log.
    Stated,
}

/// An object of another hub, with its row key and what to do with it.
struct ObjectDecision {
    key: Box<[u8]>,
    disposition: ObjectDisposition,
    record: ObjectRecord,
}

impl Store {
    /// Counts the data of hubs other than `me`. `own` lists this hub's logs.
    pub fn foreign_holdings(&self, me: &HubId, own: &BTreeSet<LogId>) -> Result<ForeignDataCounts> {
        let mut counts = ForeignDataCounts::default();
        for row in self.scan_foreign_objects(me) {
            *counts.objects.entry(row?.1.origin).or_default() += 1;
        }
        for status in self.db.scan_rows::<StatusRow>(Cf::EnvelopeMeta, &[], None) {
            match status?.holding {
                EnvelopeRetention::Foreign => counts.envelopes += 1,
                EnvelopeRetention::Kept => counts.backups += 1,
                EnvelopeRetention::Own | EnvelopeRetention::Erased => {}
            }
        }
        for log in self.logs.logs()?.iter().filter(|log| !own.contains(&log.id)) {
            counts.audience_keys += self.keys.audiences(&log.id)?.len() as u64;
        }
        Ok(counts)
    }

    /// Calls `decide` with each object of another hub and its leaf hash, applies the decision, and returns the number destroyed. Data
    /// keys are destroyed first. A repeated call, as after a crash, passes kept objects to `decide` again, but not destroyed ones.
    ///
    /// # Errors
    /// An I/O or database error; the call can be repeated.
    pub fn destroy_foreign_objects(
        &self,
        me: &HubId,
        mut decide: impl FnMut(&ObjectRecord, NodeHash) -> ObjectDisposition,
    ) -> Result<u64> {
        let mut destroyed = 0;
        let mut rows = self.scan_foreign_objects(me).peekable();
        while rows.peek().is_some() {
            let page = rows.by_ref().take(ROWS_PER_BATCH).collect::<Result<Vec<_>>>()?;
            let mut decisions = Vec::with_capacity(page.len());
            for (key, record) in page {
                let leaf = self.logs.entry(&record.object.log, record.object.index)?.leaf.hash();
                let disposition = decide(&record, leaf);
                decisions.push(ObjectDecision { key, disposition, record });
            }
            destroyed += self.destroy_objects_and_queue_receipts(decisions)?;
        }

        // The database's files still hold the deleted rows.
        for cf in [Cf::Object, Cf::Payload, Cf::Chunk] {
            self.db.compact(cf, &[]);
        }
        // The tombstone of a posting has its keyed hash, and an ordinary compaction may move that file without rewriting it.
        for cf in [Cf::Summary, Cf::Index] {
            self.db.rewrite_files(cf);
        }
        Ok(destroyed)
    }

    /// Applies the decisions, and returns the number of objects destroyed.
    fn destroy_objects_and_queue_receipts(&self, decisions: Vec<ObjectDecision>) -> Result<u64> {
        let _commit = self.db.lock_commit();

        // Each object is encrypted under its own data key. The keys go first, so that even after a crash no receipt
        // claims the destruction of an object that can still be read.
        self.destroy_data_keys(&decisions)?;

        let mut batch = self.db.new_batch();
        let mut destroyed = 0;
        let mut receipts = Vec::new();
        for ObjectDecision { disposition, record, .. } in decisions {
            let receipt = match disposition {
                ObjectDisposition::Destroyed(receipt) => {
                    self.objects.delete_content(&mut batch, &record.object)?;
                    destroyed += 1;
                    receipt
                }
                ObjectDisposition::Kept(receipt) => receipt,

                // Its receipt was given earlier, so there is nothing left to do.
                ObjectDisposition::Stated => continue,
            };
            receipts.push(receipt);
        }

        // Deletions and receipts are committed together.
        statements::enqueue_statements(&mut batch, receipts)?;
        batch.commit()?;
        Ok(destroyed)
    }

    /// Destroys the data keys of the objects that are to be destroyed.
    fn destroy_data_keys(&self, decisions: &[ObjectDecision]) -> Result<()> {
        let mut data_keys: Vec<DataKeyId> = Vec::new();
        for ObjectDecision { key, disposition, record } in decisions {
            if matches!(disposition, ObjectDisposition::Destroyed(_)) {
                data_keys.extend(self.objects.find_data_key_to_destroy(key, record)?);
            }
        }
        self.keys.data_keys()?.destroy(&data_keys)
    }

    /// Destroys other hubs' envelopes, backups, audience keys and private openings, and the queue entries for them. A kept object
    /// retains its opening, which proves its content and origin.
    ///
    /// # Errors
    /// A database error; the call can be repeated.
    pub fn destroy_foreign_envelopes(&self, me: &HubId, own: &BTreeSet<LogId>) -> Result<()> {
        let mut kept_leaves = BTreeSet::new();
        for row in self.scan_foreign_objects(me) {
            let (_, record) = row?;
            kept_leaves.insert((record.object.log, record.object.index));
        }

        for log in self.logs.logs()?.iter().filter(|log| !own.contains(&log.id)) {
            self.delete_audience_keys_and_inbox(&log.id)?;
            self.destroy_private_openings(&log.id, &kept_leaves)?;
        }
        self.delete_foreign_envelopes()?;

        // This hub's own cases have documents, which nothing could find or erase once their entries are gone.
        let mut reviews = Vec::new();
        for row in self.db.scan(Cf::Review, &[], None) {
            let (key, _) = row?;
            reviews.extend(parse_trailing_number(&key).map(QueueNumber));
        }
        for numbers in reviews.chunks(ROWS_PER_BATCH) {
            self.queues.remove(Queue::Review, numbers)?;
        }

        for cf in [Cf::AudienceKey, Cf::Envelope, Cf::EnvelopeMeta, Cf::Opening, Cf::Review] {
            self.db.compact(cf, &[]);
        }
        Ok(())
    }

    fn delete_audience_keys_and_inbox(&self, log: &LogId) -> Result<()> {
        let inbox = Key::from_log(self.logs.log_number(log)?);
        let (_commit, mut batch) = self.db.begin_commit();
        batch.delete_prefix(Cf::AudienceKey, log);
        batch.delete_prefix(Cf::Inbox, &inbox);
        batch.commit()
    }

    /// The row key and record of each object of another hub whose content is still here.
    fn scan_foreign_objects(&self, me: &HubId) -> impl Iterator<Item = Result<(Box<[u8]>, ObjectRecord)>> {
        let rows = self.db.scan(Cf::Object, &[], None);
        rows.map(|row| row.and_then(|(key, value)| Ok((key, decode_row::<ObjectRecord>(Cf::Object, &value)?))))
            .filter(move |row| !matches!(row, Ok((_, record)) if record.origin == *me || record.data_key.is_none()))
    }

    /// Deletes the private contents of a log's leaves, except those in `kept`. Public contents are part of the log, and stay.
    fn destroy_private_openings(&self, log: &LogId, kept: &BTreeSet<(LogId, LeafIndex)>) -> Result<()> {
        let number = self.logs.log_number(log)?;
        let mut from = LeafIndex(0);
        loop {
            let page: Vec<(LeafIndex, Opening)> = self.logs.openings(log, from, ROWS_PER_BATCH)?;
            let Some((last, _)) = page.last() else { return Ok(()) };
            from = LeafIndex(last.0 + 1);
            let indexes: Vec<LeafIndex> = page.iter().map(|(index, _)| *index).collect();
            let mut batch = self.db.new_batch();
            for (index, entry) in indexes.iter().zip(self.logs.entries_at(log, &indexes)?) {
                if !entry.leaf.kind.opening_is_public() && !kept.contains(&(*log, *index)) {
                    batch.delete(Cf::Opening, Key::from_leaf(number, *index));
                }
            }
            batch.commit()?;
        }
    }

    /// Deletes the envelopes that are relayed, and the backups of other hubs.
    fn delete_foreign_envelopes(&self) -> Result<()> {
        let _commit = self.db.lock_commit();
        let mut rows = self.db.scan(Cf::EnvelopeMeta, &[], None).peekable();
        while rows.peek().is_some() {
            let mut batch = self.db.new_batch();
            for row in rows.by_ref().take(ROWS_PER_BATCH) {
                let (key, value) = row?;
                let status: StatusRow = decode_row(Cf::EnvelopeMeta, &value)?;
                if matches!(status.holding, EnvelopeRetention::Foreign | EnvelopeRetention::Kept) {
                    delete_envelope(&mut batch, &key, status.expires)?;
                }
            }
            batch.commit()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{BTreeSet, HubId, Queue};
    use crate::catalog::tests::open;
    use crate::queues::NewQueueEntry;

    #[test]
    fn review_documents_go_with_their_entries() {
        let dir = tempfile::tempdir().unwrap();
        let store = open(dir.path());
        let document = store.queues.new_document(Queue::Review, &[b"text".as_slice()]).unwrap();
        let numbers = store.queues.enqueue(Queue::Review, vec![NewQueueEntry { entry: vec![1], document }]).unwrap();

        store.destroy_foreign_envelopes(&HubId([1; 16]), &BTreeSet::new()).unwrap();
        assert_eq!(store.queues.count(Queue::Review, 9).unwrap(), 0);
        assert!(store.queues.document(Queue::Review, numbers[0]).unwrap().is_none());
    }
}
