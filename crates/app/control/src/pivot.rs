//! Related objects and profiles, as an account gets them over HTTPS.

use axum::Json;
use axum::body::Body;
use axum::extract::State;
use cresset_analysis::profile::{Profile, ProfileRequest};
use cresset_analysis::related::RelatedObjects;
use cresset_api::pivot::RelatedRequest;
use cresset_api::reading::AsAccount;
use cresset_gateway::GatewayContext;
use cresset_hub::access::Output;
use cresset_hub::error::ServiceError;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::reading::read_as_account;

pub async fn related(State(context): State<GatewayContext>, body: Body) -> Answer<RelatedObjects> {
    let AsAccount { account, request } = read_json::<AsAccount<RelatedRequest>>(body, REQUEST_BYTES_MAX).await?;
    let found = read_as_account(&context, account.as_deref(), Output::INTERACTIVE, move |context, reader| {
        Ok(cresset_analysis::related::related(context, reader, &request.uuid)?)
    });
    let hint = "`cresset list` shows the objects; TLP:RED opens only in the console";
    Ok(Json(found.await?.ok_or_else(|| ServiceError::not_found("that object").hint(hint))?))
}

pub async fn profile(State(context): State<GatewayContext>, body: Body) -> Answer<Profile> {
    let AsAccount { account, request } = read_json::<AsAccount<ProfileRequest>>(body, REQUEST_BYTES_MAX).await?;
    let found = read_as_account(&context, account.as_deref(), Output::INTERACTIVE, move |context, reader| {
        Ok(cresset_analysis::profile::profile(context, reader, &request)?)
    });
    Ok(Json(found.await?))
}
