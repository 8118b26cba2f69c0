//! Requests for information, their answers, and false-positive reports.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{AlertFilter, AlertService, MessageEntry, MessageForm, MessageKind};
use cresset_matching::LocalMatches;
use cresset_protocol::ids::ObjectUuid;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, parse_object_id, render, render_with_status};

use super::forms::{self, Alerts, SelectOptions, add_form_error, redirect_or_show_warnings};
use super::present;
use crate::navigation;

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
        let subject = present::find_object_path_and_title(reader, about)?;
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
