//! Decisions on release, admission, withdrawal and relay.

use super::*;

impl DecisionInput {
    /// The input for a hub's request to withdraw an object. `situation` says whether that hub owns the object.
    fn withdraw(marking: MarkingClass, by: HubPrincipal, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Withdraw, marking, principal: Principal::Hub(by), situation }
    }
}

#[test]
fn each_reason_to_hold_has_its_rule() {
    let engine = Engine::baseline().unwrap();
    let green = || Marking::new(Tlp::Green);
    let check = |marking: Marking, hub: HubPrincipal, expected: &str| {
        let decision = release(&engine, &marking, hub, situation());
        assert!(!decision.is_permit(), "{expected}");
        assert_eq!(decision.rule().unwrap().id, expected);
    };
    let role = |role| stated(HandlingRules { identifier_role: Some(role), ..HandlingRules::new(Tlp::Green) });
    check(role(IdentifierRole::Victim), named(), "victim-stays-national");
    check(role(IdentifierRole::Bystander), named(), "bystander-stays-national");
    check(role(IdentifierRole::Unknown), named(), "unknown-role-review");
    check(Marking::held(HeldReason::UnknownRole), named(), "unknown-role-review");
    check(Marking::held(HeldReason::UnknownLabel), named(), "unknown-label");
    check(Marking::held(HeldReason::LookAlikeLabel), named(), "look-alike-label");
    check(Marking::held(HeldReason::Classified), named(), "classified");
    check(
        stated(HandlingRules { classifications: BTreeSet::from(["x".into()]), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "classified",
    );
    check(
        stated(HandlingRules { not_before: Some(UnixSeconds(NOW.0 + 1)), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "embargo",
    );
    check(stated(HandlingRules { destroy_by: Some(NOW), ..HandlingRules::new(Tlp::Green) }), named(), "expired");
    check(stated(HandlingRules { exercise: true, ..HandlingRules::new(Tlp::Green) }), named(), "exercise-mixed");
    check(
        stated(HandlingRules { groups: Some(BTreeSet::from([GROUP])), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "outside-group",
    );
    check(
        stated(HandlingRules { groups: Some(BTreeSet::new()), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "outside-group",
    );
    let lu = BTreeSet::from([country("LU")]);
    check(
        stated(HandlingRules { not_releasable_to: lu.clone(), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "not-releasable-to-country",
    );
    let ee = BTreeSet::from([country("EE")]);
    check(
        stated(HandlingRules { releasable_to: Some(ee), ..HandlingRules::new(Tlp::Green) }),
        named(),
        "releasable-elsewhere-only",
    );
    let us = BTreeSet::from([HubId([2; 16])]);
    check(
        stated(HandlingRules { not_releasable_to_hubs: us, ..HandlingRules::new(Tlp::Green) }),
        named(),
        "not-releasable-to-hub",
    );
    for status in [HubStatus::Suspended, HubStatus::Removed, HubStatus::Left] {
        check(green(), HubPrincipal { status, ..named() }, "not-active");
    }
    let fine = stated(HandlingRules {
        releasable_to: Some(lu),
        not_before: Some(NOW),
        destroy_by: Some(UnixSeconds(NOW.0 + 1)),
        ..HandlingRules::new(Tlp::Green)
    });
    assert!(release(&engine, &fine, hub(), situation()).is_permit());
}

#[test]
fn a_victim_may_go_to_a_hub_of_the_same_country() {
    let engine = Engine::baseline().unwrap();
    let victim =
        stated(HandlingRules { identifier_role: Some(IdentifierRole::Victim), ..HandlingRules::new(Tlp::Green) });
    let neighbour = HubPrincipal { country: country("AT"), ..hub() };
    assert!(release(&engine, &victim, neighbour, situation()).is_permit());
}

#[test]
fn a_sharing_group_addresses_amber_and_nothing_stricter() {
    let engine = Engine::baseline().unwrap();
    let member = HubPrincipal { groups: BTreeSet::from([GROUP]), ..hub() };
    let of_group = |tlp| stated(HandlingRules { groups: Some(BTreeSet::from([GROUP])), ..HandlingRules::new(tlp) });
    assert!(release(&engine, &of_group(Tlp::Amber), member.clone(), situation()).is_permit());
    for tlp in [Tlp::AmberStrict, Tlp::Red] {
        assert!(!release(&engine, &of_group(tlp), member.clone(), situation()).is_permit(), "{tlp}");
    }
    let only = DecisionContext { only: true, ..situation() };
    assert!(!release(&engine, &of_group(Tlp::Amber), member, only).is_permit());
}

#[test]
fn a_group_that_refuses_keys_in_software_says_so() {
    let engine = Engine::baseline().unwrap();
    let refused = |named| HubPrincipal { refused_by: BTreeSet::from([GROUP]), named, ..hub() };
    let of_group = |tlp| stated(HandlingRules { groups: Some(BTreeSet::from([GROUP])), ..HandlingRules::new(tlp) });
    let to_group = |only| DecisionContext { addressed_groups: BTreeSet::from([GROUP]), only, ..situation() };
    let check = |marking: &Marking, hub: HubPrincipal, situation: DecisionContext| {
        let decision = release(&engine, marking, hub, situation);
        assert!(!decision.is_permit(), "{marking:?}");
        assert_eq!(decision.rule().unwrap().id, "group-refuses-software-keys", "{marking:?}");
    };
    for tlp in [Tlp::Clear, Tlp::Green, Tlp::Amber, Tlp::AmberStrict, Tlp::Red] {
        check(&of_group(tlp), refused(true), situation());
    }
    check(&Marking::new(Tlp::Amber), refused(false), to_group(false));
    check(&Marking::new(Tlp::AmberStrict), refused(false), to_group(false));
    check(&Marking::new(Tlp::Green), refused(false), to_group(true));
    // A group's exclusion does not affect content sent to all hubs, or to the hub by name.
    assert!(release(&engine, &Marking::new(Tlp::Green), refused(false), to_group(false)).is_permit());
    assert!(release(&engine, &Marking::new(Tlp::Amber), refused(true), to_group(false)).is_permit());
}

#[test]
fn attribution_is_an_obligation_of_what_goes_and_of_nothing_else() {
    let engine = Engine::baseline().unwrap();
    let quiet = |tlp| stated(HandlingRules { strip_attribution: true, ..HandlingRules::new(tlp) });
    let goes = release(&engine, &quiet(Tlp::Green), hub(), situation());
    assert!(goes.is_permit());
    assert_eq!(goes.obligations, BTreeSet::from([Obligation::StripAttribution]));
    let held = release(&engine, &quiet(Tlp::Red), hub(), situation());
    assert!(!held.is_permit() && held.obligations.is_empty());
}

#[test]
fn admission_holds_what_should_not_have_come() {
    let engine = Engine::baseline().unwrap();
    let ask = |marking: &Marking, from: HubPrincipal, situation: DecisionContext| {
        let decision = engine.decide(&DecisionInput::admit(MarkingClass::from(marking), from, situation));
        (decision.is_permit(), decision.rule().unwrap().id.clone())
    };
    let no = |rule: &str| (false, rule.to_owned());
    let green = Marking::new(Tlp::Green);
    assert!(ask(&green, hub(), situation()).0);
    assert_eq!(
        ask(&green, HubPrincipal { status: HubStatus::Suspended, ..hub() }, situation()),
        no("admit-not-active")
    );
    assert_eq!(ask(&Marking::new(Tlp::Red), hub(), situation()), no("admit-red-direct"));
    assert!(ask(&Marking::new(Tlp::Red), hub(), situation().with_direct_delivery(true)).0);
    assert_eq!(
        ask(
            &stated(HandlingRules { classifications: BTreeSet::from(["x".into()]), ..HandlingRules::new(Tlp::Green) }),
            hub(),
            situation()
        ),
        no("admit-classified")
    );
    let not_us =
        stated(HandlingRules { not_releasable_to: BTreeSet::from([country("AT")]), ..HandlingRules::new(Tlp::Green) });
    assert_eq!(ask(&not_us, hub(), situation()), no("admit-not-for-us"));
    let grouped = stated(HandlingRules { groups: Some(BTreeSet::from([GROUP])), ..HandlingRules::new(Tlp::Green) });
    assert_eq!(ask(&grouped, hub(), situation()), no("admit-outside-group"));
    assert!(ask(&grouped, hub(), DecisionContext { own_groups: BTreeSet::from([GROUP]), ..situation() }).0);
    assert_eq!(
        ask(&stated(HandlingRules { destroy_by: Some(NOW), ..HandlingRules::new(Tlp::Green) }), hub(), situation()),
        no("admit-expired")
    );
}

#[test]
fn only_the_owner_withdraws() {
    let engine = Engine::baseline().unwrap();
    let ask = |owner| {
        let input = DecisionInput::withdraw(
            MarkingClass::from(&Marking::new(Tlp::Green)),
            hub(),
            DecisionContext { owner, ..situation() },
        );
        engine.decide(&input).is_permit()
    };
    assert!(ask(true) && !ask(false));
}

#[test]
fn ciphertext_stays_in_the_eea_unless_the_consortium_agrees_otherwise() {
    let widened = r#"@id("relay-all-clear") @words("TLP:CLEAR may be carried by every member")
        permit (principal, action == Action::"relay", resource) when { resource.tlp == "CLEAR" };"#;
    let plain = Engine::baseline().unwrap();
    let wide = overlay(Layer::Consortium, widened).unwrap();
    let check = |engine: &Engine, tlp, expected| {
        assert_eq!(engine.relay(&MarkingClass::from(&Marking::new(tlp)), &situation()), expected, "{tlp}");
    };
    for tlp in Tlp::ALL {
        check(&plain, tlp, if tlp == Tlp::Red { CarrierScope::Nobody } else { CarrierScope::Eea });
    }
    check(&wide, Tlp::Clear, CarrierScope::All);
    check(&wide, Tlp::Green, CarrierScope::Eea);
    check(&wide, Tlp::Red, CarrierScope::Nobody);
    assert!(matches!(national(widened), Err(EngineError::Widens { .. })));
}

#[test]
fn a_contribution_tier_never_withholds_what_every_member_is_owed() {
    let tier = r#"@id("tier") @words("contributors first")
        forbid (principal, action == Action::"release", resource) when { principal.contribution < 2 };"#;
    let engine = overlay(Layer::Consortium, tier).unwrap();
    let low = HubPrincipal { roles: BTreeSet::from(["contribution-1".to_owned()]), ..named() };
    let ask = |marking: MarkingClass, lane, hub: &HubPrincipal| {
        engine
            .decide(&DecisionInput::release(marking, hub.clone(), DecisionContext { lane, ..situation() }))
            .is_permit()
    };
    let amber = || MarkingClass::from(&Marking::new(Tlp::Amber));
    assert!(!ask(amber(), Lane::Normal, &low) && ask(amber(), Lane::Normal, &named()));
    assert!(ask(amber(), Lane::Urgent, &low), "alerts");
    assert!(ask(MarkingClass::from(&Marking::new(Tlp::Green)), Lane::Normal, &low));
    let victims =
        |code| DetectorFindings { victim_countries: BTreeSet::from([country(code)]), ..DetectorFindings::default() };
    assert!(ask(MarkingClass { findings: victims("LU"), ..amber() }, Lane::Normal, &low), "a victim in its country");
    assert!(!ask(MarkingClass { findings: victims("FI"), ..amber() }, Lane::Normal, &low));
    let by_role = r#"@id("tier") @words("x") forbid (principal, action == Action::"release", resource)
        when { principal.roles.contains("contribution-1") };"#;
    assert!(
        release(&overlay(Layer::Consortium, by_role).unwrap(), &Marking::new(Tlp::Green), low, situation()).is_permit()
    );
}

#[test]
fn raw_telemetry_and_notifications_stay_national_unless_somebody_is_named() {
    let engine = Engine::baseline().unwrap();
    for (kind, rule) in [
        (ObjectKind::Telemetry, "telemetry-stays-national"),
        (ObjectKind::VictimNotification, "notification-stays-national"),
    ] {
        let of_kind = DecisionContext { object: ObjectFacts { kind, ..ObjectFacts::default() }, ..situation() };
        let held = release(&engine, &Marking::new(Tlp::Green), hub(), of_kind.clone());
        assert_eq!(held.rule().unwrap().id, rule);
        assert!(release(&engine, &Marking::new(Tlp::Green), named(), of_kind.clone()).is_permit());
        let neighbour = HubPrincipal { country: country("AT"), ..hub() };
        assert!(release(&engine, &Marking::new(Tlp::Green), neighbour, of_kind).is_permit());
    }
}
