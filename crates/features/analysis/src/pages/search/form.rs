//! What the search forms share: reading and running the query, reporting its errors and exporting its results.

use axum::response::Response;
use cresset_gateway::GatewayContext;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_hub::access::Reader;
use cresset_ui::{FormFields, PageError, Viewer, build_download_response};
use serde::Serialize;

use crate::error::{AnalysisError, QueryError};
use crate::export::{ResultExportFormat, select_output_target};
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
    let position = fault.position.map(|position| format!("at character {position}: ")).unwrap_or_default();
    form.add_error(field, format!("{position}{}", fault.reason));
}

pub(super) fn build_export_response<T: Serialize>(
    result: &T,
    export: ResultExportFormat,
    to_csv: fn(&T) -> String,
) -> Result<Response, PageError> {
    let (media_type, name, content) = match export {
        // The byte order mark tells spreadsheets that the text is in UTF-8.
        ResultExportFormat::Csv => ("text/csv; charset=utf-8", "search.csv", format!("\u{feff}{}", to_csv(result))),
        ResultExportFormat::Json => {
            let json = serde_json::to_string_pretty(result).map_err(|error| PageError::internal(&error))?;
            ("application/json", "search.json", json)
        }
    };
    Ok(build_download_response(name, media_type, content))
}
