//! The list of cases, one case, and all notes on an object. TLP:RED opens only with a POST.

mod card;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::Router;
use axum::extract::{Path, State};
use axum::routing::get;
use cresset_alerts::AlertService;
use cresset_alerts::cases::{
    CaseDetail, CaseFilter, CaseList, LinkedObject, NoteList, TimelineEntry, has_red_notes, is_case,
};
use cresset_analysis::pages::indicators::{IndicatorFilter, IndicatorList, IndicatorTable, IndicatorTableRow};
use cresset_hub::access::Reader;
use cresset_interop::observable::{Observable, in_text};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::look_up_country_name;
use cresset_ui::{
    FormFields, Page, PageError, PageResult, PageTabs, Tab, ViewRequest, Viewer, parse_object_id, render,
};

use crate::alerts::forms::find_object_path_and_title;
use crate::navigation;

pub(crate) use card::{NotesCard, can_editor_create_next_version, find_dedicated_page_path};

pub(crate) fn routes(alerts: Arc<AlertService>) -> Router {
    Router::new()
        .route("/cases", get(show_cases))
        .route("/cases/{id}", get(show_case).post(show_case))
        .route("/cases/{id}/{tab}", get(show_case).post(show_case))
        .route("/notes/{id}", get(show_notes).post(show_notes))
        .with_state(alerts)
}

const ROWS_MAX: usize = 200;

type Alerts = State<Arc<AlertService>>;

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
    /// The path of the tab that is shown.
    path: String,
    tabs: PageTabs,
    /// `None` on the overview.
    indicators: Option<IndicatorTable>,
    /// The countries of the hubs that may have the case; empty if it does not name them.
    readers: String,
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

async fn show_cases(State(alerts): Alerts, viewer: Viewer, query: FormFields) -> PageResult {
    let shows_closed = query.has("show", "all");
    let filter = CaseFilter { open: !shows_closed, limit: ROWS_MAX };
    let list = viewer.read(move |reader| Ok(alerts.list_cases(&reader.with_red(), &filter)?)).await?;
    render(&ListPage { page: viewer.new_page(navigation::CASES, "Cases"), list, shows_closed })
}

async fn show_case(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(path): Path<Vec<String>>,
    request: ViewRequest,
) -> PageResult {
    let (id, tab) = Tab::parse_path(&path)?;
    let id = parse_object_id(id)?;

    let viewer = viewer.with_private_links_if(request.opens_red);
    viewer.look_up(move |viewer, reader| render_case(&alerts, viewer, reader, &id, tab, request)).await
}

async fn show_notes(
    State(alerts): Alerts,
    viewer: Viewer,
    Path(id): Path<String>,
    ViewRequest { opens_red, .. }: ViewRequest,
) -> PageResult {
    let id = parse_object_id(&id)?;
    let viewer = viewer.with_private_links_if(opens_red);

    let rendering = viewer.look_up(move |viewer, reader| {
        let about = id.hyphenated();
        let subject = find_object_path_and_title(reader, &about)?.ok_or_else(PageError::not_found)?;
        let list = alerts.list_notes(&reader.with_red_if(opens_red), &id)?.unwrap_or_default();
        let has_closed_red = !opens_red && has_red_notes(reader, &id)?;

        render(&NotesPage { page: viewer.new_page(navigation::CASES, "Notes"), about, subject, list, has_closed_red })
    });
    rendering.await
}

/// Renders a case (an investigation that hubs share), or "not found" if the viewer may see none of it. Reading
/// TLP:RED content is logged, so the page only offers to open it, unless the viewer has asked to.
fn render_case(
    alerts: &AlertService,
    viewer: &Viewer,
    reader: &Reader<'_>,
    id: &ObjectUuid,
    tab: Tab,
    ViewRequest { fields, opens_red }: ViewRequest,
) -> PageResult {
    // Find the most restrictive label on what the viewer may see. A hidden object, a missing one and one that is not
    // a case all get the same answer.
    let tlp = find_strictest_tlp(reader, id)?.ok_or_else(PageError::not_found)?;
    if !is_case(id) || !matches!(tab, Tab::Overview | Tab::Indicators) {
        return Err(PageError::not_found());
    }

    // Read the case, leaving out TLP:RED content unless the viewer has asked for it.
    let content_reader = reader.with_red_if(opens_red);
    let detail = alerts.read_case(&content_reader, id)?;

    // A case that cannot be read still gets a page if the viewer can open it as TLP:RED.
    let has_red = tlp == Tlp::Red || has_red_notes_in_case(reader, id, detail.as_ref())?;
    let has_closed_red = has_red && !opens_red;
    if detail.is_none() && !has_closed_red {
        return Err(PageError::not_found());
    }

    // While the whole case is closed, a placeholder stands in for its title.
    let title = detail.as_ref().map_or("Opens on request", |detail| &detail.case.title);
    let page = viewer.new_page(navigation::CASES, title);

    let about = id.hyphenated();
    let base = format!("/cases/{about}");
    let is_opened = has_red && opens_red;
    let mut tabs = PageTabs::new(&base, tab);
    tabs.add(Tab::Indicators, None);
    if is_opened {
        tabs.keep_red_open(&page);
    }

    let (indicators, readers) = match (&detail, tab) {
        (Some(detail), Tab::Indicators) => {
            (Some(build_indicator_table(viewer, reader, detail, &fields, is_opened)?), String::new())
        }
        _ => (None, format_readers(viewer, &content_reader, id)?),
    };
    render(&CasePage { page, about, detail, has_closed_red, path: tab.path(&base), tabs, indicators, readers })
}

/// The countries of the hubs to which a case's marking confines it.
fn format_readers(viewer: &Viewer, reader: &Reader<'_>, id: &ObjectUuid) -> Result<String, PageError> {
    let Some(case) = reader.get(id)? else { return Ok(String::new()) };
    let hubs = case.view().units().first().and_then(|unit| unit.marking.releasable_to_hubs.clone()).unwrap_or_default();

    let snapshot = viewer.context().hub.membership();
    let countries = hubs.iter().filter_map(|hub| Some(look_up_country_name(snapshot.roster.hub(hub)?.country)));
    Ok(Vec::from_iter(BTreeSet::from_iter(countries)).join(", "))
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

/// The strictest label of what the reader may see or open of an object. It reads no content.
pub(crate) fn find_strictest_tlp(reader: &Reader<'_>, id: &ObjectUuid) -> Result<Option<Tlp>, PageError> {
    let Some(handle) = reader.current_handle(id)? else { return Ok(None) };
    Ok(reader.with_red().resolve_visibility(&handle)?.grant().map(|grant| grant.strictest_tlp()))
}

/// The objects of a case, each once.
fn list_linked_objects(detail: &CaseDetail) -> Vec<&LinkedObject> {
    let mut seen = BTreeSet::new();
    detail.timeline.iter().filter_map(|entry| entry.object.as_ref()).filter(|object| seen.insert(&object.id)).collect()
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

/// Lists the indicators of a case's objects, and the values that its entries name.
///
/// `reader` has TLP:RED closed: that of an object opens only on the object's own page.
fn build_indicator_table(
    viewer: &Viewer,
    reader: &Reader<'_>,
    detail: &CaseDetail,
    request: &FormFields,
    is_opened: bool,
) -> Result<IndicatorTable, PageError> {
    let path = format!("/cases/{}", detail.case.id);
    let newest_first = || detail.timeline.iter().rev();

    let mut known = BTreeSet::new();
    let objects = newest_first().filter_map(|entry| ObjectUuid::parse_hyphenated(&entry.object.as_ref()?.id).ok());
    let objects = objects.filter(|id| known.insert(*id)).collect();
    let list = IndicatorList::load(viewer.context(), reader, objects, IndicatorFilter::from_request(viewer, request)?)?;

    let named = newest_first().flat_map(|entry| list_named_values(entry, &path)).collect();
    Ok(list.into_table(viewer, reader, Tab::Indicators.path(&path), request, is_opened, named)?)
}

/// A row for each value in the text of an entry.
fn list_named_values(entry: &TimelineEntry, path: &str) -> Vec<IndicatorTableRow> {
    // The host of a URL follows it, although the text does not name it.
    let mut parts = Vec::new();
    let is_named = |value: &Observable| {
        let is_part = parts.contains(value);
        if !is_part {
            parts = value.parts();
        }
        !is_part
    };

    let exercise = if entry.exercise { "exercise" } else { "" };
    let to_row = |value: Observable| IndicatorTableRow {
        kind: value.kind().to_owned(),
        values: vec![value.to_string()],
        marking: Some((entry.tlp, exercise.to_owned())),
        is_confined: entry.tlp == Tlp::Red,
        source: Some((format!("{path}#timeline"), format!("Written by {}", entry.from.country_name()))),
        ..IndicatorTableRow::default()
    };
    in_text(&entry.text).filter(is_named).map(to_row).collect()
}
