//! Finds the hubs that hold data which a stricter version withholds from them, for withdrawals and for the report of a publish.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use cresset_federation::BRIDGE_ROLE;
use cresset_policy::{MarkingClass, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectUuid, ObjectVersion};
use cresset_protocol::object::cti::{Unit, UnitKind};
use cresset_protocol::object::marking::{Marking, Tlp};
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::Catalog;
use crate::catalog::ownership::{Recipients, load_own_versions, load_recipients};
use crate::catalog::views::reorder_container_first;
use crate::membership::MembershipSnapshot;
use crate::publish::class_index::ClassIndex;
use crate::publish::derived::{RaisedParts, dependents, find_missing_restriction, load_container_class};
use crate::publish::response::{AffectedObject, RepublishEffect};
use crate::publish::{PlannedPublish, Publisher};
use crate::serving;

/// The local copies before `version` that other hubs may still hold, oldest first.
pub(crate) fn find_earlier_versions(
    catalog: &Catalog,
    uuid: &ObjectUuid,
    version: ObjectVersion,
) -> Result<Vec<ObjectRecord>, StoreError> {
    let mut earlier = Vec::new();
    for record in load_own_versions(catalog, uuid)?.into_iter().filter(|record| record.object.version < version) {
        if record.standing == ObjectStatus::Own || serving::is_hidden(&catalog.store, &record)? {
            earlier.push(record);
        }
    }
    Ok(earlier)
}

/// Finds the hubs that were sent a part (unit) of an object which its new version marks so that they may not have
/// it, as when an address goes from TLP:GREEN to TLP:RED. It compares the decision tables, which say who gets what,
/// of the last version in `earlier` and of the new one. `load_units` loads the new units in the table's order.
pub(crate) fn find_hubs_losing_units(
    catalog: &Catalog,
    earlier: &[ObjectRecord],
    new_table: &ReleaseAudit,
    load_units: impl Fn() -> Result<Option<Units>, StoreError>,
) -> Result<BTreeSet<HubId>, StoreError> {
    let previous = earlier.last().map(|record| record.object.version);
    let mut excluded = BTreeSet::new();
    let mut unrecorded = BTreeSet::new();

    for old in earlier.iter().filter(|record| Some(record.object.version) == previous) {
        match load_recipients(catalog, old)? {
            // The normal case: we know exactly what each hub was sent.
            Recipients::Recorded(tables) => {
                for old_table in tables {
                    excluded.extend(find_recipients_losing_units(catalog, old, &old_table, new_table, &load_units)?);
                }
            }

            // A restore has lost the old table. If something is stricter, assume the worst.
            Recipients::Unknown(known) if restricts_any_unit(catalog, old, &load_units)? => {
                excluded.extend(known_recipients_or_all_hubs(known, new_table));
            }
            Recipients::Unknown(known) => unrecorded.extend(known),
        }
    }

    // Which units these hubs got is unknown, so they count if any other hub does, or if they get nothing now.
    unrecorded.retain(|hub| !excluded.is_empty() || !group_released_classes_by_hub(new_table).contains_key(hub));
    excluded.append(&mut unrecorded);
    Ok(excluded)
}

/// The `known` recipients of a release whose table is lost or, if there are none, every hub of the new table.
fn known_recipients_or_all_hubs(known: BTreeSet<HubId>, new_table: &ReleaseAudit) -> BTreeSet<HubId> {
    if known.is_empty() { new_table.recipients.iter().map(|recipient| recipient.hub).collect() } else { known }
}

/// The recipients of one release of `old` that got a unit which they lose through its marking in the new version.
fn find_recipients_losing_units(
    catalog: &Catalog,
    old: &ObjectRecord,
    old_table: &ReleaseAudit,
    new_table: &ReleaseAudit,
    load_units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<BTreeSet<HubId>, StoreError> {
    let mut given = group_released_classes_by_hub(old_table);
    let releases = ReleasePair { old_table, new_table, given_now: group_released_classes_by_hub(new_table) };

    // The tables alone usually rule a loss out, which saves opening both versions.
    if !given.iter().any(|(hub, classes)| releases.may_lose_any_unit(hub, classes)) {
        return Ok(BTreeSet::new());
    }

    let changes = match find_class_changes(catalog, old, old_table, new_table, load_units)? {
        Some(changes) => changes,
        None => estimate_class_changes(old_table, new_table),
    };
    given.retain(|hub, classes| {
        changes.iter().any(|&(from, to)| classes.contains(&from) && releases.loses_unit(hub, from, to))
    });
    Ok(given.into_keys().collect())
}

/// The decision tables of two successive versions.
struct ReleasePair<'t> {
    old_table: &'t ReleaseAudit,
    new_table: &'t ReleaseAudit,
    /// The classes of the new version that each hub gets.
    given_now: BTreeMap<HubId, BTreeSet<u32>>,
}

impl ReleasePair<'_> {
    /// Whether a hub must give up a unit that moves from one marking class to another.
    fn loses_unit(&self, hub: &HubId, old_class: u32, new_class: u32) -> bool {
        if self.given_now.get(hub).is_none_or(|classes| !classes.contains(&new_class)) {
            return true;
        }

        // A bridge passes units on to partners, which a higher label may exclude. Once a view is superseded, a restored bridge can no
        // longer read it to find that out.
        let is_raised = class_tlp(self.new_table, new_class) > class_tlp(self.old_table, old_class);
        is_raised && self.is_bridge(hub)
    }

    /// Whether any move of a unit could take it from a hub that was given `old_classes`.
    fn may_lose_any_unit(&self, hub: &HubId, old_classes: &BTreeSet<u32>) -> bool {
        let Some(widest) = old_classes.iter().min_by_key(|class| class_tlp(self.old_table, **class)) else {
            return false;
        };
        (0u32..).take(self.new_table.classes.len()).any(|new_class| self.loses_unit(hub, *widest, new_class))
    }

    fn is_bridge(&self, hub: &HubId) -> bool {
        self.new_table.recipients.iter().any(|recipient| recipient.hub == *hub && recipient.roles.contains(BRIDGE_ROLE))
    }
}

fn class_tlp(table: &ReleaseAudit, class: u32) -> Option<Tlp> {
    table.classes.get(class as usize).map(|class| class.tlp)
}

/// Indexes the classes of a stored version by the [`hash_unit_identity`] of each unit. `None` unless all its units are readable.
fn index_stored_classes(
    catalog: &Catalog,
    copy: &ObjectRecord,
    table: &ReleaseAudit,
) -> Result<Option<ClassIndex<u64>>, StoreError> {
    let Some(view) = catalog.open_if_readable(&copy.object)? else { return Ok(None) };
    if view.units().len() != table.unit_classes().count() {
        return Ok(None);
    }

    let units = reorder_container_first(view.units());
    let occurrences = units.iter().map(|unit| hash_unit_identity(&unit)).zip(table.unit_classes()).collect();
    Ok(Some(ClassIndex::new(occurrences)))
}

/// The old and new class of each unit whose marking has changed. `None` if a restore has left only a part of either version.
fn find_class_changes(
    catalog: &Catalog,
    old: &ObjectRecord,
    old_table: &ReleaseAudit,
    new_table: &ReleaseAudit,
    load_units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<Option<BTreeSet<(u32, u32)>>, StoreError> {
    // Open one version at a time, since either may be large.
    let Some(old_index) = index_stored_classes(catalog, old, old_table)? else { return Ok(None) };
    let Some(units) = load_units()? else { return Ok(None) };
    if units.len() != new_table.unit_classes().count() {
        return Ok(None);
    }

    // Look up each new unit in the old version, and note its old and new class if their markings differ.
    let mut changed = BTreeSet::new();
    for (unit, new_class) in units.iter().zip(new_table.unit_classes()) {
        let Some(new_marking) = new_table.classes.get(new_class as usize) else { continue };
        let old_classes: Vec<u32> = old_index.find_classes(hash_unit_identity(&unit)).collect();

        // Equal units may occur under several markings. This one has changed only if it matches none of them.
        let mut old_markings = old_classes.iter().filter_map(|class| old_table.classes.get(*class as usize));
        if !old_markings.any(|old_marking| is_same_or_retained_longer(old_marking, new_marking)) {
            changed.extend(old_classes.into_iter().map(|old_class| (old_class, new_class)));
        }
    }
    Ok(Some(changed))
}

/// [`find_class_changes`] from the tables alone: a class that has gained units may have gained them from any other.
fn estimate_class_changes(old_table: &ReleaseAudit, new_table: &ReleaseAudit) -> BTreeSet<(u32, u32)> {
    let sizes_before = count_units_by_class(old_table);
    let mut changed = BTreeSet::new();
    for (class, size) in count_units_by_class(new_table) {
        let Some(marking) = new_table.classes.get(class as usize) else { continue };
        let (same, others): (Vec<_>, Vec<_>) =
            (0u32..).zip(&old_table.classes).partition(|(_, old)| is_same_or_retained_longer(old, marking));

        let size_before: usize = same.iter().filter_map(|(old, _)| sizes_before.get(old)).sum();
        if size > size_before {
            changed.extend(others.into_iter().map(|(old, _)| (old, class)));
        }
    }
    changed
}

fn count_units_by_class(table: &ReleaseAudit) -> BTreeMap<u32, usize> {
    let mut sizes = BTreeMap::new();
    for class in table.unit_classes() {
        *sizes.entry(class).or_default() += 1;
    }
    sizes
}

/// A retention period moves the destroy-by time with each version, which is no reason to withdraw anything.
fn is_same_or_retained_longer(old: &MarkingClass, new: &MarkingClass) -> bool {
    let is_extended = old.destroy_by.is_some() && old.destroy_by < new.destroy_by;
    if is_extended { *old == MarkingClass { destroy_by: old.destroy_by, ..new.clone() } } else { old == new }
}

/// Whether the new version's units further restrict a unit of `old`, or cannot be read.
fn restricts_any_unit(
    catalog: &Catalog,
    old: &ObjectRecord,
    units: &dyn Fn() -> Result<Option<Units>, StoreError>,
) -> Result<bool, StoreError> {
    let before = load_markings_by_unit(catalog, old)?;
    let Some(units) = units()? else { return Ok(true) };

    for unit in units.iter() {
        let Some(old_markings) = before.get(&hash_unit_identity(&unit)) else { continue };
        if old_markings.iter().all(|was| adds_restriction(was, &unit.marking)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The distinct markings of each unit of a copy, by its [`hash_unit_identity`]. Empty if the copy is unreadable.
fn load_markings_by_unit(catalog: &Catalog, copy: &ObjectRecord) -> Result<BTreeMap<u64, Vec<Marking>>, StoreError> {
    let mut by_unit = BTreeMap::<u64, Vec<Marking>>::new();
    let Some(view) = catalog.open_if_readable(&copy.object)? else { return Ok(by_unit) };
    for unit in view.units().iter() {
        let markings = by_unit.entry(hash_unit_identity(&unit)).or_default();
        if !markings.contains(&unit.marking) {
            markings.push(unit.marking.clone());
        }
    }
    Ok(by_unit)
}

/// Labelling an unlabelled unit adds a restriction only if the label is stricter than the default.
fn adds_restriction(old: &Marking, new: &Marking) -> bool {
    if old.tlp_is_default && !new.tlp_is_default { new.tlp > old.tlp } else { !old.at_least_as_strict_as(new) }
}

/// The marking classes of units that each recipient got.
pub(in crate::publish) fn group_released_classes_by_hub(table: &ReleaseAudit) -> BTreeMap<HubId, BTreeSet<u32>> {
    let released = table.recipients.iter().enumerate().map(|(at, hub)| (hub.hub, table.released_classes(at)));
    released.filter(|(_, classes)| !classes.is_empty()).collect()
}

/// Identifies a unit across versions by its UUID or else its values. Paths are unsuitable, as they shift when a marking changes.
pub(in crate::publish) fn hash_unit_identity(unit: &Unit) -> u64 {
    let mut hasher = DefaultHasher::new();
    match (unit.kind, unit.uuid) {
        (UnitKind::Container, _) => {}
        (_, Some(ObjectUuid(uuid))) => uuid.hash(&mut hasher),
        (_, None) => unit.attributes.iter().for_each(|field| field.value.hash(&mut hasher)),
    }
    hasher.finish()
}

/// Tells the publisher what a new version would take back: from which countries earlier versions are withdrawn
/// because it is stricter, and which derived objects, such as reports based on it, are withdrawn too. Nothing is
/// changed here. `effect` is the kind of change, and is passed on in the result.
pub(in crate::publish) fn describe_withdrawals_caused_by_version(
    service: &Publisher,
    planned: &PlannedPublish,
    effect: RepublishEffect,
) -> Result<AffectedObject, StoreError> {
    let object = &planned.parsed.object;
    let stored = load_own_versions(&service.catalog, &object.uuid)?;
    let is_new = stored.last().is_some_and(|newest| newest.object.version < object.version);

    // A first or repeated version takes nothing back, so it is compared with nothing.
    let earlier =
        if is_new { find_earlier_versions(&service.catalog, &object.uuid, object.version)? } else { Vec::new() };

    // Find the hubs that have a part which they may no longer have. If there are any, the earlier versions count as
    // withdrawn for the derived objects.
    let hubs =
        find_hubs_losing_units(&service.catalog, &earlier, &planned.plan.audit, || Ok(Some(object.units.clone())))?;
    let is_unreplaced = planned.superseded.as_ref().is_some_and(|superseded| superseded.scope.unreplaced.is_some());
    let is_withdrawn = !hubs.is_empty() || is_unreplaced;
    let derived = if is_new { find_derived_to_withdraw(service, planned, is_withdrawn)? } else { BTreeSet::new() };

    Ok(AffectedObject {
        uuid: object.uuid.hyphenated(),
        version: object.version.0,
        effect,
        objects: Vec::new(),
        withdrawn_from: list_countries(&service.membership.snapshot(), &hubs),
        derived: derived.iter().map(ObjectUuid::hyphenated).collect(),
        needs_confirmation: false,
        reaches_all_holders: effect != RepublishEffect::Recalled
            && planned.earlier_holders.iter().all(|holders| holders.notified),
    })
}

/// Finds the live objects made from `input`, such as reports that quote it, that must be withdrawn once its new
/// version is published. That is all of them if its earlier versions are withdrawn (`is_withdrawn`), and otherwise
/// those that would now be marked too openly. Objects derived from these are included.
fn find_derived_to_withdraw(
    service: &Publisher,
    input: &PlannedPublish,
    is_withdrawn: bool,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let catalog = &service.catalog;
    let now = service.log.now();
    let draft = &input.parsed.object;
    let input_class = MarkingClass::from(&draft.marking);

    let mut raised_by_source = BTreeMap::new();

    // The closure says whether one derived object has to go.
    dependents::find_transitive_dependents(service, &draft.uuid, |dependent| {
        // An object whose publisher named this input must stay at least as strict as the input as a whole.
        let dependent_class = load_container_class(catalog, &dependent.record)?;
        let is_too_open = dependent.is_declared
            && dependent_class.is_some_and(|class| find_missing_restriction(&class, &input_class, now).is_some());
        if is_withdrawn || is_too_open {
            return Ok(true);
        }

        // It may also quote a single part that has become stricter (raised). Those parts are worked out once for
        // each version of the input.
        let raised = match raised_by_source.entry(dependent.source) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert(RaisedParts::from_draft(catalog, &dependent.source, draft, now)?),
        };
        raised.is_violated_by(catalog, &dependent.record, now)
    })
}

pub(in crate::publish) fn list_countries<'h>(
    snapshot: &MembershipSnapshot,
    hubs: impl IntoIterator<Item = &'h HubId>,
) -> Vec<String> {
    hubs.into_iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.country.to_string())).collect()
}
