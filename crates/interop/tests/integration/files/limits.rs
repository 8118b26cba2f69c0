//! Files that are built to exhaust the stack, the memory or the processor.

use cresset_interop::files::{FileKind, RuleSet};
use cresset_protocol::ids::ObjectUuid;
use cresset_test_support::growth::assert_linear;

use super::{complaints, received};

fn yara(condition: &str) -> String {
    format!("rule a {{ strings: $_a = \"a\" condition: {condition} }}")
}

fn sigma(selection: &str) -> String {
    format!("title: T\nlogsource: {{product: p}}\ndetection:\n  condition: s\n  s: {selection}\n")
}

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    [open.repeat(depth), inner.to_owned(), close.repeat(depth)].concat()
}

/// A quarter of a thread's usual stack, because unoptimised code needs more than this build does.
fn on_small_stack(work: impl FnOnce() + Send + 'static) {
    std::thread::Builder::new().stack_size(512 << 10).spawn(work).unwrap().join().unwrap();
}

fn hostile() -> Vec<(FileKind, String, &'static str)> {
    const MANY: usize = 20_000;
    let chains = ["not ", "defined ", "-", "~", "1+", "1==", "1<", "1contains ", "/a/startswith", "and + ", "or == "];
    let mut files = Vec::from_iter(chains.map(|link| (yara(&nested(link, "1", "", MANY)), "operators in a row")));
    files.extend([
        (yara(&nested("(", "1", &format!("{})", "+1".repeat(3_000)), 20)), "operators in a row"),
        (yara(&nested("(", "1", ")", MANY)), "nested brackets"),
        (yara(&nested("uint8(", "1", ")", MANY)), "nested brackets"),
        (yara(&nested("a[", "1", "]", MANY)), "nested brackets"),
        (yara(&nested("for any i in ((", "1", ")..1) : (true)", 11)), "nested ranges"),
        (yara(&nested("$_a at ", "1", "", MANY)), "operators in a row"),
        (yara(&format!("\"a\" matches /{}/", nested("(", "a", ")", MANY))), "too many imbricated groups"),
        (
            yara("true").replace("\"a\"", &format!("{{ 00 {} }}", nested("( 00 | ", "00", " )", MANY))),
            "too many imbricated groups",
        ),
        (yara(&"true or ".repeat(300_000)), "more than 2 MiB"),
    ]);
    let aliases: String = (1..40).map(|n| format!("\n  a{n}: &a{n} [*a{0}, *a{0}]", n - 1)).collect();
    let deep: String =
        (1..40).map(|n| format!("\n  a{n}: &a{n} {}", nested("[", &format!("*a{}", n - 1), "]", 9))).collect();
    let rules = [
        (sigma(&format!("[{}]", "a,".repeat(3 << 20))), "more than 2 MiB"),
        (sigma(&format!("[{}]", "a,".repeat(900_000))), "lines and commas"),
        (sigma(&nested("[", "a", "]", 200)), "nested deeper than 64"),
        (sigma(&nested("{a: ", "a", "}", MANY)), "invalid YAML"),
        (sigma(&format!("\n    {}a", "- ".repeat(MANY))), "nested deeper than 64"),
        (sigma(&format!("\n    {}a", "? ".repeat(MANY))), "nested deeper than 64"),
        (sigma(&format!("&a0 a{aliases}")), "aliases copy more than 10000 values"),
        (sigma(&format!("[&a {}, {}]", "a".repeat(1 << 20), "*a, ".repeat(40))), "expand to more than 32 MiB"),
        (sigma(&format!("&a0 a{deep}")), "nested deeper than 64"),
        (sigma("&a [*a]"), "invalid YAML"),
        (sigma("a").replace(": s\n", &format!(": {}\n", nested("(", "s", ")", 5_000))), "nested deeper than 16"),
        (sigma("a").replace(": s\n", &format!(": {}\n", nested("not ", "s", "", 4_000))), "nested deeper than 16"),
        (sigma(&format!("{{a|re: '{}'}}", nested("(", "a", ")", 200))), "nested too deeply"),
        (sigma(&format!("a{}", "\n---".repeat(200_000))), "more than 100000 rules"),
    ];
    let yara = files.into_iter().map(|(text, cause)| (FileKind::Yara, text, cause));
    yara.chain(rules.map(|(text, cause)| (FileKind::Sigma, text, cause))).collect()
}

#[test]
fn a_rule_at_the_limits_is_accepted() {
    on_small_stack(|| {
        let conditions = [
            nested("not ", "true", "", 4_000),
            nested("1+", "1", "", 4_000),
            nested("(", "true", ")", 24),
            nested("1 | 1 ^ 1 & 1 << 1 + 1 * -uint8(", "1", ")", 22),
            nested("for any of them : (", "true", ")", 24),
            nested("for any i in (0..1) : (", "true", ")", 12),
            nested("uint8(0) == 1 or ", "true", "", 20_000),
        ];
        for text in conditions.map(|condition| yara(&condition)).into_iter().chain([sigma(&nested("[", "a", "]", 60))])
        {
            // Scanners have lower limits for some of them.
            let complaints = complaints(&text);
            assert!(complaints.is_empty() || complaints.starts_with("rule `a` is shared"), "{complaints}");
        }
    });
}

#[test]
fn invalid_rules_cost_no_more_than_their_size() {
    assert_linear("invalid YARA rules", 6_400, |rules| {
        let text = yara("true") + &"\nrule b { condition: }".repeat(rules);
        assert!(complaints(&text).contains(&format!("{} further invalid rules", rules - 20)));
    });
}

#[test]
fn clashing_names_cost_no_more_than_their_number() {
    // Names that differ only where the suffix goes have the same alternatives.
    let stem = "n".repeat(120);
    assert_linear("clashing rule names", 6_400, |rules| {
        let rule = |number: usize| format!("rule {stem}{number} {{ condition: true }}\n");
        let text: String = (0..rules).map(rule).collect();
        let mut set = RuleSet::new(FileKind::Yara, false);
        set.add(ObjectUuid([1; 16]), "AT", &received(FileKind::Yara, "text", &text));
        let second = set.add(ObjectUuid([2; 16]), "AT", &received(FileKind::Yara, "text", &(text + "\n")));
        assert!(second.contains(&format!("_{:08x} {{", 0x0202_0202 + rules - 1)) && !second.contains("Left out"));
    });
}

mod slow {
    use super::*;

    #[test]
    fn a_hostile_rule_is_refused_at_intake_and_left_out_of_sets() {
        on_small_stack(|| {
            for (kind, text, cause) in hostile() {
                let error = complaints(&text);
                let start = &text[..text.len().min(90)];
                assert!(error.contains(cause), "{start}: {error}");
                let is_comment = |line: &str| line.is_empty() || line.starts_with(['#', '/']);
                let set = RuleSet::new(kind, true).add(ObjectUuid([1; 16]), "AT", &received(kind, "text", &text));
                assert!(set.contains("Left out") && set.lines().all(is_comment), "{start}");
            }
        });
    }
}
