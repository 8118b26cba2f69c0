//! The pages about alerts, early warnings and requests.

mod compose;
mod constituents;
mod detail;
mod early_warning;
pub(crate) mod forms;
mod list;
pub(crate) mod present;
mod requests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use axum::Router;
use axum::routing::{get, post};
use cresset_alerts::AlertService;

pub(crate) use self::constituents::ConstituentServices;

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/alerts", get(list::show_alerts))
        .route("/alerts/new", get(compose::show_new_alert_form).post(compose::send_alert))
        .route("/alerts/requests", get(requests::show_requests))
        .route("/alerts/requests/new", get(requests::show_request_form).post(requests::send_request))
        .route("/alerts/requests/{id}", get(requests::show_thread).post(requests::send_answer))
        .route("/alerts/{id}", get(detail::show_alert).post(detail::open_red_alert))
        .route("/alerts/{id}/acknowledge", post(detail::acknowledge_alert))
        .route("/alerts/{id}/update", get(compose::show_update_form).post(compose::update_alert))
        .route("/alerts/{id}/clear", post(compose::send_all_clear))
        .route("/alerts/{id}/early-warning", get(early_warning::show_draft).post(early_warning::send_early_warning))
        .with_state(alerts)
}
