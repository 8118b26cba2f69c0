//! An answer depends on the question alone, and not on what the engine was asked before.

use std::collections::BTreeSet;

use cresset_policy::{DecisionContext, DecisionInput, Engine, HubPrincipal, MarkingClass};
use cresset_protocol::ids::{Country, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HandlingRules, Marking, Tlp};

const DAY: UnixSeconds = UnixSeconds(1_790_000_000);

/// Inputs that each differ in one attribute of the cached resource entity.
fn questions() -> Vec<DecisionInput> {
    let country = |code: &str| Country::parse(code).unwrap();
    let hub = HubPrincipal {
        hub: HubId([1; 16]),
        country: country("LU"),
        jurisdiction: country("LU"),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::new(),
        named: false,
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    let ask = |handling: HandlingRules, now: u64, kind: ObjectKind| {
        let mut situation = DecisionContext::new(UnixSeconds(now), country("AT"));
        situation.object.kind = kind;
        DecisionInput::release(MarkingClass::from(&Marking::stated(handling).unwrap()), hub.clone(), situation)
    };
    let green = || HandlingRules::new(Tlp::Green);
    let embargo = || HandlingRules { not_before: Some(DAY), ..green() };
    let expiring = || HandlingRules { destroy_by: Some(DAY), ..green() };
    vec![
        ask(green(), DAY.0, ObjectKind::Intelligence),
        ask(green(), DAY.0, ObjectKind::Telemetry),
        ask(HandlingRules::new(Tlp::Red), DAY.0, ObjectKind::Intelligence),
        ask(embargo(), DAY.0 - 1, ObjectKind::Intelligence),
        ask(embargo(), DAY.0, ObjectKind::Intelligence),
        ask(expiring(), DAY.0 - 1, ObjectKind::Intelligence),
        ask(expiring(), DAY.0, ObjectKind::Intelligence),
    ]
}

#[test]
fn no_question_changes_the_answer_to_the_next() {
    let answer = |engine: &Engine, input: &DecisionInput| format!("{:?}", engine.evaluate(input));
    let questions = questions();
    let alone: Vec<String> = questions.iter().map(|input| answer(&Engine::baseline().unwrap(), input)).collect();
    assert!(alone.iter().collect::<BTreeSet<_>>().len() > 3, "the questions have different answers: {alone:?}");
    let engine = Engine::baseline().unwrap();
    for before in &questions {
        for (input, expected) in questions.iter().zip(&alone) {
            engine.evaluate(before);
            assert_eq!(&answer(&engine, input), expected);
        }
    }
}
