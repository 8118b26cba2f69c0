//! Who sends or acknowledges, and with which rights.

use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, Principal};
use cresset_hub::catalog::ownership::Owner;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;

use crate::error::AlertError;

const NO_ORGANISATION: ObjectUuid = ObjectUuid([0; 16]);

/// Somebody who acts for the hub.
#[derive(Clone, Debug)]
pub struct Author {
    principal: Principal,
    publishes: bool,
    /// The alert role.
    handles_alerts: bool,
    /// Acts for the hub's operators, and so for every organisation of the hub.
    is_operator: bool,
}

impl Author {
    /// An account with its rights.
    pub fn of(account: &Account) -> Self {
        let publishes = account.publishes;
        let handles_alerts = account.handles_alerts();
        Self { principal: account.principal(), publishes, handles_alerts, is_operator: false }
    }

    /// An account that is signed in to the console, where a person who publishes is an operator.
    pub fn in_console(account: &Account) -> Self {
        Self { is_operator: account.kind == ClientKind::Person && account.publishes, ..Self::of(account) }
    }

    /// Whoever has the control socket.
    pub fn operator() -> Self {
        Self::cleared("the operator")
    }

    /// Whoever is at a configured address for early warnings: for policy, a public body that the hub serves.
    pub fn outside() -> Self {
        let client = Client { need_to_know: true, public_body: true, ..Client::new(ClientKind::Constituent) };
        let principal = Principal { client, ..Self::cleared("early warning").principal };
        Self { principal, publishes: false, handles_alerts: false, is_operator: false }
    }

    /// The service itself, which indexes every alert and sends receipts.
    pub(crate) fn service() -> Self {
        Self::cleared("alerts")
    }

    fn cleared(name: &str) -> Self {
        let client = Client { cleared: true, ..Client::new(ClientKind::Person) };
        let principal =
            Principal { account: AccountId::of_connector(name), organisation: NO_ORGANISATION, client, assets: None };
        Self { principal, publishes: true, handles_alerts: true, is_operator: true }
    }

    /// As whom it reads.
    pub fn principal(&self) -> Principal {
        self.principal.clone()
    }

    /// Whether it may send alerts and messages: it publishes for the own organisation.
    pub fn may_send(&self) -> bool {
        self.publishes && self.principal.client.kind.is_own()
    }

    /// Whether it may acknowledge: it has the alert role.
    pub fn may_acknowledge(&self) -> bool {
        self.handles_alerts
    }

    /// The organisation that owns what it sends; `None` for the control socket and the service.
    pub(crate) fn organisation(&self) -> Option<ObjectUuid> {
        Some(self.principal.organisation).filter(|organisation| *organisation != NO_ORGANISATION)
    }

    /// Whether its role lets it change an alert that somebody else has sent. Alerts from the command line are every role holder's.
    pub(crate) fn may_change(&self, owner: Owner) -> bool {
        let own = if self.is_operator { Owner::Operator } else { Owner::Organisation(self.principal.organisation) };
        self.handles_alerts && (owner == Owner::Operator || own.may_change(owner))
    }

    pub(crate) fn check_role(&self) -> Result<(), AlertError> {
        let reason = "this needs the alert role; the hub's operator grants it with `cresset account grant ID alerts`";
        if self.handles_alerts { Ok(()) } else { Err(AlertError::Forbidden(reason)) }
    }

    pub(crate) fn check_sends(&self) -> Result<(), AlertError> {
        let reason = "only an account of the hub's own organisation with the right to publish may send this";
        if self.may_send() { Ok(()) } else { Err(AlertError::Forbidden(reason)) }
    }
}
