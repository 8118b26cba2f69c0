//! Blocks, the emergency stop, and the record of operators' orders.

use serde::{Deserialize, Serialize};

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
