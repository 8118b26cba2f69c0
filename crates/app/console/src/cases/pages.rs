//! The list of cases, one case, and all notes on an object. TLP:RED opens only with a POST.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use cresset_alerts::AlertService;
use cresset_alerts::cases::{CaseDetail, CaseFilter, CaseList, LinkedObject, NoteList, has_red_notes, is_case};
use cresset_gateway::limits::pad_latency;
use cresset_hub::access::Reader;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, parse_object_id, render};
use tokio::time::Instant;

use crate::alerts::present::find_object_path_and_title;
use crate::navigation;

const ROWS_MAX: usize = 200;

type Alerts = State<Arc<AlertService>>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum RedContent {
    Closed,
    Opened,
}

#[derive(Template)]
#[template(path = "cases/list.html")]
struct ListPage {
    page: Page,
    list: CaseList,
    shows_closed: bool,
}

#[derive(Template)]
#[template(path = "cases/case.html")]
struct CasePage {
    page: Page,
    about: String,
    /// `None` if the case itself is unopened TLP:RED.
    detail: Option<CaseDetail>,
    has_closed_red: bool,
}

#[derive(Template)]
#[template(path = "cases/notes.html")]
struct NotesPage {
    page: Page,
    about: String,
    /// URL path and title of the object.
    subject: (String, String),
    list: NoteList,
    has_closed_red: bool,
}

pub(super) async fn show_cases(State(alerts): Alerts, viewer: Viewer, query: FormFields) -> PageResult {
    let shows_closed = query.has("show", "all");
    let filter = CaseFilter { open: !shows_closed, limit: ROWS_MAX };
    let list = viewer.read(move |reader| Ok(alerts.list_cases(&reader.with_red(), &filter)?)).await?;
    render(&ListPage { page: viewer.new_page(navigation::CASES, "Cases"), list, shows_closed })
}

pub(super) async fn show_case(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    render_page_padding_error_latency(alerts, viewer, &id, RedContent::Closed, render_case).await
}

pub(super) async fn show_case_including_tlp_red(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    _: Form,
) -> PageResult {
    render_page_padding_error_latency(alerts, viewer, &id, RedContent::Opened, render_case).await
}

pub(super) async fn show_notes(State(alerts): Alerts, viewer: Viewer, Path(id): Path<String>) -> PageResult {
    render_page_padding_error_latency(alerts, viewer, &id, RedContent::Closed, render_notes).await
}

pub(super) async fn show_notes_including_tlp_red(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    _: Form,
) -> PageResult {
    render_page_padding_error_latency(alerts, viewer, &id, RedContent::Opened, render_notes).await
}

type Draw = fn(&AlertService, &Viewer, &Reader<'_>, &ObjectUuid, RedContent) -> PageResult;

async fn render_page_padding_error_latency(
    alerts: Arc<AlertService>,
    viewer: Viewer,
    id: &str,
    red: RedContent,
    draw: Draw,
) -> PageResult {
    let started = Instant::now();
    let id = parse_object_id(id)?;
    let person = viewer.clone();
    let page = viewer.read(move |reader| draw(&alerts, &person, reader, &id, red)).await;
    if page.is_err() {
        // The response time must not distinguish a hidden object from an absent one.
        pad_latency(started).await;
    }
    page
}

/// Renders a case (an investigation that hubs share), or "not found" if the viewer may see none of it. Reading
/// TLP:RED content is logged, so the page only offers to open it, unless `red` says that the viewer has asked to.
fn render_case(
    alerts: &AlertService,
    viewer: &Viewer,
    reader: &Reader<'_>,
    id: &ObjectUuid,
    red: RedContent,
) -> PageResult {
    // Find the most restrictive label on what the viewer may see. A hidden object, a missing one and one that is not
    // a case all get the same answer.
    let tlp = find_strictest_tlp(reader, id)?.ok_or_else(PageError::not_found)?;
    if !is_case(id) {
        return Err(PageError::not_found());
    }

    // Read the case, leaving out TLP:RED content unless the viewer has asked for it.
    let detail = alerts.read_case(&red.enable_tlp_red_if_opened(reader), id)?;

    // A case that cannot be read still gets a page if the viewer can open it as TLP:RED.
    let has_red = tlp == Tlp::Red || has_red_notes_in_case(reader, id, detail.as_ref())?;
    let has_closed_red = has_red && red == RedContent::Closed;
    if detail.is_none() && !has_closed_red {
        return Err(PageError::not_found());
    }

    // While the whole case is closed, a placeholder stands in for its title.
    let title = match &detail {
        Some(detail) => detail.case.title.as_str(),
        None => "Opens on request",
    };
    let page = viewer.new_page(navigation::CASES, title);
    render(&CasePage { page, about: id.hyphenated(), detail, has_closed_red })
}

/// Whether a TLP:RED note exists on the case itself, or on one of its objects.
fn has_red_notes_in_case(reader: &Reader<'_>, id: &ObjectUuid, detail: Option<&CaseDetail>) -> Result<bool, PageError> {
    if has_red_notes(reader, id)? {
        return Ok(true);
    }
    for object in detail.into_iter().flat_map(list_linked_objects) {
        if has_red_notes(reader, &parse_object_id(&object.id)?)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn render_notes(
    alerts: &AlertService,
    viewer: &Viewer,
    reader: &Reader<'_>,
    id: &ObjectUuid,
    red: RedContent,
) -> PageResult {
    let about = id.hyphenated();
    let subject = find_object_path_and_title(reader, &about)?.ok_or_else(PageError::not_found)?;
    let list = alerts
        .list_notes(&red.enable_tlp_red_if_opened(reader), id)?
        .unwrap_or(NoteList { notes: Vec::new(), more: false });
    let has_closed_red = red == RedContent::Closed && has_red_notes(reader, id)?;
    render(&NotesPage { page: viewer.new_page(navigation::CASES, "Notes"), about, subject, list, has_closed_red })
}

fn find_strictest_tlp(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Tlp>, PageError> {
    let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
    Ok(reader.with_red().resolve_visibility(&handle)?.grant().map(|grant| grant.strictest_tlp()))
}

/// The objects of a case, each once.
fn list_linked_objects(detail: &CaseDetail) -> Vec<&LinkedObject> {
    let mut seen = BTreeSet::new();
    detail.timeline.iter().filter_map(|entry| entry.object.as_ref()).filter(|object| seen.insert(&object.id)).collect()
}

impl RedContent {
    fn enable_tlp_red_if_opened<'a>(self, reader: &Reader<'a>) -> Reader<'a> {
        if self == Self::Opened { reader.with_red() } else { reader.clone() }
    }
}

impl CasePage {
    fn linked_objects(&self) -> Vec<&LinkedObject> {
        self.detail.iter().flat_map(list_linked_objects).collect()
    }

    /// The countries of the hubs that have written something.
    fn format_contributors(&self) -> String {
        let hubs = self
            .detail
            .iter()
            .flat_map(|detail| detail.timeline.iter().map(|entry| &entry.from).chain([&detail.case.from]));
        Vec::from_iter(BTreeSet::from_iter(hubs.map(|hub| hub.country_name()))).join(", ")
    }
}
