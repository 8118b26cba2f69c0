//! What the page of an object shows of notes and cases.

use askama::Template;
use cresset_alerts::Message;
use cresset_alerts::cases::{NoteList, find_annotated_object, has_red_notes, is_case, list_object_notes};
use cresset_gateway::HubInfo;
use cresset_hub::access::{AuthorisedView, Reader};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::misp::served::is_annotation_event;
use cresset_protocol::object::cti::{ObjectKind, UnitKind};
use cresset_ui::{Page, PageError, Viewer};

use crate::navigation;

/// An event with more units is corrected at its source.
const CORRECTABLE_UNITS_MAX: u64 = 20_000;

/// The notes on an object, with the links to write one.
#[derive(Template)]
#[template(path = "cases/card.html")]
pub(crate) struct NotesCard {
    page: Page,
    about: String,
    list: NoteList,
    has_closed_red: bool,
    takes_notes: bool,
    pub(crate) is_correctable: bool,
}

impl askama::filters::HtmlSafe for NotesCard {}

impl NotesCard {
    /// TLP:RED notes are only announced.
    pub(crate) fn new(viewer: &Viewer, reader: &Reader<'_>, object: &AuthorisedView) -> Result<Self, PageError> {
        let hub = &viewer.context().hub;
        let id = object.handle().object.uuid;
        let list = list_object_notes(hub, reader, &id)?;
        let is_content = !object.handle().is_auxiliary() && !is_annotation_event(&id);
        Ok(Self {
            page: viewer.new_page(navigation::CASES, ""),
            about: id.hyphenated(),
            list: list.unwrap_or_default(),
            has_closed_red: has_red_notes(reader, &id)?,
            takes_notes: viewer.may_make_changes() && is_content && object.grant().kind() == ObjectKind::Intelligence,
            is_correctable: viewer.may_make_changes() && can_editor_create_next_version(hub, object),
        })
    }

    pub(crate) fn count_notes(&self) -> usize {
        self.list.notes.len()
    }
}

/// Whether the editor can make the next version of an object, which replaces all of it.
pub(crate) fn can_editor_create_next_version(hub: &HubInfo, object: &AuthorisedView) -> bool {
    let handle = object.handle();
    handle.origin == hub.id()
        && handle.media_type() == Some(MISP_MEDIA_TYPE)
        && handle.units <= CORRECTABLE_UNITS_MAX
        && object.view().share().origin_proof.is_none()
        && object.grant().shows_all_unchanged()
        && !object.grant().is_feed_edition()
        && !is_annotation_event(&handle.object.uuid)
}

/// The path of the page on which a case, a note or a message is read; `None` for other objects.
pub(crate) fn find_dedicated_page_path(
    reader: &Reader<'_>,
    object: &AuthorisedView,
) -> Result<Option<String>, PageError> {
    let id = object.handle().object.uuid;
    // Those pages show no values, and any hub can give an event such a UUID.
    if object.view().units().of_kind(UnitKind::Attribute).next().is_some() {
        return Ok(None);
    }
    if is_case(&id) && object.handle().media_type() == Some(MISP_MEDIA_TYPE) {
        return Ok(Some(format!("/cases/{}", id.hyphenated())));
    }
    if Message::from_view(object.view()).is_some_and(|message| !message.is_receipt()) {
        return Ok(Some(format!("/alerts/requests/{}", id.hyphenated())));
    }
    let section = |about| if is_case(&about) { "cases" } else { "notes" };
    Ok(find_annotated_object(reader, object)?.map(|about| format!("/{}/{}", section(about), about.hyphenated())))
}
