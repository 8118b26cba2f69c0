//! Exports incremental audit bundles on a schedule, for `cresset-audit watch` and `replay`.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::num::NonZeroU64;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::connector::{
    self, Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, HubFeature, HubInfo, TargetStatus};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::{LogId, RosterVersion};
use cresset_protocol::log::audit_fetch::ExportPosition;
use cresset_protocol::log::bundle_signature::Period;
use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use super::AuditExportService;
use super::increment::{Increment, LEAVES_MAX};

/// The file in the data directory that says what has been exported.
const POSITION_FILE: &str = "audit-export.json";
/// Seconds from the start to the first export. Until the hub has caught up, a bundle would make its peers look silent.
const START_DELAY_S: u64 = 120;

/// The `[audit_export]` section.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AuditExportConfig {
    /// Where the bundles are written.
    pub directory: PathBuf,
    /// Seconds between exports.
    #[serde(default = "default_every", deserialize_with = "cresset_hub::duration::deserialize")]
    every: u64,
    /// Seconds after which a bundle is deleted.
    #[serde(default = "default_keep", deserialize_with = "cresset_hub::duration::deserialize")]
    keep: u64,
    /// Exports pause while the bundles take this much space.
    max_mib: Option<NonZeroU64>,
}

const DEFAULT_MAX_MIB: u64 = 4_096;

const fn default_every() -> u64 {
    3_600
}

const fn default_keep() -> u64 {
    7 * 86_400
}

/// What has been exported. Without it the export starts again, which the auditor tolerates.
#[derive(Default, Serialize, Deserialize)]
struct SavedPosition {
    directory: PathBuf,
    bundles: u64,
    roster: u64,
    /// Log sizes by log id.
    sizes: BTreeMap<String, u64>,
    /// The digest of the suspensions and the partners' rosters, which are exported only when they change.
    #[serde(default)]
    membership_files: [u8; 32],
}

/// The connector that writes the bundles.
#[derive(Clone)]
pub struct ScheduledExport {
    service: AuditExportService,
    config: AuditExportConfig,
    position_file: PathBuf,
    handle: ConnectorHandle,
    has_started: bool,
}

impl ScheduledExport {
    /// Creates the connector, without starting it.
    pub fn new(service: AuditExportService, config: AuditExportConfig, data_dir: &Path) -> Self {
        let hub = HubInfo::new(&service.lifecycle.log);
        let schedule = ConnectorSchedule::from_interval_s(config.every.max(1));
        let handle = ConnectorHandle::new(&hub, "audit_export", "directory", ConnectorDirection::Push, schedule);
        Self { service, config, position_file: data_dir.join(POSITION_FILE), handle, has_started: false }
    }

    /// Writes the next in a series of signed archives (bundles) with which an auditor follows the hubs' logs. It
    /// holds up to `leaves_max` new entries of each log, and a position file records how far the export has come.
    /// Returns `More` if entries remain, and `Idle` once it has caught up.
    pub(super) fn export_next_bundle(&self, leaves_max: u64) -> Result<StepProgress, ServiceError> {
        let log = &self.service.lifecycle.log;
        let directory = &self.config.directory;
        let prefix = format!("{}_", log.origin.domain());
        self.prune_and_check_quota(&prefix)?;

        let saved = self.load_position().unwrap_or_default();
        let sizes = saved.sizes.iter().filter_map(|(log, size)| Some((LogId::from_hex(log).ok()?, *size))).collect();
        let previous =
            ExportPosition { roster: RosterVersion(saved.roster), sizes, membership_files: saved.membership_files };

        let path = directory.join(format!("{prefix}{}_{:06}.tar", log.now(), saved.bundles));
        let Increment { bundle, position, is_last } =
            self.service.write_increment(&path, &previous, leaves_max, Period::default())?;
        bundle.finish()?;

        // Save the position last, so that a failed export is repeated.
        let position = SavedPosition {
            directory: directory.clone(),
            bundles: saved.bundles.saturating_add(1),
            roster: position.roster.0,
            sizes: position.sizes.iter().map(|(log, size)| (log.to_string(), *size)).collect(),
            membership_files: position.membership_files,
        };
        self.save_position(&position).map_err(|error| build_write_error(&self.position_file, &error))?;
        Ok(if is_last { StepProgress::Idle } else { StepProgress::More })
    }

    /// Deletes expired bundles, and fails if the others still fill the configured space.
    fn prune_and_check_quota(&self, prefix: &str) -> Result<(), ServiceError> {
        let directory = &self.config.directory;
        let used_bytes =
            self.prune_and_measure_bundles(prefix).map_err(|error| build_write_error(directory, &error))?;
        let used_mib = used_bytes >> 20;
        if used_mib >= self.config.max_mib.map_or(DEFAULT_MAX_MIB, NonZeroU64::get) {
            let error =
                ServiceError::usage_error(format!("the bundles in `{}` take {used_mib} MiB", directory.display()));
            return Err(
                error.with_hint("delete those that the auditor has, or raise `max_mib`; the export then continues")
            );
        }
        Ok(())
    }

    /// Reads what has been exported. `None` if the file is unreadable, or describes another directory.
    fn load_position(&self) -> Option<SavedPosition> {
        let bytes = fs::read(&self.position_file).ok()?;
        let position: SavedPosition = serde_json::from_slice(&bytes).ok()?;
        if position.directory == self.config.directory { Some(position) } else { None }
    }

    fn save_position(&self, position: &SavedPosition) -> io::Result<()> {
        // A position that outlived its bundle in a power cut would leave the auditor with a gap.
        fs::File::open(&self.config.directory)?.sync_all()?;
        let temporary = self.position_file.with_extension("new");
        fs::write(&temporary, serde_json::to_vec(position)?)?;
        fs::rename(temporary, &self.position_file)
    }

    /// Deletes this hub's old bundles and those that a crash left unfinished. Returns the size of the rest, in bytes.
    fn prune_and_measure_bundles(&self, prefix: &str) -> io::Result<u64> {
        // Bundles reveal who received what, so other users must not read them.
        DirBuilder::new().recursive(true).mode(0o750).create(&self.config.directory)?;
        let oldest = self.service.lifecycle.log.confirmed_now().0.saturating_sub(self.config.keep);
        let mut used = 0;
        for entry in fs::read_dir(&self.config.directory)? {
            let entry = entry?;
            let name = entry.file_name().to_string_lossy().into_owned();
            let Some(created) = parse_creation_time(&name, prefix) else { continue };
            if created < oldest || name.ends_with(".partial") {
                fs::remove_file(entry.path())?;
            } else {
                // The auditor may have just collected it.
                used += entry.metadata().map_or(0, |file| file.len());
            }
        }
        Ok(used)
    }
}

/// The time in the name of a scheduled bundle; `None` for any other file.
fn parse_creation_time(name: &str, prefix: &str) -> Option<u64> {
    let (stem, suffix) = name.strip_prefix(prefix)?.split_once(".tar")?;
    let (time, number) = stem.split_once('_')?;
    let is_ours =
        time.len() >= 10 && number.parse::<u64>().is_ok() && (suffix.is_empty() || suffix.ends_with(".partial"));
    if is_ours { time.parse().ok() } else { None }
}

fn build_write_error(path: &Path, error: &io::Error) -> ServiceError {
    ServiceError::usage_error(format!("cannot write `{}`: {error}", path.display()))
        .with_hint("check the free space and the permissions, and under systemd `ReadWritePaths`")
}

impl HubFeature for ScheduledExport {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        vec![self.handle.status()]
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            connector::run_connectors_until_stopped(vec![(self.handle.clone(), Self::clone(&self))], stop).await
        })
    }
}

impl Connector for ScheduledExport {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        if !std::mem::replace(&mut self.has_started, true) {
            return Ok(StepProgress::Postponed(Duration::from_secs(self.config.every.min(START_DELAY_S))));
        }
        // Not on a detached thread, which would keep the database open after the hub has stopped.
        Ok(cresset_tasks::block_in_place(|| self.export_next_bundle(LEAVES_MAX))?)
    }
}
