//! Synthetic events for the benchmarks, and publishing them as a feed would.

use std::fmt::Write;
use std::ops::Range;

use anyhow::{Result, ensure};
use data_encoding::HEXLOWER;
use futures::future::try_join_all;
use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::control::ControlConnection;
use crate::topology::HubSite;

/// Timestamp of event 0. Each later event is one second newer.
pub(super) const FIRST_TIMESTAMP: u64 = 1_700_000_000;
/// Attributes that make an event of about 1 kB.
pub(super) const KILOBYTE_ATTRIBUTES: usize = 3;
/// Consecutive [`build_related_event`] events that belong to one campaign.
pub(super) const CLUSTER: usize = 10;
/// The actors among which [`build_related_event`] events are divided.
pub(super) const ACTORS: usize = 100;
/// Events of one request. Each is two leaves, and all requests in flight must fit into the log writer's queue.
const EVENTS_PER_DOCUMENT: usize = 1_000;
const DOCUMENTS_IN_FLIGHT: usize = 3;

/// An event with the fields that PyMISP writes. UUIDs and values are as random as real ones, so they compress no better.
pub(super) fn build_event(number: usize, attributes: usize, tag: Option<&str>) -> String {
    let title = format!("Phishing campaign {} (fictional)", derive_uuid_and_name(number, usize::MAX).1);
    build_event_with_texts(number, attributes, &title, "landing page", tag.as_slice())
}

/// An event that has something in common with others: a sample with [`CLUSTER`] events, an actor and a word with one in a hundred,
/// a technique with one in ten, and further words with all.
pub(super) fn build_related_event(number: usize, attributes: usize) -> String {
    let actor = format!(r#"misp-galaxy:threat-actor=\"{}\""#, actor_name(number));
    let technique = format!(r#"misp-galaxy:mitre-attack-pattern=\"Technique - T15{}6\""#, number % 10);
    let event =
        build_event_with_texts(number, attributes, &format_event_title(number), "landing page", &[&actor, &technique]);
    // The situation page and the report count only what is dated in their period.
    let event = event.replacen("2023-11-14", &jiff::Timestamp::now().strftime("%Y-%m-%d").to_string(), 1);
    let sample = format!(
        r#"{{"type":"sha256","category":"Payload delivery","to_ids":true,"value":"{}"}},"#,
        sample_hash(number)
    );
    event.replacen(r#""Attribute":["#, &format!(r#""Attribute":[{sample}"#), 1)
}

/// The title of a [`build_related_event`] event.
pub(super) fn format_event_title(number: usize) -> String {
    format!("Phishing campaign {} of {} against grid operators (fictional)", campaign_name(number), actor_name(number))
}

/// A word that [`CLUSTER`] events have.
pub(super) fn campaign_name(number: usize) -> String {
    derive_name(number / CLUSTER, 1)
}

/// A word that one event in a hundred has.
pub(super) fn actor_name(number: usize) -> String {
    derive_name(number / CLUSTER % ACTORS, 2)
}

/// The hash of a sample that [`CLUSTER`] events have.
pub(super) fn sample_hash(number: usize) -> String {
    HEXLOWER.encode(&Sha256::digest(campaign_name(number)))
}

/// Nine letters.
fn derive_name(number: usize, kind: u8) -> String {
    let digest = Sha256::new_with_prefix(number.to_be_bytes()).chain_update([kind]).finalize();
    digest[..9].iter().map(|byte| char::from(b'a' + byte % 26)).collect()
}

/// [`build_event`] with given texts, which are escaped for JSON.
pub(super) fn build_event_with_texts(
    number: usize,
    attributes: usize,
    title: &str,
    comment: &str,
    tags: &[&str],
) -> String {
    let time = FIRST_TIMESTAMP + number as u64;
    let uuid = derive_event_uuid(number);
    let tag = tags.iter().map(|tag| format!(r#",{{"name":"{tag}"}}"#)).collect::<Vec<_>>().concat();
    let mut text = format!(
        r#"{{"Event":{{"uuid":"{uuid}","info":"{title}","date":"2023-11-14","timestamp":"{time}","publish_timestamp":"{time}","analysis":"2","threat_level_id":"3","distribution":"3","published":true,"Tag":[{{"name":"tlp:green"}}{tag}],"Attribute":["#
    );
    for attribute in 0..attributes {
        let (uuid, name) = derive_uuid_and_name(number, attribute);
        let comma = if attribute == 0 { "" } else { "," };
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            r#"{comma}{{"uuid":"{uuid}","type":"domain","category":"Network activity","to_ids":true,"timestamp":"{time}","distribution":"5","comment":"{comment}","deleted":false,"disable_correlation":false,"value":"{name}.example.org"}}"#
        );
    }
    text + "]}}"
}

/// The value of the first attribute of an event.
pub(super) fn first_attribute_value(number: usize) -> String {
    attribute_value(number, 0)
}

pub(super) fn attribute_value(event: usize, attribute: usize) -> String {
    format!("{}.example.org", derive_uuid_and_name(event, attribute).1)
}

pub(super) fn derive_event_uuid(number: usize) -> String {
    derive_uuid_and_name(number, usize::MAX).0
}

fn derive_uuid_and_name(event: usize, element: usize) -> (String, String) {
    let digest = Sha256::new_with_prefix(event.to_be_bytes()).chain_update(element.to_be_bytes()).finalize();
    let hex = HEXLOWER.encode(&digest);
    let uuid = format!("{}-{}-4{}-9{}-{}", &hex[..8], &hex[8..12], &hex[12..15], &hex[15..18], &hex[18..30]);
    (uuid, hex[32..48].to_owned())
}

/// Publishes `make(n)` for each number, several documents at a time, and waits until all are signed.
pub(super) async fn publish_in_batches(
    site: &HubSite,
    numbers: Range<usize>,
    make: impl Fn(usize) -> String,
) -> Result<()> {
    post_in_batches(site, "/v1/publish", numbers, make).await
}

/// [`publish_in_batches`] with a request target that can have options.
pub(super) async fn post_in_batches(
    site: &HubSite,
    target: &str,
    numbers: Range<usize>,
    make: impl Fn(usize) -> String,
) -> Result<()> {
    let numbers = &numbers;
    let make = &make;
    let connection = |lane: usize| async move {
        let mut client = ControlConnection::connect(site).await?;
        for first in numbers.clone().step_by(EVENTS_PER_DOCUMENT).skip(lane).step_by(DOCUMENTS_IN_FLIGHT) {
            let events: Vec<String> = (first..numbers.end.min(first + EVENTS_PER_DOCUMENT)).map(make).collect();
            let response: Response = client.post(target, format!("[{}]", events.join(",")).into()).await?;
            let released = response.objects.iter().filter(|object| object.release.is_some()).count();
            let reason = response.objects.into_iter().find_map(|object| object.refused).unwrap_or_default();
            ensure!(released == events.len(), "{released} of {} events were published: {reason}", events.len());
        }
        Ok(())
    };
    try_join_all((0..DOCUMENTS_IN_FLIGHT).map(connection)).await.map(drop)
}

#[derive(Deserialize)]
struct Response {
    objects: Vec<Object>,
}

#[derive(Deserialize)]
struct Object {
    release: Option<serde::de::IgnoredAny>,
    refused: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_json_of_about_a_kilobyte_with_its_value() {
        let text = build_event(7, KILOBYTE_ATTRIBUTES, Some("rare"));
        assert!((1_000..1_200).contains(&text.len()), "{}", text.len());
        let parsed: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(parsed["Event"]["Attribute"][0]["value"], first_attribute_value(7));
        assert_eq!(parsed["Event"]["Tag"][1]["name"], "rare");
        assert_ne!(first_attribute_value(7), first_attribute_value(8));
    }
}
