//! Handles for a gateway's private state in the hub's database. None of them reaches objects or logs.

use std::sync::Arc;

use cresset_hub::startup::HubServices;
use cresset_hub::tables::{Location, Table, TableRows};
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::queues::{NewQueueEntry, Queue, QueueNumber};
use cresset_provenance::{Store, StoreError};
use zeroize::Zeroizing;

/// Creates storage handles, each limited to one declared [`Table`].
#[derive(Clone)]
pub struct GatewayStorage(Arc<Store>);

/// Numbered entries, each with an optional document that is encrypted under a key of its own.
pub struct DocumentQueue {
    store: Arc<Store>,
    queue: Queue,
    /// The prefix of each stored entry of a named queue; empty for the MISP contributions.
    prefix: Vec<u8>,
}

/// First byte of the entries of named queues. They share their rows with the MISP contributions, which begin with a CBOR map.
const NAMED: u8 = 0;

/// Gives UUIDs unique 32-bit numbers.
pub struct IdRegistry(Arc<Store>);

impl GatewayStorage {
    /// Uses the given database.
    pub fn new(store: Arc<Store>) -> Self {
        Self(store)
    }

    /// Uses the database of a running hub.
    pub fn from_hub(hub: &HubServices) -> Self {
        Self(hub.store.clone())
    }

    /// Whether writes are rejected, as in a read-only gateway process.
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only()
    }

    /// The rows of a table. Panics unless it is declared as a feature's, so that no feature reaches the hub's own rows.
    pub fn open(&self, table: Table) -> TableRows {
        assert!(matches!(table.declaration().location, Location::Feature(_)), "{table:?} has no rows of a feature");
        TableRows::new(self.0.clone(), table)
    }

    /// The queue of what accounts draft and submit: [`Table::MispContributions`].
    pub fn contribution_queue(&self) -> DocumentQueue {
        DocumentQueue { store: self.0.clone(), queue: Queue::Contribution, prefix: Vec::new() }
    }

    /// The queue of a table, which must be declared as one. No two entries have the same number, whichever queue they are in.
    pub fn queue(&self, table: Table) -> DocumentQueue {
        let Location::Queue(name) = table.declaration().location else { unreachable!("{table:?} is not a queue") };
        DocumentQueue { prefix: [&[NAMED], name.as_bytes(), &[NAMED]].concat(), ..self.contribution_queue() }
    }

    /// Erases deleted and replaced entries and encrypted values from the disk. This is slow, so call it once per erasure.
    pub fn expunge_deleted_and_replaced(&self) -> Result<(), StoreError> {
        self.0.keys.purge_deleted_rows()
    }

    /// The hub's numeric ids: [`Table::MispIds`].
    pub fn id_registry(&self) -> IdRegistry {
        IdRegistry(self.0.clone())
    }
}

impl DocumentQueue {
    /// Appends an entry with a document.
    pub fn push(&self, entry: Vec<u8>, document: Vec<u8>) -> Result<QueueNumber, StoreError> {
        self.push_all([(entry, document)])?.first().copied().ok_or(StoreError::Inconsistent { what: "contribution" })
    }

    /// Appends entries with their documents in one synced write: all or none.
    pub fn push_all(&self, new: impl IntoIterator<Item = (Vec<u8>, Vec<u8>)>) -> Result<Vec<QueueNumber>, StoreError> {
        let new = new.into_iter().map(|(entry, document)| NewQueueEntry {
            entry: self.prepend_prefix(&entry),
            document: Zeroizing::new(document).into(),
        });
        self.store.queues.enqueue(self.queue, new.collect())
    }

    /// Appends an entry without a document.
    pub fn push_entry(&self, entry: &[u8]) -> Result<QueueNumber, StoreError> {
        self.store.queues.enqueue_note(self.queue, &self.prepend_prefix(entry))
    }

    /// All entries, oldest first.
    pub fn load_entries(&self) -> Result<Vec<(QueueNumber, Vec<u8>)>, StoreError> {
        let is_named_queue = !self.prefix.is_empty();
        let mut entries = Vec::new();
        for (number, stored) in self.store.queues.list(self.queue, usize::MAX)? {
            // The empty prefix of the MISP contributions would match the entries of named queues too.
            let is_named_entry = stored.first() == Some(&NAMED);
            if is_named_entry == is_named_queue
                && let Some(entry) = stored.strip_prefix(self.prefix.as_slice())
            {
                entries.push((number, entry.to_vec()));
            }
        }
        Ok(entries)
    }

    /// The document of an entry; `None` if it has none, or if its key is destroyed or lost.
    pub fn read_document(&self, number: QueueNumber) -> Result<Option<Vec<u8>>, StoreError> {
        match self.store.queues.document(self.queue, number) {
            Err(StoreError::Erased | StoreError::DataKeys { .. }) => Ok(None),
            Err(StoreError::Io { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => Ok(None),
            document => Ok(document?.map(|mut document| std::mem::take(&mut *document))),
        }
    }

    /// Replaces an entry and keeps its document.
    pub fn replace_entry(&self, number: QueueNumber, entry: &[u8]) -> Result<(), StoreError> {
        self.store.queues.replace_entry(self.queue, number, &self.prepend_prefix(entry))
    }

    /// Replaces an entry and destroys its document.
    pub fn replace_entry_and_destroy_document(&self, number: QueueNumber, entry: &[u8]) -> Result<(), StoreError> {
        self.store.queues.close_entry(self.queue, number, &self.prepend_prefix(entry))
    }

    /// Destroys entries with their documents.
    pub fn remove(&self, numbers: &[QueueNumber]) -> Result<(), StoreError> {
        self.store.queues.remove(self.queue, numbers)
    }

    /// Whether writes are rejected, as in a read-only gateway process.
    pub fn is_read_only(&self) -> bool {
        self.store.is_read_only()
    }

    fn prepend_prefix(&self, entry: &[u8]) -> Vec<u8> {
        [&self.prefix, entry].concat()
    }
}

impl IdRegistry {
    /// Assigns each UUID the first free number that `candidate` proposes. Returns the UUIDs whose first candidate was taken.
    pub fn assign_numbers(
        &self,
        uuids: &[ObjectUuid],
        candidate: impl Fn(&ObjectUuid, u32) -> u32,
    ) -> Result<Vec<(ObjectUuid, u32)>, StoreError> {
        self.0.cursors.claim_numbers(uuids, candidate)
    }

    /// Whether no new numbers can be assigned, as in a read-only gateway process.
    pub fn is_read_only(&self) -> bool {
        self.0.is_read_only()
    }

    /// The UUID to which a number is assigned.
    pub fn find_uuid_by_number(&self, number: u32) -> Result<Option<ObjectUuid>, StoreError> {
        self.0.cursors.number_owner(number)
    }
}
