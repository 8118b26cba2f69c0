//! Saved searches, which belong to one account, and their HTTPS routes.
//!
//! No hit is stored. A search runs whenever its owner looks, with the rights that the owner has then.

mod service;
mod store;

use axum::Json;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use cresset_gateway::limits::search_with_padded_latency;
use cresset_gateway::{Caller, GatewayContext, HttpError, read_as_caller};
use cresset_hub::access::{OutputTarget, Reader};
use utoipa_axum::router::OpenApiRouter;
use utoipa_axum::routes;

use self::service::{MarkReadRequest, SavedSearchList};
use crate::body::{REQUEST_BYTES_MAX, read_json};

pub use self::service::{SaveRequest, SavedSearch, SavedSearches};

type Context = State<GatewayContext>;
type Reply<T> = Result<Json<T>, HttpError>;

pub(crate) fn build_router() -> OpenApiRouter<GatewayContext> {
    OpenApiRouter::new()
        .routes(routes!(list_saved_searches, save_search))
        .routes(routes!(delete_saved_search))
        .routes(routes!(mark_hits_read))
}

/// Lists the account's saved searches, each with the new hits that the account may see now.
#[utoipa::path(
    get,
    path = "/search/saved",
    tag = "Search",
    responses((status = 200, description = "The saved searches.", body = SavedSearchList))
)]
async fn list_saved_searches(State(context): Context, caller: Caller) -> Reply<SavedSearchList> {
    let searches = run_as_caller(&context, caller, |saved, reader| Ok(saved.list_with_new_hits(reader)?)).await?;
    Ok(Json(SavedSearchList { searches }))
}

/// Saves a search for the account, or watches an actor.
#[utoipa::path(
    post,
    path = "/search/saved",
    tag = "Search",
    request_body = SaveRequest,
    responses((status = 200, description = "The saved search.", body = SavedSearch))
)]
async fn save_search(State(context): Context, caller: Caller, body: Body) -> Reply<SavedSearch> {
    let request: SaveRequest = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(run_as_caller(&context, caller, move |saved, reader| Ok(saved.save(reader, &request)?)).await?))
}

/// Marks the new hits of a saved search as read.
#[utoipa::path(
    post,
    path = "/search/saved/{id}/read",
    tag = "Search",
    params(("id" = String, Path, description = "Id of the saved search")),
    request_body = MarkReadRequest,
    responses((status = 200, description = "The saved search, with the hits that are still new.", body = SavedSearch))
)]
async fn mark_hits_read(
    State(context): Context,
    caller: Caller,
    Path(id): Path<String>,
    body: Body,
) -> Reply<SavedSearch> {
    let MarkReadRequest { up_to } = read_json(body, REQUEST_BYTES_MAX).await?;
    let marked =
        run_as_caller(&context, caller, move |saved, reader| Ok(saved.mark_read(reader, &id, &up_to)?)).await?;
    marked.map(Json).ok_or_else(not_found_error)
}

/// Deletes a saved search.
#[utoipa::path(
    delete,
    path = "/search/saved/{id}",
    tag = "Search",
    params(("id" = String, Path, description = "Id of the saved search")),
    responses((status = 204, description = "It is deleted."))
)]
async fn delete_saved_search(
    State(context): Context,
    caller: Caller,
    Path(id): Path<String>,
) -> Result<StatusCode, HttpError> {
    let existed =
        run_as_caller(&context, caller, move |saved, reader| Ok(saved.delete(&reader.principal().account, &id)?))
            .await?;
    existed.then_some(StatusCode::NO_CONTENT).ok_or_else(not_found_error)
}

async fn run_as_caller<T: Send + 'static>(
    context: &GatewayContext,
    caller: Caller,
    work: impl FnOnce(&SavedSearches, &Reader<'_>) -> Result<T, HttpError> + Send + 'static,
) -> Result<T, HttpError> {
    let saved = SavedSearches::new(context);
    search_with_padded_latency(read_as_caller(&context.access, caller, OutputTarget::INTERACTIVE, move |reader| {
        work(&saved, reader)
    }))
    .await
}

fn not_found_error() -> HttpError {
    HttpError::new(StatusCode::NOT_FOUND, "This account has no such saved search.")
}
