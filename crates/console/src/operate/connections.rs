//! Outside systems and accounts.

use askama::Template;
use axum::extract::State;
use axum::response::{IntoResponse, Redirect};
use cresset_gateway::accounts::{Account, AccountAdmin, AccountRequest, AccountRole};
use cresset_hub::error::ServiceError;
use cresset_policy::ClientKind;
use cresset_protocol::ids::UnixSeconds;

use crate::frame::{Form, Nav, Page, PageError, PageResult, Viewer, render};
use crate::operations::{Connection, Operations, user_number};
use crate::ui::Tone;

const ACCOUNTS_MAX: usize = 200;
/// Time to rotate a key.
const KEY_WARN_S: u64 = 30 * 86_400;

#[derive(Template)]
#[template(path = "operate/connections.html")]
struct ConnectionsPage {
    page: Page,
    /// Failing ones first.
    connections: Vec<Connection>,
    /// Those that need attention first. Empty unless the viewer is an operator.
    accounts: Vec<AccountRow>,
    accounts_total: usize,
}

struct AccountRow {
    id: String,
    name: String,
    organisation: String,
    kind: &'static str,
    rights: String,
    /// Whether it has the alert role; `None` if it cannot.
    alert_role: Option<bool>,
    /// Its pseudonym, and for a person the number that records name.
    recorded_as: String,
    tone: Tone,
    state: &'static str,
    key_expires: Option<UnixSeconds>,
}

pub(super) async fn show(State(operations): State<Operations>, viewer: Viewer) -> PageResult {
    let mut connections = viewer.blocking(move || Ok(operations.monitor.connections())).await?;
    if !viewer.account.cleared {
        // A backlog also counts what this person may not see.
        connections.iter_mut().for_each(|connection| connection.backlog = None);
    }
    connections.sort_by_key(|connection| connection.error.is_none());
    let (page, registry) = (viewer.page(Nav::Connections, "Connections"), viewer.context().accounts.snapshot());
    let accounts = registry.all().filter(|_| viewer.may_act()).map(|account| AccountRow::new(account, page.now));
    let mut accounts: Vec<AccountRow> = accounts.collect();
    accounts.sort_by(|a, b| b.tone.cmp(&a.tone).then_with(|| a.name.cmp(&b.name)));
    let accounts_total = accounts.len();
    accounts.truncate(ACCOUNTS_MAX);
    render(&ConnectionsPage { page, connections, accounts, accounts_total })
}

/// Grants or revokes the alert role. Nobody passes on a role that they lack.
pub(super) async fn set_alert_role(viewer: Viewer, Form { fields, .. }: Form) -> PageResult {
    viewer.require_operator()?;
    if !viewer.account.handles_alerts() {
        return Err(PageError::forbidden("Your account does not have the alert role.")
            .hint("An operator can grant it: `cresset account grant ID alerts`."));
    }
    let (account, role) = (fields.text("account").to_owned(), AccountRole::Alerts);
    let request = match fields.text("action") {
        "grant" => AccountRequest::Grant { account, role },
        "revoke" => AccountRequest::Revoke { account, role },
        _ => return Err(PageError::bad_request("A role is granted or revoked.")),
    };
    let admin = AccountAdmin::new(viewer.context().accounts.clone(), viewer.context().hub.clone());
    let user = user_number(&viewer.account.id);
    viewer.blocking(move || Ok(admin.apply(user, request).map_err(ServiceError::from)?)).await?;
    Ok(Redirect::to("/connections").into_response())
}

impl Connection {
    fn state(&self) -> (Tone, &'static str) {
        match (&self.error, self.last_success) {
            (Some(_), _) => (Tone::Bad, "Failing"),
            (None, Some(_)) => (Tone::Ok, "Working"),
            (None, None) => (Tone::Idle, "Not used yet"),
        }
    }

    fn kind_name(&self) -> &str {
        match self.kind.as_str() {
            "misp" => "MISP",
            "feed" => "MISP feed",
            "taxii" => "TAXII",
            "csaf" => "CSAF",
            "notify" => "Notifications",
            "lake" => "Data lake",
            "siem" => "SIEM",
            "timestamps" => "Time stamps",
            other => other,
        }
    }
}

impl AccountRow {
    fn new(account: &Account, now: u64) -> Self {
        let key_expires = account.keys.iter().map(|key| key.expires).max();
        let (tone, state) = match key_expires.map(|time| time.0.saturating_sub(now)) {
            _ if !account.is_enabled() => (Tone::Idle, "Disabled"),
            Some(0) => (Tone::Bad, "Key expired"),
            Some(1..KEY_WARN_S) => (Tone::Warn, "Key expires soon"),
            _ => (Tone::Ok, "Active"),
        };
        let rights = [
            (true, "reads"),
            (account.contributes, "contributes"),
            (account.publishes, "publishes"),
            (account.handles_alerts(), "alerts"),
            (account.administers, "administers"),
            (account.need_to_know, "need to know"),
            (account.cleared, "TLP:RED"),
        ];
        let rights: Vec<&str> = rights.into_iter().filter_map(|(has, right)| has.then_some(right)).collect();
        let (kind, user) = match account.kind {
            ClientKind::Person => ("Person", format!(", user {}", user_number(&account.id))),
            ClientKind::Organisation => ("Own system", String::new()),
            ClientKind::Constituent => ("Constituent", String::new()),
            ClientKind::Auditor => ("Auditor", String::new()),
            ClientKind::Anyone => ("Public", String::new()),
        };
        Self {
            id: account.id.to_string(),
            alert_role: account.kind.is_own().then(|| account.handles_alerts()),
            name: account.name.clone(),
            organisation: account.organisation.name.clone(),
            kind,
            rights: if account.kind == ClientKind::Auditor { "logs only".to_owned() } else { rights.join(", ") },
            recorded_as: format!("{}{user}", account.id),
            tone,
            state,
            key_expires,
        }
    }
}
