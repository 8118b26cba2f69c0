//! Requests for information, their answers, and false-positive reports.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::{Alerts, Author, Filter, MessageEntry, MessageForm, MessageKind};
use cresset_matching::Holding;
use cresset_ui::{Fields, Form, Page, PageError, PageResult, Viewer, object_id, render, render_with};

use super::forms::{self, Options, finish, prose, reject};
use super::present::{self, ShowMessage};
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
struct AskPage {
    page: Page,
    form: Fields,
    hubs: Options,
}

#[derive(Template)]
#[template(path = "alerts/thread.html")]
struct ThreadPage {
    page: Page,
    first: MessageEntry,
    messages: Vec<MessageEntry>,
    /// URL path and title of the object that the thread is about, if the viewer may see it.
    subject: Option<(String, String)>,
    /// This hub's matching objects, if the subject reveals a value after a private match.
    holding: Option<Holding>,
    form: Fields,
}

pub(super) async fn list(State(alerts): State<Arc<Alerts>>, viewer: Viewer) -> PageResult {
    let page = viewer.page(navigation::ALERTS, "Alerts");
    let filter = Filter { limit: ROWS_MAX, ..Filter::default() };
    render(&ListPage { page, messages: viewer.read(move |reader| Ok(alerts.messages(reader, &filter)?)).await? })
}

/// Shows the form, prefilled from the query parameters `about`, `unit` and `kind`.
pub(super) async fn new(viewer: Viewer, query: Fields) -> PageResult {
    viewer.require_operator()?;
    let kind =
        if query.has("kind", MessageKind::FalsePositive) { MessageKind::FalsePositive } else { MessageKind::Request };
    let form = Fields::default().with("about", query.text("about")).with("unit", query.text("unit"));
    ask_page(&viewer, form.with("kind", kind.name()))
}

pub(super) async fn send(
    State(alerts): State<Arc<Alerts>>,
    viewer: Viewer,
    Form { mut fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let [kind, about, unit, label] = ["kind", "about", "unit", "label"].map(|name| fields.text(name).to_owned());
    let message = MessageForm { kind, about, unit, label, text: prose(&fields, "text"), to: fields.all("to") };
    match alerts.send_message(&Author::in_console(&viewer.account), message).await {
        Ok(sent) => finish(&viewer, sent.clone(), format!("/alerts/requests/{}", sent.id)),
        Err(error) => {
            reject(&mut fields, error)?;
            ask_page(&viewer, fields)
        }
    }
}

pub(super) async fn thread(State(alerts): State<Arc<Alerts>>, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    thread_page(alerts, &viewer, &id, Fields::default()).await
}

pub(super) async fn answer(
    State(alerts): State<Arc<Alerts>>,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { mut fields, .. }: Form,
) -> PageResult {
    viewer.require_operator()?;
    let kind = MessageKind::Answer.to_string();
    let about = object_id(&id)?.hyphenated();
    let text = prose(&fields, "text");
    let label = fields.text("label").to_owned();
    let message = MessageForm { kind, about: about.clone(), text, label, to: fields.all("to"), unit: String::new() };
    match alerts.send_message(&Author::in_console(&viewer.account), message).await {
        Ok(sent) => finish(&viewer, sent, format!("/alerts/requests/{about}")),
        Err(error) => {
            reject(&mut fields, error)?;
            thread_page(alerts, &viewer, &id, fields).await
        }
    }
}

fn ask_page(viewer: &Viewer, form: Fields) -> PageResult {
    let title = if form.has("kind", MessageKind::FalsePositive) { "Report a false positive" } else { "Ask other hubs" };
    let page = viewer.page(navigation::ALERTS, title);
    let hubs = forms::hubs(&viewer.context().hub);
    render_with(form.status(), &AskPage { page, form, hubs })
}

async fn thread_page(alerts: Arc<Alerts>, viewer: &Viewer, id: &str, form: Fields) -> PageResult {
    let id = object_id(id)?;
    let mut page = viewer.page(navigation::ALERTS, "");
    let context = viewer.context().clone();
    let read = viewer.read(move |reader| {
        let messages = alerts.thread(reader, &id)?;
        let first = messages.iter().find(|message| message.id == id.hyphenated()).cloned();
        let first = first.ok_or_else(PageError::not_found)?;
        let subject = first.about.as_deref().map(|about| present::reference(reader, about)).transpose()?.flatten();
        let holding =
            first.about.as_deref().map(|about| present::holding(&context, reader, about)).transpose()?.flatten();
        Ok((first, messages, subject, holding))
    });
    let (first, messages, subject, holding) = read.await?;
    page.title = format!("{} from {}", first.kind_name(), first.from.country_name());
    render_with(form.status(), &ThreadPage { page, first, messages, subject, holding, form })
}
