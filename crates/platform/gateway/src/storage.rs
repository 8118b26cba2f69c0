//! Handles for a gateway's private state in the hub's database. None of them reaches objects or logs.

use std::sync::Arc;

use cresset_hub::datasets::Dataset;
use cresset_hub::startup::HubServices;
use cresset_protocol::ids::ObjectUuid;
use cresset_provenance::queues::{NewQueueEntry, Queue, QueueNumber};
use cresset_provenance::{Prefetch, Store, StoreError};
use serde::de::DeserializeOwned;
use zeroize::Zeroizing;

/// Creates storage handles, each limited to one declared [`Dataset`].
#[derive(Clone)]
pub struct GatewayStorage(Arc<Store>);

/// Small values by name, under one prefix. They are not encrypted: keep content of objects in [`KeyValueStore::to_encrypted`].
#[derive(Clone)]
pub struct KeyValueStore {
    store: Arc<Store>,
    prefix: String,
}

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

    /// The key-value store of a dataset. Panics if the dataset declares no prefix, which would expose other datasets' rows.
    pub fn key_value_store(&self, dataset: Dataset) -> KeyValueStore {
        let prefix = dataset.declaration().key;
        assert!(prefix.ends_with('/'), "{dataset:?} declares no prefix");
        KeyValueStore { store: self.0.clone(), prefix: prefix.into() }
    }

    /// The queue of what accounts draft and submit: [`Dataset::MispContributions`].
    pub fn contribution_queue(&self) -> DocumentQueue {
        DocumentQueue { store: self.0.clone(), queue: Queue::Contribution, prefix: Vec::new() }
    }

    /// The queue of a dataset. No two entries have the same number, whichever queue they are in.
    pub fn queue(&self, dataset: Dataset) -> DocumentQueue {
        let name = dataset.declaration().key;
        DocumentQueue { prefix: [&[NAMED], name.as_bytes(), &[NAMED]].concat(), ..self.contribution_queue() }
    }

    /// Erases deleted and replaced entries and encrypted values from the disk. This is slow, so call it once per erasure.
    pub fn expunge_deleted_and_replaced(&self) -> Result<(), StoreError> {
        self.0.keys.purge_deleted_rows()
    }

    /// The hub's numeric ids: [`Dataset::MispIds`].
    pub fn id_registry(&self) -> IdRegistry {
        IdRegistry(self.0.clone())
    }
}

impl KeyValueStore {
    /// The values whose names begin with `prefix`.
    pub fn with_prefix(&self, prefix: &str) -> Self {
        Self { store: self.store.clone(), prefix: format!("{}{prefix}", self.prefix) }
    }

    /// A separate set of values that is encrypted on disk. They read as absent if the data keys are lost.
    pub fn to_encrypted(&self) -> Self {
        Self { store: self.store.clone(), prefix: format!("private/{}", self.prefix) }
    }

    /// Whether writes are rejected, as in a read-only gateway process.
    pub fn is_read_only(&self) -> bool {
        self.store.is_read_only()
    }

    /// Reads a value.
    pub fn get(&self, name: &str) -> Result<Option<Vec<u8>>, StoreError> {
        self.store.cursors.cursor(&format!("{}{name}", self.prefix))
    }

    /// Reads a JSON value. A value that cannot be parsed counts as absent.
    pub fn get_json<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, StoreError> {
        Ok(self.get(name)?.and_then(|bytes| serde_json::from_slice(&bytes).ok()))
    }

    /// A hint that these values are about to be read.
    pub fn prefetch(&self, names: impl IntoIterator<Item = String>) -> Prefetch {
        self.store.prefetch_cursors(names.into_iter().map(|name| format!("{}{name}", self.prefix)))
    }

    /// The names that begin with `prefix`, without it.
    pub fn list_names(&self, prefix: &str) -> Result<Vec<String>, StoreError> {
        self.store.cursors.cursor_names(&format!("{}{prefix}", self.prefix))
    }

    /// Up to `limit` values whose names begin with `prefix`, in order, starting at the name `from`. Names are without the prefix.
    pub fn read_range(&self, prefix: &str, from: &str, limit: usize) -> Result<Vec<(String, Vec<u8>)>, StoreError> {
        self.store.cursors.cursors_from(&format!("{}{prefix}", self.prefix), from, limit)
    }

    /// Applies the changes atomically and durably. A value of `None` deletes the name.
    pub fn commit_changes(
        &self,
        changes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>,
    ) -> Result<(), StoreError> {
        self.store
            .cursors
            .change_cursors(changes.into_iter().map(|(name, value)| (format!("{}{name}", self.prefix), value)))
    }

    /// Writes a value.
    pub fn set(&self, name: &str, value: &[u8]) -> Result<(), StoreError> {
        self.store.cursors.set_cursor(&format!("{}{name}", self.prefix), value)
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
