//! Tests the result of each coarser form, and that a copy with an inconsistent one fails verification.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use cresset_protocol::ids::{ObjectUuid, ObjectVersion};
use cresset_protocol::object::attribute_tree::{AttributeSeed, AttributeTree};
use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::cti::{Attribute, CtiObject, PathStep, Unit, UnitKind};
use cresset_protocol::object::layout::ObjectError;
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::publish_share::{PublishShare, PublishedObject};
use cresset_protocol::object::view::{ViewError, verify};
use cresset_protocol::suite::Suite;
use proptest::prelude::*;

fn check(form: CoarserForm, value: &str, expected: Option<&str>) {
    let quoted = |text: &str| format!("\"{text}\"");
    let found = form.of(&quoted(value));
    assert_eq!(found, expected.map(quoted), "{} of {value}", form.name());
    if let Some(coarser) = found {
        assert_eq!(form.of(&coarser).unwrap_or(coarser.clone()), coarser, "{value}: a coarser form is its own");
    }
}

#[test]
fn an_address_becomes_its_network() {
    let check = |value, expected| check(CoarserForm::Network, value, expected);
    check("192.0.2.77", Some("192.0.2.0/24"));
    check("192.0.2.77|443", Some("192.0.2.0/24"));
    check("192.0.2.77/28", Some("192.0.2.0/24"));
    check("192.0.2.77\\/28", Some("192.0.2.0/24"));
    check("192.0.2.77/16", Some("192.0.0.0/16"));
    check("0.0.0.0/0", Some("0.0.0.0/0"));
    check("2001:DB8:1:2::5", Some("2001:db8:1::/48"));
    check("2001:db8::/32", Some("2001:db8::/32"));
    check("::/0", Some("::/0"));
    check("::ffff:192.0.2.77", Some("192.0.2.0/24"));
    // 6to4: bits 16 to 47 contain 192.0.2.77.
    check("2002:c000:24d::1", Some("2002:c000:200::/40"));
    for other in ["192.0.2", "192.0.2.077", "192.0.2.1/33", "::ffff:192.0.2.77/120", "192.0.2.1|http", "a.example", ""]
    {
        check(other, None);
    }
}

#[test]
fn a_mailbox_becomes_its_domain() {
    let check = |value, expected| check(CoarserForm::MailDomain, value, expected);
    check("Jane.Doe@Ministry.Example", Some("ministry.example"));
    for other in [
        "jane",
        "jane@",
        "@ministry.example",
        "a@b@ministry.example",
        "j@localhost",
        "j@192.0.2.1",
        "j@a..b",
        "J <j@a.example>",
        "https://evil.example/?to=j@a.example",
    ] {
        check(other, None);
    }
}

#[test]
fn a_moment_becomes_its_hour_or_day() {
    check(CoarserForm::Hour, "2026-09-21T10:11:12.123456+02:00", Some("2026-09-21T10:00:00+02:00"));
    check(CoarserForm::Day, "2026-09-21T10:11:12Z", Some("2026-09-21T00:00:00Z"));
    for other in ["2026-09-21", "1790000000", "2026-09-21T10:11Z", "2026-09-21T10:11:12", "2026-09-21T10:11:1é"] {
        check(CoarserForm::Hour, other, None);
        check(CoarserForm::Day, other, None);
    }
}

#[test]
fn escapes_and_other_tokens_have_no_coarser_form() {
    for token in ["17", "null", "[]", "\"", "\"192.0.2.\\u0031\"", "\"j\\\"@a.example\""] {
        assert!(CoarserForm::ALL.iter().all(|form| form.of(token).is_none()), "{token}");
    }
}

#[test]
fn what_a_table_or_a_key_gave_is_checked_by_shape() {
    let fits = |form: CoarserForm, coarser| form.fits("\"192.0.2.77\"", coarser);
    assert!(fits(CoarserForm::AutonomousSystem, "\"AS64500\"") && fits(CoarserForm::Country, "\"AT\""));
    for wrong in ["\"AS064500\"", "\"64500\"", "\"AS99999999999\"", "\"192.0.2.77\"", "\"at\"", "AT"] {
        assert!(!fits(CoarserForm::AutonomousSystem, wrong) && !fits(CoarserForm::Country, wrong), "{wrong}");
    }
    assert!(!CoarserForm::Country.fits("\"a.example\"", "\"AT\""));
    let pseudonym = |coarser: &str| CoarserForm::Pseudonym.fits("\"jdoe\"", coarser);
    assert!(pseudonym(&format!("\"pseudonym-{}\"", "0f".repeat(16))));
    for wrong in ["\"jdoe\"".to_owned(), "\"pseudonym-jdoe\"".into(), format!("\"pseudonym-{}\"", "0F".repeat(16))] {
        assert!(!pseudonym(&wrong), "{wrong}");
    }
}

fn step(key: &str) -> PathStep {
    PathStep::Key(key.into())
}

fn coarser(form: CoarserForm, value: &str) -> Attribute {
    Attribute { path: vec![step("a"), step("value"), PathStep::Coarser(form)], value: value.to_owned() }
}

fn object(attributes: Vec<Attribute>) -> CtiObject {
    let container = Unit {
        kind: UnitKind::Container,
        type_name: "event".into(),
        uuid: None,
        marking: Marking::new(Tlp::Green),
        attributes: vec![Attribute { path: vec![step("info")], value: "\"x\"".into() }],
    };
    let unit = Unit { kind: UnitKind::Attribute, type_name: "ip-src".into(), attributes, ..container.clone() };
    CtiObject {
        uuid: ObjectUuid([7; 16]),
        version: ObjectVersion(1),
        media_type: "x".into(),
        kind: Default::default(),
        source: None,
        marking: Marking::new(Tlp::Green),
        units: vec![container, unit].into(),
        native_digest: [9; 32],
    }
}

fn sample() -> Vec<Attribute> {
    vec![
        Attribute { path: vec![step("a"), step("type")], value: "\"ip-src\"".into() },
        Attribute { path: vec![step("a"), step("value")], value: "\"192.0.2.77\"".into() },
        coarser(CoarserForm::Network, "\"192.0.2.0/24\""),
        coarser(CoarserForm::Country, "\"AT\""),
    ]
}

fn share(object: &CtiObject, tree: &AttributeTree<'_>) -> PublishShare {
    let published = PublishedObject::new(object, tree);
    PublishShare::new(Suite::Hybrid2026, published, object.marking.clone())
}

#[test]
fn a_generalised_copy_verifies_and_does_not_hold_the_value() {
    let object = object(sample());
    let tree = AttributeTree::build(&object, AttributeSeed::new([3; 32])).unwrap();
    let without_value = |_: usize, _: &Unit, attribute: Option<&Attribute>| {
        attribute.is_none_or(|attribute| attribute.value != "\"192.0.2.77\"")
    };
    let bytes = tree.view_attributes(&without_value).unwrap().to_bytes();
    assert!(!bytes.windows(10).any(|window| window == b"192.0.2.77"));
    let view = verify(&bytes, &share(&object, &tree)).unwrap();
    assert_eq!(view.units().get(1).unwrap().attributes.len(), 3);
    assert!(!view.is_full());
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        assert!(verify(&changed, &share(&object, &tree)).is_err(), "byte {at}");
    }
}

#[test]
fn a_complete_copy_with_a_coarser_form_that_does_not_follow_is_refused() {
    let refused = |change: &dyn Fn(&mut Vec<Attribute>)| {
        let mut attributes = sample();
        change(&mut attributes);
        let object = object(attributes);
        assert_eq!(AttributeTree::build(&object, AttributeSeed::new([3; 32])).unwrap_err(), ObjectError::CoarserForm);
    };
    refused(&|attributes| attributes[2].value = "\"192.0.3.0/24\"".into());
    refused(&|attributes| attributes[3].value = "\"Austria\"".into());
    refused(&|attributes| attributes.swap(2, 3));
    refused(&|attributes| attributes.swap(1, 2));
    refused(&|attributes| drop(attributes.remove(1)));
    refused(&|attributes| attributes[2].path.push(step("x")));
    refused(&|attributes| attributes[2].path[1] = step("type"));
    refused(&|attributes| attributes[2].path[2] = PathStep::Coarser(CoarserForm::Day));
}

/// A dishonest originator can commit to a wrong coarser form, but any copy that also has the value exposes it.
#[test]
fn a_redacted_copy_that_shows_both_is_held_against_the_function_too() {
    let honest = object(sample());
    let tree = AttributeTree::build(&honest, AttributeSeed::new([3; 32])).unwrap();
    let mut bytes = tree.view(&|unit, _| unit == 1).unwrap().to_bytes();
    let at = bytes.windows(12).position(|window| window == b"192.0.2.0/24").unwrap();
    bytes[at..at + 12].copy_from_slice(b"192.0.3.0/24");
    assert_eq!(verify(&bytes, &share(&honest, &tree)).unwrap_err(), ViewError::Object(ObjectError::CoarserForm));
}

proptest! {
    #[test]
    fn no_address_survives_its_network(bits: u128, v4: u32) {
        for address in [IpAddr::from(Ipv6Addr::from_bits(bits)), IpAddr::from(Ipv4Addr::from_bits(v4))] {
            let network = CoarserForm::Network.of(&format!("\"{address}\"")).unwrap();
            let sibling = match address.to_canonical() {
                IpAddr::V4(v4) => IpAddr::from(Ipv4Addr::from_bits(v4.to_bits() ^ 0xff)),
                IpAddr::V6(v6) => IpAddr::from(Ipv6Addr::from_bits(v6.to_bits() ^ u128::from(u64::MAX))),
            };
            prop_assert_eq!(CoarserForm::Network.of(&format!("\"{sibling}\"")).unwrap(), network);
        }
    }

    #[test]
    fn any_text_is_handled(text in ".{0,40}") {
        for form in CoarserForm::ALL {
            if let Some(coarser) = form.of(&text) {
                prop_assert!(form.fits(&text, &coarser));
            }
        }
    }
}
