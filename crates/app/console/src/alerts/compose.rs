//! The forms that send alerts and messages: updates, all-clears, early warnings, requests for information, answers and false-positive reports.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{
    AlertEntry, AlertError, AlertFilter, AlertForm, AlertService, EarlyWarningDraft, EarlyWarningForm, MessageEntry,
    MessageForm, MessageKind, UpdateForm,
};
use cresset_matching::LocalMatches;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{
    Form, FormFields, Page, PageError, PageResult, Viewer, parse_object_id, render, render_with_status, text,
};

use super::forms::{
    self, Alerts, SelectOptions, add_form_error, extract_object_id, redirect_or_show_warnings,
    split_form_field_into_words, to_page_error,
};
use crate::navigation;

/// What an update may overwrite. A TLP:RED alert's form has only the version.
const UPDATED_FIELDS: [&str; 6] = ["version", "title", "description", "severity", "countries", "sectors"];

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

pub(super) async fn show_new_alert_form(viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    render_new_alert_form(&viewer, FormFields::default().with_value("related", query.text("related")))
}

/// Sends the alert that an operator has written. If it is refused, shows the form again with the reasons.
pub(super) async fn send_alert(State(alerts): Alerts, viewer: Viewer, Form { mut fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;

    let alert = read_alert_form(&fields);
    let author = forms::identify_author(&viewer);
    match alerts.send(&author, alert).await {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent.clone(), format!("/alerts/{}", sent.id)),
        Err(error) => {
            add_form_error(&mut fields, error)?;
            render_new_alert_form(&viewer, fields)
        }
    }
}

/// Reads the fields of a new alert. The alert service validates them.
fn read_alert_form(fields: &FormFields) -> AlertForm {
    let text = |name| fields.text(name).to_owned();
    AlertForm {
        title: text("title"),
        description: fields.text_area("description"),
        severity: text("severity"),
        kind: text("kind"),
        label: text("label"),
        sectors: fields.get_all("sectors"),
        countries: split_form_field_into_words(fields, "countries"),
        aware_at: text("aware_at"),
        acknowledge_by: text("acknowledge_by"),
        related: read_related_objects(fields),
        exercise: fields.has("exercise", "yes"),
        to: fields.get_all("to"),
        groups: fields.get_all("groups"),
        ..AlertForm::default()
    }
}

fn read_related_objects(fields: &FormFields) -> Vec<String> {
    split_form_field_into_words(fields, "related").iter().map(|word| extract_object_id(word)).collect()
}

pub(super) async fn show_update_form(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    let entry = load_own_alert(&alerts, &viewer, &id).await?;
    let form = prefill_update_form(&entry);
    render_update_form(&viewer, entry, form)
}

/// Sends an update of one of this hub's alerts. If it is refused, shows the form again with the reasons.
pub(super) async fn update_alert(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    form: Form,
) -> PageResult {
    let mut fields = form.fields;
    let entry = load_own_alert(&alerts, &viewer, &id).await?;
    fields.refuse_if_stale(&prefill_update_form(&entry), &UPDATED_FIELDS);
    if !fields.is_valid() {
        return render_update_form(&viewer, entry, fields);
    }

    let author = forms::identify_author(&viewer);
    match alerts.send_update(&author, parse_object_id(&id)?, read_update_form(&fields, &entry)).await {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent, entry.path()),
        Err(error) => add_form_error(&mut fields, error).and_then(|()| render_update_form(&viewer, entry, fields)),
    }
}

/// Reads the fields of an alert's update. The alert service validates them.
fn read_update_form(fields: &FormFields, entry: &AlertEntry) -> UpdateForm {
    // The form showed the lists unless the alert is TLP:RED, so an empty one was emptied.
    let or_none = |list: Vec<String>| if list.is_empty() && entry.alert.is_some() { vec!["none".into()] } else { list };
    UpdateForm {
        note: fields.text_area("note"),
        title: fields.text("title").to_owned(),
        description: fields.text_area("description"),
        severity: fields.text("severity").to_owned(),
        sectors: or_none(fields.get_all("sectors")),
        countries: or_none(split_form_field_into_words(fields, "countries")),
        related: read_related_objects(fields),
        acknowledge_by: fields.text("acknowledge_by").to_owned(),
        ..UpdateForm::default()
    }
}

/// Declares one of this hub's alerts to be over. If that is refused, shows the form again with the reasons.
pub(super) async fn send_all_clear(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    form: Form,
) -> PageResult {
    let entry = load_own_alert(&alerts, &viewer, &id).await?;
    let stored = prefill_update_form(&entry);
    let mut fields = stored.clone().with_value("reason", form.fields.raw("reason"));
    fields.copy_field(&form.fields, "version");
    fields.copy_field(&form.fields, "opened");
    fields.refuse_if_stale(&stored, &["version"]);
    if !fields.is_valid() {
        return render_update_form(&viewer, entry, fields);
    }

    let author = forms::identify_author(&viewer);
    let reason = fields.text_area("reason");
    match alerts.send_all_clear(&author, parse_object_id(&id)?, reason).await {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent, entry.path()),
        Err(mut error) => {
            // The service calls this form's field `note`.
            if let AlertError::Invalid(invalid) = &mut error {
                for fault in invalid.0.iter_mut().filter(|fault| fault.field == "note") {
                    fault.field = "reason".into();
                }
            }
            add_form_error(&mut fields, error)?;
            render_update_form(&viewer, entry, fields)
        }
    }
}

async fn load_own_alert(alerts: &Arc<AlertService>, viewer: &Viewer, id: &str) -> Result<AlertEntry, PageError> {
    viewer.require_operator()?;
    let id = parse_object_id(id)?;
    let alerts = alerts.clone();
    let entry =
        viewer.read(move |reader| alerts.find_entry(&reader.with_red(), &id)?.ok_or_else(PageError::not_found)).await?;
    if entry.own { Ok(entry) } else { Err(PageError::forbidden("Only the hub that sent an alert can change it.")) }
}

/// Prefills the update form. For TLP:RED the fields stay empty, and an empty field keeps its current value.
fn prefill_update_form(entry: &AlertEntry) -> FormFields {
    let form = FormFields::default().with_value("version", entry.version.to_string());
    let Some(alert) = &entry.alert else { return form.with_version() };
    form.with_value("title", &alert.title)
        .with_value("description", &alert.description)
        .with_value("severity", alert.severity.name())
        .with_value("countries", alert.countries.join(", "))
        .with_values("sectors", &alert.sectors)
        .with_version()
}

fn render_new_alert_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let page = viewer.new_page(navigation::ALERTS, "Send an alert");
    let hub = &viewer.context().hub;
    render_with_status(
        form.status(),
        &NewAlertPage { page, form, hubs: forms::list_hub_options(hub), groups: forms::list_group_options(hub) },
    )
}

fn render_update_form(viewer: &Viewer, entry: AlertEntry, form: FormFields) -> PageResult {
    render_with_status(
        form.status(),
        &UpdatePage { page: viewer.new_page(navigation::ALERTS, "Update an alert"), entry, form },
    )
}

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
    let description = fields.text_area("description");
    let note = fields.text_area("note");
    let warning = EarlyWarningForm { title: fields.text("title").to_owned(), description, note };
    match alerts.send_early_warning(&forms::identify_author(&viewer), parse_object_id(&id)?, warning).await {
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
    let author = forms::identify_author(viewer);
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

const ROWS_MAX: usize = 200;

#[derive(Template)]
#[template(path = "alerts/requests.html")]
struct ListPage {
    page: Page,
    messages: Vec<MessageEntry>,
}

#[derive(Template)]
#[template(path = "alerts/ask.html")]
struct NewRequestPage {
    page: Page,
    form: FormFields,
    hubs: SelectOptions,
}

#[derive(Template)]
#[template(path = "alerts/thread.html")]
struct ThreadPage {
    page: Page,
    first: MessageEntry,
    /// Whether this hub has written or imported the request. An answer then goes to its recipients, and else to its sender.
    is_published_here: bool,
    messages: Vec<MessageEntry>,
    /// URL path and title of the object that the thread is about, if the viewer may see it.
    subject: Option<(String, String)>,
    /// If the request discloses a value from private matching: this hub's objects that contain it.
    holding: Option<LocalMatches>,
    form: FormFields,
}

pub(super) async fn show_requests(State(alerts): Alerts, viewer: Viewer) -> PageResult {
    let page = viewer.new_page(navigation::ALERTS, "Alerts");
    let filter = AlertFilter { limit: ROWS_MAX, ..AlertFilter::default() };
    render(&ListPage {
        page,
        messages: viewer.read(move |reader| Ok(alerts.list_messages(&reader.with_red(), &filter)?)).await?,
    })
}

/// Shows the form, prefilled from the query parameters `about`, `unit` and `kind`.
pub(super) async fn show_request_form(viewer: Viewer, query: FormFields) -> PageResult {
    viewer.require_operator()?;
    let kind =
        if query.has("kind", MessageKind::FalsePositive) { MessageKind::FalsePositive } else { MessageKind::Request };
    let form = FormFields::default().with_value("about", query.text("about")).with_value("unit", query.text("unit"));
    render_request_form(&viewer, form.with_value("kind", kind.name()))
}

pub(super) async fn send_request(State(alerts): Alerts, viewer: Viewer, Form { mut fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    let [kind, about, unit, label] = ["kind", "about", "unit", "label"].map(|name| fields.text(name).to_owned());
    let message = MessageForm {
        kind,
        about,
        unit,
        label,
        text: fields.text_area("text"),
        to: fields.get_all("to"),
        all_holders: false,
    };

    match alerts.send_message(&forms::identify_author(&viewer), message).await {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent.clone(), format!("/alerts/requests/{}", sent.id)),
        Err(error) => add_form_error(&mut fields, error).and_then(|()| render_request_form(&viewer, fields)),
    }
}

pub(super) async fn show_thread(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    render_thread(alerts, &viewer, &id, FormFields::default()).await
}

/// Sends an answer to a request for information. If it is refused, shows the thread again with the reasons.
pub(super) async fn send_answer(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    form: Form,
) -> PageResult {
    let mut fields = form.fields;
    viewer.require_operator()?;

    let about = parse_object_id(&id)?.hyphenated();
    let message = MessageForm {
        kind: MessageKind::Answer.to_string(),
        about: about.clone(),
        text: fields.text_area("text"),
        label: fields.text("label").to_owned(),
        to: fields.get_all("to"),
        unit: String::new(),
        all_holders: fields.has("all_holders", "yes"),
    };

    match alerts.send_message(&forms::identify_author(&viewer), message).await {
        Ok(sent) => redirect_or_show_warnings(&viewer, sent, format!("/alerts/requests/{about}")),
        Err(error) => {
            add_form_error(&mut fields, error)?;
            render_thread(alerts, &viewer, &id, fields).await
        }
    }
}

fn render_request_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let title = if form.has("kind", MessageKind::FalsePositive) { "Report a false positive" } else { "Ask other hubs" };
    let page = viewer.new_page(navigation::ALERTS, title);
    let hubs = forms::list_hub_options(&viewer.context().hub);
    render_with_status(form.status(), &NewRequestPage { page, form, hubs })
}

async fn render_thread(alerts: Arc<AlertService>, viewer: &Viewer, id: &str, form: FormFields) -> PageResult {
    let id = parse_object_id(id)?;
    let rendering = viewer.look_up(move |viewer, reader| {
        let context = viewer.context();
        let messages = alerts.read_thread(&reader.with_red(), &id)?;
        let first = messages.iter().find(|message| message.id == id.hyphenated()).cloned();
        let first = first.ok_or_else(PageError::not_found)?;
        let is_published_here = reader.current_handle(&id)?.is_some_and(|handle| handle.origin == context.hub.id());

        let about = first.about.as_deref().unwrap_or_default();
        let subject = forms::find_object_path_and_title(reader, about)?;
        let holding = match ObjectUuid::parse_hyphenated(about) {
            Ok(uuid) => cresset_matching::find_local_matches(&context.access, context.hub.id(), reader, &uuid)?,
            Err(_) => None,
        };

        let page =
            viewer.new_page(navigation::ALERTS, format!("{} from {}", first.kind_name(), first.from.country_name()));
        render_with_status(
            form.status(),
            &ThreadPage { page, first, is_published_here, messages, subject, holding, form },
        )
    });
    rendering.await
}
