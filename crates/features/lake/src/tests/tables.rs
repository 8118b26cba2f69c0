//! Tests of row contents.

use cresset_interop::intelmq::INTELMQ_MEDIA_TYPE;
use cresset_interop::sightings::{Sighting, SightingKind};
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::UnixSeconds;

use super::*;
use crate::tables::Table;
use crate::{ExportRequest, LakeService};

const SAMPLE: &str = include_str!("../../../../../testnet/samples/intelmq.ndjson");

fn tagged(value: &str, tag: &str) -> Value {
    json!({ "type": "domain", "value": value, "Tag": [{ "name": tag }] })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_has_its_marking_and_leaf_and_red_has_none() {
    let fixture = Fixture::start(AccountKind::Person, &[TestPermission::Cleared]).await;
    let job = fixture.job();
    update(&job);
    assert!(Table::ALL.iter().all(|table| fixture.rows(table.name()).is_empty()));

    let composite =
        json!({ "type": "domain|ip", "value": "Evil[.]example|203.0.113.7", "first_seen": "2026-01-01T00:00:00Z" });
    let attributes = json!([composite, tagged("amber.example", "tlp:amber"), tagged("red.example", "tlp:red")]);
    fixture.publish_event(1, 0, &["tlp:green", "apt:bear"], attributes).await;
    update(&job);
    let rows = fixture.rows("observables");
    assert_eq!(column(&rows, "observable"), ["203.0.113.7", "amber.example", "evil.example"]);
    assert_eq!(column(&rows, "tlp"), ["TLP:AMBER", "TLP:GREEN", "TLP:GREEN"]);
    assert_eq!(column(&rows, "first_seen"), ["1767225600"; 2]);
    let object = &fixture.rows("objects")[0];
    let version = &fixture.rows("provenance")[0];
    assert_eq!([&object["title"], &object["creator"], &object["format"]], ["A campaign", "CERT Example", "misp"]);
    assert_eq!([&object["marking"], &object["country"]], [r#"["tlp:green","PAP:AMBER"]"#, "AT"]);
    assert!(object["tags"].contains("apt:bear"));
    let log = &fixture.hub.hub.services.log;
    let leaf = log
        .store()
        .logs
        .entry(&log.id, cresset_protocol::ids::LeafIndex(rows[0]["leaf"].parse().unwrap()))
        .unwrap()
        .leaf;
    assert_eq!((&version["leaf_hash"], rows[0]["log"].as_str()), (&leaf.hash().to_string(), log.origin.as_str()));

    let file = File::open(fixture.lake().join("observables/part-00000001.parquet")).unwrap();
    let reader = SerializedFileReader::new(file).unwrap();
    let described = reader.metadata().row_group(0).columns().iter().filter(|column| column.statistics().is_some());
    assert_eq!(Vec::from_iter(described.map(|column| column.column_path().string())), ["shared_at"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_constituent_gets_neither_amber_nor_an_anonymous_origin() {
    let fixture = Fixture::start(AccountKind::Constituent, &[]).await;
    fixture
        .publish_event(1, 0, &["tlp:green"], json!([tagged("a.example", "x"), tagged("amber.example", "tlp:amber")]))
        .await;
    fixture.publish_event(2, 0, &["tlp:amber"], json!([tagged("b.example", "x")])).await;
    let job = fixture.job();
    update(&job);
    assert_eq!((fixture.values(), fixture.rows("objects").len()), (vec!["a.example".to_owned()], 1));

    fixture.adopt(
        r#"@id("anonymous") @words("no sources") @obligation("strip-attribution")
        permit (principal, action == Action::"oblige", resource);"#,
    );
    update(&job);
    for table in ["objects", "observables", "provenance"] {
        let row = &fixture.rows(table)[0];
        assert!(
            ["hub", "country", "log", "leaf", "leaf_hash", "creator"].iter().all(|name| !row.contains_key(*name)),
            "{row:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn training_tables_lack_victims() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    fixture.hub.publish(INTELMQ_MEDIA_TYPE, SAMPLE).await;
    let lakes = LakeService::new_with_part_size_limit(
        &fixture.hub.context,
        &fixture.hub.hub.services.log,
        &[],
        super::PART_WEIGHT,
    );
    let export = |training| {
        let request = ExportRequest { directory: fixture.lake(), account: ACCOUNT.to_owned(), training };
        block_in_place(|| lakes.export(&request)).unwrap();
        let rows = fixture.rows("intelmq_events");
        assert!(!column(&rows, "event").concat().contains("red-canary"));
        (column(&rows, "source_ip"), column(&rows, "event").concat().contains("198.51.100."))
    };
    assert_eq!(export(false), (["198.51.100.23", "203.0.113.40", "203.0.113.41"].map(str::to_owned).into(), true));
    assert_eq!(export(true), (["203.0.113.40", "203.0.113.41"].map(str::to_owned).into(), false));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sighting_rewrites_only_its_table_and_goes_with_its_event() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    let attribute = json!({ "uuid": uuid(9).hyphenated(), "type": "domain", "value": "a.example", "Tag": [{ "name": "tlp:amber" }] });
    fixture.publish_event(1, 0, &["tlp:green"], json!([attribute])).await;
    let job = fixture.job();
    update(&job);
    let principal = fixture.hub.context.accounts.snapshot().all().next().unwrap().principal();
    let seen = UnixSeconds(1_780_000_100);
    let kind = SightingKind::FalsePositive;
    let sighting = Sighting { uuid: uuid(8), event: uuid(1), attribute: uuid(9), seen, kind };
    fixture.hub.context.sightings.store_reported(&principal, vec![(sighting, "sensor".to_owned())]).unwrap();
    assert_eq!(update(&job), 1);
    let row = &fixture.rows("sightings")[0];
    assert_eq!([&row["kind"], &row["seen_at"], &row["tlp"]], ["false-positive", "1780000100", "TLP:AMBER"]);
    fixture.withdraw(1);
    update(&job);
    assert!(fixture.rows("sightings").is_empty());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_version_does_not_make_its_old_values_new() {
    let fixture = Fixture::start(AccountKind::Organisation, &[]).await;
    let attribute = |value: &str, time: &str| json!({ "type": "domain", "value": value, "timestamp": time });
    let old = attribute("old.example", "1780000000");
    let new = attribute("new.example", "1780000005");
    fixture.publish_event(1, 0, &["tlp:green"], json!([old])).await;
    fixture.hub.hub.pass(100);
    fixture.publish_event(1, 5, &["tlp:green"], json!([old, new])).await;
    update(&fixture.job());
    let shared = column(&fixture.rows("provenance"), "shared_at");
    assert!(shared.len() == 2 && shared[0] < shared[1], "{shared:?}");
    for row in fixture.rows("observables") {
        assert_eq!(row["shared_at"], shared[usize::from(row["value"] == "new.example")]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn topics_of_attributes_and_attack_patterns_have_their_markings_and_go_with_their_object() {
    let fixture = Fixture::start(AccountKind::Person, &[TestPermission::Cleared]).await;
    let attribute = |label: &str, id: &str| {
        let tags = json!([{ "name": label }, { "name": format!("attack.{id}") }]);
        json!({ "type": "domain", "value": format!("{id}.example"), "Tag": tags })
    };
    let attributes = json!([attribute("tlp:amber", "t1486"), attribute("tlp:red", "t1485")]);
    fixture.publish_event(1, 0, &["tlp:green"], attributes).await;
    let pattern = json!({
        "type": "attack-pattern", "spec_version": "2.1", "id": format!("attack-pattern--{}", uuid(3).hyphenated()),
        "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z", "name": "PowerShell",
        "external_references": [{ "source_name": "mitre-attack", "external_id": "T1059.001" }],
        "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
    });
    let bundle = json!({ "type": "bundle", "id": format!("bundle--{}", uuid(2).hyphenated()), "objects": [pattern] });
    fixture.hub.publish(STIX_MEDIA_TYPE, bundle.to_string()).await;
    let job = fixture.job();
    let topics = || {
        update(&job);
        let rows = fixture.rows("topics");
        let mut rows = Vec::from_iter(rows.iter().map(|row| format!("{} {}", row["topic"], row["tlp"])));
        rows.sort();
        rows
    };
    assert_eq!(topics(), ["technique:T1059.001 TLP:GREEN", "technique:T1486 TLP:AMBER"]);
    fixture.withdraw(1);
    assert_eq!(topics(), ["technique:T1059.001 TLP:GREEN"]);
}
