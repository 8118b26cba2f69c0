//! Block lists built from indicators of all formats. Policy decides whether each may be exported, enforcing both PAP and TLP.
//!
//! Each object's stored [`extract`] is loaded into a [`table`]. A [`view`] holds the tables that one set of rights may use, and a
//! [`list`] merges them for one set of parameters. An organisation's [`overlay`] is applied when the list is [`served`].

mod cache;
mod decisions;
mod extract;
mod filter;
mod growth;
mod index;
mod list;
mod loader;
mod object;
mod operator;
mod overlay;
mod pap;
mod pruning;
mod registry;
mod response;
mod schemeless;
mod served;
mod service;
mod status;
mod table;
#[cfg(test)]
mod tests;
mod verdict;
mod view;
mod zone;

use std::sync::Arc;

use axum::Extension;
use axum::extract::{FromRequestParts, Query};
use axum::http::HeaderValue;
use axum::http::header::IF_NONE_MATCH;
use axum::http::request::Parts;
use axum::response::Response;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_gateway::{Caller, HttpError, read_as_caller};
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_hub::publish::submit::parse_intake_options;
use cresset_hub::{detection, duration};
use cresset_interop::blocklist::{BlockListSyntax, KINDS};
use cresset_policy::ExportSurface;
use cresset_protocol::object::marking::Tlp;
use serde::Deserialize;
use utoipa::IntoParams;

pub(crate) use self::extract::BlockListExtract;
use self::filter::BlockListFilter;
use self::response::BlockListResponse;
pub use self::service::BlockLists;
pub use self::status::{BlockListStatus, GrowthAction, SourceStatus, WaitingObject};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct BlockListParams {
    /// Only these value types, comma-separated: `ip`, `domain`, `url`, `email`, `md5`, `sha1`, `sha256`.
    r#type: Option<String>,
    /// Only values stored within this period, for example `24h` or `30d`. Values last seen before the period are omitted.
    last: Option<String>,
    /// Nothing stricter than this label, for example `green`.
    tlp: Option<String>,
    /// Minimum score, from 0 to 100. Without it, the text list and the zone leave out stale values; 0 keeps them.
    min_score: Option<String>,
    /// Whether comments say why the list is empty or incomplete. The default is `false` for the text list, otherwise `true`.
    comments: Option<bool>,
    /// At most this many entries, the highest scores first. `X-Truncated-Count` counts the others.
    #[param(minimum = 1)]
    limit: Option<usize>,
    /// With `false`, the text list has URLs without their scheme, as PAN-OS expects. Those that would match too much are left out.
    scheme: Option<bool>,
}

type Lists = Extension<Arc<BlockLists>>;

pub(crate) struct BlockListRequest {
    caller: Caller,
    /// The route handler sets `syntax`.
    filter: BlockListFilter,
    comments: Option<bool>,
    limit: usize,
    known_etags: Vec<HeaderValue>,
}

impl<S: Send + Sync> FromRequestParts<S> for BlockListRequest {
    type Rejection = HttpError;

    /// Validates the query parameters, and then identifies the caller.
    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let query = Query::<BlockListParams>::try_from_uri(&parts.uri);
        let Query(params) = query.map_err(|error| HttpError::bad_request(error.body_text()))?;
        let filter = parse_filter(&params)?;
        let limit = params.limit.unwrap_or(usize::MAX);
        let known_etags = parts.headers.get_all(IF_NONE_MATCH).iter().cloned().collect();

        let caller = Caller::from_request_parts(parts, state).await?;
        Ok(Self { caller, filter, comments: params.comments, limit, known_etags })
    }
}

/// Validates the query of a block list request, such as `?type=ip&last=30d&tlp=green`, and turns it into the filter
/// that selects the list's values. An invalid parameter is answered with "400 Bad Request".
fn parse_filter(params: &BlockListParams) -> Result<BlockListFilter, HttpError> {
    let kinds = parse_kinds(params.r#type.as_deref())?;
    if params.limit == Some(0) {
        return Err(HttpError::bad_request("Invalid `limit`: expected at least 1. Omit it to get the whole list."));
    }

    // Omitting `tlp` or `last` adds no filter. The caller's access rights still apply.
    let tlp = parse_intake_options(params.tlp.as_deref(), None)?.label.unwrap_or(Tlp::Red);
    let min_score = params.min_score.as_deref().map(detection::parse_min_score);
    let min_score = min_score.transpose().map_err(HttpError::bad_request)?;
    let span_s = match &params.last {
        Some(text) => Some(duration::parse_seconds(text).map_err(HttpError::bad_request)?),
        None => None,
    };

    Ok(BlockListFilter {
        // A placeholder, which is replaced by the syntax of the requested route.
        syntax: BlockListSyntax::Text,
        kinds,
        span_s,
        tlp,
        min_score,
        keeps_scheme: params.scheme.unwrap_or(true),
        // A list that is cut short must have its best values first.
        is_ranked: params.limit.is_some(),
    })
}

/// Parses the `type` parameter. The result is sorted, so that equal requests share a cached list.
fn parse_kinds(list: Option<&str>) -> Result<Vec<String>, HttpError> {
    let Some(list) = list else { return Ok(Vec::new()) };
    let mut kinds: Vec<String> = list.split(',').map(str::to_owned).collect();
    if kinds.iter().any(|kind| !KINDS.contains(&kind.as_str())) {
        return Err(HttpError::bad_request(format!("Invalid `type`: expected any of {}.", KINDS.join(", "))));
    }

    kinds.sort_unstable();
    kinds.dedup();
    Ok(kinds)
}

/// A block list with one value per line.
///
/// Contains the currently valid detection indicators of all formats with PAP:GREEN or PAP:CLEAR, without benign values, stale values and
/// reported false positives. `X-TLP` has the strictest label. `X-Waiting-Count` counts new values that await an operator's approval. If the
/// list is empty, `X-Cresset-Notice` says why, and `X-Withheld-By` is `PAP` if that is the cause.
#[utoipa::path(get, path = "/feeds/blocklist/text", tag = "Block lists", operation_id = "text", params(BlockListParams), responses(
    (status = 200, description = "The values, sorted.", content_type = "text/plain", body = String),
    (status = 304, description = "The list matches `If-None-Match`."),
    (status = 401, description = "A Basic challenge: the request has no credentials.")
))]
pub(crate) async fn serve_text_list(lists: Lists, request: BlockListRequest) -> Result<Response, HttpError> {
    serve_block_list(lists, request, BlockListSyntax::Text).await
}

/// The domains and addresses of the block list as a DNS response policy zone.
#[utoipa::path(get, path = "/feeds/blocklist/rpz", tag = "Block lists", params(BlockListParams), responses(
    (status = 200, description = "A zone file for any zone name of up to 60 characters.", content_type = "text/plain", body = String),
    (status = 304, description = "The zone matches `If-None-Match`."),
    (status = 401, description = "A Basic challenge: the request has no credentials.")
))]
pub(crate) async fn serve_rpz_list(lists: Lists, request: BlockListRequest) -> Result<Response, HttpError> {
    serve_block_list(lists, request, BlockListSyntax::Rpz).await
}

/// The block list as Suricata rules that alert.
#[utoipa::path(get, path = "/feeds/blocklist/suricata", tag = "Block lists", params(BlockListParams), responses(
    (status = 200, description = "The rules. Each rule's `sid` depends only on its value.", content_type = "text/plain", body = String),
    (status = 304, description = "The rules match `If-None-Match`."),
    (status = 401, description = "A Basic challenge: the request has no credentials.")
))]
pub(crate) async fn serve_suricata_list(lists: Lists, request: BlockListRequest) -> Result<Response, HttpError> {
    serve_block_list(lists, request, BlockListSyntax::Suricata).await
}

/// Answers a firewall or similar client that polls for the addresses, domains and other values to block. The list
/// has only what the caller may see, and is written in `syntax`, such as plain text or Suricata rules.
async fn serve_block_list(
    lists: Lists,
    request: BlockListRequest,
    syntax: BlockListSyntax,
) -> Result<Response, HttpError> {
    let BlockListRequest { caller, filter, comments, limit, known_etags } = request;
    if !filter.keeps_scheme && syntax != BlockListSyntax::Text {
        return Err(HttpError::bad_request("`scheme=false` applies only to /feeds/blocklist/text."));
    }

    // No comments in the text list by default, because clients may treat every line as a value.
    let has_comments = comments.unwrap_or(syntax != BlockListSyntax::Text);
    let access = lists.context.access.clone();
    let filter = BlockListFilter { syntax, ..filter };

    // The sharing rules distinguish detection rules from plain block lists, so tell them which this is.
    let output = select_output_target(syntax);

    service::start_indexing_built_in_values();

    // Pad the response time, so that it reveals nothing about objects that the caller may not see.
    search_with_padded_latency(async move {
        // Requests with the same rights wait in line, so that only the first has to build the list.
        let queue_guard = lists.acquire_view_request_lock(caller.principal(), output).await;
        read_as_caller(&access, caller, output, move |reader| {
            let list = lists.build_list(reader, &filter)?.truncate(limit);
            reader.record_bulk_read(list.len);

            // The list is built, so the next request in line may go ahead.
            drop(queue_guard);

            // If the list is empty, find out whether usage restrictions (PAP labels) are the cause, to tell the
            // client.
            let is_withheld_by_pap = list.len == 0 && lists.is_withheld_by_pap(reader, &filter)?;
            let now = lists.now();
            Ok(BlockListResponse { list, is_withheld_by_pap, has_comments, known_etags: &known_etags, now }.respond())
        })
        .await
    })
    .await
}

/// Returns the kind of export under which policy judges a list in `syntax`.
fn select_output_target(syntax: BlockListSyntax) -> OutputTarget {
    let surface = if syntax == BlockListSyntax::Suricata { ExportSurface::IdsRules } else { ExportSurface::BlockList };
    OutputTarget::for_machine(surface, CarriedMarkings::None)
}
