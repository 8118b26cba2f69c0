//! The control routes behind `cresset connector siem`.

use std::sync::Arc;

use axum::Router;
use cresset_api::{Operation, Routes};

use crate::gateway::SiemGateway;
use crate::status::StreamList;

/// Response: each SIEM stream: indicators at its target, backlog, last success and error.
pub(crate) const STATUS: Operation<(), StreamList> = Operation::get("/v1/siem");

pub(crate) fn routes(siem: Arc<SiemGateway>) -> Router {
    Routes::new(siem).blocking(STATUS, |siem, _, ()| Ok(siem.status())).finish()
}
