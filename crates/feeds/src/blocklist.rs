//! Block lists of the indicators of all formats. Policy is asked whether each may be exported to a block list or to IDS rules, so PAP
//! holds beside TLP.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::extract::{FromRequestParts, Query, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, ETAG, IF_NONE_MATCH};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::pad_search;
use cresset_gateway::{Caller, GatewayContext, HttpError, RESULT_COUNT, read_as};
use cresset_hub::access::{self, AuthorisedView, Memo, ObjectHandle, Reader};
use cresset_hub::duration;
use cresset_hub::publish::submit::options;
use cresset_interop::blocklist::{Entry, KINDS, Syntax};
use cresset_policy::Surface;
use cresset_protocol::domain::NATIVE;
use cresset_protocol::object::marking::Tlp;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::IntoParams;

/// Largest list.
const LIST_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Parameters {
    /// Only these kinds of value, with commas between: `ip`, `domain`, `url`, `email`, `md5`, `sha1`, `sha256`.
    r#type: Option<String>,
    /// Only what the hub stored within this time, for example `24h` or `30d`.
    last: Option<String>,
    /// Nothing stricter than this label, for example `green`.
    tlp: Option<String>,
}

/// What a request asks for.
pub(crate) struct Wanted {
    caller: Caller,
    /// Empty for all.
    kinds: Vec<String>,
    span_s: Option<u64>,
    tlp: Tlp,
    known_etags: Vec<HeaderValue>,
}

impl<S: Send + Sync> FromRequestParts<S> for Wanted {
    type Rejection = HttpError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, HttpError> {
        let parameters = Query::<Parameters>::try_from_uri(&parts.uri);
        let Query(Parameters { r#type, last, tlp }) =
            parameters.map_err(|error| HttpError::bad_request(error.body_text()))?;
        let kinds: Vec<String> = r#type.iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
        if kinds.iter().any(|kind| !KINDS.contains(&kind.as_str())) {
            return Err(HttpError::bad_request(format!("`type` takes {}.", KINDS.join(", "))));
        }
        // In a query string, `+` is a space.
        let tlp = options(tlp.map(|name| name.replace(' ', "+")).as_deref(), None)?.label;
        Ok(Self {
            caller: Caller::from_request_parts(parts, state).await?,
            kinds,
            span_s: last.as_deref().map(duration::seconds).transpose().map_err(HttpError::bad_request)?,
            tlp: tlp.unwrap_or(Tlp::Red),
            known_etags: parts.headers.get_all(IF_NONE_MATCH).iter().cloned().collect(),
        })
    }
}

/// A block list with one value per line.
///
/// It has the detection indicators of all formats with PAP:GREEN or PAP:CLEAR, without expired ones, local addresses and values on warning lists. `X-TLP`
/// has its strictest label. If PAP alone leaves it empty, `X-Withheld-By` says so.
#[utoipa::path(get, path = "/feeds/blocklist/text", tag = "Block lists", params(Parameters), responses(
    (status = 200, description = "The values, sorted.", content_type = "text/plain", body = String),
    (status = 304, description = "The list is the one named in `If-None-Match`.")
))]
pub(crate) async fn text(State(context): State<GatewayContext>, wanted: Wanted) -> Result<Response, HttpError> {
    serve(context, wanted, Syntax::Text).await
}

/// The domains and addresses of the block list as a DNS response policy zone.
#[utoipa::path(get, path = "/feeds/blocklist/rpz", tag = "Block lists", params(Parameters), responses(
    (status = 200, description = "A zone file for any zone name of up to 60 characters.", content_type = "text/plain", body = String),
    (status = 304, description = "The zone is the one named in `If-None-Match`.")
))]
pub(crate) async fn rpz(State(context): State<GatewayContext>, wanted: Wanted) -> Result<Response, HttpError> {
    serve(context, wanted, Syntax::Rpz).await
}

/// The block list as Suricata rules that alert.
#[utoipa::path(get, path = "/feeds/blocklist/suricata", tag = "Block lists", params(Parameters), responses(
    (status = 200, description = "Rules whose numbers depend on their value only.", content_type = "text/plain", body = String),
    (status = 304, description = "The rules are those named in `If-None-Match`.")
))]
pub(crate) async fn suricata(State(context): State<GatewayContext>, wanted: Wanted) -> Result<Response, HttpError> {
    serve(context, wanted, Syntax::Suricata).await
}

async fn serve(context: GatewayContext, wanted: Wanted, syntax: Syntax) -> Result<Response, HttpError> {
    let surface = if syntax == Syntax::Suricata { Surface::IdsRules } else { Surface::BlockList };
    let (started, access, caller) = (Instant::now(), context.access.clone(), wanted.caller.clone());
    let request = Request { context, wanted, syntax };
    let response = read_as(&access, caller, surface, move |reader| request.respond(reader)).await;
    pad_search(started).await;
    response
}

/// The entries of one object in one syntax, which the reader caches until the object is replaced or withdrawn.
struct Entries<const SYNTAX: u8>(Arc<[Entry]>);

impl<const SYNTAX: u8> Memo for Entries<SYNTAX> {
    fn bytes(&self) -> usize {
        self.0.iter().map(|entry| size_of::<Entry>() + entry.lines.as_deref().map_or(0, str::len)).sum()
    }
}

#[derive(Default)]
struct List {
    lines: BTreeSet<Box<str>>,
    bytes: usize,
    strictest: Option<Tlp>,
    skipped: usize,
}

struct Request {
    context: GatewayContext,
    wanted: Wanted,
    syntax: Syntax,
}

impl Request {
    fn respond(&self, reader: &Reader<'_>) -> Result<Response, HttpError> {
        let list = self.list(reader, usize::MAX)?;
        let is_withheld = list.lines.is_empty() && !self.list(&reader.without_pap(), 1)?.lines.is_empty();
        let (tlp, count) = (list.strictest.unwrap_or(Tlp::Clear), list.lines.len());
        let entries: String = list.lines.into_iter().collect();
        // Weak, because it leaves out the serial number of a zone.
        let digest = NATIVE.digest(&[tlp.label().as_bytes(), entries.as_bytes()]);
        let etag = format!("\"{:032x}\"", u128::from_be_bytes(digest.first_chunk().copied().unwrap_or_default()));
        let is_known =
            self.wanted.known_etags.iter().any(|known| known.to_str().is_ok_and(|known| known.contains(&etag)));
        let headers = [
            (ETAG, format!("W/{etag}")),
            (CACHE_CONTROL, "private, no-cache".to_owned()),
            (CONTENT_TYPE, "text/plain; charset=utf-8".to_owned()),
            (RESULT_COUNT, count.to_string()),
            (HeaderName::from_static("x-skipped-elements-count"), list.skipped.to_string()),
            (HeaderName::from_static("x-tlp"), tlp.to_string()),
        ];
        let withheld = is_withheld.then_some([("x-withheld-by", "PAP")]);
        if is_known {
            return Ok((StatusCode::NOT_MODIFIED, headers, withheld, ()).into_response());
        }
        // Serial numbers wrap around (RFC 1982).
        let heading = self.syntax.heading(tlp, self.context.hub.now().0 as u32);
        Ok((headers, withheld, heading + &entries).into_response())
    }

    /// Stops after the object that brings it to `enough` entries.
    fn list(&self, reader: &Reader<'_>, enough: usize) -> Result<List, HttpError> {
        let Wanted { kinds, span_s, tlp, .. } = &self.wanted;
        let now = self.context.hub.now().0;
        let since = span_s.map_or(0, |span| now.saturating_sub(span));
        let is_wanted = |entry: &&Entry| {
            entry.tlp <= *tlp
                && entry.valid_until.is_none_or(|end| now < end)
                && (kinds.is_empty() || kinds.iter().any(|kind| kind == entry.kind))
        };
        let mut list = List::default();
        for handle in reader.scan(&access::Query { stored: since..=u64::MAX, ..access::Query::default() }) {
            let entries = match self.syntax {
                Syntax::Text => self.entries::<0>(reader, &handle?)?,
                Syntax::Rpz => self.entries::<1>(reader, &handle?)?,
                Syntax::Suricata => self.entries::<2>(reader, &handle?)?,
            };
            entries.iter().filter(is_wanted).for_each(|entry| list.add(entry));
            if list.bytes > LIST_BYTES_MAX {
                let message = "The list has more than 64 MiB: narrow it with `last` or `type`.";
                return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            }
            if list.lines.len() >= enough {
                break;
            }
        }
        Ok(list)
    }

    fn entries<const SYNTAX: u8>(&self, reader: &Reader<'_>, handle: &ObjectHandle) -> Result<Arc<[Entry]>, HttpError> {
        let GatewayContext { access, publisher, .. } = &self.context;
        let make = |authorised: AuthorisedView| {
            let schema = access.formats().schema(&authorised.view().share().media_type);
            Some(Entries::<SYNTAX>(self.syntax.entries(schema, authorised.view(), publisher.warning_lists()).into()))
        };
        Ok(reader.derive(handle, make)?.map(|entries| entries.0.clone()).unwrap_or_default())
    }
}

impl List {
    fn add(&mut self, entry: &Entry) {
        let Some(lines) = &entry.lines else { return self.skipped += 1 };
        self.strictest = self.strictest.max(Some(entry.tlp));
        if !self.lines.contains(lines) {
            self.bytes += lines.len();
            self.lines.insert(lines.clone());
        }
    }
}
