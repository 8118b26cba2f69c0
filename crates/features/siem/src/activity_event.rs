//! Records of the activity record as events in the Elastic Common Schema.

use cresset_gateway::HubInfo;
use cresset_hub::activity::{AccessAction, AccessRecord, Activity, ActivityRecord, ObjectRead};
use cresset_hub::text::format_utc_time;
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::marking::Tlp;
use serde_json::{Value, json};

/// Longer texts are cut, so that an event always fits into one syslog message.
const TEXT_CHARS_MAX: usize = 500;
/// Keeps a request below 1 MB.
pub(crate) const EVENTS_PER_REQUEST: usize = 125;

pub(crate) struct ActivityEvent {
    /// The same if the event is sent again.
    pub(crate) id: String,
    pub(crate) time: u64,
    pub(crate) document: Value,
}

/// The events of a record: one, or one for each object that was read.
pub(crate) fn build_events(hub: &HubInfo, number: u64, record: &ActivityRecord) -> Vec<ActivityEvent> {
    let actor = record.actor;
    let observer = hub.domain();

    let mut events = Vec::new();
    for (position, (action, details)) in describe_activity(hub, &record.activity).into_iter().enumerate() {
        let id = format!("{}-{number}-{position}", hub.id());
        let document = json!({
            "@timestamp": format_utc_time(record.first.0),
            "event": { "id": id, "dataset": "cresset.activity", "action": action, "end": format_utc_time(record.last.0) },
            "observer": { "name": observer },
            "user": { "id": actor.subject.to_string() },
            "source": { "ip": actor.address },
            "cresset": {
                "credential": actor.credential.map(|credential| credential.to_string()),
                "times": record.times,
                "details": details,
            },
        });
        events.push(ActivityEvent { id, time: record.first.0, document });
    }
    events
}

/// The action and the details of each event.
fn describe_activity(hub: &HubInfo, activity: &Activity) -> Vec<(&'static str, Value)> {
    let only = match activity {
        Activity::Reads(objects) => return objects.iter().map(|object| ("read", describe_read(hub, object))).collect(),
        Activity::Use { is_refused: false } => ("use", json!({})),
        Activity::Use { is_refused: true } => ("refused", json!({})),
        Activity::BulkRead { route, rights, feed_end, count } => {
            ("bulk-read", json!({ "route": route, "rights": shorten(rights), "feed_end": feed_end, "count": count }))
        }
        Activity::Access { action: AccessAction::Read, object } => ("red-read", name_by_digest(object)),
        Activity::Access { action: AccessAction::Downloaded, object } => ("downloaded", name_by_digest(object)),
        Activity::Access { action: AccessAction::Published, object } => ("contributed", name_by_digest(object)),
        Activity::Write { action, object } => (action.name(), json!({ "object": object.hyphenated() })),
        Activity::Request { route } => ("request", json!({ "route": route })),
        Activity::Order { text, reason, .. } => ("order", json!({ "order": shorten(text), "reason": shorten(reason) })),
        Activity::Gap(cause) => ("gap", json!({ "cause": cause.name() })),
    };
    vec![only]
}

/// A SIEM does not learn which hub has sent TLP:RED, or which object it is.
fn describe_read(hub: &HubInfo, object: &ObjectRead) -> Value {
    if object.tlp == Tlp::Red {
        return name_by_digest(&object.uuid);
    }
    json!({
        "object": object.uuid.hyphenated(),
        "version": object.version.to_string(),
        "origin": hub.hub_display_name(&object.origin),
        "tlp": object.tlp.to_string(),
    })
}

fn name_by_digest(object: &ObjectUuid) -> Value {
    json!({ "object_digest": AccessRecord::digest_object(&object.hyphenated()) })
}

fn shorten(text: &str) -> String {
    match text.char_indices().nth(TEXT_CHARS_MAX) {
        Some((end, _)) => format!("{}…", text.get(..end).unwrap_or_default()),
        None => text.to_owned(),
    }
}
