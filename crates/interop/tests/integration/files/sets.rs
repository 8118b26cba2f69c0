//! Every rule set loads. `make test-clients` gives the cases in `testnet/fixtures` to YARA, YARA-X and pySigma themselves.

use cresset_interop::files::{CheckedFile, FileKind, RuleSet};
use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{CtiObject, PathStep, UnitKind};

use super::{SIGMA, complaints, object, received, set, shared};

fn fixture(name: &str) -> String {
    std::fs::read_to_string(cresset_test_support::repository_root().join("testnet/fixtures").join(name)).unwrap()
}

/// The set of files that come from a hub which has not checked them.
fn unchecked(mut set: RuleSet, kind: FileKind, files: &[&str]) -> String {
    let add = |(number, text): (u8, &&str)| set.add(ObjectUuid([number; 16]), "AT", &received(kind, "text", text));
    (1..).zip(files).map(add).collect()
}

fn yara_set(files: &[&str]) -> String {
    unchecked(RuleSet::new(FileKind::Yara, false), FileKind::Yara, files)
}

fn sigma_set(files: &[&str]) -> String {
    unchecked(RuleSet::new(FileKind::Sigma, false), FileKind::Sigma, files)
}

#[test]
fn a_yara_rule_is_served_exactly_if_yara_and_yara_x_compile_it() {
    let mut wrong = Vec::new();
    for line in fixture("yara-verdicts.tsv").lines().filter(|line| !line.starts_with('#')) {
        let [verdict, string, condition] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let rule = format!("rule a {{ strings: $_a = {string} condition: {condition} }}\n");
        let text = format!("import \"pe\"\nimport \"math\"\nimport \"hash\"\nrule h {{ condition: true }}\n{rule}");
        let is_served = yara_set(&[&text]).ends_with(&rule);
        let complaints = complaints(&text);
        if is_served != (verdict == "loads") || is_served != complaints.is_empty() {
            wrong.push(format!("{line}: {complaints}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_sigma_rule_is_served_exactly_if_pysigma_loads_it() {
    let mut wrong = Vec::new();
    for line in fixture("sigma-verdicts.ndjson").lines() {
        let (loads, text): (bool, String) = serde_json::from_str(line).unwrap();
        let set = sigma_set(&[&text]);
        if set.contains("# Left out: ") == loads {
            wrong.push(format!("{line}: {set}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn a_rule_that_does_not_load_is_shared_and_named_but_not_served() {
    let text = "import \"pe\"\nrule typo { condition: pe.number_of_section > 3 }\nrule user { condition: typo }
rule escape { strings: $a = /Temp\\Viewer/ condition: $a }\nrule not_bad { condition: pe.is_pe }
rule good { condition: not_bad }\n";
    assert_eq!(shared(FileKind::Yara, text), text);
    let complaints = complaints(text);
    assert!(complaints.starts_with("rule `typo` is shared, but left out of rule sets"), "{complaints}");
    assert!(complaints.contains("(line 2, column 26)") && complaints.lines().count() == 2, "{complaints}");
    let expected = "
// TLP:GREEN, object 01010101-0101-0101-0101-010101010101 from AT
import \"pe\"
// Left out: typo does not load: `pe` has no field `number_of_section` in both YARA and YARA-X.
// Left out: user needs `typo`.
// Left out: escape does not load: YARA-X refuses the regular expression: unrecognized escape sequence.
rule not_bad { condition: pe.is_pe }
rule good { condition: not_bad }
";
    assert_eq!(set(FileKind::Yara, true, &[text]), expected);
}

#[test]
fn yaras_limits_keep_a_rule_out_of_sets() {
    let with_string = |value: String| format!("rule a {{ strings: $a = {value} condition: $a }}");
    let cases = [
        (with_string(format!("\"{}\"", "a".repeat(8_191))), "at most 8190 bytes"),
        (with_string(format!("\"{}\" base64", "a".repeat(8_000))), "too long for `base64`"),
        (with_string(format!("/x{}/", "ab?".repeat(129))), "at most 128 alternatives"),
        (with_string(format!("{{ 00 ( 01 | {}) }}", "41 ".repeat(20_000))), "too large"),
        (format!("rule a {{ strings: {} condition: any of them }}", "$ = \"a\" ".repeat(10_001)), "10000 strings"),
        (format!("rule a {{ condition: {} true }}", "not ".repeat(1_000)), "more than 400 operators"),
        ("rule a : t t { condition: true }".to_owned(), "a tag appears twice"),
        ("rule a { meta: with = 1 condition: true }".to_owned(), "`with` is a keyword"),
        ("global global rule a { condition: false }".to_owned(), "appears twice"),
    ];
    for (text, cause) in cases {
        let set = yara_set(&[&text]);
        assert!(set.contains("// Left out: a does not load: ") && set.contains(cause), "{cause}");
    }
}

#[test]
fn no_yara_file_reaches_into_the_next() {
    let name = "n".repeat(128);
    let first = format!("rule {name} {{ condition: true }}\u{c}\nrule helper {{ condition: true }} /* unclosed");
    let second = format!("rule {name} {{ condition: false }}\nrule filename {{ condition: true }}\n");
    let third = "rule user { condition: helper }\nrule thor { condition: filename == \"x\" }\n";
    let set = unchecked(RuleSet::new(FileKind::Yara, true), FileKind::Yara, &[&first, &second, third]);
    assert!(set.contains("/* unclosed */\n") && !set.contains('\u{c}'), "{set}");
    assert!(set.contains(&format!("rule {}_02020202 {{", &name[..119])) && set.contains("rule filename_02020202 "));
    assert!(set.ends_with("// Left out: user needs `helper`.\nrule thor { condition: filename == \"x\" }\n"), "{set}");
}

#[test]
fn a_set_has_the_rules_whose_externals_its_reader_defines() {
    let text = "import \"magic\"\nrule a { condition: filename == \"x\" }\nrule b { condition: filename == \"x\" and filesze > 1 }
rule c { condition: magic.type() contains \"PDF\" }\n";
    let rules = |defined: &[&str]| {
        let set = RuleSet::new(FileKind::Yara, false).with_defined(defined.iter().copied());
        let set = unchecked(set, FileKind::Yara, &[text]);
        ["import", "rule a", "rule b", "rule c"].map(|start| set.lines().any(|line| line.starts_with(start)))
    };
    assert_eq!(rules(&[]), [false; 4]);
    assert_eq!(rules(&["filename"]), [false, true, false, false]);
    assert_eq!(rules(&["magic"]), [true, false, false, true]);
}

#[test]
fn a_sigma_rule_that_does_not_load_is_left_out_with_its_correlation() {
    let rule = "title: T\nname: t\nlogsource: {product: p}\ndetection: {s: {a|re: 'a(?!b)'}, condition: s}\n";
    let text = format!("title: C\ncorrelation: {{type: temporal, rules: t, timespan: 5m}}\n---\n{rule}");
    assert_eq!(shared(FileKind::Sigma, &text), text);
    assert!(complaints(&text).starts_with("rule `T` is shared, but left out of rule sets"));
    let set = sigma_set(&[&text]);
    assert!(set.starts_with("# Left out: C needs `T`.\n# Left out: T does not load: ") && set.lines().count() == 2);
    let set = sigma_set(&[&rule.replace("a(?!b)", "(a|b")]);
    assert!(set.starts_with("# Left out: T is invalid: ") && set.ends_with("a `(` is not closed.\n"), "{set}");
}

#[test]
fn each_sigma_rule_of_a_set_is_one_document_with_its_own_name() {
    let rule = "title: T\nname: t\nlogsource: {product: p}\ndetection: {s: a, condition: s}\n";
    let set = sigma_set(&[&format!("# Licence\n\t\n\n{rule}---\n~\n--- # Note\n{rule}---\nnull\n")]);
    let source = "---\n# TLP:GREEN, object 01010101-0101-0101-0101-010101010101 from AT\n";
    let renamed = rule.replace("name: t", "name: t_01010102");
    assert_eq!(set, format!("{source}# Licence\n\n\n{rule}{source}\n# Note\n{renamed}\n"));
}

#[test]
fn a_yara_set_keeps_files_apart() {
    let first = "import \"pe\"\nrule a { condition: pe.is_pe }\nrule thor { condition: filename == \"x\" }\nrule b { condition: thor }";
    let second = "import \"pe\"\nrule a { condition: true }\nrule all_a { condition: any of (a*) }\nglobal rule small { condition: filesize < 9 }";
    let expected = "
// TLP:GREEN, object 01010101-0101-0101-0101-010101010101 from AT
import \"pe\"
rule a { condition: pe.is_pe }
// Left out: thor needs `filename`.
// Left out: b needs `thor`.

// TLP:GREEN, object 02020202-0202-0202-0202-020202020202 from AT
 rule small { condition: filesize < 9 }
rule a_02020202 { condition: small and (true) }
rule all_a { condition: small and (any of (a_02020202)) }
";
    assert_eq!(set(FileKind::Yara, false, &[first, second, first]), expected);
    assert!(set(FileKind::Yara, true, &[first]).ends_with("rule b { condition: thor }\n"));
}

/// For each rule, the positions of the rules that it refers to.
fn needs_of_rules(object: &CtiObject) -> Vec<Vec<usize>> {
    let rules: Vec<_> = object.units.iter().filter(|unit| unit.kind == UnitKind::Object).collect();
    let position = |id: &str| rules.iter().position(|rule| rule.uuid.unwrap().hyphenated() == id).unwrap();
    let key = PathStep::Key("needs".into());
    let needs = rules.iter().map(|rule| {
        let fields = rule.attributes.iter().filter(|field| field.path.last() == Some(&key));
        fields.flat_map(|field| field.value.trim_matches('"').split(' ')).map(position).collect()
    });
    needs.collect()
}

#[test]
fn a_sigma_set_renames_ids_and_names_with_their_references() {
    let set = set(FileKind::Sigma, false, &[SIGMA, &format!("---\n{}...\n", SIGMA.replace("4625", "4771"))]);
    assert_eq!((set.matches("---\n").count(), set.matches("DRL 1.1").count()), (6, 2));
    assert!(set.contains("name: failed_02020202\n") && set.contains("rules: [failed_02020202, "), "{set}");
    // Reading it as one file finds each reference, and no id or name twice.
    let needs = needs_of_rules(&object(&set));
    assert_eq!(needs, [vec![], vec![], vec![0, 1], vec![], vec![], vec![3, 4]]);
}

#[test]
fn no_file_adds_more_to_a_set_than_its_bound() {
    let yara =
        "global rule g { condition: true }\nrule a1 { condition: true }\nrule a2 { condition: filename == \"a\" }
rule b { condition: any of (a*) or all of (a*) }\n";
    let sigma = "title: T\nname: t\nlogsource: {product: p}\ndetection: {s: a, condition: s}\n---\ntitle: C
correlation: {timespan: 5m, type: temporal, condition: t or not t}\n";
    for (kind, text) in [(FileKind::Yara, yara), (FileKind::Sigma, sigma)] {
        let file = CheckedFile::new(kind, &object(text).units);
        for with_externals in [false, true] {
            // An earlier file takes every name.
            let mut set = RuleSet::new(kind, with_externals);
            set.add(ObjectUuid([1; 16]), "AT", &object(&text.replace("true", "false").replace("5m", "6m")).units);
            let added = set.add_checked(ObjectUuid([2; 16]), "AT", &file);
            assert!(added.contains("_02020202") && added.len() <= RuleSet::bytes_max(kind, "AT", &file), "{added}");
        }
    }
}
