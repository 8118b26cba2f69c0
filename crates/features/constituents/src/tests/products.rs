//! Products in feeds and previews, also through the lists of exploited vulnerabilities.

use cresset_analysis::exploited::ExploitedListStore;
use cresset_gateway::accounts::AccountKind;
use cresset_gateway::fixture::TestGateway;
use cresset_interop::csaf::CSAF_MEDIA_TYPE;
use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_protocol::ids::ObjectUuid;
use serde_json::{Value, json};

use crate::ConcernService;

const ADVISORY: &str = include_str!("../../../../../testnet/samples/advisory.json");
const LIST: [(&str, &str); 5] = [
    ("Acme", "WallOS"),
    ("Acme", "WallOS and WallProxy"),
    ("Acme", "Manager"),
    ("G5 Networks", "BIG-LB"),
    ("Rival", "WallOS"),
];

async fn start(products: &[&str]) -> (TestGateway, ConcernService, String) {
    let mut hub = TestGateway::start().await;
    hub.mount(std::sync::Arc::new(ConcernService::new(&hub.context)));
    let key = hub.account_of("Water", AccountKind::Constituent, &[]);
    hub.set_assets("Water", products);
    let concerns = ConcernService::new(&hub.context);
    (hub, concerns, key)
}

/// Loads a list in which the entries have the ids CVE-2026-1000, CVE-2026-1001 and so on.
fn load(hub: &TestGateway, products: &[(&str, &str)]) {
    let entry = |(number, (vendor, product)): (usize, &(&str, &str))| json!({ "cveID": format!("CVE-2026-100{number}"), "vendorProject": vendor, "product": product, "dateAdded": "2026-01-05" });
    let entries = Vec::from_iter(products.iter().enumerate().map(entry));
    let list = json!({ "catalogVersion": "1", "count": entries.len(), "vulnerabilities": entries });
    ExploitedListStore::new(&hub.context).import(list.to_string().as_bytes(), false).unwrap();
}

fn exploited(feed: &Value) -> Vec<&str> {
    let reasons = feed["exploited"].as_array().into_iter().flatten().map(|one| &one["reason"]["vulnerabilities"]);
    reasons.flat_map(|all| all.as_array().unwrap()).map(|one| one["id"].as_str().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_feed_gives_each_exploited_vulnerability_of_a_product_once() {
    let (hub, concerns, key) = start(&["Acme Inc. Wall-OS 7.2.4"]).await;
    load(&hub, &LIST);
    let after = async |feed: &Value| {
        hub.get(&key, &format!("/feeds/mine?cursor={}", feed["cursor"].as_str().unwrap())).await.json()
    };
    let first = hub.get(&key, "/feeds/mine").await.json();
    assert_eq!(exploited(&first), ["CVE-2026-1000", "CVE-2026-1001"]);
    for path in ["/feeds/mine?format=csv", "/feeds/mine/page"] {
        assert!(hub.get(&key, path).await.text().contains("CVE-2026-1001"), "{path}");
    }
    load(&hub, &LIST);
    let second = after(&first).await;
    assert_eq!((exploited(&second).len(), &second["cursor"]), (0, &first["cursor"]));

    // The next list may arrive within the same second, with an entry of the same day.
    load(&hub, &[LIST.as_slice(), &[("Acme", "WallOS")]].concat());
    let third = after(&second).await;
    assert_eq!(exploited(&third), ["CVE-2026-1005"]);
    assert!(exploited(&after(&third).await).is_empty());
    let count = |cve| concerns.find_accounts_for_vulnerability(cve).unwrap().len();
    assert_eq!(["CVE-2026-1001", "CVE-2026-1002", "CVE-2026-1004", "CVE-2026-9999"].map(count), [1, 0, 0, 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_report_concerns_the_product_of_the_vulnerability_that_it_names() {
    let (hub, concerns, key) = start(&["G5 BIG-LB LTM", "Acme WallOS"]).await;
    load(&hub, &LIST);
    let uuid = |number: u8| format!("0b1c2d3e-0000-4000-8000-0000000000{number:02x}");
    let object = |kind: &str, number: u8, name: &str, description: &str| {
        json!({
            "type": kind, "spec_version": "2.1", "id": format!("{kind}--{}", uuid(number)), "name": name, "description": description,
            "created": "2026-03-01T12:00:00.000Z", "modified": "2026-03-01T12:00:00.000Z",
            "object_marking_refs": ["marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da"],
        })
    };
    let mut technique = object("attack-pattern", 3, "Exploit Public-Facing Application", "For example CVE-2026-1000.");
    technique["external_references"] = json!([{ "source_name": "mitre-attack", "external_id": "T1190" }]);
    let objects = [object("campaign", 2, "Threat Brief: CVE-2026-1003", "Scans."), technique];
    hub.publish(
        STIX_MEDIA_TYPE,
        json!({ "type": "bundle", "id": format!("bundle--{}", uuid(1)), "objects": objects }).to_string(),
    )
    .await;

    let feed = hub.get(&key, "/feeds/mine").await.json();
    let reasons = feed["items"][0]["reasons"].as_array().unwrap();
    assert_eq!(
        (reasons.len(), &reasons[0]["status"], &reasons[0]["value"]),
        (1, &json!("uncertain"), &json!("G5 Networks BIG-LB"))
    );
    let id = ObjectUuid::parse_hyphenated(feed["items"][0]["object"]["uuid"].as_str().unwrap()).unwrap();
    let reader = concerns.operator_reader();
    assert_eq!(concerns.find_concerned_accounts(&reader, &id).unwrap().unwrap().count(), 1);
    assert_eq!(concerns.find_accounts_for_view(reader.get(&id).unwrap().unwrap().view()).unwrap().len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preview_counts_visible_advisories_and_suggests_near_names() {
    let (hub, concerns, _) = start(&["Pump Controller"]).await;
    load(&hub, &LIST);
    let mut advisory: Value = serde_json::from_str(ADVISORY).unwrap();
    let first = &mut advisory["product_tree"]["branches"][0]["branches"][0]["branches"][0]["product"];
    first["product_identification_helper"]["model_numbers"] = json!(["6XS7 615-4DF10"]);
    hub.publish(CSAF_MEDIA_TYPE, advisory.to_string()).await;
    let products = [
        "6XS76154DF10",
        "Example PumpController 4.2",
        "Example Pump Controler",
        "Acme WallOS",
        "Acme WalOS",
        "Secret Valve",
    ];
    let previews = || {
        let found =
            concerns.preview_product_matches(&concerns.operator_reader(), &products.map(str::to_owned)).unwrap();
        Vec::from_iter(found.iter().map(ToString::to_string))
    };
    let expected = [
        "Matches 1 advisory (1 as affected), under names such as Pump Controller 4.1.",
        "Matches 0 advisories. It is named but not affected in 1 advisory.",
        "Matches nothing yet. Near names: Example Controls Pump Controller.",
        "Matches 0 advisories and 2 exploited CVEs, under names such as Acme WallOS; Acme WallOS and WallProxy.",
        "Matches nothing yet. Near names: Acme WallOS; Acme WallOS and WallProxy.",
        "Matches nothing yet.",
    ];
    assert_eq!(previews(), expected);
    let hidden = ADVISORY.replace("\"GREEN\"", "\"RED\"").replace("\"id\": \"EX", "\"id\": \"RED-EX");
    hub.publish(CSAF_MEDIA_TYPE, hidden.replace("Pump Controller", "Secret Valve")).await;
    assert_eq!(previews(), expected);
}
