//! The lake service, which handles configured lakes and one-off exports, and its control routes.

use std::path::PathBuf;
use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};
use cresset_gateway::{GatewayContext, HubFeature, TargetStatus, connector};
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_protocol::log::events::ActionKind;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;

use crate::config::{LakeConfig, LakeContent};
use crate::export::{ExportCache, ExportTrigger, LakeExporter, LakeSummary};
use crate::job::{LakeConnector, LakeJob, LakeStatus};
use crate::target::Directory;

/// Capacity of a lake part, in units such as attributes. Bounds memory use, and the time to rewrite a part (about a second).
const PART_WEIGHT: u64 = 100_000;

/// Writes lakes. It has no HTTPS routes.
pub struct LakeService {
    context: GatewayContext,
    log: Arc<LocalLog>,
    part_weight: u64,
    jobs: Vec<Arc<LakeJob>>,
    /// Allows only one `cresset connector lake export` at a time.
    exporting: Mutex<()>,
    stop: CancellationToken,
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

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct LakeList {
    pub(crate) lakes: Vec<LakeStatus>,
}

/// Response: each `[[lake]]`: location, rows by table, backlog, last success, last error.
pub(crate) const STATUS: Operation<(), LakeList> = Operation::get("/v1/lake");

/// Request: `{"directory": "/absolute/path", "account": "...", "training": false}`.
/// Response: that account's tables are written there; their rows, and the files written.
pub(crate) const EXPORT: Operation<ExportRequest, LakeSummary> =
    Operation::post("/v1/lake/export").recorded_as(ActionKind::Export).naming("directory");

impl HubFeature for LakeService {
    fn connector_statuses(&self) -> Vec<TargetStatus> {
        self.status().into_iter().map(|status| status.target).collect()
    }

    fn control_routes(self: Arc<Self>) -> Router {
        Routes::new(self)
            .blocking(STATUS, |lakes, _, ()| Ok(LakeList { lakes: lakes.status() }))
            .blocking(EXPORT, |lakes, _, request| lakes.export(&request))
            .finish()
    }

    fn run_background_work(self: Arc<Self>, stop: CancellationToken) -> BoxFuture<'static, ()> {
        let updates = |job: &Arc<LakeJob>| (job.handle.clone(), LakeConnector { job: job.clone(), stop: stop.clone() });
        let jobs = connector::run_connectors_until_stopped(self.jobs.iter().map(updates).collect(), stop.clone());
        Box::pin(async move {
            let end_exports = async {
                stop.cancelled().await;
                self.stop.cancel();
            };
            tokio::join!(jobs, end_exports);
        })
    }
}
