//! The service that commands, the HTTPS gateway and the console call. It reads content as plaintext, and keeps files
//! consistent with their manifests.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::Bytes;
use cresset_gateway::HubFeature;
use cresset_hub::access::{AuthorisedManifest, ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::catalog::RemovedVersion;
use cresset_hub::catalog::manifests::ManifestStatus;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::jobs::{Job, Next};
use cresset_hub::startup::HubServices;
use cresset_hub::tables::Table;
use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, ContentKey, Manifest};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::objects::ObjectRecord;
use cresset_tasks::JoinSetExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::backup;
use crate::config::AttachmentsConfig;
use crate::context::{AttachmentContext, StoredManifest, layout_for_size};
use crate::directory::{FileEntry, FileStage};
use crate::fetch::FetchManager;
use crate::file::{self, CHUNK_BYTES, ChunkCipher, ChunkPosition, ContentFile, is_corruption_error};
use crate::serve::AttachmentServer;
use crate::status::{Attachment, AttachmentMetrics, AttachmentSelection, ContentAvailability, ContentDamage};
use crate::upload::UploadService;

/// The attachment service. A process must have only one, and must [run](HubFeature::run_background_work) it to fetch, serve and erase content.
///
/// Every method blocks. An attachment that is absent, withdrawn or hidden from the reader is
/// [not found](cresset_hub::error::ErrorKind::NotFound). In a gateway process, calls fail as
/// [read-only](cresset_hub::error::ErrorKind::ReadOnly), so that they are passed on to the writer.
pub struct AttachmentService {
    pub(crate) context: Arc<AttachmentContext>,
    fetches: Arc<FetchManager>,
    uploads: Arc<UploadService>,
    pub(crate) upkeep: Arc<AttachmentMaintenance>,
}

impl AttachmentService {
    /// Creates the service for a running hub, without touching the disk.
    pub fn new(hub: &HubServices, config: &AttachmentsConfig, data_dir: &Path) -> Self {
        let context = Arc::new(AttachmentContext::new(hub, config, data_dir));
        let fetches = Arc::new(FetchManager::new(context.clone()));
        let uploads = Arc::new(UploadService::new(context.clone()));
        let missing = AtomicU64::default();
        let upkeep = AttachmentMaintenance {
            context: context.clone(),
            fetches: fetches.clone(),
            uploads: uploads.clone(),
            missing,
        };
        Self { context, fetches, uploads, upkeep: Arc::new(upkeep) }
    }

    pub fn uploads(&self) -> &Arc<UploadService> {
        &self.uploads
    }

    /// Where the content is kept.
    pub fn directory(&self) -> &Path {
        &self.context.directory.path
    }

    /// The attachments that a reader sees, newest first.
    pub fn list(&self, reader: &Reader<'_>, selection: AttachmentSelection) -> Result<Vec<Attachment>, ServiceError> {
        self.context.require_writable_storage()?;
        let reader = reader.clone().restrict_to_format(ATTACHMENT_MEDIA_TYPE);
        let terms = Vec::from_iter(selection.about.map(|about| vec![SearchTerm::Element(about)]));
        let query = Query { terms, ..Query::default() };

        let mut handles = Vec::new();
        for listed in reader.list(&query) {
            // Skip the `about` object itself, which matches because an attachment is also indexed under its own UUID.
            handles.extend(Some(listed?.handle).filter(|handle| Some(handle.object.uuid) != selection.about));
        }
        handles.sort_by_key(|handle| Reverse((handle.stored, handle.object.uuid)));

        let mut listed = Vec::new();
        for handle in handles.iter().skip(selection.skip).take(selection.limit) {
            if let Some(authorised) = reader.open_manifest(handle)? {
                listed.push(self.build_attachment_status(handle, authorised)?);
            }
        }
        Ok(listed)
    }

    /// One attachment, with the progress of its fetch.
    pub fn load_status(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Attachment, ServiceError> {
        let (handle, authorised) = self.find_authorised_manifest(reader, id)?;
        self.build_attachment_status(&handle, authorised)
    }

    /// Starts or resumes fetching the content, unless it is already stored or being fetched. Does not wait for the fetch.
    ///
    /// Fails if the key is withheld, if this hub is the origin and has lost the file, or if there is too little disk space.
    pub fn start_or_resume_fetch(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Attachment, ServiceError> {
        let (handle, authorised) = self.find_authorised_manifest(reader, id)?;
        match self.determine_availability(&handle, &authorised)? {
            ContentAvailability::Here | ContentAvailability::Fetching { .. } => {}
            ContentAvailability::Absent | ContentAvailability::Failed { .. } => {
                self.fetches.start_or_retry_fetch(*id, authorised.manifest.size)?
            }
            other => return Err(unavailable_error(&other)),
        }
        self.build_attachment_status(&handle, authorised)
    }

    /// Opens content that is [here](ContentAvailability::Here). Fails as [busy](cresset_hub::error::ErrorKind::Busy) if it is not fetched yet, and
    /// starts no fetch.
    pub fn open(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<OpenedAttachment, ServiceError> {
        let (handle, authorised) = self.find_authorised_manifest(reader, id)?;
        match (
            self.determine_availability(&handle, &authorised)?,
            self.context.directory.refresh_and_get_entry(id)?,
            authorised.key,
        ) {
            (ContentAvailability::Here, Some(item), Some(key)) => {
                OpenedAttachment::open(self.context.clone(), &item, authorised.manifest, &key)
            }
            (other, ..) => Err(unavailable_error(&other)),
        }
    }

    /// Cancels an attachment's fetch and deletes the local copy. Returns whether there was one. Fails if this hub is the origin or
    /// the copy is under legal hold.
    ///
    /// Offer this only to operators, because other readers may need the copy.
    pub fn drop_copy(&self, reader: &Reader<'_>, id: &ObjectUuid) -> Result<bool, ServiceError> {
        let (handle, _) = self.find_authorised_manifest(reader, id)?;
        if handle.origin == self.context.log.me {
            let error = ServiceError::usage_error(
                "this hub is the origin of the attachment, and other hubs fetch it from here",
            );
            return Err(error.with_hint("use `cresset withdraw` to withdraw the attachment"));
        }

        let kind = self.context.directory.refresh_and_get_entry(id)?.map(|item| item.stage);
        if kind == Some(FileStage::Copy) && self.context.is_under_legal_hold(id)? {
            return Err(ServiceError::usage_error("a legal hold keeps this copy")
                .with_hint("`cresset object legal-hold list` shows the holds"));
        }
        if kind.is_some_and(|kind| !kind.is_own()) { self.fetches.cancel_and_delete_files(id) } else { Ok(false) }
    }

    /// Verifies this hub's own attachments, and returns those whose file is missing or does not match its manifest.
    pub fn find_damaged_own_attachments(&self) -> Result<Vec<(ObjectUuid, ContentDamage)>, ServiceError> {
        self.upkeep.find_damage_and_update_metric(true)
    }

    /// The number of this hub's attachments whose file was missing at the last check, at most ten minutes ago. Does not block.
    pub fn missing_file_count(&self) -> u64 {
        self.upkeep.missing.load(Ordering::Relaxed)
    }

    /// Returns the current metrics. Does not block.
    pub fn collect_metrics(&self) -> AttachmentMetrics {
        let AttachmentContext { directory, config, served_bytes, fetched_bytes, bad_chunks, .. } = &*self.context;
        let (own_bytes, copy_bytes) = directory.sum_reserved_bytes();
        let (fetching, failed) = self.fetches.count_active_and_failed();
        AttachmentMetrics {
            own_bytes,
            copy_bytes,
            bytes_max: config.bytes_max,
            fetching,
            failed,
            missing: self.missing_file_count(),
            served_bytes: served_bytes.load(Ordering::Relaxed),
            fetched_bytes: fetched_bytes.load(Ordering::Relaxed),
            bad_chunks: bad_chunks.load(Ordering::Relaxed),
            evicted: directory.evicted.load(Ordering::Relaxed),
        }
    }

    fn find_authorised_manifest(
        &self,
        reader: &Reader<'_>,
        id: &ObjectUuid,
    ) -> Result<(ObjectHandle, AuthorisedManifest), ServiceError> {
        self.context.require_writable_storage()?;
        let not_found = || ServiceError::not_found_with_message("this hub has no such attachment");
        let handle =
            reader.clone().restrict_to_format(ATTACHMENT_MEDIA_TYPE).current_handle(id)?.ok_or_else(not_found)?;
        let authorised = reader.open_manifest(&handle)?.ok_or_else(not_found)?;
        Ok((handle, authorised))
    }

    fn build_attachment_status(
        &self,
        handle: &ObjectHandle,
        authorised: AuthorisedManifest,
    ) -> Result<Attachment, ServiceError> {
        let availability = self.determine_availability(handle, &authorised)?;
        let origin = (!authorised.is_anonymous).then_some(handle.origin);
        Ok(Attachment { manifest: authorised.manifest, origin, stored_at: handle.stored, availability })
    }

    fn determine_availability(
        &self,
        handle: &ObjectHandle,
        authorised: &AuthorisedManifest,
    ) -> Result<ContentAvailability, ServiceError> {
        if authorised.key.is_none() {
            return Ok(ContentAvailability::Withheld);
        }
        let is_own = handle.origin == self.context.log.me;
        Ok(match self.context.directory.refresh_and_get_entry(&handle.object.uuid)? {
            Some(item) if item.stage.is_complete() => ContentAvailability::Here,
            _ if is_own => ContentAvailability::Missing,
            Some(item) => self.fetches.report_fetch_status(&item),
            None => ContentAvailability::Absent,
        })
    }
}

impl HubFeature for AttachmentService {
    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        async move {
            let _stops_uploads = self.uploads.stop.clone().drop_guard();
            let network = self.context.network.clone();
            let server = Arc::new(AttachmentServer::new(self.context.clone()));
            let mut tasks = JoinSet::new();
            tasks.spawn_boxed(async move { network.serve_attachments(server).await });
            tasks.spawn_boxed(self.fetches.clone().run_queued_fetches());
            tasks.spawn_boxed(self.upkeep.clone().handle_withdrawals_and_erasures());
            tasks.spawn_boxed(self.upkeep.clone().prefetch_new_attachments());
            tasks.spawn_boxed(self.upkeep.clone().run_periodic_maintenance());

            // If a task panics, exit and so stop the node: erasure must not stop unnoticed.
            while let Some(Some(Ok(()))) = stop.run_until_cancelled(tasks.join_next()).await {}
            self.uploads.stop.cancel();
            tasks.shutdown().await;
        }
        .boxed()
    }
}

fn unavailable_error(availability: &ContentAvailability) -> ServiceError {
    match availability {
        ContentAvailability::Withheld => ServiceError::usage_error(
            "policy allows access to this attachment's description, but not to the key to its content",
        )
        .with_hint("content cannot be redacted, so any rule that removes a field withholds it"),
        ContentAvailability::Missing => {
            ServiceError::integrity_error("this hub is the origin of the attachment, and its file is missing")
                .with_hint("copy the file back from attachments/ in a backup directory, or withdraw the attachment")
        }
        _ => ServiceError::retryable_error("the content is not at this hub yet")
            .with_hint("`cresset object attachment get` fetches it"),
    }
}

/// Interval between checks for expired uploads and free space.
const PERIOD: Duration = Duration::from_secs(60);
/// Number of periods between comparisons of all files with their manifests.
const PERIODS_PER_SWEEP: usize = 10;
/// How long this hub's content is kept without a manifest. After a restore, peers may still return the manifest.
const ORPHAN_KEPT_S: u64 = 7 * SECONDS_PER_DAY;
/// Maximum age of attachments to prefetch, so that enabling prefetching does not download the whole backlog.
const PREFETCH_AGE_MAX_S: u64 = 7 * SECONDS_PER_DAY;

pub(crate) struct AttachmentMaintenance {
    pub(crate) context: Arc<AttachmentContext>,
    fetches: Arc<FetchManager>,
    uploads: Arc<UploadService>,
    /// The number of this hub's attachments whose file was missing at the last check.
    missing: AtomicU64,
}

impl AttachmentMaintenance {
    /// Handles withdrawals and erasures until dropped. The handler blocks, so this needs its own task.
    async fn handle_withdrawals_and_erasures(self: Arc<Self>) {
        let settle = |removals: &[RemovedVersion]| {
            removals.iter().try_for_each(|removal| self.clean_up_by_manifest_status(&removal.uuid).map(drop))
        };
        self.context.manifests.follower("attachments").follow_removals(settle).await;
    }

    /// Prefetches new attachments until dropped. Returns at once if prefetching is off.
    async fn prefetch_new_attachments(self: Arc<Self>) {
        if !self.context.config.prefetch.is_empty() {
            let follower = self.context.manifests.follower("attachments-prefetch");
            follower.follow_arrivals(ATTACHMENT_MEDIA_TYPE, |record| self.prefetch_if_wanted(record)).await;
        }
    }

    async fn run_periodic_maintenance(self: Arc<Self>) {
        let job = Job::new(&self.context.log.jobs, "attachment maintenance");
        let mut periods = (0..PERIODS_PER_SWEEP).cycle();
        job.repeat(Next::After(PERIOD), || self.run_maintenance_round(periods.next() == Some(0))).await;
    }

    /// Runs one round of maintenance. A failing step does not stop the others.
    pub(crate) fn run_maintenance_round(&self, sweeps: bool) -> Result<(), ServiceError> {
        let fetches = self.fetches.resume_or_expire_fetches();
        let uploads = self.uploads.delete_expired_and_orphaned();
        let relieved = self.context.directory.evict_if_disk_low(&|id| self.context.is_under_legal_hold(id));
        let swept = if sweeps {
            self.reconcile_files_with_manifests().and(self.find_damage_and_update_metric(false).map(drop))
        } else {
            Ok(())
        };
        fetches.and(uploads).and(relieved).and(swept)
    }

    /// Finds this hub's attachments whose file is missing. With `verifies_content`, also verifies each file against its manifest.
    fn find_damage_and_update_metric(
        &self,
        verifies_content: bool,
    ) -> Result<Vec<(ObjectUuid, ContentDamage)>, ServiceError> {
        let AttachmentContext { manifests, log, .. } = &*self.context;
        let own = manifests.list_live_records()?.into_iter().filter(|record| record.origin == log.me);

        let mut damaged = Vec::new();
        for id in own.map(|record| record.object.uuid) {
            if let Some(damage) = self.detect_file_damage(&id, verifies_content)? {
                damaged.push((id, damage));
            }
        }

        let missing = damaged.iter().filter(|(_, damage)| *damage == ContentDamage::Missing).count();
        self.missing.store(missing as u64, Ordering::Relaxed);
        Ok(damaged)
    }

    /// Checks that one of this hub's files exists and, with `verifies_content`, that it matches its manifest.
    fn detect_file_damage(
        &self,
        id: &ObjectUuid,
        verifies_content: bool,
    ) -> Result<Option<ContentDamage>, ServiceError> {
        let file = ContentFile::open(&FileStage::Own.path(&self.context.directory.path, id), false);
        let is_missing = file.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if !is_missing && !verifies_content {
            return Ok(None);
        }

        // The manifest may have been destroyed since the scan.
        let Some(stored) = self.context.load_manifest(id)? else { return Ok(None) };
        if is_missing {
            return Ok(Some(ContentDamage::Missing));
        }

        let is_intact = file.and_then(|file| self.matches_manifest(&file, &stored.manifest)).unwrap_or(false);
        Ok((!is_intact).then_some(ContentDamage::Wrong))
    }

    fn matches_manifest(&self, file: &ContentFile, manifest: &Manifest) -> io::Result<bool> {
        let digests = file.read_digests()?;
        if file.layout.size() != manifest.size || file::compute_root_digest(&digests) != manifest.root {
            return Ok(false);
        }
        // Stop at shutdown: the result is then unused, and further reading would keep the database open.
        for number in (0..file.layout.chunk_count()).take_while(|_| !self.uploads.stop.is_cancelled()) {
            if !file::matches_digest(&digests, number, &file.read_chunk(number)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Cancels the fetch or deletes the files, as the manifest's status requires.
    fn clean_up_by_manifest_status(&self, id: &ObjectUuid) -> Result<ManifestStatus, ServiceError> {
        let status = self.context.manifests.manifest_status(id)?;
        match status {
            ManifestStatus::Live | ManifestStatus::Unknown => {}
            // Cancel only an unfinished fetch. Complete content is kept until its manifest is destroyed.
            ManifestStatus::Withdrawn => {
                if self
                    .context
                    .directory
                    .refresh_and_get_entry(id)?
                    .is_some_and(|item| item.stage == FileStage::Partial)
                {
                    self.fetches.cancel_and_delete_files(id)?;
                }
            }
            ManifestStatus::Destroyed => {
                // A crash may have left the key in the upload's entry. Destroy it first, in case the directory is unavailable.
                self.uploads.discard(id)?;
                backup::erase_from_backups(&self.context.storage, id)?;
                if self.fetches.cancel_and_delete_files(id)? {
                    tracing::info!(object = %id.hyphenated(), "the content of a destroyed attachment was deleted");
                }
            }
        }
        Ok(status)
    }

    /// Checks every file against its manifest's status, because a restore can bring back any file, and deletes orphans.
    fn reconcile_files_with_manifests(&self) -> Result<(), ServiceError> {
        let AttachmentContext { directory, publisher, .. } = &*self.context;

        // A publication that waits to be sent has no manifest in the catalogue yet.
        let on_hold =
            BTreeSet::from_iter(publisher.review().list_unsent()?.into_iter().map(|(_, waiting)| waiting.uuid));

        let mut orphans = BTreeSet::new();
        for item in directory.list_entries()? {
            if self.clean_up_by_manifest_status(&item.id)? != ManifestStatus::Unknown || on_hold.contains(&item.id) {
                continue;
            }

            match item.stage {
                FileStage::Upload => {}
                FileStage::Partial | FileStage::Copy => drop(self.fetches.cancel_and_delete_files(&item.id)?),
                FileStage::Own => {
                    self.track_or_delete_orphan(&item.id)?;
                    orphans.insert(item.id.to_string());
                }
            }
        }
        self.delete_stale_orphan_records(&orphans)
    }

    /// Forgets the files that are no longer among `orphans`: they are gone, or have a manifest again.
    fn delete_stale_orphan_records(&self, orphans: &BTreeSet<String>) -> Result<(), ServiceError> {
        let orphaned_since = self.context.storage.open(Table::AttachmentOrphans);
        let former = orphaned_since.list_names("")?.into_iter().filter(|name| !orphans.contains(name));
        Ok(orphaned_since.commit_removals(former)?)
    }

    /// Records when a file of this hub was first found without a manifest, and deletes it [`ORPHAN_KEPT_S`] later.
    fn track_or_delete_orphan(&self, id: &ObjectUuid) -> Result<(), ServiceError> {
        let AttachmentContext { directory, log, storage, .. } = &*self.context;
        let orphaned_since = storage.open(Table::AttachmentOrphans);

        match orphaned_since.get_number(id)? {
            Some(since) if since.saturating_add(ORPHAN_KEPT_S) <= log.confirmed_now().0 => {
                backup::erase_from_backups(storage, id)?;
                directory.remove(id)?;
            }
            Some(_) => {}
            None => orphaned_since.set_number(id, log.now().0)?,
        }
        Ok(())
    }

    fn prefetch_if_wanted(&self, record: &ObjectRecord) -> Result<(), ServiceError> {
        let id = record.object.uuid;
        let log = &self.context.log;
        if record.origin == log.me || record.stored.0.saturating_add(PREFETCH_AGE_MAX_S) <= log.now().0 {
            return Ok(());
        }

        let is_wanted = |candidate: &StoredManifest| {
            candidate.has_key && self.context.config.prefetch.contains(&candidate.manifest.description.kind)
        };
        let Some(stored) = self.context.load_manifest(&id)?.filter(is_wanted) else { return Ok(()) };
        match self.fetches.start_or_retry_fetch(id, stored.manifest.size) {
            // A file that does not fit must not block later prefetches.
            Err(error) if error.kind == ErrorKind::DiskFull => {
                tracing::warn!(object = %id.hyphenated(), %error, "cannot prefetch an attachment");
                Ok(())
            }
            result => result,
        }
    }
}

/// Chunks buffered per download.
const READ_AHEAD: usize = 3;

/// The locally stored content of an attachment, opened for one reader.
pub struct OpenedAttachment {
    /// The manifest, as far as the reader may see it.
    pub manifest: Manifest,
    context: Arc<AttachmentContext>,
    kind: FileStage,
    file: ContentFile,
    cipher: ChunkCipher,
}

impl OpenedAttachment {
    pub(crate) fn open(
        context: Arc<AttachmentContext>,
        item: &FileEntry,
        manifest: Manifest,
        key: &ContentKey,
    ) -> Result<Self, ServiceError> {
        let directory = context.directory.clone();
        let layout = layout_for_size(manifest.size)?;
        let file = match directory.open(item) {
            Ok(file) if file.layout == layout => file,
            Err(error) if !is_corruption_error(&error) => return Err(directory.convert_io_error(error)),
            _ => return Err(report_damage_and_delete_copy(&context, &manifest, item.stage, "its header")),
        };

        let cipher = ChunkCipher::new(key, manifest.id, layout).map_err(ServiceError::internal)?;
        directory.mark_recently_used(&item.id);
        Ok(Self { manifest, context, kind: item.stage, file, cipher })
    }

    /// Streams the plaintext of `range`, clamped to the content's size. Each piece is authenticated before it is yielded.
    ///
    /// The stream fails at a damaged chunk, and as soon as the attachment is withdrawn. Stop reading at the first error.
    pub fn stream_plaintext(self, range: Range<u64>) -> BoxStream<'static, Result<Bytes, ServiceError>> {
        let start = range.start;
        let end = range.end.min(self.manifest.size);
        let content = Arc::new(self);
        let numbers = if start < end { start / CHUNK_BYTES..end.div_ceil(CHUNK_BYTES) } else { 0..0 };

        let read = move |number: u64| {
            let content = content.clone();
            let reading = cresset_tasks::spawn_blocking(move || {
                let chunk = content.read_and_decrypt_chunk(number as u32)?;
                let first = number * CHUNK_BYTES;
                Ok(chunk.slice(start.saturating_sub(first) as usize..(end - first).min(chunk.len() as u64) as usize))
            });
            async move { reading.await.unwrap_or_else(|error| Err(ServiceError::internal(error))) }
        };
        futures::stream::iter(numbers).map(read).buffered(READ_AHEAD).boxed()
    }

    fn read_and_decrypt_chunk(&self, number: u32) -> Result<Bytes, ServiceError> {
        if self.context.manifests.find_live_record(&self.manifest.id)?.is_none() {
            return Err(ServiceError::not_found_with_message("the attachment was withdrawn"));
        }

        let mut chunk = match self.file.read_chunk(number) {
            Err(error) if !is_corruption_error(&error) => return Err(self.context.directory.convert_io_error(error)),
            chunk => chunk.unwrap_or_default(),
        };
        let content = self
            .cipher
            .open(ChunkPosition::Chunk(number), &mut chunk)
            .ok_or_else(|| self.handle_decryption_failure(number))?;
        Ok(Bytes::from(chunk).slice(content))
    }

    /// Builds the error for a chunk that fails to decrypt, distinguishing bad encryption at the origin from local
    /// disk damage. A damaged copy is deleted, unless it is under legal hold.
    fn handle_decryption_failure(&self, number: u32) -> ServiceError {
        let stored = self.file.read_digests().and_then(|digests| Ok((digests, self.file.read_chunk(number)?)));
        let is_as_published = stored.is_ok_and(|(digests, chunk)| {
            file::compute_root_digest(&digests) == self.manifest.root && file::matches_digest(&digests, number, &chunk)
        });
        if !is_as_published {
            return report_damage_and_delete_copy(&self.context, &self.manifest, self.kind, &format!("chunk {number}"));
        }
        ServiceError::integrity_error(format!(
            "chunk {number} of the attachment was not encrypted with the key in its manifest"
        ))
        .with_hint("ask its origin to withdraw it and to add the file again")
    }
}

/// Builds the error for a damaged file. A copy is also deleted, so that it can be fetched again, unless it is under legal hold.
fn report_damage_and_delete_copy(
    context: &AttachmentContext,
    manifest: &Manifest,
    kind: FileStage,
    part: &str,
) -> ServiceError {
    let may_delete = kind == FileStage::Copy && context.is_under_legal_hold(&manifest.id) == Ok(false);
    let hint = if may_delete && context.directory.remove(&manifest.id).is_ok() {
        "the damaged copy was deleted; fetch it again"
    } else {
        "check the disk; backups keep this hub's own attachments in attachments/"
    };
    ServiceError::integrity_error(format!("the file of attachment {} is damaged in {part}", manifest.id.hyphenated()))
        .with_hint(hint)
}
