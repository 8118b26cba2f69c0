//! Adding content: begin, append until all bytes are there, finish.

mod register;
mod request;
mod session;
mod tail;

use std::sync::Arc;

use axum::body::Bytes;
use cresset_crypto::random_bytes;
use cresset_hub::datasets::Dataset;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::OwnershipClaim;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_hub::publish::submit::options;
use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, ContentKey, Manifest};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_tasks::block_in_place;
use futures::{Stream, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, Semaphore};
use tokio_util::sync::CancellationToken;

use self::register::{UploadRegistry, UploadSecret, UploadSlot};
pub use self::request::{AppendError, FinishUploadOptions, NewUpload, UploadStatus, Uploader};
use self::session::{AppendBody, UploadBodyEnd, UploadSession};
use crate::context::AttachmentContext;
use crate::directory::FileStage;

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
        let register = UploadRegistry::new(context.storage.queue(Dataset::AttachmentUploads));
        let (changing, stop) = Default::default();
        Self { context, register, changing, receiving: Semaphore::new(RECEIVING_MAX), stop }
    }

    /// A dry run: who would get the manifest, and why others would not. Nothing is stored.
    pub async fn explain(&self, by: Uploader, new: &NewUpload) -> Result<PublishResponse, ServiceError> {
        let query = PublishQuery { dry_run: true, plan_out: false, ..new.query.clone() };
        block_in_place(|| self.plan_with_placeholders(by, new_id()?, new, &query))
    }

    /// Starts an upload and reserves its disk space. Fails if it could not be released now, or if no hub would get the key.
    pub async fn begin(self: &Arc<Self>, by: Uploader, new: NewUpload) -> Result<UploadStatus, ServiceError> {
        let id = block_in_place(|| self.reserve(by, new))?;
        self.resume(by, &id).await
    }

    /// Returns the state of an upload. Interrupts a running append, which the client has evidently abandoned.
    ///
    /// An upload that has all its bytes is not finished automatically: call [`Self::finish`].
    pub async fn resume(self: &Arc<Self>, by: Uploader, id: &ObjectUuid) -> Result<UploadStatus, ServiceError> {
        let mut turn = self.take_turn(by, id).await?;
        block_in_place(|| self.state(&mut turn))
    }

    /// Returns [`NewUpload::tus_metadata`] of an unfinished upload. The metadata may name a person, and a withdrawal erases only
    /// the manifest, so it is destroyed with the upload's key.
    pub(crate) fn tus_metadata(&self, by: Uploader, id: &ObjectUuid) -> Result<Option<String>, ServiceError> {
        block_in_place(|| {
            let slot = self.slot(by, id)?;
            Ok(self.register.secret(&slot)?.and_then(|secret| secret.upload.tus_metadata))
        })
    }

    /// Appends `body` at `offset`, which must be the upload's current end. All bytes up to the returned offset are durable.
    ///
    /// Pieces and bodies may have any size. Interrupts an earlier append. Received bytes are kept if the caller is dropped.
    pub async fn append<E: 'static>(
        self: &Arc<Self>,
        by: Uploader,
        id: &ObjectUuid,
        offset: u64,
        body: impl Stream<Item = Result<Bytes, E>> + Send + 'static,
    ) -> Result<UploadStatus, AppendError> {
        let body: AppendBody = body.map(|piece| piece.ok()).boxed();
        let turn = self.take_turn(by, id).await?;
        // In a task, so that the upload stays locked until its last write has ended.
        cresset_tasks::spawn(self.clone().receive(by, turn, offset, body)).await.map_err(ServiceError::internal)?
    }

    /// Plans the release of a complete upload. The response contains the plan file for a second person to approve.
    pub async fn plan(self: &Arc<Self>, by: Uploader, id: &ObjectUuid) -> Result<PublishResponse, ServiceError> {
        self.with_turn(by, id, move |uploads, turn| {
            let (manifest, UploadSecret { key, upload }) = uploads.manifest(turn)?;
            let query = PublishQuery { dry_run: true, plan_out: true, ..upload.query };
            uploads.context.publisher.plan_manifest(by.user(), &document(&manifest, key), &query)
        })
        .await
    }

    /// Returns the manifest of any user's complete upload, to check a plan under approval. It contains the key: never serve it.
    ///
    /// `sha256` is the digest of the file that the approver reviewed.
    pub async fn document_to_approve(self: &Arc<Self>, id: &ObjectUuid, sha256: &str) -> Result<Vec<u8>, ServiceError> {
        let slot = block_in_place(|| self.register.get(id))?.ok_or_else(gone)?;
        let session = slot.session.clone().lock_owned().await;
        let uploads = self.clone();
        let mut turn = UploadGuard { slot, session, interrupt: self.stop.child_token() };
        let reading = cresset_tasks::spawn_blocking(move || uploads.manifest(&mut turn));
        let (manifest, UploadSecret { key, .. }) = reading.await.map_err(ServiceError::internal)??;
        if !manifest.sha256.eq_ignore_ascii_case(sha256) {
            return Err(
                ServiceError::usage("the plan is for another file").hint("approve it with the file that was added")
            );
        }
        Ok(document(&manifest, key))
    }

    /// Publishes the manifest of a complete upload, or queues it for delayed sending. Idempotent until the upload expires.
    ///
    /// If publishing is rejected, the upload is kept and can be finished later. After a restart during the upload, this rereads the
    /// whole file. The work continues if the caller is dropped.
    pub async fn finish(
        self: &Arc<Self>,
        by: Uploader,
        id: &ObjectUuid,
        finish: FinishUploadOptions,
    ) -> Result<PublishResponse, ServiceError> {
        self.with_turn(by, id, move |uploads, turn| uploads.publish(by, turn, &finish)).await
    }

    /// Deletes an unfinished upload with its key.
    pub async fn cancel(self: &Arc<Self>, by: Uploader, id: &ObjectUuid) -> Result<(), ServiceError> {
        self.with_turn(by, id, |uploads, turn| match turn.slot.entry().answer {
            Some(_) => {
                Err(ServiceError::usage("the upload is finished")
                    .hint("use `cresset withdraw` to withdraw the attachment"))
            }
            None => uploads.discard(&turn.slot.id),
        })
        .await
    }

    /// Deletes expired uploads, and upload files orphaned by a crash. Blocks.
    pub(crate) fn tidy(&self) -> Result<(), ServiceError> {
        let now = self.context.log.now();
        for slot in self.register.all()? {
            if let Ok(_turn) = slot.session.try_lock()
                && slot.entry().expires <= now.0
            {
                self.discard(&slot.id)?;
            }
        }
        let _changing = self.changing.lock();
        for item in self.context.directory.items()?.into_iter().filter(|item| item.kind == FileStage::Upload) {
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
        if self.context.directory.find(id)?.is_some_and(|item| item.kind == FileStage::Upload) {
            self.context.directory.remove(id)?;
        }
        Ok(())
    }

    /// Plans the release with placeholder digests and key, before the content is known.
    fn plan_with_placeholders(
        &self,
        by: Uploader,
        id: ObjectUuid,
        new: &NewUpload,
        query: &PublishQuery,
    ) -> Result<PublishResponse, ServiceError> {
        self.context.require_writer()?;
        let manifest = manifest_of(id, new, ("e".repeat(64), [0xee; 32]))?;
        self.context.publisher.plan_manifest(by.user(), &document(&manifest, [0xee; 32]), query)
    }

    fn reserve(&self, by: Uploader, new: NewUpload) -> Result<ObjectUuid, ServiceError> {
        if new.query.dry_run {
            return Err(ServiceError::usage("a dry run uploads nothing"));
        }
        if new.fingerprint.as_ref().is_some_and(|fingerprint| fingerprint.len() > FINGERPRINT_BYTES_MAX) {
            return Err(ServiceError::usage(format!("a fingerprint must not exceed {FINGERPRINT_BYTES_MAX} bytes")));
        }
        let id = new_id()?;
        let uploader = by.name();
        let now = self.context.log.now();
        self.plan_with_placeholders(by, id, &new, &new.query)?;
        let _changing = self.changing.lock();
        let mut unfinished = self.register.all()?;
        unfinished.retain(|slot| slot.entry().answer.is_none() && slot.entry().expires > now.0);
        let own = Vec::from_iter(unfinished.iter().filter(|slot| slot.entry().uploader == uploader));
        let as_json = |upload: &NewUpload| serde_json::to_value(upload).ok();
        for slot in own.iter().filter(|_| new.fingerprint.is_some()) {
            let is_same = self.register.secret(slot)?.is_some_and(|secret| as_json(&secret.upload) == as_json(&new));
            if is_same && self.context.directory.find(&slot.id)?.is_some() {
                return Ok(slot.id);
            }
        }
        if own.len() >= PER_UPLOADER_MAX || unfinished.len() >= UPLOADS_MAX {
            let message =
                format!("at most {PER_UPLOADER_MAX} uploads of one user and {UPLOADS_MAX} in all may be unfinished");
            return Err(ServiceError::not_yet(message).hint("finish or cancel some; they expire after a day"));
        }
        let secret = UploadSecret { key: random_bytes().map_err(ServiceError::internal)?, upload: new };
        self.context.reserve(id, FileStage::Upload, secret.upload.size)?;
        if let Err(error) = self.register.add(id, uploader, &secret, now) {
            self.context.directory.remove(&id)?;
            return Err(error);
        }
        Ok(id)
    }

    fn slot(&self, by: Uploader, id: &ObjectUuid) -> Result<Arc<UploadSlot>, ServiceError> {
        self.context.require_writer()?;
        self.register.get(id)?.filter(|slot| slot.entry().uploader == by.name()).ok_or_else(gone)
    }

    async fn take_turn(&self, by: Uploader, id: &ObjectUuid) -> Result<UploadGuard, ServiceError> {
        let find = || self.slot(by, id);
        let slot = block_in_place(find)?;
        let interrupt = self.stop.child_token();
        std::mem::replace(&mut *slot.interrupt.lock(), interrupt.clone()).cancel();
        let session = slot.session.clone().lock_owned().await;
        // The upload may have expired or been deleted while waiting for the lock.
        if block_in_place(find)?.entry().expires <= self.context.log.now().0 {
            return Err(gone());
        }
        Ok(UploadGuard { slot, session, interrupt })
    }

    /// Locks an upload and runs blocking work on it to completion, even if the caller is dropped.
    async fn with_turn<T: Send + 'static>(
        self: &Arc<Self>,
        by: Uploader,
        id: &ObjectUuid,
        work: impl FnOnce(&Self, &mut UploadGuard) -> Result<T, ServiceError> + Send + 'static,
    ) -> Result<T, ServiceError> {
        let uploads = self.clone();
        let mut turn = self.take_turn(by, id).await?;
        cresset_tasks::spawn_blocking(move || work(&uploads, &mut turn)).await.map_err(ServiceError::internal)?
    }

    fn session<'t>(&self, turn: &'t mut UploadGuard) -> Result<&'t mut UploadSession, ServiceError> {
        if turn.session.is_none() {
            let secret = self.register.secret(&turn.slot)?.ok_or_else(gone)?;
            let directory = &self.context.directory;
            let item = directory.find(&turn.slot.id)?.ok_or_else(gone)?;
            let session = UploadSession::open(directory.clone(), item, &ContentKey(secret.key));
            *turn.session = Some(session.map_err(|error| directory.error(error))?);
        }
        turn.session.as_mut().ok_or_else(gone)
    }

    fn state(&self, turn: &mut UploadGuard) -> Result<UploadStatus, ServiceError> {
        let entry = turn.slot.entry();
        let is_finished = entry.answer.is_some();
        let offset = if is_finished { entry.size } else { self.session(turn)?.offset() };
        let expires = UnixSeconds(entry.expires);
        Ok(UploadStatus { id: turn.slot.id, size: entry.size, offset, expires, is_finished })
    }

    async fn receive(
        self: Arc<Self>,
        by: Uploader,
        mut turn: UploadGuard,
        offset: u64,
        mut body: AppendBody,
    ) -> Result<UploadStatus, AppendError> {
        let before = block_in_place(|| self.state(&mut turn))?;
        let interrupt = turn.interrupt.clone();
        if before.offset != offset {
            return Err(AppendError::Offset(before.offset));
        }
        if before.is_finished {
            let has_more = interrupt.run_until_cancelled(body.next()).await.flatten().flatten();
            let is_too_long = has_more.is_some_and(|piece| !piece.is_empty());
            return if is_too_long { Err(AppendError::TooLong(before.size)) } else { Ok(before) };
        }
        let extend = |slot: &UploadSlot| block_in_place(|| self.register.extend(slot, self.context.log.now()));
        extend(&turn.slot)?;
        let places = u32::from(matches!(by, Uploader::Account { .. }));
        let Some(_receiving) = interrupt.run_until_cancelled(self.receiving.acquire_many(places)).await else {
            return Err(AppendError::Interrupted(offset));
        };
        let appended = self.session(&mut turn)?.append(body, &interrupt).await;
        let end = appended.map_err(|error| {
            *turn.session = None;
            self.context.directory.error(error)
        })?;
        extend(&turn.slot)?;
        let after = self.state(&mut turn)?;
        match end {
            UploadBodyEnd::Complete => Ok(after),
            UploadBodyEnd::Interrupted => Err(AppendError::Interrupted(after.offset)),
            UploadBodyEnd::TooLong => Err(AppendError::TooLong(after.size)),
        }
    }

    fn manifest(&self, turn: &mut UploadGuard) -> Result<(Manifest, UploadSecret), ServiceError> {
        let UploadStatus { id, size, offset, is_finished, .. } = self.state(turn)?;
        if is_finished {
            return Err(ServiceError::usage("the upload is finished"));
        }
        if offset < size {
            return Err(
                ServiceError::usage(format!("the upload has {offset} of {size} bytes")).hint("send the rest first")
            );
        }
        let digests = self.session(turn)?.digests(&self.stop).map_err(|error| self.context.directory.error(error))?;
        let secret = self.register.secret(&turn.slot)?.ok_or_else(gone)?;
        Ok((manifest_of(id, &secret.upload, digests)?, secret))
    }

    /// Publishes the manifest of a complete upload. Safe to repeat after a crash, because a second publication changes nothing.
    fn publish(
        &self,
        by: Uploader,
        turn: &mut UploadGuard,
        finish: &FinishUploadOptions,
    ) -> Result<PublishResponse, ServiceError> {
        if let Some(answer) = turn.slot.entry().answer {
            return Ok(answer);
        }
        let (manifest, UploadSecret { key, upload }) = self.manifest(turn)?;
        if finish.sha256.as_ref().is_some_and(|expected| !expected.eq_ignore_ascii_case(&manifest.sha256)) {
            self.discard(&manifest.id)?;
            let error = ServiceError::integrity(
                "the SHA-256 of the uploaded content does not match the file, so the upload was deleted",
            );
            return Err(error.hint("the file may have changed during the upload; add it again"));
        }
        let publisher = &self.context.publisher;
        let item = self.session(turn)?.item.clone();
        let claim = match by {
            Uploader::Operator(_) => None,
            Uploader::Account { organisation, .. } => {
                let version = Some(ObjectVersion(1));
                Some(OwnershipClaim { organisation, object: manifest.id, media_type: ATTACHMENT_MEDIA_TYPE, version })
            }
        };
        // Complete the file before publishing, because a peer may request the content as soon as it has the manifest.
        let prepare = || {
            self.context.directory.complete(&item)?;
            claim.iter().try_for_each(|claim| publisher.claim(claim))
        };
        let document = document(&manifest, key);
        let answer = publisher.release_manifest(by.user(), document, &upload.query, finish.plan.as_deref(), prepare)?;
        self.register.close(&turn.slot, answer.clone())?;
        *turn.session = None;
        Ok(answer)
    }
}

fn gone() -> ServiceError {
    ServiceError::not_found("the upload").hint("unfinished uploads expire after a day; add the file again")
}

fn new_id() -> Result<ObjectUuid, ServiceError> {
    let bytes = random_bytes().map_err(ServiceError::internal)?;
    Ok(ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes()))
}

fn manifest_of(id: ObjectUuid, new: &NewUpload, (sha256, root): (String, [u8; 32])) -> Result<Manifest, ServiceError> {
    let tlp = options(new.query.label.as_deref(), None)?.label.ok_or_else(|| {
        ServiceError::usage("an attachment needs a label, because the hub does not inspect its content")
            .hint("give one of clear, green, amber, amber+strict and red")
    })?;
    let manifest = Manifest { id, tlp, description: new.description.clone(), size: new.size, sha256, root };
    manifest.faults().into_result().map_err(|faults| ServiceError::usage(format!("invalid attachment: {faults}")))?;
    Ok(manifest)
}

fn document(manifest: &Manifest, key: [u8; 32]) -> Vec<u8> {
    manifest.document(&ContentKey(key)).to_string().into_bytes()
}
