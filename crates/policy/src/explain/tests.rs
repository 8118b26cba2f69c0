use std::cmp::Reverse;
use std::collections::BTreeSet;

use cresset_protocol::ids::{Country, GroupId, HubId, ObjectUuid, ObjectVersion, UnixSeconds};
use cresset_protocol::membership::roster::{HubStatus, PqCustody};
use cresset_protocol::object::cti::{CtiObject, ObjectKind, Unit, UnitKind};
use cresset_protocol::object::marking::{HandlingRules, HeldReason, IdentifierRole, Marking, Tlp};
use cresset_protocol::object::schema::MispSchema;

use super::{SuggestedChange, SuggestionBudget, why_not, *};
use crate::input::Lane;
use crate::plan::{Addressing, Recipient, ReleaseOrigin, plan_release_in};

const GROUP: GroupId = GroupId([7; 16]);
const NOW: UnixSeconds = UnixSeconds(1_790_000_000);
const LATER: UnixSeconds = UnixSeconds(NOW.0 + 3_600);

/// A TLP:GREEN marking with further restrictions.
fn green(more: impl FnOnce(&mut HandlingRules)) -> Marking {
    let mut handling = HandlingRules::new(Tlp::Green);
    more(&mut handling);
    Marking::stated(handling).unwrap()
}

fn event(markings: &[Marking]) -> CtiObject {
    let unit = |(number, marking): (usize, &Marking)| Unit {
        kind: if number == 0 { UnitKind::Container } else { UnitKind::Attribute },
        type_name: "ip-dst".to_owned(),
        uuid: None,
        marking: marking.clone(),
        attributes: Vec::new(),
    };
    CtiObject {
        uuid: ObjectUuid([9; 16]),
        version: ObjectVersion(5),
        media_type: "application/vnd.misp.event+json".to_owned(),
        kind: ObjectKind::Intelligence,
        source: None,
        marking: markings[0].clone(),
        units: markings.iter().enumerate().map(unit).collect(),
        native_digest: [0; 32],
    }
}

/// The decisions on an event for one Estonian hub.
fn table(engine: &Engine, object: &CtiObject, addressing: &Addressing) -> ReleaseAudit {
    let estonia = Country::parse("EE").unwrap();
    let recipient = Recipient {
        hub: HubId([2; 16]),
        country: estonia,
        jurisdiction: estonia,
        domain: "hub.ee.example".to_owned(),
        status: HubStatus::Active,
        roles: BTreeSet::new(),
        groups: BTreeSet::from([GROUP]),
        pq: PqCustody::Token,
        refused_by: BTreeSet::new(),
    };
    let origin = ReleaseOrigin {
        source: None,
        sectors: Default::default(),
        hub: HubId([1; 16]),
        country: Country::parse("AT").unwrap(),
        now: NOW,
        lane: Lane::Normal,
    };
    plan_release_in(&MispSchema, engine, object, &[recipient], addressing, &origin).unwrap().audit
}

#[test]
fn each_unit_is_explained_by_its_rule_and_the_inputs_that_decided() {
    let engine = Engine::baseline().unwrap();
    let victim = green(|handling| handling.identifier_role = Some(IdentifierRole::Victim));
    let markings = [green(|_| ()), Marking::new(Tlp::Amber), victim, green(|_| ())];
    let table = table(&engine, &event(&markings), &Addressing::default());
    let mut text = String::new();
    for one in explain(&engine, &table, 0) {
        let RuleExplanation { rule, inputs } = &one.reasons[0];
        text += &format!("{:?} {:?} {}", one.units, one.outcome, rule.id);
        inputs.iter().for_each(|(name, value)| text += &format!(" {name}={value}"));
        text += "\n";
    }
    let expected = "\
[0, 3] Permit tlp-green principal.status=\"active\" resource.tlp=\"GREEN\"
[1] Forbid amber-not-addressed context.addressedGroups=[] principal.groups=[] principal.named=false resource.groups=null resource.tlp=\"AMBER\" resource.tlpIsDefault=false
[2] Forbid victim-stays-national context.ownCountry=\"AT\" principal.country=\"EE\" resource.generalised=false resource.role=\"victim\"
";
    assert_eq!(text, expected);
}

#[test]
fn a_unit_of_a_held_container_says_so() {
    let engine = Engine::baseline().unwrap();
    let mut odd = event(&[Marking::new(Tlp::Green), Marking::new(Tlp::Green)]);
    odd.units.change(|unit| {
        if unit.kind == UnitKind::Container {
            unit.marking = Marking::new(Tlp::Red);
        }
    });
    let explained = explain(&engine, &table(&engine, &odd, &Addressing::default()), 0);
    let rules: Vec<_> = explained.iter().map(|one| one.reasons[0].rule.id.as_str()).collect();
    assert_eq!(rules, ["red-not-named", CONTAINER_HELD]);
}

#[test]
fn what_would_have_to_be_different_is_enough_and_no_more_than_needed() {
    let engine = Engine::baseline().unwrap();
    let groups = BTreeSet::from([GROUP]);
    let check = |marking: Marking, expected: &[SuggestedChange]| {
        let table = table(&engine, &event(&[green(|_| ()), marking.clone()]), &Addressing::default());
        let found = why_not(&engine, &table, 0, &groups, &mut SuggestionBudget::default());
        assert_eq!(found.len(), 1, "{marking:?}");
        assert_eq!(found[0].ways.first().map(Vec::as_slice), Some(expected), "{marking:?}: {:?}", found[0].ways);
    };
    check(Marking::new(Tlp::Amber), &[SuggestedChange::NameHub]);
    check(Marking::new(Tlp::Red), &[SuggestedChange::NameHub]);
    check(green(|one| one.not_before = Some(LATER)), &[SuggestedChange::Wait(LATER)]);
    check(green(|one| one.exercise = true), &[SuggestedChange::WholeExercise]);
    check(green(|one| one.identifier_role = Some(IdentifierRole::Unknown)), &[SuggestedChange::AttackersIdentifier]);
    check(Marking::held(HeldReason::LookAlikeLabel), &[SuggestedChange::NameHub, SuggestedChange::CorrectLabel]);
    let estonia = Country::parse("EE").unwrap();
    let not_to_estonia = green(|one| one.not_releasable_to = BTreeSet::from([estonia]));
    check(
        not_to_estonia.merge(&Marking::new(Tlp::Red)),
        &[SuggestedChange::NameHub, SuggestedChange::AllowCountry(estonia)],
    );
    check(green(|one| one.groups = Some(BTreeSet::new())), &[SuggestedChange::LiftGroups]);

    let classified = green(|one| one.classifications = BTreeSet::from(["x".to_owned()]));
    let table = table(&engine, &event(&[green(|_| ()), classified]), &Addressing::default());
    assert!(why_not(&engine, &table, 0, &groups, &mut SuggestionBudget::default())[0].ways.is_empty(), "nothing helps");
}

#[test]
fn of_several_labels_the_strictest_that_is_enough_is_named() {
    let engine = Engine::baseline().unwrap();
    let table = table(&engine, &event(&[Marking::new(Tlp::Green), Marking::new(Tlp::Red)]), &Addressing::default());
    let ways = &why_not(&engine, &table, 0, &BTreeSet::from([GROUP]), &mut SuggestionBudget::default())[0].ways;
    assert!(ways.contains(&vec![SuggestedChange::Relabel(Reverse(Tlp::Green))]), "{ways:?}");
    let alone = BTreeSet::new();
    assert!(
        !why_not(&engine, &table, 0, &alone, &mut SuggestionBudget::default())[0]
            .ways
            .iter()
            .flatten()
            .any(|one| matches!(one, SuggestedChange::AddressGroup(_)))
    );
}
