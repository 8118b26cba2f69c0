//! Tests a format unknown to the hub's code end to end, from one hub's publisher to another hub's reader.

mod answers;
mod bulletin;
mod canaries;
mod documents;
mod matchable;
mod partial;

use std::sync::Arc;

use cresset_interop::Formats;
use cresset_interop::observable::SearchValue;
use cresset_policy::detectors::NationalSources;
use cresset_policy::{Client, ExportSurface};
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use super::HubServices;
use super::fixture::{TestHub, replicate};
use crate::access::{
    AccessService, AccountId, CarriedMarkings, DefaultPap, OutputTarget, Principal, Query, Reader, SearchTerm,
};
use crate::ingest::IngestOutcome;
use crate::publish::request::PublishQuery;
use crate::publish::waiting;
use bulletin::{Bulletin, MEDIA_TYPE};

const ID: &str = "7d0c1b52-3f0e-4b8b-9d5e-000000000000";
const ADDRESS: &str = "203.0.114.7";
const RESTRICTED_HOST: &str = "staging.evil-relay.example";

fn finding_id(number: u8) -> String {
    format!("7d0c1b52-3f0e-4b8b-9d5e-{number:012}")
}

fn document(revision: u64, handling: &str) -> Value {
    json!({
        "id": ID, "revision": revision, "headline": "Beacons in the energy sector", "handling": handling, "anonymous": true,
        "issuer": "Alpine Grid CERT",
        // The schema gives this field no role.
        "desk": "ask Mallory on extension 4711",
        "findings": [
            { "id": finding_id(1), "sort": "address", "indicator": ADDRESS, "remark": "seen daily" },
            { "id": finding_id(2), "sort": "host", "indicator": RESTRICTED_HOST, "handling": "TLP:AMBER" },
            { "id": finding_id(3), "sort": "address", "indicator": "203.0.114.8", "remark": format!("behind {RESTRICTED_HOST}") },
        ],
    })
}

/// Publishes through the hold window, which stores the document and reads it again.
async fn publish(hub: &TestHub, document: &Value) {
    let publisher = &hub.services.publisher;
    let query = PublishQuery { media_type: Some(MEDIA_TYPE.to_owned()), hold_s: Some(60), ..PublishQuery::default() };
    publisher.publish(Some(1_001), document.to_string().into_bytes(), query).await.unwrap();
    hub.pass(60);
    cresset_tasks::block_in_place(|| waiting::release_due(publisher)).unwrap();
    let held = publisher.review().list_unsent().unwrap();
    assert!(held.is_empty(), "{held:?}");
}

fn access(hub: &HubServices) -> AccessService {
    AccessService::new(
        hub.log.clone(),
        hub.policy.clone(),
        hub.catalog.clone(),
        NationalSources::default(),
        DefaultPap::default(),
    )
}

fn reader<'a>(access: &'a AccessService, request: &Arc<()>) -> Reader<'a> {
    let account = AccountId::generate().unwrap();
    let principal =
        Principal { account, organisation: ObjectUuid([1; 16]), client: Client::ORGANISATION, assets: None };
    access.reader(
        principal,
        OutputTarget::for_machine(ExportSurface::Taxii, CarriedMarkings::Exercise),
        Arc::downgrade(request),
    )
}

fn read(reader: &Reader<'_>, formats: &Formats) -> Option<Value> {
    let authorised = reader.get(&ObjectUuid::parse_hyphenated(ID).unwrap()).unwrap()?;
    Some(serde_json::from_slice(&formats.rebuild(authorised.view()).unwrap()).unwrap())
}

/// How many objects a search finds.
fn found(reader: &Reader<'_>, term: SearchTerm) -> usize {
    let query = Query { format: Some(MEDIA_TYPE.to_owned()), terms: vec![vec![term]], ..Query::default() };
    reader.list(&query).map(Result::unwrap).count()
}

fn value(text: &str) -> SearchTerm {
    SearchTerm::Value(SearchValue::read(text))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_second_format_is_published_redacted_received_searched_and_read() {
    let formats = Formats::default().with(Bulletin);
    let origin = TestHub::start_with(formats.clone()).await;
    let peer = origin.start_peer("EE", formats.clone()).await;
    publish(&origin, &document(1, "TLP:GREEN")).await;
    assert_eq!(replicate(&origin.services, &peer), [IngestOutcome::Admitted]);

    // The issuer, the field without a role, the TLP:AMBER finding and the remark that repeats it are removed.
    let expected = json!({
        "id": ID, "revision": 1, "headline": "Beacons in the energy sector", "handling": "TLP:GREEN", "anonymous": true,
        "findings": [
            { "id": finding_id(1), "sort": "address", "indicator": ADDRESS, "remark": "seen daily" },
            { "id": finding_id(3), "sort": "address", "indicator": "203.0.114.8" },
        ],
    });
    let id = ObjectUuid::parse_hyphenated(ID).unwrap();
    let record = peer.catalog.current_version(&id).unwrap().live().unwrap();
    let received = formats.rebuild(&peer.catalog.open(&record.object).unwrap().unwrap()).unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&received).unwrap(), expected, "it must not even arrive");
    assert_eq!(peer.catalog.load_summary(&record).unwrap().unwrap().title, "Beacons in the energy sector");

    let request = Arc::new(());
    let at_peer = access(&peer);
    let at_origin = access(&origin.services);
    let at_peer = reader(&at_peer, &request);
    let at_origin = reader(&at_origin, &request);
    assert_eq!(read(&at_peer, &formats), Some(expected));
    assert_eq!(found(&at_peer, value(ADDRESS)), 1);
    assert_eq!(found(&at_peer, value("203.0.114.0/24")), 1);
    assert_eq!(found(&at_peer, SearchTerm::Type("address".to_owned())), 1);
    assert_eq!(found(&at_peer, value(RESTRICTED_HOST)), 0);
    assert_eq!(found(&at_origin, value(RESTRICTED_HOST)), 1);

    // A stricter version revokes the peer's access.
    publish(&origin, &document(3, "TLP:AMBER")).await;
    // The origin deletes the earlier envelope in the background.
    let mut outcomes = replicate(&origin.services, &peer);
    outcomes.retain(|outcome| *outcome != IngestOutcome::Known);
    assert_eq!(outcomes, [IngestOutcome::Admitted]);
    assert_eq!(read(&at_peer, &formats), Some(json!({})));
    assert_eq!(found(&at_peer, value(ADDRESS)), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_without_the_format_holds_the_object_and_serves_nothing() {
    let formats = Formats::default().with(Bulletin);
    let origin = TestHub::start_with(formats.clone()).await;
    let peer = origin.start_peer("LU", Formats::default()).await;
    publish(&origin, &document(1, "TLP:GREEN")).await;
    assert_eq!(replicate(&origin.services, &peer), [IngestOutcome::Held]);
    assert_eq!(read(&reader(&access(&peer), &Arc::new(())), &formats), None);
}
