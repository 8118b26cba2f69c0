//! Tests for rule files and signed files.

mod limits;
mod sets;
mod sigma_rules;
mod signed_files;

use cresset_interop::files::{FILE_BYTES_MAX, FileFormat, FileKind, RuleSet};
use cresset_interop::intake::{Amendment, IntakeContext, IntakeError};
use cresset_interop::{FileImportOptions, Format, Formats, ParsedObject};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{CtiObject, PathStep, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::Units;
use cresset_protocol::object::view::VerifiedView;

use crate::stix::fixtures::view_of;

const YARA: &str = r#"/* Licence: DRL 1.1
   TLP:GREEN */

import "pe"

rule loader { strings: $a = "evil.example" $b = { 4d 5a } condition: pe.is_pe and all of them } // first

// red-canary
private rule secret { meta: tlp = "red" strings: $ = /}"\// condition: any of them }
rule uses_secret { condition: secret or loader }
rule any_secret { condition: any of (sec*) }
rule tagged : TLP_AMBER { condition: for any i in (0..3) : (uint8(i) == 0) }
"#;

const SIGMA: &str = "# Licence: DRL 1.1

title: Failed logon
name: failed
tags: [tlp.green]
logsource: { product: windows }
detection:
    selection_a: { EventID: 4625, User|contains: ü }
    condition: 1 of selection_*
# red-canary
---
title: Secret
id: '0b7e4f0c-58d1-4c0e-9a55-0d6f6c1f2a01'
tags: [tlp.red]
logsource: { product: linux }
detection: { keywords: [x], condition: keywords }
---
title: Many
tags: [tlp.green]
correlation:
    type: temporal
    rules: [failed, 0B7E4F0C-58D1-4C0E-9A55-0D6F6C1F2A01]
    timespan: 5m
";

fn take_in(file: &[u8], format: Option<&str>, label: Option<Tlp>) -> Result<CtiObject, IntakeError> {
    parse(file, format, label).map(|parsed| parsed.object)
}

fn parse(file: &[u8], format: Option<&str>, label: Option<Tlp>) -> Result<ParsedObject, IntakeError> {
    let formats = Formats::default();
    let about = FileImportOptions { format, file_name: Some("file"), ..FileImportOptions::default() };
    let imported = formats.import(file.to_vec(), about, usize::MAX)?;
    Ok(imported.format.parse_one(&amended(imported.format, imported.document, label)?).unwrap())
}

fn amended(format: &dyn Format, document: Vec<u8>, label: Option<Tlp>) -> Result<Vec<u8>, IntakeError> {
    let document = format.normalise(document, &IntakeContext { secret: &[0; 32], groups: &[] })?.document;
    let takes = format.summarise(&document)?.remove(0);
    let amendment = Amendment {
        uuid: None,
        label: label.filter(|label| takes.takes_label(*label)),
        timestamp: Some(1),
        distribution: None,
    };
    format.amend(document, &[amendment])
}

/// Why a file is refused, or else its warnings.
fn complaints(text: &str) -> String {
    match parse(text.as_bytes(), None, Some(Tlp::Green)) {
        Ok(parsed) => parsed.warnings.iter().map(|warning| format!("{warning}\n")).collect(),
        Err(error) => error.to_string(),
    }
}

/// The file as other hubs get it at TLP:GREEN.
fn shared(kind: FileKind, text: &str) -> String {
    let object = object(text);
    let units = object.units.iter().filter(|unit| unit.marking.tlp <= Tlp::Green && unit.marking.groups.is_none());
    String::from_utf8(file_of(kind, &units.map(|unit| unit.into_owned()).collect())).unwrap()
}

fn object(text: &str) -> CtiObject {
    take_in(text.as_bytes(), None, Some(Tlp::Green)).unwrap()
}

/// The label of the container and of each rule.
fn labels(object: &CtiObject) -> Vec<Tlp> {
    object.units.iter().filter(|unit| unit.kind != UnitKind::Other).map(|unit| unit.marking.tlp).collect()
}

fn up_to(tlp: Tlp, object: &CtiObject) -> Units {
    object.units.iter().filter(|unit| unit.marking.tlp <= tlp).map(|unit| unit.into_owned()).collect()
}

fn rebuilt_yara(view: &VerifiedView) -> serde_json::Value {
    serde_json::from_slice(&FileFormat(FileKind::Yara).rebuild(view).unwrap()).unwrap()
}

fn file_of(kind: FileKind, units: &Units) -> Vec<u8> {
    cresset_interop::files::file_of(kind, units).unwrap()
}

fn set(kind: FileKind, with_externals: bool, files: &[&str]) -> String {
    let mut set = RuleSet::new(kind, with_externals);
    (1..).zip(files).map(|(number, text)| set.add(ObjectUuid([number; 16]), "AT", &object(text).units)).collect()
}

/// What another hub could send: a valid object with one field replaced.
fn received(kind: FileKind, key: &str, value: &str) -> Units {
    let text = match kind {
        FileKind::Yara => "rule a { condition: true }",
        _ => "title: T\nlogsource: {product: p}\ndetection: {s: a, condition: s}\n",
    };
    let mut units = object(text).units;
    units.change(|unit| {
        for field in unit.attributes.iter_mut().filter(|field| field.path.last() == Some(&PathStep::Key("text".into())))
        {
            *field.path.last_mut().unwrap() = PathStep::Key(key.into());
            field.value = serde_json::Value::from(value).to_string();
        }
    });
    units
}

#[test]
fn a_rule_has_its_own_label_and_those_of_the_rules_that_it_needs() {
    use Tlp::{Amber, Green, Red};
    let cases = [
        (FileKind::Yara, YARA, vec![Green, Green, Red, Red, Red, Amber]),
        (FileKind::Sigma, SIGMA, vec![Green, Green, Red, Red]),
    ];
    for (kind, text, expected) in cases {
        let object = take_in(text.as_bytes(), None, None).unwrap();
        assert_eq!((object.media_type.as_str(), labels(&object)), (kind.media_type(), expected));
        assert_eq!(file_of(kind, &object.units), text.as_bytes());
        let green = String::from_utf8(file_of(kind, &up_to(Green, &object))).unwrap();
        assert!(
            green.contains("DRL 1.1") && !green.contains("canary") && !green.to_lowercase().contains("secret"),
            "{green}"
        );
        assert_eq!(labels(&self::object(&green)), [Green, Green]);
    }
}

#[test]
fn comments_restrict_and_the_publishers_label_never_widens() {
    use Tlp::{Amber, AmberStrict, Green, Red};
    let rule = |name: &str| format!("rule {name} {{ condition: true }}\n");
    let a = rule("a");
    let b = rule("b");
    let c = rule("c");
    assert_eq!(labels(&object(&format!("{a}// TLP:RED from here on\n{b}{c}"))), [Green, Green, Red, Red]);
    assert_eq!(labels(&object(&format!("// TLP:AMBER\n{a}{b}"))), [AmberStrict, Amber, AmberStrict]);
    assert_eq!(labels(&object(&format!("{a}{b}\n// TLP:RED\n"))), [Red; 3]);
    assert_eq!(labels(&object(&format!("{a}global rule g {{ meta: tlp = \"red\" condition: true }}"))), [Red; 3]);
    assert!(object("rule a { meta: tlp = \"purple\" condition: true }").marking.held.is_some());
    let utf16: Vec<u8> = "\u{feff}TLP:RED Steps".encode_utf16().flat_map(u16::to_le_bytes).collect();
    let named = br#"{"cresset_format":"file","title":"TLP-RED_steps.txt","text":"Steps"}"#;
    for file in [&b"Steps. TLP:RED"[..], b"TLP:RED f\xfcr uns", &utf16] {
        assert_eq!(take_in(file, Some("file"), Some(Green)).unwrap().marking.tlp, Red);
    }
    assert_eq!(take_in(named, None, Some(Green)).unwrap().marking.tlp, Red);
}

#[test]
fn a_rule_whose_helper_is_withheld_for_any_reason_is_left_out() {
    let object = object(
        "rule a { condition: true }\nrule b { condition: a }\nrule c { condition: b }\nrule d { condition: true }",
    );
    let helper = object.units.get(1).unwrap().uuid;
    let view = view_of(&object, |unit| unit.uuid != helper);
    assert_eq!(rebuilt_yara(&view)["text"], "rule d { condition: true }");
    let losses = FileFormat(FileKind::Yara).losses(&view);
    assert_eq!(Vec::from_iter(losses.into_iter().map(|loss| loss.what)), ["2 rules that need a withheld rule"]);

    // As the detectors would.
    let mut object = object;
    object.units.change(|unit| unit.marking = Marking::new(if unit.uuid == helper { Tlp::Red } else { Tlp::Green }));
    FileFormat(FileKind::Yara).restrict_dependents(&mut object).unwrap();
    assert_eq!(labels(&object), [Tlp::Green, Tlp::Red, Tlp::Red, Tlp::Red, Tlp::Green]);
}

#[test]
fn faults_are_named_with_their_line() {
    let sigma = |from: &str, to: &str| SIGMA.replacen(from, to, 1);
    let cases = [
        (YARA.replace("secret or loader", "secret or or"), "invalid YARA: syntax error (line 10,"),
        (YARA.replace("all of them", "$a"), "does not use `$b` (line 6,"),
        (YARA.replace("all of them", "$a and $b and $c"), "`$c` names no string of the rule (line 6,"),
        (YARA.replace("import \"pe\"", ""), "module `pe` is not imported (line 6,"),
        (YARA.replace("import \"pe\"", "include \"x.yar\""), "other hubs do not have (line 4, column 1)"),
        (YARA.replace("any_secret", "loader"), "two rules named `loader` (line 11, column 6)"),
        (format!("rule a {{ condition: 1{} }}", "+1".repeat(100_000)), "more than 4000 operators in a row (line 1,"),
        (YARA.replace("\"evil.example\"", "“evil.example”"), "U+201C is outside strings and comments (line 6,"),
        (YARA.replacen('\n', "\r", 1), "invalid character U+000D (line 1,"),
        (sigma("red-canary", "a\u{2028}title: b"), "invalid character U+2028 (line 10,"),
        (sigma("contains", "contians"), "unknown modifier `contians` (line 8, column 35)"),
        (sigma("selection_*", "filter_*"), "no selection matches `filter_*` (line 9,"),
        (sigma("condition: keywords", "condition: keywords and"), "incomplete (line 16,"),
        (sigma("[failed,", "[other,"), "`other` is not among the other rules of this file (line 22,"),
        (sigma("name: failed", "title: Again"), "`title` appears twice; put `---` between rules (line 4, column 1)"),
        (sigma("    condition: 1", "  condition: 1"), "invalid YAML"),
        (sigma("[x]", "[!run x]"), "tags are not supported (line 16,"),
        (sigma("title: Many", "level: severe\ntitle: Many"), "`level` must be one of informational"),
    ];
    for (text, expected) in cases {
        let error = complaints(&text);
        assert!(error.contains(expected), "{error}, not {expected}");
    }
}

#[test]
fn any_field_about_handling_restricts_its_rule() {
    let restricted = |meta: &str| {
        let text = format!("rule a {{ condition: true }}\nrule b {{ meta: {meta} condition: true }}\n");
        labels(&object(&text))[1..].to_vec()
    };
    for meta in [r#"sharing = "RED""#, r#"tlp_level = "rot""#, r#"traffic_light_protocol = "red""#, "tlp = 3"] {
        assert_eq!(restricted(meta), [Tlp::Green, Tlp::Red], "{meta}");
    }
    assert_eq!(restricted(r#"rule_tlp = "amber""#), [Tlp::Green, Tlp::Amber]);
    assert_eq!(restricted(r#"author = "Red Team" classification = "Red Hat rootkit""#), [Tlp::Green; 2]);
    assert_eq!(labels(&object(&SIGMA.replace("tags: [tlp.red]", "sharing: RED")))[2], Tlp::Red);
}

#[test]
fn an_unclear_comment_outside_a_rule_speaks_for_the_file() {
    let object = object(
        "// Licence\n\nrule a { meta: note = \"do not share\" condition: true }\n// Do not share.\nrule b { condition: true }\n",
    );
    let speaks = object.units.iter().map(|unit| FileFormat(FileKind::Yara).speaks_for_document(&unit));
    assert_eq!(speaks.collect::<Vec<_>>(), [false, true, false, true]);
}

#[test]
fn an_invalid_yara_rule_fails_alone_with_those_that_need_it() {
    let (first, last) = ("rule first { condition: true }\n", "private rule last { condition: first }\n");
    let invalid = [
        "rule bad { condition: $a }\n",
        "rule bad { strings: $a = \"x condition: $a }\n",
        "rule bad { strings: $a = { 4d 5a } condition: $a\n",
        "rule bad strings: $a = { 4d 5a } condition: $a }\n",
    ];
    for bad in invalid {
        let text = format!("{first}{bad}rule user {{ condition: bad }}\n{last}");
        assert_eq!(shared(FileKind::Yara, &text), format!("{first}{last}"));
        let complaints = complaints(&text);
        assert!(
            complaints.contains("rule `bad` stays at this hub: ") && complaints.contains("(line 2,"),
            "{complaints}"
        );
        assert!(complaints.contains("rule `user` stays at this hub: it needs the invalid rule `bad`"), "{complaints}");
        let set = set(FileKind::Yara, false, &[&text]);
        assert!(set.contains(&format!("{first}// Left out: bad is invalid: ")), "{set}");
        let user = "// Left out: user is invalid: it needs the invalid rule `bad`.";
        assert!(set.ends_with(&format!(".\n{user}\n{last}")), "{set}");
    }
}

#[test]
fn a_fault_that_could_restrict_other_rules_does_not_fail_alone() {
    let rule = |name: &str| format!("rule {name} {{ condition: true }}\n");
    let a = rule("a");
    let b = rule("b");
    for text in
        [format!("{a}TLP:RED\n{b}"), format!("{a}global rule g {{ condition: $x }}"), format!("TLP:RED\n---\n{SIGMA}")]
    {
        assert!(take_in(text.as_bytes(), None, Some(Tlp::Green)).is_err(), "{text}");
    }
    assert_eq!(shared(FileKind::Yara, &format!("{a}rule open {{ condition: true\nTLP:RED\n{b}")), a);
}

#[test]
fn a_rule_file_is_read_however_it_was_saved() {
    let text = |file: &[u8], kind| String::from_utf8(file_of(kind, &take_in(file, None, None).unwrap().units)).unwrap();
    for (kind, clean) in [(FileKind::Yara, YARA), (FileKind::Sigma, SIGMA)] {
        for saved in [clean.replace('\n', "\r"), format!("```{}\n{clean}```\n", kind.name()), format!("{clean}\u{1a}")]
        {
            assert_eq!(text(saved.as_bytes(), kind), clean);
        }
    }
    let pasted = |clean: &str| {
        clean
            .replace("name: ", "name:\u{a0}")
            .replace("pe.is_pe ", "pe.is_pe\u{a0}")
            .replace("\n    ", "\n\u{a0}\u{a0}\u{a0} ")
    };
    for (kind, clean) in
        [(FileKind::Yara, YARA.replace("evil.", "evil\u{a0}")), (FileKind::Sigma, SIGMA.replace('ü', "a\u{a0}b"))]
    {
        assert_eq!(text(pasted(&clean).as_bytes(), kind), clean);
    }
}

#[test]
fn a_rebuilt_file_keeps_its_answers() {
    let object = object("// cresset:identifier=\"attacker\"\nrule a { condition: true }");
    let document = rebuilt_yara(&view_of(&object, |_| true));
    let rule = object.units.get(1).unwrap().uuid.unwrap().hyphenated();
    assert_eq!(document["answers"], serde_json::json!({ rule: "cresset:identifier=\"attacker\"" }));
}

#[test]
fn any_file_comes_out_byte_for_byte() {
    for file in [&b"\x1f\x8b\x00\xff"[..], b"\xef\xbb\xbf{\"a\": 1}\r\n", b"a\0b"] {
        assert_eq!(file_of(FileKind::File, &take_in(file, Some("file"), None).unwrap().units), file);
    }
    assert!(take_in(&vec![0; FILE_BYTES_MAX + 1], Some("file"), None).unwrap_err().cause.contains("32 MiB"));
}

#[test]
fn a_changed_rule_file_is_a_version_of_the_same_object() {
    assert_eq!(object(YARA).uuid, object(&YARA.replace("evil", "worse")).uuid);
    assert_ne!(object(YARA).uuid, object(&YARA.replace("loader", "dropper")).uuid);
    assert!(FileFormat(FileKind::Yara).parse_all(b"rule a { condition: true }").is_err());
}

#[test]
fn each_rule_file_of_the_corpus_comes_out_equal() {
    for kind in [FileKind::Sigma, FileKind::Yara] {
        let Some(corpus) = cresset_test_support::find_test_data(&format!("corpus/{}", kind.name())) else { continue };
        for path in cresset_test_support::files_under(&corpus) {
            let file = std::fs::read(&path).unwrap();
            let path = path.display();
            let object = take_in(&file, None, Some(Tlp::Green)).unwrap_or_else(|error| panic!("{path}: {error}"));
            assert!(labels(&object).iter().all(|tlp| *tlp == Tlp::Green), "{path}");
            assert!(object.media_type == kind.media_type() && file_of(kind, &object.units) == file, "{path}");
        }
    }
}

mod slow {
    use super::*;

    #[test]
    fn a_damaged_file_is_refused_or_comes_out_equal() {
        for (kind, text) in [(FileKind::Yara, YARA), (FileKind::Sigma, SIGMA)] {
            for (at, _) in text.char_indices() {
                let (before, after) = text.split_at(at);
                for damaged in
                    [before.to_owned(), after.to_owned(), format!("{before}\"{after}"), format!("{before}\né{after}")]
                {
                    if let Ok(object) = take_in(damaged.as_bytes(), Some(kind.name()), None) {
                        assert_eq!(file_of(kind, &object.units), damaged.as_bytes());
                        assert!(!RuleSet::new(kind, false).add(object.uuid, "AT", &object.units).is_empty());
                    }
                }
            }
        }
    }
}
