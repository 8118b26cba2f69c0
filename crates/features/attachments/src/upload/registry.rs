//! The database records of uploads. All calls block.
//!
//! An upload's key and description are stored encrypted under a key of their own, which is destroyed when the upload ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_gateway::storage::DocumentQueue;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::response::PublishResponse;
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::queues::QueueNumber;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::request::NewUpload;
use super::session::UploadSession;

/// How long an upload is kept after its last append.
const KEPT_S: u64 = SECONDS_PER_DAY;
/// The expiry is extended by at least this much or not at all, which avoids a write per append.
const EXTENSION_MIN_S: u64 = 600;

/// The non-secret part of an upload's record.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct UploadRecord {
    id: [u8; 16],
    pub(super) uploader: String,
    pub(super) size: u64,
    pub(super) expires: u64,
    /// The publish result of a finished upload, kept for repeated requests.
    pub(super) answer: Option<PublishResponse>,
}

/// The content key and description of an unfinished upload.
#[derive(Serialize, Deserialize)]
pub(super) struct UploadSecret {
    pub(super) key: [u8; 32],
    pub(super) upload: NewUpload,
    /// The source in its query, which is not serialised there.
    pub(super) source: Option<String>,
}

pub(super) struct UploadSlot {
    pub(super) id: ObjectUuid,
    number: QueueNumber,
    entry: Mutex<UploadRecord>,
    /// Locked by the one request that works on the upload.
    pub(super) session: Arc<tokio::sync::Mutex<Option<UploadSession>>>,
    /// Interrupts the newest request.
    pub(super) interrupt: Mutex<CancellationToken>,
}

impl UploadSlot {
    fn new(number: QueueNumber, entry: UploadRecord) -> Arc<Self> {
        let id = ObjectUuid(entry.id);
        let (session, interrupt) = Default::default();
        Arc::new(Self { id, number, entry: Mutex::new(entry), session, interrupt })
    }

    pub(super) fn entry(&self) -> UploadRecord {
        self.entry.lock().clone()
    }
}

type UploadSlots = BTreeMap<ObjectUuid, Arc<UploadSlot>>;

pub(super) struct UploadRegistry {
    queue: DocumentQueue,
    /// Loaded on first use.
    slots: Mutex<Option<UploadSlots>>,
}

impl UploadRegistry {
    pub(super) fn new(queue: DocumentQueue) -> Self {
        Self { queue, slots: Mutex::default() }
    }

    pub(super) fn list_slots(&self) -> Result<Vec<Arc<UploadSlot>>, ServiceError> {
        self.with_slots(|slots| Ok(slots.values().cloned().collect()))
    }

    pub(super) fn get(&self, id: &ObjectUuid) -> Result<Option<Arc<UploadSlot>>, ServiceError> {
        self.with_slots(|slots| Ok(slots.get(id).cloned()))
    }

    pub(super) fn add(
        &self,
        id: ObjectUuid,
        uploader: String,
        secret: &UploadSecret,
        now: UnixSeconds,
    ) -> Result<Arc<UploadSlot>, ServiceError> {
        let entry =
            UploadRecord { id: id.0, uploader, size: secret.upload.size, expires: now.0 + KEPT_S, answer: None };
        self.with_slots(|slots| {
            let slot = UploadSlot::new(self.queue.push(encode(&entry)?, encode(secret)?)?, entry);
            slots.insert(id, slot.clone());
            Ok(slot)
        })
    }

    /// Returns `None` if the upload has ended, even if a restore has brought its entry back.
    pub(super) fn load_secret(&self, slot: &UploadSlot) -> Result<Option<UploadSecret>, ServiceError> {
        Ok(self.queue.read_document(slot.number)?.and_then(|document| serde_json::from_slice(&document).ok()))
    }

    pub(super) fn extend_expiry(&self, slot: &UploadSlot, now: UnixSeconds) -> Result<(), ServiceError> {
        let entry = UploadRecord { expires: now.0 + KEPT_S, ..slot.entry() };
        if entry.expires < slot.entry().expires + EXTENSION_MIN_S {
            return Ok(());
        }
        self.replace_record_if_registered(slot, entry, |entry| Ok(self.queue.replace_entry(slot.number, entry)?))
    }

    /// Marks an upload as finished and destroys its copy of the key, which is now in the manifest.
    pub(super) fn finish_and_destroy_key(
        &self,
        slot: &UploadSlot,
        answer: PublishResponse,
    ) -> Result<(), ServiceError> {
        let entry = UploadRecord { answer: Some(answer), ..slot.entry() };
        self.replace_record_if_registered(slot, entry, |entry| {
            Ok(self.queue.replace_entry_and_destroy_document(slot.number, entry)?)
        })
    }

    /// Destroys an entry with its key.
    pub(super) fn remove(&self, id: &ObjectUuid) -> Result<(), ServiceError> {
        self.with_slots(|slots| {
            if let Some(slot) = slots.get(id) {
                self.queue.remove(&[slot.number])?;
                slot.interrupt.lock().cancel();
            }
            slots.remove(id);
            Ok(())
        })
    }

    fn replace_record_if_registered(
        &self,
        slot: &UploadSlot,
        entry: UploadRecord,
        store: impl FnOnce(&[u8]) -> Result<(), ServiceError>,
    ) -> Result<(), ServiceError> {
        self.with_slots(|slots| {
            if slots.contains_key(&slot.id) {
                store(&encode(&entry)?)?;
                *slot.entry.lock() = entry;
            }
            Ok(())
        })
    }

    fn with_slots<T>(&self, work: impl FnOnce(&mut UploadSlots) -> Result<T, ServiceError>) -> Result<T, ServiceError> {
        let mut slots = self.slots.lock();
        if slots.is_none() {
            let load = |(number, entry): (QueueNumber, Vec<u8>)| {
                let slot = UploadSlot::new(number, serde_json::from_slice(&entry).ok()?);
                Some((slot.id, slot))
            };
            *slots = Some(self.queue.load_entries()?.into_iter().filter_map(load).collect());
        }
        work(slots.get_or_insert_default())
    }
}

fn encode(value: &impl Serialize) -> Result<Vec<u8>, ServiceError> {
    serde_json::to_vec(value).map_err(ServiceError::internal)
}
