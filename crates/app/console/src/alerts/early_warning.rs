//! Passing an alert on to the CSIRTs network and EU-CyCLONe.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{AlertAuthor, AlertService, EarlyWarningDraft, EarlyWarningForm};
use cresset_ui::{Form, FormFields, Page, PageResult, Viewer, object_id, render_with, text};

use super::forms::{Alerts, finish, page_error, prose, reject};
use crate::navigation;

#[derive(Template)]
#[template(path = "alerts/early_warning.html")]
struct DraftPage {
    page: Page,
    alert: String,
    draft: EarlyWarningDraft,
    form: FormFields,
}

pub(super) async fn prepare(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    viewer.require_operator()?;
    draft_page(&alerts, &viewer, id, None).await
}

pub(super) async fn send(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>, form: Form) -> PageResult {
    let mut fields = form.fields;
    viewer.require_operator()?;
    let description = prose(&fields, "description");
    let note = prose(&fields, "note");
    let warning = EarlyWarningForm { title: fields.text("title").to_owned(), description, note };
    match alerts.send_early_warning(&AlertAuthor::in_console(&viewer.account), object_id(&id)?, warning).await {
        Ok(sent) => finish(&viewer, sent.clone(), format!("/alerts/{}", sent.id)),
        Err(error) => {
            reject(&mut fields, error)?;
            draft_page(&alerts, &viewer, id, Some(fields)).await
        }
    }
}

async fn draft_page(
    alerts: &Arc<AlertService>,
    viewer: &Viewer,
    alert: String,
    submitted: Option<FormFields>,
) -> PageResult {
    let author = AlertAuthor::in_console(&viewer.account);
    let id = object_id(&alert)?;
    let draft = alerts.prepare_early_warning(&author, id, EarlyWarningForm::default()).await.map_err(page_error)?;
    let prepared =
        || FormFields::default().with("title", &draft.warning.title).with("description", &draft.warning.description);
    let form = submitted.unwrap_or_else(prepared);
    let page = viewer.page(navigation::ALERTS, "Early warning");
    render_with(form.status(), &DraftPage { page, alert, draft, form })
}
