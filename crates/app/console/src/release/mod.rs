//! Releasing: a file, a review case or a contribution becomes a plan, which people read, approve and confirm.

mod case;
mod item;
mod matrix;
mod options_form;
mod plan;
mod start;

use axum::Router;
use axum::routing::get;

use crate::operations::OperatorServices;

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/release", get(start::show_start_page).post(start::plan_release_of_upload))
        .route("/release/{queue}/{id}", get(item::show_item).post(item::handle_item_action))
        .with_state(operations.clone())
}
