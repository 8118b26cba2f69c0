//! Checks a complete upload, and plans and publishes its release. An attachment cannot wait for a review, so what would need one is
//! refused.

use std::sync::Arc;

use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::derive_user_number;
use cresset_hub::publish::OwnershipClaim;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::publish::response::PublishResponse;
use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, AttachmentKind, Manifest};
use cresset_interop::extract::ExtractionError;
use cresset_interop::signs::{AttachmentScanner, ScannedFile, in_text};
use cresset_policy::detectors::Detectors;
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::marking::{IdentifierRole, Pap, Tlp};
use cresset_tasks::block_in_place;

use super::request::{
    FinishUploadOptions, UploadSecret, UploadStatus, Uploader, encode_manifest, manifest_from_request,
};
use super::{UploadGuard, UploadService, upload_not_found_error};
use crate::directory::FileEntry;

impl UploadService {
    /// Plans the release of a complete upload. The response contains the plan file for a second person to approve.
    pub async fn plan_release(
        self: &Arc<Self>,
        uploader: Uploader,
        id: &ObjectUuid,
    ) -> Result<PublishResponse, ServiceError> {
        self.with_locked_upload(uploader, id, move |uploads, guard| {
            let (manifest, UploadSecret { key, upload, .. }) = uploads.build_manifest(guard)?;
            let query = PublishQuery { dry_run: true, plan_out: true, ..upload.query };
            uploads.context.publisher.plan_manifest(uploader.user(), &encode_manifest(&manifest, key), &query)
        })
        .await
    }

    /// Returns the manifest of any user's complete upload, to check a plan under approval. It contains the key: never serve it.
    ///
    /// `sha256` is the digest of the file that the approver reviewed.
    pub async fn build_manifest_for_approval(
        self: &Arc<Self>,
        id: &ObjectUuid,
        sha256: &str,
    ) -> Result<Vec<u8>, ServiceError> {
        let slot = block_in_place(|| self.register.get(id))?.ok_or_else(upload_not_found_error)?;
        let session = slot.session.clone().lock_owned().await;
        let uploads = self.clone();
        let mut guard = UploadGuard { slot, session, interrupt: self.stop.child_token() };
        let reading = cresset_tasks::spawn_blocking(move || uploads.build_manifest(&mut guard));
        let (manifest, UploadSecret { key, .. }) = reading.await.map_err(ServiceError::internal)??;
        if !manifest.sha256.eq_ignore_ascii_case(sha256) {
            return Err(ServiceError::usage_error("the plan is for another file")
                .with_hint("approve it with the file that was added"));
        }
        Ok(encode_manifest(&manifest, key))
    }

    /// Publishes the manifest of a complete upload, or queues it for delayed sending. Idempotent until the upload expires.
    ///
    /// If publishing is rejected, the upload is kept and can be finished later. After a restart during the upload, this rereads the
    /// whole file. The work continues if the caller is dropped.
    pub async fn publish_or_queue_manifest(
        self: &Arc<Self>,
        uploader: Uploader,
        id: &ObjectUuid,
        finish: FinishUploadOptions,
    ) -> Result<PublishResponse, ServiceError> {
        self.with_locked_upload(uploader, id, move |uploads, guard| uploads.publish(uploader, guard, &finish)).await
    }

    fn build_manifest(&self, guard: &mut UploadGuard) -> Result<(Manifest, UploadSecret), ServiceError> {
        let UploadStatus { id, size, offset, is_finished, .. } = self.read_status(guard)?;
        if is_finished {
            return Err(ServiceError::usage_error("the upload is finished"));
        }
        if offset < size {
            return Err(ServiceError::usage_error(format!("the upload has {offset} of {size} bytes"))
                .with_hint("send the rest first"));
        }

        let disk_error = |error| self.context.directory.convert_io_error(error);
        let session = self.get_or_open_session(guard)?;
        let digests = session.compute_digests(&self.stop).map_err(disk_error)?;
        let beginning = session.read_beginning(SCREENED_BYTES_MAX).map_err(disk_error)?;

        let mut secret = self.register.load_secret(&guard.slot)?.ok_or_else(upload_not_found_error)?;
        secret.upload.query.source = secret.source.take();
        let manifest = manifest_from_request(id, &secret.upload, digests)?;
        check_content(&manifest, &beginning, &self.context.publisher.detectors())?;
        Ok((manifest, secret))
    }

    /// Publishes the manifest of a complete upload. Safe to repeat after a crash, because a second publication changes nothing.
    ///
    /// The manifest describes the file and carries its key. Other hubs receive it, and fetch the content separately.
    fn publish(
        &self,
        uploader: Uploader,
        guard: &mut UploadGuard,
        options: &FinishUploadOptions,
    ) -> Result<PublishResponse, ServiceError> {
        // A repeated request gets the stored response.
        if let Some(response) = guard.slot.entry().answer {
            return Ok(response);
        }

        // If the client has stated the file's hash and the content differs, discard the upload and fail.
        let (manifest, UploadSecret { key, mut upload, .. }) = self.build_manifest(guard)?;
        self.verify_checksum_or_discard_upload(&manifest, options.sha256.as_deref())?;

        if let Uploader::Account { account, .. } = uploader {
            upload.query.account = Some(derive_user_number(&account));
        }

        let publisher = &self.context.publisher;
        let item = self.get_or_open_session(guard)?.item.clone();

        // The publisher calls this just before it publishes.
        let prepare = || self.complete_file_and_claim_ownership(&item, uploader);

        // Publish now, or queue it if it has to wait. `plan` is a list of recipients that a person approved
        // earlier.
        let document = encode_manifest(&manifest, key);
        let response = publisher.release_or_hold_manifest(
            uploader.user(),
            document,
            &upload.query,
            options.plan.as_deref(),
            prepare,
        )?;

        // The key is now in the manifest, so destroy the upload's copies of it.
        self.register.finish_and_destroy_key(&guard.slot, response.clone())?;
        *guard.session = None;
        Ok(response)
    }

    /// Moves the file into place, because a peer may request the content as soon as it has the manifest, and records
    /// an uploading account's organisation as the owner.
    fn complete_file_and_claim_ownership(&self, item: &FileEntry, uploader: Uploader) -> Result<(), ServiceError> {
        self.context.directory.mark_complete(item)?;
        let Uploader::Account { organisation, .. } = uploader else { return Ok(()) };

        let version = Some(ObjectVersion(1));
        let claim = OwnershipClaim { organisation, object: item.id, media_type: ATTACHMENT_MEDIA_TYPE, version };
        self.context.publisher.claim_object(&claim)
    }

    /// Deletes the upload and fails if its content does not have the SHA-256 that the client expects.
    fn verify_checksum_or_discard_upload(&self, manifest: &Manifest, sha256: Option<&str>) -> Result<(), ServiceError> {
        if sha256.is_some_and(|expected| !expected.eq_ignore_ascii_case(&manifest.sha256)) {
            self.discard(&manifest.id)?;
            let error = ServiceError::integrity_error(
                "the SHA-256 of the uploaded content does not match the file, so the upload was deleted",
            );
            return Err(error.with_hint("the file may have changed during the upload; add it again"));
        }
        Ok(())
    }
}

/// How much of an upload is read. A file up to this size can also be shared in a way that allows a review.
const SCREENED_BYTES_MAX: usize = 32 << 20;
/// A file of an unknown format is a document if over a third of it is text, as in RTF.
const TEXT_SHARE_DIVISOR: usize = 3;
/// The signature of `.doc`, `.xls` and `.msg` files.
const OLD_OFFICE: &[u8] = b"\xd0\xcf\x11\xe0";

/// Fails if the `beginning` of an upload states a stricter label, or if the whole file would wait for a review.
fn check_content(manifest: &Manifest, beginning: &[u8], detectors: &Detectors) -> Result<(), ServiceError> {
    let ScannedFile { signs, text, unread } = AttachmentScanner::default().scan(beginning);
    if let Some(stated) = signs.tlp.filter(|stated| *stated > manifest.tlp) {
        return Err(ServiceError::usage_error(format!("the file says {stated}, but its label is {}", manifest.tlp))
            .with_hint("add it with the label that it states, or take the restricted part out"));
    }

    let role = detectors.examine_file(&text).map_err(ServiceError::usage_error)?;

    // Every capture has something that cannot be read, and a part of a file cannot be reviewed.
    let words = if unread == Some(ExtractionError::Encoding) { in_text(&text) } else { signs };
    let is_unclear = !words.has_unread_file && words.holds(Some(manifest.tlp));
    let is_whole = manifest.size <= beginning.len() as u64;
    if signs.pap == Some(Pap::Red) || (is_whole && (is_unclear || signs.victim)) {
        return Err(review_error("has words that may restrict sharing, or seems to name a victim"));
    }

    // The other kinds are their publisher's statement that a file is not a document, and have addresses by nature.
    let has_much_text = text.len() > beginning.len() / TEXT_SHARE_DIVISOR;
    let is_document = unread != Some(ExtractionError::Binary) || has_much_text || beginning.starts_with(OLD_OFFICE);
    if manifest.description.kind != AttachmentKind::Other || !is_document {
        return Ok(());
    }
    if role > IdentifierRole::Attacker {
        return Err(review_error("has a mailbox, a telephone number or an address that may be a victim's"));
    }

    let cause = if is_whole { unread } else { Some(ExtractionError::TooLarge) };
    match cause {
        Some(cause) if unread != Some(ExtractionError::Image) && manifest.tlp < Tlp::Red => Err(
            ServiceError::usage_error(format!("the file may have a stricter label that the hub cannot see: {cause}"))
                .with_hint(
                    "add it unpacked, as UTF-8 or PDF and in parts of up to 32 MiB, or give its kind: imagery, capture, sensor or sample",
                ),
        ),
        _ => Ok(()),
    }
}

fn review_error(finding: &str) -> ServiceError {
    ServiceError::usage_error(format!("the file {finding}"))
        .with_hint("an attachment cannot be reviewed; share it with `cresset publish --format file`")
}
