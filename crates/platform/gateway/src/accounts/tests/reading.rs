//! What a reader shows to a constituent with assets, and in each kind of output.

use std::sync::Arc;

use cresset_hub::access::{CarriedMarkings, Exit, Memo, OutputTarget, Reader, SearchTerm};
use cresset_hub::log::two_person::OperatorApproval;
use cresset_hub::policy::national;
use cresset_hub::publish::request::PublishQuery;
use cresset_interop::intelmq::{Batch, INTELMQ_MEDIA_TYPE};
use cresset_interop::misp::MISP_MEDIA_TYPE;
use cresset_interop::observable::SearchValue;
use cresset_policy::ExportSurface;
use cresset_protocol::ids::{Country, ObjectUuid};
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::view::VerifiedView;
use serde_json::json;

use super::account;
use crate::accounts::AccountKind;
use crate::fixture::{TestGateway, TestPermission};

const OBJECT: ObjectUuid = ObjectUuid([0x41; 16]);
const ATTACKER: &str = "192.0.2.66";
const GRID: &str = "198.51.100.7";
const BANK: &str = "203.0.113.9";

/// All values of a view.
struct Values(String);

impl Memo for Values {
    fn heap_bytes(&self) -> usize {
        self.0.len()
    }
}

fn values(view: &VerifiedView) -> Values {
    let mut values = String::new();
    for unit in view.units().iter() {
        values.extend(unit.attributes.iter().map(|field| field.value.as_str()));
    }
    Values(values)
}

/// The addresses that a reader sees. Direct reads, the cache and search must agree.
fn addresses(reader: &Reader<'_>) -> Vec<&'static str> {
    let handle = reader.current_handle(&OBJECT).unwrap().unwrap();
    let opened = reader.open(&handle).unwrap().map(|shown| values(shown.view()).0).unwrap_or_default();
    let derived = reader.derive_cached(&handle, |shown| Some(values(shown.view()))).unwrap();
    assert_eq!(derived.map(|values| values.0.clone()).unwrap_or_default(), opened);
    let is_shown = |address: &&str| {
        let sought = [vec![SearchTerm::Value(SearchValue::read(address))]];
        let found = reader.find_with_matcher(&sought, 10, |shown, matcher| {
            Ok(reader.find_matching_value_indexes(&shown, matcher, 1).into_iter().map(|number| (number, ())).collect())
        });
        let found = found.unwrap();
        assert_eq!(found[0].results.len(), usize::from(opened.contains(*address)), "{address}");
        opened.contains(*address)
    };
    [ATTACKER, GRID, BANK].into_iter().filter(is_shown).collect()
}

async fn hub_with_constituents() -> TestGateway {
    let hub = TestGateway::start().await;
    add_constituents(&hub);
    hub
}

fn add_constituents(hub: &TestGateway) {
    for organisation in ["Grid", "Bank", "Town", "Provider"] {
        hub.account_of(organisation, AccountKind::Constituent, &[TestPermission::NeedToKnow]);
    }
    hub.account_of("Curious", AccountKind::Constituent, &[]);
    hub.set_assets("Grid", &["198.51.100.0/24"]);
    hub.set_assets("Curious", &["198.51.100.0/24"]);
    hub.set_assets("Bank", &["203.0.113.0/24"]);
    hub.set_assets("Town", &["Fortinet FortiOS"]);
}

fn batch(notify: Option<&str>) -> String {
    let event = |kind: &str, address: &str, tlp: &str| {
        json!({ "classification.type": kind, "source.ip": address, "source.geolocation.cc": "LU", "tlp": tlp })
            .to_string()
    };
    let mut events = vec![event("infected-system", GRID, "GREEN"), event("infected-system", BANK, "AMBER")];
    events.extend(notify.is_none().then(|| event("scanner", ATTACKER, "GREEN")));
    let notify = notify.map(|code| Country::parse(code).unwrap());
    Batch { uuid: OBJECT, timestamp: Some(1_790_000_000), feed: None, default_tlp: None, notify }
        .write(&events.join(","))
}

#[tokio::test(flavor = "multi_thread")]
async fn each_constituent_sees_its_own_victims_and_a_change_holds_at_once() {
    let hub = hub_with_constituents().await;
    let request = Arc::new(());
    hub.publish(INTELMQ_MEDIA_TYPE, batch(None)).await;
    let reader = |organisation: &str| {
        hub.context.access.reader(
            account(&hub, organisation).principal(),
            OutputTarget::for_machine(ExportSurface::Intelmq, CarriedMarkings::Exercise),
            Arc::downgrade(&request),
        )
    };
    assert_eq!(addresses(&reader("Provider")), [ATTACKER], "no assets, no victims");
    assert_eq!(addresses(&reader("Grid")), [ATTACKER, GRID]);
    assert_eq!(addresses(&reader("Bank").with_current_policy()), [ATTACKER, BANK]);
    assert_eq!(addresses(&reader("Town")), [ATTACKER]);
    assert_eq!(addresses(&reader("Curious")), [ATTACKER], "assets show nothing that policy hides");

    let grant = |organisation: &str| reader(organisation).get(&OBJECT).unwrap().unwrap().grant().clone();
    assert_eq!((grant("Grid").strictest_tlp(), grant("Bank").strictest_tlp()), (Tlp::Green, Tlp::Amber));
    let digest = grant("Grid").digest();
    let checkpoint = reader("Grid").take_checkpoint().unwrap();
    assert!(reader("Grid").find_changes_since(Some(&checkpoint)).unwrap().1.is_some());
    hub.set_assets("Grid", &["203.0.113.0/24"]);
    assert_eq!(addresses(&reader("Grid")), [ATTACKER, BANK]);
    assert_ne!(grant("Grid").digest(), digest);
    assert!(reader("Grid").find_changes_since(Some(&checkpoint)).unwrap().1.is_none());
    hub.set_assets("Grid", &[]);
    assert_eq!(addresses(&reader("Grid")), [ATTACKER]);
}

#[tokio::test(flavor = "multi_thread")]
async fn another_hubs_notification_is_narrowed_too() {
    let hub = TestGateway::start().await;
    let request = Arc::new(());
    hub.publish(INTELMQ_MEDIA_TYPE, batch(Some("LU"))).await;

    // Both hubs share the accounts, and the sender would keep its own constituents' addresses at home.
    add_constituents(&hub);
    let notified = hub.peer("LU").await;
    let seen = |organisation: &str| {
        let principal = account(&hub, organisation).principal();
        addresses(&notified.access.reader(
            principal,
            OutputTarget::for_machine(ExportSurface::Intelmq, CarriedMarkings::Exercise),
            Arc::downgrade(&request),
        ))
    };
    assert_eq!([seen("Provider"), seen("Grid"), seen("Town")], [Vec::new(), vec![GRID], Vec::new()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_stays_below_amber_strict_and_policy_can_exclude_it() {
    let hub = TestGateway::start().await;
    let request = Arc::new(());
    hub.account_of("CERT", AccountKind::Person, &[TestPermission::Cleared]);
    let attribute = |number: u8, address: &str, label: &str| {
        let uuid = ObjectUuid([number; 16]).hyphenated();
        json!({ "uuid": uuid, "type": "ip-dst", "category": "Network activity", "value": address, "Tag": [{ "name": label }] })
    };
    let event = json!({ "Event": {
        "uuid": OBJECT.hyphenated(), "timestamp": "1790000000", "info": "Layers", "date": "2026-09-21", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(2, ATTACKER, "tlp:amber"), attribute(3, GRID, "tlp:amber+strict"), attribute(4, BANK, "tlp:red")],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let reader = |output: OutputTarget| {
        hub.context.access.reader(account(&hub, "CERT").principal(), output, Arc::downgrade(&request)).with_red()
    };
    assert_eq!(addresses(&reader(OutputTarget::INTERACTIVE)), [ATTACKER, GRID, BANK]);
    assert_eq!(addresses(&reader(OutputTarget::INTERACTIVE).with_current_policy()), [ATTACKER, GRID, BANK]);

    let cleared = account(&hub, "CERT").principal();
    let unasked = hub.context.access.reader(cleared, OutputTarget::INTERACTIVE, Arc::downgrade(&request));
    for variant in
        [unasked.with_current_policy(), unasked.with_red().without_red_or_authorship().with_current_policy(), unasked]
    {
        assert_eq!(addresses(&variant), [ATTACKER, GRID]);
    }

    let assistant = reader(OutputTarget::ASSISTANT);
    for variant in [
        assistant.with_current_policy(),
        assistant.unredacted_if_author(true),
        assistant.ignoring_pap(),
        assistant.for_forwarding(Exit::Account),
    ] {
        assert_eq!(addresses(&variant), [ATTACKER]);
    }

    let rule = r#"@id("no-assistants") @words("no assistant reads here")
        forbid (principal, action == Action::"export", resource) when { context.surface == "assistant" };"#;
    let proposal = national::NationalPolicyProposal { name: "law".into(), version: None, policies: rule.into() };
    let by = OperatorApproval { uid: 1_001, about: String::new(), reason: "the act".into(), at: hub.context.hub.now() };
    cresset_tasks::block_in_place(|| national::adopt_bundle(&hub.hub.services.policy, &proposal, &by)).unwrap();
    assert!(assistant.with_current_policy().get(&OBJECT).unwrap().is_none());
    assert_eq!(addresses(&reader(OutputTarget::INTERACTIVE)), [ATTACKER, GRID, BANK]);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_gets_nothing_that_is_for_the_own_organisation_only() {
    let hub = TestGateway::start().await;
    let request = Arc::new(());
    hub.account_of("CERT", AccountKind::Organisation, &[]);
    let attribute = |number: u8, address: &str, distribution: &str| {
        let uuid = ObjectUuid([number; 16]).hyphenated();
        json!({ "uuid": uuid, "type": "ip-dst", "category": "Network activity", "value": address, "distribution": distribution })
    };
    let event = json!({ "Event": {
        "uuid": OBJECT.hyphenated(), "timestamp": "1790000000", "info": "Layers", "date": "2026-09-21", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute(2, ATTACKER, "5"), attribute(3, GRID, "0")],
        "RelatedEvent": [{ "Event": { "uuid": ObjectUuid([4; 16]).hyphenated(), "info": "Insider case" } }],
    }});
    hub.publish(MISP_MEDIA_TYPE, event.to_string()).await;
    let reader = hub.context.access.reader(
        account(&hub, "CERT").principal(),
        OutputTarget::INTERACTIVE,
        Arc::downgrade(&request),
    );
    let shown = |reader: &Reader<'_>| {
        let text = values(reader.get(&OBJECT).unwrap().unwrap().view()).0;
        [ATTACKER, GRID, "Insider case"].map(|part| text.contains(part))
    };
    assert_eq!(shown(&reader), [true; 3]);
    assert_eq!(
        shown(&hub.context.access.reader(
            reader.principal().clone(),
            OutputTarget::ASSISTANT,
            Arc::downgrade(&request)
        )),
        [true, false, false]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_assistant_gets_no_victims_and_no_pap_red() {
    let bystander = "cresset:identifier=\"bystander\"";
    let parts = |tag| [(ATTACKER, "c2"), (GRID, tag), (BANK, "PAP:RED")];
    for (media_type, document, expected) in [
        (MISP_MEDIA_TYPE, tagged_event("phishing", &parts("cresset:identifier=\"victim\"")), &[ATTACKER][..]),
        (MISP_MEDIA_TYPE, tagged_event("PAP:AMBER", &parts(bystander)), &[ATTACKER]),
        (MISP_MEDIA_TYPE, tagged_event("PAP:RED", &parts("c2")), &[]),
        (INTELMQ_MEDIA_TYPE, batch(Some("LU")), &[]),
    ] {
        let hub = TestGateway::start().await;
        let request = Arc::new(());
        hub.account_of("CERT", AccountKind::Organisation, &[]);
        hub.publish(media_type, document).await;
        let reader =
            |output| hub.context.access.reader(account(&hub, "CERT").principal(), output, Arc::downgrade(&request));

        assert!(addresses(&reader(OutputTarget::INTERACTIVE)).ends_with(&[GRID, BANK]));
        assert_eq!(addresses(&reader(OutputTarget::ASSISTANT)), expected);
        assert_eq!(addresses(&reader(OutputTarget::ASSISTANT).ignoring_pap()), expected);
    }
}

/// A TLP:GREEN event with an extra tag, and one tag on each address.
fn tagged_event(tag: &str, addresses: &[(&str, &str)]) -> String {
    let attributes = addresses.iter().zip(2_u8..).map(|((address, tag), number)| {
        let uuid = ObjectUuid([number; 16]).hyphenated();
        json!({ "uuid": uuid, "type": "ip-dst", "category": "Network activity", "value": address, "Tag": [{ "name": tag }] })
    });
    json!({ "Event": {
        "uuid": OBJECT.hyphenated(), "timestamp": "1790000000", "info": "Tagged", "distribution": "3",
        "Tag": [{ "name": "tlp:green" }, { "name": tag }], "Attribute": Vec::from_iter(attributes),
    }})
    .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_output_decides_on_embargoes_and_exercises() {
    let hub = TestGateway::start().await;
    let request = Arc::new(());
    hub.account_of("CERT", AccountKind::Organisation, &[]);
    let embargo =
        format!("cresset:not-before=\"{}\"", cresset_hub::text::format_utc_time(hub.context.hub.now().0 + 3_600));
    let parts = [(ATTACKER, "c2"), (GRID, embargo.as_str()), (BANK, "exercise:cresset")];
    hub.publish(MISP_MEDIA_TYPE, tagged_event("phishing", &parts)).await;
    let reader =
        |output| hub.context.access.reader(account(&hub, "CERT").principal(), output, Arc::downgrade(&request));
    for (output, expected) in [
        (OutputTarget::INTERACTIVE, &[ATTACKER, GRID, BANK][..]),
        (OutputTarget::for_machine(ExportSurface::Feed, CarriedMarkings::None), &[ATTACKER, GRID]),
        (OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::None), &[ATTACKER]),
        (
            OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::Exercise),
            &[ATTACKER, BANK],
        ),
        (
            OutputTarget::for_third_party(Exit::Account, ExportSurface::Feed, CarriedMarkings::All),
            &[ATTACKER, GRID, BANK],
        ),
        (OutputTarget::ASSISTANT, &[ATTACKER, BANK]),
    ] {
        assert_eq!(addresses(&reader(output)), expected, "{output:?}");
    }

    let outside =
        reader(OutputTarget::INTERACTIVE).for_forwarding(Exit::Account).for_unmarked_output().with_current_policy();
    let checkpoint = outside.take_checkpoint().unwrap();
    assert_eq!(addresses(&outside), [ATTACKER]);
    hub.hub.pass(3_600);
    assert_eq!(addresses(&outside), [ATTACKER, GRID]);
    assert!(outside.find_changes_since(Some(&checkpoint)).unwrap().1.is_none(), "what was cached must be read again");
}

#[tokio::test(flavor = "multi_thread")]
async fn telemetry_is_only_for_the_constituent_that_it_is_about() {
    let hub = hub_with_constituents().await;
    let request = Arc::new(());
    hub.account_of("CERT", AccountKind::Organisation, &[]);
    let parts = [(ATTACKER, "c2"), (GRID, "cresset:identifier=\"victim\"")];
    let query = PublishQuery { to: Some("EE".into()), ..PublishQuery::default() };
    hub.publish_with(tagged_event("cresset:information=\"telemetry\"", &parts), query).await.unwrap();
    let shown = |organisation: &str, output| {
        addresses(&hub.context.access.reader(account(&hub, organisation).principal(), output, Arc::downgrade(&request)))
    };
    for organisation in ["CERT", "Grid"] {
        assert_eq!(shown(organisation, OutputTarget::INTERACTIVE), [ATTACKER, GRID], "{organisation}");
    }
    for organisation in ["Bank", "Town", "Provider", "Curious"] {
        assert!(shown(organisation, OutputTarget::INTERACTIVE).is_empty(), "{organisation}");
    }
    assert!(shown("CERT", OutputTarget::ASSISTANT).is_empty());
}
