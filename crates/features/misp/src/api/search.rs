//! `restSearch`: events, attributes and objects, in MISP's own JSON and in the forms that other tools read.
//!
//! The download URLs, which firewalls and sensors fetch, are searches with their parameters in a fixed order.

mod execution;
mod output_options;
mod paging;
mod results;
#[cfg(test)]
mod tests;
mod url;

use std::io::Write;

use axum::extract::State;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_search_latency;
use cresset_hub::access::ReadLane;
use cresset_hub::publish::Publisher;
use cresset_interop::misp::served::Fields;
use cresset_misp_events::{IndexFeature, RestSearchScope, SearchCriteria};
use tokio::time::Instant;

use self::execution::RestSearch;
use self::output_options::{ReturnFormat, SearchOutputOptions};
use self::paging::{PageOutcome, RequestDigest};
use self::results::{DetectionResultFilter, RestSearchPage};
use self::url::{collect_parameters, positional_parameter_names};
use super::error::{ApiError, Result};
use super::events::response_write_error;
use super::params::MispParams;
use super::state::{ResponseWriter, stream_response};
use super::{Api, schemas};
use crate::reader::{EventReader, TimeUse};

/// Searches events.
#[utoipa::path(
    method(get, post),
    path = "/events/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn search_events(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    serve_rest_search(api, caller, params, RestSearchScope::Events).await
}

/// Searches attributes across events.
#[utoipa::path(
    method(get, post),
    path = "/attributes/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn search_attributes(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    serve_rest_search(api, caller, params, RestSearchScope::Attributes).await
}

/// Searches objects across events.
#[utoipa::path(
    method(get, post),
    path = "/objects/restSearch",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn search_objects(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    serve_rest_search(api, caller, params, RestSearchScope::Objects).await
}

async fn serve_rest_search(api: Api, caller: Caller, params: MispParams, scope: RestSearchScope) -> Result<Response> {
    stream_search_results(api, caller, collect_parameters(params, positional_parameter_names(scope))?, scope).await
}

/// Runs a search as `caller`, and streams the results in the requested format.
async fn stream_search_results(
    State(api): Api,
    caller: Caller,
    mut params: Fields,
    scope: RestSearchScope,
) -> Result<Response> {
    // In any other order, an event that arrives between two pages can fall on one that was read.
    if caller.has_arrival_times() && params.contains_key("timestamp") {
        params.entry("order").or_insert_with(|| "timestamp".into());
    }

    let criteria = SearchCriteria::read(&params, scope, api.hub.now().0)?;
    let options = SearchOutputOptions::from_params(&params, scope)?;
    let criteria = if options.format.is_for_detection() { criteria.for_detection() } else { criteria };

    if matches!(options.format, ReturnFormat::Suricata | ReturnFormat::Zeek) && !criteria.admits_indicators() {
        let message =
            "There are no rules for attributes that are deleted or have `to_ids` off. Ask for them in another format.";
        return Err(ApiError::bad_request(message));
    }

    let request = RequestDigest::new(params, scope);
    let publisher = api.publisher.clone();
    let started = Instant::now();
    let is_lookup = is_value_lookup(&criteria);
    let lane = if is_lookup { ReadLane::Lookup } else { ReadLane::Bulk };

    let response = stream_response(api, caller, options.output_target().in_lane(lane), move |reader, out| {
        write_search_results(reader, &publisher, &criteria, &options, request, out)
    });
    let response = response.await;

    // Pad the latency: the index also finds hidden events, and the time to filter them out could reveal them.
    if is_lookup {
        pad_search_latency(started).await;
    }
    response
}

/// Whether a search asks for particular values, elements or words, as opposed to a bulk export.
fn is_value_lookup(criteria: &SearchCriteria) -> bool {
    let selection = criteria.selection();
    let mut features = selection.required.iter().flatten();
    features.any(|feature| matches!(feature, IndexFeature::Value(_) | IndexFeature::Element(_)))
        || !criteria.required_words().is_empty()
}

fn parse_download_parameters(params: MispParams, positions: &str, format: &str) -> Result<Fields> {
    let mut fields = collect_parameters(params, positions)?;
    if *fields.entry("returnFormat").or_insert_with(|| format.into()) != format {
        return Err(ApiError::bad_request("A download URL has a fixed format. Use `restSearch` for other formats."));
    }
    Ok(fields)
}

/// A block list: `/attributes/text/download/TYPE/TAGS/EVENT/ALLOW_NON_IDS/FROM/TO/LAST/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/attributes/text/download",
    tag = "Search",
    responses((status = 200, description = "One value on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_block_list(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let mut fields = parse_download_parameters(
        params,
        "type tags eventid allowNonIDS from to last enforceWarninglist allowNotPublished",
        "text",
    )?;
    fields.retain(|name, value| name != "type" || *value != "all");
    stream_search_results(api, caller, fields, RestSearchScope::Attributes).await
}

/// A file for Zeek's intelligence framework: `/attributes/bro/download/TYPE/TAGS/EVENT/FROM/TO/LAST/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/attributes/bro/download",
    tag = "Search",
    responses((status = 200, description = "One indicator on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_zeek_intelligence(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let mut fields = parse_download_parameters(params, "type tags eventid from to last enforceWarninglist", "bro")?;
    fields.retain(|name, value| name != "type" || *value != "all");
    if let Some(types) = fields.get("type").and_then(|name| output_options::find_group(name.as_str()?)) {
        fields.insert("type".to_owned(), types.into());
    }
    stream_search_results(api, caller, fields, RestSearchScope::Attributes).await
}

/// Attributes for detection as CSV: `/events/csv/download/EVENT/IGNORE/TAGS/CATEGORY/TYPE/INCLUDE_CONTEXT/FROM/TO/LAST/HEADERLESS`.
#[utoipa::path(
    method(get, post),
    path = "/events/csv/download",
    tag = "Search",
    responses((status = 200, description = "One attribute in each row.", content((String = "text/csv"))))
)]
pub(crate) async fn download_csv(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let positions =
        "eventid ignore tags category type includeContext from to last headerless enforceWarninglist value timestamp";
    let mut fields = parse_download_parameters(params, positions, "csv")?;
    for filter in ["to_ids", "published"] {
        fields.entry(filter).or_insert_with(|| 1.into());
    }
    stream_search_results(api, caller, fields, RestSearchScope::Events).await
}

/// Rules: `/events/nids/suricata/download/EVENT/HEADERLESS/TAGS/FROM/TO/LAST/TYPE/ENFORCE_WARNINGLIST`.
#[utoipa::path(
    method(get, post),
    path = "/events/nids/suricata/download",
    tag = "Search",
    responses((status = 200, description = "One rule on each line.", content((String = "text/plain"))))
)]
pub(crate) async fn download_suricata_rules(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let positions = "eventid headerless tags from to last type enforceWarninglist includeAllTags eventid";
    stream_search_results(
        api,
        caller,
        parse_download_parameters(params, positions, "suricata")?,
        RestSearchScope::Events,
    )
    .await
}

/// Events as STIX 2.1: `/events/stix2/download/EVENT/WITH_ATTACHMENTS/TAGS/FROM/TO/LAST`.
#[utoipa::path(
    method(get, post),
    path = "/events/stix2/download",
    tag = "Search",
    responses((status = 200, description = "A STIX bundle.", body = serde_json::Value))
)]
pub(crate) async fn download_stix_bundle(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    let fields = parse_download_parameters(params, "eventid withAttachments tags from to last", "stix2")?;
    stream_search_results(api, caller, fields, RestSearchScope::Events).await
}

/// How often a search starts again with newer arrival times.
const ATTEMPTS_MAX: usize = 8;

/// Answers MISP's `restSearch`: finds the events, attributes or objects that match `criteria` among those that
/// `reader` may see. Writes one page of them to `out`, with the HTTP headers, in the format that `options` asks
/// for, such as JSON, CSV or a block list.
fn write_search_results(
    reader: &EventReader<'_>,
    publisher: &Publisher,
    criteria: &SearchCriteria,
    options: &SearchOutputOptions,
    request: RequestDigest,
    out: &mut ResponseWriter,
) -> Result<()> {
    let guard = publisher.benign().get_or_rebuild_guard();

    // Making times final can mean a wait. A look-up has no cursor, and a later page seldom has the newest time.
    let is_lookup = criteria.attribute_features().is_some() && !criteria.asks_for_times();
    let mut time_use = if is_lookup || criteria.page.before > 0 { TimeUse::Display } else { TimeUse::Cursor };

    // Arrival times need the writer and room on the disk. Look-ups and block lists must work without either.
    let may_be_poll = criteria.asks_for_times() || !(is_lookup || options.format.is_for_detection());
    let needs_times = may_be_poll || reader.has_asked_for_arrival_times();

    for _ in 0..ATTEMPTS_MAX {
        // Objects of other formats are searched too, as if they were MISP events.
        let mut reader = reader.with_other_formats();
        if needs_times {
            reader = reader.with_arrival_times(time_use)?;
        }

        // If only single elements are returned, avoid opening the rest of each event.
        let reader =
            &if options.omits_other_event_elements() { reader.for_attribute_search(criteria)? } else { reader };

        let detection = DetectionResultFilter::new(reader, criteria, options)?;
        let search = RestSearch {
            reader,
            query: &reader.build_search_query(criteria)?,
            criteria,
            options,
            warning_lists: guard.warning_lists(),
            detection_filter: detection.as_ref(),
        };

        // Collect the whole page first, because the headers count its results.
        match search.collect_page(request)? {
            PageOutcome::Complete(page) => return write_page(&search, *page, out),
            PageOutcome::NeedsFinalTimes => time_use = TimeUse::Cursor,
        }
    }
    Err(ApiError::interrupted())
}

fn write_page(search: &RestSearch<'_, '_>, page: RestSearchPage, out: &mut ResponseWriter) -> Result<()> {
    let options = search.options;

    // A usage restriction (PAP label) can forbid blocking a value. Tell the client if that is the only reason why
    // its block list is empty.
    let is_emptied_by_pap = options.format.is_for_detection() && page.is_empty() && search.has_results_without_pap()?;
    out.headers = options.build_response_headers(page.count, page.skipped, is_emptied_by_pap);
    search.write_response(page, out)?;

    // End with the closing brackets of JSON, or with the notice about PAP.
    out.write_all(options.body_suffix(is_emptied_by_pap).as_bytes()).map_err(response_write_error)
}
