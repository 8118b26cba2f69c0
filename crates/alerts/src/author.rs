//! Who sends or acknowledges, and with which rights.

use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, Principal};
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;

use crate::error::AlertError;

/// Somebody who acts for the hub.
#[derive(Clone, Debug)]
pub struct Author {
    principal: Principal,
    publishes: bool,
}

impl Author {
    /// An account with its rights.
    pub fn of(account: &Account) -> Self {
        Self { principal: account.principal(), publishes: account.publishes }
    }

    /// Whoever has the control socket.
    pub fn operator() -> Self {
        Self::cleared("the operator")
    }

    /// Whoever is at a configured address for early warnings: for policy, a public body that the hub serves.
    pub fn outside() -> Self {
        let client = Client { need_to_know: true, public_body: true, ..Client::new(ClientKind::Constituent) };
        let principal = Principal { client, ..Self::cleared("early warning").principal };
        Self { principal, publishes: false }
    }

    /// The service itself, which indexes every alert and sends receipts.
    pub(crate) fn service() -> Self {
        Self::cleared("alerts")
    }

    fn cleared(name: &str) -> Self {
        let client = Client { cleared: true, ..Client::new(ClientKind::Person) };
        let principal = Principal { account: AccountId::of_connector(name), organisation: ObjectUuid([0; 16]), client };
        Self { principal, publishes: true }
    }

    /// As whom it reads.
    pub fn principal(&self) -> Principal {
        self.principal.clone()
    }

    /// Whether it may send alerts, early warnings and messages: it publishes for the own organisation.
    pub fn may_send(&self) -> bool {
        self.publishes && self.principal.client.kind.is_own()
    }

    /// Whether it may acknowledge: every person of the own organisation may.
    pub fn may_acknowledge(&self) -> bool {
        self.principal.client.kind == ClientKind::Person || self.may_send()
    }

    pub(crate) fn check_sends(&self) -> Result<(), AlertError> {
        let reason = "only an account of the hub's own organisation with the right to publish may send this";
        if self.may_send() { Ok(()) } else { Err(AlertError::Forbidden(reason)) }
    }
}
