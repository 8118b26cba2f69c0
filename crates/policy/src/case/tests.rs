use serde_json::json;

use super::*;
use crate::engine::Engine;

fn read(case: &Value) -> Result<PolicyTestCase, CaseError> {
    PolicyTestCase::read(case.as_object().unwrap())
}

#[test]
fn a_case_is_met_by_the_answer_that_it_expects_and_no_other() {
    let engine = Engine::baseline().unwrap();
    let is_met = |expect: &str| {
        let case = json!({
            "what": "amber for a hub that nobody addressed",
            "resource": { "tlp": "AMBER" }, "principal": { "country": "EE" }, "context": { "ownCountry": "AT" },
            "expect": expect,
        });
        let case = read(&case).unwrap();
        case.expected.is_met_by(&engine.decide(&case.input))
    };
    assert!(is_met("held") && is_met("held by amber-not-addressed"));
    assert!(!is_met("released") && !is_met("held by embargo"));
}

#[test]
fn every_question_can_be_asked() {
    for question in PolicyAction::ALL {
        let principal = match question {
            PolicyAction::Release | PolicyAction::Admit | PolicyAction::Withdraw => json!({ "country": "EE" }),
            PolicyAction::Relay => json!({ "scope": "eea" }),
            _ => json!({ "kind": "constituent", "sector": "health" }),
        };
        let case = json!({
            "question": question.name(), "resource": { "tlp": "CLEAR" }, "principal": principal,
            "context": { "ownCountry": "AT", "surface": "csv" }, "expect": "released",
        });
        assert!(read(&case).unwrap().input.is_well_formed(), "{question:?}");
    }
}

#[test]
fn what_means_nothing_is_refused_by_name() {
    let check = |part: &str, key: &str, value: Value, expected: &str| {
        let mut case = json!({
            "resource": { "tlp": "CLEAR" }, "principal": { "country": "EE" }, "context": { "ownCountry": "AT" },
            "expect": "released",
        });
        let table = if part.is_empty() { &mut case } else { &mut case[part] };
        table[key] = value;
        let error = read(&case).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    };
    check("resource", "colour", json!("RED"), "unknown key `resource.colour`");
    check("resource", "tlp", json!("TLP:RED"), "invalid value \"TLP:RED\" for `resource.tlp`: expected CLEAR, GREEN");
    check("principal", "country", json!("Estonia"), "country code");
    check("principal", "contribution", json!(4), "from 0 to 3");
    check("", "expect", json!("refused"), "`held`, `released`");
    check("", "expect", json!("held by two rules"), "`held`, `released`");
    check("", "question", json!("publish"), "release, relay");
    check("", "obligations", json!(["wash"]), "strip-attribution");
}

#[test]
fn an_export_goes_through_something_and_enrichment_to_outsiders() {
    let refusal = |context: Value| {
        let case = json!({
            "question": "export", "resource": { "tlp": "CLEAR" }, "principal": { "kind": "organisation" },
            "context": context, "expect": "released",
        });
        read(&case).unwrap_err().to_string()
    };
    assert_eq!(refusal(json!({ "ownCountry": "AT" })), "`context.surface` is missing");
    let outside = refusal(json!({ "ownCountry": "AT", "surface": "enrichment" }));
    assert_eq!(outside, "invalid value organisation (with enrichment) for `principal.kind`: expected anyone");
}

/// A case can say everything that a policy can read, so that no rule is beyond testing.
#[test]
fn every_attribute_of_the_schema_can_be_written() {
    // These attributes are derived from others.
    let derived = ["own", "embargoed", "expired", "generalised"];
    let source = [include_str!("../case.rs")].concat();
    let schema = include_str!("../schema.cedarschema");
    let attributes =
        schema.lines().filter(|line| line.starts_with("  ")).filter_map(|line| line.trim().split_once(':'));
    for (name, _) in attributes {
        let name = name.trim_end_matches('?');
        assert!(derived.contains(&name) || source.contains(&format!("(\"{name}\")")), "{name}");
    }
}
