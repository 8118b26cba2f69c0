//! Checks a pasted list, or a log while it is uploaded, and shows its known values by report.
//!
//! Only the values are stored. Each view looks them up again, so it shows what the account may see now. No part of a log may be stored,
//! so the first lines of its hits are kept in memory for a short time.

use std::collections::{BTreeSet, HashMap};
use std::io::{self, Read};
use std::sync::Arc;

use askama::Template;
use axum::Extension;
use axum::body::Bytes;
use axum::extract::multipart::{Field, MultipartError};
use axum::extract::{Multipart, Path};
use axum::http::StatusCode;
use axum::response::Response;
use cresset_gateway::GatewayContext;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_hub::access::Reader;
use cresset_interop::words::beginning;
use cresset_logscan::Occurrences;
use cresset_protocol::object::marking::Tlp;
use cresset_tasks::block_in_place;
use cresset_ui::text::{format_count_with_noun, format_number};
use cresset_ui::{
    DraftStore, ExpiringValues, FormFields, Page, PageError, PageResult, Viewer, build_download_response, redirect_to,
    render_with_status,
};
use serde::Serialize;
use tokio::runtime::Handle;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Duration, Instant, timeout};

use crate::error::{AnalysisError, QueryError};
use crate::export::{ResultExportFormat, select_output_target};
use crate::logs::{LogReport, check_log};
use crate::lookup::{
    LIST_BYTES_MAX, LookupRequest, LookupRow, LookupTable, ReportGroup, group_by_report, look_up_values,
};
use crate::pages::indicators::TICKED_REPORT_PREFIX;
use crate::pages::navigation::SEARCH;
use crate::search::{SearchRequest, SearchSortOrder};

/// The conditions and the order that a form gives. A person reads the result, so the best match comes first by default.
pub(super) fn parse_search_request(form: &FormFields) -> SearchRequest {
    let list = |name| Vec::from_iter(form.get_all(name).into_iter().filter(|entry| !entry.trim().is_empty()));
    SearchRequest {
        text: form.text("text").to_owned(),
        topics: list("topics"),
        countries: list("countries"),
        sectors: list("sectors"),
        formats: list("formats"),
        tlp: list("tlp"),
        since: form.optional_text("since"),
        until: form.optional_text("until"),
        reported_since: form.optional_text("reported_since"),
        reported_until: form.optional_text("reported_until"),
        sort: form.text("sort").parse().unwrap_or(SearchSortOrder::Relevance),
        ..SearchRequest::default()
    }
}

pub(super) fn parse_export_format(form: &FormFields) -> Option<ResultExportFormat> {
    let formats = [("csv", ResultExportFormat::Csv), ("json", ResultExportFormat::Json)];
    formats.into_iter().find_map(|(name, format)| form.has("export", name).then_some(format))
}

/// Runs a query as the viewer, including TLP:RED only if the form requests it. An invalid query is the inner error.
pub(super) async fn run_query<T: Send + 'static>(
    viewer: &Viewer,
    form: &FormFields,
    query: impl FnOnce(&GatewayContext, &Reader<'_>) -> Result<T, AnalysisError> + Send + 'static,
) -> Result<Result<T, QueryError>, PageError> {
    let context = viewer.context().clone();
    let with_red = form.has("red", "yes");
    let export = parse_export_format(form);
    let result = viewer.read_for_output(select_output_target(export), move |reader| {
        let reader = reader.with_red_if(with_red && export.is_none());
        match query(&context, &reader) {
            Ok(result) => Ok(Ok(result)),
            Err(AnalysisError::Query(fault)) => Ok(Err(fault)),
            Err(AnalysisError::Store(error)) => Err(error.into()),
            Err(AnalysisError::Service(error)) => Err(error.into()),
        }
    });
    search_with_padded_latency(result).await
}

pub(super) fn add_field_error(form: &mut FormFields, field: &str, fault: &QueryError) {
    let position = fault.position.map_or_default(|position| format!("at character {position}: "));
    form.add_error(field, format!("{position}{}", fault.reason));
}

pub(super) fn build_export_response<T: Serialize>(
    result: &T,
    export: ResultExportFormat,
    to_csv: impl Fn(&T) -> String,
) -> Result<Response, PageError> {
    let (media_type, name, content) = match export {
        // The byte order mark tells spreadsheets that the text is in UTF-8.
        ResultExportFormat::Csv => (cresset_ui::CSV, "search.csv", format!("\u{feff}{}", to_csv(result))),
        ResultExportFormat::Json => {
            let json = serde_json::to_string_pretty(result).map_err(|error| PageError::internal(&error))?;
            ("application/json", "search.json", json)
        }
    };
    Ok(build_download_response(name, media_type, content))
}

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
    occurrences: HashMap<String, Occurrences>,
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
    let Some(id) = block_in_place(|| store_list(&viewer, &form))? else {
        return render_list(viewer, form, None, Arc::default()).await;
    };

    let show = form.text("show");
    let is_filter = !show.is_empty() && show.chars().all(|c| c.is_ascii_alphanumeric() || c == '-');
    let query = if is_filter { format!("?show={show}#all") } else { String::new() };
    redirect_to(&format!("/search/lists/{id}{query}"))
}

/// Shows the result for a log. Its known values are stored like a pasted list.
async fn show_log_report(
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
    let Some(id) = block_in_place(|| store_list(&viewer, &form))? else {
        return render_list(viewer, form, None, excerpts).await;
    };
    cache.insert(id.clone(), excerpts);
    redirect_to(&format!("/search/lists/{id}"))
}

pub(super) async fn show_stored_list(
    viewer: Viewer,
    Path(id): Path<String>,
    Extension(cache): Extension<Arc<ExcerptCache>>,
    query: FormFields,
) -> PageResult {
    let expired = || PageError::not_found().with_hint("A list is kept for a day, and only for the person who sent it.");

    let mut form = viewer.load_draft(&id)?.ok_or_else(expired)?.with_value("show", query.text("show"));
    form.take_all("draft");
    let excerpts = cache.get(&id).unwrap_or_default();
    render_list(viewer, form, Some(id), excerpts).await
}

/// Returns the id of the list's address. Without one, as on a full disk, the result answers the form directly.
fn store_list(viewer: &Viewer, form: &FormFields) -> Result<Option<String>, PageError> {
    if parse_export_format(form).is_some() || form.raw("values").len() > LIST_BYTES_MAX {
        return Ok(None);
    }

    let mut fields = form.clone();
    fields.take_all("show");
    fields.take_all("list");
    let drafts = DraftStore::new(viewer.context());
    // Turning a page sends the same list again.
    let is_same = |earlier: FormFields| {
        earlier.raw("red") == fields.raw("red") && earlier.raw("values").lines().eq(fields.raw("values").lines())
    };
    if drafts.load(&viewer.account.id, form.text("list"))?.is_some_and(is_same) {
        return Ok(form.optional_text("list"));
    }
    Ok(drafts
        .save(&viewer.account.id, &fields)
        .inspect_err(|error| tracing::warn!(%error, "cannot store a pasted list"))
        .ok())
}

async fn render_list(viewer: Viewer, mut form: FormFields, id: Option<String>, excerpts: Arc<[String]>) -> PageResult {
    let viewer = viewer.with_private_links_if(form.has("red", "yes"));
    let is_log = !form.text("extent").is_empty();
    let table = if is_log && form.text("values").is_empty() {
        Some(LookupTable::default())
    } else {
        let mut request = LookupRequest { export: parse_export_format(&form), ..LookupRequest::default() };
        if is_log {
            request.values = form.raw("values").lines().map(str::to_owned).collect();
        } else {
            request.text = form.raw("values").to_owned();
        }

        let found = run_query(&viewer, &form, move |context, reader| look_up_values(context, reader, &request)).await?;
        found.map_err(|fault| add_field_error(&mut form, "values", &fault)).ok()
    };

    let occurrences = parse_occurrences(&form, &excerpts);
    if let (Some(table), Some(export)) = (&table, parse_export_format(&form)) {
        let to_csv = |table: &LookupTable| if is_log { write_log_csv(table, &occurrences) } else { table.to_csv() };
        return build_export_response(table, export, to_csv);
    }

    let page = ListPage {
        page: viewer.new_page(SEARCH, if is_log { "Are we hit?" } else { "Search" }),
        is_cleared: viewer.account.cleared,
        id,
        results: table.as_ref().map(|table| ListResults::new(table, &form)),
        occurrences,
        form,
    };
    render_with_status(page.form.status(), &page)
}

/// A list's columns, then where the log has each value, and the reports on it.
fn write_log_csv(table: &LookupTable, occurrences: &HashMap<String, Occurrences>) -> String {
    table.to_csv_with(["lines", "first_line", "reports", "report_ids"], |row| {
        let found = occurrences.get(&row.value);
        let reports = Vec::from_iter(row.reports.iter().filter_map(|report| table.objects.get(&report.uuid)));
        [
            found.map_or_default(|found| found.lines.to_string()),
            found.map_or_default(|found| found.first_line.to_string()),
            Vec::from_iter(reports.iter().map(|report| report.title.as_str())).join(" | "),
            Vec::from_iter(reports.iter().map(|report| report.uuid.as_str())).join(" "),
        ]
    })
}

fn parse_occurrences(form: &FormFields, excerpts: &[String]) -> HashMap<String, Occurrences> {
    let rows = form.raw("values").lines().zip(form.raw("counts").lines()).enumerate();
    let parsed = rows.filter_map(|(position, (value, counts))| {
        let (lines, first_line) = counts.split_once(' ')?;
        let excerpt = excerpts.get(position).cloned().unwrap_or_default();
        Some((
            value.to_owned(),
            Occurrences { lines: lines.parse().ok()?, first_line: first_line.parse().ok()?, excerpt, last_line: 0 },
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

    fn find_occurrence(&self, row: &LookupRow) -> Option<&Occurrences> {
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
        Vec::from_iter(BTreeSet::from_iter(group.values.iter().map(|value| value.row.verdict.label()))).join(", ")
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

/// The size of an upload, compressed or not.
pub(super) const UPLOAD_BYTES_MAX: usize = (4 << 30) - 1;
/// The size of the fields before the file.
const FIELD_BYTES_MAX: usize = 256;
const FIELDS_MAX: usize = 4;
const NAME_CHARS_MAX: usize = 120;
/// An upload that sends nothing for this long gives up its turn.
const STALL_MAX: Duration = Duration::from_secs(60);
/// A check ends after this time, because a small archive can unpack to terabytes.
const DURATION_MAX: Duration = Duration::from_secs(30 * 60);
/// Pieces of the upload that wait for the scanner.
const PIECES_QUEUED: usize = 8;

/// Each check takes a core and some tens of megabytes.
static TURNS: Semaphore = Semaphore::const_new(2);

/// The upload as the scanner's thread reads it.
struct UploadReader {
    pieces: mpsc::Receiver<io::Result<Bytes>>,
    current: Bytes,
    started: Instant,
}

impl Read for UploadReader {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.started.elapsed() > DURATION_MAX {
            return Err(io::Error::other("the check has taken half an hour; use `cresset lookup --file`"));
        }

        while self.current.is_empty() {
            let Some(piece) = self.pieces.blocking_recv() else { return Ok(0) };
            self.current = piece?;
        }

        let length = buffer.len().min(self.current.len());
        self.current.split_to(length).as_ref().read(buffer)
    }
}

pub(super) async fn handle_upload(
    viewer: Viewer,
    Extension(cache): Extension<Arc<ExcerptCache>>,
    mut parts: Multipart,
) -> PageResult {
    let mut form = FormFields::default();
    for _ in 0..FIELDS_MAX {
        let Some(field) = parts.next_field().await.map_err(malformed)? else { break };
        let name = field.name().unwrap_or_default().to_owned();
        if name != "log" {
            form = form.with_value(&name, read_short_field(field).await?);
            continue;
        }

        viewer.verify_form_token(form.raw("token"))?;
        let file_name = beginning(field.file_name().unwrap_or_default(), NAME_CHARS_MAX).to_owned();
        if file_name.is_empty() {
            break;
        }

        let report = check_upload(&viewer, field, form.has("red", "yes")).await?;
        let kept = FormFields::default().with_value("red", form.raw("red")).with_value("name", file_name);
        return show_log_report(viewer, kept, report, cache).await;
    }
    Err(PageError::bad_request("The form has no log.").with_hint("Go back, and choose a file."))
}

async fn read_short_field(mut field: Field<'_>) -> Result<String, PageError> {
    let mut bytes = Vec::new();
    while let Some(piece) = field.chunk().await.map_err(malformed)? {
        bytes.extend_from_slice(&piece);
        if bytes.len() > FIELD_BYTES_MAX {
            return Err(PageError::bad_request("The form is malformed."));
        }
    }
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn malformed(_: MultipartError) -> PageError {
    PageError::bad_request("The form is malformed.")
}

/// Passes the upload to a thread that checks it.
async fn check_upload(viewer: &Viewer, mut log: Field<'_>, with_red: bool) -> Result<LogReport, PageError> {
    let busy = |_| {
        PageError::new(StatusCode::SERVICE_UNAVAILABLE, "The hub is checking two other logs.")
            .with_hint("Try again soon.")
    };
    let turn = TURNS.try_acquire().map_err(busy)?;

    let started = Instant::now();
    let (sender, pieces) = mpsc::channel(PIECES_QUEUED);
    let runtime = Handle::current();
    let person = viewer.clone();
    let checking = cresset_tasks::spawn_blocking(move || {
        let _turn = turn;
        let input = Box::new(UploadReader { pieces, current: Bytes::new(), started });
        check_log(input, &mut |request| runtime.block_on(look_up_batch(&person, request, with_red)))
    });

    // A browser shows no response until it has sent everything, so the rest is read even if the check has ended.
    while let Some(piece) = receive_piece(&mut log).await.transpose() {
        let is_last = piece.is_err();
        let _ = sender.send(piece).await;
        if is_last {
            break;
        }
    }
    drop(sender);

    let report = checking.await?;
    cresset_gateway::limits::pad_search_latency(started).await;
    Ok(report)
}

async fn receive_piece(log: &mut Field<'_>) -> io::Result<Option<Bytes>> {
    let piece = timeout(STALL_MAX, log.chunk()).await.map_err(|_| io::Error::other("the upload has stalled"))?;
    piece.map_err(|_| io::Error::other("the upload is cut off, or has 4 GiB or more; use `cresset lookup --file`"))
}

/// Each batch is a read of its own, so that a long upload keeps no other reader waiting.
async fn look_up_batch(viewer: &Viewer, request: LookupRequest, with_red: bool) -> Result<LookupTable, String> {
    let failed = |_| "the hub could not look its values up; see Health".to_owned();
    let viewer = viewer.reload().await.map_err(failed)?.ok_or("you were signed out")?;

    let context = viewer.context().clone();
    let table = viewer.read(move |reader| {
        let reader = reader.with_red_if(with_red);
        Ok(look_up_values(&context, &reader, &request)?)
    });
    table.await.map_err(failed)
}

const LIFETIME_S: u64 = 30 * 60;
/// Logs whose lines are kept. Each has at most a few megabytes.
const LOGS_MAX: usize = 8;

/// By the id of the stored list, which only its account can open.
pub(super) type ExcerptCache = ExpiringValues<Arc<[String]>, LOGS_MAX, LIFETIME_S>;
