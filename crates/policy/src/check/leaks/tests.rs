use crate::check::{PolicyCheckReport, check};
use crate::sharing::compile;
use crate::{Layer, PolicyBundle, PolicySourceText};

const RELEASE: &str = r#"principal, action == Action::"release""#;
const READ: &str = r#"principal, action in [Action::"serve", Action::"export"]"#;
const AMBER_OR_STRICTER: &str = r#"["AMBER", "AMBER+STRICT", "RED"].contains(resource.tlp)"#;
const FAR: &str = r#"!["LU", "DE"].contains(principal.country)"#;

fn forbid(id: &str, scope: &str, condition: &str) -> String {
    format!("@id(\"{id}\") @words(\"x\") forbid ({scope}, resource) when {{ {condition} }};\n")
}

fn except(words: &str, rule: &str) -> String {
    format!("@except(\"{words}\") {rule}")
}

fn checked(text: &str) -> PolicyCheckReport {
    check(&PolicySourceText::from_text(text), Layer::National, &[PolicyBundle::baseline()]).unwrap()
}

#[track_caller]
fn assert_finds(text: &str, expected: &[&str]) {
    let found = Vec::from_iter(checked(text).findings.into_iter().map(|finding| finding.message));
    assert_eq!(found, expected, "{text}");
}

#[test]
fn a_rule_about_one_label_and_one_exit_leaks_twice() {
    let rule = forbid("near", RELEASE, &format!(r#"resource.tlp == "AMBER" && {FAR}"#));
    let stricter = "a stricter label passes where `near` stops TLP:AMBER: TLP:AMBER+STRICT goes to other hubs";
    let exits = "what `near` keeps from other hubs leaves by bridges, constituents, notify, misp-servers, assistants, \
                 matching: TLP:AMBER goes to bridges";

    assert!(!checked(&rule).is_ok());
    assert_finds(&rule, &[stricter, exits]);
    assert_finds(&except("exits", &rule), &[stricter]);
    assert_finds(&except("stricter", &rule), &[exits]);
    assert_finds(&except("stricter, exits", &rule), &[]);
    assert_finds(
        &except("stricter, bridges, constituents, misp-servers, assistants, matching", &rule),
        &["what `near` keeps from other hubs leaves by notify: TLP:AMBER goes to notify"],
    );
    assert_finds(&except("stricter, exits, mail", &rule), &[r#"invalid value "mail" for `@except`"#]);
}

#[test]
fn the_example_has_the_values_that_it_takes() {
    let condition =
        r#"resource.tlp == "GREEN" && principal.country == "EE" && resource.victimSectors.contains("energy")"#;
    assert_finds(
        &forbid("a", RELEASE, condition),
        &[
            r#"a stricter label passes where `a` stops TLP:GREEN: TLP:AMBER goes to other hubs with principal.country = "EE", resource.victimSectors = ["energy"]"#,
        ],
    );
}

#[test]
fn to_exclude_one_country_or_history_keeps_nothing_from_hubs() {
    assert_finds(&forbid("a", RELEASE, r#"principal.country == "EE""#), &[]);
    assert_finds(&forbid("a", RELEASE, r#"context.history && resource.tlp != "CLEAR""#), &[]);
}

#[test]
fn an_assistant_never_gets_more_than_amber() {
    let rule = |surface: &str| {
        let condition = format!(r#"context.surface == "{surface}" && resource.tlp == "AMBER""#);
        forbid("a", r#"principal, action == Action::"export""#, &condition)
    };
    assert_finds(&rule("assistant"), &[]);
    assert_finds(
        &rule("notify"),
        &["a stricter label passes where `a` stops TLP:AMBER: TLP:AMBER+STRICT goes to notify"],
    );
}

#[test]
fn another_rule_closes_a_gap_only_where_it_applies() {
    let hubs = forbid("hubs", RELEASE, AMBER_OR_STRICTER);
    assert_finds(&(hubs.clone() + &forbid("readers", READ, AMBER_OR_STRICTER)), &[]);

    let with_hole = format!(r#"{AMBER_OR_STRICTER} && !(principal has sector && principal.sector == "health")"#);
    let found = checked(&(hubs + &forbid("readers", READ, &with_hole))).findings;
    assert!(found.len() == 1 && found[0].message.ends_with(r#"with principal.sector = "health""#), "{found:?}");
}

#[test]
fn a_bridge_in_a_permitted_country_is_an_exit() {
    let rules =
        forbid("near", RELEASE, &format!("{AMBER_OR_STRICTER} && {FAR}")) + &forbid("readers", READ, AMBER_OR_STRICTER);
    assert_finds(
        &rules,
        &[
            r#"what `near` keeps from other hubs leaves by bridges: TLP:AMBER goes to bridges with principal.country = "DE""#,
        ],
    );
}

#[test]
fn a_stricter_label_needs_the_second_person_too() {
    let rule = |condition: &str| {
        format!(
            r#"@id("two") @words("x") @obligation("second-person")
            permit (principal is Hub, action == Action::"oblige", resource) when {{ {condition} }};"#
        )
    };
    assert_finds(&rule(AMBER_OR_STRICTER), &[]);
    assert_finds(&rule(r#"resource.victimSectors.contains("energy")"#), &[]);
    assert_finds(
        &rule(r#"resource.tlp like "AMBER*""#),
        &["a stricter label passes where `two` stops TLP:AMBER: TLP:RED goes to other hubs"],
    );
}

#[test]
fn a_rule_that_no_reader_meets_is_a_warning() {
    let constituents = r#"principal.kind == "constituent""#;
    let rule = forbid("a", r#"principal, action == Action::"serve""#, constituents);
    assert_finds(&rule, &["this rule stops nothing: no reader is asked in this way"]);
    assert!(checked(&rule).is_ok());

    assert_finds(&forbid("a", READ, constituents), &[]);
    assert_finds(&forbid("a", r#"principal, action == Action::"export""#, r#"context.surface like "ids*""#), &[]);
}

#[test]
fn a_rule_that_reads_the_clock_is_named() {
    let report = checked(&forbid("night", RELEASE, "context.now > 1900000000"));
    let named = Vec::from_iter(report.uncovered.iter().map(|one| (one.rule.as_str(), one.reason.as_str())));
    assert_eq!(named, [("night", "it depends on context.now")]);
    assert!(report.is_ok());
}

#[test]
fn a_table_says_what_it_closes_and_closes_the_gaps_of_a_rule() {
    let table = r#"
        [[share]]
        id = "neighbours"
        to = ["LU"]
        [[limit]]
        id = "amber-near"
        at_least = "amber"
        only_to = ["LU", "DE", "constituents", "misp-servers"]
        [[limit]]
        id = "energy"
        sector = ["energy"]
        second_person = true
    "#;
    let table = compile(table).unwrap();
    let report = checked(&table);
    assert_eq!((report.written, report.findings.len(), report.limits.len()), (3, 0, 1));
    assert_eq!(report.limits[0].closes, ["other hubs", "bridges", "notify", "assistants", "matching", "public"]);

    let rule = forbid("near", RELEASE, &format!(r#"resource.tlp == "AMBER" && {FAR}"#));
    assert_finds(
        &(rule + &table),
        &["what `near` keeps from other hubs leaves by constituents, misp-servers: TLP:AMBER goes to constituents"],
    );
}

#[test]
fn many_rules_are_all_covered() {
    let rule = |number: u32| {
        let condition = format!(r#"resource.purposes.contains("purpose-{number}")"#);
        forbid(&format!("hubs-{number}"), RELEASE, &condition) + &forbid(&format!("readers-{number}"), READ, &condition)
    };
    let report = checked(&String::from_iter((0..20).map(rule)));
    assert_eq!((report.written, report.findings, report.uncovered), (40, vec![], vec![]));
}
