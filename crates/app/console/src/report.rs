//! The situation report: read it, add an assessment, and download or share it.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::Router;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Redirect};
use axum::routing::get;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::object::marking::Tlp;
use cresset_report::{COUNT_WAIT, Report, ReportRequest, Reports, Sections};
use cresset_ui::{Fields, Form, Page, PageError, PageResult, Viewer, render_with};

use crate::navigation;
use crate::operations::{Operations, Source, Terms, WaitingKind};

/// How long the page waits for a count before it says that the hub is counting.
const PAGE_WAIT: Duration = Duration::from_secs(2);
const PERIODS: [(&str, &str); 4] = [("7", "7 days"), ("1", "Today"), ("30", "30 days"), ("90", "90 days")];
/// The value that stands for other hubs; the others are ceilings.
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

type Services = State<(Arc<Reports>, Option<Operations>)>;

#[derive(Template)]
#[template(path = "report.html")]
struct ReportPage {
    page: Page,
    form: Fields,
    periods: &'static [(&'static str, &'static str)],
    audiences: &'static [(&'static str, &'static str)],
    labels: &'static [(&'static str, &'static str)],
    may_share: bool,
    /// Its marking, period and sections; `None` while the hub counts, or if the form has an error.
    report: Option<(Tlp, String, Sections)>,
}

pub(crate) fn routes(reports: Arc<Reports>, operations: Option<Operations>) -> Router {
    Router::new().route("/report", get(show).post(act)).with_state((reports, operations))
}

async fn show(State((reports, operations)): Services, viewer: Viewer, query: Fields) -> PageResult {
    // A link must not put words into the assessment.
    let form =
        ["days", "until", "audience"].into_iter().fold(Fields::default(), |form, it| form.with(it, query.text(it)));
    draw(&reports, operations.is_some(), &viewer, form).await
}

async fn act(State((reports, operations)): Services, viewer: Viewer, submitted: Form) -> PageResult {
    let mut form = submitted.fields;
    let can_release = operations.is_some();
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
        Ok(report) if is_shared => share(operations.ok_or_else(PageError::not_found)?, &viewer, report).await?,
        Ok(report) => {
            let name = format!("attachment; filename=\"situation-report-{}.html\"", report.last_day);
            let headers =
                [(header::CONTENT_TYPE, "text/html; charset=utf-8".to_owned()), (header::CONTENT_DISPOSITION, name)];
            return Ok((headers, report.html()?).into_response());
        }
        Err(error) => Err(error),
    };
    match outcome {
        Ok(plan) => return Ok(Redirect::to(&WaitingKind::Plan.path(plan)).into_response()),
        Err(error) => form.refuse("", error)?,
    }
    draw(&reports, can_release, &viewer, form).await
}

/// Makes the plan that a person then reads and confirms, as for any release.
async fn share(
    operations: Operations,
    viewer: &Viewer,
    report: Report,
) -> Result<Result<u64, ServiceError>, PageError> {
    let document = report.event(viewer.context().hub.now().0).ok_or_else(PageError::not_found)?;
    let source = Source::Derived { document, inputs: report.inputs };
    viewer.read(move |reader| Ok(operations.releases.prepare(reader, source, Terms::default()))).await
}

async fn draw(reports: &Arc<Reports>, can_release: bool, viewer: &Viewer, mut form: Fields) -> PageResult {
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
        page: viewer.page(navigation::REPORT, "Situation report"),
        form,
        periods: &PERIODS,
        audiences: &AUDIENCES,
        labels: &LABELS,
        may_share: can_release && viewer.may_act(),
        report: report.map(|it| (it.tlp, format!("{} to {}", it.first_day, it.last_day), it.into_sections())),
    };
    render_with(page.form.status(), &page)
}

fn request(form: &mut Fields) -> ReportRequest {
    let default = ReportRequest::default();
    let audience = form.optional("audience");
    ReportRequest {
        days: form.parse("days", |days| days.parse().map_err(|_| "Choose one of the list.")).unwrap_or(default.days),
        until: form.optional("until"),
        shared: audience.as_deref() == Some(HUBS),
        max_tlp: audience.filter(|audience| audience != HUBS),
        assessment: form.raw("assessment").to_owned(),
        label: form.optional("label"),
    }
}
