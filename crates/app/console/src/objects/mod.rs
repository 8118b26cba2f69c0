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
mod table_tests;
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
        .route("/objects/{uuid}", get(object::show_object).post(object::show_object_including_tlp_red))
        .route("/objects/{uuid}/{tab}", get(object::show_object).post(object::show_object_including_tlp_red))
        .route("/objects/{uuid}/parts", get(object::show_parts).post(object::show_parts_including_tlp_red))
        .route("/objects/{uuid}/download", get(download::download_object))
        .route("/objects/{uuid}/sightings", post(sightings::handle_sighting_form))
        .with_state(Arc::new(ExploitedListStore::new(context)))
}
