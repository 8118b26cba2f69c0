//! Finding objects, reading one, and withdrawing it.

mod object;
pub(crate) mod pager;
mod row;
mod search;
pub(crate) mod units;
pub(crate) mod withdrawals;

use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/search", get(search::recent).post(search::search))
        .route("/objects/{uuid}", get(object::show).post(object::open_red))
}
