//! Passing an alert on to the CSIRTs network and EU-CyCLONe.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{AlertAuthor, AlertService, EarlyWarningDraft, EarlyWarningForm};
use cresset_ui::{Form, FormFields, Page, PageResult, Viewer, parse_object_id, render_with_status, text};

use super::forms::{Alerts, add_form_error, read_text_area, redirect_or_show_warnings, to_page_error};
use crate::navigation;

#[derive(Template)]
#[template(path = "alerts/early_warning.html")]
struct DraftPage {
    page: Page,
    alert: String,
    draft: EarlyWarningDraft,
    form: FormFields,
}

pub(super) async fn show_draft(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    viewer.require_operator()?;
    render_draft(&alerts, &viewer, id, None).await
}

pub(super) async fn send_early_warning(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    form: Form,
) -> PageResult {
    let mut fields = form.fields;
    viewer.require_operator()?;
    let description = read_text_area(&fields, "description");
    let note = read_text_area(&fields, "note");
    let warning = EarlyWarningForm { title: fields.text("title").to_owned(), description, note };
    match alerts
        .send_early_warning(&AlertAuthor::from_console_account(&viewer.account), parse_object_id(&id)?, warning)
        .await
    {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent.clone(), format!("/alerts/{}", sent.id)),
        Err(error) => {
            add_form_error(&mut fields, error)?;
            render_draft(&alerts, &viewer, id, Some(fields)).await
        }
    }
}

async fn render_draft(
    alerts: &Arc<AlertService>,
    viewer: &Viewer,
    alert: String,
    submitted: Option<FormFields>,
) -> PageResult {
    let author = AlertAuthor::from_console_account(&viewer.account);
    let id = parse_object_id(&alert)?;
    let draft = alerts.prepare_early_warning(&author, id, EarlyWarningForm::default()).await.map_err(to_page_error)?;
    let prepared = || {
        FormFields::default()
            .with_value("title", &draft.warning.title)
            .with_value("description", &draft.warning.description)
    };
    let form = submitted.unwrap_or_else(prepared);
    let page = viewer.new_page(navigation::ALERTS, "Early warning");
    render_with_status(form.status(), &DraftPage { page, alert, draft, form })
}
