//! Obligations carried out: what a view then holds, byte by byte.

use cresset_policy::Obligation;
use cresset_policy::detectors::{Detectors, NetworkTable, PseudonymKey, Victims, findings_in};
use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, IdentifierRole, Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::schema::MispSchema;
use cresset_protocol::object::schema::{FieldRoles, Schema, ValueType};
use cresset_protocol::object::view::verify;
use cresset_protocol::suite::Suite;
use proptest::prelude::*;

fn keys(keys: &[&str]) -> Vec<PathStep> {
    keys.iter().map(|key| PathStep::Key((*key).into())).collect()
}

fn attribute(path: Vec<PathStep>, text: &str) -> Attribute {
    Attribute { path, value: serde_json::Value::from(text).to_string() }
}

fn role(role: IdentifierRole) -> Marking {
    Marking::stated(HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Green) }).unwrap()
}

fn unit(number: u8, of: IdentifierRole, type_name: &str, value: &str) -> Unit {
    let at = |field: &str| [keys(&["Event", "Attribute"]), vec![PathStep::Uuid([number; 16])], keys(&[field])].concat();
    let fields = [
        ("uuid", "0b1c2d3e-0000-4000-8000-000000000001"),
        ("type", type_name),
        ("value", value),
        ("comment", "the laptop of J. Doe"),
        ("first_seen", "2026-09-21T10:11:12Z"),
    ];
    Unit {
        kind: UnitKind::Attribute,
        type_name: type_name.into(),
        uuid: None,
        marking: role(of),
        attributes: fields.map(|(field, value)| attribute(at(field), value)).to_vec(),
    }
}

fn object(indicators: Vec<Unit>) -> CtiObject {
    let container = Unit {
        kind: UnitKind::Container,
        type_name: "event".into(),
        uuid: None,
        marking: Marking::new(Tlp::Green),
        attributes: vec![
            attribute(keys(&["Event", "info"]), "an event"),
            attribute(keys(&["Event", "Orgc", "name"]), "some source"),
        ],
    };
    let mut object = CtiObject {
        uuid: ObjectUuid([7; 16]),
        version: ObjectVersion(1),
        media_type: "application/vnd.misp.event+json".into(),
        kind: Default::default(),
        source: None,
        marking: Marking::new(Tlp::Green),
        units: [vec![container], indicators].concat().into(),
        native_digest: [9; 32],
    };
    let networks = NetworkTable::parse("192.0.2.0/24,AS64500,AT").unwrap();
    let pseudonyms = Some(PseudonymKey::new(&[5; 32]));
    Detectors { networks, pseudonyms, ..Detectors::default() }.examine_in(&MispSchema, &mut object).unwrap();
    object
}

/// The payload of a view under an obligation; it verifies.
fn released(object: &CtiObject, obligation: Obligation) -> Vec<u8> {
    let tree = AttributeTree::build(object, AttributeSeed::new([3; 32])).unwrap();
    let leaves = |unit: &Unit| {
        let role = unit.marking.identifier_role.unwrap_or_default();
        let coarser = findings_in(&MispSchema, unit, role, &Victims::default()).coarser;
        role == IdentifierRole::Attacker
            || obligation.forms().is_none()
            || Obligation::leave_a_form(&[obligation].into(), &coarser)
    };
    let keep = |_: usize, unit: &Unit, attribute: Option<&Attribute>| match attribute {
        None => leaves(unit),
        Some(attribute) => !obligation.drops_in(&MispSchema, unit, attribute),
    };
    let bytes = tree.view_attributes(&keep).unwrap().to_bytes();
    let published = PublishedObject::new(object, &tree);
    let strictest = object.strictest_marking();
    let share = PublishShare::new(Suite::Hybrid2026, published, strictest);
    verify(&bytes, &share).unwrap();
    bytes
}

fn holds(bytes: &[u8], text: &str) -> bool {
    bytes.windows(text.len()).any(|window| window == text.as_bytes())
}

#[test]
fn each_obligation_removes_what_it_names_and_nothing_else() {
    let object = object(vec![
        unit(1, IdentifierRole::Victim, "ip-src", "192.0.2.77"),
        unit(2, IdentifierRole::Attacker, "ip-dst", "198.51.100.7"),
    ]);
    let check = |obligation: Obligation, there: &[&str], gone: &[&str]| {
        let bytes = released(&object, obligation);
        there.iter().for_each(|text| assert!(holds(&bytes, text), "{}: {text} is gone", obligation.name()));
        gone.iter().for_each(|text| assert!(!holds(&bytes, text), "{}: {text} is there", obligation.name()));
    };
    check(Obligation::StripAttribution, &["192.0.2.77", "an event", "Attribute"], &["some source"]);
    check(Obligation::DropFreeText, &["192.0.2.77", "some source"], &["an event", "J. Doe"]);
    check(Obligation::DropTimes, &["192.0.2.77", "J. Doe"], &["2026-09-21"]);
    check(Obligation::GeneraliseToNetwork, &["192.0.2.0/24", "AS64500", "T10:00:00Z", "198.51.100.7"], &["192.0.2.77"]);
    check(Obligation::GeneraliseToAutonomousSystem, &["AS64500", "T00:00:00Z"], &["192.0.2", "T10:00:00Z"]);
    check(Obligation::Pseudonymise, &["pseudonym-", "T10:00:00Z", "198.51.100.7"], &["192.0.2", "AS64500", "\"AT\""]);
    check(
        Obligation::GeneraliseToCountry,
        &["\"AT\"", "T00:00:00Z", "198.51.100.7"],
        &["192.0.2", "AS64500", "T10:00"],
    );
}

#[test]
fn what_has_no_coarser_form_does_not_go() {
    let object = object(vec![
        unit(1, IdentifierRole::Victim, "target-user", "jdoe"),
        unit(2, IdentifierRole::Bystander, "email-dst", "jane@agency.example"),
    ]);
    let bytes = released(&object, Obligation::GeneraliseToNetwork);
    assert!(!holds(&bytes, "jdoe") && !holds(&bytes, "target-user"));
    assert!(holds(&bytes, "\"agency.example") && !holds(&bytes, "jane"));
    assert!(!holds(&released(&object, Obligation::GeneraliseToCountry), "agency.example"));
    let pseudonymised = released(&object, Obligation::Pseudonymise);
    assert!(holds(&pseudonymised, "target-user") && !holds(&pseudonymised, "jdoe"));
}

#[test]
fn names_are_distinct_and_found_again() {
    for obligation in Obligation::ALL {
        assert_eq!(Obligation::from_name(obligation.name()), Some(obligation));
    }
    assert_eq!(Obligation::from_name("generalise"), None);
}

proptest! {
    /// No byte of a view holds a value that an obligation removed, whoever it belonged to.
    #[test]
    fn no_released_byte_holds_what_was_removed(
        hosts in proptest::collection::vec((any::<u32>(), 1usize..4), 1..8), level in 0usize..4
    ) {
        let roles = [IdentifierRole::Attacker, IdentifierRole::Unknown, IdentifierRole::Bystander, IdentifierRole::Victim];
        // Three digits at the end: no address is the beginning of another, nor of a network.
        let address = |bits: u32| std::net::Ipv4Addr::from_bits((bits & 0xffff_ff00) | (100 + bits % 156)).to_string();
        let units = (1..).zip(&hosts).map(|(number, (bits, role))| unit(number, roles[*role], "ip-src", &address(*bits)));
        let object = object(units.collect());
        let generalising: Vec<Obligation> = Obligation::ALL.into_iter().filter(|duty| duty.forms().is_some()).collect();
        let bytes = released(&object, generalising[level]);
        for (bits, _) in hosts {
            prop_assert!(!holds(&bytes, &address(bits)));
        }
        prop_assert!(!holds(&bytes, "J. Doe") && !holds(&bytes, "T10:11:12"));
    }
}

/// A non-MISP schema that has no `Orgc` field and gives `extra` no role.
struct Bulletins;

impl Schema for Bulletins {
    fn roles(&self, _: &Unit, field: &Attribute) -> FieldRoles {
        match field.path.last() {
            Some(PathStep::Key(key)) if key == "issuer" => FieldRoles::ATTRIBUTION,
            Some(PathStep::Key(key)) if key == "remark" => FieldRoles::FREE_TEXT,
            Some(PathStep::Key(key)) if key == "seen" => FieldRoles::TIME,
            Some(PathStep::Key(key)) if key == "source" => FieldRoles::PLAIN,
            Some(PathStep::Key(key)) if key == "kind" => FieldRoles::STRUCTURE,
            _ => FieldRoles::NONE,
        }
    }

    fn value_type(&self, _: &Unit) -> Option<ValueType> {
        None
    }
}

#[test]
fn obligations_go_by_role_and_drop_a_field_without_one() {
    let all = ["issuer", "remark", "seen", "source", "kind", "extra"];
    let kept = |duty: Obligation, of: IdentifierRole| {
        let attributes = all.iter().map(|key| attribute(keys(&[key]), key)).collect();
        let unit = Unit { attributes, ..unit(1, of, "text", "") };
        let kept = unit.attributes.iter().zip(all).filter(|(field, _)| !duty.drops_in(&Bulletins, &unit, field));
        kept.map(|(_, key)| key).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(kept(Obligation::StripAttribution, IdentifierRole::Attacker), "remark seen source kind");
    assert_eq!(kept(Obligation::DropFreeText, IdentifierRole::Attacker), "issuer seen source kind");
    assert_eq!(kept(Obligation::DropTimes, IdentifierRole::Attacker), "issuer remark source kind");
    assert_eq!(kept(Obligation::Pseudonymise, IdentifierRole::Attacker), "issuer remark seen source kind");
    assert_eq!(kept(Obligation::Pseudonymise, IdentifierRole::Victim), "kind");
    assert_eq!(kept(Obligation::SecondPerson, IdentifierRole::Victim), all.join(" "));
}
