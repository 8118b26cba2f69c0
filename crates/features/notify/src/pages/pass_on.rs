//! The page that shows which constituents were told of a warning, and passes it on to the others.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect};
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::log::two_person::derive_user_number;
use cresset_protocol::diagnostic::Problem;
use cresset_protocol::log::events::ActionKind;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Pager, Viewer, parse_object_id, render};

use crate::config::NotificationTopic;
use crate::passing::{Reach, ReachStatus, Recipient};
use crate::service::Notifier;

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

pub(super) async fn show_recipients(
    State(notifier): State<Arc<Notifier>>,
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

    let pager = Pager::with_page_size(&query, recipients.len(), ACCOUNTS_PER_PAGE, false);
    let shown = pager.range();
    render(&PassOnPage {
        page: viewer.new_page(ALERTS, "Pass on to constituents"),
        id: id.hyphenated(),
        title,
        total: recipients.len(),
        unsent: recipients.iter().filter(|recipient| recipient.has_unsent_notice()).count(),
        queued: recipients.iter().filter(|recipient| recipient.reach == Reach::Queued).count(),
        has_channel,
        failures,
        rows: recipients.iter().take(shown.end).skip(shown.start).map(RecipientRow::new).collect(),
        pager,
    })
}

pub(super) async fn pass_on(
    State(notifier): State<Arc<Notifier>>,
    viewer: Viewer,
    Path(id): Path<String>,
    _: Form,
) -> PageResult {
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
    Ok(Redirect::to(&format!("/alerts/{}/pass-on", id.hyphenated())).into_response())
}

fn not_open_error() -> PageError {
    PageError::not_found().with_hint("Only an open alert that is not TLP:RED can be passed on.")
}

impl RecipientRow {
    fn new(Recipient { warned, reach, .. }: &Recipient) -> Self {
        Self {
            account: warned.account.id.to_string(),
            organisation: warned.account.organisation.name.clone(),
            name: warned.account.name.clone(),
            cause: warned.describe_cause(),
            status: reach.describe(),
        }
    }
}
