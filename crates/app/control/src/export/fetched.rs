//! Writes the archives that a listed auditor fetches (`protocol-spec/26-audit-fetch.md`).

use std::fs::{self, DirBuilder, File};
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use cresset_gateway::HubFeature;
use cresset_hub::error::ServiceError;
use cresset_hub::log::halt::ReleaseHaltReason;
use cresset_network::AuditHandler;
use cresset_protocol::codec;
use cresset_protocol::ids::{LeafIndex, UnixSeconds};
use cresset_protocol::limits::{AUDIT_ARCHIVE_BYTES_MAX, ROSTER_BYTES_MAX};
use cresset_protocol::log::audit_fetch::{ArchiveHead, AuditRefusal, ExportPosition, POSITION_PATH};
use cresset_protocol::log::bundle_signature::Period;
use cresset_protocol::log::events::ActionKind;
use cresset_protocol::membership::associate::Associate;
use cresset_protocol::membership::roster::RosterBody;
use futures::future::BoxFuture;
use serde::Deserialize;
use tokio_util::sync::CancellationToken;

use super::confirmation::ConfirmationSnapshot;
use super::increment::{Increment, LEAVES_MAX};
use super::{AuditExportService, bundle};

/// The folder in the data directory in which an archive is written.
const SPOOL_DIRECTORY: &str = "audit-fetch";
/// The numbers of leaves that are tried in turn, until an archive is small enough.
const LEAVES_TRIED: [u64; 3] = [LEAVES_MAX, 64, 1];
/// Free space that the largest archive must leave, which covers the reserve for withdrawals.
const SPARE_BYTES: u64 = 128 << 20;

/// The `[auditors]` section.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AuditorsConfig {
    /// Also serves the private records from before the roster listed the auditor's key.
    pub(super) earlier_records: bool,
}

/// Serves the auditors of the roster.
pub struct FetchedExport {
    service: AuditExportService,
    config: AuditorsConfig,
    spool: PathBuf,
    pub(super) bytes_max: u64,
}

impl FetchedExport {
    /// Creates the feature, without starting it.
    pub fn new(service: AuditExportService, config: AuditorsConfig, data_dir: &Path) -> Self {
        Self { service, config, spool: data_dir.join(SPOOL_DIRECTORY), bytes_max: AUDIT_ARCHIVE_BYTES_MAX }
    }

    /// The stop is an operator's only quick answer to a stolen key. A doubtful roster may list a former auditor, and so
    /// may that of a former member. A suspended hub is still audited.
    fn may_serve(&self) -> bool {
        let lifecycle = &self.service.lifecycle;
        let log = &lifecycle.log;
        let is_halted = matches!(
            log.check_release_allowed(),
            Err(ReleaseHaltReason::Stopped(_) | ReleaseHaltReason::SwitchUnconfirmed)
        );
        let is_member = log.membership.snapshot().roster.hub(&lifecycle.me).is_some_and(|hub| hub.status.in_standing());

        is_member
            && !is_halted
            && !log.is_restore_unconfirmed()
            && lifecycle.publisher.first_contact().require_confirmed_roster(log.now()).is_ok()
    }

    /// `None` if even the smallest archive is too large.
    fn write_within_limit(
        &self,
        auditor: &Associate,
        position: &ExportPosition,
    ) -> Result<Option<(ArchiveHead, File)>, ServiceError> {
        let free = self.service.lifecycle.log.disk.free_bytes().map_err(ServiceError::internal)?;
        let needed = self.bytes_max.saturating_add(SPARE_BYTES);
        if free < needed {
            return Err(ServiceError::internal(format!("the data directory needs {} MiB of free space", needed >> 20)));
        }

        // The confirmations are read first, so that the archive contains them.
        let period = Period { since: self.find_first_readable_time(auditor)?, until: self.find_confirmed_time()? };

        for leaves_max in LEAVES_TRIED {
            let (file, is_last) = self.write_archive(position, leaves_max, period.since)?;
            let bytes = file.metadata().map_err(ServiceError::internal)?.len();
            if bytes <= self.bytes_max {
                return Ok(Some((ArchiveHead { bytes, period, is_last }, file)));
            }
        }
        Ok(None)
    }

    /// Returns an archive that no longer has a name on the disk, and whether it is the last.
    fn write_archive(
        &self,
        previous: &ExportPosition,
        leaves_max: u64,
        since: Option<UnixSeconds>,
    ) -> Result<(File, bool), ServiceError> {
        // A crash may have left an archive.
        let _ = fs::remove_dir_all(&self.spool);
        DirBuilder::new().mode(0o700).create(&self.spool).map_err(ServiceError::internal)?;

        let path = self.spool.join("records.tar");
        let Increment { mut bundle, position, is_last } =
            self.service.write_increment(&path, previous, leaves_max, Period { since, until: None })?;
        // A time stamp arrives after its checkpoint, so that of the previous size may be new.
        bundle::add_timestamps(&self.service.store, &mut bundle, |listed| {
            previous.size_of(&listed.log)..=position.size_of(&listed.log)
        })?;
        bundle.add_unlisted(POSITION_PATH, &codec::encode(&position))?;
        bundle.finish()?;

        let file = File::open(&path).map_err(ServiceError::internal)?;
        fs::remove_dir_all(&self.spool).map_err(ServiceError::internal)?;
        Ok((file, is_last))
    }

    /// Writes the record to the disk before the archive leaves. The archive's owner is the user of this process.
    fn record_export(&self, archive: &File, action: String) -> Result<(), ServiceError> {
        let activity = &self.service.lifecycle.log.activity;
        let user = archive.metadata().map_err(ServiceError::internal)?.uid();
        Ok(activity.write(&[activity.attribute_order(ActionKind::Export, user, action, String::new())])?)
    }

    /// Since when the rosters have listed the auditor's key without a break. `None` if nothing is withheld.
    fn find_first_readable_time(&self, auditor: &Associate) -> Result<Option<UnixSeconds>, ServiceError> {
        if self.config.earlier_records {
            return Ok(None);
        }

        let log = &self.service.lifecycle.log;
        let is_auditor = |listed: &Associate| listed.encryption == auditor.encryption && listed.role == auditor.role;
        let mut since = None;
        for read in log.membership.read_all_rosters() {
            let body: RosterBody = codec::decode(&read?.1.body, ROSTER_BYTES_MAX).map_err(ServiceError::internal)?;
            since = body.associates.iter().any(is_auditor).then(|| since.unwrap_or(body.issued));
        }

        let since = since.unwrap_or(UnixSeconds(u64::MAX));
        let first_leaf = self.service.store.logs.entry(&log.id, LeafIndex(0))?.leaf;
        Ok((first_leaf.time < since).then_some(since))
    }

    /// The latest end of a period for which a rule can hold: other hubs have confirmed it, and a checkpoint follows it.
    fn find_confirmed_time(&self) -> Result<Option<UnixSeconds>, ServiceError> {
        let log = &self.service.lifecycle.log;
        let Some(newest) = self.service.store.logs.head(&log.id)? else { return Ok(None) };
        let confirmation = ConfirmationSnapshot::load(log, &log.id)?.compute_confirmation(newest.head.size.0, None)?;
        Ok(confirmation.confirmed_until.map(|until| UnixSeconds(until.min(newest.timestamp.0.saturating_sub(1)))))
    }
}

impl AuditHandler for FetchedExport {
    fn export(
        &self,
        auditor: &Associate,
        address: &str,
        position: &ExportPosition,
    ) -> Result<(ArchiveHead, File), AuditRefusal> {
        if !self.may_serve() {
            return Err(AuditRefusal::Stopped);
        }

        let archive = self.write_within_limit(auditor, position).map_err(|error| {
            tracing::warn!(auditor = auditor.name, %error, "cannot write an archive for an auditor");
            AuditRefusal::Failed
        })?;
        let (head, file) = archive.ok_or(AuditRefusal::TooLarge)?;

        let action = format!("send {} bytes of records to the auditor {} at {address}", head.bytes, auditor.name);
        self.record_export(&file, action).map_err(|error| {
            tracing::warn!(auditor = auditor.name, %error, "cannot record an auditor's fetch");
            AuditRefusal::Failed
        })?;
        Ok((head, file))
    }
}

impl HubFeature for FetchedExport {
    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            stop.run_until_cancelled(self.service.lifecycle.network.serve_auditors(self.clone())).await;
        })
    }
}
