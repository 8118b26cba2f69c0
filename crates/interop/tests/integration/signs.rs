//! Tests the detection of signs of restriction in documents after intake.

use std::collections::BTreeMap;

use cresset_interop::intake::{Amendment, IntakeContext};
use cresset_interop::signs::{self, SignVerdict};
use cresset_interop::stix::StixFormat;
use cresset_interop::{FileImportOptions, Format, Formats, ParsedObject, Warning};
use cresset_protocol::object::marking::{IdentifierRole, Marking, Tlp};
use cresset_test_support::{files_under, find_test_data};
use serde_json::{Value, json};

/// The objects of a file that is published with `--label clear`; `None` if it is refused.
fn read(file: &[u8], verdicts: &BTreeMap<signs::Fingerprint, SignVerdict>) -> Option<Vec<ParsedObject>> {
    let formats = Formats::default();
    let imported = formats.import(file.to_vec(), FileImportOptions::default(), 1 << 30).ok()?;
    let format = imported.format;
    let document = format.normalise(imported.document, &IntakeContext { secret: &[7; 32], groups: &[] }).ok()?.document;
    let summaries = format.summarise(&document).ok()?;
    let label = |it: &cresset_interop::intake::IntakeSummary| Some(Tlp::Clear).filter(|label| it.takes_label(*label));
    let amendments = summaries.iter().map(|it| Amendment {
        uuid: None,
        label: label(it),
        timestamp: it.timestamp.or(Some(1)),
        distribution: None,
    });
    let mut objects = format.parse_all(&format.amend(document, &Vec::from_iter(amendments)).ok()?).ok()?;
    objects.iter_mut().for_each(|parsed| signs::restrict(format, parsed, verdicts).unwrap());
    Some(objects)
}

fn one(document: &Value) -> ParsedObject {
    read(document.to_string().as_bytes(), &BTreeMap::new()).unwrap().remove(0)
}

/// The least restrictive marking among the units that contain `text`.
fn marking_of(parsed: &ParsedObject, text: &str) -> Marking {
    let units =
        parsed.object.units.iter().filter(|unit| unit.attributes.iter().any(|field| field.value.contains(text)));
    units.map(|unit| unit.marking.clone()).min_by_key(|marking| marking.tlp).unwrap()
}

fn event(attribute: Value) -> Value {
    json!({ "Event": {
        "uuid": "0b1c2d3e-0000-4000-8000-000000000001", "timestamp": "1790000000", "info": "Wave", "Tag": [{ "name": "tlp:green" }],
        "Attribute": [attribute, { "type": "domain", "value": "open.example" }],
    } })
}

fn bundle(properties: Value) -> Value {
    let object = |number: u8, value: &str| json!({ "type": "domain-name", "spec_version": "2.1", "value": value, "id": format!("domain-name--0b1c2d3e-0000-4000-8000-00000000000{number}") });
    let mut marked = object(1, "canary.example");
    marked.as_object_mut().unwrap().extend(properties.as_object().unwrap().clone());
    json!({ "type": "bundle", "id": "bundle--0b1c2d3e-0000-4000-8000-000000000009", "objects": [marked, object(2, "open.example")] })
}

fn advisory(pointer: &str, value: Value) -> Value {
    let mut advisory: Value = serde_json::from_str(include_str!("../../../../testnet/samples/advisory.json")).unwrap();
    *advisory.pointer_mut(pointer).unwrap() = value;
    advisory
}

#[test]
fn a_label_in_a_custom_field_restricts_its_element_alone() {
    for document in [
        bundle(json!({ "x_opencti_labels": ["TLP:RED"] })),
        bundle(json!({ "x_acme_tlp": { "label": "rouge" } })),
        bundle(json!({ "x_tlp_red": true })),
        event(json!({ "type": "domain", "value": "canary.example", "sharing": "RED" })),
        event(json!({ "type": "domain", "value": "canary.example", "comment": "TLP:RED" })),
    ] {
        let parsed = one(&document);
        let marking = marking_of(&parsed, "canary.example");
        assert_eq!((marking.tlp, marking.held), (Tlp::Red, None), "{document}");
        assert!(marking_of(&parsed, "open.example").tlp <= Tlp::Green, "{document}");
    }
}

#[test]
fn an_unclear_sign_holds_its_element_alone() {
    for document in [
        bundle(json!({ "x_remark": "TLP:RED - seen at a bank" })),
        bundle(json!({ "x_confidential": true })),
        event(json!({ "type": "domain", "value": "canary.example", "Tag": [{ "name": "internal only" }] })),
        event(json!({ "type": "domain", "value": "canary.example", "comment": "Victim: Example Clinic" })),
        event(json!({ "type": "attachment", "value": "canary.example", "data": "Q09ORklERU5USUFMCg==" })),
        event(json!({ "type": "attachment", "value": "canary.example", "data": "Q09ORklE RU5USUFM Cg==" })),
    ] {
        let parsed = one(&document);
        assert!(marking_of(&parsed, "canary.example").held.is_some(), "{document}");
        assert!(marking_of(&parsed, "open.example").tlp <= Tlp::Green, "{document}");
    }
}

#[test]
fn a_sign_about_the_document_holds_all_of_it() {
    let note = |category: &str, text: &str| {
        advisory("/document/notes/0", json!({ "category": category, "title": "TLP", "text": text }))
    };
    for document in [
        note("legal_disclaimer", "This document is TLP:RED. Do not forward."),
        note("legal_disclaimer", "TLP:AMBER: for customers with a contract"),
        note("summary", "This advisory is TLP:RED."),
        note("other", "RED"),
        advisory(
            "/document/distribution",
            json!({ "tlp": { "label": "WHITE" }, "text": "Handle as TLP AMBER, please." }),
        ),
        event(json!({ "type": "comment", "value": "TLP:RED" })),
        event(json!({ "type": "domain", "value": "a.example", "comment": "Do not share this event" })),
    ] {
        let object = one(&document).object;
        assert!(object.marking.held.is_some() && object.units.markings().all(|it| it.held.is_some()), "{document}");
    }
}

#[test]
fn a_sign_that_its_own_label_covers_changes_nothing() {
    let comment = "TLP:RED. Seen at a bank, do not share";
    let parsed = one(&event(
        json!({ "type": "domain", "value": "a.example", "comment": comment, "Tag": [{ "name": "tlp:red" }] }),
    ));
    assert_eq!((parsed.object.marking.tlp, parsed.warnings), (Tlp::Green, vec![]));
    assert_eq!(one(&event(json!({ "type": "email-subject", "value": "Confidential" }))).warnings, []);
}

#[test]
fn victims_and_unknown_fields_stay_without_their_element() {
    let parsed = one(&bundle(json!({ "x_victim": { "name": "Example Clinic" } })));
    assert_eq!(marking_of(&parsed, "Example Clinic").identifier_role, Some(IdentifierRole::Victim));
    assert_eq!(marking_of(&parsed, "canary.example").identifier_role, None);
    let parsed =
        one(&advisory("/document/notes/0", json!({ "category": "summary", "text": "A flaw.", "x_site": "Plant 7" })));
    assert_eq!(
        (&marking_of(&parsed, "Plant 7").groups, &marking_of(&parsed, "A flaw.").groups),
        (&Some([].into()), &None)
    );
}

#[test]
fn an_answer_holds_until_the_text_changes() {
    let with = |comment: &str| event(json!({ "type": "domain", "value": "canary.example", "comment": comment }));
    let Some(Warning::OpenSigns(open)) = one(&with("do not share")).warnings.pop() else { panic!("no question") };
    let verdicts = BTreeMap::from([(open[0], SignVerdict::FalseAlarm)]);
    let tlp = |mut document: Value| {
        document["Event"]["timestamp"] = json!("1790000500");
        marking_of(&read(document.to_string().as_bytes(), &verdicts).unwrap()[0], "canary.example").tlp
    };
    assert_eq!([tlp(with("do not share")), tlp(with("do not forward"))], [Tlp::Green, Tlp::Red]);
}

/// Parses `document` with `verdict` applied to the one open sign of `asked`.
fn answered(asked: &Value, verdict: SignVerdict, document: &Value) -> ParsedObject {
    let Some(Warning::OpenSigns(open)) = one(asked).warnings.pop() else { panic!("no question") };
    read(document.to_string().as_bytes(), &BTreeMap::from([(open[0], verdict)])).unwrap().remove(0)
}

#[test]
fn an_answer_does_not_cover_the_same_tag_on_another_attribute() {
    let tagged = |number: u8| {
        let uuid = format!("0b1c2d3e-0000-4000-8000-00000000001{number}");
        event(json!({ "uuid": uuid, "type": "domain", "value": "canary.example", "Tag": [{ "name": "do not share" }] }))
    };
    let tlp =
        |number| marking_of(&answered(&tagged(1), SignVerdict::FalseAlarm, &tagged(number)), "canary.example").tlp;
    assert_eq!([tlp(1), tlp(2)], [Tlp::Green, Tlp::Red]);
}

#[test]
fn an_answer_does_not_cover_the_same_text_in_another_element_without_a_uuid() {
    let plain = |cve: &str| {
        let notes = json!([{ "category": "description", "text": "Plant 7, do not share" }]);
        let mut advisory = advisory("/vulnerabilities", json!([{ "cve": cve, "notes": notes }]));
        advisory["document"]["category"] = json!("csaf_base");
        advisory
    };
    let asked = plain("CVE-2026-990001");
    let is_held = |cve| marking_of(&answered(&asked, SignVerdict::FalseAlarm, &plain(cve)), "Plant 7").held.is_some();
    assert_eq!(["CVE-2026-990001", "CVE-2026-990002"].map(is_held), [false, true]);
}

#[test]
fn a_false_alarm_leaves_a_colour_that_was_not_in_question() {
    // Without any label, the colour contradicts nothing, and only the victim is asked about.
    let document = bundle(json!({ "x_opencti_description": "TLP:RED\nVictim: Example Clinic" })).to_string();
    let read = |verdicts: &BTreeMap<signs::Fingerprint, SignVerdict>| {
        let mut parsed = StixFormat.parse_one(document.as_bytes()).unwrap();
        signs::restrict(&StixFormat, &mut parsed, verdicts).unwrap();
        parsed
    };
    let Some(Warning::OpenSigns(open)) = read(&BTreeMap::new()).warnings.pop() else { panic!("no question") };
    let marking = marking_of(&read(&BTreeMap::from([(open[0], SignVerdict::FalseAlarm)])), "canary.example");
    assert_eq!((marking.tlp, marking.held, marking.identifier_role), (Tlp::Red, None, None));
}

#[test]
fn stix_properties_of_unknown_meaning_stay_at_home_without_their_object() {
    const GREEN: &str = "marking-definition--34098fce-860f-48ae-8e50-ebd3cc5e41da";
    const EXTENSION: &str = "extension-definition--0b1c2d3e-0000-4000-8000-000000000007";
    let stays = |mut properties: Value| {
        properties["object_marking_refs"] = json!([GREEN]);
        let parsed = one(&bundle(properties));
        assert_eq!(marking_of(&parsed, "canary.example").groups, None);
        let is_told = parsed.warnings.iter().any(|it| matches!(it, Warning::FieldStaysHome { is_victim: false, .. }));
        assert_eq!(marking_of(&parsed, "Plant 7").groups.is_some(), is_told);
        is_told
    };
    for unknown in [
        json!({ "x_acme_site": "Plant 7" }),
        json!({ "site": { "name": "Plant 7" } }),
        json!({ "external_references": [{ "source_name": "Blog", "x_site": "Plant 7" }] }),
    ] {
        assert!(stays(unknown.clone()), "{unknown}");
    }
    for known in [
        json!({ "x_mitre_platforms": ["Plant 7"] }),
        json!({ "x_opencti_description": "Plant 7" }),
        json!({ "x_misp_attributes": [{ "x_site": "Plant 7" }] }),
        json!({ "extensions": { EXTENSION: { "extension_type": "property-extension", "x_site": "Plant 7" } } }),
        json!({ "extensions": { EXTENSION: { "extension_type": "toplevel-property-extension" } }, "site": "Plant 7" }),
        json!({ "x_site": "Plant 7", "granular_markings": [{ "marking_ref": GREEN, "selectors": ["x_site"] }] }),
    ] {
        assert!(!stays(known.clone()), "{known}");
    }
    // TLP:CLEAR is public as a whole.
    assert_eq!(marking_of(&one(&bundle(json!({ "x_acme_site": "Plant 7" }))), "Plant 7").groups, None);
}

#[test]
fn only_a_false_alarm_says_that_a_text_names_no_victim() {
    use cresset_protocol::object::marking::IdentifierRole::Victim;
    let document = event(json!({ "type": "domain", "value": "canary.example", "comment": "Victim: Example Clinic" }));
    let is_victim = |verdict| {
        marking_of(&answered(&document, verdict, &document), "Example Clinic").identifier_role == Some(Victim)
    };
    assert_eq!([SignVerdict::Label(Tlp::Green), SignVerdict::FalseAlarm].map(is_victim), [true, false]);
}

mod slow {
    use super::*;

    #[test]
    fn public_files_have_no_sign() {
        let Some(corpus) = find_test_data("corpus") else { return };
        let mut count = 0;
        let mut found = Vec::new();
        for folder in ["misp", "csaf", "intelmq", "sigma", "yara", "stix", "stix21"] {
            for file in files_under(&corpus.join(folder)) {
                let Some(objects) = read(&std::fs::read(&file).unwrap(), &BTreeMap::new()) else { continue };
                let warnings = objects.into_iter().flat_map(|parsed| parsed.warnings);
                let signs = warnings.filter(|it| matches!(it, Warning::Sign { .. } | Warning::FieldStaysHome { .. }));
                found.extend(signs.map(|warning| format!("{}: {warning}", file.display())));
                count += 1;
            }
        }

        // The specification's examples shorten their files with ` ...`, so these cannot be read.
        let is_shortened = |sign: &mut String| sign.contains("sco-examples-bundle.json: `payload_bin`");
        assert_eq!(found.extract_if(.., is_shortened).count(), 1);
        assert!(found.is_empty() && count > 600, "of {count} files:\n{}", found.join("\n"));
    }
}
