//! Drill-down lists for the situation page, and the list of changes since each person's last visit.

use std::sync::Arc;

use askama::Template;
use axum::extract::{RawQuery, State};
use cresset_alerts::{AlertEntry, AlertFilter, AlertService, LIMIT_MAX};
use cresset_hub::tables::Table;
use cresset_protocol::ids::SECONDS_PER_DAY;
use cresset_protocol::object::marking::Tlp;
use cresset_provenance::StoreError;
use cresset_report::activity::{ActivityTracker, HISTORY_DAYS};
use cresset_report::{ActivitySelection, ListedObject, OBJECTS_PATH, PAGE_SIZE, ReportObjectPage, list_open_warnings};
use cresset_tasks::block_in_place;
use cresset_ui::text::{self, format_source_country, humanise_format_name};
use cresset_ui::{FormFields, Page, PageError, PageResult, Viewer, render};
use serde::{Deserialize, Serialize};

use crate::navigation;

pub(super) const WARNINGS_PATH: &str = "/situation/warnings";
pub(super) const NEW_PATH: &str = "/situation/new";

pub(super) type SituationState = State<(Arc<AlertService>, Arc<ActivityTracker>)>;

struct Paging {
    /// The list's URL, to which the page number is appended.
    prefix: String,
    page: usize,
    total: usize,
}

struct PagedObjectList {
    listing: ReportObjectPage,
    paging: Paging,
    is_withdrawn: bool,
}

struct PagedAlertList {
    entries: Vec<AlertEntry>,
    paging: Paging,
}

#[derive(Template)]
#[template(path = "situation/objects.html")]
struct ObjectsPage {
    page: Page,
    conditions: String,
    /// `None` while the statistics are first being computed.
    objects: Option<PagedObjectList>,
}

#[derive(Template)]
#[template(path = "situation/warnings.html")]
struct WarningsPage {
    page: Page,
    warnings: PagedAlertList,
}

#[derive(Template)]
#[template(path = "situation/new.html")]
struct RecentChangesPage {
    page: Page,
    since: u64,
    /// Whether the last 24 hours were asked for.
    is_day: bool,
    is_first_visit: bool,
    /// Whether the last visit predates the retained history.
    is_cut: bool,
    warnings: PagedAlertList,
    /// New and withdrawn objects; `None` while the statistics are first being computed.
    objects: Option<(PagedObjectList, PagedObjectList)>,
}

pub(super) fn build_selection_url(selection: &ActivitySelection) -> String {
    format!("{OBJECTS_PATH}?{}", selection.to_query_string())
}

/// The countries on which the map shows an alert: the affected ones, or else the sender's.
pub(super) fn affected_countries_or_sender_country(entry: &AlertEntry) -> &[String] {
    let named = entry.alert.as_ref().map_or(&[][..], |alert| &alert.countries);
    if named.is_empty() { std::slice::from_ref(&entry.from.country) } else { named }
}

pub(super) async fn show_objects(
    State((_, activity)): SituationState,
    viewer: Viewer,
    RawQuery(query): RawQuery,
) -> PageResult {
    let query = query.unwrap_or_default();
    let selection = ActivitySelection::parse(&query)?;
    let number = parse_page_number(&FormFields::decode(query.as_bytes()), "page");
    let conditions = [vec![selection.describe_period()], selection.describe_filters()].concat().join(" · ");
    let page = viewer
        .new_page(navigation::SITUATION, if selection.is_withdrawn { "Withdrawn objects" } else { "Objects shared" });
    let prefix = format!("{}&page=", build_selection_url(&selection));
    let objects = load_object_pages(&activity, &viewer, [(selection, prefix, number)]).await?.pop();
    render(&ObjectsPage { page, conditions, objects })
}

/// Shows the open early warnings, without exercises.
pub(super) async fn show_warnings(State((alerts, _)): SituationState, viewer: Viewer, query: FormFields) -> PageResult {
    let mut entries = viewer.read(move |reader| Ok(list_open_warnings(&alerts, reader)?)).await?;
    let (title, condition) = apply_and_describe_filter(&mut entries, &query)?;

    entries.retain(|entry| !entry.exercise);
    let warnings = PagedAlertList::select_page(
        entries,
        format!("{WARNINGS_PATH}?{condition}page="),
        parse_page_number(&query, "page"),
    );
    render(&WarningsPage { page: viewer.new_page(navigation::SITUATION, title), warnings })
}

/// Keeps the warnings that the query selects. Returns the page's title, and the filter as a query string prefix.
fn apply_and_describe_filter(entries: &mut Vec<AlertEntry>, query: &FormFields) -> Result<(String, String), PageError> {
    let is_code = |code: &String| code.len() == 2 && code.bytes().all(|byte| byte.is_ascii_uppercase());
    Ok(match query.optional_text("country") {
        Some(code) if is_code(&code) => {
            entries.retain(|entry| affected_countries_or_sender_country(entry).contains(&code));
            (format!("Open warnings for {}", text::look_up_country_name(&code)), format!("country={code}&"))
        }
        Some(_) => return Err(PageError::bad_request("A country is two capital letters, such as EE.")),
        None if query.has("state", "unacknowledged") => {
            entries.retain(AlertEntry::awaits_acknowledgement);
            ("Warnings to acknowledge".to_owned(), "state=unacknowledged&".to_owned())
        }
        None => ("Open warnings".to_owned(), String::new()),
    })
}

/// Shows the alerts, shared objects and withdrawals that are new since the viewer's last visit, so that they can
/// catch up. Shows the last 24 hours instead on a first visit, or if the query has `hours=24`. Also records this
/// visit.
pub(super) async fn show_recent_changes(
    State((alerts, activity)): SituationState,
    viewer: Viewer,
    query: FormFields,
) -> PageResult {
    let is_day = query.has("hours", 24);
    let last_visit = block_in_place(|| replace_last_visit(&viewer))?;
    let page =
        viewer.new_page(navigation::SITUATION, if is_day { "The last 24 hours" } else { "Since your last visit" });

    // The period cannot reach back further than the history that is kept.
    let requested_start = match last_visit {
        Some(time) if !is_day => time,
        _ => page.now.saturating_sub(SECONDS_PER_DAY),
    };
    let since = requested_start.max((page.now / SECONDS_PER_DAY).saturating_sub(HISTORY_DAYS) * SECONDS_PER_DAY);

    // Each list has its own query parameter for paging, and its links must keep the chosen period.
    let base_url = format!("{NEW_PATH}?{}", if is_day { "hours=24&" } else { "" });

    // Real and open alerts come first, and among them TLP:RED and then the most severe.
    let filter = AlertFilter { open: false, since: Some(since), limit: LIMIT_MAX };
    let mut entries = viewer.read(move |reader| Ok(alerts.list(&reader.with_red(), &filter)?)).await?;
    entries.sort_by_key(|entry| {
        (entry.exercise, entry.cleared, entry.tlp != Tlp::Red, std::cmp::Reverse(entry.severity()))
    });
    let warnings =
        PagedAlertList::select_page(entries, format!("{base_url}warnings="), parse_page_number(&query, "warnings"));

    let arrived = ActivitySelection::default().with_arrival_span(since..u64::MAX);
    let selections = [(arrived.select_withdrawn(), "withdrawn"), (arrived, "page")];
    let selections =
        selections.map(|(selection, name)| (selection, format!("{base_url}{name}="), parse_page_number(&query, name)));
    let mut lists = load_object_pages(&activity, &viewer, selections).await?;
    let objects = lists.pop().zip(lists.pop());

    // Let the page explain why the period may differ from the one asked for.
    let is_first_visit = last_visit.is_none();
    let is_cut = since > requested_start;
    render(&RecentChangesPage { page, since, is_day, is_first_visit, is_cut, warnings, objects })
}

/// Returns one page per selection, or nothing while the statistics are first being computed.
async fn load_object_pages<const N: usize>(
    activity: &ActivityTracker,
    viewer: &Viewer,
    wanted: [(ActivitySelection, String, usize); N],
) -> Result<Vec<PagedObjectList>, PageError> {
    let Some(counted) = activity.refresh_detailed_snapshot(viewer.account.principal()).await? else {
        return Ok(Vec::new());
    };
    let context = viewer.context().clone();
    let reading = viewer.read(move |reader| {
        let mut lists = Vec::new();
        for (selection, prefix, page) in wanted {
            let listing = ReportObjectPage::load(&context, reader, &counted, &selection, page)?;
            let paging = Paging { prefix, page, total: listing.total };
            lists.push(PagedObjectList { listing, paging, is_withdrawn: selection.is_withdrawn });
        }
        Ok(lists)
    });
    reading.await
}

fn parse_page_number(query: &FormFields, name: &str) -> usize {
    query.text(name).parse().unwrap_or(1usize).max(1)
}

impl Paging {
    fn page_count(&self) -> usize {
        self.total.div_ceil(PAGE_SIZE).max(1)
    }

    fn previous_url(&self) -> Option<String> {
        (self.page > 1).then(|| format!("{}{}", self.prefix, (self.page - 1).min(self.page_count())))
    }

    fn next_url(&self) -> Option<String> {
        (self.page < self.page_count()).then(|| format!("{}{}", self.prefix, self.page + 1))
    }
}

impl PagedAlertList {
    fn select_page(all: Vec<AlertEntry>, prefix: String, page: usize) -> Self {
        let paging = Paging { prefix, page, total: all.len() };
        Self { entries: all.into_iter().skip((page - 1).saturating_mul(PAGE_SIZE)).take(PAGE_SIZE).collect(), paging }
    }
}

/// Display helpers for listed objects in templates.
trait ShowListed {
    fn path(&self) -> String;
    fn format_summary(&self) -> String;
}

impl ShowListed for ListedObject {
    fn path(&self) -> String {
        format!("/{}/{}", if self.format == "alert" { "alerts" } else { "objects" }, self.uuid)
    }

    fn format_summary(&self) -> String {
        let parts = [
            text::format_origin_via_hub(self.imported_from.as_deref(), format_source_country(self.country.as_deref())),
            humanise_format_name(&self.format),
        ];
        let is_older = self.withdrawal.is_none() && self.reported / SECONDS_PER_DAY < self.time / SECONDS_PER_DAY;
        let reported =
            is_older.then(|| format!("Reported {}", text::format_day_number(self.reported / SECONDS_PER_DAY)));
        parts
            .into_iter()
            .chain(reported)
            .chain(self.withdrawal.iter().map(text::humanise_identifier))
            .collect::<Vec<_>>()
            .join(" · ")
    }
}

/// Requests that are closer together than this are one visit, so that going back and forth does not empty the list of what is new.
const VISIT_GAP_S: u64 = 30 * 60;
/// Minimum interval between writes of the visit time.
const RESOLUTION_S: u64 = 60;

#[derive(Default, Serialize, Deserialize)]
struct VisitTimes {
    /// The end of the visit before the latest one.
    previous: Option<u64>,
    latest: Option<u64>,
}

/// Records a request, and returns when the previous visit ended. This call blocks.
pub(super) fn replace_last_visit(viewer: &Viewer) -> Result<Option<u64>, StoreError> {
    let context = viewer.context();
    let account = &viewer.account.id;
    let rows = context.storage.open(Table::ConsoleVisits);
    let now = context.hub.now().0;
    let known: VisitTimes = rows.get_json(account)?.unwrap_or_default();
    let pause = known.latest.map_or(u64::MAX, |latest| now.abs_diff(latest));
    let previous = if pause > VISIT_GAP_S { known.latest } else { known.previous };
    if pause >= RESOLUTION_S
        && let Err(error) = rows.set_json(account, &VisitTimes { previous, latest: Some(now) })
    {
        // A full disk must not break the home page.
        tracing::debug!(%error, "cannot store the visit time; the next list of new items will start earlier");
    }
    Ok(previous)
}
