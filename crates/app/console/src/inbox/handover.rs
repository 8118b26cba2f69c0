//! An item's owner and its notes for the next shift: as a card for the item's own page, and as a page for any item.

use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect};
use cresset_control::inbox::WorkQueue;
use cresset_control::inbox::types::{InboxChange, InboxEntry};
use cresset_gateway::limits::pad_latency;
use cresset_gateway::work::WorkState;
use cresset_hub::log::two_person::derive_user_number;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, render_with_status};
use tokio::time::Instant;

use crate::navigation;

/// Extracts the work queue in a page handler.
pub(crate) type Queue = Extension<Arc<WorkQueue>>;

#[derive(Template)]
#[template(path = "inbox/handover.html")]
pub(crate) struct HandoverCard {
    page: Page,
    entry: InboxEntry,
    form: FormFields,
    /// Whether the viewer is the owner.
    is_own: bool,
    /// Where its forms lead: `item` for the item's own page, otherwise to the page of its notes.
    back: &'static str,
}

#[derive(Template)]
#[template(path = "inbox/item.html")]
struct ItemPage {
    page: Page,
    card: HandoverCard,
}

impl HandoverCard {
    /// The card for the page that handles the item.
    pub(crate) fn new(viewer: &Viewer, entry: InboxEntry) -> Self {
        let is_own = entry.owner.as_ref().is_some_and(|owner| owner.user == derive_user_number(&viewer.account.id));
        Self { page: viewer.new_page(navigation::INBOX, ""), entry, form: FormFields::default(), is_own, back: "item" }
    }

    fn is_waiting(&self) -> bool {
        self.entry.item.state == WorkState::Waiting
    }
}

pub(super) async fn show_item(Extension(queue): Queue, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    render_item(queue, &viewer, id, FormFields::default()).await
}

/// Handles the forms of an item. One without an action opens its TLP:RED notes.
pub(super) async fn change_item(
    Extension(queue): Queue,
    viewer: Viewer,
    Path(id): Path<String>,
    Form { fields: mut form, .. }: Form,
) -> PageResult {
    let change = match form.text("action") {
        "" => None,
        "take" => Some(InboxChange::Take),
        "give-back" => Some(InboxChange::GiveBack),
        "note" => Some(InboxChange::Note(form.text("note").to_owned())),
        "read" => Some(InboxChange::Read),
        "done" => Some(InboxChange::Done),
        _ => return Err(PageError::bad_request("That cannot be done with this item.")),
    };
    let Some(change) = change else { return render_item(queue, &viewer, id, form).await };

    // A read mark changes only the person's own inbox.
    if change != InboxChange::Read {
        viewer.require_operator()?;
    }

    let field = if matches!(change, InboxChange::Note(_)) { "note" } else { "" };
    let user = derive_user_number(&viewer.account.id);
    let changing = (queue.clone(), id.clone());
    match viewer.read(move |reader| Ok(changing.0.change(reader, user, &changing.1, change))).await? {
        Ok(entry) => Ok(Redirect::to(&choose_next_page(&form, entry)).into_response()),
        Err(error) => {
            form.add_service_error(field, error)?;
            render_item(queue, &viewer, id, form).await
        }
    }
}

fn choose_next_page(form: &FormFields, entry: InboxEntry) -> String {
    match form.text("back") {
        "inbox" => "/inbox".to_owned(),
        "item" => entry.item.path,
        _ => format!("/inbox/{}", entry.item.id),
    }
}

async fn render_item(queue: Arc<WorkQueue>, viewer: &Viewer, id: String, form: FormFields) -> PageResult {
    let started = Instant::now();
    let opens_red = form.has("open", "yes");
    let finding = viewer.read(move |reader| {
        Ok(if opens_red { queue.find_with_red_notes(reader, &id)? } else { queue.find(reader, &id)? })
    });
    let Some(entry) = finding.await? else {
        // The response time must not distinguish a hidden item from an absent one.
        pad_latency(started).await;
        return Err(PageError::not_found());
    };

    let page = viewer.new_page(navigation::INBOX, entry.item.title.clone());
    let status = form.status();
    let card = HandoverCard { form, back: "", ..HandoverCard::new(viewer, entry) };
    render_with_status(status, &ItemPage { page, card })
}
