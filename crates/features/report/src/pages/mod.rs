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
    let request = parse_request(&mut form);
    let entries = parse_entry_changes(&mut form);
    if let Err(error) = save_changes(&reports, &viewer, &mut form, &request, &entries).await {
        form.add_service_error("", error)?;
    }

    // If the input was invalid or could not be saved, show it again with the error.
    if !form.is_valid() {
        return render_page(&reports, can_release, &viewer, form).await;
    }

    // After a plain edit, return to the page.
    if !is_shared && !form.has("action", "download") {
        return redirect_to(&build_page_url(&form, entries.last()));
    }

    // Sharing always uses the edition for other hubs, whichever one the page shows.
    let request = ReportRequest { shared: is_shared || request.shared, ..request };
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

/// Saves the texts, and then each change of an entry, unless the form has errors or is stale.
async fn save_changes(
    reports: &Arc<ReportService>,
    viewer: &Viewer,
    form: &mut FormFields,
    request: &ReportRequest,
    entries: &[EntryChange],
) -> Result<(), ServiceError> {
    let mut revision = None;
    if form.has_version() {
        let principal = viewer.account.principal();
        let draft = reports.compose_with_draft(Author::Staff, principal, request, None, COUNT_WAIT).await?.draft;
        let comments = form.pairs().map(|(name, _)| name).filter(|name| name.starts_with(COMMENT_PREFIX));
        let names = Vec::from_iter(TEXTS.into_iter().chain(comments).map(str::to_owned));
        form.refuse_if_stale(&build_stored_form(&draft), &Vec::from_iter(names.iter().map(String::as_str)));
        revision = Some(draft.revision);
    }
    if !form.is_valid() {
        return Ok(());
    }

    let mut change = DraftChange { report: request.clone(), clear: form.has("action", "clear"), ..Default::default() };
    let mut entries = entries.iter().cloned();
    if !change.clear {
        let [key_points, actions, assessment, label] = TEXTS.map(|name| form.get_all(name).pop());
        change.texts = Some(TextChange { key_points, actions, assessment, label, revision });
        change.entry = entries.next();
    }
    loop {
        reports.change_draft(viewer.account.principal(), &change).await?;
        change.texts = None;
        change.entry = entries.next();
        if change.clear || change.entry.is_none() {
            return Ok(());
        }
    }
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
        Ok(ComposedReport { mut report, draft, .. }) => {
            let stored = build_stored_form(&draft);
            for name in TEXTS.into_iter().chain(["opened"]) {
                if form.get_all(name).is_empty() {
                    form.copy_field(&stored, name);
                }
            }

            // A refused form keeps its comments.
            for entry in &mut report.entries {
                entry.comment = form.get_all(&format!("{COMMENT_PREFIX}{}", entry.id)).pop().or(entry.comment.take());
            }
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
const TEXTS: [&str; 4] = ["key_points", "actions", "assessment", "label"];
/// The field of a comment is named by this and its entry's id.
const COMMENT_PREFIX: &str = "comment:";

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

fn build_stored_form(draft: &DraftView) -> FormFields {
    let mut form = FormFields::default()
        .with_value("key_points", &draft.key_points)
        .with_value("actions", &draft.actions)
        .with_value("assessment", &draft.assessment)
        .with_value("label", tlp_name(draft.label));
    for entry in &draft.entries {
        form = form.with_values(&format!("{COMMENT_PREFIX}{}", entry.id), &entry.comment);
    }
    form.with_version()
}

/// Lists the comments that were edited, and then what a button does to its entry. The other comments leave the form.
fn parse_entry_changes(form: &mut FormFields) -> Vec<EntryChange> {
    let edited = form.list_edited_fields();
    let mut changes = Vec::new();
    for (name, text) in form.clone().pairs() {
        let Some(id) = name.strip_prefix(COMMENT_PREFIX) else { continue };
        if edited.contains(name) {
            changes.push(EntryChange { id: id.to_owned(), comment: Some(text.to_owned()), ..EntryChange::default() });
        } else {
            form.take_all(name);
        }
    }
    changes.extend(parse_pressed_button(form));
    changes
}

fn parse_pressed_button(form: &FormFields) -> Option<EntryChange> {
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
