//! `--matchable` stores an object of any format locally, marked for private matching.

use cresset_interop::matching::MATCHABLE_PURPOSE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::json;

use super::documents::{Document, format_names};
use crate::catalog::has_purpose;
use crate::error::ServiceError;
use crate::publish::request::PublishQuery;
use crate::publish::response::PublishedObject;
use crate::startup::fixture::TestHub;

/// Publishes without any recipient.
async fn publish(hub: &TestHub, format: &str, text: &str, matchable: bool) -> Result<PublishedObject, ServiceError> {
    let format = Some(format.to_owned());
    let label = Some("amber+strict".to_owned());
    let query = PublishQuery { format, label, only: true, matchable, ..PublishQuery::default() };
    Ok(hub.services.publisher.publish_file(Some(1_001), text.into(), query).await?.objects.remove(0))
}

/// `None` if it is not stored.
fn is_matchable(hub: &TestHub, object: &PublishedObject) -> Option<bool> {
    let current = hub.services.catalog.current_version(&ObjectUuid::parse_hyphenated(&object.uuid).unwrap()).unwrap();
    current.live().map(|record| has_purpose(&record, MATCHABLE_PURPOSE))
}

#[tokio::test(flavor = "multi_thread")]
async fn every_format_is_stored_without_an_addressee_and_only_once() {
    let hub = TestHub::start(|_| ()).await;
    // Hubs make messages, and attachments have a command of their own.
    let from_files = format_names().into_iter().filter(|name| !["message", "attachment"].contains(name));
    for (number, format) in from_files.enumerate() {
        let text = Document::sample(format, number).text;
        let plain = publish(&hub, format, &text, false).await.unwrap();
        assert_eq!(is_matchable(&hub, &plain), Some(false), "{format}");
        let first = publish(&hub, format, &text, true).await.unwrap_or_else(|error| panic!("{format}: {error}"));
        assert!(first.release.is_some() && first.views.is_empty(), "{format}");
        assert_eq!(is_matchable(&hub, &first), Some(true), "{format}");
        assert_eq!(publish(&hub, format, &text, true).await.unwrap().version, first.version, "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stated_version_that_is_stored_without_the_purpose_gets_the_next() {
    let hub = TestHub::start(|_| ()).await;
    let event = Document::sample("misp", 1);
    event.publish(&hub).await.unwrap();
    let next = publish(&hub, "misp", &event.text, true).await.unwrap();
    assert_eq!(is_matchable(&hub, &next), Some(true));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_purpose_does_not_pass_to_another_stix_document() {
    let hub = TestHub::start(|_| ()).await;
    let indicator = |number: u8| {
        json!({
            "type": "indicator", "spec_version": "2.1", "id": format!("indicator--5a1e0000-0000-4000-8000-{number:012}"),
            "created": "2026-09-01T00:00:00.000Z", "modified": "2026-09-01T00:00:00.000Z", "valid_from": "2026-09-01T00:00:00Z",
            "pattern_type": "stix", "pattern": format!("[domain-name:value = 'host{number}.example']"),
        })
    };
    let bundle = |number: u8, objects: serde_json::Value| {
        let id = format!("bundle--5a1e0001-0000-4000-8000-{number:012}");
        json!({ "type": "bundle", "id": id, "objects": objects }).to_string()
    };
    let first = publish(&hub, "stix", &bundle(1, json!([indicator(1)])), true).await.unwrap();
    let second = publish(&hub, "stix", &bundle(2, json!([indicator(1), indicator(2)])), false).await.unwrap();
    assert_eq!([is_matchable(&hub, &first), is_matchable(&hub, &second)], [Some(true), Some(false)]);
}
