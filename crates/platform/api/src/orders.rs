//! Blocks, the emergency stop, and the record of operators' orders.

use std::collections::VecDeque;
use std::sync::Arc;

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
use serde::{Deserialize, Serialize};

use crate::caller::Caller;

/// What followed from it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GateAnswer {
    /// Whether the gate is open now.
    pub open: bool,
    /// Unix users who said so, with their reasons.
    pub words: Vec<GateWord>,
    /// POSIX seconds until which a second user can say the same; absent once the gate is open.
    pub until: Option<u64>,
}

/// One person's word.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GateWord {
    /// Unix user id at the control socket.
    pub uid: u32,
    /// Why.
    pub reason: String,
    /// POSIX seconds.
    pub at: u64,
}

/// `POST /v1/brake`: counts at once, and until it is taken back.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "kebab-case", deny_unknown_fields)]
pub enum BrakeOrder {
    /// Have nothing to do with a hub.
    Block {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// Why; recorded.
        reason: String,
    },
    /// Deal with it again.
    Unblock {
        /// Country, domain or hexadecimal id.
        hub: String,
        /// Why; recorded.
        reason: String,
    },
    /// Release nothing.
    Stop {
        /// Why; recorded.
        reason: String,
    },
    /// Release again.
    Start {
        /// Why; recorded.
        reason: String,
    },
}

/// What is stopped now.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BrakeAnswer {
    /// Blocked hubs.
    pub blocked: Vec<BlockedHub>,
    /// Who stopped releases, if somebody did.
    pub stopped: Option<GateWord>,
}

/// A hub that this one has nothing to do with.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct BlockedHub {
    /// Two letters.
    pub country: String,
    /// DNS name.
    pub domain: String,
    /// By whose order.
    pub by: GateWord,
}

/// `GET /v1/orders`: what people ordered at the control socket that only people may decide.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrdersAnswer {
    /// Oldest first.
    pub orders: Vec<OrderRecord>,
}

/// One order, as it is kept.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OrderRecord {
    /// In words: `block EE ee.hub.example`.
    pub order: String,
    /// By whom, when and why.
    pub by: GateWord,
}

/// Records operators' actions. Every control route can extract it as an `Extension`.
#[derive(Clone)]
pub struct Orders {
    store: Arc<Store>,
    log: Arc<LocalLog>,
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
    pub fn with_value(&self, needle: &Needle) -> Result<Vec<String>, ServiceError> {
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
    pub fn note(&self, uid: u32, order: String, reason: String) -> OrderRecord {
        let record = OrderRecord { order, by: GateWord { uid, reason, at: self.log.now().0 } };
        self.record(record.clone());
        record
    }

    /// Puts an order into the access log. It is in force already: an emergency does not wait for a full disk.
    pub fn record(&self, record: OrderRecord) {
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

/// Everything that is stopped, for people.
pub fn warnings(snapshot: &Snapshot, me: &HubId) -> Vec<String> {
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

pub fn word(order: &Order) -> GateWord {
    GateWord { uid: order.uid, reason: order.reason.clone(), at: order.at.0 }
}

pub fn reason_of(text: String) -> Result<String, ServiceError> {
    let reason = text.trim();
    if reason.is_empty() || reason.len() > REASON_BYTES_MAX {
        return Err(ServiceError::usage(format!("a reason of 1 to {REASON_BYTES_MAX} bytes is recorded with it")));
    }
    Ok(reason.to_owned())
}
