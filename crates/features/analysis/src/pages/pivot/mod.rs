//! Pivoting: the profile page of a value, tag or topic, and the card of related objects.

mod link;
mod profile;
mod related;

use axum::Router;
use axum::routing::{get, post};

pub use related::RelatedObjectsCard;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/about/{token}", get(profile::show_profile))
        .route("/about/{token}/{tab}", get(profile::show_profile))
        .route("/about/{token}/layer", get(profile::download_layer))
        .route("/about/{token}/sighting", post(profile::report_sighting))
}
