//! Which Sigma rules load. They follow pySigma 2.0.

use cresset_interop::files::FileKind;
use cresset_protocol::object::marking::Tlp;

use super::{complaints, labels, object, set, shared};

const RULE: &str = "title: T\nname: t\nlogsource: {product: p}\ndetection:\n  s: {a: b}\n  condition: s\n";

fn with_selection(selection: &str) -> String {
    RULE.replace("{a: b}", selection)
}

fn with_correlation(members: &str) -> String {
    format!("{RULE}---\ntitle: C\ncorrelation: {{timespan: 5m, {members}}}\n")
}

#[test]
fn what_pysigma_loads_is_accepted() {
    let files = [
        with_selection("{a: &x [b, c], d|contains|all: *x, <<: {e: f}}"),
        with_selection("{a: b, a: c}"),
        with_selection("{a|contains: 1e5, b|endswith: !!str 1, c|gte: 0x10, d|exists: yes, e|fieldref|endswith: f}"),
        with_selection(r"{a|re|i: '(?s)(?:ab)[]\w.-]{2,}?\.(?P<x>exe|dll){{'}"),
        format!("{RULE}date: 2024/1/5\nmodified: 2024-02-01 10:00:00\nauthor: NULL\n"),
        RULE.replace("product: p", "product: p, custom: [1]"),
        format!("{RULE}---\n{RULE}"),
        format!("{RULE}description: 'It''s\nlong'\nfields: [a,\nb]\nauthor: \"A\tB\" #\tC\nlicense: |\n  D\tE\n"),
        with_correlation("type: temporal, condition: not (t)"),
        with_correlation("type: value_count, rules: t, group-by: a, condition: {gte: '3', field: b}"),
    ];
    for text in files {
        assert_eq!(complaints(&text), "", "{text}");
    }
}

#[test]
fn what_pysigma_refuses_is_named() {
    let cases = [
        (with_selection("{a|re: '(a|b'}"), "`re` needs a regular expression: a `(` is not closed (line 5,"),
        (with_selection(r"{a|re: 'C:\Program'}"), "unknown escape"),
        (format!("{RULE}level: low\t\n"), "a tab outside quotes (line 7, column 11)"),
        (with_selection("{a|re: '*a'}"), "nothing to repeat"),
        (with_selection("{a|re: 'a(?i)b'}"), "must come first"),
        (with_selection(r"{a|re: '[\w-.]'}"), "invalid range"),
        (with_selection("{a|contains|re: b}"), "`re` must be the first modifier"),
        (with_selection("{a|contains: 0x10}"), "`contains` needs text"),
        (with_selection("{a|base64: 'b*'}"), "without `*`"),
        (with_selection("{a: 2024-01-01}"), "a date needs quotes"),
        (RULE.replace("condition: s", "condition: s | count() > 5"), "write it as a correlation rule"),
        (with_correlation("type: event_count, rules: t, condition: {gte: 1, lte: 5}"), "one comparison"),
        (with_correlation("type: temporal, rules: [t], condition: t and u"), "the same rules"),
        ("title: T\ndescription: No detection yet\nfalsepositives: [a]\n".to_owned(), "`logsource` is missing"),
        ("  Title: T\n  Detection: {s: a}\n".to_owned(), "`title` is missing"),
    ];
    for (text, expected) in cases {
        let error = complaints(&text);
        assert!(error.contains(expected), "{error}, not {expected}");
    }
}

#[test]
fn an_invalid_sigma_rule_fails_alone_with_its_correlation() {
    let other = RULE.replace("name: t", "name: other");
    for bad in ["{a|typo: b}", "{a: [b}"] {
        let text = format!("{other}---\n{}", with_correlation("type: temporal, rules: t").replace("{a: b}", bad));
        assert_eq!(shared(FileKind::Sigma, &text), other);
        assert_eq!(complaints(&text).matches("stays at this hub").count(), 2);
    }
}

#[test]
fn a_template_restricts_its_rules_and_ends_with_its_file() {
    let template = "action: global\ntitle: T\ndetection: {condition: s}\n";
    let rules = "---\nlogsource: {product: p}\ndetection: {s: a}\n---\naction: repeat\nlogsource: {product: q}\n";
    let text = format!("{template}{rules}");
    assert_eq!((complaints(&text), shared(FileKind::Sigma, &text)), (String::new(), text.clone()));
    assert!(set(FileKind::Sigma, false, &[&text]).ends_with("{product: q}\n---\naction: reset\n"));
    let later = format!("{RULE}---\n# A comment\n{RULE}---\n{template}tags: [tlp.red]\n{rules}");
    assert_eq!(labels(&object(&later)), [Tlp::Green, Tlp::Green, Tlp::Green, Tlp::Red, Tlp::Red]);
}

#[test]
fn a_filter_of_other_files_is_shared_but_not_served() {
    let filter = |rules: &str| {
        format!("title: F\nlogsource: {{product: p}}\nfilter: {{rules: {rules}, s: a, condition: not s}}\n")
    };
    for text in ["any", "[]", "[elsewhere]"].map(filter) {
        assert_eq!(shared(FileKind::Sigma, &text), text);
        assert_eq!(set(FileKind::Sigma, true, &[&text]), "# Left out: F filters rules of other files.\n");
    }
    assert!(set(FileKind::Sigma, false, &[&format!("{RULE}---\n{}", filter("[t]"))]).contains("title: F"));
}

#[test]
fn no_name_lets_a_filter_reach_the_rules_of_other_files() {
    let file = |name: &str, reference: &str| {
        let filter = format!("filter: {{rules: [{reference}], s: a, condition: not s}}");
        let rule = RULE.replace("name: t", &format!("name: {name}"));
        format!("{rule}---\ntitle: F\nlogsource: {{product: p}}\n{filter}\n")
    };
    let id = "'uuid:0b7e4f0c-58d1-4c0e-9a55-0d6f6c1f2a01'";
    for text in [file("'0'", "0"), file(id, id)] {
        let set = set(FileKind::Sigma, false, &[&text]);
        assert!(set.contains("title: T") && set.contains("# Left out: F does not load: "), "{set}");
    }
    // With the usual suffix, this name would have the form of an id.
    let name = "a".repeat(23);
    let text = file(&name, &name);
    let set = set(FileKind::Sigma, false, &[&text, &text.replace("{a: b}", "{a: c}")]);
    assert!(set.contains(&format!("rules: [{name}_rule_02020202]")), "{set}");
}

#[test]
fn an_aggregation_of_sigma_1_is_shared_but_not_served() {
    let text = RULE.replace("condition: s", "condition: s | count() > 5");
    assert_eq!(shared(FileKind::Sigma, &text), text);
    assert_eq!(set(FileKind::Sigma, true, &[&text]), "# Left out: T needs an aggregation of Sigma 1.\n");
}

#[test]
fn a_set_renames_the_rules_in_a_correlations_condition() {
    let text = with_correlation("type: temporal, condition: t or not t");
    assert!(set(FileKind::Sigma, false, &[RULE, &text]).contains("condition: t_02020202 or not t_02020202}"));
}

fn correlation(name: &str, rules: &str) -> String {
    format!("---\ntitle: {name}\nname: {name}\ncorrelation: {{timespan: 5m, type: temporal, rules: [{rules}]}}\n")
}

#[test]
fn correlations_in_a_cycle_are_shared_but_not_served() {
    let correlations = [("a", "t, b"), ("b", "a"), ("user", "b"), ("outer", "inner, t, t"), ("inner", "t")];
    let text = format!("{RULE}{}", correlations.map(|(name, rules)| correlation(name, rules)).concat());
    assert_eq!(shared(FileKind::Sigma, &text), text);
    let set = set(FileKind::Sigma, false, &[&text]);
    for name in ["a", "b", "user"] {
        assert!(set.contains(&format!("# Left out: {name} does not load: its references lead to a cycle")), "{set}");
    }
    assert!(["T", "outer", "inner"].iter().all(|title| set.contains(&format!("title: {title}\n"))), "{set}");
}

#[test]
fn a_correlation_is_not_served_if_a_template_overrides_the_name_of_its_rule() {
    let (id, other_id) = ("0b7e4f0c-58d1-4c0e-9a55-0d6f6c1f2a01", "id: 0b7e4f0c-58d1-4c0e-9a55-0d6f6c1f2a02");
    let cases = [
        ("name: other", "t", false),
        ("name: null", "t", false),
        ("name: t\n---\naction: reset", "t", false),
        (other_id, id, false),
        (other_id, "t", true),
        ("name: other", id, true),
    ];
    for (template, reference, is_served) in cases {
        let text = format!("action: global\n{template}\n---\n{RULE}id: {id}\n{}", correlation("c", reference));
        let set = set(FileKind::Sigma, false, &[&text]);
        assert!(set.contains("title: T\n"), "{set}");
        assert_eq!(set.contains("title: c\n"), is_served, "{set}");
        assert_eq!(set.contains("# Left out: c does not load: an `action: global` template"), !is_served, "{set}");
    }
}
