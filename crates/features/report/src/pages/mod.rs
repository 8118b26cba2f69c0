//! The console pages for the situation report and for participation.

mod participation;
mod report;

use std::sync::Arc;

use axum::Router;

pub(crate) use self::participation::PARTICIPATION;
pub(crate) use self::report::REPORT;
pub use self::report::ReportPlanner;
use crate::service::ReportService;

pub(crate) fn routes(reports: Arc<ReportService>) -> Router {
    participation::routes(reports.activity.clone()).merge(report::routes(reports))
}
