//! The result for a pasted list or a log: its known values by report.
//!
//! Only the values are stored. Each view looks them up again, so it shows what the account may see now.

use std::collections::HashMap;
use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::extract::Path;
use axum::response::{IntoResponse, Redirect};
use cresset_protocol::object::marking::Tlp;
use cresset_ui::text::{format_count_with_noun, format_number};
use cresset_ui::{DraftStore, FormFields, Page, PageError, PageResult, Viewer, render_with_status};

use super::excerpts::ExcerptCache;
use super::form::{add_field_error, build_export_response, parse_export_format, restrict_links, run_query};
use crate::groups::{ReportGroup, group_by_report};
use crate::logs::{LogOccurrence, LogReport};
use crate::lookup::{LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable, look_up_values};
use crate::pages::indicators::TICKED_REPORT_PREFIX;
use crate::pages::navigation::SEARCH;

/// Rows of the table of all values.
const ROWS: usize = 50;
/// Reports that are shown, and values of each. An export has all.
const GROUPS_SHOWN: usize = 50;
const VALUES_SHOWN: usize = 100;

#[derive(Template)]
#[template(path = "search/list.html")]
struct ListPage<'t> {
    page: Page,
    form: FormFields,
    is_cleared: bool,
    /// The id of the stored form.
    id: Option<String>,
    results: Option<ListResults<'t>>,
    /// Where a log has each value.
    occurrences: HashMap<String, LogOccurrence>,
}

struct ListResults<'t> {
    groups: Vec<ReportGroup<'t>>,
    rows: Vec<&'t LookupRow>,
    /// `all`, `known` or `unknown`.
    filter: &'static str,
    hits: usize,
    known: usize,
    total: usize,
    /// The page number, starting at 1.
    number: usize,
    pages: usize,
    is_incomplete: bool,
}

pub(super) async fn handle_pasted_list(viewer: Viewer, form: FormFields) -> PageResult {
    let Some(id) = store_list(&viewer, &form).await? else {
        return render_list(viewer, form, None, Arc::default()).await;
    };

    let show = form.text("show");
    let is_filter = !show.is_empty() && show.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let query = if is_filter { format!("?show={show}#all") } else { String::new() };
    Ok(Redirect::to(&format!("/search/lists/{id}{query}")).into_response())
}

/// Shows the result for a log. Its known values are stored like a pasted list.
pub(super) async fn show_log_report(
    viewer: Viewer,
    mut form: FormFields,
    report: LogReport,
    cache: Arc<ExcerptCache>,
) -> PageResult {
    let values = Vec::from_iter(report.known.values.iter().map(|row| row.value.as_str()));
    let counts = Vec::from_iter(report.occurrences.iter().map(|found| format!("{} {}", found.lines, found.first_line)));
    form = form.with_value("values", values.join("\n")).with_value("counts", counts.join("\n"));
    form = form.with_value("extent", report.describe_extent());
    form = form.with_value("absence", report.describe_absence());
    form = form.with_value("failure", report.error.clone().or_else(|| report.describe_unread()).unwrap_or_default());
    if report.known.incomplete {
        form = form.with_value("incomplete", "yes");
    }

    let excerpts: Arc<[String]> = report.occurrences.into_iter().map(|found| found.excerpt).collect();
    let Some(id) = store_list(&viewer, &form).await? else { return render_list(viewer, form, None, excerpts).await };
    cache.insert(id.clone(), excerpts);
    Ok(Redirect::to(&format!("/search/lists/{id}")).into_response())
}

pub(super) async fn show_stored_list(
    viewer: Viewer,
    Path(id): Path<String>,
    Extension(cache): Extension<Arc<ExcerptCache>>,
    query: FormFields,
) -> PageResult {
    let drafts = DraftStore::new(viewer.context());
    let account = viewer.account.id;
    let stored_id = id.clone();
    let stored = viewer.run_blocking_for_page(move || Ok(drafts.load(&account, &stored_id)?)).await?;
    let expired = || PageError::not_found().with_hint("A list is kept for a day, and only for the person who sent it.");

    let form = stored.ok_or_else(expired)?.with_value("show", query.text("show"));
    let excerpts = cache.get(&id);
    render_list(viewer, form, Some(id), excerpts).await
}

/// Returns the id of the list's address. Without one, as on a full disk, the result answers the form directly.
async fn store_list(viewer: &Viewer, form: &FormFields) -> Result<Option<String>, PageError> {
    if parse_export_format(form).is_some() || form.raw("values").len() > LIST_BYTES_MAX {
        return Ok(None);
    }

    let kept = form.pairs().filter(|(name, _)| !["show", "list"].contains(name));
    let fields = kept.fold(FormFields::default(), |fields, (name, value)| fields.with_value(name, value));
    let earlier_id = form.text("list").to_owned();
    let drafts = DraftStore::new(viewer.context());
    let account = viewer.account.id;

    let store = move || {
        // Turning a page sends the same list again.
        let is_same = |earlier: FormFields| {
            earlier.raw("red") == fields.raw("red") && earlier.raw("values").lines().eq(fields.raw("values").lines())
        };
        if drafts.load(&account, &earlier_id)?.is_some_and(is_same) {
            return Ok(Some(earlier_id));
        }
        Ok(drafts
            .save(&account, &fields)
            .inspect_err(|error| tracing::warn!(%error, "cannot store a pasted list"))
            .ok())
    };
    viewer.run_blocking_for_page(store).await
}

async fn render_list(viewer: Viewer, mut form: FormFields, id: Option<String>, excerpts: Arc<[String]>) -> PageResult {
    let viewer = restrict_links(viewer, &form);
    let is_log = !form.text("extent").is_empty();
    let table = if is_log && form.text("values").is_empty() {
        Some(LookupTable::default())
    } else {
        look_up_form(&viewer, &mut form, is_log).await?
    };
    if let (Some(table), Some(export)) = (&table, parse_export_format(&form)) {
        return build_export_response(table, export, LookupTable::to_csv);
    }

    let page = ListPage {
        page: viewer.new_page(SEARCH, if is_log { "Are we hit?" } else { "Search" }),
        is_cleared: viewer.account.cleared,
        id,
        results: table.as_ref().map(|table| ListResults::new(table, &form)),
        occurrences: parse_occurrences(&form, &excerpts),
        form,
    };
    render_with_status(page.form.status(), &page)
}

/// Looks the form's values up, or adds an error to it.
async fn look_up_form(viewer: &Viewer, form: &mut FormFields, is_log: bool) -> Result<Option<LookupTable>, PageError> {
    let mut request = LookupRequest { export: parse_export_format(form), ..LookupRequest::default() };
    if is_log {
        request.values = form.raw("values").lines().map(str::to_owned).collect();
    } else {
        request.text = form.raw("values").to_owned();
    }

    let found = run_query(viewer, form, move |context, reader| look_up_values(context, reader, &request)).await?;
    Ok(found.map_err(|fault| add_field_error(form, "values", &fault)).ok())
}

fn parse_occurrences(form: &FormFields, excerpts: &[String]) -> HashMap<String, LogOccurrence> {
    let rows = form.raw("values").lines().zip(form.raw("counts").lines()).enumerate();
    let parsed = rows.filter_map(|(position, (value, counts))| {
        let (lines, first_line) = counts.split_once(' ')?;
        let excerpt = excerpts.get(position).cloned().unwrap_or_default();
        Some((
            value.to_owned(),
            LogOccurrence { lines: lines.parse().ok()?, first_line: first_line.parse().ok()?, excerpt },
        ))
    });
    parsed.collect()
}

impl ListPage<'_> {
    fn is_log(&self) -> bool {
        !self.form.text("extent").is_empty()
    }

    fn summarise(&self, results: &ListResults<'_>) -> String {
        if !self.is_log() {
            return format!(
                "{} of {} known",
                format_number(results.known),
                format_count_with_noun(results.total, "value")
            );
        }

        let hits = match results.hits {
            0 => self.form.optional_text("absence").unwrap_or_else(|| "No hit".to_owned()),
            hits => format_count_with_noun(hits, "hit"),
        };
        match results.known.saturating_sub(results.hits) {
            0 => hits,
            others => format!("{hits}; {} set apart", format_count_with_noun(others, "value")),
        }
    }

    fn find_occurrence(&self, row: &LookupRow) -> Option<&LogOccurrence> {
        self.occurrences.get(&row.value)
    }

    /// The name of a group's check box. Only a sighting, which stays at this hub, takes the values of a TLP:RED report.
    fn name_check_box(&self, group: &ReportGroup<'_>) -> &'static str {
        if group.object.tlp == Tlp::Red { "red_values" } else { "values" }
    }

    /// What a group's check box selects: its values, and a last line that names its report.
    fn join_values(&self, group: &ReportGroup<'_>) -> String {
        let values = Vec::from_iter(group.values.iter().map(|value| value.row.matched_value())).join("\n");
        format!("{values}\n{TICKED_REPORT_PREFIX}{}", group.object.uuid)
    }

    /// Says why a group is set apart.
    fn list_verdicts(&self, group: &ReportGroup<'_>) -> String {
        let mut labels = Vec::from_iter(group.values.iter().map(|value| value.row.verdict.label()));
        labels.sort_unstable();
        labels.dedup();
        labels.join(", ")
    }
}

impl<'t> ListResults<'t> {
    /// The form's `show` is a filter and a page, as in `known-2`.
    fn new(table: &'t LookupTable, form: &FormFields) -> Self {
        let show = form.text("show");
        let (filter, number) = show.split_once('-').unwrap_or((show, ""));
        let filter = ["known", "unknown"].into_iter().find(|name| *name == filter).unwrap_or("all");

        let mut rows = Vec::from_iter(&table.values);
        rows.retain(|row| filter == "all" || row.is_known() == (filter == "known"));
        rows.sort_by_key(|row| (!row.verdict.is_hit(), !row.is_known()));
        let pages = rows.len().div_ceil(ROWS).max(1);
        let number = number.parse().unwrap_or(1).clamp(1, pages);

        Self {
            groups: group_by_report(table),
            rows: rows.into_iter().skip((number - 1) * ROWS).take(ROWS).collect(),
            filter,
            hits: table.values.iter().filter(|row| row.verdict.is_hit()).count(),
            known: table.values.iter().filter(|row| row.is_known()).count(),
            total: table.values.len(),
            number,
            pages,
            is_incomplete: table.incomplete || form.has("incomplete", "yes"),
        }
    }

    fn filter_options(&self) -> [(&'static str, &'static str, usize); 3] {
        [("all", "All", self.total), ("known", "Known", self.known), ("unknown", "Unknown", self.total - self.known)]
    }

    fn is_filtered_by(&self, filter: &str) -> bool {
        self.filter == filter
    }
}
