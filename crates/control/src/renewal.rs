//! New keys, certificates and revocation lists.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::post;
use axum::{Json, Router};
use cresset_api::renewal::{KeyKind, RenewalAnswer, RenewalOrder, RevocationAnswer};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::lifecycle::renewal::request::{Order, make};
use cresset_hub::log::LocalLog;
use cresset_hub::membership::revocation;
use cresset_protocol::limits::REVOCATION_LIST_BYTES_MAX;
use data_encoding::HEXLOWER;

use crate::http::{Answer, REQUEST_BYTES_MAX, blocking, read, read_json};

/// The service behind these routes.
#[derive(Clone)]
pub struct Renewal {
    pub(super) log: Arc<LocalLog>,
    pub(super) lifecycle: Arc<Lifecycle>,
}

pub fn routes(control: Renewal) -> Router {
    Router::new().route("/v1/renewal", post(renewal)).route("/v1/crl", post(revocation_list)).with_state(control)
}

async fn revocation_list(State(control): State<Renewal>, body: Body) -> Answer<RevocationAnswer> {
    let body = read(body, REVOCATION_LIST_BYTES_MAX).await?;
    Ok(Json(control.take_in_revocations(body).await?))
}

async fn renewal(State(control): State<Renewal>, body: Body) -> Answer<RenewalAnswer> {
    Ok(Json(control.renew(read_json(body, REQUEST_BYTES_MAX).await?).await?))
}

impl Renewal {
    /// Makes the keys and the request that the officers list.
    pub async fn renew(&self, order: RenewalOrder) -> Result<RenewalAnswer, ServiceError> {
        let wants = |kind| order.keys.contains(&kind);
        let order = Order {
            log: wants(KeyKind::Log),
            encryption: wants(KeyKind::Encryption),
            tls: wants(KeyKind::Tls),
            authentication: wants(KeyKind::Authentication),
            at_once: order.at_once,
        };
        let control = self.clone();
        let made = blocking(move || make(&control.lifecycle, &order).map_err(ServiceError::internal)).await?;
        Ok(RenewalAnswer {
            log_keys: made.log_keys,
            tls_key: made.tls_key,
            authentication_key: made.authentication_key,
            encryption_periods: made.periods.iter().map(|period| period.0).collect(),
            digest: HEXLOWER.encode(&made.digest),
            request: HEXLOWER.encode(&made.request),
            supplement: made.supplement.map(|bytes| HEXLOWER.encode(&bytes)),
        })
    }

    /// Takes in a revocation list of the issuing CA.
    pub(crate) async fn take_in_revocations(&self, list: Vec<u8>) -> Result<RevocationAnswer, ServiceError> {
        let control = self.clone();
        let work = move || {
            revocation::take_in(&control.log.membership, &list, control.log.now()).map_err(ServiceError::integrity)
        };
        let taken = blocking(work).await?;
        Ok(RevocationAnswer {
            entries: taken.list.entries.len(),
            counting: taken.counting,
            roster: taken.roster.0,
            next_update: taken.list.next_update.0,
        })
    }
}
