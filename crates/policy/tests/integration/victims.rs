//! Victims and national information under the baseline, and under a national rule that generalises.

use std::collections::BTreeSet;

use cresset_policy::bundle::{Layer, PolicyBundle};
use cresset_policy::detectors::{Detectors, NetworkTable};
use cresset_policy::plan::{Addressing, Recipient, ReleaseOrigin, ReleasePlan, plan_release_in};
use cresset_policy::replay::{BundleSet, ReplayResult, replay};
use cresset_policy::{Engine, Lane};
use cresset_protocol::ids::{Country, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, ObjectKind, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;

const AT: HubId = HubId([1; 16]);
const LU: HubId = HubId([2; 16]);

const GENERALISE: &str = r#"@id("victims-as-networks") @words("victims leave as their network") @obligation("generalise-to-network")
    permit (principal, action == Action::"oblige", resource) when { resource.role == "victim" };"#;

fn unit(number: u8, kind: UnitKind, of: IdentifierRole, type_name: &str, value: &str) -> Unit {
    let key = |key: &str| PathStep::Key(key.into());
    let field = |name: &str, text: &str| Attribute {
        path: vec![key("Event"), key("Attribute"), PathStep::Uuid([number; 16]), key(name)],
        value: serde_json::Value::from(text).to_string(),
    };
    let marking =
        Marking::stated(HandlingRules { identifier_role: Some(of), ..HandlingRules::new(Tlp::Green) }).unwrap();
    let attributes = vec![field("type", type_name), field("value", value)];
    Unit { kind, type_name: type_name.to_owned(), uuid: None, marking, attributes }
}

/// An event with an attacker's address, a victim's address and a victim's user name.
fn event() -> CtiObject {
    let mut object = CtiObject {
        uuid: ObjectUuid([7; 16]),
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".into(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: Marking::new(Tlp::Green),
        units: [
            unit(0, UnitKind::Container, IdentifierRole::Attacker, "event", "an event"),
            unit(1, UnitKind::Attribute, IdentifierRole::Attacker, "ip-dst", "198.51.100.7"),
            unit(2, UnitKind::Attribute, IdentifierRole::Victim, "ip-src", "192.0.2.77"),
            unit(3, UnitKind::Attribute, IdentifierRole::Victim, "target-user", "jdoe"),
        ]
        .into_iter()
        .collect(),
        native_digest: [9; 32],
    };
    let networks = NetworkTable::parse("192.0.2.0/24,AS64500,AT").unwrap();
    Detectors { networks, ..Detectors::default() }.examine_in(&MispSchema, &mut object).unwrap();
    object
}

fn bundles(national: &str) -> Vec<PolicyBundle> {
    let national = (!national.is_empty()).then(|| PolicyBundle::overlay("national", 1, Layer::National, national));
    [PolicyBundle::baseline()].into_iter().chain(national).collect()
}

fn plan(object: &CtiObject, bundles: &[PolicyBundle], to: &[HubId]) -> ReleasePlan {
    let country = |code| Country::parse(code).unwrap();
    let recipient = Recipient {
        hub: LU,
        country: country("LU"),
        jurisdiction: country("LU"),
        domain: "hub.lu.example".into(),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::new(),
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    let origin = ReleaseOrigin {
        source: None,
        sectors: Default::default(),
        hub: AT,
        country: country("AT"),
        now: UnixSeconds(1_790_000_000),
        lane: Lane::Normal,
    };
    let addressing = Addressing { to: to.iter().copied().collect(), ..Addressing::default() };
    plan_release_in(&MispSchema, &Engine::with_bundles(bundles).unwrap(), object, &[recipient], &addressing, &origin)
        .unwrap()
}

fn held(plan: &ReleasePlan) -> Vec<(u32, &str)> {
    plan.hubs[0].held.iter().map(|held| (held.unit, held.rules[0].id.as_str())).collect()
}

#[test]
fn victims_stay_national_by_default() {
    let plan = plan(&event(), &bundles(""), &[LU]);
    assert_eq!(plan.hubs[0].released[..], [0, 1]);
    assert_eq!(held(&plan), [(2, "victim-stays-national"), (3, "victim-stays-national")]);
    assert_eq!(plan.audit.detectors, "cresset-detectors/4");
}

/// The address is released as its network; the user name has no coarser form and is withheld. Replay agrees.
#[test]
fn a_national_rule_lets_them_leave_in_a_coarser_form() {
    let object = event();
    let bundles = bundles(GENERALISE);
    let plan = plan(&object, &bundles, &[]);
    assert_eq!(plan.hubs[0].released[..], [0, 1, 2]);
    assert_eq!(held(&plan), [(3, "victim-stays-national")]);

    let tree = AttributeTree::build(&object, AttributeSeed::new([3; 32])).unwrap();
    let view = tree
        .view_attributes(&|number, unit, attribute| plan.views[0].discloses_in(&MispSchema, number, unit, attribute));
    let bytes = view.unwrap().to_bytes();
    let holds = |text: &str| bytes.windows(text.len()).any(|window| window == text.as_bytes());
    assert!(holds("198.51.100.7") && holds("192.0.2.0/24"));
    assert!(!holds("192.0.2.77") && !holds("jdoe"));

    let mut known = BundleSet::with_baseline();
    for bundle in bundles {
        known.insert(bundle);
    }
    assert!(matches!(replay(&plan.audit, &known), ReplayResult::Confirmed { .. }));
}

/// Obligations that have no form in common leave nothing to hand out.
#[test]
fn obligations_that_contradict_each_other_keep_it_at_home() {
    let both = format!(
        r#"{GENERALISE} @id("as-country") @words("x") @obligation("generalise-to-country")
        permit (principal, action == Action::"oblige", resource) when {{ resource.personalData.contains("ip-address") }};"#
    );
    let released = |object: &CtiObject| plan(object, &bundles(&both), &[]).hubs[0].released.clone();
    assert_eq!(released(&event())[..], [0, 1, 2], "the country is a form that both allow");
    let mut unknown_network = event();
    unknown_network.units.change(|unit| unit.attributes.retain(|attribute| !attribute.value.contains("AT")));
    assert_eq!(released(&unknown_network)[..], [0, 1]);
}

#[test]
fn no_other_layer_lets_victims_leave() {
    let consortium = PolicyBundle::overlay("consortium", 1, Layer::Consortium, GENERALISE);
    let error = Engine::with_bundles(&[PolicyBundle::baseline(), consortium]).unwrap_err();
    assert!(error.to_string().contains("only a national bundle"), "{error}");
}

#[test]
fn raw_telemetry_and_notifications_leave_to_named_hubs_only() {
    for (kind, rule) in [
        (ObjectKind::Telemetry, "telemetry-stays-national"),
        (ObjectKind::VictimNotification, "notification-stays-national"),
    ] {
        let object = CtiObject { kind, ..event() };
        let by_default = plan(&object, &bundles(""), &[]);
        assert!(by_default.releases_nothing());
        assert_eq!(held(&by_default)[0], (0, rule));
        assert_eq!(plan(&object, &bundles(""), &[LU]).hubs[0].released[..], [0, 1]);
    }
}

/// "Victims in health never leave without a second person" needs to know who the victims are.
#[test]
fn a_rule_can_ask_for_the_sector_of_the_victims() {
    let rule = r#"@id("health") @words("health stays") forbid (principal, action == Action::"release", resource)
        when { resource.victimSectors.contains("health") };"#;
    let mut object = event();
    assert!(!plan(&object, &bundles(rule), &[]).releases_nothing());
    let mut tag = unit(4, UnitKind::Tag, IdentifierRole::Attacker, "tag", "");
    let name = PathStep::Key("name".into());
    let text = serde_json::Value::from("nis2:impact-sectors-impacted=\"health\"").to_string();
    tag.attributes =
        vec![Attribute { path: vec![PathStep::Key("Tag".into()), PathStep::Ordinal(0), name], value: text }];
    object.units.push(tag);
    assert!(plan(&object, &bundles(rule), &[]).releases_nothing());
}
