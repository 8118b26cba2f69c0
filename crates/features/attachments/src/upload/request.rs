//! The request for an upload, the manifest that is built from it, its status, its errors and its database record.
//!
//! Calls to the database block. An upload's key and description are stored encrypted under a key of their own, which is
//! destroyed when the upload ends.

use std::collections::BTreeMap;
use std::sync::Arc;

use cresset_gateway::storage::DocumentQueue;
use cresset_hub::access::AccountId;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::attachment::{AttachmentDescription, ContentKey, Manifest};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY, UnixSeconds};
use cresset_provenance::queues::QueueNumber;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::session::UploadSession;

/// The owner of an upload, who alone can see, continue or end it. The caller must check the publish permission.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Uploader {
    /// An operator, with the Unix user if it is known.
    Operator(Option<u32>),
    /// An account. Its organisation becomes the owner of the attachment.
    Account { account: AccountId, organisation: ObjectUuid },
}

impl Uploader {
    pub(super) fn name(self) -> String {
        match self {
            Self::Operator(None) => "operator".to_owned(),
            Self::Operator(Some(user)) => format!("user {user}"),
            Self::Account { account, .. } => format!("account {account}"),
        }
    }

    pub(super) fn user(self) -> Option<u32> {
        match self {
            Self::Operator(user) => user,
            Self::Account { .. } => None,
        }
    }
}

/// A file that is about to be uploaded.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NewUpload {
    /// The fields of its manifest. Title, name and media type are required.
    pub description: AttachmentDescription,
    /// The file size, from 1 to [`ATTACHMENT_BYTES_MAX`](crate::ATTACHMENT_BYTES_MAX) bytes.
    pub size: u64,
    /// Publish options: `label` (required), `group`, `to`, `only`, `lane`, `hold_s`, `destroy_by`, `retention`, `derived_from`.
    ///
    /// Set `plan_out` if the upload will be finished with an approved plan, so that a two-person rule does not reject it.
    pub query: PublishQuery,
    /// A client-chosen identifier of the file. Starting the same upload with the same fingerprint resumes the unfinished one.
    pub fingerprint: Option<String>,
    /// The client's original `Upload-Metadata` header, which tus requires the server to echo.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tus_metadata: Option<String>,
}

/// The state of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadStatus {
    /// The UUID of the upload, and of the attachment that it becomes.
    pub id: ObjectUuid,
    /// The file size in bytes.
    pub size: u64,
    /// Bytes that are durable. The next append starts here.
    pub offset: u64,
    /// When the upload expires: about a day after its last append.
    pub expires: UnixSeconds,
    /// Whether the manifest is published or queued for delayed sending. Receiving all bytes is not enough.
    pub is_finished: bool,
}

#[derive(Clone, Debug, Default)]
pub struct FinishUploadOptions {
    /// The SHA-256 that the client expects, in hexadecimal. On a mismatch the upload is deleted.
    pub sha256: Option<String>,
    /// A plan file from [`UploadService::plan_release`](super::UploadService::plan_release). The release follows this plan exactly and uses its approvals.
    pub plan: Option<Vec<u8>>,
}

/// An error from appending to an upload.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The append starts at the wrong offset. Contains the correct one. Nothing was changed.
    #[error("the upload continues at byte {0}")]
    Offset(u64),
    /// The body exceeds the announced file size. Contains that size. Nothing was changed.
    #[error("the upload was announced with {0} bytes, and more were sent")]
    TooLong(u64),
    /// The body failed or stalled, another request took over, or the hub is stopping. Contains the durable offset.
    #[error("the upload was interrupted at byte {0}")]
    Interrupted(u64),
    /// Any other error. After a full disk, query the offset and resume from there.
    #[error(transparent)]
    Service(#[from] ServiceError),
}

impl From<AppendError> for ServiceError {
    fn from(error: AppendError) -> Self {
        match error {
            AppendError::Service(error) => error,
            AppendError::TooLong(_) => Self::usage_error(error).with_hint("the file may have grown; add it again"),
            AppendError::Offset(_) | AppendError::Interrupted(_) => {
                Self::retryable_error(error).with_hint("resume the upload from that offset")
            }
        }
    }
}

pub(super) fn manifest_from_request(
    id: ObjectUuid,
    new: &NewUpload,
    (sha256, root): (String, [u8; 32]),
) -> Result<Manifest, ServiceError> {
    let tlp = parse_intake_options(new.query.label.as_deref(), None)?.label.ok_or_else(|| {
        ServiceError::usage_error("an attachment needs a label, because the hub cannot read imagery or captures")
            .with_hint("give one of clear, green, amber, amber+strict and red")
    })?;
    let manifest = Manifest { id, tlp, description: new.description.clone(), size: new.size, sha256, root };
    manifest
        .faults()
        .into_result()
        .map_err(|faults| ServiceError::usage_error(format!("invalid attachment: {faults}")))?;
    Ok(manifest)
}

pub(super) fn encode_manifest(manifest: &Manifest, key: [u8; 32]) -> Vec<u8> {
    manifest.document(&ContentKey(key)).to_string().into_bytes()
}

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
