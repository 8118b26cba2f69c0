//! The identity and permissions of whoever sends or acknowledges an alert.

use cresset_gateway::accounts::Account;
use cresset_hub::access::{AccountId, Principal};
use cresset_hub::catalog::ownership::Owner;
use cresset_policy::{Client, ClientKind};
use cresset_protocol::ids::ObjectUuid;

use crate::error::AlertError;

const NO_ORGANISATION: ObjectUuid = ObjectUuid([0; 16]);

/// An account, operator or service that sends or acknowledges alerts for this hub.
#[derive(Clone, Debug)]
pub struct AlertAuthor {
    principal: Principal,
    publishes: bool,
    /// Whether the author has the alert role.
    handles_alerts: bool,
    /// Acts for the hub's operators, and so for every organisation of the hub.
    is_operator: bool,
    /// What `sharing.toml` calls its organisation.
    source: String,
    /// The person, as a rule about a second person counts them; `None` for a program.
    user: Option<u32>,
}

impl AlertAuthor {
    /// Creates an author with the permissions of `account`.
    pub fn from_account(account: &Account) -> Self {
        let handles_alerts = account.handles_alerts();
        Self {
            principal: account.principal(),
            publishes: account.publishes,
            handles_alerts,
            is_operator: false,
            user: None,
            source: account.source(),
        }
    }

    /// Creates an author for a console session. In the console, a person who may publish counts as an operator.
    pub fn from_console_account(account: &Account) -> Self {
        Self { is_operator: account.kind == ClientKind::Person && account.publishes, ..Self::from_account(account) }
    }

    /// The operator who uses the control socket.
    pub fn operator() -> Self {
        Self::with_full_rights("the operator")
    }

    /// The external recipient of an early warning channel. Policy treats it as a constituent that is a public body.
    pub fn external_recipient() -> Self {
        let client = Client { need_to_know: true, public_body: true, ..Client::new(ClientKind::Constituent) };
        let principal = Principal { client, ..Self::with_full_rights("early warning").principal };
        Self {
            principal,
            publishes: false,
            handles_alerts: false,
            is_operator: false,
            user: None,
            source: String::new(),
        }
    }

    /// The service itself, which indexes every alert and sends receipts.
    pub(crate) fn service() -> Self {
        Self::with_full_rights("alerts")
    }

    fn with_full_rights(name: &str) -> Self {
        let client = Client { cleared: true, ..Client::new(ClientKind::Person) };
        let principal = Principal {
            account: AccountId::from_connector_name(name),
            organisation: NO_ORGANISATION,
            client,
            assets: None,
        };
        Self { principal, publishes: true, handles_alerts: true, is_operator: true, user: None, source: String::new() }
    }

    /// What `sharing.toml` calls the source of its alerts.
    pub(crate) fn source(&self) -> &str {
        if self.is_operator { cresset_hub::order::OPERATORS } else { &self.source }
    }

    /// Says which person this is, so that somebody else has to approve what they send.
    pub fn with_user(self, user: Option<u32>) -> Self {
        Self { user, ..self }
    }

    pub(crate) fn user(&self) -> Option<u32> {
        self.user
    }

    /// The principal that is used for this author's reads.
    pub fn principal(&self) -> Principal {
        self.principal.clone()
    }

    /// Whether the author may send alerts and messages, which requires publishing for the hub's own organisation.
    pub fn may_send(&self) -> bool {
        self.publishes && self.principal.client.kind.is_own()
    }

    /// Whether the author may acknowledge alerts, which requires the alert role.
    pub fn may_acknowledge(&self) -> bool {
        self.handles_alerts
    }

    /// The organisation that owns the author's alerts; `None` for the control socket and the service.
    pub(crate) fn organisation(&self) -> Option<ObjectUuid> {
        Some(self.principal.organisation).filter(|organisation| *organisation != NO_ORGANISATION)
    }

    /// Whether the author may change an alert that somebody else sent. Anyone with the alert role may change an operator's alert.
    pub(crate) fn may_change(&self, owner: Owner) -> bool {
        let own = if self.is_operator { Owner::Operator } else { Owner::Organisation(self.principal.organisation) };
        self.handles_alerts && (owner == Owner::Operator || own.may_change(owner))
    }

    pub(crate) fn check_alert_role(&self) -> Result<(), AlertError> {
        let reason = "this needs the alert role; the hub's operator grants it with `cresset account grant ID alerts`";
        if self.handles_alerts { Ok(()) } else { Err(AlertError::Forbidden(reason)) }
    }

    pub(crate) fn check_may_send(&self) -> Result<(), AlertError> {
        let reason = "only an account of the hub's own organisation with the right to publish may send this";
        if self.may_send() { Ok(()) } else { Err(AlertError::Forbidden(reason)) }
    }
}
