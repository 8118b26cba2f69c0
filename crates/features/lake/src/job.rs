//! Keeps one `[[lake]]` up to date and reports its status.

use std::sync::Arc;
use std::time::Duration;

use cresset_gateway::connector::{
    Connector, ConnectorFailure, ConnectorHandle, ConnectorSchedule, StepProgress, StepTrigger,
};
use cresset_gateway::{ConnectorDirection, GatewayContext, TargetStatus};
use cresset_hub::log::LocalLog;
use cresset_hub::tables::{Table, TableRows};
use cresset_provenance::StoreError;
use cresset_provenance::catalog::Cursor;
use cresset_tasks::block_in_place;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{LakeConfig, LakeContent};
use crate::error::LakeError;
use crate::export::{ExportCache, ExportTrigger, LakeExporter, LakeSummary};
use crate::static_log;

const COUNT_PAGE: usize = 1_024;
/// Delay before restarting an update that a policy change interrupted.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LakeStatus {
    /// Name, backlog, last success and error. The backlog counts object changes, or leaves for a log export.
    pub target: TargetStatus,
    /// The kind of data exported.
    pub content: LakeContent,
    /// The account whose visible data is exported.
    pub account: Option<String>,
    /// The lake's directory or URL.
    pub location: String,
    /// The last successful update since the hub started.
    pub summary: Option<LakeSummary>,
}

pub(crate) struct LakeJob {
    pub(crate) config: LakeConfig,
    /// The lakes that precede this one in the configuration.
    others: Vec<LakeConfig>,
    context: GatewayContext,
    log: Arc<LocalLog>,
    part_weight: u64,
    /// The position of the last successful update, used to compute the backlog while the target is unreachable.
    positions: TableRows,
    pub(crate) handle: ConnectorHandle,
    summary: Mutex<Option<LakeSummary>>,
    cache: Mutex<LakeJobCache>,
}

pub(crate) struct LakeConnector {
    pub(crate) job: Arc<LakeJob>,
    pub(crate) stop: CancellationToken,
}

impl Connector for LakeConnector {
    async fn run_sync_step(&mut self, _: StepTrigger) -> Result<StepProgress, ConnectorFailure> {
        match block_in_place(|| self.job.update_lake(&self.stop)) {
            Ok(()) => Ok(StepProgress::Idle),
            Err(LakeError::Outdated) => Ok(StepProgress::Postponed(RESTART_PAUSE)),
            Err(_) if self.stop.is_cancelled() => Ok(StepProgress::Postponed(RESTART_PAUSE)),
            Err(error) => Err(error.to_connector_failure()),
        }
    }
}

#[derive(Default)]
struct LakeJobCache {
    memory: ExportCache,
    /// The feed position up to which the backlog was counted, and the count.
    counted: Option<(Cursor, u64)>,
}

impl LakeJob {
    pub(crate) fn new(
        context: &GatewayContext,
        log: &Arc<LocalLog>,
        config: &LakeConfig,
        others: &[LakeConfig],
        part_weight: u64,
    ) -> Self {
        let schedule = ConnectorSchedule::from_interval_s(config.every.max(1));
        Self {
            config: config.clone(),
            others: others.to_vec(),
            context: context.clone(),
            log: log.clone(),
            part_weight,
            positions: context.storage.open(Table::LakePositions),
            handle: ConnectorHandle::new(&context.hub, "lake", &config.name, ConnectorDirection::Push, schedule),
            summary: Mutex::default(),
            cache: Mutex::default(),
        }
    }

    pub(crate) fn status(&self) -> LakeStatus {
        LakeStatus {
            target: self.handle.status(),
            content: self.config.content,
            account: self.config.account.clone(),
            location: self.config.location(),
            summary: self.summary.lock().clone(),
        }
    }

    /// Runs one update. Blocking.
    pub(crate) fn update_lake(&self, stop: &CancellationToken) -> Result<(), LakeError> {
        let summary = match self.config.content {
            LakeContent::Log => self.update_log_export(stop)?,
            LakeContent::Tables | LakeContent::Training => self.update_tables(stop)?,
        };
        *self.summary.lock() = Some(summary);
        self.handle.set_backlog(0);
        Ok(())
    }

    fn update_log_export(&self, stop: &CancellationToken) -> Result<LakeSummary, LakeError> {
        let signed = self.log.logs().head(&self.log.id)?.map_or(0, |head| head.head.size.0);
        self.handle.set_backlog(signed.saturating_sub(self.load_position()?.parse().unwrap_or(0)));
        self.config.validate(&self.others)?;
        let summary = static_log::export_log(&self.log, &*self.config.open_target(stop)?, stop)?;
        self.save_position_if_changed(&summary.rows.get(static_log::LEAVES).unwrap_or(&0).to_string())?;
        Ok(summary)
    }

    fn update_tables(&self, stop: &CancellationToken) -> Result<LakeSummary, LakeError> {
        let mut cache = self.cache.lock();
        let access = &self.context.access;
        let head = self.update_backlog_and_find_head(&mut cache, stop)?;
        self.config.validate(&self.others)?;

        let exporter = LakeExporter {
            context: &self.context,
            logs: self.log.logs(),
            target: &*self.config.open_target(stop)?,
            account: self.config.account.as_deref().unwrap_or_default(),
            content: self.config.content,
            trigger: ExportTrigger::Configuration(&self.config.name),
            stop,
            part_weight: self.part_weight,
        };
        let summary = exporter.export_changes(&mut cache.memory, head)?;

        cache.counted = Some((head, 0));
        self.save_position_if_changed(&access.encode_cursor(head)?)?;
        Ok(summary)
    }

    /// Incrementally counts the changes since the last successful update. Returns the feed position after them.
    fn update_backlog_and_find_head(
        &self,
        cache: &mut LakeJobCache,
        stop: &CancellationToken,
    ) -> Result<Cursor, LakeError> {
        let access = &self.context.access;
        let (mut after, mut count) = match cache.counted {
            Some(counted) => counted,
            None => (access.decode_cursor(&self.load_position()?)?.unwrap_or(Cursor::START), 0),
        };

        for page in access.changes_after(after, COUNT_PAGE) {
            if stop.is_cancelled() {
                return Err(LakeError::Interrupted);
            }
            let page = page?;
            after = page.next;
            count += page.objects().len() as u64;
            cache.counted = Some((after, count));
            self.handle.set_backlog(count);
        }
        Ok(after)
    }

    fn load_position(&self) -> Result<String, StoreError> {
        Ok(self.positions.get(&self.config.name)?.and_then(|bytes| String::from_utf8(bytes).ok()).unwrap_or_default())
    }

    fn save_position_if_changed(&self, position: &str) -> Result<(), StoreError> {
        if self.load_position()? == position {
            Ok(())
        } else {
            self.positions.set(&self.config.name, position.as_bytes())
        }
    }
}
