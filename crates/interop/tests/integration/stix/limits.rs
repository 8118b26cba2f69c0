//! Documents crafted to consume excessive time or memory.

use cresset_interop::Format;
use cresset_interop::stix::StixFormat;
use cresset_protocol::object::cti::UnitKind;
use cresset_protocol::object::marking::Tlp;
use cresset_test_support::growth::assert_linear;
use serde_json::{Value, json};

use super::fixtures::*;

fn numbered(type_name: &str, number: usize) -> String {
    format!("{type_name}--0b1c2d3e-0000-4000-8000-{number:012x}")
}

fn with_id(mut object: Value, number: usize) -> Value {
    object["id"] = numbered(object["type"].as_str().unwrap(), number).into();
    object
}

fn parse_error(objects: impl Iterator<Item = Value>) -> String {
    StixFormat.parse(bundle(&Vec::from_iter(objects)).to_string().as_bytes()).map(drop).unwrap_err().to_string()
}

#[test]
fn a_pattern_beyond_its_limit_is_refused_on_intake_and_not_parsed_on_receipt() {
    let large = indicator(1, GREEN, &format!("[url:value IN ({}'a')]", "'a',".repeat(1 << 19)));
    let error = normalised(large.to_string().as_bytes()).unwrap_err().to_string();
    assert!(error.contains("`pattern` has more than 1048576 bytes"), "{error}");
    // As a hub of an earlier release sends it.
    let sent = StixFormat.parse(bundle(&[large.clone(), tool(2, RED)]).to_string().as_bytes()).unwrap();
    let received = StixFormat.rebuild(&up_to(&sent, Tlp::Green)).unwrap();
    assert!(serde_json::from_slice::<Value>(&received).unwrap() == bundle(&[large]));
}

#[test]
fn chains_cycles_and_versions_cost_in_proportion_to_their_length() {
    let check = |what: &str, make: &dyn Fn(usize, usize) -> Value, is_all_red: bool| {
        assert_linear(what, 3_200, |count| {
            let objects = Vec::from_iter((0..count).map(|number| make(number, count)));
            let object = StixFormat.parse(bundle(&objects).to_string().as_bytes()).unwrap();
            let is_red = object.units.of_kind(UnitKind::Object).all(|unit| unit.marking.tlp == Tlp::Red);
            assert_eq!(is_red, is_all_red, "{what}");
        });
    };
    // Each object refers to the previous one, the reverse of the traversal order.
    let previous = |type_name, number: usize, count| numbered(type_name, (number + count - 1) % count);
    let report_in = |last| {
        move |number, count| {
            with_id(report(0, last_has(last, number, count), &[previous("report", number, count)]), number)
        }
    };
    check("a cycle of reports under a restricted one", &report_in(RED), true);
    check("a cycle of reports under an open one", &report_in(GREEN), false);
    let note = |number, count| {
        let more = json!({ "content": "Agreed.", "object_refs": [numbered("note", (number + 1) % count)] });
        with_id(object("note", 0, last_has(RED, number, count).or(GREEN), more), number)
    };
    check("a cycle of notes", &note, true);
    let version = |number, count| report(0, last_has(RED, number, count), &[id("report", 0), id("tool", 1)]);
    check("versions of one id that name it", &version, true);
}

fn last_has(tlp: Option<Tlp>, number: usize, count: usize) -> Option<Tlp> {
    tlp.filter(|_| number + 1 == count)
}

mod slow {
    use super::*;

    #[test]
    fn values_and_marked_properties_are_limited_in_a_whole_document() {
        let values = Vec::from_iter((0..1 << 14).map(|number| number.to_string())).join(",");
        let many = indicator(1, GREEN, &format!("[mutex:name IN ({values})]"));
        let objects = Vec::from_iter((0..17).map(|number| with_id(many.clone(), number)));
        let on_intake = normalised(bundle(&objects).to_string().as_bytes()).map(drop).unwrap_err().to_string();
        for error in [on_intake, parse_error(objects.into_iter())] {
            assert!(error.starts_with("more than 262144 values in patterns"), "{error}");
        }

        let mut marked = tool(1, GREEN);
        let selectors = Vec::from_iter((0..1024).map(|index| format!("aliases.[{index}]")));
        marked["aliases"] = vec!["a"; 1024].into();
        marked["granular_markings"] = json!([{ "marking_ref": id_of_colour(Tlp::Red, true), "selectors": selectors }]);
        let error = parse_error((0..257).map(|number| with_id(marked.clone(), number)));
        assert!(error.starts_with("more than 262144 properties with a granular marking"), "{error}");
    }
}
