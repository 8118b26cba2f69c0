//! Tests for the CSAF format.

use std::collections::BTreeSet;

use cresset_interop::csaf::{CsafFormat, file_name, validate};
use cresset_interop::intake::{Amendment, IntakeContext, IntakeError};
use cresset_interop::observable::{SearchValue, of_unit_in};
use cresset_interop::{Format, json};
use cresset_protocol::object::attribute_tree::AttributeSeed;
use cresset_protocol::object::marking::Tlp;
use cresset_protocol::object::schema::{FieldRoles, Schema};
use cresset_protocol::object::view::VerifiedView;
use cresset_protocol::suite::Suite;
use cresset_test_support::{files_under, find_test_data};
use serde_json::{Value, json};

fn sample() -> Value {
    serde_json::from_str(include_str!("../../../../testnet/samples/advisory.json")).unwrap()
}

fn bytes(document: &Value) -> Vec<u8> {
    document.to_string().into_bytes()
}

fn intake(text: &[u8]) -> Result<Vec<u8>, IntakeError> {
    CsafFormat.normalise(text.to_vec(), &IntakeContext { secret: &[0; 32], groups: &[] }).map(|it| it.document)
}

fn view(text: &[u8]) -> VerifiedView {
    VerifiedView::of_own(CsafFormat.parse(text).unwrap(), Suite::Hybrid2026, AttributeSeed::new([1; 32])).unwrap()
}

/// Rebuilds a view, and asserts that the result is valid.
fn rebuilt(view: &VerifiedView) -> String {
    let text = CsafFormat.rebuild(view).unwrap();
    assert_eq!(validate(&json::parse(&text).unwrap()), []);
    String::from_utf8(text).unwrap()
}

fn below_red(document: &Value) -> String {
    rebuilt(&view(&bytes(document)).only(|_, unit, _| unit.marking.tlp < Tlp::Red))
}

#[test]
fn the_mandatory_suite_of_oasis_gives_the_expected_verdicts() {
    let Some(folder) = find_test_data("corpus/csaf/suite20-mandatory") else { return };
    let cases: Value = serde_json::from_slice(&std::fs::read(folder.join("testcases.json")).unwrap()).unwrap();
    let mut wrong = Vec::new();
    let mut count = 0;
    for test in cases["tests"].as_array().unwrap().iter().filter(|test| test["group"] == "mandatory") {
        for (key, fails) in [("failures", true), ("valid", false)] {
            for case in test[key].as_array().into_iter().flatten() {
                let text = std::fs::read(folder.join(case["name"].as_str().unwrap())).unwrap();
                let found = validate(&json::parse(&text).unwrap());
                if found.iter().any(|it| test["id"] == it.test) != fails || case["valid"] != found.is_empty() {
                    wrong.push(format!("{}: {found:?}", case["name"]));
                }
                count += 1;
            }
        }
    }
    assert!(wrong.is_empty() && count > 100, "of {count}:\n{}", wrong.join("\n"));
}

#[test]
fn every_valid_advisory_of_the_corpus_comes_out_equal_and_stays_valid_under_obligations() {
    let Some(folder) = find_test_data("corpus/csaf") else { return };
    let mut count = 0;
    let mut refused = Vec::new();
    for file in files_under(&folder) {
        let text = std::fs::read(&file).unwrap();
        let original: Value = serde_json::from_slice(&text).unwrap();
        if original["document"]["csaf_version"].is_null() {
            continue;
        }
        if let Err(error) = intake(&text) {
            if !file.to_string_lossy().contains("suite20-mandatory") {
                refused.push(format!("{}: {error}", file.file_name().unwrap().display()));
            }
            continue;
        }
        assert_eq!(serde_json::from_str::<Value>(&rebuilt(&view(&text))).unwrap(), original, "{}", file.display());
        let dropped = FieldRoles::ATTRIBUTION | FieldRoles::FREE_TEXT | FieldRoles::TIME;
        let is_kept = |roles: FieldRoles| !roles.is_empty() && !roles.has(dropped);
        let bare = rebuilt(&view(&text).only(|_, unit, field| is_kept(CsafFormat.roles(unit, field))));
        assert!(bare.contains(r#""name":"Withheld""#), "{}", file.display());
        count += 1;
    }
    // A few test files of the draft of 2.1 name products that they do not define.
    let is_true_reason = |line: &String| line.contains("csaf_2_1") && line.contains("test 6.1.1 at");
    assert!(count > 150 && refused.iter().all(is_true_reason), "{count}: {refused:#?}");
}

#[test]
fn a_refusal_names_the_test_and_the_pointer() {
    let refusal = |pointer: &str, value: Value| {
        let mut document = sample();
        *document.pointer_mut(pointer).unwrap() = value;
        intake(&bytes(&document)).unwrap_err().cause
    };
    for (pointer, value, test) in [
        ("/vulnerabilities/0/product_status/fixed/0", json!("PC-43"), "test 6.1.1"),
        ("/vulnerabilities/0/scores/0/cvss_v3/baseScore", json!(7.5), "test 6.1.9"),
        ("/document/tracking/version", json!("2"), "test 6.1.16"),
        ("/document/tracking/current_release_date", json!("2026-02-30T08:00:00Z"), "schema"),
        ("/document/notes", json!({}), "schema"),
    ] {
        let cause = refusal(pointer, value);
        assert!(cause.contains(&format!("{test} at {pointer}: ")), "{cause}");
    }
    assert_eq!(intake(b"{\"document\":\n[").unwrap_err().position.map(|at| at.line), Some(2));
    assert!(intake(b" ").is_err() && intake(b"[]").is_err());
}

#[test]
fn a_red_note_leaves_no_trace() {
    let mut without = sample();
    without["document"]["notes"].as_array_mut().unwrap().pop();
    assert_eq!(below_red(&sample()), rebuilt(&view(&bytes(&without))));
    let warnings = CsafFormat.parse_one(&bytes(&sample())).unwrap().warnings;
    assert!(matches!(&warnings[..], [one] if one.to_string().contains("/document/notes/1")), "{warnings:?}");
}

#[test]
fn a_label_in_any_text_withholds_its_part_and_the_rest_stays_valid() {
    for (pointer, remains) in [
        ("/vulnerabilities/0/remediations/0/details", "CVE-2026-990042"),
        ("/vulnerabilities/0/notes/0/text", "csaf_base"),
        ("/vulnerabilities/0/cwe/name", "Pump Controller 4.1"),
        ("/document/tracking/revision_history/0/summary", "Withheld"),
    ] {
        let mut document = sample();
        *document.pointer_mut(pointer).unwrap() = json!("(tlp:red) red-canary");
        let shown = below_red(&document);
        assert!(!shown.contains("red-canary") && shown.contains(remains), "{pointer}: {shown}");
    }
    for pointer in ["/document/title", "/product_tree/branches/0/name"] {
        let mut document = sample();
        *document.pointer_mut(pointer).unwrap() = json!("TLP:RED");
        assert_eq!(CsafFormat.parse(&bytes(&document)).unwrap().marking.tlp, Tlp::Red, "{pointer}");
    }
}

#[test]
fn references_to_a_withheld_product_are_removed() {
    let is_hidden = |field: &str| field.contains("4.1");
    let shown = view(&bytes(&sample())).only(|_, unit, _| {
        !(unit.type_name == "product" && unit.attributes.iter().any(|field| is_hidden(&field.value)))
    });
    let shown = rebuilt(&shown);
    assert!(
        !shown.contains("PC-41") && !shown.contains("vendor_fix") && shown.contains(r#""fixed":["PC-42"]"#),
        "{shown}"
    );
}

#[test]
fn advisories_are_found_by_cve_product_and_id_and_never_blocked() {
    let object = CsafFormat.parse(&bytes(&sample())).unwrap();
    let held: BTreeSet<_> = object.units.iter().flat_map(|unit| of_unit_in(&CsafFormat, &unit)).collect();
    let cpe = "cpe:2.3:o:example:pump_controller:4.1:*:*:*:*:*:*:*";
    for text in
        ["cve-2026-990042", "pump controller", "Pump Controller 4.2", "Example Controls", cpe, "EXCERT-2026-0042"]
    {
        assert!(held.iter().any(|it| SearchValue::read(text).accepts(it)), "{text}");
    }
    assert!(!object.units.iter().any(|unit| CsafFormat.is_for_detection(&unit)));
}

#[test]
fn a_revision_on_the_same_date_is_a_later_version_of_the_same_object() {
    let mut revised = sample();
    let tracking = &mut revised["document"]["tracking"];
    let revision = json!({ "date": tracking["current_release_date"], "number": "2", "summary": "More." });
    tracking["revision_history"].as_array_mut().unwrap().push(revision);
    tracking["version"] = json!("2");
    let both = intake(&[bytes(&sample()), bytes(&revised)].concat()).unwrap();
    let [first, second] = CsafFormat.parse_all(&both).unwrap().try_into().unwrap();
    assert_eq!((first.object.uuid, first.object.version.0 + 2), (second.object.uuid, second.object.version.0));
    assert!(CsafFormat.split(&both).unwrap().contains_key(&second.object.native_digest));
}

#[test]
fn an_unlabelled_advisory_takes_the_publishers_label() {
    let mut document = sample();
    document["document"].as_object_mut().unwrap().remove("distribution");
    assert!(CsafFormat.parse(&bytes(&document)).unwrap().marking.tlp_is_default);
    for tlp in Tlp::ALL {
        let amended = CsafFormat.amend(bytes(&document), &[Amendment { label: Some(tlp), ..Amendment::default() }]);
        let marking = CsafFormat.parse(&intake(&amended.unwrap()).unwrap()).unwrap().marking;
        assert_eq!((marking.tlp, marking.tlp_is_default, marking.held), (tlp, false, None));
    }
}

#[test]
fn file_names_follow_the_standard() {
    assert_eq!(file_name("RHSA-2019:1862"), "rhsa-2019_1862");
    assert_eq!(file_name("2022_#01-A/../ü"), "2022_01-a_");
}
