//! The list of alerts, which leads to the pages about alerts, early warnings and requests.

mod compose;
mod detail;
pub(crate) mod forms;
pub(crate) mod present;
mod requests;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::routing::{get, post};
use cresset_alerts::{AlertEntry, AlertFilter, AlertService};
use cresset_ui::{FormFields, Page, PageResult, Viewer, render};

use self::forms::Alerts;
use crate::navigation;

pub(crate) use self::detail::ConstituentServices;

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/alerts", get(show_alerts))
        .route("/alerts/new", get(compose::show_new_alert_form).post(compose::send_alert))
        .route("/alerts/requests", get(requests::show_requests))
        .route("/alerts/requests/new", get(requests::show_request_form).post(requests::send_request))
        .route("/alerts/requests/{id}", get(requests::show_thread).post(requests::send_answer))
        .route("/alerts/{id}", get(detail::show_alert).post(detail::show_alert))
        .route("/alerts/{id}/acknowledge", post(detail::acknowledge_alert))
        .route("/alerts/{id}/update", get(compose::show_update_form).post(compose::update_alert))
        .route("/alerts/{id}/clear", post(compose::send_all_clear))
        .route("/alerts/{id}/early-warning", get(compose::show_draft).post(compose::send_early_warning))
        .with_state(alerts)
}

const ROWS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "alerts/list.html")]
struct ListPage {
    page: Page,
    tab: &'static str,
    entries: Vec<AlertEntry>,
    is_cut: bool,
}

async fn show_alerts(State(alerts): Alerts, viewer: Viewer, query: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ALERTS, "Alerts");
    let open = !query.has("show", "all");
    let filter = AlertFilter { open, since: None, limit: ROWS_MAX + 1 };
    let mut entries = viewer.read(move |reader| Ok(alerts.list(&reader.with_red(), &filter)?)).await?;
    let is_cut = entries.len() > ROWS_MAX;
    entries.truncate(ROWS_MAX);
    render(&ListPage { page, tab: if open { "open" } else { "all" }, entries, is_cut })
}
