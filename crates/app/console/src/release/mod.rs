//! Releasing: a file, a review case or a contribution becomes a plan, which people read, approve and confirm.

mod case;
mod item;
mod matrix;
mod options_form;
mod outcome;
mod plan;
mod start;
mod summary;

use axum::Router;
use axum::routing::get;

pub(crate) use self::item::render_tlp_red_prompt;
use crate::operations::OperatorServices;

pub(crate) fn routes(operations: &OperatorServices) -> Router {
    Router::new()
        .route("/release", get(start::show_start_page).post(start::plan_release_of_upload))
        .route("/release/{queue}/{id}", get(item::show_item).post(item::handle_item_action))
        .with_state(operations.clone())
}
