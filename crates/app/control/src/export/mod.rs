//! Exporting an audit bundle.

pub mod bundle;
pub mod commands;
pub mod confirmation;
mod readme;
pub mod scheduled;
#[cfg(test)]
mod tests;
pub mod types;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use cresset_api::routes::run_blocking;
use cresset_api::{Operation, Routes};
use cresset_hub::catalog::Catalog;
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::LifecycleService;
use cresset_hub::policy::PolicyService;
use cresset_protocol::log::events::ActionKind;
use cresset_provenance::Store;

use self::bundle::{BundleExporter, RunningHub};
use self::types::{ExportRequest, ExportResponse};

/// Exports audit bundles.
#[derive(Clone)]
pub struct AuditExportService {
    pub(super) store: Arc<Store>,
    pub(super) lifecycle: Arc<LifecycleService>,
    pub(super) policy: Arc<PolicyService>,
    pub(super) catalog: Arc<Catalog>,
}

/// Request: `{"directory": "/absolute/path", "generation": 1}`; optional: `"archive": true` (the path is a new tar
/// file), `"since"`, `"until"` (Unix time), `"hubs": ["EE"]`, `"wait_s"` (at most 300: first wait for connected hubs to
/// confirm the log), `"titles": "without-red"` or `"with-red"`.
/// Response: an audit bundle is written there (2.13), with the private records of that generation of the own log;
/// without `generation`, of the current one; the answer's `signed` and `warnings` say what it lacks. `titles` counts
/// those. `confirmation` has the other Member States (`of`), their `majority` (null below two), `confirmed_size`,
/// `confirmed_until` (10.6), the `first_unconfirmed` leaf that needs a confirmation, and the states that are `missing`
/// for it.
const EXPORT: Operation<ExportRequest, ExportResponse> =
    Operation::post("/v1/export").recorded_as(ActionKind::Export).naming("directory");

pub(crate) fn routes(exports: AuditExportService) -> Router {
    Routes::new(exports)
        .awaiting(EXPORT, async |exports, _, request| Ok(exports.export_bundle(request).await?))
        .finish()
}

impl AuditExportService {
    /// Writes an audit bundle.
    pub async fn export_bundle(&self, request: ExportRequest) -> Result<ExportResponse, ServiceError> {
        let control = self.clone();
        let request_copy = request.clone();
        let resolved = run_blocking(move || control.to_exporter().validate_request(&request_copy)).await?;

        // Skip the wait if the export will fail anyway because its directory is not empty.
        let is_occupied = std::fs::read_dir(&resolved.path).is_ok_and(|mut entries| entries.next().is_some());
        let is_current_log = resolved.own_log == self.lifecycle.log.id;
        if is_current_log
            && !is_occupied
            && let Some(seconds) = request.wait_s
        {
            confirmation::wait_until_confirmed(&self.lifecycle, resolved.period.until, Duration::from_secs(seconds))
                .await?;
        }

        let control = self.clone();
        run_blocking(move || control.to_exporter().write_bundle(request, resolved)).await
    }

    fn to_exporter(&self) -> BundleExporter<'_> {
        let log = &self.lifecycle.log;
        BundleExporter {
            store: &self.store,
            membership: &log.membership,
            data_dir: &log.data_dir,
            me: log.me,
            log: log.id,
            origin: &log.origin,
            clock: &log.clock,
            running: Some(RunningHub { lifecycle: &self.lifecycle, policy: &self.policy, catalog: &self.catalog }),
        }
    }
}
