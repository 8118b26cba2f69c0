//! Blocks, the emergency stop, and the record of operators' orders.

use std::collections::VecDeque;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::State;
use axum::routing::{get, post};
use axum::{Json, Router};
use cresset_api::orders::{BlockedHub, BrakeAnswer, BrakeOrder, GateAnswer, GateWord, OrderRecord, OrdersAnswer};
use cresset_api::status::PeerStatus;
use cresset_hub::error::ServiceError;
use cresset_hub::log::LocalLog;
use cresset_hub::membership::{Block, Snapshot};
use cresset_hub::startup::Services;
use cresset_hub::state::orders::{Order, Restrictions};
use cresset_hub::subject::Needle;
use cresset_hub::text::time;
use cresset_protocol::ids::HubId;
use cresset_protocol::limits::REASON_BYTES_MAX;
use cresset_protocol::membership::roster::{HubEntry, HubStatus};
use cresset_provenance::Store;

use crate::http::{Answer, REQUEST_BYTES_MAX, read_json};
use crate::socket::Caller;

/// Records operators' actions. Every control route can extract it as an `Extension`.
#[derive(Clone)]
pub struct Orders {
    store: Arc<Store>,
    log: Arc<LocalLog>,
}

pub(crate) fn routes(service: Orders) -> Router {
    Router::new().route("/v1/brake", post(brake)).route("/v1/orders", get(orders)).with_state(service)
}

async fn brake(State(control): State<Orders>, caller: Caller, body: Body) -> Answer<BrakeAnswer> {
    Ok(Json(control.brake(caller, read_json(body, REQUEST_BYTES_MAX).await?)?))
}

async fn orders(State(control): State<Orders>) -> Answer<OrdersAnswer> {
    Ok(Json(control.orders()?))
}

/// Orders of one answer.
const ORDERS_MAX: usize = 10_000;

impl Orders {
    /// For a running hub.
    pub fn new(hub: &Services) -> Self {
        Self { store: hub.store.clone(), log: hub.log.clone() }
    }

    /// Blocks a hub or stops releases, or takes that back.
    pub fn brake(&self, caller: Caller, order: BrakeOrder) -> Result<BrakeAnswer, ServiceError> {
        let uid = caller.person()?;
        let at = self.log.now();
        let (words, reason) = match order {
            BrakeOrder::Block { hub, reason } => {
                let hub = self.other_hub(&hub)?;
                let order = Order { uid, at, reason: reason_of(reason)? };
                self.change_brake(|brake| brake.block(hub.id, order.clone()))?;
                (format!("block {}", name(&hub)), order.reason)
            }
            BrakeOrder::Unblock { hub, reason } => {
                let hub = self.other_hub(&hub)?;
                let reason = reason_of(reason)?;
                if !self.change_brake(|brake| brake.unblock(&hub.id))? {
                    return Err(ServiceError::usage(format!("{} is not blocked here", name(&hub)))
                        .hint("`cresset peers` says how every hub stands"));
                }
                (format!("unblock {}", name(&hub)), reason)
            }
            BrakeOrder::Stop { reason } => {
                let order = Order { uid, at, reason: reason_of(reason)? };
                self.change_brake(|brake| brake.releases = Some(order.clone()))?;
                ("stop releases".to_owned(), order.reason)
            }
            BrakeOrder::Start { reason } => {
                let reason = reason_of(reason)?;
                if self.change_brake(|brake| brake.releases.take())?.is_none() {
                    return Err(ServiceError::usage("releases are not stopped"));
                }
                ("start releases".to_owned(), reason)
            }
        };
        self.record(OrderRecord { order: words, by: GateWord { uid, reason, at: at.0 } });
        Ok(self.stopped())
    }

    fn change_brake<T>(&self, change: impl FnOnce(&mut Restrictions) -> T) -> Result<T, ServiceError> {
        let changed = self.log.membership.order(self.log.now(), change);
        changed.map_err(ServiceError::internal)
    }

    /// What people ordered here, oldest first.
    pub fn orders(&self) -> Result<OrdersAnswer, ServiceError> {
        let mut orders = VecDeque::new();
        self.for_each(|order| {
            orders.push_back(order);
            // The newest count: nobody hides an order behind many others, nor behind what else is logged here.
            orders.drain(..orders.len().saturating_sub(ORDERS_MAX));
        })?;
        Ok(OrdersAnswer { orders: orders.into() })
    }

    /// Names the recorded orders that have a data subject's value, without repeating it.
    pub(super) fn with_value(&self, needle: &Needle) -> Result<Vec<String>, ServiceError> {
        let mut found = Vec::new();
        self.for_each(|OrderRecord { order, by }| {
            if needle.is_in(&order) || needle.is_in(&by.reason) {
                found.push(format!(
                    "the order of user {} at {} in `cresset orders`: auditors rely on that record",
                    by.uid,
                    time(by.at)
                ));
            }
        })?;
        Ok(found)
    }

    fn for_each(&self, mut visit: impl FnMut(OrderRecord)) -> Result<(), ServiceError> {
        let mut next = 0;
        loop {
            let entries = self.store.policies.accesses(next, ORDERS_MAX)?;
            let Some((last, _)) = entries.last() else { return Ok(()) };
            next = last + 1;
            entries.iter().filter_map(|(_, entry)| order(entry)).for_each(&mut visit);
        }
    }

    /// Records what a user has just ordered.
    pub(super) fn note(&self, uid: u32, order: String, reason: String) -> OrderRecord {
        let record = OrderRecord { order, by: GateWord { uid, reason, at: self.log.now().0 } };
        self.record(record.clone());
        record
    }

    /// Puts an order into the access log. It is in force already: an emergency does not wait for a full disk.
    pub(super) fn record(&self, record: OrderRecord) {
        tracing::warn!(order = record.order, uid = record.by.uid, reason = record.by.reason, "an operator's order");
        let entry = serde_json::to_vec(&record).unwrap_or_default();
        if let Err(error) = self.store.policies.put_access(&entry) {
            tracing::error!(%error, "the order is in force, and the access log does not have it");
        }
    }

    fn stopped(&self) -> BrakeAnswer {
        let snapshot = self.log.membership.snapshot();
        let blocked = snapshot.barred.iter().filter_map(|(hub, bar)| match bar {
            Block::Blocked(order) => {
                let hub = snapshot.roster.hub(hub)?;
                Some(BlockedHub { country: hub.country.to_string(), domain: hub.domain.clone(), by: word(order) })
            }
            _ => None,
        });
        BrakeAnswer { blocked: blocked.collect(), stopped: snapshot.stopped.as_ref().map(word) }
    }

    fn other_hub(&self, text: &str) -> Result<HubEntry, ServiceError> {
        let snapshot = self.log.membership.snapshot();
        let hub = snapshot.roster.find(text).map_err(|error| ServiceError::not_found_text(error.to_string()))?;
        if hub.id == self.log.me {
            return Err(
                ServiceError::usage("that is this hub itself").hint("`cresset release stop` stops what it gives out")
            );
        }
        Ok(hub.clone())
    }
}

/// An order among the entries of the access log.
fn order(entry: &[u8]) -> Option<OrderRecord> {
    serde_json::from_slice::<OrderRecord>(entry).ok().or_else(|| {
        let gate: GateAnswer = serde_json::from_slice(entry).ok()?;
        Some(OrderRecord { order: "open the gate".to_owned(), by: gate.words.last()?.clone() })
    })
}

/// How a hub stands with this one, in one word.
pub(super) fn standing(snapshot: &Snapshot, hub: &HubEntry) -> PeerStatus {
    if hub.status == HubStatus::Active && matches!(snapshot.barred.get(&hub.id), Some(Block::Blocked(_))) {
        return PeerStatus::Blocked;
    }
    match snapshot.status(hub) {
        HubStatus::Active => PeerStatus::Active,
        HubStatus::Suspended => PeerStatus::Suspended,
        HubStatus::Removed => PeerStatus::Removed,
        HubStatus::Left => PeerStatus::Left,
    }
}

/// Everything that is stopped, for people.
pub(super) fn warnings(snapshot: &Snapshot, me: &HubId) -> Vec<String> {
    let mut warnings = Vec::new();
    if snapshot.roster.hub(me).is_some_and(|own| own.status != HubStatus::Active) {
        warnings.push("the roster does not list this hub as active: nobody gives it anything".to_owned());
    }
    for (id, bar) in &snapshot.barred {
        let Some(hub) = snapshot.roster.hub(id).filter(|hub| hub.status == HubStatus::Active) else { continue };
        warnings.push(match bar {
            _ if id == me => format!("this hub is {bar}"),
            Block::Blocked(_) => format!("{} is {bar}; `cresset peer unblock {}` ends it", name(hub), hub.country),
            _ => format!("{} is {bar}", name(hub)),
        });
    }
    if let Some(order) = &snapshot.stopped {
        warnings.push(format!("releases are stopped by {order}; `cresset release start` ends it"));
    }
    warnings
}

fn name(hub: &HubEntry) -> String {
    format!("{} {}", hub.country, hub.domain)
}

pub(super) fn word(order: &Order) -> GateWord {
    GateWord { uid: order.uid, reason: order.reason.clone(), at: order.at.0 }
}

pub(super) fn reason_of(text: String) -> Result<String, ServiceError> {
    let reason = text.trim();
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        return Err(ServiceError::usage(format!("a reason of 1 to {REASON_BYTES_MAX} bytes is recorded with it")));
    }
    Ok(reason.to_owned())
}
