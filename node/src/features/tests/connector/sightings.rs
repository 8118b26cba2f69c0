//! Synchronising sightings in both directions.

use cresset_hub::access::AccountId;
use cresset_hub::sightings::{ReportedSighting, SightingAuthority, SightingReporter, add, load_for_event};
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_protocol::ids::HubId;
use cresset_protocol::object::marking::{Marking, Tlp};

use super::*;

fn id(text: &str) -> ObjectUuid {
    ObjectUuid::parse_hyphenated(text).unwrap()
}

fn attributed(labels: &[&str]) -> Value {
    let mut event = event(1, "tlp:green");
    let attribute = |(number, label): (usize, &&str)| json!({ "uuid": uuid(0x50 + number as u8), "type": "domain", "value": format!("{number}.example.org"), "Tag": [{ "name": label }] });
    event["Event"]["Attribute"] = labels.iter().enumerate().map(attribute).collect();
    event
}

impl Bench {
    fn report(&self, number: u8, attribute: u8, reporter: SightingReporter) {
        let sighting = Sighting {
            uuid: id(&uuid(number)),
            event: id(&uuid(1)),
            attribute: id(&uuid(attribute)),
            seen: UnixSeconds(1_790_000_000),
            kind: SightingKind::Seen,
        };
        let reported = ReportedSighting {
            sighting,
            stored: self.alone.node.services.log.now(),
            reporter,
            authority: SightingAuthority::None,
            leaf: None,
        };
        assert_eq!(add(&self.alone.node.services.store, &[reported]).unwrap().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_hears_once_what_was_seen_and_never_at_whom() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.publish(&attributed(&["tlp:green", "tlp:red"])).await;
    let bank = SightingReporter::Account {
        account: AccountId::generate().unwrap(),
        organisation: ObjectUuid([9; 16]),
        source: "cellar of the bank".to_owned(),
    };
    let hub = |country: &str| bench.alone.node.services.log.membership.snapshot().roster.find(country).unwrap().id;
    let other = SightingReporter::Hub { hub: hub("EE"), marking: Marking::new(Tlp::Green), is_passed_on: false };
    bench.report(0x60, 0x50, bank.clone());
    bench.report(0x61, 0x50, other);
    bench.report(0x62, 0x51, bank);
    let run = bench.connector.sync_with_retries(SyncDirection::Push).await;
    assert_eq!((run.error, run.sightings), (None, 2));
    let told = bench.content().sightings.clone();
    let named: BTreeMap<&str, &str> = told
        .iter()
        .map(|line| &line["Sighting"])
        .map(|seen| (seen["uuid"].as_str().unwrap(), seen["Organisation"]["uuid"].as_str().unwrap()))
        .collect();
    let hyphenated = |hub: HubId| cresset_misp::hub_uuid(&hub).hyphenated();
    let me = hyphenated(bench.alone.node.services.log.me);
    let ee = hyphenated(hub("EE"));
    assert_eq!(named, [(&*uuid(0x60), &*me), (&*uuid(0x61), &*ee)].into());
    assert!(!json!(told).to_string().contains("bank"));
    assert_eq!(bench.connector.sync_with_retries(SyncDirection::Push).await.sightings, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hub_hears_what_organisations_there_saw_and_does_not_say_it_again() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(1, 1_790_000_000, &attributed(&["tlp:green"]).to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 1);
    let line = |number: u8, attribute: u8, organisation: &str| {
        json!({ "Sighting": {
            "uuid": uuid(number), "event_uuid": uuid(1), "attribute_uuid": uuid(attribute), "date_sighting": "1790000005", "type": "1",
            "source": "proxy", "Organisation": { "uuid": organisation, "name": "x" },
        }})
    };
    // The last sighting refers to an unknown attribute.
    bench.content().sightings = vec![line(0x60, 0x50, AT_HOME), line(0x61, 0x50, ELSEWHERE), line(0x62, 0x5f, AT_HOME)];
    assert_eq!(bench.connector.sync_with_retries(SyncDirection::Pull).await.sightings, 1);
    let seen = load_for_event(&bench.alone.node.services.store, &id(&uuid(1))).unwrap();
    assert_eq!((seen.len(), seen[0].sighting.uuid), (1, id(&uuid(0x60))));
    for direction in [SyncDirection::Pull, SyncDirection::Push, SyncDirection::Pull] {
        let run = bench.connector.sync_with_retries(direction).await;
        assert_eq!((run.error, run.sightings), (None, 0));
    }
    assert_eq!(bench.content().sightings.len(), 3);
}

/// Invalid sightings of one event do not block those of other events.
#[tokio::test(flavor = "multi_thread")]
async fn sightings_that_make_no_sense_are_left_out() {
    let bench = Bench::open(MispSourceKind::Server).await;
    bench.list(1, 1_790_000_000, &attributed(&["tlp:green"]).to_string());
    assert_eq!(bench.exchange(SyncDirection::Pull).await.len(), 1);
    bench.content().sightings = vec![json!({ "Sighting": { "event_uuid": uuid(1), "uuid": [] } })];
    for _ in 0..2 {
        let run = bench.connector.sync_with_retries(SyncDirection::Pull).await;
        assert_eq!((run.error, run.sightings), (None, 0));
    }
}
