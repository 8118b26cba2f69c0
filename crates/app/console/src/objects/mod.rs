//! Reading an object, and withdrawing it.

mod advisory;
mod content;
mod download;
mod indicators;
mod naming;
mod object;
mod outline;
#[cfg(test)]
mod pivot_tests;
mod rules;
mod sightings;
#[cfg(test)]
mod tests;
pub(crate) mod units;
pub(crate) mod withdrawals;
mod withdrawn;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use cresset_analysis::exploited::ExploitedListStore;
use cresset_gateway::GatewayContext;

pub(crate) fn routes(context: &GatewayContext) -> Router {
    Router::new()
        .route("/objects/{uuid}", get(object::show).post(object::open_red))
        .route("/objects/{uuid}/parts", get(object::parts).post(object::red_parts))
        .route("/objects/{uuid}/download", get(download::download))
        .route("/objects/{uuid}/sightings", post(sightings::report))
        .with_state(Arc::new(ExploitedListStore::new(context)))
}
