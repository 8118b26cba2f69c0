//! `restSearch`: events, attributes and objects, in MISP's own JSON and in the forms that other tools read.

mod decay;
mod detail;
mod detection;
pub(super) mod download;
mod endings;
mod execution;
mod keyed_results;
mod matches;
mod output_options;
mod paging;
mod response;
mod results;
#[cfg(test)]
mod tests;
mod url;
mod zeek;

use axum::extract::State;
use axum::response::Response;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_search_latency;
use cresset_hub::access::ReadLane;
use cresset_interop::misp::server::{Fields, IndexFeature, RestSearchScope, SearchCriteria};
use tokio::time::Instant;

use self::output_options::{ReturnFormat, SearchOutputOptions};
use self::paging::RequestDigest;
use self::response::write_search_results;
use super::error::{ApiError, Result};
use super::params::MispParams;
use super::streaming::stream_response;
use super::{Api, schemas};

/// Searches events.
#[utoipa::path(
    method(get, post),
    path = "/events/restSearch",
    operation_id = "events",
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
    operation_id = "attributes",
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
    operation_id = "objects",
    tag = "Search",
    request_body = schemas::RestSearchFilters,
    responses((status = 200, description = "The results, in the requested `returnFormat`.", content((schemas::RestSearchResponse = "application/json"), (String = "text/csv"), (String = "text/plain"))))
)]
pub(super) async fn search_objects(api: Api, caller: Caller, params: MispParams) -> Result<Response> {
    serve_rest_search(api, caller, params, RestSearchScope::Objects).await
}

async fn serve_rest_search(api: Api, caller: Caller, params: MispParams, scope: RestSearchScope) -> Result<Response> {
    stream_search_results(api, caller, url::collect_parameters(params, url::positional_parameter_names(scope))?, scope)
        .await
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

    let (criteria, options) = parse_search(&params, scope, api.hub.now().0)?;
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

/// Parses what to search for and how to return it. Refuses criteria that the format cannot serve.
fn parse_search(params: &Fields, scope: RestSearchScope, now: u64) -> Result<(SearchCriteria, SearchOutputOptions)> {
    let criteria = SearchCriteria::read(params, scope, now)?;
    let options = SearchOutputOptions::from_params(params, scope)?;
    let criteria = if options.format.is_for_detection() { criteria.for_detection() } else { criteria };

    if matches!(options.format, ReturnFormat::Suricata | ReturnFormat::Zeek) && !criteria.admits_indicators() {
        let message =
            "There are no rules for attributes that are deleted or have `to_ids` off. Ask for them in another format.";
        return Err(ApiError::bad_request(message));
    }
    Ok((criteria, options))
}

/// Whether a search asks for particular values, elements or words, as opposed to a bulk export.
fn is_value_lookup(criteria: &SearchCriteria) -> bool {
    let selection = criteria.selection();
    let mut features = selection.required.iter().flatten();
    features.any(|feature| matches!(feature, IndexFeature::Value(_) | IndexFeature::Element(_)))
        || !criteria.required_words().is_empty()
}
