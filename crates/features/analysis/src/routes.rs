//! The HTTPS routes. Search terms are sent by POST to keep them out of URLs, histories and proxy logs.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::header::{CONTENT_DISPOSITION, CONTENT_TYPE};
use axum::http::{HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use cresset_gateway::limits::{pad_latency, pad_search_latency};
use cresset_gateway::{Caller, GatewayContext, HttpError, HubFeature, NavEntry, RESULT_COUNT, read_as_caller};
use cresset_hub::access::{OutputTarget, Reader};
use serde::Serialize;
use tokio::time::Instant;
use utoipa::openapi::OpenApi;
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use crate::body::{REQUEST_BYTES_MAX, read_json};
use crate::error::AnalysisError;
use crate::export::{LayerRequest, ResultExportFormat, build_attack_navigator_layer, select_output_target};
use crate::lookup::{LIST_BYTES_MAX, LookupRequest, LookupTable, look_up_values};
use crate::profile::{ProfileRequest, SubjectProfile, build_profile};
use crate::related::{RelatedObjects, find_related};
use crate::search::{SearchPage, SearchRequest, search};
use crate::{control, pages};

type Context = State<GatewayContext>;
type Reply<T> = Result<Json<T>, HttpError>;

/// The analysis feature's routes and pages.
pub struct AnalysisGateway {
    context: GatewayContext,
}

impl AnalysisGateway {
    /// Creates the feature for a running hub.
    pub fn new(context: &GatewayContext) -> Self {
        Self { context: context.clone() }
    }

    /// Returns the OpenAPI description of the routes. Needs no running hub.
    pub fn describe_api() -> OpenApi {
        build_router().into_openapi()
    }
}

impl HubFeature for AnalysisGateway {
    fn routes(self: Arc<Self>) -> OpenApiRouter {
        build_router().with_state(self.context.clone())
    }

    fn pages(self: Arc<Self>) -> Router {
        pages::routes()
    }

    fn navigation(&self) -> &[NavEntry] {
        &[pages::SEARCH]
    }

    fn styles(&self) -> &'static str {
        concat!(
            include_str!("../assets/pivot.css"),
            include_str!("../assets/entity.css"),
            include_str!("../assets/search.css")
        )
    }

    fn control_routes(self: Arc<Self>) -> Router {
        control::routes(self.context.clone())
    }
}

fn build_router() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new()
        .routes(routes!(search_objects))
        .routes(routes!(look_up_value_list))
        .routes(routes!(show_subject_profile))
        .routes(routes!(export_navigator_layer))
        .routes(routes!(list_related_objects))
        .merge(crate::saved::build_router())
}

/// Finds objects of every format by words, values, topics and filters.
///
/// In CSV, the header `X-Next-Cursor` has the cursor of the next page.
#[utoipa::path(
    post,
    path = "/search/objects",
    tag = "Search",
    request_body = SearchRequest,
    responses((status = 200, description = "A page of hits.", content((SearchPage = "application/json"), (String = "text/csv")))),
    extensions(("x-only-reads" = json!(true)))
)]
async fn search_objects(State(context): Context, caller: Caller, body: Body) -> Result<Response, HttpError> {
    let request: SearchRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    let export = request.export;
    let page = run_query(context, caller, export, move |context, reader| {
        search(context, &reader.with_red_if(export.is_none()), &request)
    })
    .await?;
    let mut response = build_response(&page, export, SearchPage::to_csv);
    response.headers_mut().insert(RESULT_COUNT, page.hits.len().into());
    if let Some(next) = page.next.as_deref().and_then(|next| HeaderValue::from_str(next).ok()) {
        response.headers_mut().insert("x-next-cursor", next);
    }
    Ok(response)
}

/// Looks up as many as 10,000 values, and reports which are known, from where and since when.
#[utoipa::path(
    post,
    path = "/search/values",
    tag = "Search",
    request_body = LookupRequest,
    responses((status = 200, description = "A row for each value.", content((LookupTable = "application/json"), (String = "text/csv")))),
    extensions(("x-only-reads" = json!(true)))
)]
async fn look_up_value_list(State(context): Context, caller: Caller, body: Body) -> Result<Response, HttpError> {
    // Allow twice the size, because JSON escapes a line break or backslash as two bytes.
    let request: LookupRequest = read_json(body, 2 * LIST_BYTES_MAX).await?;
    let export = request.export;
    let table = run_query(context, caller, export, move |context, reader| {
        look_up_values(context, &reader.with_red_if(export.is_none()), &request)
    })
    .await?;
    Ok(build_response(&table, export, LookupTable::to_csv))
}

/// Returns the profile of a value, tag or topic: its reporters, sightings, score, and co-occurring values and topics.
#[utoipa::path(
    post,
    path = "/search/profile",
    tag = "Search",
    request_body = ProfileRequest,
    responses((status = 200, description = "The profile. It is also returned if no object matches.", body = SubjectProfile)),
    extensions(("x-only-reads" = json!(true)))
)]
async fn show_subject_profile(State(context): Context, caller: Caller, body: Body) -> Reply<SubjectProfile> {
    let request: ProfileRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_query(context, caller, None, move |context, reader| build_profile(context, reader, &request)).await?))
}

/// Exports the techniques of an actor, malware or campaign as a layer of the ATT&CK Navigator.
#[utoipa::path(
    post,
    path = "/search/layer",
    tag = "Search",
    request_body = LayerRequest,
    responses((status = 200, description = "The layer, in format 4.5. Its description begins with its TLP label.", body = Object)),
    extensions(("x-only-reads" = json!(true)))
)]
async fn export_navigator_layer(State(context): Context, caller: Caller, body: Body) -> Reply<serde_json::Value> {
    let request: LayerRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(
        run_query(context, caller, Some(ResultExportFormat::Json), move |context, reader| {
            build_attack_navigator_layer(context, reader, &request)
        })
        .await?,
    ))
}

/// Finds the objects that share rare values, actors, campaigns or malware with the given object, with the reasons for each.
#[utoipa::path(
    get,
    path = "/search/related/{uuid}",
    tag = "Search",
    params(("uuid" = String, Path, description = "UUID of the object")),
    responses((status = 200, description = "The 20 highest-scoring related objects.", body = RelatedObjects))
)]
async fn list_related_objects(
    State(context): Context,
    caller: Caller,
    Path(uuid): Path<String>,
) -> Reply<RelatedObjects> {
    let access = context.access.clone();
    let started = Instant::now();
    let read = move |reader: &Reader<'_>| Ok(find_related(&context, reader, &uuid)?);
    let Some(found) = read_as_caller(&access, caller, OutputTarget::INTERACTIVE, read).await? else {
        pad_latency(started).await;
        return Err(HttpError::new(StatusCode::NOT_FOUND, "There is no such object."));
    };
    pad_search_latency(started).await;
    Ok(Json(found))
}

/// Runs a query as the caller. Pads the response time, which would otherwise reveal that hidden objects matched.
async fn run_query<T: Send + 'static>(
    context: GatewayContext,
    caller: Caller,
    export: Option<ResultExportFormat>,
    query: impl FnOnce(&GatewayContext, &Reader<'_>) -> Result<T, AnalysisError> + Send + 'static,
) -> Result<T, HttpError> {
    let access = context.access.clone();
    let started = Instant::now();
    let found =
        read_as_caller(&access, caller, select_output_target(export), move |reader| Ok(query(&context, reader)?))
            .await?;
    pad_search_latency(started).await;
    Ok(found)
}

fn build_response<T: Serialize>(result: &T, export: Option<ResultExportFormat>, to_csv: fn(&T) -> String) -> Response {
    match export {
        None => Json(result).into_response(),
        Some(ResultExportFormat::Json) => {
            ([(CONTENT_DISPOSITION, "attachment; filename=\"search.json\"")], Json(result)).into_response()
        }
        Some(ResultExportFormat::Csv) => {
            let name = (CONTENT_DISPOSITION, "attachment; filename=\"search.csv\"");
            ([(CONTENT_TYPE, "text/csv; charset=utf-8"), name], to_csv(result)).into_response()
        }
    }
}
