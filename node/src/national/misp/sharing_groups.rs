//! Sharing groups of hubs, for those whose content comes out of them.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use cresset_interop::misp::server::{EventName, Organisation, number_of, portable_uuid};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::roster::GroupDocument;
use serde_json::{Value, json};

use super::refusal::Refusal;
use super::schemas;
use crate::national::account::Account;
use crate::national::authenticate::Caller;
use crate::national::{Side, host};

/// Sharing groups whose content reaches the caller.
#[utoipa::path(
    get,
    path = "/sharing_groups/index",
    tag = "Sharing groups",
    responses((status = 200, description = "Sharing groups.", body = schemas::Found))
)]
pub(super) async fn index(State(side): State<Arc<Side>>, Caller(account): Caller) -> Json<Value> {
    let groups: Vec<Value> = groups(&side, &account).values().map(|group| line(&side, &account, group)).collect();
    Json(json!({ "response": groups }))
}

/// The same, as PyMISP asks for it.
#[utoipa::path(
    get,
    path = "/sharingGroups/index",
    tag = "Sharing groups",
    responses((status = 200, description = "Sharing groups.", body = schemas::Found))
)]
pub(super) async fn index_of_clients(side: State<Arc<Side>>, caller: Caller) -> Json<Value> {
    index(side, caller).await
}

/// One of them.
#[utoipa::path(
    get,
    path = "/sharing_groups/view/{group}",
    tag = "Sharing groups",
    params(("group" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The sharing group.", body = Value))
)]
pub(super) async fn view(
    State(side): State<Arc<Side>>,
    Caller(account): Caller,
    Path(name): Path<String>,
) -> Result<Json<Value>, Refusal> {
    let groups = groups(&side, &account);
    let name = EventName::parse(name.strip_suffix(".json").unwrap_or(&name));
    let group = name.and_then(|name| groups.values().find(|group| name.is_of(&uuid_of(group))));
    let group = group.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, "Invalid sharing group."))?;
    Ok(Json(line(&side, &account, group)))
}

/// The hub's own organisation knows all groups that the hub is in; whom it serves, those that the account is for.
fn groups(side: &Side, account: &Account) -> BTreeMap<ObjectUuid, GroupDocument> {
    let snapshot = side.parts.membership.snapshot();
    let known = snapshot.groups.values().filter(|group| account.kind.is_own() || account.groups.contains(&group.id));
    known.map(|group| (uuid_of(group), group.clone())).collect()
}

/// Groups that are older than the ids of version 4 mostly have one that MISP rejects.
fn uuid_of(group: &GroupDocument) -> ObjectUuid {
    portable_uuid(&ObjectUuid(group.id.0))
}

/// Who else is in it is for the hubs to know.
fn line(side: &Side, account: &Account, group: &GroupDocument) -> Value {
    let (host, uuid) = (host(&side.parts), uuid_of(group));
    let own = Organisation { uuid: account.organisation.uuid, name: account.organisation.name.clone() };
    let is_host = own.uuid == host.uuid;
    let organisations = [Some(host.clone()), (!is_host).then_some(own)].into_iter().flatten();
    let organisation = |of: &Organisation| {
        let id = number_of(&of.uuid).to_string();
        json!({ "id": id, "name": of.name, "uuid": of.uuid.hyphenated() })
    };
    let member = |of: Organisation| json!({ "org_id": number_of(&of.uuid).to_string(), "extend": false, "Organisation": organisation(&of) });
    json!({
        "SharingGroup": {
            "id": number_of(&uuid).to_string(),
            "uuid": uuid.hyphenated(),
            "name": group.name,
            "releasability": "Members of this sharing group of hubs",
            "description": "",
            "organisation_uuid": host.uuid.hyphenated(),
            "org_id": number_of(&host.uuid).to_string(),
            "active": true,
            "local": false,
            "roaming": false,
        },
        "Organisation": organisation(&host),
        "SharingGroupOrg": organisations.map(member).collect::<Vec<_>>(),
        "SharingGroupServer": [],
        "editable": false,
        "deletable": false,
    })
}
