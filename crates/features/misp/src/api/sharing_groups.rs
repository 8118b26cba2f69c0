//! The hubs' sharing groups, in MISP's form.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::{Path, State};
use cresset_gateway::Caller;
use cresset_gateway::accounts::Account;
use cresset_interop::misp::server::{EventName, Organisation, number_of, portable_uuid};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::roster::GroupDocument;
use serde_json::{Value, json};

use super::error::ApiError;
use super::{Api, ApiState, JsonResult, schemas};
use crate::ids::{account_organisation, host_organisation};

/// Sharing groups whose content reaches the caller.
#[utoipa::path(
    get,
    path = "/sharing_groups/index",
    tag = "Sharing groups",
    responses((status = 200, description = "Sharing groups.", body = schemas::ResultListResponse))
)]
pub(super) async fn list_groups(State(api): Api, account: Caller) -> Json<Value> {
    let groups: Vec<Value> =
        collect_visible_groups(&api, &account).values().map(|group| group_to_json(&api, &account, group)).collect();
    Json(json!({ "response": groups }))
}

/// Alias of `/sharing_groups/index`, used by PyMISP.
#[utoipa::path(
    get,
    path = "/sharingGroups/index",
    tag = "Sharing groups",
    responses((status = 200, description = "Sharing groups.", body = schemas::ResultListResponse))
)]
pub(super) async fn list_groups_alias(api: Api, caller: Caller) -> Json<Value> {
    list_groups(api, caller).await
}

/// One sharing group.
#[utoipa::path(
    get,
    path = "/sharing_groups/view/{group}",
    tag = "Sharing groups",
    params(("group" = String, Path, description = "UUID or number")),
    responses((status = 200, description = "The sharing group.", body = Value))
)]
pub(super) async fn view(State(api): Api, account: Caller, Path(name): Path<String>) -> JsonResult {
    let groups = collect_visible_groups(&api, &account);
    let name = EventName::parse(&name);
    let group = name.and_then(|name| groups.values().find(|group| name.is_of(&portable_group_uuid(group))));
    let group = group.ok_or_else(|| ApiError::not_found("Invalid sharing group."))?;
    Ok(Json(group_to_json(&api, &account, group)))
}

/// The sharing groups visible to an account: all of the hub's for its own organisation, else only the account's.
fn collect_visible_groups(api: &ApiState, account: &Account) -> BTreeMap<ObjectUuid, GroupDocument> {
    let snapshot = api.hub.membership();
    let known = snapshot.groups.values().filter(|group| account.kind.is_own() || account.groups.contains(&group.id));
    known.map(|group| (portable_group_uuid(group), group.clone())).collect()
}

/// Maps the group id to a valid UUID. MISP rejects most ids of older groups, which are not version 4 UUIDs.
fn portable_group_uuid(group: &GroupDocument) -> ObjectUuid {
    portable_uuid(&ObjectUuid(group.id.0))
}

/// Describes a sharing group, a named set of hubs to which an event can be limited, in MISP's JSON format. Lists
/// only this hub and the caller's organisation as members, to keep the others secret.
fn group_to_json(api: &ApiState, account: &Account, group: &GroupDocument) -> Value {
    let host = host_organisation(&api.hub);
    let uuid = portable_group_uuid(group);
    let own = account_organisation(account);

    // The caller may belong to the hub's own organisation, which must not be listed twice.
    let mut members = vec![member_to_json(&host)];
    if own.uuid != host.uuid {
        members.push(member_to_json(&own));
    }

    // MISP expects numeric ids, which are derived from the UUIDs. Clients cannot change groups through this API.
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
        "Organisation": organisation_to_json(&host),
        "SharingGroupOrg": members,
        "SharingGroupServer": [],
        "editable": false,
        "deletable": false,
    })
}

fn member_to_json(member: &Organisation) -> Value {
    let id = number_of(&member.uuid).to_string();
    json!({ "org_id": id, "extend": false, "Organisation": organisation_to_json(member) })
}

fn organisation_to_json(organisation: &Organisation) -> Value {
    let id = number_of(&organisation.uuid).to_string();
    json!({ "id": id, "name": organisation.name, "uuid": organisation.uuid.hyphenated() })
}
