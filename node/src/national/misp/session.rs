//! What clients ask first: which server this is, who they are, whether everything arrives.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use axum::http::{HeaderMap, StatusCode};
use cresset_interop::misp::server::{EventName, Organisation, number_of};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::asked::Asked;
use super::refusal::Refusal;
use super::schemas;
use crate::national::account::Account;
use crate::national::authenticate::Caller;
use crate::national::{Side, host};

/// The version whose API this is: servers of another minor version do not push.
const MISP_VERSION: &str = "2.5.1";

/// Which version of MISP this server speaks, and what the caller may do.
#[utoipa::path(get, path = "/servers/getVersion", tag = "Server", responses((status = 200, description = "The version.", body = schemas::Version)))]
pub(super) async fn version(State(side): State<Arc<Side>>, Caller(account): Caller) -> Json<Value> {
    Json(json!({
        "version": MISP_VERSION,
        "pymisp_recommended_version": MISP_VERSION,
        // Whether servers may push here.
        "perm_sync": account.may_write(),
        "perm_sighting": true,
        "perm_galaxy_editor": account.may_write(),
        // Servers pull analyst data only where they find this set.
        "perm_analyst_data": true,
        "uuid": host(&side.parts).uuid.hyphenated(),
        "request_encoding": ["gzip"],
        "filter_sightings": true,
    }))
}

/// The version of PyMISP that fits.
#[utoipa::path(get, path = "/servers/getPyMISPVersion.json", tag = "Server", responses((status = 200, description = "The version.", body = schemas::Version)))]
pub(super) async fn client_version() -> Json<Value> {
    Json(json!({ "version": MISP_VERSION }))
}

/// Clients ask which types of attributes a server knows. This one takes every type: each client goes by its own list.
#[utoipa::path(get, path = "/attributes/describeTypes.json", tag = "Server", responses((status = 200, description = "No list: every type is taken.", body = Value)))]
pub(super) async fn types() -> Json<Value> {
    // PyMISP takes its own list where there is no `result`. An error would stand in the analyst's log at each start.
    Json(json!({}))
}

/// A server that connects sends a text and compares what comes back.
#[utoipa::path(post, path = "/servers/postTest", tag = "Server", extensions(("x-only-reads" = json!(true))), request_body = schemas::Echo, responses((status = 200, description = "What arrived.", body = schemas::Echoed)))]
pub(super) async fn echo(headers: HeaderMap, asked: Asked) -> Json<Value> {
    let header =
        |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    let text = asked.fields.get("testString").cloned().unwrap_or_default();
    let headers = json!({ "Content-type": header(CONTENT_TYPE), "Accept": header(ACCEPT), "Authorization": "OK" });
    Json(json!({ "body": { "testString": text }, "headers": headers }))
}

/// An account sees itself and nobody else.
#[utoipa::path(
    get,
    path = "/users/view/{user}",
    tag = "Accounts",
    params(("user" = String, Path, description = "`me`, or its own number", example = "me")),
    responses((status = 200, description = "The caller.", body = schemas::Account))
)]
pub(super) async fn user(Caller(account): Caller, Path(user): Path<String>) -> Result<Json<Value>, Refusal> {
    let id = user_number(&account);
    let asked = user.strip_suffix(".json").unwrap_or(&user);
    if asked != "me" && asked != id {
        return Err(Refusal::new(StatusCode::NOT_FOUND, "Invalid user"));
    }
    Ok(Json(user_line(&account)))
}

/// The accounts that the caller may see here: its own. Administrators look after others at `/accounts`.
#[utoipa::path(get, path = "/admin/users/index", tag = "Accounts", responses((status = 200, description = "The caller.", body = [schemas::Account])))]
pub(super) async fn users(Caller(account): Caller) -> Json<Vec<Value>> {
    Json(vec![user_line(&account)])
}

/// What accounts may do: the caller's own role.
#[utoipa::path(get, path = "/roles/index", tag = "Accounts", responses((status = 200, description = "The role.", body = [schemas::RoleLine])))]
pub(super) async fn roles(Caller(account): Caller) -> Json<Value> {
    Json(json!([{ "Role": role(&account) }]))
}

fn user_line(account: &Account) -> Value {
    let organisation = Organisation { uuid: account.organisation.uuid, name: account.organisation.name.clone() };
    json!({
        "User": {
            "id": user_number(account),
            "org_id": number_of(&organisation.uuid).to_string(),
            "email": account.name,
            "authkey": "*****",
            "role_id": "1",
            "disabled": false,
            "autoalert": false,
            "contactalert": false,
            "date_created": account.created.to_string(),
        },
        "Role": role(account),
        "UserSetting": {},
        "Organisation": organisation_line(&organisation),
    })
}

fn role(account: &Account) -> Value {
    json!({
        "id": "1",
        "name": match (account.publishes, account.contributes) {
            (true, _) => "Publisher",
            (false, true) => "Contributor",
            (false, false) => "Reader",
        },
        "perm_auth": true,
        "perm_add": account.may_write(),
        "perm_modify": account.may_write(),
        "perm_modify_org": account.may_write(),
        "perm_publish": account.publishes,
        "perm_sync": account.may_write(),
        "perm_admin": false,
        "perm_site_admin": false,
        "perm_tagger": account.may_write(),
        "perm_sighting": true,
        "perm_sharing_group": false,
        "perm_galaxy_editor": account.may_write(),
        "perm_analyst_data": account.may_write(),
    })
}

/// The organisations that a caller knows anyway: the hub's and its own.
#[utoipa::path(get, path = "/organisations/index", tag = "Accounts", responses((status = 200, description = "Organisations.", body = [schemas::OrganisationLine])))]
pub(super) async fn organisations(State(side): State<Arc<Side>>, Caller(account): Caller) -> Json<Value> {
    let own = Organisation { uuid: account.organisation.uuid, name: account.organisation.name.clone() };
    let host = host(&side.parts);
    let others = (own.uuid != host.uuid).then_some(own);
    let lines = [host]
        .into_iter()
        .chain(others)
        .map(|organisation| json!({ "Organisation": organisation_line(&organisation) }));
    Json(lines.collect())
}

/// One of them.
#[utoipa::path(
    get,
    path = "/organisations/view/{organisation}",
    tag = "Accounts",
    params(("organisation" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The organisation.", body = schemas::OrganisationLine))
)]
pub(super) async fn organisation(
    State(side): State<Arc<Side>>,
    Caller(account): Caller,
    asked: Asked,
) -> Result<Json<Value>, Refusal> {
    let name = EventName::parse(&asked.subject);
    let found = [account.as_creator(), host(&side.parts)]
        .into_iter()
        .find(|known| name.is_some_and(|name| name.is_of(&known.uuid)));
    let found = found.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "Invalid organisation"))?;
    Ok(Json(json!({ "Organisation": organisation_line(&found) })))
}

fn organisation_line(organisation: &Organisation) -> Value {
    json!({
        "id": number_of(&organisation.uuid).to_string(),
        "name": organisation.name,
        "uuid": organisation.uuid.hyphenated(),
        "local": true,
    })
}

/// Numbers of accounts come from their pseudonyms.
fn user_number(account: &Account) -> String {
    let mut uuid = [0; 16];
    uuid.iter_mut().zip(account.id.as_bytes()).for_each(|(octet, byte)| *octet = *byte);
    number_of(&ObjectUuid(uuid)).to_string()
}
