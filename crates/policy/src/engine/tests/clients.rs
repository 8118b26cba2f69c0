//! Decisions about the hub's own clients.

use super::*;

impl DecisionInput {
    /// The input for showing an object's log records to an auditor, whose groups are the scope of the audit.
    fn read(marking: MarkingClass, auditor: Client, situation: DecisionContext) -> Self {
        Self { question: PolicyAction::Read, marking, principal: Principal::Client(auditor), situation }
    }
}

#[test]
fn serving_follows_the_right_column_of_the_table() {
    let engine = Engine::baseline().unwrap();
    let client = |kind, cleared, need_to_know| Client { cleared, need_to_know, ..Client::new(kind) };
    let clients = [
        Client::ORGANISATION,
        client(ClientKind::Person, false, true),
        client(ClientKind::Person, true, true),
        client(ClientKind::Constituent, true, false),
        client(ClientKind::Constituent, true, true),
        client(ClientKind::Anyone, true, true),
    ];
    let expected = [
        (Tlp::Clear, [true, true, true, true, true, true]),
        (Tlp::Green, [true, true, true, true, true, false]),
        (Tlp::Amber, [true, true, true, false, true, false]),
        (Tlp::AmberStrict, [true, true, true, false, false, false]),
        (Tlp::Red, [false, false, true, false, false, false]),
    ];
    for (tlp, row) in expected {
        for (client, permitted) in clients.iter().cloned().zip(row) {
            let input = DecisionInput::serve(MarkingClass::from(&Marking::new(tlp)), client.clone(), situation());
            let decision = engine.decide(&input);
            assert_eq!(decision.is_permit(), permitted, "{tlp} to {client:?}");
            assert_ne!(decision.rule().unwrap().id, DEFAULT_DENY, "{tlp} to {client:?}");
        }
    }
}

#[test]
fn what_may_not_be_served_is_not_exported_or_learnt_either() {
    let engine = Engine::baseline().unwrap();
    for seed in 0..2_000 {
        let case = cases::case(seed);
        let kinds = [ClientKind::Organisation, ClientKind::Constituent, ClientKind::Anyone, ClientKind::Person];
        let client = Client { cleared: seed % 3 == 0, ..Client::new(kinds[seed as usize % 4]) };
        let marking = case.marking;
        let situation = case.situation;
        let surface = ExportSurface::ALL[seed as usize % ExportSurface::ALL.len()];
        let export = DecisionInput::export(marking.clone(), client.clone(), surface, situation.clone());
        let train = DecisionInput::train(marking.clone(), client.clone(), situation.clone());
        let served = engine.decide(&DecisionInput::serve(marking, client, situation));
        for question in [export, train] {
            let decision = engine.decide(&question);
            assert!(served.is_permit() || !decision.is_permit(), "seed {seed}: {question:?}");
            assert_ne!(decision.rule().unwrap().id, DEFAULT_DENY, "seed {seed}: {question:?}");
        }
    }
}

#[test]
fn pap_and_role_decide_what_machines_may_act_on() {
    let engine = Engine::baseline().unwrap();
    let ask = |pap, role, surface| {
        let marking = stated(HandlingRules { pap, identifier_role: Some(role), ..HandlingRules::new(Tlp::Clear) });
        let input = DecisionInput::export(MarkingClass::from(&marking), Client::ORGANISATION, surface, situation());
        let decision = engine.decide(&input);
        if decision.is_permit() { "goes".to_owned() } else { decision.rule().unwrap().id.clone() }
    };
    let attacker = IdentifierRole::Attacker;
    for surface in [ExportSurface::BlockList, ExportSurface::IdsRules] {
        assert_eq!(ask(Pap::Red, attacker, surface), "export-pap-active");
        assert_eq!(ask(Pap::Amber, attacker, surface), "export-pap-active");
        assert_eq!(ask(Pap::Green, attacker, surface), "goes");
        assert_eq!(ask(Pap::Clear, IdentifierRole::Victim, surface), "export-not-attacker");
    }
    assert_eq!(ask(Pap::Red, attacker, ExportSurface::Enrichment), "export-pap-outside");
    assert_eq!(ask(Pap::Amber, attacker, ExportSurface::Enrichment), "goes");
    assert_eq!(ask(Pap::Red, IdentifierRole::Victim, ExportSurface::Misp), "goes");
}

#[test]
fn an_auditor_reads_what_the_audit_is_about() {
    let engine = Engine::baseline().unwrap();
    let ask = |marking: &Marking, client: &Client| {
        engine.decide(&DecisionInput::read(MarkingClass::from(marking), client.clone(), situation())).is_permit()
    };
    let auditor = Client::new(ClientKind::Auditor);
    let cleared = Client { cleared: true, ..auditor.clone() };
    let of_the_group = Client { groups: BTreeSet::from([GROUP]), ..auditor.clone() };
    let grouped = stated(HandlingRules { groups: Some(BTreeSet::from([GROUP])), ..HandlingRules::new(Tlp::Amber) });
    assert!(ask(&Marking::new(Tlp::AmberStrict), &auditor) && !ask(&Marking::new(Tlp::Clear), &Client::ORGANISATION));
    assert!(ask(&Marking::new(Tlp::Red), &cleared) && !ask(&Marking::new(Tlp::Red), &auditor));
    assert!(ask(&grouped, &of_the_group) && !ask(&grouped, &auditor));
}

#[test]
fn a_national_rule_excludes_assistants_and_no_other_surface() {
    let rule = r#"@id("no-assistants") @words("x")
        forbid (principal, action == Action::"export", resource) when { context.surface == "assistant" };"#;
    let baseline = Engine::baseline().unwrap();
    let law = national(rule).unwrap();
    let class = MarkingClass::from(&Marking::new(Tlp::Green));
    let ask = |engine: &Engine, surface| {
        engine.decide(&DecisionInput::export(class.clone(), Client::ORGANISATION, surface, situation()))
    };
    let assistant = DecisionInput::export(class.clone(), Client::ORGANISATION, ExportSurface::Assistant, situation());
    assert!(baseline.decide(&assistant).is_permit());
    assert_eq!(law.decide(&assistant).rule().unwrap().id, "no-assistants");
    assert!(ask(&law, ExportSurface::Misp).is_permit());
}
