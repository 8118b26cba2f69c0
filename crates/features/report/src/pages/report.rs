//! The situation report: read it, add an assessment, and download or share it.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;
use axum::{Extension, Router};
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::access::Reader;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{Form, FormFields, Page, PageError, PageResult, Viewer, file_response, render_with};

use crate::html::ReportSections;
use crate::model::Report;
use crate::request::ReportRequest;
use crate::service::{COUNT_WAIT, ReportService};

pub(crate) const REPORT: NavEntry = NavEntry::new(NavGroup::Watch, 70, "Report", "/report", "file-text");

/// How long the page waits for a count before it says that the hub is counting.
const PAGE_WAIT: Duration = Duration::from_secs(2);
const PERIODS: [(&str, &str); 4] = [("7", "7 days"), ("1", "Today"), ("30", "30 days"), ("90", "90 days")];
/// The `audience` form value for other hubs. All other values are TLP ceilings.
const HUBS: &str = "hubs";
const AUDIENCES: [(&str, &str); 5] = [
    ("", "My organisation"),
    ("amber", "Up to TLP:AMBER"),
    ("green", "Up to TLP:GREEN"),
    ("clear", "TLP:CLEAR only"),
    (HUBS, "Other hubs"),
];
const LABELS: [(&str, &str); 3] =
    [("", "Not stricter than TLP:GREEN"), ("amber", "TLP:AMBER"), ("amber+strict", "TLP:AMBER+STRICT")];

/// Turns a report into a release plan. The console provides it as a request extension; without it, the page offers no sharing.
pub trait ReportPlanner: Send + Sync {
    /// Plans the release of `document`, which was made from `report`, and returns the path of the plan's page. It blocks.
    fn plan(&self, reader: &Reader<'_>, document: Vec<u8>, report: Report) -> Result<String, ServiceError>;
}

type Service = State<Arc<ReportService>>;
type Planner = Extension<Arc<dyn ReportPlanner>>;

#[derive(Template)]
#[template(path = "report.html")]
struct ReportPage {
    page: Page,
    form: FormFields,
    periods: &'static [(&'static str, &'static str)],
    audiences: &'static [(&'static str, &'static str)],
    labels: &'static [(&'static str, &'static str)],
    may_share: bool,
    /// The report's label, period and sections. `None` while the hub is counting, or if the form has an error.
    report: Option<(Tlp, String, ReportSections)>,
}

pub(crate) fn routes(reports: Arc<ReportService>) -> Router {
    Router::new().route("/report", get(show).post(act)).with_state(reports)
}

async fn show(State(reports): Service, planner: Option<Planner>, viewer: Viewer, query: FormFields) -> PageResult {
    // Accept only these parameters, so that a crafted link cannot prefill the assessment.
    let form =
        ["days", "until", "audience"].into_iter().fold(FormFields::default(), |form, it| form.with(it, query.text(it)));
    draw(&reports, planner.is_some(), &viewer, form).await
}

async fn act(State(reports): Service, planner: Option<Planner>, viewer: Viewer, submitted: Form) -> PageResult {
    let mut form = submitted.fields;
    let can_release = planner.is_some();
    let mut request = request(&mut form);
    let is_shared = form.has("action", "share");
    if is_shared {
        viewer.require_operator()?;
        request.shared = true;
    }
    if !form.is_valid() || !(is_shared || form.has("action", "download")) {
        return draw(&reports, can_release, &viewer, form).await;
    }
    let outcome = match reports.report(viewer.account.principal(), &request, COUNT_WAIT).await {
        Ok(report) if is_shared => share(planner.ok_or_else(PageError::not_found)?, &viewer, report).await?,
        Ok(report) => {
            let name = format!("situation-report-{}.html", report.last_day);
            return Ok(file_response(&name, "text/html; charset=utf-8", report.html()?));
        }
        Err(error) => Err(error),
    };
    match outcome {
        Ok(path) => return Ok(Redirect::to(&path).into_response()),
        Err(error) => form.refuse("", error)?,
    }
    draw(&reports, can_release, &viewer, form).await
}

/// Plans the report's release to other hubs. A person then reviews and confirms the plan, as for any release.
async fn share(planner: Planner, viewer: &Viewer, report: Report) -> Result<Result<String, ServiceError>, PageError> {
    let document = report.event(viewer.context().hub.now().0).ok_or_else(PageError::not_found)?;
    viewer.read(move |reader| Ok(planner.plan(reader, document, report))).await
}

async fn draw(reports: &Arc<ReportService>, can_release: bool, viewer: &Viewer, mut form: FormFields) -> PageResult {
    let mut report = None;
    if form.is_valid()
        && let request = request(&mut form)
        && form.is_valid()
    {
        match reports.report(viewer.account.principal(), &request, PAGE_WAIT).await {
            Ok(made) => report = Some(made),
            Err(error) if error.kind == ErrorKind::Busy => {}
            Err(error) => form.refuse("", error)?,
        }
    }
    let page = ReportPage {
        page: viewer.page(REPORT, "Situation report"),
        form,
        periods: &PERIODS,
        audiences: &AUDIENCES,
        labels: &LABELS,
        may_share: can_release && viewer.may_act(),
        report: report.map(|it| (it.tlp, format!("{} to {}", it.first_day, it.last_day), it.into_sections())),
    };
    render_with(page.form.status(), &page)
}

fn request(form: &mut FormFields) -> ReportRequest {
    let days = form.parse("days", |days| days.parse().map_err(|_| "Choose an option from the list."));
    let audience = form.optional("audience");
    ReportRequest {
        days: days.unwrap_or(ReportRequest::default().days),
        until: form.optional("until"),
        shared: audience.as_deref() == Some(HUBS),
        max_tlp: audience.filter(|audience| audience != HUBS),
        assessment: form.raw("assessment").to_owned(),
        label: form.optional("label"),
    }
}
