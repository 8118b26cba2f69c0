//! Adding content: begin, append until all bytes are there, finish.

mod publish;
mod request;
mod session;

use std::sync::Arc;

use axum::body::Bytes;
use cresset_crypto::random_bytes;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::tables::Table;
use cresset_interop::attachment::ContentKey;
use cresset_protocol::ids::{ObjectUuid, UnixSeconds};
use cresset_tasks::block_in_place;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio_util::sync::CancellationToken;

use self::request::{UploadRegistry, UploadSecret, UploadSlot, encode_manifest, manifest_from_request};
use self::session::{AppendBody, UploadBodyEnd, UploadSession};
use crate::context::AttachmentContext;
use crate::directory::FileStage;

pub use self::request::{AppendError, FinishUploadOptions, NewUpload, UploadStatus, Uploader};

/// Maximum number of unfinished uploads per uploader, and in total.
const PER_UPLOADER_MAX: usize = 32;
const UPLOADS_MAX: usize = 256;
/// Maximum concurrent appends by accounts, at about 5 MiB each. Operators are exempt, because a slow upload may take days.
pub(crate) const RECEIVING_MAX: usize = 8;
const FINGERPRINT_BYTES_MAX: usize = 256;

/// Exclusive access to an upload for one request.
struct UploadGuard {
    slot: Arc<UploadSlot>,
    session: OwnedMutexGuard<Option<UploadSession>>,
    interrupt: CancellationToken,
}

/// The uploads of a hub. They survive a restart, and need a multi-threaded runtime.
///
/// An upload that is unknown, has expired or is somebody else's is [not found](cresset_hub::error::ErrorKind::NotFound). In a gateway process
/// every call fails as [read-only](cresset_hub::error::ErrorKind::ReadOnly).
pub struct UploadService {
    context: Arc<AttachmentContext>,
    register: UploadRegistry,
    /// Held while an upload is begun or deleted, so that its file and its entry change together.
    changing: Mutex<()>,
    receiving: Semaphore,
    /// Cancelled when the hub shuts down.
    pub(crate) stop: CancellationToken,
}

impl UploadService {
    pub(crate) fn new(context: Arc<AttachmentContext>) -> Self {
        let register = UploadRegistry::new(context.storage.queue(Table::AttachmentUploads));
        let (changing, stop) = Default::default();
        Self { context, register, changing, receiving: Semaphore::new(RECEIVING_MAX), stop }
    }

    /// A dry run: who would get the manifest, and why others would not. Nothing is stored.
    pub async fn preview_release(
        &self,
        uploader: Uploader,
        request: &NewUpload,
    ) -> Result<PublishResponse, ServiceError> {
        let query = PublishQuery { dry_run: true, plan_out: false, ..request.query.clone() };
        block_in_place(|| self.plan_release_with_placeholder_digests(uploader, new_id()?, request, &query))
    }

    /// Starts an upload and reserves its disk space. Fails if it could not be released now, or if no hub would get the key.
    pub async fn begin_or_resume(
        self: &Arc<Self>,
        uploader: Uploader,
        request: NewUpload,
    ) -> Result<UploadStatus, ServiceError> {
        let id = block_in_place(|| self.create_or_find_upload(uploader, request))?;
        self.interrupt_append_and_read_status(uploader, &id).await
    }

    /// Returns the state of an upload. Interrupts a running append, which the client has evidently abandoned.
    ///
    /// An upload that has all its bytes is not finished automatically: call [`Self::publish_or_queue_manifest`].
    pub async fn interrupt_append_and_read_status(
        self: &Arc<Self>,
        uploader: Uploader,
        id: &ObjectUuid,
    ) -> Result<UploadStatus, ServiceError> {
        let mut guard = self.interrupt_and_lock_upload(uploader, id).await?;
        block_in_place(|| self.read_status(&mut guard))
    }

    /// Returns [`NewUpload::tus_metadata`] of an unfinished upload. The metadata may name a person, and a withdrawal erases only
    /// the manifest, so it is destroyed with the upload's key.
    pub(crate) fn load_tus_metadata(
        &self,
        uploader: Uploader,
        id: &ObjectUuid,
    ) -> Result<Option<String>, ServiceError> {
        block_in_place(|| {
            let slot = self.find_upload_owned_by(uploader, id)?;
            Ok(self.register.load_secret(&slot)?.and_then(|secret| secret.upload.tus_metadata))
        })
    }

    /// Appends `body` at `offset`, which must be the upload's current end. All bytes up to the returned offset are durable.
    ///
    /// Pieces and bodies may have any size. Interrupts an earlier append. Received bytes are kept if the caller is dropped.
    pub async fn append<E: 'static>(
        self: &Arc<Self>,
        uploader: Uploader,
        id: &ObjectUuid,
        offset: u64,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<UploadStatus, AppendError> {
        let body: AppendBody = body.map(|piece| piece.ok()).boxed();
        let guard = self.interrupt_and_lock_upload(uploader, id).await?;
        // In a task, so that the upload stays locked until its last write has ended.
        cresset_tasks::spawn(self.clone().receive_body(uploader, guard, offset, body))
            .await
            .map_err(ServiceError::internal)?
    }

    /// Deletes an unfinished upload with its key.
    pub async fn cancel(self: &Arc<Self>, uploader: Uploader, id: &ObjectUuid) -> Result<(), ServiceError> {
        self.with_locked_upload(uploader, id, |uploads, guard| match guard.slot.entry().answer {
            Some(_) => Err(ServiceError::usage_error("the upload is finished")
                .with_hint("use `cresset withdraw` to withdraw the attachment")),
            None => uploads.discard(&guard.slot.id),
        })
        .await
    }

    /// Deletes expired uploads, and upload files orphaned by a crash. Blocks.
    pub(crate) fn delete_expired_and_orphaned(&self) -> Result<(), ServiceError> {
        let now = self.context.log.confirmed_now();
        for slot in self.register.list_slots()? {
            if let Ok(_turn) = slot.session.try_lock()
                && slot.entry().expires <= now.0
            {
                self.discard(&slot.id)?;
            }
        }
        let _changing = self.changing.lock();
        for item in self.context.directory.list_entries()?.into_iter().filter(|item| item.stage == FileStage::Upload) {
            if self.register.get(&item.id)?.is_none() {
                self.context.directory.remove(&item.id)?;
            }
        }
        Ok(())
    }

    /// Destroys an upload's entry and key, and deletes its file unless it may have been published. Blocks.
    pub(crate) fn discard(&self, id: &ObjectUuid) -> Result<(), ServiceError> {
        let _changing = self.changing.lock();
        self.register.remove(id)?;
        if self.context.directory.refresh_and_get_entry(id)?.is_some_and(|item| item.stage == FileStage::Upload) {
            self.context.directory.remove(id)?;
        }
        Ok(())
    }

    /// Plans the release with placeholder digests and key, before the content is known.
    fn plan_release_with_placeholder_digests(
        &self,
        uploader: Uploader,
        id: ObjectUuid,
        request: &NewUpload,
        query: &PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        self.context.require_writable_storage()?;
        let manifest = manifest_from_request(id, request, ("e".repeat(64), [0xee; 32]))?;
        self.context.publisher.plan_manifest(uploader.user(), &encode_manifest(&manifest, [0xee; 32]), query)
    }

    /// Registers a new upload and reserves its disk space, or finds the unfinished upload that `request` repeats.
    /// Returns the upload's id.
    ///
    /// This is the first step of adding a large file. A client whose connection broke can send the same request
    /// again, and continue where it stopped.
    fn create_or_find_upload(&self, uploader: Uploader, request: NewUpload) -> Result<ObjectUuid, ServiceError> {
        check_upload_request(&request)?;

        // Try publishing as a dry run, with dummy hashes, so that a refusal comes before any content is sent.
        let id = new_id()?;
        let uploader_name = uploader.name();
        let now = self.context.log.now();
        self.plan_release_with_placeholder_digests(uploader, id, &request, &request.query)?;

        // List the open uploads: those that are neither published (`answer`) nor expired. The lock keeps two
        // requests from taking the last free place.
        let _changing = self.changing.lock();
        let mut unfinished = self.register.list_slots()?;
        unfinished.retain(|slot| slot.entry().answer.is_none() && slot.entry().expires > now.0);
        let own_slots = Vec::from_iter(unfinished.iter().filter(|slot| slot.entry().uploader == uploader_name));

        // A repeated request resumes its upload, and so does not count against the limits.
        if let Some(existing_id) = self.find_resumable_upload(&own_slots, &request)? {
            return Ok(existing_id);
        }
        check_upload_limits(own_slots.len(), unfinished.len())?;

        // Choose the key that will encrypt the content. Create the file first, and delete it again if its record
        // cannot be stored.
        let source = request.query.source.clone();
        let secret = UploadSecret { key: random_bytes().map_err(ServiceError::internal)?, upload: request, source };
        self.context.reserve_file(id, FileStage::Upload, secret.upload.size)?;
        if let Err(error) = self.register.add(id, uploader_name, &secret, now) {
            self.context.directory.remove(&id)?;
            return Err(error);
        }
        Ok(id)
    }

    /// Finds the upload among `slots` that began with the same request and fingerprint, and still has its file.
    fn find_resumable_upload(
        &self,
        slots: &[&Arc<UploadSlot>],
        request: &NewUpload,
    ) -> Result<Option<ObjectUuid>, ServiceError> {
        if request.fingerprint.is_none() {
            return Ok(None);
        }

        let as_json = |upload: &NewUpload| serde_json::to_value(upload).ok();
        for slot in slots {
            let is_same =
                self.register.load_secret(slot)?.is_some_and(|secret| as_json(&secret.upload) == as_json(request));
            if is_same && self.context.directory.refresh_and_get_entry(&slot.id)?.is_some() {
                return Ok(Some(slot.id));
            }
        }
        Ok(None)
    }

    fn find_upload_owned_by(&self, uploader: Uploader, id: &ObjectUuid) -> Result<Arc<UploadSlot>, ServiceError> {
        self.context.require_writable_storage()?;
        self.register
            .get(id)?
            .filter(|slot| slot.entry().uploader == uploader.name())
            .ok_or_else(upload_not_found_error)
    }

    async fn interrupt_and_lock_upload(
        &self,
        uploader: Uploader,
        id: &ObjectUuid,
    ) -> Result<UploadGuard, ServiceError> {
        let find = || self.find_upload_owned_by(uploader, id);
        let slot = block_in_place(find)?;
        let interrupt = self.stop.child_token();
        std::mem::replace(&mut *slot.interrupt.lock(), interrupt.clone()).cancel();
        let session = slot.session.clone().lock_owned().await;
        // The upload may have expired or been deleted while waiting for the lock.
        if block_in_place(find)?.entry().expires <= self.context.log.now().0 {
            return Err(upload_not_found_error());
        }
        Ok(UploadGuard { slot, session, interrupt })
    }

    /// Locks an upload and runs blocking work on it to completion, even if the caller is dropped.
    async fn with_locked_upload<T: Send + 'static>(
        self: &Arc<Self>,
        uploader: Uploader,
        id: &ObjectUuid,
        work: impl FnOnce(&Self, &mut UploadGuard) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let uploads = self.clone();
        let mut guard = self.interrupt_and_lock_upload(uploader, id).await?;
        cresset_tasks::spawn_blocking(move || work(&uploads, &mut guard)).await.map_err(ServiceError::internal)?
    }

    fn get_or_open_session<'t>(&self, guard: &'t mut UploadGuard) -> Result<&'t mut UploadSession, ServiceError> {
        if guard.session.is_none() {
            let secret = self.register.load_secret(&guard.slot)?.ok_or_else(upload_not_found_error)?;
            let directory = &self.context.directory;
            let item = directory.refresh_and_get_entry(&guard.slot.id)?.ok_or_else(upload_not_found_error)?;
            let session = UploadSession::open_and_recover(directory.clone(), item, &ContentKey(secret.key));
            *guard.session = Some(session.map_err(|error| directory.convert_io_error(error))?);
        }
        guard.session.as_mut().ok_or_else(upload_not_found_error)
    }

    fn read_status(&self, guard: &mut UploadGuard) -> Result<UploadStatus, ServiceError> {
        let entry = guard.slot.entry();
        let is_finished = entry.answer.is_some();
        let offset = if is_finished { entry.size } else { self.get_or_open_session(guard)?.offset() };
        let expires = UnixSeconds(entry.expires);
        Ok(UploadStatus { id: guard.slot.id, size: entry.size, offset, expires, is_finished })
    }

    /// Stores `body` at `offset` of a locked upload, and returns the upload's new status.
    ///
    /// Uploads are resumable: the client sends a file in one or more bodies. After a wrong offset or an interruption,
    /// the error says where to continue.
    async fn receive_body(
        self: Arc<Self>,
        uploader: Uploader,
        mut guard: UploadGuard,
        offset: u64,
        mut body: AppendBody,
    ) -> Result<UploadStatus, AppendError> {
        // The client must continue exactly where the stored content ends.
        let before = block_in_place(|| self.read_status(&mut guard))?;
        let interrupt = guard.interrupt.clone();
        if before.offset != offset {
            return Err(AppendError::Offset(before.offset));
        }

        // A finished upload accepts only an empty body.
        if before.is_finished {
            let is_too_long = yields_more_bytes(&mut body, &interrupt).await;
            return if is_too_long { Err(AppendError::TooLong(before.size)) } else { Ok(before) };
        }

        // Abandoned uploads are deleted after a while, and this one is still in use.
        self.extend_expiry(&guard.slot)?;

        // Wait for a place among the concurrent appends. Only accounts are limited: an operator asks for zero
        // permits.
        let permits = u32::from(matches!(uploader, Uploader::Account { .. }));
        let Some(_receiving) = interrupt.run_until_cancelled(self.receiving.acquire_many(permits)).await else {
            return Err(AppendError::Interrupted(offset));
        };

        let end = self.append_to_session(&mut guard, body, &interrupt).await?;

        // Receiving may have taken hours, so extend the expiry once more.
        self.extend_expiry(&guard.slot)?;
        body_end_to_append_result(end, self.read_status(&mut guard)?)
    }

    fn extend_expiry(&self, slot: &UploadSlot) -> Result<(), AppendError> {
        block_in_place(|| self.register.extend_expiry(slot, self.context.log.now()))?;
        Ok(())
    }

    /// Stores `body`. After an error, the next request opens the session again, from what is durable.
    async fn append_to_session(
        &self,
        guard: &mut UploadGuard,
        body: AppendBody,
        interrupt: &CancellationToken,
    ) -> Result<UploadBodyEnd, ServiceError> {
        let appended = self.get_or_open_session(guard)?.append(body, interrupt).await;
        appended.map_err(|error| {
            *guard.session = None;
            self.context.directory.convert_io_error(error)
        })
    }
}

/// Whether the next piece of `body` arrives before an interruption, can be read, and is not empty.
async fn yields_more_bytes(body: &mut AppendBody, interrupt: &CancellationToken) -> bool {
    let next = interrupt.run_until_cancelled(body.next()).await;
    next.flatten().flatten().is_some_and(|piece| !piece.is_empty())
}

/// Converts the way in which a body ended to the result of its append. `status` is from after the append.
fn body_end_to_append_result(end: UploadBodyEnd, status: UploadStatus) -> Result<UploadStatus, AppendError> {
    match end {
        UploadBodyEnd::Complete => Ok(status),
        UploadBodyEnd::Interrupted => Err(AppendError::Interrupted(status.offset)),
        UploadBodyEnd::TooLong => Err(AppendError::TooLong(status.size)),
    }
}

/// Refuses a dry run, and a fingerprint that is too long.
fn check_upload_request(request: &NewUpload) -> Result<(), ServiceError> {
    if request.query.dry_run {
        return Err(ServiceError::usage_error("a dry run uploads nothing"));
    }
    if request.fingerprint.as_ref().is_some_and(|fingerprint| fingerprint.len() > FINGERPRINT_BYTES_MAX) {
        return Err(ServiceError::usage_error(format!("a fingerprint must not exceed {FINGERPRINT_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// Refuses a further upload if the user or the hub has too many unfinished ones.
fn check_upload_limits(own: usize, total: usize) -> Result<(), ServiceError> {
    if own >= PER_UPLOADER_MAX || total >= UPLOADS_MAX {
        let message =
            format!("at most {PER_UPLOADER_MAX} uploads of one user and {UPLOADS_MAX} in all may be unfinished");
        return Err(ServiceError::retryable_error(message).with_hint("finish or cancel some; they expire after a day"));
    }
    Ok(())
}

fn upload_not_found_error() -> ServiceError {
    ServiceError::not_found("the upload").with_hint("unfinished uploads expire after a day; add the file again")
}

fn new_id() -> Result<ObjectUuid, ServiceError> {
    let bytes = random_bytes().map_err(ServiceError::internal)?;
    Ok(ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes()))
}
