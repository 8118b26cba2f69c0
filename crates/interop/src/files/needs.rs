//! Propagates restrictions that detectors put on a rule to the rules that depend on it.

use std::collections::{BTreeMap, BTreeSet};

use cresset_protocol::ids::ObjectUuid;
use cresset_protocol::object::cti::PathStep;
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;

use crate::fields;
use crate::format::ParseError;

/// Merges into each rule's marking the markings of its transitive dependencies.
pub(super) fn restrict(units: &mut Units) -> Result<(), ParseError> {
    let mut markings = BTreeMap::<ObjectUuid, Marking>::new();
    let mut users = BTreeMap::<ObjectUuid, Vec<ObjectUuid>>::new();
    for unit in units.iter() {
        let Some(uuid) = unit.uuid else { continue };
        markings.insert(uuid, unit.marking.clone());
        let mut own = unit.attributes.iter();
        let needs = own.find(|field| matches!(field.path.last(), Some(PathStep::Key(key)) if key == "needs"));
        for needed in needs.and_then(fields::text).unwrap_or_default().split(' ') {
            let Ok(needed) = ObjectUuid::parse_hyphenated(needed) else { continue };
            users.entry(needed).or_default().push(uuid);
        }
    }
    if users.is_empty() {
        return Ok(());
    }
    // Skip parts marked like the container, whose marking already limits every rule.
    let container = units.first().map(|container| container.marking.clone());
    let mut changed: BTreeSet<ObjectUuid> = users.keys().copied().collect();
    while let Some(uuid) = changed.pop_first() {
        let Some(needed) = markings.get(&uuid).filter(|marking| Some(*marking) != container.as_ref()).cloned() else {
            continue;
        };
        for user in users.get(&uuid).into_iter().flatten() {
            let Some(marking) = markings.get_mut(user) else { continue };
            let merged = marking.merge(&needed);
            merged.check_limits()?;
            changed.extend((std::mem::replace(marking, merged.clone()) != merged).then_some(*user));
        }
    }
    units.change(|unit| {
        if let Some(marking) = unit.uuid.and_then(|uuid| markings.get(&uuid)) {
            unit.marking = marking.clone();
        }
    });
    Ok(())
}
