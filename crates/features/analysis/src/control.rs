//! The control routes for searches, related objects and profiles. Those that read take an [`AccountScopedRequest`].

use axum::Router;
use cresset_api::reading::{AccountScopedRequest, read_as_account};
use cresset_api::{ApiError, Operation, Routes};
use cresset_gateway::GatewayContext;
use cresset_hub::access::OutputTarget;
use cresset_hub::error::ServiceError;
use serde::{Deserialize, Serialize};

use crate::export::{LayerRequest, ResultExportFormat, build_attack_navigator_layer, select_output_target};
use crate::lookup::{LIST_BYTES_MAX, LookupRequest, LookupTable, look_up_values};
use crate::profile::{ProfileRequest, SubjectProfile, build_profile};
use crate::related::{RelatedObjects, find_related};
use crate::search::{SearchPage, SearchRequest, search};
use crate::sightings::{SightingRequest, SightingResponse, report_sightings};

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RelatedRequest {
    pub(crate) uuid: String,
}

/// JSON escapes a line break or backslash as two bytes.
const ESCAPED_LIST_BYTES_MAX: usize = 2 * LIST_BYTES_MAX;

/// Request: `{"request": {"text": "...", "since": "24h"}}`, and optionally `account` (name or id); `request` is the
/// body of the HTTPS route `/search/objects`.
/// Response: a page of `hits` and the cursor `next`, as that account or else a person of the own organisation sees
/// them, without TLP:RED; always JSON.
pub const SEARCH_OBJECTS: Operation<AccountScopedRequest<SearchRequest>, SearchPage> =
    Operation::post("/v1/search/objects").reading();

/// Request: `{"request": {"values": ["..."], "text": "..."}}`, 10,000 values at most, and optionally `account`.
/// Response: `values`: for each its `kind`, the number of `objects`, their `countries`, `first_report`, `last_report`,
/// `benign`, `verdict`, `matched`, `blocking` and `reports`, read as in `POST /v1/search/objects`; `objects` describes
/// those reports. With `known_only`, values that no object has are left out.
pub const LOOK_UP_VALUES: Operation<AccountScopedRequest<LookupRequest>, LookupTable> =
    Operation::post("/v1/search/values").up_to(ESCAPED_LIST_BYTES_MAX).reading();

/// Request: `{"request": {"uuid": "..."}}`, and optionally `account`.
/// Response: as the HTTPS route `/search/related/{uuid}`: the best 20 `related` objects, each with its `score` and
/// `reasons`, and the `coverage`.
pub(crate) const RELATED: Operation<AccountScopedRequest<RelatedRequest>, RelatedObjects> =
    Operation::post("/v1/search/related").reading();

/// Request: `{"request": {"value": "..."}}`, or with `tag` or `topic` in place of `value`, and optionally `account`.
/// Response: as the HTTPS route `/search/profile`: `verdict`, `score`, `reporters`, `sightings`, what it is seen with,
/// the newest `objects`, and the `coverage` of all these.
pub(crate) const PROFILE: Operation<AccountScopedRequest<ProfileRequest>, SubjectProfile> =
    Operation::post("/v1/search/profile").reading();

/// Request: `{"request": {"topic": "actor:NAME"}}`, optionally with `domain`, and `account`.
/// Response: as the HTTPS route `/search/layer`: a layer for the ATT&CK Navigator.
pub(crate) const LAYER: Operation<AccountScopedRequest<LayerRequest>, serde_json::Value> =
    Operation::post("/v1/search/layer").reading();

/// Request: `{"values": ["..."]}`, 10,000 values at most.
/// Response: reports each value as seen now, on its newest report: the number `reported`, and the values `skipped`
/// because no attribute has exactly them.
pub(crate) const REPORT_SIGHTINGS: Operation<SightingRequest, SightingResponse> =
    Operation::post("/v1/sightings").up_to(ESCAPED_LIST_BYTES_MAX);

pub(crate) fn routes(context: GatewayContext) -> Router {
    Routes::new(context)
        .awaiting(SEARCH_OBJECTS, |context, _, scoped| search_objects(context, scoped))
        .awaiting(LOOK_UP_VALUES, |context, _, scoped| look_up(context, scoped))
        .awaiting(RELATED, |context, _, scoped| {
            read_as_account(context, scoped, OutputTarget::INTERACTIVE, |context, reader, request| {
                let hint = "`cresset list` shows the objects; TLP:RED opens only in the console";
                find_related(context, reader, &request.uuid)?
                    .ok_or_else(|| ServiceError::not_found("that object").with_hint(hint))
            })
        })
        .awaiting(PROFILE, |context, _, scoped| {
            read_as_account(context, scoped, OutputTarget::INTERACTIVE, |context, reader, request| {
                Ok(build_profile(context, reader, &request)?)
            })
        })
        .awaiting(LAYER, |context, _, scoped| {
            let output = select_output_target(Some(ResultExportFormat::Json));
            read_as_account(context, scoped, output, |context, reader, request| {
                Ok(build_attack_navigator_layer(context, reader, &request)?)
            })
        })
        .awaiting(REPORT_SIGHTINGS, |context, _, request| {
            let scoped = AccountScopedRequest { account: None, request };
            read_as_account(context, scoped, OutputTarget::INTERACTIVE, |context, reader, request| {
                Ok(report_sightings(context, reader, request, "log")?)
            })
        })
        .finish()
}

async fn search_objects(
    context: GatewayContext,
    scoped: AccountScopedRequest<SearchRequest>,
) -> Result<SearchPage, ApiError> {
    let output = select_output_target(scoped.request.export);
    read_as_account(context, scoped, output, |context, reader, request| Ok(search(context, reader, &request)?)).await
}

async fn look_up(
    context: GatewayContext,
    scoped: AccountScopedRequest<LookupRequest>,
) -> Result<LookupTable, ApiError> {
    let output = select_output_target(scoped.request.export);
    read_as_account(context, scoped, output, |context, reader, request| Ok(look_up_values(context, reader, &request)?))
        .await
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cresset_gateway::accounts::Accounts;
    use cresset_hub::access::DefaultPap;
    use cresset_hub::publish::request::PublishQuery;
    use cresset_hub::startup::fixture::TestHub;
    use serde_json::{from_value, json};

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
        let heron = from_value(json!({ "request": { "text": "heron" } })).unwrap();
        let page = search_objects(context.clone(), heron).await.unwrap();
        assert_eq!(Vec::from_iter(page.hits.iter().map(|hit| hit.object.tlp.label())), ["TLP:AMBER"]);
        let list = from_value(json!({ "request": { "text": "host1.example\nhost2.example" } })).unwrap();
        let table = look_up(context.clone(), list).await.unwrap();
        assert_eq!(Vec::from_iter(table.values.iter().map(|row| row.objects)), [1, 0]);
        let stranger = from_value(json!({ "account": "nobody", "request": {} })).unwrap();
        assert!(search_objects(context, stranger).await.is_err());
    }
}
