//! The service that commands, the HTTPS gateway and the console call.

use std::cmp::Reverse;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use cresset_gateway::HubFeature;
use cresset_hub::access::{AuthorisedManifest, ObjectHandle, Query, Reader, SearchTerm};
use cresset_hub::error::ServiceError;
use cresset_hub::startup::HubServices;
use cresset_interop::attachment::ATTACHMENT_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use cresset_tasks::JoinSetExt;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::config::AttachmentsConfig;
use crate::context::AttachmentContext;
use crate::directory::FileStage;
use crate::download::OpenedAttachment;
use crate::fetch::FetchManager;
use crate::maintenance::AttachmentMaintenance;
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
