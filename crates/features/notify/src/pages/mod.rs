//! Console pages for channel subscriptions. Destinations and ceilings can only be set in the configuration.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;
use cresset_alerts::{SECTORS, Severity};
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::access::AccountId;
use cresset_ui::text::{self, sector_name};
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, StatusTone, Viewer, render, render_with};

use crate::channel::ChannelStatus;
use crate::config::NotificationTopic;
use crate::service::Notifier;
use crate::subscription::{SubscribeError, Subscription};

pub(crate) const SUBSCRIPTIONS: NavEntry =
    NavEntry::new(NavGroup::Operate, 40, "Subscriptions", "/subscriptions", "bell");

#[derive(Template)]
#[template(path = "list.html")]
struct ListPage {
    page: Page,
    channels: Vec<ChannelRow>,
}

#[derive(Template)]
#[template(path = "channel.html")]
struct ChannelPage {
    page: Page,
    channel: ChannelRow,
    /// Whether the subscription can be edited in the console.
    is_adjustable: bool,
    watch: Vec<String>,
    form: FormFields,
    /// The confirmation message for the last action, or empty.
    done: &'static str,
    topics: Vec<(String, String)>,
    severities: Vec<(String, String)>,
    sectors: Vec<(String, String)>,
}

struct ChannelRow {
    status: ChannelStatus,
    tone: StatusTone,
    state: &'static str,
    /// The number of queued notices. It includes those about TLP:RED, so it is `None` unless the viewer is cleared for TLP:RED.
    backlog: Option<u64>,
    topics: String,
    filter: String,
    changed_by: String,
}

type Service = State<Arc<Notifier>>;

pub(crate) fn routes(notifier: Arc<Notifier>) -> Router {
    Router::new()
        .route("/subscriptions", get(list))
        .route("/subscriptions/{name}", get(show).post(act))
        .with_state(notifier)
}

async fn list(State(notifier): Service, viewer: Viewer) -> PageResult {
    let channels = notifier.status().into_iter().map(|status| ChannelRow::new(status, &viewer)).collect();
    render(&ListPage { page: viewer.page(SUBSCRIPTIONS, "Subscriptions"), channels })
}

async fn show(State(notifier): Service, viewer: Viewer, Path(name): Path<String>, query: FormFields) -> PageResult {
    let done = match query.text("done") {
        "save" => "The subscription is saved, and applies from now on.",
        "reset" => "The subscription of the configuration file applies again.",
        "test" => "The test message was accepted.",
        _ => "",
    };
    render(&ChannelPage { done, ..ChannelPage::new(&notifier, &viewer, &name)? })
}

/// Handles a channel's form: saves or resets the subscription, or sends a test message. Shows the form again after
/// an error.
async fn act(State(notifier): Service, viewer: Viewer, Path(name): Path<String>, form: Form) -> PageResult {
    let mut fields = form.fields;
    viewer.require_operator()?;
    let mut page = ChannelPage::new(&notifier, &viewer, &name)?;

    let action = fields.text("action").to_owned();
    let new_subscription = match action.as_str() {
        "save" => Some(read(&mut fields)),
        "reset" => None,
        "test" => {
            let status = notifier.test(&name).await?;
            let Some(error) = status.target.error.clone() else { return finish(&name, &action) };

            page.form.reject("", format!("The test message was not accepted: {error}"));
            page.channel = ChannelRow::new(status, &viewer);
            return render_with(page.form.status(), &page);
        }
        _ => return Err(PageError::bad_request("Choose whether to save, reset or test the subscription.")),
    };

    if fields.is_valid() {
        let operator = viewer.account.id;
        let channel = name.clone();
        let change = move || match new_subscription {
            Some(subscription) => Ok(notifier.subscribe(&channel, subscription, &operator)),
            None => Ok(notifier.reset(&channel, &operator)),
        };
        match viewer.blocking(change).await? {
            Ok(()) => return finish(&name, &action),
            Err(SubscribeError::Invalid(error)) => fields.reject(error.key, &error.reason),
            Err(SubscribeError::Service(error)) => return Err(error.into()),
        }
    }

    render_with(fields.status(), &ChannelPage { form: fields, ..page })
}

/// `name` is a validated channel name, so it needs no escaping.
fn finish(name: &str, action: &str) -> PageResult {
    Ok(Redirect::to(&format!("/subscriptions/{name}?done={action}")).into_response())
}

/// Form fields are named after the configuration keys. The `watch` topic is implied by a non-empty watch list.
fn read(form: &mut FormFields) -> Subscription {
    let mut topics = BTreeSet::new();
    for name in form.all("subscribe") {
        match serde_json::from_value::<NotificationTopic>(name.as_str().into()) {
            Ok(topic) => topics.extend([topic]),
            Err(_) => form.reject("subscribe", format!("unknown topic `{name}`")),
        }
    }
    let severity = form.parse("severity", |name| Severity::from_name(name).ok_or("unknown severity"));

    let mut seen = BTreeSet::new();
    let values = form.text("watch").lines().map(str::trim).filter(|line| !line.is_empty() && seen.insert(*line));
    let watch: Vec<String> = values.map(str::to_owned).collect();
    if !watch.is_empty() {
        topics.insert(NotificationTopic::Watch);
    }
    Subscription { topics, severity, sectors: form.all("sectors"), watch }
}

fn filled(subscription: &Subscription) -> FormFields {
    let form = FormFields::default().with("watch", subscription.watch.join("\n"));
    let form = subscription.severity.iter().fold(form, |form, severity| form.with("severity", severity.name()));
    let form = subscription.topics.iter().fold(form, |form, topic| form.with("subscribe", topic.to_string()));
    subscription.sectors.iter().fold(form, |form, sector| form.with("sectors", sector))
}

fn topic_name(topic: NotificationTopic) -> String {
    match topic {
        NotificationTopic::Overdue => "Overdue acknowledgements".to_owned(),
        NotificationTopic::Requests => "Requests and answers".to_owned(),
        NotificationTopic::Watch => "Watched values".to_owned(),
        NotificationTopic::Reviews => "Overdue reviews".to_owned(),
        NotificationTopic::Expiry => "Expiring keys and certificates".to_owned(),
        NotificationTopic::Peers => "Disconnected hubs".to_owned(),
        other => text::label(other),
    }
}

impl ChannelPage {
    fn new(notifier: &Notifier, viewer: &Viewer, name: &str) -> Result<Self, PageError> {
        let status = notifier.status().into_iter().find(|status| status.target.name == name);
        let channel = ChannelRow::new(status.ok_or_else(PageError::not_found)?, viewer);
        let subscription = notifier.subscription(name)?;
        let topics = NotificationTopic::ADJUSTABLE.into_iter().filter(|topic| *topic != NotificationTopic::Watch);
        let severities = Severity::ALL.iter().map(|severity| (severity.to_string(), text::label(severity)));

        Ok(Self {
            page: viewer.page(SUBSCRIPTIONS, name),
            channel,
            is_adjustable: subscription.is_adjustable(),
            form: filled(&subscription),
            watch: subscription.watch,
            done: "",
            topics: topics.map(|topic| (topic.to_string(), topic_name(topic))).collect(),
            severities: std::iter::once((String::new(), "Any".to_owned())).chain(severities).collect(),
            sectors: SECTORS.iter().map(|sector| ((*sector).to_owned(), sector_name(sector))).collect(),
        })
    }
}

impl ChannelRow {
    fn new(status: ChannelStatus, viewer: &Viewer) -> Self {
        let (tone, state) = match (&status.target.error, status.target.last_success) {
            (Some(_), _) => (StatusTone::Bad, "Failing"),
            (None, Some(_)) => (StatusTone::Ok, "Working"),
            (None, None) => (StatusTone::Idle, "Not used yet"),
        };

        let severity = status.severity.map(|severity| format!("{} and above", text::label(severity)));
        let sectors = status.sectors.iter().map(sector_name);
        let accounts = viewer.context().accounts.snapshot();
        let changer = status.changed.as_ref().and_then(|change| accounts.get(&AccountId::parse(&change.account)?));

        Self {
            tone,
            state,
            backlog: viewer.account.cleared.then_some(status.target.backlog),
            topics: Vec::from_iter(status.topics.iter().copied().map(topic_name)).join(", "),
            filter: Vec::from_iter(severity.into_iter().chain(sectors)).join(", "),
            changed_by: changer.map_or_else(|| "a removed account".to_owned(), |account| account.name.clone()),
            status,
        }
    }
}

#[cfg(test)]
mod tests;
