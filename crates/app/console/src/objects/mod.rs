//! Reading an object, and withdrawing it.

mod advisory;
mod content;
mod download;
mod indicators;
mod naming;
mod object;
mod outline;
pub(crate) mod pager;
mod rules;
mod sightings;
#[cfg(test)]
mod tests;
pub(crate) mod units;
pub(crate) mod withdrawals;
mod withdrawn;

use axum::Router;
use axum::routing::{get, post};

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/objects/{uuid}", get(object::show).post(object::open_red))
        .route("/objects/{uuid}/parts", get(object::parts).post(object::red_parts))
        .route("/objects/{uuid}/download", get(download::download))
        .route("/objects/{uuid}/sightings", post(sightings::report))
}
