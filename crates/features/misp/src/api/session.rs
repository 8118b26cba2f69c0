//! What clients ask about the server, their own account, organisations and sharing groups, and what a MISP server asks
//! before it pushes.
//!
//! Some lists are always empty here. An error would stop the clients' scripts.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use axum::Json;
use axum::extract::{Path, State};
use axum::http::HeaderMap;
use axum::http::header::{ACCEPT, CONTENT_TYPE, HeaderName};
use cresset_gateway::Caller;
use cresset_gateway::accounts::Account;
use cresset_gateway::limits::pad_latency;
use cresset_interop::misp::default_category;
use cresset_interop::misp::served::{EventName, Organisation, number_of, portable_uuid};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::membership::roster::GroupDocument;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::{ApiError, Result};
use super::params::MispParams;
use super::upload::Upload;
use super::{Api, ApiState, JsonResult, schemas};
use crate::ids::{account_organisation, host_organisation};
use crate::reader::EventReader;

/// The MISP version that this API mimics: servers of another minor version do not push.
const MISP_VERSION: &str = "2.5.1";

/// Returns the compatible MISP version and the caller's permissions.
#[utoipa::path(get, path = "/servers/getVersion", tag = "Server", responses((status = 200, description = "The version.", body = schemas::ServerVersionResponse)))]
pub(super) async fn get_version_and_permissions(State(api): Api, account: Caller) -> Json<Value> {
    Json(json!({
        "version": MISP_VERSION,
        "pymisp_recommended_version": MISP_VERSION,
        // Whether servers may push here.
        "perm_sync": account.may_write(),
        "perm_sighting": true,
        "perm_galaxy_editor": account.may_write(),
        // Servers pull analyst data only where they find this set.
        "perm_analyst_data": true,
        "uuid": host_organisation(&api.hub).uuid.hyphenated(),
        "request_encoding": ["gzip"],
        "filter_sightings": true,
    }))
}

/// The recommended version of PyMISP.
#[utoipa::path(get, path = "/servers/getPyMISPVersion.json", tag = "Server", responses((status = 200, description = "The version.", body = schemas::ServerVersionResponse)))]
pub(super) async fn get_recommended_pymisp_version() -> Json<Value> {
    Json(json!({ "version": MISP_VERSION }))
}

/// The attribute types and categories of MISP, with the defaults of each type.
#[utoipa::path(get, path = "/attributes/describeTypes.json", tag = "Server", responses((status = 200, description = "The types, in `result`.", body = Value)))]
pub(super) async fn serve_attribute_types() -> Json<Value> {
    Json(json!({ "result": describe_attribute_types() }))
}

/// Echoes a text, for a server's connection test.
#[utoipa::path(post, path = "/servers/postTest", tag = "Server", extensions(("x-only-reads" = json!(true))), request_body = schemas::EchoRequest, responses((status = 200, description = "The request as the server received it.", body = schemas::EchoResponse)))]
pub(super) async fn echo_connection_test(headers: HeaderMap, params: MispParams) -> Json<Value> {
    let header =
        |name: HeaderName| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default().to_owned();
    let text = params.fields.get("testString").cloned().unwrap_or_default();
    let headers = json!({ "Content-type": header(CONTENT_TYPE), "Accept": header(ACCEPT), "Authorization": "OK" });
    Json(json!({ "body": { "testString": text }, "headers": headers }))
}

/// The caller's own account.
#[utoipa::path(
    get,
    path = "/users/view/{user}",
    tag = "Accounts",
    params(("user" = String, Path, description = "`me`, or the caller's numeric id", example = "me")),
    responses((status = 200, description = "The caller.", body = schemas::Account))
)]
pub(super) async fn view_own_user(account: Caller, Path(user): Path<String>) -> JsonResult {
    let id = derive_numeric_user_id(&account);
    if user != "me" && user != id {
        return Err(ApiError::not_found("Invalid user"));
    }
    Ok(Json(user_to_json(&account)))
}

/// Lists the caller's own account only. Administrators manage others at `/accounts`.
#[utoipa::path(get, path = "/admin/users/index", tag = "Accounts", responses((status = 200, description = "The caller.", body = [schemas::Account])))]
pub(super) async fn list_own_user(account: Caller) -> Json<Vec<Value>> {
    Json(vec![user_to_json(&account)])
}

/// The caller's role.
#[utoipa::path(get, path = "/roles/index", tag = "Accounts", responses((status = 200, description = "The role.", body = [schemas::RoleListItem])))]
pub(super) async fn list_own_role(account: Caller) -> Json<Value> {
    Json(json!([{ "Role": role_to_json(&account) }]))
}

fn user_to_json(account: &Account) -> Value {
    let organisation = account_organisation(account);
    json!({
        "User": {
            "id": derive_numeric_user_id(account),
            "org_id": number_of(&organisation.uuid).to_string(),
            "email": account.name,
            "authkey": "*****",
            "role_id": "1",
            "disabled": false,
            "autoalert": false,
            "contactalert": false,
            "date_created": account.created.to_string(),
        },
        "Role": role_to_json(account),
        "UserSetting": {},
        "Organisation": organisation_to_json(&organisation),
    })
}

/// Describes an account's permissions as a MISP role, from which clients learn what they may do. A publisher shares
/// directly, a contributor needs an operator's approval, and a reader cannot change events.
fn role_to_json(account: &Account) -> Value {
    let name = match (account.publishes, account.contributes) {
        (true, _) => "Publisher",
        (false, true) => "Contributor",
        (false, false) => "Reader",
    };

    // MISP has finer permissions than the hub, so most follow from the right to write. The role ignores the key's
    // scope, which may allow less.
    json!({
        "id": "1",
        "name": name,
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

/// The hub's organisation and the caller's.
#[utoipa::path(get, path = "/organisations/index", tag = "Accounts", responses((status = 200, description = "Organisations.", body = [schemas::OrganisationListItem])))]
pub(super) async fn list_host_and_own_organisations(State(api): Api, account: Caller) -> Json<Value> {
    let own = account_organisation(&account);
    let host = host_organisation(&api.hub);
    let others = (own.uuid != host.uuid).then_some(own);
    Json([host].into_iter().chain(others).map(|it| json!({ "Organisation": organisation_to_json(&it) })).collect())
}

/// Returns the hub's or the caller's organisation.
#[utoipa::path(
    get,
    path = "/organisations/view/{organisation}",
    tag = "Accounts",
    responses((status = 200, description = "The organisation.", body = schemas::OrganisationListItem))
)]
pub(super) async fn view_organisation(State(api): Api, account: Caller, params: MispParams) -> JsonResult {
    let name = EventName::parse(&params.subject);
    let known = [account_organisation(&account), host_organisation(&api.hub)];
    let found = known.into_iter().find(|known| name.is_some_and(|name| name.is_of(&known.uuid)));
    let found = found.ok_or_else(|| ApiError::not_found("Invalid organisation"))?;
    Ok(Json(json!({ "Organisation": organisation_to_json(&found) })))
}

fn organisation_to_json(organisation: &Organisation) -> Value {
    json!({
        "id": number_of(&organisation.uuid).to_string(),
        "name": organisation.name,
        "uuid": organisation.uuid.hyphenated(),
        "local": true,
    })
}

/// The numeric id of an account, derived from its pseudonym.
fn derive_numeric_user_id(account: &Account) -> String {
    let mut uuid = [0; 16];
    uuid.iter_mut().zip(account.id.as_bytes()).for_each(|(target, byte)| *target = *byte);
    number_of(&ObjectUuid(uuid)).to_string()
}

/// It must be complete, because PyMISP uses it in place of its own list.
const TABLE: &str = include_str!("attribute_types.txt");

/// Builds the `result` of MISP's `describeTypes`, from which clients learn the attribute types (such as `ip-dst`),
/// the categories that allow each (such as "Network activity"), and each type's defaults. The data comes from a
/// table that is compiled into the program.
fn describe_attribute_types() -> Value {
    let mut defaults: BTreeMap<&str, Value> = BTreeMap::new();
    let mut by_category: BTreeMap<&str, Vec<&str>> = BTreeMap::new();

    // A line reads `category, category: type, type*`. A star marks a type that is used for detection by default.
    for line in TABLE.lines().filter(|line| !line.starts_with('#')) {
        let Some((categories, entries)) = line.split_once(": ") else { continue };

        for entry in entries.split(", ") {
            // `to_ids` is MISP's flag, 0 or 1, for "use this in intrusion detection".
            let name = entry.trim_end_matches('*');
            let to_ids = u8::from(entry.ends_with('*'));
            defaults.insert(name, json!({ "default_category": default_category(name), "to_ids": to_ids }));
            for category in categories.split(", ") {
                by_category.entry(category).or_default().push(name);
            }
        }
    }

    json!({
        "types": Vec::from_iter(defaults.keys()),
        "categories": Vec::from_iter(by_category.keys()),
        "category_type_mappings": by_category,
        "sane_defaults": defaults,
    })
}

/// Always empty: the hub's sync servers are not disclosed.
#[utoipa::path(get, path = "/servers/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_server_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: the hub's feeds are not disclosed.
#[utoipa::path(get, path = "/feeds/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_feed_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}

/// Always empty: objects of any template are accepted.
#[utoipa::path(get, path = "/objectTemplates/index", tag = "Server", responses((status = 200, description = "None.", body = [Value])))]
pub(super) async fn serve_empty_template_list() -> Json<Vec<Value>> {
    Json(Vec::new())
}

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
    responses((status = 200, description = "The sharing group.", body = Value))
)]
pub(super) async fn view_group(State(api): Api, account: Caller, Path(name): Path<String>) -> JsonResult {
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
        "Organisation": group_organisation_to_json(&host),
        "SharingGroupOrg": members,
        "SharingGroupServer": [],
        "editable": false,
        "deletable": false,
    })
}

fn member_to_json(member: &Organisation) -> Value {
    let id = number_of(&member.uuid).to_string();
    json!({ "org_id": id, "extend": false, "Organisation": group_organisation_to_json(member) })
}

fn group_organisation_to_json(organisation: &Organisation) -> Value {
    let id = number_of(&organisation.uuid).to_string();
    json!({ "id": id, "name": organisation.name, "uuid": organisation.uuid.hyphenated() })
}

#[derive(Debug, Deserialize)]
struct PushOffer {
    #[serde(rename = "Event")]
    event: OfferedEvent,
}

#[derive(Debug, Deserialize)]
struct OfferedEvent {
    uuid: String,
    #[serde(default, deserialize_with = "deserialize_timestamp")]
    timestamp: u64,
}

/// Parses a timestamp given as a number or a string. Any other JSON value counts as 0.
fn deserialize_timestamp<'de, D: Deserializer<'de>>(value: D) -> Result<u64, D::Error> {
    let written = <&RawValue>::deserialize(value)?;
    Ok(written.get().trim_matches('"').parse().unwrap_or(0))
}

/// Selects the offered events that a server should push: absent or hidden events, and newer versions of the organisation's own.
#[utoipa::path(
    post,
    path = "/events/filterEventIdsForPush",
    tag = "Events",
    request_body = Value,
    responses((status = 200, description = "UUIDs of the events to push.", body = [String])),
    extensions(("x-only-reads" = json!(true)))
)]
pub(super) async fn select_events_to_push(State(api): Api, upload: Upload) -> Result<Json<Vec<String>>> {
    let offers: Vec<PushOffer> = serde_json::from_slice(&upload.body)
        .map_err(|_| ApiError::bad_request("The body is not a list of events with `uuid` and `timestamp`."))?;

    let started = Instant::now();
    let wanted = api.run_as_caller(&upload.writer, move |reader| select_wanted_events(reader, offers)).await?;
    pad_latency(started).await;
    Ok(Json(wanted))
}

/// Keeps the offered events that the server should push. A hidden event is treated like an absent one.
fn select_wanted_events(reader: &EventReader<'_>, offers: Vec<PushOffer>) -> Result<Vec<String>> {
    // Deduplicate, so that repeating an offer cannot amplify the timing difference of a hidden event.
    let offered: BTreeSet<_> =
        offers.iter().filter_map(|offer| ObjectUuid::parse_hyphenated(&offer.event.uuid).ok()).collect();
    let mut visible = BTreeSet::new();
    let all_formats = reader.with_other_formats();
    for event in offered.iter().take_while(|_| !reader.is_cancelled()) {
        // A server that has pulled the event offers it under the mapped UUID.
        if all_formats.can_see(&reader.events.resolve_stored_uuid(event)?)? {
            visible.insert(*event);
        }
    }

    let mut own_versions = reader.load_own_source_versions(&offered)?;
    for (event, version) in &mut own_versions {
        // If this hub served the event with a raised timestamp, a copy with that timestamp is not a newer version.
        *version = reader.load_last_served_timestamp(event)?.unwrap_or_default().max(*version);
    }

    let is_wanted = |event: &OfferedEvent| should_request_push(event, &own_versions, &visible);
    Ok(offers.into_iter().map(|offer| offer.event).filter(is_wanted).map(|event| event.uuid).collect())
}

/// Whether a server should push an event: a newer version of its organisation's own, or one that it cannot see at this hub.
fn should_request_push(event: &OfferedEvent, own: &HashMap<ObjectUuid, u64>, visible: &BTreeSet<ObjectUuid>) -> bool {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(&event.uuid) else { return false };
    own.get(&uuid).map_or_else(|| !visible.contains(&uuid), |known| event.timestamp > *known)
}

/// Signals support for event reports. A MISP server omits them from pushes unless this response has a `description`.
#[utoipa::path(
    get,
    path = "/eventReports/add",
    tag = "Events",
    responses((status = 200, description = "A description of the call.", body = Value))
)]
pub(super) async fn advertise_report_support(_: Caller) -> Json<Value> {
    Json(json!({
        "name": "/eventReports/add API description",
        "description": "Event reports are accepted in the `EventReport` list of an event.",
        "mandatory_fields": ["name"],
        "optional_fields": ["content", "distribution", "sharing_group_id", "uuid"],
        "url": "/eventReports/add",
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_type_is_allowed_in_its_default_category() {
        let result = describe_attribute_types();
        let types = result["types"].as_array().unwrap();
        assert_eq!((types.len(), result["categories"].as_array().unwrap().len()), (194, 16));
        for name in types {
            let category = result["sane_defaults"][name.as_str().unwrap()]["default_category"].as_str().unwrap();
            assert!(result["category_type_mappings"][category].as_array().unwrap().contains(name), "{name}");
        }
        assert_eq!(result["sane_defaults"]["ip-dst"], json!({ "default_category": "Network activity", "to_ids": 1 }));
        assert_eq!(result["sane_defaults"]["named pipe"]["to_ids"], 0);
    }

    #[test]
    fn a_server_pushes_what_is_new_or_newer_and_its_own() {
        let [own, foreign, hidden] = [1, 2, 3].map(|n| ObjectUuid([n; 16]));
        let versions = HashMap::from([(own, 10)]);
        let visible = BTreeSet::from([own, foreign]);
        let check = |uuid: String, time: &str, expected: bool| {
            let event = format!(r#"{{"uuid":"{uuid}","timestamp":{time}}}"#);
            let event: OfferedEvent = serde_json::from_str(&event).unwrap();
            assert_eq!(should_request_push(&event, &versions, &visible), expected, "{event:?}");
        };
        check(own.hyphenated(), r#""11""#, true);
        check(own.hyphenated(), "11", true);
        check(own.hyphenated(), "10", false);
        check(own.hyphenated(), "null", false);
        check(own.hyphenated(), "[[11],[11]]", false);
        check(foreign.hyphenated(), "99", false);
        check(hidden.hyphenated(), "1", true);
        check("../x".into(), "1", false);
    }
}
