//! The routes of the server: discovery, the API root, collections and their objects.
//!
//! It has one API root, `/taxii2/cti/`.

mod media;

use std::collections::HashSet;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::http::{HeaderMap, HeaderValue, StatusCode};
use axum::response::Response;
use cresset_gateway::accounts::StixVersion;
use cresset_gateway::body::read_body;
use cresset_gateway::limits::{KeyedSemaphore, pad_latency, pad_search_latency};
use cresset_gateway::{BaseUrl, Caller, GatewayContext, HttpError, HubInfo, read_as_caller};
use cresset_hub::access::Reader;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_hub::publish::request::PublishQuery;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::time::Instant;
use utoipa::IntoParams;
use utoipa_axum::router::{OpenApiRouter, UtoipaMethodRouter};
use utoipa_axum::routes;

use self::media::{TaxiiErrorResponses, TaxiiRequest, check_content_type, json_response, raw_json_response};
use crate::read::{
    Collection, CollectionPage, OUTPUT, PagedObject, StixReadSession, StixRepository, TaxiiFilter, VersionFilter,
};
use crate::write::{ENVELOPE_BYTES_MAX, Envelope, StatusResource, TaxiiStatusStore, TaxiiWriter};
use crate::{ADDED_FIRST, ADDED_LAST, TAXII_MEDIA_TYPE};

pub(crate) use self::media::ERROR_FORMAT;

type Server = State<Arc<TaxiiServerState>>;

/// Maximum envelopes processed concurrently. Each is held entirely in memory.
const UPLOADS_MAX: usize = 2;

pub(crate) struct TaxiiServerState {
    hub: HubInfo,
    pub(crate) repository: Arc<StixRepository>,
    writer: Arc<TaxiiWriter>,
    pub(crate) statuses: TaxiiStatusStore,
    uploads: Arc<Semaphore>,
    /// One transfer at a time for each organisation, so that its slow clients leave a permit for others.
    transfers: KeyedSemaphore<ObjectUuid>,
}

impl TaxiiServerState {
    pub(crate) fn new(context: &GatewayContext, library: Arc<StixRepository>, writer: Arc<TaxiiWriter>) -> Self {
        Self {
            hub: context.hub.clone(),
            repository: library,
            writer,
            statuses: TaxiiStatusStore::new(context),
            uploads: Arc::new(Semaphore::new(UPLOADS_MAX)),
            transfers: KeyedSemaphore::new(1),
        }
    }

    fn find_collection(&self, caller: &Caller, name: &str) -> Result<Collection, HttpError> {
        let found =
            Collection::list_for_account(caller, &self.hub).into_iter().find(|collection| collection.is_named(name));
        found.ok_or_else(|| not_found_error("collection"))
    }

    /// Reads one page of the STIX objects in a TAXII `collection` that match `filter` and that `caller` may see.
    /// Returns what `render` makes of the page. Both steps run on a blocking thread. Clients usually go on to the
    /// next pages, so their documents are loaded into the cache in the background.
    async fn read_and_render_page<T: Send + 'static>(
        &self,
        caller: Caller,
        collection: Collection,
        filter: TaxiiFilter,
        render: impl FnOnce(CollectionPage) -> T + Send + 'static,
    ) -> Result<T, HttpError> {
        let library = self.repository.clone();
        let account = caller.clone();
        let filter = TaxiiFilter { upgrades_to_2_1: caller.stix_version == Some(StixVersion::V21), ..filter };

        read_as_caller(&self.repository.access, caller, OUTPUT, move |reader| {
            let page = StixReadSession::new(&library, reader)?.serve_page(&collection, &filter)?;

            // Load the documents that follow `page` into the cache in the background, with the rights of `account`.
            for &slot in &page.to_prefetch {
                let library = library.clone();
                let access = library.access.clone();
                let account = account.clone();
                let prefetch = move |reader: &Reader<'_>| {
                    Ok(StixReadSession::new(&library, &reader.for_internal_use())?.prefetch_document(slot)?)
                };

                // Errors are ignored here, and surface when a page reaches that document.
                cresset_tasks::spawn(async move { read_as_caller(&access, account, OUTPUT, prefetch).await });
            }

            Ok(render(page))
        })
        .await
    }

    /// Whether the caller sees any version of the object that a path names.
    async fn has_object(&self, request: &TaxiiRequest) -> Result<bool, HttpError> {
        let any = TaxiiFilter::parse(None, VersionFilter::all())?;
        let filter = TaxiiFilter { ids: [request.id.clone()].into(), limit: 1, ..any };
        let collection = self.find_collection(&request.caller, &request.collection)?;
        self.read_and_render_page(request.caller.clone(), collection, filter, |page| !page.is_empty()).await
    }
}

fn not_found_error(what: &str) -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, format!("The {what} does not exist, or is not visible to this account."))
}

/// The specification ends every path with a slash. Some clients omit it, so each route has an undocumented alias without it.
pub(crate) fn routes() -> OpenApiRouter<Arc<TaxiiServerState>> {
    let all: [UtoipaMethodRouter<Arc<TaxiiServerState>>; 9] = [
        routes!(serve_discovery),
        routes!(serve_api_root),
        routes!(serve_collections),
        routes!(serve_collection),
        routes!(serve_manifest),
        routes!(list_objects, add_objects),
        routes!(serve_object, delete_object),
        routes!(list_object_versions),
        routes!(serve_request_status),
    ];

    let mut router = OpenApiRouter::new();
    for (schemas, paths, handlers) in all {
        for path in paths.paths.keys() {
            router = router.route(path.trim_end_matches('/'), handlers.clone());
        }
        router = router.routes((schemas, paths, handlers));
    }
    router
}

const API_ROOT: &str = "/taxii2/cti/";

/// Discovery: the one API root.
#[utoipa::path(get, path = "/taxii2/", tag = "TAXII", responses(
    (status = 200, description = "The discovery resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_discovery(State(server): Server, _: TaxiiRequest, base_url: BaseUrl) -> Response {
    // Not every client resolves a relative URL.
    let root = base_url.join(API_ROOT);
    let title = format!("Cresset hub {}", server.hub.name());
    json_response(StatusCode::OK, &json!({ "title": title, "default": root, "api_roots": [root] }))
}

/// The API root and its size limit.
#[utoipa::path(get, path = "/taxii2/cti/", tag = "TAXII", responses(
    (status = 200, description = "The API root resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_api_root(_: TaxiiRequest) -> Response {
    let title = "Shared threat intelligence";
    let root = json!({ "title": title, "versions": [TAXII_MEDIA_TYPE], "max_content_length": ENVELOPE_BYTES_MAX });
    json_response(StatusCode::OK, &root)
}

/// Lists the collections: one with all visible objects, one per TLP ceiling, and one per sharing group.
#[utoipa::path(get, path = "/taxii2/cti/collections/", tag = "TAXII", responses(
    (status = 200, description = "The collections resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses,
))]
async fn serve_collections(State(server): Server, TaxiiRequest { caller, .. }: TaxiiRequest) -> Response {
    let all = Collection::list_for_account(&caller, &server.hub);
    let collections: Vec<Value> = all.iter().map(|collection| collection_to_json(collection, &caller)).collect();
    json_response(StatusCode::OK, &json!({ "collections": collections }))
}

/// One collection.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/",
    tag = "TAXII",
    params(("collection" = String, Path, description = "The collection's id or alias.", example = "all")),
    responses((status = 200, description = "The collection resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn serve_collection(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    Ok(json_response(
        StatusCode::OK,
        &collection_to_json(&server.find_collection(&request.caller, &request.collection)?, &request.caller),
    ))
}

fn collection_to_json(collection: &Collection, caller: &Caller) -> Value {
    json!({
        "id": collection.id.to_string(),
        "title": collection.title,
        "alias": collection.alias,
        "can_read": true,
        "can_write": collection.is_writable_by(caller),
        "media_types": ["application/stix+json;version=2.1", "application/stix+json;version=2.0"],
    })
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
struct CollectionPathParams {
    /// Id or alias of the collection.
    #[param(example = "all")]
    collection: String,
}

#[derive(IntoParams)]
#[into_params(parameter_in = Path)]
#[expect(dead_code, reason = "only describes OpenAPI parameters and is never constructed")]
struct ObjectPathParams {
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
struct VersionMatchParams {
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
    params(CollectionPathParams, TaxiiPagingParams, ObjectMatchParams, VersionMatchParams),
    responses((status = 200, description = "An envelope.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn list_objects(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    search_collection(&server, request, render_envelope).await
}

/// Lists the id, version and `date_added` of the collection's objects.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/manifest/",
    tag = "TAXII",
    params(CollectionPathParams, TaxiiPagingParams, ObjectMatchParams, VersionMatchParams),
    responses((status = 200, description = "A manifest.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn serve_manifest(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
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
    params(ObjectPathParams, TaxiiPagingParams, VersionMatchParams),
    responses((status = 200, description = "An envelope.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn serve_object(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    let filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::last())?;
    respond_with_object(&server, request, filter, render_envelope).await
}

/// The versions of an object.
#[utoipa::path(
    get,
    path = "/taxii2/cti/collections/{collection}/objects/{id}/versions/",
    tag = "TAXII",
    params(ObjectPathParams, TaxiiPagingParams),
    responses((status = 200, description = "A versions resource.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn list_object_versions(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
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

fn render_envelope(page: CollectionPage) -> Response {
    render_page(&page, "objects", page.objects().map(|found| &found.object.json))
}

/// Renders a page with its JSON `items` under `key`, and headers that say when its first and last object were
/// added.
fn render_page(page: &CollectionPage, key: &str, items: impl Iterator<Item = impl AsRef<str>>) -> Response {
    // Omit `key` if there are no items, since TAXII forbids empty lists.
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

    let mut response = raw_json_response(StatusCode::OK, json);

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

/// Adds up to 50,000 objects and publishes them under policy, after an operator's review unless the account may publish. Invalid
/// objects and versions of other owners' objects are rejected individually. A new version with a stricter TLP withdraws the
/// organisation's earlier ones.
#[utoipa::path(
    post,
    path = "/taxii2/cti/collections/{collection}/objects/",
    tag = "TAXII",
    params(CollectionPathParams),
    request_body(content = Value, content_type = "application/taxii+json;version=2.1"),
    responses((status = 202, description = "The objects are stored, except for the failures.", content_type = TAXII_MEDIA_TYPE, body = StatusResource), TaxiiErrorResponses),
)]
async fn add_objects(
    State(server): Server,
    request: TaxiiRequest,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, HttpError> {
    // Refuse what we can before reading the body, which may be large.
    check_writable(&server, &request)?;
    check_content_type(&headers)?;

    // The body is an envelope, TAXII's list of STIX objects. Only a few may be in memory at once. Each organisation
    // sends one at a time, so that its slow clients cannot take all memory permits.
    let transfer_permit = server.transfers.get_or_create(request.caller.organisation.uuid).acquire_owned().await;
    let memory_permit = server.uploads.clone().acquire_owned().await;
    let body = read_body(body, ENVELOPE_BYTES_MAX).await?;
    drop(transfer_permit);

    let caller = request.caller;
    run_on_blocking_thread(move || {
        // Hold the permit until the write ends, even if the client disconnects.
        let _permit = memory_permit;
        let envelope = Envelope::parse(&body)?;
        if envelope.objects.is_empty() {
            return Err(HttpError::bad_request("invalid envelope: it has no `objects`"));
        }

        // `None`: objects without a sharing label get no default from this route.
        let terms = PublishQuery { source: Some(caller.source()), ..PublishQuery::default() };
        let receipt = server.writer.publish_or_submit_envelope(&caller, &envelope, &terms)?;

        // Store the outcome as a status resource, which the client can poll while objects are pending.
        Ok(json_response(StatusCode::ACCEPTED, &server.statuses.store_receipt_and_build_status(caller.id, receipt)?))
    })
    .await
}

/// Returns the status of a request with which this account added objects in the last seven days.
#[utoipa::path(
    get,
    path = "/taxii2/cti/status/{id}/",
    tag = "TAXII",
    params(("id" = String, Path, description = "Id of the status.")),
    responses((status = 200, description = "The status resource.", content_type = TAXII_MEDIA_TYPE, body = StatusResource), TaxiiErrorResponses),
)]
async fn serve_request_status(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    run_on_blocking_thread(move || {
        let status =
            request.id.parse().map_or(Ok(None), |id| server.statuses.load_current_status(request.caller.id, id))?;
        Ok(json_response(StatusCode::OK, &status.ok_or_else(|| not_found_error("status"))?))
    })
    .await
}

/// Withdraws an object that the account's organisation has added, at every hub. The other objects of its envelope are added again, under
/// the same review as any write.
#[utoipa::path(
    delete,
    path = "/taxii2/cti/collections/{collection}/objects/{id}/",
    tag = "TAXII",
    params(ObjectPathParams, VersionMatchParams),
    responses((status = 200, description = "The object was withdrawn.", content_type = TAXII_MEDIA_TYPE, body = Value), TaxiiErrorResponses),
)]
async fn delete_object(State(server): Server, request: TaxiiRequest) -> Result<Response, HttpError> {
    check_writable(&server, &request)?;
    let started = Instant::now();
    let shared = server.clone();
    let caller = request.caller.clone();
    let mut filter = TaxiiFilter::parse(request.query.as_deref(), VersionFilter::all())?;
    filter.ids = [request.id.clone()].into();

    let conflict = |error: ServiceError| match error.kind {
        ErrorKind::Invalid => HttpError::new(StatusCode::CONFLICT, error.message),
        _ => error.into(),
    };
    if run_on_blocking_thread(move || shared.writer.delete_own_versions(&caller, &filter).map_err(conflict)).await? {
        return Ok(raw_json_response(StatusCode::OK, "{}".to_owned()));
    }

    let error = match server.has_object(&request).await? {
        true => HttpError::forbidden("This account's organisation has not added that version over TAXII."),
        false => not_found_error("object"),
    };
    pad_latency(started).await;
    Err(error)
}

/// Runs `work` on a blocking thread, and finishes it even if the client disconnects.
async fn run_on_blocking_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    cresset_tasks::spawn_blocking(work).await.map_err(|error| HttpError::internal(&error))?
}

fn check_writable(server: &TaxiiServerState, request: &TaxiiRequest) -> Result<(), HttpError> {
    if server.find_collection(&request.caller, &request.collection)?.is_writable_by(&request.caller) {
        return Ok(());
    }
    Err(HttpError::forbidden(match request.caller.may_write() {
        true => "This collection is read-only. Write to `all`: markings decide where else an object appears.",
        false => "This account is read-only. The hub's operator can allow it to contribute or publish.",
    }))
}
