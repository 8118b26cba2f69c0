//! Sending an alert, updating it, and giving the all-clear.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{AlertAuthor, AlertEntry, AlertForm, AlertService, UpdateForm};
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, object_id, render_with};

use super::forms::{self, Alerts, SelectOptions, finish, prose, reject, words};
use super::present::ShowAlert;
use crate::navigation;

#[derive(Template)]
#[template(path = "alerts/new.html")]
struct NewAlertPage {
    page: Page,
    form: FormFields,
    hubs: SelectOptions,
    groups: SelectOptions,
}

#[derive(Template)]
#[template(path = "alerts/update.html")]
struct UpdatePage {
    page: Page,
    entry: AlertEntry,
    form: FormFields,
}

pub(super) async fn new(viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    // Putting the alert's id in the form makes submission idempotent, so a double click sends one alert.
    let form =
        FormFields::default().with("id", uuid::Uuid::new_v4().to_string()).with("related", query.text("related"));
    new_page(&viewer, form)
}

/// Sends the alert that an operator has written. If it is refused, shows the form again with the reasons.
pub(super) async fn send(State(alerts): Alerts, viewer: Viewer, Form { mut fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;

    let text = |name| fields.text(name).to_owned();
    let alert = AlertForm {
        id: text("id"),
        title: text("title"),
        description: prose(&fields, "description"),
        severity: text("severity"),
        kind: text("kind"),
        label: text("label"),
        sectors: fields.all("sectors"),
        countries: words(&fields, "countries"),
        aware_at: text("aware_at"),
        acknowledge_by: text("acknowledge_by"),
        related: words(&fields, "related"),
        exercise: fields.has("exercise", "yes"),
        to: fields.all("to"),
        groups: fields.all("groups"),
        sensor: None,
    };

    let author = AlertAuthor::in_console(&viewer.account);
    match alerts.send(&author, alert).await {
        Ok(sent) => finish(&viewer, sent.clone(), format!("/alerts/{}", sent.id)),
        Err(error) => {
            reject(&mut fields, error)?;
            new_page(&viewer, fields)
        }
    }
}

pub(super) async fn edit(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    let entry = own_entry(&alerts, &viewer, &id).await?;
    let form = current_values(&entry);
    update_page(&viewer, entry, form)
}

pub(super) async fn update(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>, form: Form) -> PageResult {
    let mut fields = form.fields;
    let entry = own_entry(&alerts, &viewer, &id).await?;
    let update = UpdateForm {
        note: prose(&fields, "note"),
        title: fields.text("title").to_owned(),
        description: prose(&fields, "description"),
        severity: fields.text("severity").to_owned(),
        sectors: fields.all("sectors"),
        countries: words(&fields, "countries"),
        related: words(&fields, "related"),
        acknowledge_by: fields.text("acknowledge_by").to_owned(),
        ..UpdateForm::default()
    };

    match alerts.update(&AlertAuthor::in_console(&viewer.account), object_id(&id)?, update).await {
        Ok(sent) => finish(&viewer, sent, entry.path()),
        Err(error) => reject(&mut fields, error).and_then(|()| update_page(&viewer, entry, fields)),
    }
}

pub(super) async fn clear(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>, form: Form) -> PageResult {
    let fields = form.fields;
    let entry = own_entry(&alerts, &viewer, &id).await?;
    match alerts.clear(&AlertAuthor::in_console(&viewer.account), object_id(&id)?, prose(&fields, "reason")).await {
        Ok(sent) => finish(&viewer, sent, entry.path()),
        Err(mut error) => {
            // The service calls the field `note`, and this form calls it `reason`.
            if let cresset_alerts::AlertError::Invalid(invalid) = &mut error {
                for fault in invalid.0.iter_mut().filter(|fault| fault.field == "note") {
                    fault.field = "reason".into();
                }
            }
            let mut form = current_values(&entry).with("reason", fields.raw("reason"));
            reject(&mut form, error)?;
            update_page(&viewer, entry, form)
        }
    }
}

async fn own_entry(alerts: &Arc<AlertService>, viewer: &Viewer, id: &str) -> Result<AlertEntry, PageError> {
    viewer.require_operator()?;
    let id = object_id(id)?;
    let alerts = alerts.clone();
    let entry =
        viewer.read(move |reader| alerts.entry(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)).await?;
    if entry.own { Ok(entry) } else { Err(PageError::forbidden("Only the hub that sent an alert can change it.")) }
}

/// Prefills the update form. For TLP:RED the fields stay empty, and an empty field keeps its current value.
fn current_values(entry: &AlertEntry) -> FormFields {
    let Some(alert) = &entry.alert else { return FormFields::default() };
    let form = FormFields::default()
        .with("title", &alert.title)
        .with("description", &alert.description)
        .with("severity", alert.severity.name())
        .with("countries", alert.countries.join(", "));
    alert.sectors.iter().fold(form, |form, sector| form.with("sectors", sector))
}

fn new_page(viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.page(navigation::ALERTS, "Send an alert");
    let hub = &viewer.context().hub;
    render_with(form.status(), &NewAlertPage { page, form, hubs: forms::hubs(hub), groups: forms::groups(hub) })
}

fn update_page(viewer: &Viewer, entry: AlertEntry, form: FormFields) -> PageResult {
    render_with(form.status(), &UpdatePage { page: viewer.page(navigation::ALERTS, "Update an alert"), entry, form })
}
