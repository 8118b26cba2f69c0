//! Signed files and single rule files, as they were published.

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::http::header::{CACHE_CONTROL, CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use cresset_gateway::limits::{pad_latency, search_with_padded_latency};
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as_caller};
use cresset_hub::access::{CarriedMarkings, OutputTarget, Query, Reader, VisibleObject};
use cresset_interop::files::{FileKind, file_of};
use cresset_policy::ExportSurface;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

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
