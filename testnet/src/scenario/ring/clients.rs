//! MISP servers as the hubs' clients: one pushes an event to a hub, and another pulls it from the next hub.

use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::eventually::poll_until_some;
use crate::fixture::{self, uuid_of};
use crate::hub::Hub;
use crate::misp::MockMispServers;
use crate::misp::client::Client;

/// What the event says, element by element.
const TEXTS: [&str; 4] = ["turns-red.example.org", "in-object.example.org", "Words of a report", "stays.example.org"];

/// A change at the first server, and how many of [`TEXTS`] are gone from the second after it.
type Version = (fn(&mut Value), usize);

const VERSIONS: [Version; 5] = [
    (|_| (), 0),
    (|event| event["Attribute"][0]["Tag"] = json!([{ "name": "tlp:red" }]), 1),
    // MISP omits what is for its own organisation.
    (|event| event["Object"][0]["distribution"] = json!("0"), 2),
    (|event| event["EventReport"] = json!([]), 3),
    (|event| event["Tag"] = json!([{ "name": "tlp:red" }]), 4),
];

pub(super) const ARRIVAL_DEADLINE: Duration = Duration::from_secs(180);

/// Pushes ever stricter versions of an event to the `first` hub, and checks what a server that pulls from the
/// `second` keeps.
pub(super) fn test_push_and_pull(directory: &Path, first: &Hub<'_>, second: &Hub<'_>) -> Result<()> {
    let servers = MockMispServers::start(directory, &["pushes".to_owned(), "pulls".to_owned()])?;
    let author = &servers.all[0];
    let first = Client::create_default_account(first)?;
    let second = Client::create_default_account(second)?;

    let (uuid, mut event) = build_event();
    for (time, (change, removed_count)) in (1_790_001_000..).step_by(100).zip(VERSIONS) {
        change(&mut event);
        event["timestamp"] = json!(u64::to_string(&time));
        author.publish(json!({ "Event": event }))?;
        servers.push_events_to_hub(author, &first)?;

        pull_until_copy_matches(&servers, &second, &uuid, removed_count)?;
    }
    Ok(())
}

/// Has the second server pull until its copy lacks the first `removed_count` of [`TEXTS`], and has the others.
fn pull_until_copy_matches(servers: &MockMispServers, hub: &Client, uuid: &str, removed_count: usize) -> Result<()> {
    let reader = &servers.all[1];
    let copy =
        poll_until_some(&format!("{removed_count} elements gone from the MISP that pulls"), ARRIVAL_DEADLINE, || {
            servers.pull_from_hub(reader, hub)?;
            Ok(reader.event(uuid).filter(|copy| contains_exactly_the_unremoved_texts(copy, removed_count)))
        })?;
    ensure!(removed_count > 0 || copy["distribution"] == "1", "connected communities became {}", copy["distribution"]);
    Ok(())
}

fn contains_exactly_the_unremoved_texts(event: &Value, removed_count: usize) -> bool {
    let json = event.to_string();
    TEXTS.iter().enumerate().all(|(position, text)| json.contains(text) == (position >= removed_count))
}

/// An event for connected communities.
fn build_event() -> (String, Value) {
    let (uuid, mut document) = fixture::small("pushed and pulled");
    let mut event = document["Event"].take();
    let [red, in_object, report, stays] = TEXTS;
    let template = event["Attribute"][0].take();
    let attribute = |value: &str| merge_fields(template.clone(), json!({ "uuid": uuid_of(value), "value": value }));
    let element =
        |name: &str| json!({ "uuid": uuid_of(name), "name": name, "timestamp": "1790000000", "distribution": "2" });

    event["distribution"] = json!("2");
    event["Attribute"] = json!([attribute(red), attribute(stays)]);
    event["Object"] = json!([merge_fields(element("domain-ip"), json!({ "Attribute": [attribute(in_object)] }))]);
    event["EventReport"] = json!([merge_fields(element("report"), json!({ "content": report }))]);
    (uuid, event)
}

pub(super) fn merge_fields(mut element: Value, fields: Value) -> Value {
    for (key, value) in fields.as_object().into_iter().flatten() {
        element[key] = value.clone();
    }
    element
}
