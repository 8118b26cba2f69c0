//! Legal holds.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::get;
use axum::{Json, Router};
use cresset_api::legal_holds::{LegalHoldAnswer, LegalHoldOrder, LegalHoldsAnswer};
use cresset_hub::error::ServiceError;
use cresset_hub::withdrawal::Withdrawals;
use tokio::task::block_in_place;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::orders::{Orders, reason_of};
use crate::socket::Caller;
use crate::withdrawals::parse_uuid;

/// The service behind these routes.
#[derive(Clone)]
pub struct LegalHolds {
    pub(super) withdrawals: Arc<Withdrawals>,
    pub(super) orders: Orders,
}

pub fn routes(control: LegalHolds) -> Router {
    Router::new().route("/v1/legal-holds", get(list).post(order)).with_state(control)
}

async fn list(State(control): State<LegalHolds>) -> Answer<LegalHoldsAnswer> {
    Ok(Json(block_in_place(|| control.list())?))
}

async fn order(State(control): State<LegalHolds>, caller: Caller, body: Body) -> Answer<LegalHoldsAnswer> {
    let order = read_json(body, REQUEST_BYTES_MAX).await?;
    Ok(Json(block_in_place(|| control.order(caller, order))?))
}

impl LegalHolds {
    fn list(&self) -> Result<LegalHoldsAnswer, ServiceError> {
        let holds = self.withdrawals.legal_holds()?.into_iter();
        let holds = holds.map(|hold| LegalHoldAnswer {
            object: hold.uuid.hyphenated(),
            ground: hold.ground,
            since: hold.since.0,
        });
        Ok(LegalHoldsAnswer { holds: holds.collect() })
    }

    fn order(&self, caller: Caller, order: LegalHoldOrder) -> Result<LegalHoldsAnswer, ServiceError> {
        let uid = caller.person()?;
        let (order, reason) = match order {
            LegalHoldOrder::Add { object, ground } => {
                let hold = self.withdrawals.place_hold(parse_uuid(&object)?, &ground)?;
                (format!("place a legal hold on {}", hold.uuid.hyphenated()), hold.ground)
            }
            LegalHoldOrder::Release { object, reason } => {
                let reason = reason_of(reason)?;
                let hold = self.withdrawals.release_hold(&parse_uuid(&object)?)?;
                (format!("release the legal hold on {}", hold.uuid.hyphenated()), reason)
            }
        };
        self.orders.note(uid, order, reason);
        self.list()
    }
}
