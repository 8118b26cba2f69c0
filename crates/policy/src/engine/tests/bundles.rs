//! Which bundles load.

use super::*;

#[test]
fn an_overlay_can_only_tighten() {
    let permit = r#"@id("mine") @words("x") permit (principal, action == Action::"release", resource);"#;
    assert!(matches!(national(permit), Err(EngineError::Widens { .. })));
    assert!(matches!(overlay(Layer::Consortium, permit), Err(EngineError::Widens { .. })));
    let any = r#"@id("mine") @words("x") permit (principal, action, resource);"#;
    assert!(matches!(national(any), Err(EngineError::Widens { .. })));
    let lifts = r#"@id("mine") @words("x") forbid (principal, action == Action::"oblige", resource);"#;
    assert!(matches!(national(lifts), Err(EngineError::Widens { .. })));
    let tight = r#"@id("not-to-lu") @words("our law: not to LU")
        forbid (principal, action == Action::"release", resource) when { principal.country == "LU" };"#;
    let decision = release(&national(tight).unwrap(), &Marking::new(Tlp::Clear), hub(), situation());
    assert_eq!((decision.is_permit(), decision.words()), (false, "our law: not to LU"));
}

#[test]
fn a_source_has_the_default_that_the_consortium_agreed() {
    let agreed = r#"@id("feed") @words("the feed's terms") @tlp("GREEN")
        permit (principal == Source::"feed.example", action == Action::"label", resource);
        @id("all") @words("x") @tlp("AMBER") permit (principal, action == Action::"label", resource)
        when { principal != Source::"feed.example" && principal != Source::"secret.example" };"#;
    let engine = overlay(Layer::Consortium, agreed).unwrap();
    assert_eq!(engine.default_tlp("feed.example"), Tlp::Green);
    assert_eq!(engine.default_tlp("other.example"), Tlp::Amber);
    assert_eq!(engine.default_tlp("secret.example"), Tlp::AmberStrict);
    assert_eq!(engine.default_tlp(" "), Tlp::AmberStrict, "nobody says whose it is: a rule for all is not about it");
    assert_eq!(Engine::baseline().unwrap().default_tlp("feed.example"), Tlp::AmberStrict);
    let uuid = "5f1c2d8e-0d3c-4a3d-9f5e-1f0a2b3c4d5e";
    let engine = overlay(Layer::Consortium, &agreed.replace("feed.example", uuid)).unwrap();
    assert_eq!(engine.default_tlp(&uuid.to_uppercase()), Tlp::Green);
    let large = overlay(Layer::Consortium, &agreed.replace("feed.example", &uuid.to_uppercase()));
    assert!(matches!(large, Err(EngineError::Word { .. })), "no source is ever written so");
    assert!(matches!(national(agreed), Err(EngineError::Widens { .. })), "the consortium agrees, no hub alone");
    let clear = agreed.replace("GREEN", "CLEAR");
    assert!(matches!(overlay(Layer::Consortium, &clear), Err(EngineError::Annotation { .. })));
}

#[test]
fn a_bundle_for_an_older_schema_loads_while_its_policies_are_valid() {
    let rule =
        r#"@id("a") @words("x") forbid (principal, action == Action::"release", resource) when { context.only };"#;
    let older = PolicyBundle { schema: "entity Hub;".into(), ..PolicyBundle::overlay("t", 1, Layer::National, rule) };
    assert!(Engine::with_bundles(&[PolicyBundle::baseline(), older]).is_ok());
}

#[test]
fn a_comparison_that_never_holds_is_refused_with_what_would() {
    let check = |condition: &str, expected: &str| {
        let policy = format!(
            r#"@id("a") @words("x") forbid (principal, action == Action::"release", resource) when {{ {condition} }};"#
        );
        match national(&policy) {
            Err(EngineError::Word { attribute, word, .. }) => assert_eq!(format!("{attribute} {word}"), expected),
            other => assert_eq!(other.map(drop).map_err(|e| e.to_string()), Ok(()), "{condition}"),
        }
    };
    check(r#"resource.tlp == "AMBR""#, "resource.tlp AMBR");
    check(r#""TLP:RED" != resource.tlp"#, "resource.tlp TLP:RED");
    check(r#"["RED", "amber"].contains(resource.pap)"#, "resource.pap amber");
    check(r#"context.only && !(principal.country == "LUX")"#, "principal.country LUX");
    check(r#"principal.groups.contains("health")"#, "principal.groups health");
    check(r#"resource.victimSectors.contains("helth")"#, "resource.victimSectors helth");
    check(r#"principal == Hub::"lu.hub.example""#, "Hub lu.hub.example");
    check(r#"principal == Hub::"02020202020202020202020202020202""#, "");
    check(r#"resource.held == "" && principal.roles.contains("anything")"#, "");
}

#[test]
fn no_bundle_stands_between_an_owner_and_its_withdrawal() {
    let keep = r#"@id("keep") @words("x") forbid (principal, action == Action::"withdraw", resource);"#;
    for layer in [Layer::Consortium, Layer::National] {
        assert!(matches!(overlay(layer, keep), Err(EngineError::Withdrawal { .. })));
    }
}

#[test]
fn bad_bundles_are_refused_by_name() {
    let text = |policies: &str| matches!(national(policies), Err(EngineError::Text { .. }));
    assert!(text("permit (principal"), "syntax");
    assert!(
        text(
            r#"@id("a") @words("x") forbid (principal, action == Action::"release", resource) when { resource.colour == "RED" };"#
        ),
        "unknown attribute"
    );
    assert!(
        text(r#"@id("a") @words("x") forbid (principal == ?principal, action == Action::"release", resource);"#),
        "template"
    );
    let annotation = |policies: &str| matches!(national(policies), Err(EngineError::Annotation { .. }));
    let forbid = r#"forbid (principal, action == Action::"release", resource) when { context.only };"#;
    assert!(annotation(&format!("@words(\"x\") {forbid}")), "no id");
    assert!(annotation(&format!("@id(\"A b\") @words(\"x\") {forbid}")), "id with capitals");
    assert!(annotation(&format!("@id(\"a\") {forbid}")), "no words");
    assert!(annotation(&format!("@id(\"a\") @words(\"x\") @rank(\"high\") {forbid}")), "rank");
    assert!(annotation(&format!("@id(\"a\") @words(\"x\") {forbid}").repeat(2)), "id used twice");
    assert!(
        annotation(&format!("@id(\"a\") @words(\"x\") @obligation(\"strip-attribution\") {forbid}")),
        "obligation on a forbid"
    );
    let oblige = r#"@words("x") permit (principal, action == Action::"oblige", resource);"#;
    assert!(annotation(&format!("@id(\"a\") @obligation(\"wash\") {oblige}")), "unknown obligation");
    assert!(annotation(&format!("@id(\"a\") {oblige}")), "oblige without an obligation");
    let base = PolicyBundle::baseline;
    let own = PolicyBundle { policies: "permit (principal, action, resource);".into(), ..base() };
    assert!(matches!(Engine::with_bundles(&[own]), Err(EngineError::Baseline)));
    let nat = || PolicyBundle::overlay("t", 1, Layer::National, "");
    let con = || PolicyBundle::overlay("t", 1, Layer::Consortium, "");
    for bundles in [vec![], vec![nat()], vec![base(), base()], vec![base(), nat(), con()], vec![base(), nat(), nat()]] {
        assert!(matches!(Engine::with_bundles(&bundles), Err(EngineError::Layers)));
    }
    assert!(Engine::with_bundles(&[base(), con(), nat()]).is_ok());
}

/// The consortium agrees on a rule with a name that a state has used for years.
#[test]
fn no_layer_takes_a_name_away_from_those_above() {
    let forbid = |tlp: &str| {
        format!(
            r#"@id("tlp-red") @words("{tlp}") forbid (principal, action == Action::"release", resource) when {{ resource.tlp == "{tlp}" }};"#
        )
    };
    let bundle = |layer, tlp| PolicyBundle::overlay("test", 1, layer, &forbid(tlp));
    let layers = [PolicyBundle::baseline(), bundle(Layer::Consortium, "CLEAR"), bundle(Layer::National, "GREEN")];
    let engine = Engine::with_bundles(&layers).unwrap();
    let rule = |tlp| release(&engine, &Marking::new(tlp), hub(), situation()).rule().unwrap().id.clone();
    assert_eq!([rule(Tlp::Clear), rule(Tlp::Green)], ["consortium/tlp-red", "national/tlp-red"]);
}

#[test]
fn a_rule_that_can_never_apply_is_refused() {
    let refused = |policy: &str| {
        let error = national(&format!(r#"@id("a") @words("x") {policy};"#)).map(drop).unwrap_err();
        assert!(matches!(error, EngineError::Text { .. }), "{error}");
    };
    refused(r#"forbid (principal is Client, action == Action::"release", resource)"#);
    refused(r#"forbid (principal, action == Action::"release", resource) when { principal is Client }"#);
}

/// Any policy that loads must evaluate on half the usual stack. Deeper policies are rejected before parsing.
#[test]
fn policies_are_too_deep_before_a_stack_is_too_small() {
    let rule = |condition: &str| {
        format!(
            r#"@id("deep") @words("x") forbid (principal, action == Action::"release", resource) when {{ {condition} }};"#
        )
    };
    let sum = |terms: usize| rule(&format!("context.now{} > 5", " + 1".repeat(terms)));
    let choice = |count: usize| rule(&format!("{}context.now > 5", "if false then false else ".repeat(count)));
    let brackets = |count: usize| rule(&format!("{}context.now > 5{}", "(".repeat(count), ")".repeat(count)));
    // Two annotations, the scope with its `==`, the condition's own bracket, `.` and `>`.
    let room = crate::statement::OPERATORS_MAX - 7;
    for make in [&sum as &dyn Fn(usize) -> String, &choice, &brackets] {
        for too_many in [room + 1, 20_000] {
            assert!(matches!(national(&make(too_many)), Err(EngineError::Text { .. })));
        }
        let engine = national(&make(room)).unwrap();
        let decide = || release(&engine, &Marking::new(Tlp::Green), hub(), situation()).words().to_owned();
        let small = std::thread::Builder::new().stack_size(1 << 20);
        let words = std::thread::scope(|scope| small.spawn_scoped(scope, decide).unwrap().join().unwrap());
        assert_eq!(words, "x");
    }
    assert!(matches!(national(&"// nothing\n".repeat(100_000)), Err(EngineError::Text { .. })), "more than a bundle");
}
