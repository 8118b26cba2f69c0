//! The situation report.

use cresset_report::ReportRequest;
use serde::{Deserialize, Serialize};

/// Answers with a [`cresset_report::Report`].
pub const REPORT_ROUTE: &str = "/v1/report";
/// Answers with a [`cresset_report::Listing`].
pub const OBJECTS_ROUTE: &str = "/v1/report/objects";

/// `POST /v1/report`
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ReportOrder {
    /// The name or id of the account to read as; a person of the own organisation if absent.
    pub account: Option<String>,
    pub report: ReportRequest,
}

/// `POST /v1/report/objects`
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct ObjectsOrder {
    /// As for the report.
    pub account: Option<String>,
    /// That of a figure.
    pub query: String,
    /// From 1.
    pub page: usize,
}
