//! Finds the hubs that hold data which a stricter version withholds from them. Used by withdrawals and dry runs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_federation::BRIDGE_ROLE;
use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::ownership::{Recipients, own_versions, recipients};
use crate::catalog::views::in_planned_order;
use crate::catalog::{Catalog, superseded};

/// The local copies before `version` that other hubs may still hold, oldest first.
pub(crate) fn versions_before(
    catalog: &Catalog,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut earlier = Vec::new();
    for record in own_versions(catalog, uuid)?.into_iter().filter(|record| record.object.version < version) {
        if record.standing == ObjectStatus::Own || superseded::is_hidden(&catalog.store, &record)? {
            earlier.push(record);
        }
    }
    Ok(earlier)
}

/// The hubs that received a unit of the last version in `earlier` whose marking has changed and now excludes them. `units` loads
/// the new version's units in plan order.
pub(crate) fn hubs(
    catalog: &Catalog,
    earlier: &[ObjectRecord],
    now: &ReleaseAudit,
    units: impl Fn() -> Result<Option<Units>, StoreError>,
) -> Result<BTreeSet<HubId>, StoreError> {
    let previous = earlier.last().map(|record| record.object.version);
    let mut hubs = BTreeSet::new();
    let mut unrecorded = BTreeSet::new();
    for old in earlier.iter().filter(|record| Some(record.object.version) == previous) {
        match recipients(catalog, old)? {
            Recipients::Recorded(tables) => {
                for before in tables {
                    hubs.extend(of_release(catalog, old, &before, now, &units)?);
                }
            }
            Recipients::Unknown(known) if !restricts(catalog, old, &units)? => unrecorded.extend(known),
            Recipients::Unknown(known) if known.is_empty() => hubs.extend(now.recipients.iter().map(|it| it.hub)),
            Recipients::Unknown(known) => hubs.extend(known),
        }
    }

    // Which units these hubs got is unknown, so they count if any other hub does, or if they get nothing now.
    unrecorded.retain(|hub| !hubs.is_empty() || !classes_by_hub(now).contains_key(hub));
    hubs.append(&mut unrecorded);
    Ok(hubs)
}

fn of_release(
    catalog: &Catalog,
    old: &ObjectRecord,
    before: &ReleaseAudit,
    now: &ReleaseAudit,
    units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<BTreeSet<HubId>, StoreError> {
    let given = classes_by_hub(before);
    let given_now = classes_by_hub(now);
    let is_withheld = |hub: &HubId, class: &u32| given_now.get(hub).is_none_or(|classes| !classes.contains(class));
    let classes = (0u32..).take(now.classes.len());

    // A bridge passes units on to partners, which a higher label may exclude. Once a view is superseded, a restored bridge can no
    // longer read it to find that out.
    let is_bridge = |hub: &HubId| now.recipients.iter().any(|it| it.hub == *hub && it.roles.contains(BRIDGE_ROLE));
    let label = |table: &ReleaseAudit, class: u32| table.classes.get(class as usize).map(|class| class.tlp);
    let is_raised = |was: u32, class: u32| label(now, class) > label(before, was);
    let loses =
        |hub: &HubId, was: u32, class: u32| is_withheld(hub, &class) || (is_raised(was, class) && is_bridge(hub));

    let may_lose = |(hub, had): (&HubId, &BTreeSet<u32>)| {
        let widest = had.iter().min_by_key(|was| label(before, **was));
        widest.is_some_and(|was| classes.clone().any(|class| loses(hub, *was, class)))
    };
    if !given.iter().any(may_lose) {
        return Ok(BTreeSet::new());
    }

    let changed = changed_classes(catalog, old, before, now, units)?.unwrap_or_else(|| possible_changes(before, now));
    let is_too_wide = |(hub, classes): &(HubId, BTreeSet<u32>)| {
        changed.iter().any(|(was, class)| classes.contains(was) && loses(hub, *was, *class))
    };
    Ok(given.into_iter().filter(is_too_wide).map(|(hub, _)| hub).collect())
}

/// The old and new class of each unit whose marking has changed. `None` if a restore has left only a part of either version.
fn changed_classes(
    catalog: &Catalog,
    old: &ObjectRecord,
    before: &ReleaseAudit,
    now: &ReleaseAudit,
    units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<Option<BTreeSet<(u32, u32)>>, StoreError> {
    // One version at a time, since either may be large.
    let mut old_classes = BTreeSet::new();
    match catalog.open_if_readable(&old.object)? {
        Some(view) if view.units().len() == before.unit_classes().count() => {
            for (unit, class) in in_planned_order(view.units()).iter().zip(before.unit_classes()) {
                old_classes.insert((identity(&unit), class));
            }
        }
        _ => return Ok(None),
    }

    let Some(units) = units()?.filter(|units| units.len() == now.unit_classes().count()) else { return Ok(None) };
    let mut changed = BTreeSet::new();
    for (unit, class) in units.iter().zip(now.unit_classes()) {
        let Some(marking) = now.classes.get(class as usize) else { continue };
        let identity = identity(&unit);
        let was: Vec<u32> = old_classes.range((identity, 0)..=(identity, u32::MAX)).map(|was| was.1).collect();

        // Equal units may have different markings in both versions.
        if !was.iter().filter_map(|was| before.classes.get(*was as usize)).any(|was| is_unchanged(was, marking)) {
            changed.extend(was.into_iter().map(|was| (was, class)));
        }
    }
    Ok(Some(changed))
}

/// [`changed_classes`] from the tables alone: a class that has gained units may have gained them from any other.
fn possible_changes(before: &ReleaseAudit, now: &ReleaseAudit) -> BTreeSet<(u32, u32)> {
    let sizes_before = class_sizes(before);
    let mut changed = BTreeSet::new();
    for (class, size) in class_sizes(now) {
        let Some(marking) = now.classes.get(class as usize) else { continue };
        let (same, others): (Vec<_>, Vec<_>) =
            (0u32..).zip(&before.classes).partition(|(_, was)| is_unchanged(was, marking));

        let size_before: usize = same.iter().filter_map(|(was, _)| sizes_before.get(was)).sum();
        if size > size_before {
            changed.extend(others.into_iter().map(|(was, _)| (was, class)));
        }
    }
    changed
}

fn class_sizes(table: &ReleaseAudit) -> BTreeMap<u32, usize> {
    let mut sizes = BTreeMap::new();
    for class in table.unit_classes() {
        *sizes.entry(class).or_default() += 1;
    }
    sizes
}

/// A retention period moves the destroy-by time with each version, which is no reason to withdraw anything.
fn is_unchanged(old: &MarkingClass, new: &MarkingClass) -> bool {
    let is_extended = old.destroy_by.is_some() && old.destroy_by < new.destroy_by;
    if is_extended { *old == MarkingClass { destroy_by: old.destroy_by, ..new.clone() } } else { old == new }
}

/// Whether the new version's units further restrict a unit of `old`, or cannot be read.
fn restricts(
    catalog: &Catalog,
    old: &ObjectRecord,
    units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<bool, StoreError> {
    let mut before = BTreeMap::<u64, Vec<Marking>>::new();
    if let Some(view) = catalog.open_if_readable(&old.object)? {
        for unit in view.units().iter() {
            let markings = before.entry(identity(&unit)).or_default();
            if !markings.contains(&unit.marking) {
                markings.push(unit.marking.clone());
            }
        }
    }
    let is_restricted = |unit: &Unit| {
        let markings = before.get(&identity(unit));
        markings.is_some_and(|markings| markings.iter().all(|was| adds_restriction(was, &unit.marking)))
    };
    Ok(units()?.is_none_or(|units| units.iter().any(|unit| is_restricted(&unit))))
}

/// Labelling an unlabelled unit adds a restriction only if the label is stricter than the default.
fn adds_restriction(old: &Marking, new: &Marking) -> bool {
    if old.tlp_is_default && !new.tlp_is_default { new.tlp > old.tlp } else { !old.at_least_as_strict_as(new) }
}

/// The marking classes of units that each recipient got.
pub(super) fn classes_by_hub(table: &ReleaseAudit) -> BTreeMap<HubId, BTreeSet<u32>> {
    let released = table.recipients.iter().enumerate().map(|(at, hub)| (hub.hub, table.released_classes(at)));
    released.filter(|(_, classes)| !classes.is_empty()).collect()
}

/// Identifies a unit across versions by its UUID or else its values. Paths are unsuitable, as they shift when a marking changes.
pub(super) fn identity(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    match (unit.kind, unit.uuid) {
        (UnitKind::Container, _) => {}
        (_, Some(ObjectUuid(uuid))) => uuid.hash(&mut hasher),
        (_, None) => unit.attributes.iter().for_each(|field| field.value.hash(&mut hasher)),
    }
    hasher.finish()
}
