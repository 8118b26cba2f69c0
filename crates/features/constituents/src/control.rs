//! The control routes behind `cresset concerns`.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::http::{Answer, Params, blocking};
use cresset_gateway::connector::AccountPin;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Serialize};

use crate::audience::Constituent;
use crate::feed::{Items, Selection};
use crate::item::ObjectHead;
use crate::service::Concerns;

/// `GET /v1/objects/{uuid}/constituents?offset=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AudienceQuery {
    /// Leave out so many accounts.
    pub(crate) offset: Option<usize>,
    /// At most this many accounts; all if absent.
    pub(crate) limit: Option<usize>,
}

/// Whom an object concerns.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct AudienceAnswer {
    /// The object.
    pub(crate) object: ObjectHead,
    /// How many enabled accounts it concerns.
    pub(crate) total: usize,
    /// How many of them may read none of it.
    pub(crate) excluded: usize,
    /// Those that were asked for, the most pressing first.
    pub(crate) constituents: Vec<Constituent>,
}

/// `GET /v1/concerns?account=&since=&cursor=&limit=`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct ConcernsQuery {
    /// The id of an account, or a name that only one has.
    pub(crate) account: String,
    /// Nothing that was stored earlier, in POSIX seconds.
    pub(crate) since: Option<u64>,
    /// That of an earlier answer.
    pub(crate) cursor: Option<String>,
    /// At most this many objects.
    pub(crate) limit: Option<usize>,
}

/// What concerns an account, newest first.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ConcernsAnswer {
    /// The id of the account.
    pub(crate) account: String,
    /// The name of its organisation.
    pub(crate) organisation: String,
    /// How many assets that has.
    pub(crate) assets: usize,
    /// The objects.
    #[serde(flatten)]
    pub(crate) found: Items,
}

/// Objects of an answer, unless the question says otherwise.
const OBJECTS: usize = 20;

pub(crate) fn routes(concerns: Arc<Concerns>) -> Router {
    Router::new()
        .route("/v1/objects/{uuid}/constituents", get(of_object))
        .route("/v1/concerns", get(of_account))
        .with_state(concerns)
}

async fn of_object(
    State(concerns): State<Arc<Concerns>>,
    Path(uuid): Path<String>,
    Params(query): Params<AudienceQuery>,
) -> Answer<AudienceAnswer> {
    let AudienceQuery { offset, limit } = query;
    let uuid = ObjectUuid::parse_hyphenated(&uuid.to_lowercase()).map_err(|_| {
        ServiceError::usage("that is not the UUID of an object").hint("`cresset list` and `cresset search` show them")
    })?;
    let answer = blocking(move || {
        let audience = concerns.audience(&concerns.operator(), &uuid)?.ok_or_else(|| {
            ServiceError::not_found("that object").hint("withdrawn objects and TLP:RED are not compared with assets")
        })?;
        let first = offset.unwrap_or(0);
        let constituents = audience.constituents(first..first.saturating_add(limit.unwrap_or(usize::MAX))).collect();
        let total = audience.count();
        let excluded = audience.excluded();
        Ok(AudienceAnswer { object: audience.object, total, excluded, constituents })
    });
    Ok(Json(answer.await?))
}

async fn of_account(
    State(concerns): State<Arc<Concerns>>,
    Params(query): Params<ConcernsQuery>,
) -> Answer<ConcernsAnswer> {
    let ConcernsQuery { account, since, cursor, limit } = query;
    let selection = Selection { since: since.unwrap_or(0), cursor, limit: limit.unwrap_or(OBJECTS) };
    let answer = blocking(move || {
        let account = AccountPin::default().resolve(&concerns.accounts(), &account);
        let account = account.map_err(|error| ServiceError::of(ErrorKind::NotFound, &error))?;
        Ok(ConcernsAnswer {
            account: account.id.to_string(),
            organisation: account.organisation.name.clone(),
            assets: account.assets.as_ref().map_or(0, |assets| assets.entries().len()),
            found: concerns.newest(&concerns.operator(), &account, &selection)?,
        })
    });
    Ok(Json(answer.await?))
}
