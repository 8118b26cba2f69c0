//! Lists of objects, of their manifest records and of their versions.

use std::collections::HashSet;

use axum::extract::State;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use cresset_gateway::HttpError;
use cresset_gateway::limits::{pad_latency, pad_search_latency};
use serde_json::{Value, json};
use tokio::time::Instant;
use utoipa::IntoParams;

use super::media::{TaxiiErrorResponses, TaxiiRequest, raw_json_response};
use super::{Server, TaxiiServerState, not_found_error};
use crate::read::{CollectionPage, PagedObject, TaxiiFilter, VersionFilter};
use crate::{ADDED_FIRST, ADDED_LAST, TAXII_MEDIA_TYPE};

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
pub(super) struct CollectionPathParams {
    /// Id or alias of the collection.
    #[param(example = "all")]
    collection: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
pub(super) struct ObjectPathParams {
    /// Id or alias of the collection.
    #[param(example = "all")]
    collection: String,
    /// STIX id of the object.
    id: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
struct TaxiiPagingParams {
    /// Only what was added after this time.
    added_after: Option<String>,
    /// Objects in a page: 1,000 by default, at most 10,000.
    limit: Option<usize>,
    /// The `next` of the previous page.
    next: Option<String>,
    /// `2.0` or `2.1`; both by default.
    #[param(rename = "match[spec_version]")]
    spec_version: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
pub(super) struct VersionMatchParams {
    /// `last`, `first`, `all` or timestamps, comma-separated. The default is `last`, and `all` for deleting.
    #[param(rename = "match[version]")]
    version: Option<String>,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Query)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
struct ObjectMatchParams {
    /// STIX ids, comma-separated.
    #[param(rename = "match[id]")]
    id: Option<String>,
    /// STIX types, comma-separated.
    #[param(rename = "match[type]")]
    type_name: Option<String>,
    /// `white` or `clear`, `green`, `amber`, `amber+strict` or `red`, comma-separated. The other match fields of the TAXII 2.1
    /// Interoperability Test Document are also supported; unknown fields are ignored.
    #[param(rename = "match[tlp]")]
    tlp: Option<String>,
}

/// Objects in the order in which they were added. Events and other formats are converted.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/objects/",
    tag = "TAXII",
    operation_id = "list",
    params(CollectionPathParams, TaxiiPagingParams, ObjectMatchParams, VersionMatchParams),
    responses((status = 200, description = "An envelope.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
pub(super) async fn list_objects(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    search_collection(&server, request, render_envelope).await
}

/// Lists the id, version and `date_added` of the collection's objects.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/manifest/",
    tag = "TAXII",
    operation_id = "manifest",
    params(CollectionPathParams, TaxiiPagingParams, ObjectMatchParams, VersionMatchParams),
    responses((status = 200, description = "A manifest.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
pub(super) async fn serve_manifest(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    let record = |found: PagedObject<'_>| {
        let id = &found.object.id;
        let added = found.added.to_string();
        let media_type = format!("application/stix+json;version={}", found.object.spec_version);
        json!({ "id": id, "date_added": added, "version": found.version(), "media_type": media_type }).to_string()
    };
    search_collection(&server, request, move |page| render_page(&page, "objects", page.objects().map(record))).await
}

/// One object.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/objects/{id}/",
    tag = "TAXII",
    operation_id = "one",
    params(ObjectPathParams, TaxiiPagingParams, VersionMatchParams),
    responses((status = 200, description = "An envelope.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
pub(super) async fn serve_object(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    let filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::last())?;
    respond_with_object(&server, request, filter, render_envelope).await
}

/// The versions of an object.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/objects/{id}/versions/",
    tag = "TAXII",
    operation_id = "versions",
    params(ObjectPathParams, TaxiiPagingParams),
    responses((status = 200, description = "A versions resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
pub(super) async fn list_object_versions(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    let mut filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::all())?;
    filter.versions = VersionFilter::all();
    let render = |page: CollectionPage| {
        let mut seen = HashSet::new();
        let versions = page.objects().map(|found| found.version()).filter(|version| seen.insert(version.clone()));
        render_page(&page, "versions", versions.map(|version| Value::from(version).to_string()))
    };
    respond_with_object(&server, request, filter, render).await
}

async fn search_collection(
    server: &TaxiiServerState,
    request: TaxiiRequest,
    render: impl FnOnce(CollectionPage) -> Response + Send + 'static,
) -> Result<Response, HttpError> {
    let started = Instant::now();
    let collection = server.find_collection(&request.caller, &request.collection)?;
    let filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::last())?;
    let response = server.read_and_render_page(request.caller, collection, filter, render).await;
    pad_search_latency(started).await;
    response
}

/// Looks up one object. If it exists but does not match the filter, the result is an empty page rather than 404.
async fn respond_with_object(
    server: &TaxiiServerState,
    request: TaxiiRequest,
    filter: TaxiiFilter,
    render: impl FnOnce(CollectionPage) -> Response + Send + 'static,
) -> Result<Response, HttpError> {
    let started = Instant::now();
    let collection = server.find_collection(&request.caller, &request.collection)?;
    let filter = TaxiiFilter { ids: [request.id.clone()].into(), ..filter };

    let render = |page: CollectionPage| (page.is_empty(), render(page));
    let (is_empty, response) = server.read_and_render_page(request.caller.clone(), collection, filter, render).await?;
    if is_empty && !server.has_object(&request).await? {
        pad_latency(started).await;
        return Err(not_found_error("object"));
    }
    Ok(response)
}

impl TaxiiServerState {
    /// Whether the caller sees any version of the object that a path names.
    pub(super) async fn has_object(&self, request: &TaxiiRequest) -> Result<bool, HttpError> {
        let any = TaxiiFilter::parse(None, VersionFilter::all())?;
        let filter = TaxiiFilter { ids: [request.id.clone()].into(), limit: 1, ..any };
        let collection = self.find_collection(&request.caller, &request.collection)?;
        self.read_and_render_page(request.caller.clone(), collection, filter, |page| !page.is_empty()).await
    }
}

fn render_envelope(page: CollectionPage) -> Response {
    render_page(&page, "objects", page.objects().map(|found| &found.object.json))
}

/// Renders a page with its JSON `items` under `key`, and headers that say when its first and last object were
/// added.
fn render_page(page: &CollectionPage, key: &str, items: impl Iterator<Item = impl AsRef<str>>) -> Response {
    let mut response = raw_json_response(StatusCode::OK, render_page_json(page, key, items));

    // An empty page reports the time at which the next one starts.
    let first = page.objects().next().map(|object| object.added).or(page.next);
    for (name, added) in [(ADDED_FIRST, first), (ADDED_LAST, page.last_added())] {
        let Some(added) = added else { continue };
        if let Ok(value) = HeaderValue::try_from(added.to_string()) {
            response.headers_mut().insert(name, value);
        }
    }
    response
}

/// Writes the body of a page. Omits `key` if there are no items, since TAXII forbids empty lists.
fn render_page_json(page: &CollectionPage, key: &str, items: impl Iterator<Item = impl AsRef<str>>) -> String {
    let mut json = match page.next_token() {
        Some(next) => format!(r#"{{"more":true,"next":"{next}""#),
        None => r#"{"more":false"#.to_owned(),
    };

    let opening = format!(r#","{key}":["#);
    for (number, item) in items.enumerate() {
        json.push_str(if number == 0 { &opening } else { "," });
        json.push_str(item.as_ref());
    }
    json.push_str(if page.is_empty() { "}" } else { "]}" });
    json
}
