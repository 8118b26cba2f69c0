//! Signed files and single rule files as they were published, and all hubs' Sigma and YARA rules merged into one rule
//! set each.
//!
//! Policy treats rule sets as feeds, not block lists: searching files and logs is invisible to an attacker, so PAP
//! allows it.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as_caller};
use cresset_hub::access::{AuthorisedView, CarriedMarkings, Memo, OutputTarget, Query, Reader, VisibleObject};
use cresset_hub::publish::submit::parse_intake_options;
use cresset_interop::files::{CheckedFile, FileKind, RuleSet, file_of};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::units::Units;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

/// The kind of output that policy is asked to allow for files and rule sets.
pub(crate) const OUTPUT: OutputTarget = OutputTarget::for_machine(ExportSurface::Feed, CarriedMarkings::None);
const KINDS: [FileKind; 3] = [FileKind::File, FileKind::Sigma, FileKind::Yara];

/// A file that the caller sees.
#[derive(Serialize, ToSchema)]
pub(crate) struct ListedFile {
    uuid: String,
    version: u64,
    /// `file`, `sigma` or `yara`.
    format: &'static str,
    /// The shortened title; `null` if policy withholds it.
    title: Option<String>,
}

/// The signed files and rule files.
#[utoipa::path(get, path = "/feeds/files", tag = "Rules and files", responses(
    (status = 200, description = "The files, sorted by format and UUID.", body = Vec<ListedFile>)
))]
pub(crate) async fn list(context: State<GatewayContext>, caller: Caller) -> Result<Json<Vec<ListedFile>>, HttpError> {
    search_with_padded_latency(read_as_caller(&context.access, caller, OUTPUT, list_visible_files)).await.map(Json)
}

fn list_visible_files(reader: &Reader<'_>) -> Result<Vec<ListedFile>, HttpError> {
    let mut files = Vec::new();
    for kind in KINDS {
        for listed in reader.list(&Query { format: Some(kind.media_type().to_owned()), ..Query::default() }) {
            let VisibleObject { handle, grant } = listed?;
            let title = reader.describe_and_log_red_read(&handle, &grant)?.title.map(str::to_owned);
            let uuid = handle.object.uuid.hyphenated();
            files.push(ListedFile { uuid, version: handle.object.version.0, format: kind.name(), title });
        }
    }
    Ok(files)
}

/// Downloads one file unchanged. Rules that the caller may not see are removed from a rule file.
///
/// `X-TLP` has its strictest label.
#[utoipa::path(get, path = "/feeds/files/{uuid}", tag = "Rules and files",
    params(("uuid" = String, Path, description = "The UUID of its object.")),
    responses(
        (status = 200, description = "The file.", content_type = "application/octet-stream", body = String),
        (status = 404, description = "There is no such file that the caller may see.")
    )
)]
pub(crate) async fn download(
    State(context): State<GatewayContext>,
    caller: Caller,
    Path(uuid): Path<String>,
) -> Result<Response, HttpError> {
    let started = Instant::now();
    let Some((file, tlp)) =
        read_as_caller(&context.access, caller, OUTPUT, move |reader| read_visible_file(reader, &uuid)).await?
    else {
        pad_latency(started).await;
        return Err(HttpError::new(StatusCode::NOT_FOUND, "There is no such file."));
    };
    // The content is untrusted, so browsers must not render or run it.
    let headers = [
        (CONTENT_TYPE, "application/octet-stream"),
        (CONTENT_DISPOSITION, "attachment"),
        (CACHE_CONTROL, "private, no-cache"),
    ];
    Ok((headers, [("x-tlp", tlp.label())], file).into_response())
}

fn read_visible_file(reader: &Reader<'_>, uuid: &str) -> Result<Option<(Vec<u8>, Tlp)>, HttpError> {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(uuid) else { return Ok(None) };
    for kind in KINDS {
        if let Some(authorised) = reader.with_current_policy().restrict_to_format(kind.media_type()).get(&uuid)? {
            let units = authorised.view().units();
            return Ok(file_of(kind, units).zip(units.markings().map(|marking| marking.tlp).max()));
        }
    }
    Ok(None)
}

/// Maximum total size of the files in a rule set.
const SET_BYTES_MAX: usize = 64 << 20;
/// Maximum number of omitted files that a set names in comments.
const NAMED_MAX: usize = 1_000;
/// Replaces the country of a hub that has left. It is longer than any country code, so size estimates use it too.
const FORMER_MEMBER: &str = "a former member";

#[derive(Debug, Deserialize, IntoParams)]
#[serde(deny_unknown_fields)]
#[into_params(parameter_in = Query)]
struct RuleSetParams {
    /// Nothing stricter than this label, for example `green`.
    tlp: Option<String>,
    /// The external variables and extra modules that your YARA scanner provides, for example `filename,filepath,magic`. Rules that
    /// need only these are included.
    define: Option<String>,
    /// Include all YARA rules that need external variables or extra modules. Your scanner must then provide all of them.
    externals: Option<bool>,
}

/// A validated rule file, once for each TLP label in it (say, only its GREEN rules, then GREEN and AMBER), with the most bytes that
/// each variant adds to a rule set. Cached, so that a file is not opened and validated for every download.
struct RuleFileVariants(Vec<(usize, CheckedFile)>);

impl RuleFileVariants {
    fn from_view(kind: FileKind, authorised: &AuthorisedView) -> Self {
        let all = authorised.view().units();
        let up_to = |ceiling: Tlp| {
            let units: Units =
                all.iter().filter(|unit| unit.marking.tlp <= ceiling).map(|included| included.into_owned()).collect();
            let file = CheckedFile::new(kind, &units);
            (RuleSet::bytes_max(kind, FORMER_MEMBER, &file), file)
        };
        let labels: BTreeSet<Tlp> = all.markings().map(|marking| marking.tlp).collect();
        Self(labels.into_iter().map(up_to).collect())
    }

    /// Returns the size and content of the variant with the most rules that has no label above `ceiling`.
    fn find_largest_within_ceiling(&self, ceiling: Tlp) -> Option<&(usize, CheckedFile)> {
        self.0.iter().rfind(|(_, file)| file.tlp() <= ceiling)
    }
}

impl Memo for RuleFileVariants {
    fn heap_bytes(&self) -> usize {
        self.0.iter().map(|(_, file)| size_of::<(usize, CheckedFile)>() + file.bytes()).sum()
    }
}

/// All YARA rules as one file.
///
/// A rule with a duplicate name gets a suffix. Wildcards and global rules apply only to their original file. A rule that YARA or
/// YARA-X would reject is replaced by a comment with the reason. `X-TLP` has the strictest label.
#[utoipa::path(get, path = "/feeds/rules/yara", tag = "Rules and files", params(RuleSetParams), responses(
    (status = 200, description = "Rules with their comments and licences.", content_type = "text/plain", body = String),
    (status = 401, description = "A Basic challenge: the request has no credentials.")
))]
pub(crate) async fn serve_yara_rules(
    context: State<GatewayContext>,
    caller: Caller,
    uri: Uri,
) -> Result<Response, HttpError> {
    serve_rule_set(context.0, caller, &uri, FileKind::Yara).await
}

/// All Sigma rules as one file of YAML documents.
///
/// A duplicate id or name is replaced, also in its file's correlations and filters. `X-TLP` has the strictest label.
#[utoipa::path(get, path = "/feeds/rules/sigma", tag = "Rules and files", params(RuleSetParams), responses(
    (status = 200, description = "Rules with their comments and licences.", content_type = "text/plain", body = String),
    (status = 401, description = "A Basic challenge: the request has no credentials.")
))]
pub(crate) async fn serve_sigma_rules(
    context: State<GatewayContext>,
    caller: Caller,
    uri: Uri,
) -> Result<Response, HttpError> {
    serve_rule_set(context.0, caller, &uri, FileKind::Sigma).await
}

async fn serve_rule_set(
    context: GatewayContext,
    caller: Caller,
    uri: &Uri,
    kind: FileKind,
) -> Result<Response, HttpError> {
    let parameters = axum::extract::Query::<RuleSetParams>::try_from_uri(uri);
    let RuleSetParams { tlp, define, externals } =
        parameters.map_err(|error| HttpError::bad_request(error.body_text()))?.0;

    let ceiling = parse_intake_options(tlp.as_deref(), None)?.label.unwrap_or(Tlp::Red);
    let defined = define.as_deref().unwrap_or_default().split(',').map(str::trim);
    let set = RuleSet::new(kind, externals == Some(true)).with_defined(defined);

    let access = context.access.clone();
    let written =
        read_as_caller(&access, caller, OUTPUT, move |reader| render_rule_set(&context, reader, kind, set, ceiling));
    let (text, strictest) = search_with_padded_latency(written).await?;

    let headers = [(CONTENT_TYPE, "text/plain; charset=utf-8"), (CACHE_CONTROL, "private, no-cache")];
    Ok((headers, [("x-tlp", strictest.label())], text).into_response())
}

/// Merges all detection rule files of one `kind` (Sigma or YARA) that the reader may see into one text, which a
/// scanner can load. Rules with a stricter sharing label (TLP) than `ceiling` are left out. Returns the text, and
/// the strictest label in it.
fn render_rule_set(
    context: &GatewayContext,
    reader: &Reader<'_>,
    kind: FileKind,
    mut set: RuleSet,
    ceiling: Tlp,
) -> Result<(String, Tlp), HttpError> {
    let query = Query { format: Some(kind.media_type().to_owned()), ..Query::default() };
    let mut handles = reader.scan_candidates(&query).collect::<Result<Vec<_>, _>>()?;
    // Oldest first, so that a new file does not take the name of a rule that is in use.
    handles.sort_by_key(|handle| handle.stored);

    let load_variants = |handle| reader.derive_cached(handle, |view| Some(RuleFileVariants::from_view(kind, &view)));

    // The first pass only measures the files: together they may be far too large to keep in memory.
    let mut sizes = Vec::new();
    for handle in handles.iter().take_while(|_| !reader.is_cancelled()) {
        let Some(variants) = load_variants(handle)? else { continue };
        let Some((bytes, file)) = variants.find_largest_within_ceiling(ceiling) else { continue };
        sizes.push((handle.origin, file.digest(), *bytes));
    }

    // If not all fit, each publishing hub gets an equal share of the space.
    let included = select_fitting_files(sizes, SET_BYTES_MAX);

    // The second pass writes each file, with the country that it came from.
    let membership = context.publisher.membership().snapshot();
    let mut text = String::new();
    let mut strictest = Tlp::Clear;
    let mut omissions_named = 0;
    for handle in handles.iter().take_while(|_| !reader.is_cancelled()) {
        // Append as much of the file as the reader may see up to `ceiling`. One that does not fit is replaced by a
        // comment that names it, so that the user sees what is missing.
        let origin = membership.roster.hub(&handle.origin).map_or(FORMER_MEMBER, |hub| hub.country.as_str());
        let Some(variants) = load_variants(handle)? else { continue };
        let Some((_, file)) = variants.find_largest_within_ceiling(ceiling) else { continue };

        // Every read of the most sensitive data (TLP:RED) must be logged. `file` may come from a cache, so open the
        // stored object, which logs the read. Skip the file if it is no longer readable.
        if file.tlp() == Tlp::Red && reader.open(handle)?.is_none() {
            continue;
        }

        // Render the rules, or else a note. The notes are limited too, so that they cannot bloat the set.
        let uuid = handle.object.uuid;
        let added = if included.contains(&file.digest()) {
            set.add_checked(uuid, origin, file)
        } else if omissions_named < NAMED_MAX {
            omissions_named += 1;
            set.note(&format!("object {} from {origin}", uuid.hyphenated()), "does not fit into 64 MiB")
        } else {
            continue;
        };

        // The set is labelled like the strictest file that contributes to it.
        if !added.is_empty() {
            strictest = strictest.max(file.tlp());
        }
        text.push_str(&added);
    }

    Ok((text, strictest))
}

/// Selects the files, given as (origin, digest, size), that fit into `room` bytes. Each origin gets an equal share, filled with its
/// smallest files first, so that no hub crowds out another.
fn select_fitting_files(mut files: Vec<(HubId, [u8; 32], usize)>, mut room: usize) -> BTreeSet<[u8; 32]> {
    files.sort_by_key(|(_, _, bytes)| *bytes);
    let mut totals = BTreeMap::<HubId, usize>::new();
    let mut by_running_total = BTreeSet::new();
    let mut selected = BTreeSet::new();
    for (origin, digest, bytes) in files {
        let total = totals.entry(origin).or_default();
        *total += bytes;
        by_running_total.insert((*total, digest, bytes));
    }

    for (_, digest, bytes) in by_running_total {
        if bytes <= room && selected.insert(digest) {
            room -= bytes;
        }
    }
    selected
}
