//! Finds the hubs that hold data which a stricter version withholds from them. Used by withdrawals and dry runs.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::{release_tables, was_kept_at_home};
use crate::catalog::views::in_planned_order;
use crate::catalog::{Catalog, history};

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
        if history::is_recovered_view(&catalog.store, old)? {
            unrecorded.extend(catalog.views_of(old)?.into_iter().flat_map(|view| view.hubs));
        }
        for before in release_tables(catalog, old)? {
            hubs.extend(of_release(catalog, old, &before, now, &units)?);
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
    if !given.keys().any(|hub| classes.clone().any(|class| is_withheld(hub, &class))) {
        return Ok(BTreeSet::new());
    }
    // One version at a time, since either may be large.
    let mut old_classes = BTreeSet::new();
    if let Some(view) = catalog.open_if_readable(&old.object)? {
        for (unit, class) in in_planned_order(view.units()).iter().zip(before.unit_classes()) {
            old_classes.insert((identity(&unit), class));
        }
    }
    let mut changed = BTreeSet::new();
    if let Some(units) = units()? {
        for (unit, class) in units.iter().zip(now.unit_classes()) {
            let identity = identity(&unit);
            let was: Vec<u32> = old_classes.range((identity, 0)..=(identity, u32::MAX)).map(|was| was.1).collect();
            // Equal units may have different markings in both versions.
            if was.iter().all(|was| before.classes.get(*was as usize) != now.classes.get(class as usize)) {
                changed.extend(was.into_iter().map(|was| (was, class)));
            }
        }
    }
    let is_too_wide = |(hub, classes): &(HubId, BTreeSet<u32>)| {
        changed.iter().any(|(was, class)| classes.contains(was) && is_withheld(hub, class))
    };
    Ok(given.into_iter().filter(is_too_wide).map(|(hub, _)| hub).collect())
}

/// Whether `new` further restricts a unit of the never-released `old`, and cannot be recovered from any peer after a restore.
pub(crate) fn restricts_unshared(
    catalog: &Catalog,
    old: &ObjectRecord,
    new: &ObjectRecord,
) -> Result<bool, StoreError> {
    if !was_kept_at_home(catalog, old)? || catalog.views_of(new)?.iter().any(|view| !view.is_direct) {
        return Ok(false);
    }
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
    Ok(catalog.open_if_readable(&new.object)?.is_some_and(|view| view.units().iter().any(|unit| is_restricted(&unit))))
}

/// Labelling an unlabelled unit adds a restriction only if the label is stricter than the default.
fn adds_restriction(old: &Marking, new: &Marking) -> bool {
    if old.tlp_is_default && !new.tlp_is_default { new.tlp > old.tlp } else { !old.at_least_as_strict_as(new) }
}

/// The marking classes of units that each recipient got.
fn classes_by_hub(table: &ReleaseAudit) -> BTreeMap<HubId, BTreeSet<u32>> {
    let released = table.recipients.iter().enumerate().map(|(at, hub)| (hub.hub, table.released_classes(at)));
    released.filter(|(_, classes)| !classes.is_empty()).collect()
}

/// Identifies a unit across versions by its UUID or else its values. Paths are unsuitable, as they shift when a marking changes.
fn identity(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    match (unit.kind, unit.uuid) {
        (UnitKind::Container, _) => {}
        (_, Some(ObjectUuid(uuid))) => uuid.hash(&mut hasher),
        (_, None) => unit.attributes.iter().for_each(|field| field.value.hash(&mut hasher)),
    }
    hasher.finish()
}
