use cresset_protocol::object::coarser::CoarserForm;
use cresset_protocol::object::marking::Tlp;
use serde_json::json;

use super::*;
use crate::values::json::{each_member, generalised_losses, parse_large, rebuild};

/// Every object with a `tlp` is a unit, and so is the text `secret`.
fn units_of(document: &serde_json::Value) -> Units {
    let text = document.to_string();
    let container = UnitSpec::new(UnitKind::Container, "test", Marking::new(Tlp::Green));
    let rule = |_: &[Step<'_>], value: &Value<'_>| {
        let label = value.get("tlp").and_then(Value::text);
        let tlp = Tlp::ALL.into_iter().find(|tlp| label.as_deref() == Some(tlp.label()));
        let tlp = tlp.or((value.raw == "\"secret\"").then_some(Tlp::Red));
        let derived = value.get("pattern").map(|pattern| DerivedUnit {
            kind: UnitKind::Attribute,
            type_name: "domain".to_owned(),
            uuid: None,
            marking: Marking::new(Tlp::Clear),
            fields: vec![("value", pattern.raw.to_owned())],
        });
        let derived = Vec::from_iter(derived);
        Ok(tlp.map(|tlp| UnitSpec { derived, ..UnitSpec::new(UnitKind::Object, "part", Marking::new(tlp)) }))
    };
    cut(&parse_large(text.as_bytes()).unwrap(), container, rule).unwrap()
}

fn rebuilt(units: &Units) -> serde_json::Value {
    serde_json::from_slice(&rebuild(units).unwrap().finish().unwrap()).unwrap()
}

fn below_red(units: Units) -> Units {
    units.into_iter().filter(|unit| unit.marking.tlp < Tlp::Red).collect()
}

#[test]
fn a_document_is_rebuilt_with_its_arrays_in_order() {
    let document = json!({
        "list": [{ "tlp": "TLP:RED", "pattern": "a.example" }, 1, [[], "secret", {}], { "deep": { "tlp": "TLP:AMBER" } }, 2],
        "long": (0..9000).map(|n| json!({ "tlp": "TLP:GREEN", "n": n })).collect::<Vec<_>>(),
        "plain": [1, [2.50, null], { "a": {} }], "z": "secret",
    });
    let units = units_of(&document);
    assert_eq!(units.first().unwrap().kind, UnitKind::Container);
    assert_eq!(rebuilt(&units), document);
}

#[test]
fn a_hidden_member_leaves_no_gap() {
    let green = json!({ "tlp": "TLP:GREEN" });
    let amber = json!({ "tlp": "TLP:AMBER" });
    let red = json!({ "tlp": "TLP:RED", "inner": { "tlp": "TLP:CLEAR" }, "pattern": "a.example" });
    let with = units_of(&json!({ "list": [red, green, "secret", amber, red, green, amber] }));
    let without = units_of(&json!({ "list": [green, amber, green, amber] }));
    assert_eq!(Vec::from_iter(below_red(with)), Vec::from_iter(without));
}

#[test]
fn members_are_gathered_from_units_that_are_far_apart() {
    let document =
        json!({ "id": 1, "list": [{ "tlp": "TLP:GREEN", "a": "secret", "pattern": "p" }, { "tlp": "TLP:GREEN" }] });
    let mut units = Vec::from_iter(units_of(&document));
    assert_eq!(units.iter().filter(|unit| unit.attributes.iter().all(is_derived)).count(), 1);
    units.sort_by_key(|unit| unit.marking.tlp);
    let mut members = Vec::new();
    each_member(&units.into(), &["list"], |member| {
        members.push((serde_json::from_str::<serde_json::Value>(&member.json).unwrap(), member.marking.tlp));
        Ok(())
    })
    .unwrap();
    assert_eq!(members, [(document["list"][1].clone(), Tlp::Green), (document["list"][0].clone(), Tlp::Red)]);
}

#[test]
fn a_generalised_value_is_left_out_and_reported() {
    let mut units = units_of(&json!([{ "tlp": "TLP:GREEN", "ip": "192.0.2.1" }]));
    units.change(|unit| {
        for field in unit.attributes.iter_mut().filter(|field| keys(field).next() == Some("ip")) {
            field.path.push(PathStep::Coarser(CoarserForm::Network));
            field.value = "\"192.0.2.0/24\"".to_owned();
        }
    });
    assert_eq!(rebuilt(&units), json!([{ "tlp": "TLP:GREEN" }]));
    assert_eq!(generalised_losses(&units)[0].what, "`ip` of `part`: only its network");
    let mut generalised = Vec::new();
    each_member(&units, &[], |member| {
        generalised.extend(member.generalised);
        Ok(())
    })
    .unwrap();
    let path = vec![PathStep::Key("ip".into())];
    assert_eq!(generalised, [(path, CoarserForm::Network, "\"192.0.2.0/24\"".to_owned())]);
}

#[test]
fn a_unit_with_too_many_fields_is_refused() {
    let text = json!(vec![0; UNIT_ATTRIBUTES_MAX + 1]).to_string();
    let container = UnitSpec::new(UnitKind::Container, "test", Marking::unlabelled());
    let refused = cut(&parse_large(text.as_bytes()).unwrap(), container, |_, _| Ok(None));
    assert_eq!(refused.err(), Some(ParseError::Overfull));
}
