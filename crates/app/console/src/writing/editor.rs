//! The editor of a new event, or of the next version of one of this hub's events. Each submission carries the whole form.

use std::ops::ControlFlow;

use askama::Template;
use axum::extract::State;
use axum::http::HeaderMap;
use cresset_alerts::cases::{HUBS_TAG_PREFIX, PublishDraft, format_hubs_tag, is_case};
use cresset_gateway::{GatewayContext, HubInfo};
use cresset_hub::access::Reader;
use cresset_hub::error::ServiceError;
use cresset_hub::publish::request::PublishQuery;
use cresset_hub::text::format_utc_time;
use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_ui::text::format_timestamp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, parse_object_id, render_with_status};
use serde_json::{Map, Value, json};

use super::drafts::{open_form, plan_draft_and_redirect, reopen_form, return_to_form};
use super::event::{AttributeRow, BLOCKING, EventHeader, PROGRESS, ROWS_MAX, append_to_list, list_tag_names};
use super::paste::PastedText;
use crate::alerts::forms::{self, SelectOptions};
use crate::cases::can_editor_create_next_version;
use crate::navigation;
use crate::operations::{Operations, SourceForm};

const PATH: &str = "/write";

#[derive(Template)]
#[template(path = "writing/editor.html")]
struct EditorPage {
    page: Page,
    form: FormFields,
    /// The UUID of the event that is corrected.
    corrected: Option<String>,
    is_case: bool,
    rows: Vec<AttributeRow>,
    /// Whether the event may have more attributes than `rows`.
    is_cut: bool,
    pasted: Option<PastedText>,
    hubs: SelectOptions,
    progress: &'static [(&'static str, &'static str)],
    blocking: &'static [(&'static str, &'static str)],
}

pub(super) async fn show_editor(viewer: Viewer, headers: HeaderMap, query: FormFields) -> PageResult {
    match open_form(&viewer, PATH, &query, &headers).await? {
        ControlFlow::Break(response) => Ok(response),
        ControlFlow::Continue(form) => render_stored_form(&viewer, form).await,
    }
}

/// Handles every submission of the editor in which an operator writes or corrects an event (a threat report). If
/// they ask to proceed and all is valid, redirects to a release plan, the preview of which hub would get what.
/// Otherwise returns to the editor. A correction also starts here, because opening content labelled TLP:RED
/// requires a POST.
pub(super) async fn handle_editor_form(
    State(operations): Operations,
    viewer: Viewer,
    query: FormFields,
    form: Form,
) -> PageResult {
    viewer.require_operator()?;
    if form.fields.has("open", "yes") {
        return render_stored_form(&viewer, reopen_form(&viewer, &query).await?).await;
    }

    let now = viewer.context().hub.now().0;
    let stored = load_event_to_correct(&viewer, &form.fields).await?;
    let mut form = form.fields;
    if let Some(stored) = &stored {
        stored.refuse_stale_form(&mut form);
    }
    let (mut form, rows) = prefill_from_stored_event(form, stored.as_ref());
    let wants_plan = form.has("action", "plan");
    let pasted = if wants_plan { read_pasted_text(&viewer, &mut form).await? } else { None };

    // The person must first see the values that were found in pasted text. The form's `digest` identifies what they
    // were last shown.
    let is_unseen = pasted.as_ref().is_some_and(|pasted| !form.has("digest", &pasted.digest));
    if is_unseen {
        form.add_error(
            "",
            "The text is new or has changed. Check which of its values are picked, then press Dry run again.",
        );
    }

    // Plan the release. Any error is added to the form, and shown in the editor.
    if wants_plan
        && !is_unseen
        && let Some(draft) = draft_event(&viewer, &mut form, stored, &rows, pasted.as_ref(), now)
    {
        viewer.save_draft(&mut form)?;
        let source = SourceForm::new(PATH, &form, viewer.account.id);
        let layout = pasted.and_then(|pasted| pasted.layout);
        let fields = form.clone();
        let planning =
            viewer.read(move |reader| Ok(plan_draft_and_redirect(&operations, reader, draft, layout, source, &fields)));
        match planning.await? {
            Ok(response) => return Ok(response),
            Err(error) => form.add_service_error("", error)?,
        }
    }

    match return_to_form(&viewer, PATH, &mut form).await? {
        Some(response) => Ok(response),
        None => render_editor(&viewer, form, rows).await,
    }
}

async fn render_stored_form(viewer: &Viewer, form: FormFields) -> PageResult {
    let stored = load_event_to_correct(viewer, &form).await?;
    let (form, rows) = prefill_from_stored_event(form, stored.as_ref());

    // The first value of a field counts, so this is only a default.
    let today = format_timestamp(viewer.context().hub.now().0, "%Y-%m-%d");
    render_editor(viewer, form.with_value("date", today), rows).await
}

/// Returns the form and the editor's rows for the event that is being corrected. A new event has no rows.
fn prefill_from_stored_event(mut form: FormFields, stored: Option<&StoredEvent>) -> (FormFields, Vec<AttributeRow>) {
    let Some(stored) = stored else { return (form, Vec::new()) };

    // The form has no version yet when a correction starts.
    if form.optional_text("version").is_none() {
        form = stored.prefill_form(form).with_version();
    }
    let rows = AttributeRow::list_from_event(&stored.event, &form);
    (form, rows)
}

/// Reads the form's pasted text. If it is refused, adds the reason to the form.
async fn read_pasted_text(viewer: &Viewer, form: &mut FormFields) -> Result<Option<PastedText>, PageError> {
    match PastedText::from_form(viewer, form).await {
        Ok(pasted) => Ok(pasted),
        // A stored form has the reason already.
        Err(_) if form.error("text").is_some() => Ok(None),
        Err(error) => {
            form.add_service_error("text", error)?;
            Ok(None)
        }
    }
}

/// Turns the editor's input into a document for publishing: a new event (threat report), or the next version of
/// `stored`. `rows` are the edits to its existing values, and `pasted` holds values to add. Returns `None` if the
/// input is invalid, with the errors added to `form`.
fn draft_event(
    viewer: &Viewer,
    form: &mut FormFields,
    mut stored: Option<StoredEvent>,
    rows: &[AttributeRow],
    pasted: Option<&PastedText>,
    now: u64,
) -> Option<PublishDraft> {
    // A case is an event for an investigation that hubs share. It lists the participating hubs in a tag.
    let mut header = EventHeader::from_form(form);
    if let Some(case) = &mut stored
        && case.is_case
    {
        header.tags.push(case.set_recipients_and_build_tag(&viewer.context().hub, form));
    }

    for (number, row) in (1..).zip(rows).filter(|(_, row)| row.is_invalid && !row.is_removed) {
        form.add_error("", format!("Value {number} is not a valid `{}`. Correct it, or tick Remove.", row.kind));
    }
    if pasted.is_some_and(|pasted| !pasted.values.iter().any(|value| value.is_picked)) {
        form.add_error("text", "Pick at least one of its values, or remove the text.");
    }
    if !form.is_valid() {
        return None;
    }

    Some(match stored {
        Some(stored) => draft_correction(stored, &header, rows, pasted, now),

        None => draft_first_version(header, &form.get_all("to"), pasted, now),
    })
}

/// Loads the event that the field `correct` names; `None` if a new event is being written.
async fn load_event_to_correct(viewer: &Viewer, form: &FormFields) -> Result<Option<StoredEvent>, PageError> {
    let Some(id) = form.optional_text("correct") else { return Ok(None) };
    let id = parse_object_id(&id)?;
    viewer.look_up(move |viewer, reader| StoredEvent::load(viewer.context(), reader, &id)).await.map(Some)
}

/// The labels of the text cover the whole event, whose description may quote it.
fn draft_first_version(mut header: EventHeader, to: &[String], pasted: Option<&PastedText>, now: u64) -> PublishDraft {
    let mut event = Map::new();
    event.insert("uuid".into(), uuid::Uuid::new_v4().to_string().into());
    header.tags.extend(pasted.iter().flat_map(|pasted| pasted.tags.clone()));
    header.apply_to_event(&mut event, now);
    append_to_list(&mut event, "Attribute", pasted.into_iter().flat_map(PastedText::to_attributes));
    mark_published_and_encode(event, PublishQuery { to: Some(to.join(",")), ..PublishQuery::default() })
}

/// Drafts the next version of a stored MISP event from the editor's fields, and appends the values of a pasted
/// text.
fn draft_correction(
    stored: StoredEvent,
    header: &EventHeader,
    rows: &[AttributeRow],
    pasted: Option<&PastedText>,
    now: u64,
) -> PublishDraft {
    let mut event = if let Value::Object(fields) = stored.event { fields } else { Map::new() };
    // Without a timestamp, the hub assigns the next version number itself.
    event.retain(|key, _| !["timestamp", "publish_timestamp", "attribute_count"].contains(&key.as_str()));

    header.apply_to_event(&mut event, now);
    AttributeRow::apply_edits_recursively(rows, &mut event, now);

    // The labels of the text go on its values, not on the event, so that what was shared before stays shared.
    if let Some(pasted) = pasted {
        let labelled = pasted.to_attributes().map(|attribute| assign_uuid_and_tags(attribute, &pasted.tags));
        append_to_list(&mut event, "Attribute", labelled);
    }

    mark_published_and_encode(event, stored.query)
}

/// Gives a pasted attribute a random UUID and these tags.
fn assign_uuid_and_tags(mut attribute: Value, tags: &[String]) -> Value {
    if let Some(fields) = attribute.as_object_mut() {
        // A UUID that is derived from the value could be that of an attribute which the event has already.
        fields.insert("uuid".into(), uuid::Uuid::new_v4().to_string().into());
        append_to_list(fields, "Tag", tags.iter().map(|name| json!({ "name": name })));
    }
    attribute
}

fn mark_published_and_encode(mut event: Map<String, Value>, query: PublishQuery) -> PublishDraft {
    event.insert("published".into(), true.into());
    PublishDraft { document: json!({ "Event": event }).to_string().into_bytes(), query }
}

async fn render_editor(viewer: &Viewer, mut form: FormFields, rows: Vec<AttributeRow>) -> PageResult {
    let pasted = read_pasted_text(viewer, &mut form).await?;
    let corrected = form.optional_text("correct");
    let is_case = corrected.as_deref().map(parse_object_id).transpose()?.is_some_and(|id| is_case(&id));
    let page = match &corrected {
        Some(_) if is_case => viewer.new_page(navigation::CASES, "Correct or close a case"),
        Some(_) => viewer.new_page(navigation::RELEASE, "Correct an event"),
        None => viewer.new_page(navigation::RELEASE, "Write an event"),
    };
    let hubs = forms::list_hub_options(&viewer.context().hub);
    let is_cut = rows.len() == ROWS_MAX;
    let editor = EditorPage {
        page,
        form,
        corrected,
        is_case,
        rows,
        is_cut,
        pasted,
        hubs,
        progress: &PROGRESS,
        blocking: &BLOCKING,
    };
    render_with_status(editor.form.status(), &editor)
}

struct StoredEvent {
    event: Value,
    version: u64,
    tlp: Tlp,
    is_case: bool,
    /// The options of its last release, which the document does not state.
    query: PublishQuery,
}

impl StoredEvent {
    /// Loads an event of this hub, with the recipients of its last release.
    ///
    /// Fails unless the reader sees all of the event. Reading TLP:RED is logged.
    fn load(context: &GatewayContext, reader: &Reader<'_>, id: &ObjectUuid) -> Result<Self, PageError> {
        let object = reader.with_red().get(id)?.ok_or_else(PageError::not_found)?;
        let version = object.handle().object.version;

        // The editor starts from the publisher's own copy, which must be the version that the reader was allowed to see.
        let Some((local_version, Some(view))) = context.publisher.open_local_version(id)? else {
            return Err(not_correctable_error());
        };
        if !can_editor_create_next_version(&context.hub, &object) || local_version != version {
            return Err(not_correctable_error());
        }
        let marking = view.units().first().ok_or_else(not_correctable_error)?.marking.clone();

        let document = context.access.formats().rebuild(&view).map_err(ServiceError::internal)?;
        let mut document: Value = serde_json::from_slice(&document).map_err(ServiceError::internal)?;
        let event = document.get_mut("Event").map(Value::take).unwrap_or(document);

        let query = restore_publish_query(context, id, &marking)?;
        Ok(Self { event, version: version.0, tlp: marking.tlp, is_case: is_case(id), query })
    }

    /// Fills the editor's form. The hubs of a case are shown as choices instead of as a tag.
    fn prefill_form(&self, form: FormFields) -> FormFields {
        let mut tags = list_tag_names(&self.event);
        tags.retain(|tag| !(self.is_case && tag.starts_with(HUBS_TAG_PREFIX)));

        // A PAP that the editor asks for is shown as its answer, which would otherwise be unable to replace the tag.
        let answer =
            BLOCKING.iter().rev().map(|(tag, _)| *tag).find(|pap| tags.iter().any(|tag| tag.eq_ignore_ascii_case(pap)));
        let answer = answer.filter(|_| !self.is_case).unwrap_or_default();
        tags.retain(|tag| !tag.eq_ignore_ascii_case(answer));
        let form = form.with_value("blocking", answer);

        let hubs = self.query.to.iter().flat_map(|list| list.split_terminator(','));
        let form = form.with_values("to", hubs).with_value("version", self.version.to_string());
        EventHeader::prefill_form(AttributeRow::prefill_form(form, &self.event), &self.event, tags, self.tlp)
    }

    fn refuse_stale_form(&self, form: &mut FormFields) {
        let stored = self.prefill_form(FormFields::default());
        let mut names =
            Vec::from_iter(stored.pairs().map(|(name, _)| name).filter(|name| !["to", "detect"].contains(name)));
        names.push("detect");
        names.extend(self.is_case.then_some("to"));
        form.refuse_if_stale(&stored, &names);
    }

    /// Addresses a case to the form's hubs, and returns the tag that keeps it among them.
    fn set_recipients_and_build_tag(&mut self, hub: &HubInfo, form: &mut FormFields) -> String {
        let domains = form.get_all("to");
        if domains.is_empty() {
            form.add_error("to", "Name at least one other hub.");
        }
        let snapshot = hub.membership();
        let named = snapshot.roster.hubs().iter().filter(|other| domains.contains(&other.domain));
        self.query.to = Some(domains.join(","));
        format_hubs_tag(&named.map(|other| other.id).chain([hub.id()]).collect())
    }
}

/// Restores the options of an event's last publish, because the document does not say to whom it was released.
fn restore_publish_query(
    context: &GatewayContext,
    id: &ObjectUuid,
    marking: &Marking,
) -> Result<PublishQuery, PageError> {
    let addressing = context.publisher.load_last_parameters(id)?.addressing;
    let snapshot = context.hub.membership();
    let hubs = addressing.to.iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.domain.clone()));

    Ok(PublishQuery {
        to: Some(Vec::from_iter(hubs).join(",")),
        group: Some(Vec::from_iter(addressing.groups.iter().map(ToString::to_string)).join(",")),
        only: addressing.only,
        destroy_by: marking.destroy_by.map(|limit| format_utc_time(limit.0)),
        matchable: marking.purposes.contains(MATCHABLE_PURPOSE),
        ..PublishQuery::default()
    })
}

fn not_correctable_error() -> PageError {
    PageError::bad_request("This object cannot be corrected here.")
        .with_hint("The editor takes this hub's own MISP events, if you may see all of them. Release a corrected file.")
}
