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
        .route("/consortium", get(consortium::show))
        .route("/health", get(health::show))
        .route("/connections", get(connections::show))
        .route("/sites", get(sites::show))
        .route("/policy", get(policy::show))
        .route("/log", get(log::show))
        .route("/log/proof", get(log::proof))
        .route("/log/access", get(log::accesses))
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
