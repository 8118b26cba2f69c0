//! A list as an HTTP response: its headers, its comments, and a body that is written while the client reads.

use std::sync::Arc;

use axum::body::{Body, Bytes};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG};
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::RESULT_COUNT;
use cresset_gateway::body::LazyBodyMarker;
use cresset_protocol::domain::NATIVE;
use futures::{StreamExt, stream};

use super::served::ServedBlockList;
use super::verdict::Outcome;

/// Entries per body chunk, and the number of chunks rendered ahead of the client.
const CHUNK_ENTRIES: usize = 2_048;
const CHUNKS_AHEAD: usize = 2;
/// Memory used by the buffered chunks when rendered as Suricata rules.
const CHUNKS_BYTES: usize = 6 << 20;
/// A shorter list is written at once, and gets a `Content-Length`.
const STREAMED_ENTRIES_MIN: usize = 8_192;

const PAP_NOTICE: &str = "Indicators without PAP:GREEN or PAP:CLEAR may not be blocked, and few sources state a PAP. \
    The hub's operator can allow it for those that state none: under [national.default_pap], set \"*\" = \"green\".";

pub(super) struct BlockListResponse<'a> {
    pub(super) list: ServedBlockList,
    pub(super) is_withheld_by_pap: bool,
    pub(super) has_comments: bool,
    pub(super) known_etags: &'a [HeaderValue],
    pub(super) now: u64,
}

impl BlockListResponse<'_> {
    /// Builds the HTTP response: 304 if the client already has this list, and otherwise the list, streamed if it is
    /// long.
    pub(super) fn respond(self) -> Response {
        let notices = self.build_notices();
        let list = self.list;
        let mut comments = String::new();
        if self.has_comments {
            comments.extend(notices.iter().map(|notice| list.syntax().comment(notice)));
        }

        let etag = compute_etag(&list, &comments);
        let is_unchanged = self.known_etags.iter().any(|known| known.to_str().is_ok_and(|known| known.contains(&etag)));

        let headers = build_headers(&list, &etag);
        let pap_header = self.is_withheld_by_pap.then_some([("x-withheld-by", "PAP")]);
        let notice = (!notices.is_empty()).then(|| [("x-cresset-notice", notices.join(" "))]);
        if is_unchanged {
            return (StatusCode::NOT_MODIFIED, headers, pap_header, notice, ()).into_response();
        }

        // Serial numbers wrap around (RFC 1982).
        let preamble = list.syntax().heading(list.counts.strictest_label(), self.now as u32) + &comments;
        (headers, pap_header, notice, render_body(preamble, list)).into_response()
    }

    /// Explains why the list is empty or incomplete. Counts only visible values, and names no source, which may be anonymous.
    fn build_notices(&self) -> Vec<String> {
        let mut notices = if self.list.len == 0 { self.explain_empty_list() } else { Vec::new() };

        let waiting = self.list.counts.get(Outcome::Waiting);
        push_count_notice(&mut notices, waiting, "wait for the hub's operator, because their source grew suddenly");
        notices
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

/// Computes the ETag of a list with its comments. It is weak, because it ignores the serial number of an RPZ zone.
fn compute_etag(list: &ServedBlockList, comments: &str) -> String {
    let digest = NATIVE.digest(&[list.compute_digest().as_slice(), comments.as_bytes()]);
    format!("\"{:032x}\"", u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()))
}

/// Responds with `text` followed by the list's entries, which are streamed if there are many.
fn render_body(mut text: String, list: ServedBlockList) -> Response {
    let list = list.without_covered_names();
    if list.len < STREAMED_ENTRIES_MIN {
        list.write_entries(0, list.len, &mut text);
        return text.into_response();
    }

    let memory = LazyBodyMarker(list.memory_bytes() + CHUNKS_BYTES);
    let mut response = stream_body(text, Arc::new(list)).into_response();
    response.extensions_mut().insert(memory);
    response
}

fn build_headers(list: &ServedBlockList, etag: &str) -> [(HeaderName, String); 8] {
    let skipped = list.counts.get(Outcome::Benign) + list.counts.get(Outcome::UnsafeWithoutScheme);
    [
        (ETAG, format!("W/{etag}")),
        (CACHE_CONTROL, "private, no-cache".to_owned()),
        (CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
        (RESULT_COUNT, list.len.to_string()),
        (HeaderName::from_static("x-skipped-elements-count"), skipped.to_string()),
        (HeaderName::from_static("x-waiting-count"), list.counts.get(Outcome::Waiting).to_string()),
        (HeaderName::from_static("x-truncated-count"), list.truncated.to_string()),
        (HeaderName::from_static("x-tlp"), list.counts.strictest_label().to_string()),
    ]
}

fn push_count_notice(notices: &mut Vec<String>, count: usize, reason: &str) {
    if count > 0 {
        notices.push(format!("Values that {reason}: {count}."));
    }
}

fn stream_body(mut start: String, list: Arc<ServedBlockList>) -> Body {
    let chunks = stream::iter((0..list.len).step_by(CHUNK_ENTRIES)).map(move |first| {
        let list = list.clone();
        let mut lines = std::mem::take(&mut start);
        cresset_tasks::spawn_blocking(move || {
            list.write_entries(first, CHUNK_ENTRIES, &mut lines);
            Bytes::from(lines)
        })
    });
    // Fuse the stream, because the compression layer polls it again after it has ended.
    Body::from_stream(chunks.buffered(CHUNKS_AHEAD).fuse())
}
