//! Leaving the consortium.

use std::sync::Arc;

use axum::body::Body;
use axum::extract::{ConnectInfo, State};
use axum::routing::get;
use axum::{Json, Router};
use cresset_hub::error::ServiceError;
use cresset_hub::lifecycle::Lifecycle;
use cresset_hub::lifecycle::leaving::{closed_at, own_logs};
use cresset_hub::log::LocalLog;
use cresset_hub::log::status::{self, LogStatus};
use cresset_hub::membership::Membership;
use cresset_hub::state::data_dir::LEGAL_HOLDS_MAX;
use cresset_hub::state::orders::{LeavingOrder, LegalHold, Order};
use cresset_protocol::codec;
use cresset_protocol::ids::{HubId, LeafIndex, ObjectUuid};
use cresset_protocol::membership::departure::Departure;
use cresset_provenance::Store;
use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};

use super::http::{Answer, read_json};
use super::log::{Logs, ProofQuery};
use super::orders::{GateWord, OrderRecord, Orders, reason_of, word};
use super::socket::Caller;
use super::status::COUNTED_MAX;

/// An order with a ground for every hold that there may be.
const ORDER_BYTES_MAX: usize = 16 << 20;

/// `POST /v1/leaving`: the order to leave. There is no way back.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct LeavingRequest {
    /// Domain of this hub, so that nobody leaves by mistake.
    pub(crate) confirm: String,
    /// Why; recorded.
    pub(crate) reason: String,
    /// What is kept all the same.
    #[serde(default)]
    pub(crate) holds: Vec<Hold>,
}

/// An object of another hub that is kept on a legal ground.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hold {
    /// UUID.
    pub(crate) object: String,
    /// The ground, as the log states it.
    pub(crate) ground: String,
}

/// `GET /v1/leaving`, and the answer to the order: what is held of others, and how far this hub is.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LeavingAnswer {
    /// Domain of this hub.
    pub(crate) domain: String,
    /// By whose order it leaves, if it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ordered: Option<GateWord>,
    /// Objects of others that are here, by the domain of their hub.
    pub(crate) objects: Vec<HeldOf>,
    /// What is kept on legal grounds.
    pub(crate) holds: Vec<Hold>,
    /// Encrypted envelopes of others.
    pub(crate) envelopes: u64,
    /// Backups that are kept for others.
    pub(crate) backups: u64,
    /// Hubs whose people are known by name here.
    pub(crate) contacts: u64,
    /// Audience keys of others.
    pub(crate) audience_keys: u64,
    /// This hub's own encryption keys.
    pub(crate) encryption_keys: u64,
    /// Own deliveries that have not arrived.
    pub(crate) deliveries: u64,
    /// Why it does not go on, if so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) trouble: Option<String>,
    /// The end of the log, once it is signed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) closed: Option<ClosedLog>,
}

/// Objects of one hub.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct HeldOf {
    /// Its domain.
    pub(crate) hub: String,
    /// How many.
    pub(crate) objects: u64,
}

/// The last leaf of a log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ClosedLog {
    /// Its index.
    pub(crate) index: u64,
    /// Countries whose hubs have confirmed it.
    pub(crate) confirmed_by: Vec<String>,
    /// The proof for the officers, in hexadecimal.
    pub(crate) departure: String,
}

/// What these routes need.
#[derive(Clone)]
pub(crate) struct Leave {
    pub(super) me: HubId,
    pub(super) store: Arc<Store>,
    pub(super) membership: Arc<Membership>,
    pub(super) log: Arc<LocalLog>,
    pub(super) lifecycle: Arc<Lifecycle>,
    pub(super) orders: Orders,
    pub(super) logs: Logs,
}

pub(super) fn routes(control: Leave) -> Router {
    Router::new().route("/v1/leaving", get(how_far).post(leave)).with_state(control)
}

async fn how_far(State(control): State<Leave>) -> Answer<LeavingAnswer> {
    Ok(Json(control.leaving().await?))
}

async fn leave(
    State(control): State<Leave>,
    ConnectInfo(caller): ConnectInfo<Caller>,
    body: Body,
) -> Answer<LeavingAnswer> {
    let request = read_json(body, ORDER_BYTES_MAX).await?;
    Ok(Json(control.leave(caller, request).await?))
}

impl Leave {
    /// Orders this hub to leave. Repeating it changes nothing.
    pub(crate) async fn leave(&self, caller: Caller, request: LeavingRequest) -> Result<LeavingAnswer, ServiceError> {
        let uid = caller.uid.ok_or_else(|| ServiceError::usage("the system does not say who asks"))?;
        if self.log.leaving.is_ordered() {
            return self.leaving().await;
        }
        let domain = self.log.origin.domain();
        if request.confirm != domain {
            return Err(ServiceError::usage(format!(
                "this hub is `{domain}`, and `{}` was confirmed",
                request.confirm
            )));
        }
        self.can_leave()?;
        let (reason, holds) = (reason_of(request.reason)?, self.legal_holds(request.holds)?);
        let order = Order { uid, at: self.log.now(), reason };
        self.orders.record(OrderRecord { order: "leave the consortium".to_owned(), by: word(&order) });
        let leaving = LeavingOrder { order, holds };
        self.log.data_dir.set_leaving(&leaving).map_err(|error| ServiceError::internal(error.to_string()))?;
        self.log.leaving.begin(leaving);
        self.leaving().await
    }

    /// The others have to hear of it, and only a hub that signs can say anything.
    fn can_leave(&self) -> Result<(), ServiceError> {
        let writes = self.log.state.standing() == LogStatus::Writer && self.log.writer.status().gate_open;
        if !writes {
            let why = status::words(&self.log);
            return Err(ServiceError::usage(format!("this hub cannot end its log now; it is {why}"))
                .hint("where that does not end, ask the officers to remove the hub"));
        }
        if !self.membership.snapshot().may_receive(&self.me) {
            return Err(ServiceError::usage("this hub is suspended: no other hub would take its last word")
                .hint("ask the officers to reinstate or to remove it"));
        }
        Ok(())
    }

    fn legal_holds(&self, holds: Vec<Hold>) -> Result<Vec<LegalHold>, ServiceError> {
        if holds.len() > LEGAL_HOLDS_MAX {
            return Err(ServiceError::usage(format!("at most {LEGAL_HOLDS_MAX} objects can be kept")));
        }
        let checked = holds.into_iter().map(|hold| {
            let object = ObjectUuid::parse_hyphenated(&hold.object)
                .map_err(|_| ServiceError::usage(format!("`{}` is no UUID", hold.object)))?;
            let versions = self.store.object_versions(&object)?;
            if !versions.iter().any(|record| record.origin != self.me && record.data_key.is_some()) {
                return Err(ServiceError::not_found(&format!("an object `{}` of another hub", hold.object)));
            }
            Ok(LegalHold { object, ground: reason_of(hold.ground)? })
        });
        checked.collect()
    }

    /// What this hub holds of others, and how far it is with leaving.
    pub(crate) async fn leaving(&self) -> Result<LeavingAnswer, ServiceError> {
        let control = self.clone();
        let count = move || control.store.foreign_holdings(&control.me, &own_logs(&control.lifecycle));
        let held =
            tokio::task::spawn_blocking(count).await.map_err(|_| ServiceError::internal("counting stopped"))??;
        let roster = self.membership.snapshot().roster.clone();
        let name = |hub| roster.hub(hub).map_or_else(|| hub.to_string(), |hub| hub.domain.clone());
        let leaving = self.log.leaving.order();
        let holds = leaving.iter().flat_map(|leaving| &leaving.holds);
        let closed = if leaving.is_some() { closed_at(&self.lifecycle)? } else { None };
        Ok(LeavingAnswer {
            domain: self.log.origin.domain().to_owned(),
            ordered: leaving.as_ref().map(|leaving| word(&leaving.order)),
            objects: held.objects.iter().map(|(hub, objects)| HeldOf { hub: name(hub), objects: *objects }).collect(),
            holds: holds.map(|hold| Hold { object: hold.object.hyphenated(), ground: hold.ground.clone() }).collect(),
            envelopes: held.envelopes,
            backups: held.backups,
            contacts: self.store.contacts()?.iter().filter(|held| held.hub != self.me).count() as u64,
            audience_keys: held.audience_keys,
            encryption_keys: self.membership.encryption_keys().len() as u64,
            deliveries: self.store.deliveries(COUNTED_MAX)?.len() as u64,
            trouble: self.log.leaving.trouble(),
            closed: closed.map(|index| self.closed(index)).transpose()?,
        })
    }

    fn closed(&self, index: LeafIndex) -> Result<ClosedLog, ServiceError> {
        let proof = self.logs.proof(ProofQuery { index: index.0, origin: None })?.proof;
        let opening = self.store.entry(&self.log.id, index)?.opening;
        let opening = opening.ok_or_else(|| ServiceError::internal("the leaf has lost its opening"))?;
        let departure = Departure { log: self.log.id, opening, proof };
        Ok(ClosedLog {
            index: index.0,
            confirmed_by: self.logs.anchoring(&self.log.id, index)?.confirmed_by,
            departure: HEXLOWER.encode(&codec::encode(&departure)),
        })
    }
}
