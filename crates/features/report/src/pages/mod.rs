//! The situation report: read it, edit its draft, and download or share it. All buttons submit the texts too, so that none of them loses
//! what was typed.

mod participation;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::routing::get;
use axum::{Extension, Router};
use cresset_gateway::{NavEntry, NavGroup};
use cresset_hub::access::Reader;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::{
    Form, FormFields, Page, PageError, PageResult, Viewer, build_download_response, redirect_to, render_with_status,
    text,
};
use url::form_urlencoded;

use crate::compose::ComposedReport;
use crate::draft::{DraftChange, DraftView, EntryChange, EntryState, ReportEntry, TextChange};
use crate::html::ReportSections;
use crate::model::{LabelOrigin, Report};
use crate::request::ReportRequest;
use crate::selection::tlp_name;
use crate::service::{Author, COUNT_WAIT, ReportService};

pub(crate) use self::participation::PARTICIPATION;

pub(crate) fn routes(reports: Arc<ReportService>) -> Router {
    let participation = participation::routes(reports.activity.clone());
    Router::new().route("/report", get(handle_show).post(handle_submit)).with_state(reports).merge(participation)
}

pub(crate) const REPORT: NavEntry = NavEntry::new(NavGroup::Report, 70, "Report", "/report", "file-text");

/// How long the page waits for a count before it says that the hub is counting.
const PAGE_WAIT: Duration = Duration::from_secs(2);
const PERIODS: [(&str, &str); 4] = [("7", "7 days"), ("1", "Today"), ("30", "30 days"), ("90", "90 days")];
const AUDIENCES: [(&str, &str); 5] = [
    ("", "My organisation"),
    ("amber", "Up to TLP:AMBER"),
    ("green", "Up to TLP:GREEN"),
    ("clear", "TLP:CLEAR only"),
    (HUBS, "Other hubs"),
];
const LABELS: [(&str, &str); 4] =
    [("green", "TLP:GREEN"), ("clear", "TLP:CLEAR"), ("amber", "TLP:AMBER"), ("amber+strict", "TLP:AMBER+STRICT")];

/// Turns a report into a release plan. The console provides it as a request extension; without it, the page offers no sharing.
pub trait ReportPlanner: Send + Sync {
    /// Plans the release of `document`, which was made from `report`, and returns the path of the plan's page. It blocks.
    fn plan_report_release(
        &self,
        reader: &Reader<'_>,
        document: Vec<u8>,
        report: Report,
    ) -> Result<String, ServiceError>;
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
    languages: Vec<(String, String)>,
    may_share: bool,
    may_clear: bool,
    /// `None` while the hub is counting, or if the period or audience is invalid.
    shown: Option<ShownReport>,
}

struct ShownReport {
    tlp: Tlp,
    period: String,
    label_origin: Option<LabelOrigin>,
    warnings: Vec<String>,
    dropped: Vec<ReportEntry>,
    sections: ReportSections,
}

async fn handle_show(
    State(reports): Service,
    planner: Option<Planner>,
    viewer: Viewer,
    query: FormFields,
) -> PageResult {
    // Accept only these parameters, so that a crafted link cannot prefill a text.
    let form = SCOPE.into_iter().fold(FormFields::default(), |form, name| form.with_value(name, query.text(name)));
    render_page(&reports, planner.is_some(), &viewer, form).await
}

/// Handles every button on the situation report's page. Saves the form's changes to the draft that all analysts
/// share, then downloads or shares the report if that button was pressed. `planner` prepares a publication to other
/// hubs; without one, sharing is not offered.
async fn handle_submit(
    State(reports): Service,
    planner: Option<Planner>,
    viewer: Viewer,
    submitted: Form,
) -> PageResult {
    let mut form = submitted.fields;
    let can_release = planner.is_some();

    // Every analyst may edit the draft, because that releases nothing. Only operators may share it, or clear it,
    // which deletes everybody's work.
    let is_shared = form.has("action", "share");
    if is_shared || form.has("action", "clear") {
        viewer.require_operator()?;
    }

    // Every button saves the texts first, so that nothing that was typed is lost.
    let change = parse_draft_change(&mut form);
    if form.is_valid()
        && let Err(error) = reports.change_draft(viewer.account.principal(), &change).await
    {
        form.add_service_error("", error)?;
    }

    // If the input was invalid or could not be saved, show it again with the error.
    if !form.is_valid() {
        return render_page(&reports, can_release, &viewer, form).await;
    }

    // After a plain edit, return to the page.
    if !is_shared && !form.has("action", "download") {
        return redirect_to(&build_page_url(&form, change.entry.as_ref()));
    }

    // Sharing always uses the edition for other hubs, whichever one the page shows.
    let request = ReportRequest { shared: is_shared || change.report.shared, ..change.report };
    let plan_path = match reports.build_report(viewer.account.principal(), &request, COUNT_WAIT).await {
        // Nothing is sent yet: a person reviews and confirms the plan, as for any release.
        Ok(report) if is_shared => {
            let planner = planner.ok_or_else(PageError::not_found)?;
            let document = report.to_misp_event(viewer.context().hub.now().0).ok_or_else(PageError::not_found)?;
            viewer.read(move |reader| Ok(planner.plan_report_release(reader, document, report))).await?
        }
        Ok(report) => {
            let name = format!("situation-report-{}.html", report.last_day);
            return Ok(build_download_response(&name, "text/html; charset=utf-8", report.render_html()?));
        }
        Err(error) => Err(error),
    };

    match plan_path {
        Ok(path) => return redirect_to(&path),
        Err(error) => form.add_service_error("", error)?,
    }
    render_page(&reports, can_release, &viewer, form).await
}

/// The page with the form's period and audience, scrolled to the entry that was changed.
fn build_page_url(form: &FormFields, entry: Option<&EntryChange>) -> String {
    let scope = [
        ("days", form.optional_text("days")),
        ("until", form.optional_text("until")),
        ("audience", read_audience(form)),
        ("language", form.optional_text("language")),
    ];
    let pairs = scope.into_iter().filter_map(|(name, value)| Some((name, value?)));
    let query = form_urlencoded::Serializer::new(String::new()).extend_pairs(pairs).finish();
    let anchor = entry
        .filter(|entry| entry.position.is_none())
        .map(|entry| format!("#entry-{}", String::from_iter(form_urlencoded::byte_serialize(entry.id.as_bytes()))));
    format!("/report?{query}{}", anchor.unwrap_or_default())
}

/// Renders the situation report's page: the editing form, and the report for the period and audience that the form
/// selects. If the report cannot be built, the form is shown alone. `can_release` says whether sharing with other
/// hubs is available.
async fn render_page(
    reports: &Arc<ReportService>,
    can_release: bool,
    viewer: &Viewer,
    mut form: FormFields,
) -> PageResult {
    let mut shown = None;
    let request = parse_request(&mut form);
    let has_form_errors = !form.is_valid();

    // Build the report with the analysts' saved edits (the draft). `None` means no unsaved change to preview.
    match reports.compose_with_draft(Author::Staff, viewer.account.principal(), &request, None, PAGE_WAIT).await {
        Ok(ComposedReport { report, draft, .. }) => {
            form = fill_from_draft(form, &draft);
            shown = Some(ShownReport {
                tlp: report.tlp,
                period: format!("{} to {}", report.first_day, report.last_day),
                label_origin: report.label_origin.clone(),
                warnings: draft.warnings,
                dropped: draft.entries.into_iter().filter(|entry| entry.state == EntryState::Dropped).collect(),
                sections: report.into_sections(),
            });
        }

        // Show the page without a report while the hub is still counting, or if the form already has an error.
        Err(error) if error.kind == ErrorKind::Busy || has_form_errors => {}
        Err(error) => form.add_service_error("", error)?,
    }

    let languages = viewer.context().accounts.catalogues().list_languages();
    let page = ReportPage {
        page: viewer.new_page(REPORT, "Situation report"),
        form,
        periods: &PERIODS,
        audiences: &AUDIENCES,
        labels: &LABELS,
        languages: std::iter::once((String::new(), "That of my account".to_owned())).chain(languages).collect(),
        may_share: can_release && viewer.may_make_changes(),
        may_clear: viewer.may_make_changes(),
        shown,
    };
    render_with_status(page.form.status(), &page)
}

impl ReportPage {
    /// Empty fields in place of texts that are not loaded would delete these.
    fn are_draft_texts_loaded(&self) -> bool {
        !self.form.get_all("assessment").is_empty()
    }
}

/// The `audience` form value for other hubs. All other values are TLP ceilings.
const HUBS: &str = "hubs";
/// The fields that select the period, the audience and the language.
const SCOPE: [&str; 4] = ["days", "until", "audience", "language"];

fn parse_request(form: &mut FormFields) -> ReportRequest {
    let choose = |days: &str| days.parse::<u64>().map_err(|_| "Choose an option from the list.");
    let days = if form.error("days").is_some() { None } else { form.parse_field("days", choose) };
    let audience = read_audience(form);
    ReportRequest {
        days: days.unwrap_or(ReportRequest::default().days),
        until: form.optional_text("until"),
        shared: audience.as_deref() == Some(HUBS),
        max_tlp: audience.filter(|audience| audience != HUBS),
        draft: true,
        language: form.optional_text("language"),
        ..ReportRequest::default()
    }
}

/// The button that leaves out what raises the label overrides the list.
fn read_audience(form: &FormFields) -> Option<String> {
    form.optional_text("leave_out").or_else(|| form.optional_text("audience"))
}

fn parse_draft_change(form: &mut FormFields) -> DraftChange {
    let report = parse_request(form);
    if form.has("action", "clear") {
        return DraftChange { report, clear: true, ..DraftChange::default() };
    }
    let text = |name: &str| form.get_all(name).pop();
    let texts = TextChange {
        key_points: text("key_points"),
        actions: text("actions"),
        assessment: text("assessment"),
        label: form.optional_text("label"),
        revision: form.text("revision").parse().ok(),
    };
    DraftChange { report, clear: false, texts: Some(texts), entry: parse_entry_change(form) }
}

/// Fills the text fields that were not submitted from the stored draft.
fn fill_from_draft(form: FormFields, draft: &DraftView) -> FormFields {
    let stored = [
        ("key_points", draft.key_points.clone()),
        ("actions", draft.actions.clone()),
        ("assessment", draft.assessment.clone()),
        ("label", tlp_name(draft.label)),
        ("revision", draft.revision.to_string()),
    ];
    stored.into_iter().fold(
        form,
        |form, (name, value)| if form.get_all(name).is_empty() { form.with_value(name, value) } else { form },
    )
}

fn parse_entry_change(form: &FormFields) -> Option<EntryChange> {
    if let Some(id) = form.optional_text("comment") {
        let comment = Some(form.raw(&format!("comment:{id}")).to_owned());
        return Some(EntryChange { id, comment, ..EntryChange::default() });
    }
    if let Some((position, id)) = form.text("move").split_once(' ') {
        return Some(EntryChange { id: id.to_owned(), position: position.parse().ok(), ..EntryChange::default() });
    }
    let buttons = [
        ("pin", EntryState::Pinned),
        ("drop", EntryState::Dropped),
        ("reset", EntryState::Listed),
        ("object", EntryState::Pinned),
    ];
    let pressed =
        |(name, state)| Some(EntryChange { id: form.optional_text(name)?, state: Some(state), ..Default::default() });
    buttons.into_iter().find_map(pressed)
}
