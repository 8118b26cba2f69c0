//! From one thing to the next: the page of a value, a tag or a topic, and the objects that are related to one.

mod graph;
mod link;
mod profile;
mod related;

use axum::Router;
use axum::routing::{get, post};

pub use related::Related;

pub(crate) fn routes() -> Router {
    Router::new().route("/about/{token}", get(profile::show)).route("/about/{token}/sighting", post(profile::report))
}
