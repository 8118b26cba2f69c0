//! Block lists built from indicators of all formats. Policy decides whether each may be exported, enforcing both PAP
//! and TLP.
//!
//! The stored values of each [`object`] are loaded into a table. A [`view`] holds the tables that one set of rights may
//! use, and a [`list`] merges them for one set of parameters. An organisation's overlay is applied when the list is
//! [`served`].

mod list;
mod loader;
mod object;
mod operator;
mod served;
mod service;
#[cfg(test)]
mod tests;
mod view;

use std::sync::Arc;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::{FromRequestParts, Query};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::body::LazyBodyMarker;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_gateway::{Caller, HttpError, RESULT_COUNT, read_as_caller};
use cresset_hub::access::{CarriedMarkings, OutputTarget};
use cresset_hub::publish::submit::parse_intake_options;
use cresset_hub::{detection, duration};
use cresset_interop::blocklist::{BlockListSyntax, KINDS};
use cresset_policy::ExportSurface;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::object::marking::Tlp;
use futures::{StreamExt, stream};
use serde::Deserialize;
use utoipa::IntoParams;

use self::list::{BlockListFilter, Outcome};
use self::served::ServedBlockList;

pub(crate) use self::object::BlockListExtract;
pub use self::service::{BlockListStatus, BlockLists, GrowthAction, SourceStatus, WaitingObject};

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct BlockListParams {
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
    let mut kinds: Vec<String> = params.r#type.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
    if kinds.iter().any(|kind| !KINDS.contains(&kind.as_str())) {
        return Err(HttpError::bad_request(format!("Invalid `type`: expected any of {}.", KINDS.join(", "))));
    }

    // Sort, so that equal requests share a cached list.
    kinds.sort_unstable();
    kinds.dedup();

    if params.limit == Some(0) {
        return Err(HttpError::bad_request("Invalid `limit`: expected at least 1. Omit it to get the whole list."));
    }

    // Omitting `tlp` or `last` adds no filter. The caller's access rights still apply.
    let tlp = parse_intake_options(params.tlp.as_deref(), None)?.label.unwrap_or(Tlp::Red);
    let min_score = params.min_score.as_deref().map(detection::parse_min_score);
    let min_score = min_score.transpose().map_err(HttpError::bad_request)?;
    let span_s = params.last.as_deref().map(duration::parse_seconds).transpose().map_err(HttpError::bad_request)?;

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

/// A block list with one value per line.
///
/// Contains the currently valid detection indicators of all formats with PAP:GREEN or PAP:CLEAR, without benign values, stale values and
/// reported false positives. `X-TLP` has the strictest label. `X-Waiting-Count` counts new values that await an operator's approval. If the
/// list is empty, `X-Cresset-Notice` says why, and `X-Withheld-By` is `PAP` if that is the cause.
#[utoipa::path(get, path = "/feeds/blocklist/text", tag = "Block lists", params(BlockListParams), responses(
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
    let surface = if syntax == BlockListSyntax::Suricata { ExportSurface::IdsRules } else { ExportSurface::BlockList };
    let output = OutputTarget::for_machine(surface, CarriedMarkings::None);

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

/// Entries in a chunk of the body. Suricata's rules are eight times as long as the lines of other lists.
const CHUNK_ENTRIES: usize = 2_048;
const CHUNK_RULES: usize = 256;
/// The chunks that are rendered ahead of the client, and the memory of all that are in buffers.
const CHUNKS_AHEAD: usize = 2;
const CHUNKS_BYTES: usize = 768 << 10;
/// A shorter list is written at once, and gets a `Content-Length`.
const STREAMED_CHUNKS_MIN: usize = 4;

const PAP_NOTICE: &str = "Indicators without PAP:GREEN or PAP:CLEAR may not be blocked, and few sources state a PAP. \
    The hub's operator can allow it for those that state none: under [national.default_pap], set \"*\" = \"green\".";

struct BlockListResponse<'a> {
    list: ServedBlockList,
    is_withheld_by_pap: bool,
    has_comments: bool,
    known_etags: &'a [HeaderValue],
    now: u64,
}

impl BlockListResponse<'_> {
    /// Builds the HTTP response: 304 if the client already has this list, and otherwise the list, streamed if it is
    /// long.
    fn respond(self) -> Response {
        // Explain why the list is empty or incomplete. Count only visible values, and name no source, which may be
        // anonymous.
        let mut notices = if self.list.len == 0 { self.explain_empty_list() } else { Vec::new() };

        let waiting = self.list.counts.get(Outcome::Waiting);
        push_count_notice(&mut notices, waiting, "wait for the hub's operator, because their source grew suddenly");

        let list = self.list;
        let mut comments = String::new();
        if self.has_comments {
            comments.extend(notices.iter().map(|notice| list.syntax().comment(notice)));
        }

        // The ETag is weak, because it ignores the serial number of an RPZ zone.
        let digest = NATIVE.digest(&[list.compute_digest().as_slice(), comments.as_bytes()]);
        let etag = format!("\"{:032x}\"", u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()));
        let is_unchanged = self.known_etags.iter().any(|known| known.to_str().is_ok_and(|known| known.contains(&etag)));

        let skipped = list.counts.get(Outcome::Benign) + list.counts.get(Outcome::UnsafeWithoutScheme);
        let headers = [
            (ETAG, format!("W/{etag}")),
            (CACHE_CONTROL, "private, no-cache".to_owned()),
            (CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
            (RESULT_COUNT, list.len.to_string()),
            (HeaderName::from_static("x-skipped-elements-count"), skipped.to_string()),
            (HeaderName::from_static("x-waiting-count"), waiting.to_string()),
            (HeaderName::from_static("x-truncated-count"), list.truncated.to_string()),
            (HeaderName::from_static("x-tlp"), list.counts.strictest_label().to_string()),
        ];
        let pap_header = self.is_withheld_by_pap.then_some([("x-withheld-by", "PAP")]);
        let notice = (!notices.is_empty()).then(|| [("x-cresset-notice", notices.join(" "))]);
        if is_unchanged {
            return (StatusCode::NOT_MODIFIED, headers, pap_header, notice, ()).into_response();
        }

        // Serial numbers wrap around (RFC 1982).
        let preamble = list.syntax().heading(list.counts.strictest_label(), self.now as u32) + &comments;
        (headers, pap_header, notice, render_body(preamble, list)).into_response()
    }

    /// Returns sentences that tell the client why its block list has no entries, such as "Values that are known as
    /// benign: 3." They let a firewall's administrator tell a filter that is too strict from a lack of data.
    fn explain_empty_list(&self) -> Vec<String> {
        let mut notices = vec!["The list is empty.".to_owned()];

        // A usage restriction (PAP label) may allow reading a value, but forbid blocking it.
        if self.is_withheld_by_pap {
            notices.push(PAP_NOTICE.to_owned());
        }

        // Say how many values each check has excluded.
        let reasons = [
            (Outcome::Benign, "are known as benign"),
            (Outcome::UnsafeWithoutScheme, "would match too much without their scheme"),
            (Outcome::Invalid, "are not valid now, or were reported as false positives"),
            (Outcome::Stale, "are stale, and listed only with min_score=0"),
            (Outcome::LowScore, "have a score below min_score"),
            (Outcome::NotRecent, "are older than `last`"),
            (Outcome::Rejected, "the hub's operator has rejected"),
        ];
        for (outcome, reason) in reasons {
            push_count_notice(&mut notices, self.list.counts.get(outcome), reason);
        }

        // If we still have only the opening sentence, and no value awaits the operator's approval, there was
        // nothing to list in the first place.
        let is_unexplained = notices.len() == 1 && self.list.counts.get(Outcome::Waiting) == 0;
        if is_unexplained {
            notices.push(
                "This account sees no detection indicator that matches the format and the parameters.".to_owned(),
            );
        }
        notices
    }
}

/// Responds with `text` followed by the list's entries, which are streamed if there are many.
fn render_body(mut text: String, list: ServedBlockList) -> Response {
    let list = list.without_covered_names();
    let chunk_entries = if list.syntax() == BlockListSyntax::Suricata { CHUNK_RULES } else { CHUNK_ENTRIES };
    if list.len < STREAMED_CHUNKS_MIN * chunk_entries {
        list.write_entries(0, list.len, &mut text);
        return text.into_response();
    }

    let memory = LazyBodyMarker(list.memory_bytes() + CHUNKS_BYTES);
    let list = Arc::new(list);

    let chunks = stream::iter((0..list.len).step_by(chunk_entries)).map(move |first| {
        let list = list.clone();
        let mut lines = std::mem::take(&mut text);
        cresset_tasks::spawn_blocking(move || {
            list.write_entries(first, chunk_entries, &mut lines);
            Bytes::from(lines)
        })
    });
    // Fuse the stream, because the compression layer polls it again after it has ended.
    let mut response = Body::from_stream(chunks.buffered(CHUNKS_AHEAD).fuse()).into_response();
    response.extensions_mut().insert(memory);
    response
}

fn push_count_notice(notices: &mut Vec<String>, count: usize, reason: &str) {
    if count > 0 {
        notices.push(format!("Values that {reason}: {count}."));
    }
}
