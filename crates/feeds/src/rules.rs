//! Sigma and YARA rules of all hubs as one rule set each. They search files and logs, which an attacker cannot notice and PAP
//! therefore allows, so policy is asked as for a feed.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::pad_search;
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as};
use cresset_hub::access::{AuthorisedView, Memo, Query, Reader};
use cresset_hub::publish::submit::options;
use cresset_interop::files::{CheckedFile, FileKind, RuleSet};
use cresset_policy::Surface;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;
use serde::Deserialize;
use tokio::time::Instant;
use utoipa::IntoParams;

/// Largest rule set.
const SET_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
pub(crate) struct Parameters {
    /// Nothing stricter than this label, for example `green`.
    tlp: Option<String>,
    /// The external variables and further modules that your YARA scanner has, for example `filename,filepath,magic`. Adds the
    /// rules that need no others.
    define: Option<String>,
    /// Also YARA rules that need any external variable or further module. The set then loads only if your scanner has all of them.
    externals: Option<bool>,
}

/// A rule file as a grant shows it, once for each label that `tlp` can cut it at, the strictest last. It is cached, so that a file
/// is opened and checked once and not for each download.
struct Checked(Vec<CheckedFile>);

impl Checked {
    fn of(kind: FileKind, authorised: &AuthorisedView) -> Self {
        let all = authorised.view().units();
        let up_to = |ceiling: Tlp| {
            let units: Units =
                all.iter().filter(|unit| unit.marking.tlp <= ceiling).map(|it| it.into_owned()).collect();
            CheckedFile::new(kind, &units)
        };
        let labels: BTreeSet<Tlp> = all.markings().map(|marking| marking.tlp).collect();
        Self(labels.into_iter().map(up_to).collect())
    }
}

impl Memo for Checked {
    fn bytes(&self) -> usize {
        self.0.iter().map(|file| size_of::<CheckedFile>() + file.bytes()).sum()
    }
}

/// All YARA rules as one file.
///
/// A rule whose name is taken gets a suffix. Wildcards and global rules count only for the file that they came in. A rule that
/// YARA or YARA-X would refuse is replaced by a comment that says why. `X-TLP` has the strictest label.
#[utoipa::path(get, path = "/feeds/rules/yara", tag = "Rules and files", params(Parameters), responses(
    (status = 200, description = "Rules with their comments and licences.", content_type = "text/plain", body = String)
))]
pub(crate) async fn yara(context: State<GatewayContext>, caller: Caller, uri: Uri) -> Result<Response, HttpError> {
    serve(context.0, caller, &uri, FileKind::Yara).await
}

/// All Sigma rules as one file of YAML documents.
///
/// An id or name that is taken is replaced, also in the correlations and filters of its file. `X-TLP` has the strictest label.
#[utoipa::path(get, path = "/feeds/rules/sigma", tag = "Rules and files", params(Parameters), responses(
    (status = 200, description = "Rules with their comments and licences.", content_type = "text/plain", body = String)
))]
pub(crate) async fn sigma(context: State<GatewayContext>, caller: Caller, uri: Uri) -> Result<Response, HttpError> {
    serve(context.0, caller, &uri, FileKind::Sigma).await
}

async fn serve(context: GatewayContext, caller: Caller, uri: &Uri, kind: FileKind) -> Result<Response, HttpError> {
    let parameters = axum::extract::Query::<Parameters>::try_from_uri(uri);
    let Parameters { tlp, define, externals } =
        parameters.map_err(|error| HttpError::bad_request(error.body_text()))?.0;
    // In a query string, `+` is a space.
    let ceiling = options(tlp.map(|name| name.replace(' ', "+")).as_deref(), None)?.label.unwrap_or(Tlp::Red);
    let defined = define.as_deref().unwrap_or_default().split(',').map(str::trim);
    let set = RuleSet::new(kind, externals == Some(true)).with_defined(defined);
    let (started, access) = (Instant::now(), context.access.clone());
    let written =
        read_as(&access, caller, Surface::Feed, move |reader| write(&context, reader, kind, set, ceiling)).await;
    pad_search(started).await;
    let (text, strictest) = written?;
    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CACHE_CONTROL, "private, no-cache")];
    Ok((headers, [("x-tlp", strictest.label())], text).into_response())
}

fn write(
    context: &GatewayContext,
    reader: &Reader<'_>,
    kind: FileKind,
    mut set: RuleSet,
    ceiling: Tlp,
) -> Result<(String, Tlp), HttpError> {
    let query = Query { format: Some(kind.media_type().to_owned()), ..Query::default() };
    let mut handles = reader.scan(&query).collect::<Result<Vec<_>, _>>()?;
    // Oldest first, so that a new file does not take the name of a rule that is in use.
    handles.sort_by_key(|handle| handle.stored);
    let (membership, mut text, mut strictest) = (context.publisher.membership.snapshot(), String::new(), Tlp::Clear);
    for handle in handles.iter().take_while(|_| !reader.is_cancelled()) {
        let Some(checked) = reader.derive(handle, |view| Some(Checked::of(kind, &view)))? else { continue };
        let Some(file) = checked.0.iter().rfind(|file| file.tlp() <= ceiling) else { continue };
        // Each read of TLP:RED is logged, also that of a cached file.
        if file.tlp() == Tlp::Red && reader.open(handle)?.is_none() {
            continue;
        }
        let origin = membership.roster.hub(&handle.origin).map_or("a former member", |hub| hub.country.as_str());
        let added = set.add_checked(handle.object.uuid, origin, file);
        if text.len() + added.len() > SET_BYTES_MAX {
            let message =
                "The rule set has more than 64 MiB: narrow it with `tlp`, or fetch single files from /feeds/files.";
            return Err(HttpError::new(StatusCode::PAYLOAD_TOO_LARGE, message));
        }
        if !added.is_empty() {
            strictest = strictest.max(file.tlp());
        }
        text.push_str(&added);
    }
    Ok((text, strictest))
}
