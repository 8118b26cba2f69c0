//! An inbox item's owner, and its notes for the next shift.

use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::extract::Path;
use cresset_control::inbox::WorkQueue;
use cresset_control::inbox::types::{InboxChange, InboxEntry};
use cresset_gateway::work::WorkState;
use cresset_hub::error::ServiceError;
use cresset_hub::log::two_person::derive_user_number;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, redirect_to, render_with_status};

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
        let form = build_owner_form(&entry);
        Self { page: viewer.new_page(navigation::INBOX, ""), entry, form, is_own, back: "item" }
    }

    fn is_waiting(&self) -> bool {
        self.entry.item.state == WorkState::Waiting
    }
}

fn build_owner_form(entry: &InboxEntry) -> FormFields {
    FormFields::default().with_values("owner", entry.owner.as_ref().map(|owner| &owner.name)).with_version()
}

/// Stores the note that was typed before another button of its form was pressed. The inner error belongs into the form.
pub(crate) async fn leave_typed_note(
    queue: &Arc<WorkQueue>,
    viewer: &Viewer,
    id: &str,
    form: &FormFields,
) -> Result<Result<(), ServiceError>, PageError> {
    let Some(note) = form.optional_text("note") else { return Ok(Ok(())) };
    viewer.require_operator()?;
    let (queue, id, user) = (queue.clone(), id.to_owned(), derive_user_number(&viewer.account.id));
    viewer.read(move |reader| Ok(queue.change(reader, user, &id, InboxChange::Note(note)).map(drop))).await
}

pub(crate) async fn show_item(Extension(queue): Queue, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    render_item(queue, &viewer, id, FormFields::default()).await
}

/// Handles the forms of an item. One without an action opens its TLP:RED notes.
pub(crate) async fn change_item(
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

    if matches!(change, InboxChange::Take | InboxChange::GiveBack | InboxChange::Done) {
        form.refuse_if_stale(
            &build_owner_form(&find_entry(queue.clone(), &viewer, id.clone(), &form).await?),
            &["owner"],
        );
        if form.is_valid()
            && let Err(error) = leave_typed_note(&queue, &viewer, &id, &form).await?
        {
            form.add_service_error("note", error)?;
        }
        if !form.is_valid() {
            return render_item(queue, &viewer, id, form).await;
        }
    }

    let field = if matches!(change, InboxChange::Note(_)) { "note" } else { "" };
    let user = derive_user_number(&viewer.account.id);
    let changing = (queue.clone(), id.clone());
    match viewer.read(move |reader| Ok(changing.0.change(reader, user, &changing.1, change))).await? {
        Ok(entry) => match form.text("back") {
            "inbox" => redirect_to("/inbox"),
            "item" => redirect_to(&entry.item.path),
            _ => redirect_to(&format!("/inbox/{}", entry.item.id)),
        },
        Err(error) => {
            form.add_service_error(field, error)?;
            render_item(queue, &viewer, id, form).await
        }
    }
}

async fn find_entry(
    queue: Arc<WorkQueue>,
    viewer: &Viewer,
    id: String,
    form: &FormFields,
) -> Result<InboxEntry, PageError> {
    let opens_red = form.has("open", "yes");
    let finding = viewer.look_up(move |_, reader| {
        let entry = if opens_red { queue.find_with_red_notes(reader, &id)? } else { queue.find(reader, &id)? };
        entry.ok_or_else(PageError::not_found)
    });
    finding.await
}

async fn render_item(queue: Arc<WorkQueue>, viewer: &Viewer, id: String, mut form: FormFields) -> PageResult {
    let entry = find_entry(queue, viewer, id, &form).await?;
    form.copy_field(&build_owner_form(&entry), "opened");

    let page = viewer.new_page(navigation::INBOX, entry.item.title.clone());
    let status = form.status();
    let card = HandoverCard { form, back: "", ..HandoverCard::new(viewer, entry) };
    render_with_status(status, &ItemPage { page, card })
}
