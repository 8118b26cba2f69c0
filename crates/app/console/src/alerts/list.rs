//! The list of alerts.

use askama::Template;
use axum::extract::State;
use cresset_alerts::{AlertEntry, AlertFilter};
use cresset_ui::{FormFields, Page, PageResult, Viewer, render};

use super::forms::Alerts;
use super::present::ShowAlert;
use crate::navigation;

const ROWS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "alerts/list.html")]
struct ListPage {
    page: Page,
    tab: &'static str,
    entries: Vec<AlertEntry>,
    is_cut: bool,
}

pub(super) async fn show_alerts(State(alerts): Alerts, viewer: Viewer, query: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ALERTS, "Alerts");
    let open = !query.has("show", "all");
    let filter = AlertFilter { open, since: None, limit: ROWS_MAX + 1 };
    let mut entries = viewer.read(move |reader| Ok(alerts.list(&reader.with_red(), &filter)?)).await?;
    let is_cut = entries.len() > ROWS_MAX;
    entries.truncate(ROWS_MAX);
    render(&ListPage { page, tab: if open { "open" } else { "all" }, entries, is_cut })
}
