//! The requests that a MISP server sends before it pushes.

use std::collections::{BTreeSet, HashMap};

use axum::Json;
use axum::extract::State;
use cresset_gateway::Caller;
use cresset_gateway::limits::pad_latency;
use cresset_protocol::ids::ObjectUuid;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::Api;
use super::error::{ApiError, Result};
use super::saving::spawn_and_delay_not_found;
use super::upload::Upload;
use crate::reader::EventReader;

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
    let work = async move {
        let Upload { writer, body, _permit, .. } = upload;
        let offers: Vec<PushOffer> = serde_json::from_slice(&body)
            .map_err(|_| ApiError::bad_request("The body is not a list of events with `uuid` and `timestamp`."))?;

        let started = Instant::now();
        let wanted = api.run_as_caller(&writer, move |reader| select_wanted_events(reader, offers)).await?;
        pad_latency(started).await;
        Ok(Json(wanted.into_iter().map(|event| event.uuid).collect()))
    };
    spawn_and_delay_not_found(work).await
}

/// Keeps the offered events that the server should push. A hidden event is treated like an absent one.
fn select_wanted_events(reader: &EventReader<'_>, offers: Vec<PushOffer>) -> Result<Vec<OfferedEvent>> {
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

    let events = offers.into_iter().map(|offer| offer.event);
    Ok(events.filter(|event| should_request_push(event, &own_versions, &visible)).collect())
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

/// Whether a server should push an event: a newer version of its organisation's own, or one that it cannot see at this hub.
fn should_request_push(event: &OfferedEvent, own: &HashMap<ObjectUuid, u64>, visible: &BTreeSet<ObjectUuid>) -> bool {
    let Ok(uuid) = ObjectUuid::parse_hyphenated(&event.uuid) else { return false };
    own.get(&uuid).map_or_else(|| !visible.contains(&uuid), |known| event.timestamp > *known)
}

#[cfg(test)]
mod tests {
    use super::*;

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
