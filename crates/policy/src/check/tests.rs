use super::*;

/// A rule with this condition and valid annotations, whose leaks are meant.
fn rule(id: &str, condition: &str) -> String {
    format!(
        "@id(\"{id}\") @except(\"stricter, exits\")\n@words(\"x\")\nforbid (principal, action == Action::\"release\", resource)\nwhen {{ {condition} }};\n"
    )
}

fn checked(text: &str) -> PolicyCheckReport {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("a.cedar");
    std::fs::write(&path, text).unwrap();
    check(&PolicySourceText::read(&path).unwrap(), Layer::National, &[PolicyBundle::baseline()]).unwrap()
}

/// `line:column message` of each finding.
fn found(text: &str) -> Vec<String> {
    let findings = checked(text).findings;
    findings.iter().map(|f| format!("{}:{} {}", f.place.line, f.place.column, f.message)).collect()
}

#[test]
fn every_fault_is_told_with_its_place() {
    let text = [
        "forbid (principal, action == Action::\"release\", resource);\n", // line 1
        &rule("first", "resource.colour == \"RED\""),                     // 2 to 5
        &rule("second", "principal.country == \"Lu\""),                   // 6 to 9
        &rule("third", "resource.tlp == \"RED\"").replace("forbid", "permit"), // 10 to 13
        "@id(\"fourth\")\n@words(\"x\")\nforbid (principal, action == Action::\"release\" resource);\n",
    ]
    .concat();
    let found = found(&text);
    let starts = [
        "1:1 `@id` is missing",
        "5:",
        "9:29 invalid value \"Lu\" for `principal.country`",
        "12:1 this layer may only restrict",
        "16:",
    ];
    assert_eq!(found.len(), starts.len(), "{found:#?}");
    assert!(found.iter().zip(starts).all(|(found, start)| found.starts_with(start)), "{found:#?}");
    assert!(checked(&text).findings.iter().all(|finding| !finding.hint.is_empty() && !finding.place.source.is_empty()));
}

#[test]
fn what_passes_loads_and_what_does_not_load_does_not_pass() {
    let engine = |text: &str| {
        let bundle = PolicyBundle::overlay("x", 1, Layer::National, text);
        crate::Engine::with_bundles(&[PolicyBundle::baseline(), bundle])
    };
    let fine = rule("not-to-lu", "principal.country == \"LU\"");
    let checked_fine = checked(&fine);
    assert!(checked_fine.findings.is_empty() && engine(&fine).is_ok());
    assert_eq!(checked_fine.rules.iter().map(|rule| rule.id.as_str()).collect::<Vec<_>>(), ["not-to-lu"]);

    let load_error = |broken: String| {
        assert!(!checked(&broken).is_ok(), "{broken}");
        engine(&broken).unwrap_err()
    };
    let without_words = load_error(fine.replace("@words(\"x\")", ""));
    assert!(matches!(without_words, EngineError::Annotation { fault: RuleAnnotationError::Words, .. }));
    assert!(matches!(load_error(fine.repeat(2)), EngineError::Annotation { fault: RuleAnnotationError::IdTwice, .. }));
    // `oblige` also applies to clients, which have no country.
    assert!(matches!(load_error(fine.replace("release", "oblige")), EngineError::Text { .. }));
    assert!(matches!(load_error(fine.replace(';', "")), EngineError::Text { .. }));
}

#[test]
fn rules_that_change_nothing_are_warned_of() {
    let check = |text: &str, expected: &str| {
        let found = found(text);
        assert!(found.len() == 1 && found[0].contains(expected), "{expected}: {found:?}");
        assert!(checked(text).is_ok());
    };
    check(&rule("a", "resource.tlp == \"RED\" && resource.tlp == \"AMBER\""), "never applies");
    check(&rule("a", "resource.exercise && !resource.exercise"), "never applies");
    check(
        &rule("a", "resource.embargoed && principal.country == \"LU\""),
        "baseline rule `embargo` applies whenever it does",
    );
    let two = rule("a", "resource.tlp != \"RED\" && resource.exercise") + &rule("b", "!(resource.tlp == \"RED\")");
    check(&two, "`b` applies whenever it does");
    let same = rule("a", "resource.exercise") + &rule("b", "resource.exercise");
    check(&same, "`a` applies whenever it does");
    assert!(found(&rule("a", "resource.exercise && principal.country == \"LU\"")).is_empty());
}

/// A warning tells people to leave a rule out, so it has to be true of everything that a rule does.
#[test]
fn a_rule_that_says_something_else_is_not_needless() {
    let labels = r#"@id("all") @words("x") @tlp("GREEN") permit (principal, action == Action::"label", resource);
        @id("one") @words("x") @tlp("RED") permit (principal == Source::"feed", action == Action::"label", resource);"#;
    let checked = |text: &str, layer| {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("rules.cedar"), text).unwrap();
        let source = PolicySourceText::read(directory.path()).unwrap();
        check(&source, layer, &[PolicyBundle::baseline()]).unwrap().findings
    };
    assert_eq!(checked(labels, Layer::Consortium), []);
    assert_eq!(checked(&labels.replace("RED", "GREEN"), Layer::Consortium).len(), 1);
    // The baseline holds such an object for review; this rule rejects it outright.
    let refuse = r#"@id("no-red") @words("x") @rank("1") forbid (principal, action == Action::"admit", resource)
        when { resource.tlp == "RED" && !context.direct };"#;
    assert_eq!(checked(refuse, Layer::National), []);
}

#[test]
fn known_values_are_those_that_inputs_have() {
    let value = |condition: &str| found(&rule("a", condition)).len();
    assert_eq!(value("resource.tlp == \"TLP:RED\""), 1);
    assert_eq!(value("[\"EE\", \"lu\"].contains(principal.country)"), 1);
    assert_eq!(value("principal.groups.contains(\"energy\")"), 1);
    assert_eq!(
        value("resource.role == \"victim\" && resource.purposes.contains(\"anything\")"),
        0,
        "free text is free"
    );
}
