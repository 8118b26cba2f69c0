//! The lake service, which handles configured lakes and one-off exports.

use std::path::PathBuf;
use std::sync::Arc;

use cresset_gateway::GatewayContext;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{LakeConfig, LakeContent};
use crate::export::{ExportCache, ExportTrigger, LakeExporter, LakeSummary};
use crate::job::{LakeJob, LakeStatus};
use crate::target::Directory;

/// Capacity of a lake part, in units such as attributes. Bounds memory use, and the time to rewrite a part (about a second).
const PART_WEIGHT: u64 = 100_000;

/// Writes lakes. It has no HTTPS routes.
pub struct LakeService {
    context: GatewayContext,
    log: Arc<LocalLog>,
    part_weight: u64,
    pub(crate) jobs: Vec<Arc<LakeJob>>,
    /// Allows only one `cresset connector lake export` at a time.
    exporting: Mutex<()>,
    pub(crate) stop: CancellationToken,
}

/// The request sent by `cresset connector lake export`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// An absolute path.
    pub directory: PathBuf,
    /// Name or id of the account whose visible data is exported.
    pub account: String,
    /// Export only data that policy permits for model training.
    #[serde(default)]
    pub training: bool,
}

impl LakeService {
    /// Creates the service, which writes nothing until [`run`](cresset_gateway::HubFeature::run_background_work). An invalid section is reported as
    /// a failing target and never stops the hub.
    pub fn new(context: &GatewayContext, log: &Arc<LocalLog>, configs: &[LakeConfig]) -> Self {
        Self::new_with_part_size_limit(context, log, configs, PART_WEIGHT)
    }

    pub(crate) fn new_with_part_size_limit(
        context: &GatewayContext,
        log: &Arc<LocalLog>,
        configs: &[LakeConfig],
        part_weight: u64,
    ) -> Self {
        let job = |(position, config)| {
            Arc::new(LakeJob::new(context, log, config, configs.get(..position).unwrap_or_default(), part_weight))
        };
        Self {
            context: context.clone(),
            log: log.clone(),
            part_weight,
            jobs: configs.iter().enumerate().map(job).collect(),
            exporting: Mutex::new(()),
            stop: CancellationToken::new(),
        }
    }

    /// The state of each configured lake.
    pub fn status(&self) -> Vec<LakeStatus> {
        self.jobs.iter().map(|job| job.status()).collect()
    }

    /// Writes an account's tables to a directory, or brings an earlier export there up to date. It blocks.
    pub fn export(&self, request: &ExportRequest) -> Result<LakeSummary, ServiceError> {
        if !request.directory.is_absolute() {
            return Err(ServiceError::usage_error("the directory must be an absolute path"));
        }

        // Normalise the path first, because locations are compared as text.
        let directory: PathBuf = request.directory.components().collect();
        if self.jobs.iter().any(|job| job.config.overlaps(&directory.to_string_lossy())) {
            return Err(ServiceError::usage_error("the directory overlaps a [[lake]] of the configuration")
                .with_hint("choose another one"));
        }

        let Some(_exporting) = self.exporting.try_lock() else {
            return Err(
                ServiceError::retryable_error("another export is running").with_hint("try again when it has finished")
            );
        };

        let exporter = LakeExporter {
            context: &self.context,
            logs: self.log.logs(),
            target: &Directory(directory),
            account: &request.account,
            content: if request.training { LakeContent::Training } else { LakeContent::Tables },
            trigger: ExportTrigger::Command,
            stop: &self.stop,
            part_weight: self.part_weight,
        };
        Ok(exporter.export_changes(&mut ExportCache::default(), self.context.access.feed_head()?)?)
    }
}
