use cresset_protocol::ids::{Country, GroupId, HubId, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::ObjectKind;
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, Pap, Tlp};

use super::*;
use crate::bundle::Layer;
use crate::input::{Client, ClientKind, DetectorFindings, ExportSurface, HubPrincipal, Lane, ObjectFacts, Principal};

mod bundles;
mod cases;
mod clients;
mod release;

const NOW: UnixSeconds = UnixSeconds(1_790_000_000);
const GROUP: GroupId = GroupId([7; 16]);

fn country(code: &str) -> Country {
    Country::parse(code).unwrap()
}

fn hub() -> HubPrincipal {
    HubPrincipal {
        hub: HubId([2; 16]),
        country: country("LU"),
        jurisdiction: country("LU"),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::new(),
        named: false,
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    }
}

fn named() -> HubPrincipal {
    HubPrincipal { named: true, ..hub() }
}

fn stated(handling: HandlingRules) -> Marking {
    Marking::stated(handling).unwrap()
}

fn situation() -> DecisionContext {
    DecisionContext::new(NOW, country("AT"))
}

fn national(policies: &str) -> Result<Engine, EngineError> {
    overlay(Layer::National, policies)
}

fn overlay(layer: Layer, policies: &str) -> Result<Engine, EngineError> {
    Engine::with_bundles(&[PolicyBundle::baseline(), PolicyBundle::overlay("test", 1, layer, policies)])
}

fn release(engine: &Engine, marking: &Marking, hub: HubPrincipal, situation: DecisionContext) -> Arc<Decision> {
    engine.decide(&DecisionInput::release(MarkingClass::from(marking), hub, situation))
}

#[test]
fn a_rule_that_fails_to_evaluate_refuses() {
    // Cedar skips a policy that overflows; skipping a forbid would release.
    let overflow = r#"@id("sum") @words("x")
        forbid (principal, action == Action::"release", resource) when { context.now + 9223372036854775807 == 0 };"#;
    let decision = release(&national(overflow).unwrap(), &Marking::new(Tlp::Clear), hub(), situation());
    assert_eq!((decision.is_permit(), decision.rule().unwrap().id.as_str()), (false, EVALUATION_FAILED));
}

#[test]
fn a_question_about_the_wrong_principal_is_refused() {
    let engine = Engine::baseline().unwrap();
    let input = DecisionInput {
        principal: Principal::Carrier(CarrierScope::Eea),
        ..DecisionInput::release(MarkingClass::from(&Marking::new(Tlp::Clear)), hub(), situation())
    };
    assert!(!engine.decide(&input).is_permit());
}

#[test]
fn the_cache_never_outlives_what_time_changes() {
    let engine = Engine::baseline().unwrap();
    let embargo = stated(HandlingRules { not_before: Some(NOW), ..HandlingRules::new(Tlp::Green) });
    let at = |engine: &Engine, now: u64| {
        release(engine, &embargo, hub(), DecisionContext { now: UnixSeconds(now), ..situation() }).is_permit()
    };
    assert!(!at(&engine, NOW.0 - 1) && at(&engine, NOW.0) && !at(&engine, NOW.0 - 2));
    assert_eq!(engine.cache.read().unwrap().len(), 2, "the clock itself is not in the key");
    let clocked = national(
        r#"@id("old") @words("x") forbid (principal, action == Action::"release", resource) when { context.now > 1790000005 };"#,
    );
    let clocked = clocked.unwrap();
    assert!(at(&clocked, NOW.0 + 5) && !at(&clocked, NOW.0 + 6), "a policy that reads the clock gets it");
    assert!(!engine.reads_clock && clocked.reads_clock);
    for other_name in ["{it: resource}.it", r#"CtiObject::"class""#] {
        let hidden = national(&format!(
            r#"@id("old") @words("x") forbid (principal, action == Action::"release", resource)
            when {{ {other_name} has logged }};"#
        ));
        assert!(hidden.unwrap().reads_clock, "so does one that reads it from {other_name}");
    }
}

#[test]
fn deadlines_share_a_cached_decision_unless_a_rule_reads_them() {
    let permits = |engine: &Engine, seconds: u64| {
        let rules = HandlingRules { destroy_by: Some(UnixSeconds(NOW.0 + seconds)), ..HandlingRules::new(Tlp::Green) };
        release(engine, &stated(rules), hub(), situation()).is_permit()
    };

    let engine = Engine::baseline().unwrap();
    assert!(permits(&engine, 5) && permits(&engine, 6) && !permits(&engine, 0));
    assert_eq!(engine.cache.read().unwrap().len(), 2);

    let strict = national(
        r#"@id("long") @words("x") forbid (principal, action == Action::"release", resource)
        when { resource has destroyBy && resource.destroyBy > 1790000005 };"#,
    );
    let strict = strict.unwrap();
    assert!(permits(&strict, 5) && !permits(&strict, 6));
}

#[test]
fn inputs_and_entities_fit_the_schema() {
    let engine = Engine::baseline().unwrap();
    for seed in 0..500 {
        let case = cases::case(seed);
        let checked = engine.evaluate_or_deny(&case, Some(engine.schema()));
        assert_eq!(checked, engine.evaluate(&case), "seed {seed}");
        assert!(checked.rules.iter().all(|rule| rule.id != EVALUATION_FAILED), "seed {seed}");
    }
}

/// The example of the policy chapter of the specification.
#[test]
fn the_specified_example_has_these_bytes() {
    let input = DecisionInput::release(MarkingClass::from(&Marking::new(Tlp::Amber)), named(), situation());
    let hex: String = input.to_bytes().iter().map(|byte| format!("{byte:02x}")).collect();
    let spec = include_str!("../../../../protocol-spec/06-policy.md");
    assert!(spec.replace(['\n', ' '], "").contains(&hex), "the specification's example should read {hex}");
    let digest: String = input.digest().iter().map(|byte| format!("{byte:02x}")).collect();
    assert!(spec.contains(&digest), "the specification's example digest should read {digest}");
    let baseline = PolicyBundle::baseline();
    assert!(spec.contains(&baseline.digest().to_string()), "baseline digest {}", baseline.digest());
}

#[test]
fn every_rule_of_the_baseline_stands_in_the_specification() {
    let spec = include_str!("../../../../protocol-spec/06-policy.md");
    for rule in Engine::baseline().unwrap().rules() {
        assert!(spec.contains(&format!("`{}`", rule.id)), "{}", rule.id);
    }
}

#[test]
fn an_input_has_one_encoding() {
    for seed in 0..500 {
        let case = cases::case(seed);
        let bytes = case.to_bytes();
        assert_eq!(codec::decode::<DecisionInput>(&bytes, 1 << 16).as_ref(), Ok(&case), "seed {seed}");
    }
    let of =
        |role| MarkingClass::from(&stated(HandlingRules { identifier_role: role, ..HandlingRules::new(Tlp::Green) }));
    assert_eq!(of(None), of(Some(IdentifierRole::Attacker)));
}

#[test]
fn the_same_question_has_the_same_answer_and_a_refusal_its_reason() {
    let engine = Engine::baseline().unwrap();
    let again = Engine::baseline().unwrap();
    for seed in 0..5_000 {
        let case = cases::case(seed);
        let decision = engine.decide(&case);
        assert_ne!(decision.rule().unwrap().id, DEFAULT_DENY, "seed {seed}");
        assert_eq!(
            (decision.as_ref(), decision.as_ref()),
            (&again.evaluate(&case), &*engine.decide(&case)),
            "seed {seed}"
        );
    }
}
