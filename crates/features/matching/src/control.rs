//! The control routes behind `cresset match`. Queried values are sent in request bodies, never in paths.

use std::sync::Arc;

use axum::Router;
use cresset_alerts::AlertAuthor;
use cresset_api::caller::Caller;
use cresset_api::{Operation, Routes};
use cresset_hub::error::ServiceError;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::service::MatchingService;
use crate::views::{MatchQueryForm, MatchingOverview, OwnOffer, QueryView, ReceivedQuery, RevealForm, RevealedValue};

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct WaitParams {
    pub(crate) wait_s: u64,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct ListQuery {
    pub(crate) limit: Option<usize>,
}

/// Large enough for a full query of maximum-length values.
const FORM_BYTES_MAX: usize = 32 << 20;
/// Default number of entries in each list.
const LIMIT: usize = 20;

/// Request: `limit` (20).
/// Response: the own `offer`, the offers of other `hubs`, own `queries`, `received` ones, and the values `revealed` to
/// this hub with its objects that have them.
pub(crate) const OVERVIEW: Operation<ListQuery, MatchingOverview> = Operation::get("/v1/matches");

/// Request: `{"values": ["..."], "reason": "...", "to": ["EE"]}`, the last two optional, 1,024 values at most; `wait_s`
/// (at most 300).
/// Response: sends a query (19.4), and waits for the hubs: its `id` and `verdict` (`match`, `no-match` or `unknown`),
/// `values` each with its `verdict` and `hubs`, and `hubs` each with its `state`, the `cause` of a refusal, and
/// `offer_at`.
pub(crate) const ASK: Operation<MatchQueryForm, QueryView> = Operation::post("/v1/matches").up_to(FORM_BYTES_MAX);

/// Request: `wait_s`.
/// Response: as `POST /v1/matches`, with later answers and what is `revealed`.
pub(crate) const SHOW: Operation<WaitParams, QueryView> = Operation::get("/v1/matches/{id}");

/// Request: `{"value": "...", "to": "EE", "text": "..."}`.
/// Response: publishes a value to a hub where it matched; the UUIDs of the `object` and the `request`.
pub(crate) const REVEAL: Operation<RevealForm, RevealedValue> =
    Operation::post("/v1/matches/{id}/reveal").up_to(FORM_BYTES_MAX);

/// Response: answers another hub's query that waits for a person; its `state`.
pub(crate) const APPROVE: Operation<(), ReceivedQuery> = Operation::post_query("/v1/matches/{id}/approve");

/// Response: refuses another hub's query that waits for a person; its `state`.
pub(crate) const REFUSE: Operation<(), ReceivedQuery> = Operation::post_query("/v1/matches/{id}/refuse");

/// Response: replaces key and offer (19.3); its number of `values`, its `recipients`, and how many indicators are
/// `held_back`.
pub(crate) const REFRESH_OFFER: Operation<(), OwnOffer> = Operation::post_query("/v1/matches/offer");

pub(crate) fn routes(matching: Arc<MatchingService>) -> Router {
    Routes::new(matching)
        .blocking(OVERVIEW, |matching, _, query| {
            matching.build_overview(&matching.reader(AlertAuthor::operator().principal()), query.limit.unwrap_or(LIMIT))
        })
        .awaiting(ASK, async |matching, call, form| {
            let WaitParams { wait_s } = call.parse_query()?;
            let id = matching.submit_query(describe_caller(call.caller), form).await?;
            Ok(matching.wait_for_results(id, wait_s).await?)
        })
        .awaiting(SHOW, async |matching, call, query| {
            Ok(matching.wait_for_results(parse_query_id(call.id())?, query.wait_s).await?)
        })
        .awaiting(REVEAL, async |matching, call, form| {
            Ok(matching.reveal_value(&AlertAuthor::operator(), parse_query_id(call.id())?, form).await?)
        })
        .awaiting(APPROVE, async |matching, call, ()| {
            call.caller.require_uid()?;
            Ok(matching
                .approve_or_refuse_pending_query(describe_caller(call.caller), parse_query_id(call.id())?, true)
                .await?)
        })
        .awaiting(REFUSE, async |matching, call, ()| {
            Ok(matching
                .approve_or_refuse_pending_query(describe_caller(call.caller), parse_query_id(call.id())?, false)
                .await?)
        })
        .awaiting(REFRESH_OFFER, async |matching, _, ()| Ok(matching.replace_key_and_offer().await?))
        .finish()
}

fn describe_caller(caller: Caller) -> String {
    caller.uid.map_or_else(|| "the operator".to_owned(), |uid| format!("user {uid}"))
}

fn parse_query_id(text: &str) -> Result<ObjectUuid, ServiceError> {
    ObjectUuid::parse_hyphenated(&text.to_lowercase()).map_err(|_| {
        ServiceError::usage_error("invalid id: expected a UUID").with_hint("`cresset match list` shows the ids")
    })
}
