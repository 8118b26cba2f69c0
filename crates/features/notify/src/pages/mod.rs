//! Console pages for channel subscriptions, and for passing a warning on to constituents.
//!
//! Destinations and ceilings can only be set in the configuration.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use cresset_alerts::Severity;
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::access::AccountId;
use cresset_hub::log::two_person::derive_user_number;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::log::events::ActionKind;
use cresset_tasks::block_in_place;
use cresset_ui::text::{self, humanise_sector_name};
use cresset_ui::{
    Form, FormFields, Notice, Page, PageError, PageResult, Pager, StatusTone, Viewer, parse_object_id, redirect_to,
    render, render_with_status,
};

use crate::channel::ChannelStatus;
use crate::config::{NotificationTopic, SubscribeError, Subscription};
use crate::passing::{Reach, ReachStatus, Recipient};
use crate::service::Notifier;
use crate::sources::find_mistake_in_watched_value;

pub(crate) const SUBSCRIPTIONS: NavEntry = NavEntry::new(NavGroup::Hub, 40, "Subscriptions", "/subscriptions", "bell");
/// Most mistakes that a refusal names.
const MISTAKES_MAX: usize = 10;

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
        .route("/subscriptions", get(show_channel_list))
        .route("/subscriptions/{name}", get(show_channel_page).post(handle_channel_form))
        .route("/alerts/{id}/pass-on", get(show_recipients).post(pass_on))
        .with_state(notifier)
}

async fn show_channel_list(State(notifier): Service, viewer: Viewer) -> PageResult {
    let channels = notifier.status().into_iter().map(|status| ChannelRow::new(status, &viewer)).collect();
    render(&ListPage { page: viewer.new_page(SUBSCRIPTIONS, "Subscriptions"), channels })
}

async fn show_channel_page(State(notifier): Service, viewer: Viewer, Path(name): Path<String>) -> PageResult {
    render(&ChannelPage::new(&notifier, &viewer, &name)?)
}

/// Handles a channel's form: saves or resets the subscription, or sends a test message. Shows the form again after
/// an error.
///
/// A channel is a mail or webhook destination, and its subscription says which events it gets. Here an operator can
/// override the subscription from the configuration file.
async fn handle_channel_form(
    State(notifier): Service,
    viewer: Viewer,
    Path(name): Path<String>,
    form: Form,
) -> PageResult {
    let mut fields = form.fields;
    viewer.require_operator()?;
    let page = ChannelPage::new(&notifier, &viewer, &name)?;

    fields.refuse_if_stale(&page.form, &["subscribe", "sectors", "severity", "watch"]);

    let action = fields.text("action").to_owned();
    let new_subscription = match action.as_str() {
        "save" => Some(parse_subscription(&mut fields)),
        "reset" => None,
        "test" => return send_test_and_show_result(&notifier, &viewer, &name, page).await,
        _ => return Err(PageError::bad_request("Choose whether to save, reset or test the subscription.")),
    };

    // Store a valid change. Without a new subscription, the configured one applies again.
    if fields.is_valid() {
        let outcome = match new_subscription {
            Some(_) => "The subscription is saved, and applies from now on",
            None => "The subscription of the configuration file applies again",
        };
        let change = || match new_subscription {
            Some(subscription) => notifier.override_subscription(&name, subscription, &viewer.account.id),
            None => notifier.reset_subscription(&name, &viewer.account.id),
        };
        match block_in_place(change) {
            Ok(()) => return redirect_with_confirmation(&viewer, &name, outcome),
            Err(SubscribeError::Invalid(error)) => fields.add_error(error.key, &error.reason),
            Err(SubscribeError::Service(error)) => return Err(error.into()),
        }
    }

    // Only invalid input gets here. Show the form with what the user typed, and the errors.
    render_with_status(fields.status(), &ChannelPage { form: fields, ..page })
}

/// Sends a test message, and shows the page with the error if it is not accepted.
async fn send_test_and_show_result(
    notifier: &Notifier,
    viewer: &Viewer,
    name: &str,
    mut page: ChannelPage,
) -> PageResult {
    let status = notifier.send_test_message(name).await?;
    let Some(error) = status.target.error.clone() else {
        return redirect_with_confirmation(viewer, name, "The test message was accepted");
    };

    page.form.add_error("", format!("The test message was not accepted: {error}"));
    page.channel = ChannelRow::new(status, viewer);
    render_with_status(page.form.status(), &page)
}

/// `name` is a validated channel name, so it needs no escaping.
fn redirect_with_confirmation(viewer: &Viewer, name: &str, outcome: &str) -> PageResult {
    viewer.redirect_with_notice(&format!("/subscriptions/{name}"), &Notice::done(outcome))
}

/// Form fields are named after the configuration keys. The `watch` topic is implied by a non-empty watch list.
fn parse_subscription(form: &mut FormFields) -> Subscription {
    let mut topics = BTreeSet::new();
    for name in form.get_all("subscribe") {
        match serde_json::from_value::<NotificationTopic>(name.as_str().into()) {
            Ok(topic) => topics.extend([topic]),
            Err(_) => form.add_error("subscribe", format!("unknown topic `{name}`")),
        }
    }
    let severity = form.parse_field("severity", |name| Severity::from_name(name).ok_or("unknown severity"));

    let mut seen = BTreeSet::new();
    let values = form.text("watch").lines().map(str::trim).filter(|line| !line.is_empty() && seen.insert(*line));
    let watch: Vec<String> = values.map(str::to_owned).collect();
    for fault in watch.iter().filter_map(|value| find_mistake_in_watched_value(value)).take(MISTAKES_MAX) {
        form.add_error("watch", fault);
    }
    if !watch.is_empty() {
        topics.insert(NotificationTopic::Watch);
    }
    Subscription { topics, severity, sectors: form.get_all("sectors"), watch }
}

fn subscription_to_form_fields(subscription: &Subscription) -> FormFields {
    FormFields::default()
        .with_value("watch", subscription.watch.join("\n"))
        .with_values("severity", subscription.severity.map(|severity| severity.name()))
        .with_values("subscribe", subscription.topics.iter().filter(|topic| **topic != NotificationTopic::Watch))
        .with_values("sectors", &subscription.sectors)
        .with_version()
}

fn topic_name(topic: NotificationTopic) -> String {
    match topic {
        NotificationTopic::Overdue => "Overdue acknowledgements".to_owned(),
        NotificationTopic::Requests => "Requests and answers".to_owned(),
        NotificationTopic::Cases => "Joint cases".to_owned(),
        NotificationTopic::Watch => "Watched values".to_owned(),
        NotificationTopic::Reviews => "Overdue reviews".to_owned(),
        NotificationTopic::Expiry => "Expiring keys and certificates".to_owned(),
        NotificationTopic::Peers => "Disconnected hubs".to_owned(),
        other => text::humanise_identifier(other),
    }
}

impl ChannelPage {
    fn new(notifier: &Notifier, viewer: &Viewer, name: &str) -> Result<Self, PageError> {
        let status = notifier.status().into_iter().find(|status| status.target.name == name);
        let channel = ChannelRow::new(status.ok_or_else(PageError::not_found)?, viewer);
        let subscription = notifier.subscription(name)?;
        let topics = NotificationTopic::ADJUSTABLE.into_iter().filter(|topic| *topic != NotificationTopic::Watch);
        let severities =
            Severity::ALL.iter().map(|severity| (severity.to_string(), text::humanise_identifier(severity)));

        Ok(Self {
            page: viewer.new_page(SUBSCRIPTIONS, name),
            channel,
            is_adjustable: subscription.has_only_internal_topics(),
            form: subscription_to_form_fields(&subscription),
            watch: subscription.watch,
            topics: topics.map(|topic| (topic.to_string(), topic_name(topic))).collect(),
            severities: std::iter::once((String::new(), "Any".to_owned())).chain(severities).collect(),
            sectors: text::list_sector_options(),
        })
    }
}

impl ChannelRow {
    fn new(status: ChannelStatus, viewer: &Viewer) -> Self {
        let (tone, state) = StatusTone::describe_target(&status.target);

        let severity = status.severity.map(|severity| format!("{} and above", text::humanise_identifier(severity)));
        let sectors = status.sectors.iter().map(humanise_sector_name);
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

/// The menu entry that this page is shown under. The console owns it.
const ALERTS: NavEntry = NavEntry::new(NavGroup::Alerts, 10, "Alerts", "/alerts", "siren");
const ACCOUNTS_PER_PAGE: usize = 50;

#[derive(Template)]
#[template(path = "pass_on.html")]
struct PassOnPage {
    page: Page,
    id: String,
    title: String,
    total: usize,
    /// The number of accounts for which the button would queue a notice.
    unsent: usize,
    queued: usize,
    has_channel: bool,
    /// The name and the error of each channel for constituents whose last attempt failed.
    failures: Vec<(String, Problem)>,
    pager: Pager,
    rows: Vec<RecipientRow>,
}

struct RecipientRow {
    account: String,
    organisation: String,
    name: String,
    cause: &'static str,
    status: ReachStatus,
}

async fn show_recipients(
    State(notifier): Service,
    viewer: Viewer,
    Path(id): Path<String>,
    query: FormFields,
) -> PageResult {
    let id = parse_object_id(&id)?;
    let mut channels = notifier.status();
    channels.retain(|status| status.topics.contains(&NotificationTopic::Concerns));
    let has_channel = !channels.is_empty();
    let failures = channels.into_iter().filter_map(|status| Some((status.target.name, status.target.error?))).collect();

    let reading = viewer.read(move |reader| {
        let recipients = notifier.list_recipients(reader, &id)?.ok_or_else(not_open_error)?;
        let alert = notifier.alerts.find_entry(reader, &id)?.and_then(|entry| entry.alert);
        Ok((recipients, alert.ok_or_else(not_open_error)?.title))
    });
    let (recipients, title) = reading.await?;

    let pager = Pager::new(&query, recipients.len(), ACCOUNTS_PER_PAGE, false);
    let shown = pager.range();
    let rows =
        recipients.iter().take(shown.end).skip(shown.start).map(|Recipient { warned, reach, .. }| RecipientRow {
            account: warned.account.id.to_string(),
            organisation: warned.account.organisation.name.clone(),
            name: warned.account.name.clone(),
            cause: warned.describe_cause(),
            status: reach.describe(),
        });
    render(&PassOnPage {
        page: viewer.new_page(ALERTS, "Pass on to constituents"),
        id: id.hyphenated(),
        title,
        total: recipients.len(),
        unsent: recipients.iter().filter(|recipient| recipient.has_unsent_notice()).count(),
        queued: recipients.iter().filter(|recipient| recipient.reach == Reach::Queued).count(),
        has_channel,
        failures,
        rows: rows.collect(),
        pager,
    })
}

async fn pass_on(State(notifier): Service, viewer: Viewer, Path(id): Path<String>, _: Form) -> PageResult {
    viewer.require_operator()?;
    if !viewer.account.handles_alerts() {
        return Err(PageError::forbidden("Your account does not have the alert role."));
    }

    let id = parse_object_id(&id)?;
    let accounts = viewer.read(move |reader| notifier.pass_on(reader, &id)?.ok_or_else(not_open_error)).await?;
    if accounts > 0 {
        let text = format!("alert {} passed on; constituent accounts queued: {accounts}", id.hyphenated());
        viewer.context().hub.activity().record_order(
            ActionKind::OtherChange,
            derive_user_number(&viewer.account.id),
            text,
        );
    }
    redirect_to(&format!("/alerts/{}/pass-on", id.hyphenated()))
}

fn not_open_error() -> PageError {
    PageError::not_found().with_hint("Only an alert that is not TLP:RED can be passed on.")
}
