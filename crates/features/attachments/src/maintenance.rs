//! Keeps files consistent with their manifests: cancels withdrawn fetches, deletes destroyed content and detects missing files.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use cresset_hub::catalog::RemovedVersion;
use cresset_hub::catalog::manifests::ManifestStatus;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::jobs::{Job, Next};
use cresset_hub::tables::Table;
use cresset_interop::attachment::{ATTACHMENT_MEDIA_TYPE, Manifest};
use cresset_protocol::ids::{ObjectUuid, SECONDS_PER_DAY};
use cresset_provenance::objects::ObjectRecord;

use crate::backup;
use crate::context::{AttachmentContext, StoredManifest};
use crate::directory::FileStage;
use crate::fetch::FetchManager;
use crate::file::{self, ContentFile};
use crate::status::ContentDamage;
use crate::upload::UploadService;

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
    pub(crate) fetches: Arc<FetchManager>,
    pub(crate) uploads: Arc<UploadService>,
    /// The number of this hub's attachments whose file was missing at the last check.
    pub(crate) missing: AtomicU64,
}

impl AttachmentMaintenance {
    /// Handles withdrawals and erasures until dropped. The handler blocks, so this needs its own task.
    pub(crate) async fn handle_withdrawals_and_erasures(self: Arc<Self>) {
        let settle = |removals: &[RemovedVersion]| {
            removals.iter().try_for_each(|removal| self.clean_up_by_manifest_status(&removal.uuid).map(drop))
        };
        self.context.manifests.follower("attachments").follow_removals(settle).await;
    }

    /// Prefetches new attachments until dropped. Returns at once if prefetching is off.
    pub(crate) async fn prefetch_new_attachments(self: Arc<Self>) {
        if !self.context.config.prefetch.is_empty() {
            let follower = self.context.manifests.follower("attachments-prefetch");
            follower.follow_arrivals(ATTACHMENT_MEDIA_TYPE, |record| self.prefetch_if_wanted(record)).await;
        }
    }

    pub(crate) async fn run_periodic_maintenance(self: Arc<Self>) {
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
    pub(crate) fn find_damage_and_update_metric(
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
