//! Reading an object, and withdrawing it.

mod object;
pub(crate) mod pager;
mod row;
pub(crate) mod units;
pub(crate) mod withdrawals;

use axum::Router;
use axum::routing::get;

pub(crate) fn routes() -> Router {
    Router::new()
        .route("/objects/{uuid}", get(object::show).post(object::open_red))
}
