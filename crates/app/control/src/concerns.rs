//! Which constituents an object concerns, and what concerns one of them.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::concerns::{AudienceAnswer, AudienceQuery, ConcernsAnswer, ConcernsQuery};
use cresset_api::http::{Answer, Asked, asked, blocking};
use cresset_constituents::{Concerns, Selection};
use cresset_gateway::connector::AccountPin;
use cresset_hub::error::{ErrorKind, ServiceError};
use cresset_protocol::ids::ObjectUuid;

/// Objects of an answer, unless the question says otherwise.
const OBJECTS: usize = 20;

pub fn routes(concerns: Arc<Concerns>) -> Router {
    Router::new()
        .route("/v1/objects/{uuid}/constituents", get(of_object))
        .route("/v1/concerns", get(of_account))
        .with_state(concerns)
}

async fn of_object(
    State(concerns): State<Arc<Concerns>>,
    Path(uuid): Path<String>,
    query: Asked<AudienceQuery>,
) -> Answer<AudienceAnswer> {
    let AudienceQuery { offset, limit } = asked(query)?;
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

async fn of_account(State(concerns): State<Arc<Concerns>>, query: Asked<ConcernsQuery>) -> Answer<ConcernsAnswer> {
    let ConcernsQuery { account, since, cursor, limit } = asked(query)?;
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
