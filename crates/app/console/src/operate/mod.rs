//! The pages about the hub itself. They show no content.

mod connections;
mod consortium;
mod health;
mod log;
mod policy;
mod sites;

use axum::Router;
use axum::routing::get;
use cresset_ui::StatusTone;

use crate::operations::{HealthLevel, OperatorServices};

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/consortium", get(consortium::show_consortium))
        .route("/health", get(health::show_health))
        .route("/connections", get(connections::show_connections))
        .route("/sites", get(sites::show_sites))
        .route("/policy", get(policy::show_policy))
        .route("/log", get(log::show_log))
        .route("/log/proof", get(log::download_proof))
        .route("/log/access", get(log::show_access_log))
        .with_state(operations.clone())
}

impl HealthLevel {
    fn tone(self) -> StatusTone {
        match self {
            Self::Ok => StatusTone::Ok,
            Self::Warning => StatusTone::Warn,
            Self::Fault => StatusTone::Bad,
        }
    }
}
