//! The control routes for searches, related objects and profiles. Those that read take an [`AccountScopedRequest`].

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::http::{ApiResult, REQUEST_BYTES_MAX, read_json};
use cresset_api::reading::{AccountScopedRequest, read_as_account};
use cresset_gateway::GatewayContext;
use cresset_hub::access::OutputTarget;
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use crate::export::{ResultExportFormat, select_output_target};
use crate::layer::LayerRequest;
use crate::lookup::{LIST_BYTES_MAX, LookupRequest, LookupTable, look_up_values};
use crate::profile::{ProfileRequest, SubjectProfile};
use crate::related::RelatedObjects;
use crate::search::{SearchPage, SearchRequest, search};
use crate::sightings::{SightingRequest, SightingResponse, report_sightings};

pub(crate) const RELATED_ROUTE: &str = "/v1/search/related";
pub(crate) const PROFILE_ROUTE: &str = "/v1/search/profile";
pub(crate) const LAYER_ROUTE: &str = "/v1/search/layer";
pub(crate) const SIGHTINGS_ROUTE: &str = "/v1/sightings";

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RelatedRequest {
    pub(crate) uuid: String,
}

/// `POST` with a [`SearchRequest`] wrapped in [`AccountScopedRequest`].
pub const OBJECTS_ROUTE: &str = "/v1/search/objects";
/// `POST` with a [`LookupRequest`] wrapped in [`AccountScopedRequest`].
pub const VALUES_ROUTE: &str = "/v1/search/values";

pub(crate) fn build_router(context: GatewayContext) -> Router {
    Router::new()
        .route(OBJECTS_ROUTE, post(handle_search))
        .route(VALUES_ROUTE, post(handle_lookup))
        .route(RELATED_ROUTE, post(serve_related_objects))
        .route(PROFILE_ROUTE, post(serve_subject_profile))
        .route(LAYER_ROUTE, post(serve_navigator_layer))
        .route(SIGHTINGS_ROUTE, post(handle_sightings))
        .with_state(context)
}

async fn handle_search(State(context): State<GatewayContext>, body: Body) -> ApiResult<SearchPage> {
    let AccountScopedRequest::<SearchRequest> { account, request } = read_json(body, REQUEST_BYTES_MAX).await?;
    let page =
        read_as_account(&context, account.as_deref(), select_output_target(request.export), move |context, reader| {
            Ok(search(context, reader, &request)?)
        });
    Ok(Json(page.await?))
}

async fn handle_lookup(State(context): State<GatewayContext>, body: Body) -> ApiResult<LookupTable> {
    // Allow twice the size, because JSON escapes a line break or backslash as two bytes.
    let AccountScopedRequest::<LookupRequest> { account, request } = read_json(body, 2 * LIST_BYTES_MAX).await?;
    let table =
        read_as_account(&context, account.as_deref(), select_output_target(request.export), move |context, reader| {
            Ok(look_up_values(context, reader, &request)?)
        });
    Ok(Json(table.await?))
}

async fn handle_sightings(State(context): State<GatewayContext>, body: Body) -> ApiResult<SightingResponse> {
    let request: SightingRequest = read_json(body, 2 * LIST_BYTES_MAX).await?;
    let response = read_as_account(&context, None, OutputTarget::INTERACTIVE, move |context, reader| {
        Ok(report_sightings(context, reader, request, "log")?)
    });
    Ok(Json(response.await?))
}

async fn serve_related_objects(State(context): State<GatewayContext>, body: Body) -> ApiResult<RelatedObjects> {
    let AccountScopedRequest::<RelatedRequest> { account, request } = read_json(body, REQUEST_BYTES_MAX).await?;
    let found = read_as_account(&context, account.as_deref(), OutputTarget::INTERACTIVE, move |context, reader| {
        Ok(crate::related::find_related(context, reader, &request.uuid)?)
    });
    let hint = "`cresset list` shows the objects; TLP:RED opens only in the console";
    Ok(Json(found.await?.ok_or_else(|| ServiceError::not_found("that object").with_hint(hint))?))
}

async fn serve_subject_profile(State(context): State<GatewayContext>, body: Body) -> ApiResult<SubjectProfile> {
    let AccountScopedRequest::<ProfileRequest> { account, request } = read_json(body, REQUEST_BYTES_MAX).await?;
    let found = read_as_account(&context, account.as_deref(), OutputTarget::INTERACTIVE, move |context, reader| {
        Ok(crate::profile::build_profile(context, reader, &request)?)
    });
    Ok(Json(found.await?))
}

async fn serve_navigator_layer(State(context): State<GatewayContext>, body: Body) -> ApiResult<serde_json::Value> {
    let AccountScopedRequest::<LayerRequest> { account, request } = read_json(body, REQUEST_BYTES_MAX).await?;
    let target = select_output_target(Some(ResultExportFormat::Json));
    let found = read_as_account(&context, account.as_deref(), target, move |context, reader| {
        Ok(crate::layer::build_attack_navigator_layer(context, reader, &request)?)
    });
    Ok(Json(found.await?))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_gateway::accounts::Accounts;
    use cresset_hub::access::DefaultPap;
    use cresset_hub::publish::request::PublishQuery;
    use cresset_hub::startup::fixture::TestHub;
    use serde_json::json;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn the_operator_sees_what_the_own_organisation_does_but_no_red() {
        let hub = TestHub::start(|_| ()).await;
        let accounts = Arc::new(Accounts::open(&hub.config.data_dir.join("national")).unwrap());
        let context = GatewayContext::new(&hub.services, accounts, DefaultPap::default());
        for (number, label) in [(1, "tlp:amber"), (2, "tlp:red")] {
            let event = json!({ "Event": {
                "uuid": format!("0b1c2d3e-0000-4000-8000-00000000000{number}"), "timestamp": "1", "info": "Heron",
                "Tag": [{ "name": label }], "Attribute": [{ "type": "domain", "value": format!("host{number}.example") }],
            }});
            let query = PublishQuery { to: Some("LU".into()), hold_s: Some(0), ..PublishQuery::default() };
            context.publisher.publish(Some(1_001), event.to_string().into_bytes(), query).await.unwrap();
        }
        let body = |request: serde_json::Value| Body::from(request.to_string());
        let page =
            handle_search(State(context.clone()), body(json!({ "request": { "text": "heron" } }))).await.unwrap().0;
        assert_eq!(Vec::from_iter(page.hits.iter().map(|hit| hit.object.tlp.label())), ["TLP:AMBER"]);
        let list = body(json!({ "request": { "text": "host1.example\nhost2.example" } }));
        let table = handle_lookup(State(context.clone()), list).await.unwrap().0;
        assert_eq!(Vec::from_iter(table.values.iter().map(|row| row.objects)), [1, 0]);
        assert!(handle_search(State(context), body(json!({ "account": "nobody", "request": {} }))).await.is_err());
    }
}
