//! Propagates restrictions that detectors put on a rule to the rules that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::{PathStep, Unit};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use crate::formats::format::ParseError;
use crate::values::fields;

/// Merges into each rule's marking the markings of its transitive dependencies.
pub(super) fn restrict_dependent_rules(units: &mut Units) -> Result<(), ParseError> {
    let mut markings = BTreeMap::<ObjectUuid, Marking>::new();
    let mut dependents = BTreeMap::<ObjectUuid, Vec<ObjectUuid>>::new();
    for unit in units.iter() {
        let Some(uuid) = unit.uuid else { continue };
        markings.insert(uuid, unit.marking.clone());
        for needed in parse_dependencies(&unit) {
            dependents.entry(needed).or_default().push(uuid);
        }
    }
    if dependents.is_empty() {
        return Ok(());
    }

    let container = units.first().map(|container| container.marking.clone());
    propagate_markings(&mut markings, &dependents, container.as_ref())?;

    units.change(|unit| {
        if let Some(marking) = unit.uuid.and_then(|uuid| markings.get(&uuid)) {
            unit.marking = marking.clone();
        }
    });
    Ok(())
}

/// The UUIDs in a unit's `needs` field.
fn parse_dependencies(unit: &Unit) -> Vec<ObjectUuid> {
    let needs =
        unit.attributes.iter().find(|field| matches!(field.path.last(), Some(PathStep::Key(key)) if key == "needs"));
    let text = needs.and_then(fields::text).unwrap_or_default();
    text.split(' ').filter_map(|uuid| ObjectUuid::parse_hyphenated(uuid).ok()).collect()
}

/// Merges each part's marking into those of its dependents, until no marking changes.
fn propagate_markings(
    markings: &mut BTreeMap<ObjectUuid, Marking>,
    dependents: &BTreeMap<ObjectUuid, Vec<ObjectUuid>>,
    container: Option<&Marking>,
) -> Result<(), ParseError> {
    let mut pending: BTreeSet<ObjectUuid> = dependents.keys().copied().collect();
    while let Some(uuid) = pending.pop_first() {
        // Skip parts marked like the container, whose marking already limits every rule.
        let inherited = match markings.get(&uuid) {
            Some(marking) if Some(marking) != container => marking.clone(),
            _ => continue,
        };

        let Some(direct_dependents) = dependents.get(&uuid) else { continue };
        for dependent in direct_dependents {
            let Some(marking) = markings.get_mut(dependent) else { continue };
            if tighten_marking(marking, &inherited)? {
                pending.insert(*dependent);
            }
        }
    }
    Ok(())
}

/// Adds the restrictions of `inherited` to `marking`, and returns whether that changed it.
fn tighten_marking(marking: &mut Marking, inherited: &Marking) -> Result<bool, ParseError> {
    let merged = marking.merge(inherited);
    merged.check_limits()?;

    let has_changed = *marking != merged;
    *marking = merged;
    Ok(has_changed)
}
