//! Chooses the version of an object that is published again without a new version of its own.
//!
//! A stored version keeps its content, markings and holders. So the hub gives the next version to a repeat that takes something
//! back, or that corrects what no hub has got. The release record has the version that the document stated, by which the same
//! document is later recognised as a repeat of the new one.

#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashMap};

use cresset_interop::Format;
use cresset_interop::intake::Amendment;
use cresset_policy::{Overrides, ReleaseAudit};
use cresset_protocol::ids::{HubId, ObjectVersion};
use cresset_protocol::object::marking::Marking;
use cresset_protocol::object::units::Units;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;

use crate::catalog::ownership::{
    Recipients, are_unshared_copies, load_own_versions, load_recipients, load_release_table,
};
use crate::catalog::{VERSION_STEP, lineage};
use crate::order::{PublishParameters, allows_private_matching, find_destruction_deadline};
use crate::publish::intake::identity::load_overrides;
use crate::publish::intake::normalise::has_units_of;
use crate::publish::versions::narrowing::hash_unit_identity;
use crate::publish::{PlannedPublish, Publisher};
use crate::review;

/// How a document is planned again.
pub(super) struct Renumbered {
    /// One for each object.
    pub(super) edits: Vec<Amendment>,
    pub(super) parameters: PublishParameters,
}

/// `None` if all plans have the right version. `stated` has the version of each in the document.
pub(super) fn renumber(
    service: &Publisher,
    format: &dyn Format,
    plans: &[PlannedPublish],
    stated: &[ObjectVersion],
    parameters: &PublishParameters,
) -> Result<Option<Renumbered>, StoreError> {
    if !format.has_versions() {
        return Ok(None);
    }

    let _prefetch = service.store.prefetch_records(plans.iter().map(|planned| planned.plan.object));
    let choose = |(planned, stated): (&PlannedPublish, &ObjectVersion)| {
        choose_other_version(service, planned, *stated, parameters)
    };
    let others = plans.iter().zip(stated).map(choose).collect::<Result<Vec<_>, _>>()?;
    if others.iter().all(Option::is_none) {
        return Ok(None);
    }

    let mut renumbered = Renumbered { edits: Vec::new(), parameters: parameters.clone() };
    for ((planned, stated), other) in plans.iter().zip(stated).zip(others) {
        let uuid = planned.plan.object;
        let version = other.unwrap_or(planned.plan.version);
        let is_renumbered = version != *stated;
        renumbered.edits.push(Amendment { timestamp: is_renumbered.then_some(version.0), ..Amendment::default() });

        if is_renumbered {
            let mut amendment = parameters.amendments.get(&(uuid, *stated)).cloned().unwrap_or_default();
            amendment.overrides.get_or_insert_default().stated_version = Some(*stated);
            renumbered.parameters.amendments.entry((uuid, version)).or_insert(amendment);
        }
    }
    Ok(Some(renumbered))
}

/// The version under which a plan must be made again, if any.
fn choose_other_version(
    service: &Publisher,
    planned: &PlannedPublish,
    stated: ObjectVersion,
    parameters: &PublishParameters,
) -> Result<Option<ObjectVersion>, StoreError> {
    let uuid = planned.plan.object;
    let version = planned.plan.version;

    // A saved plan, or what waits, has its version already.
    let mut amended = parameters.amendments.range((uuid, stated)..=(uuid, ObjectVersion(u64::MAX)));
    let has_stated = |overrides: Overrides| overrides.stated_version == Some(stated);
    if let Some(((_, saved), _)) = amended.find(|(_, amendment)| amendment.overrides.is_some_and(has_stated)) {
        return Ok((*saved != version).then_some(*saved));
    }

    let mut copies = load_own_versions(&service.catalog, &uuid)?;
    copies.retain(|copy| copy.object.version >= stated);
    let Some(newest) = copies.last() else { return Ok(None) };

    // A new number must not bring back what was withdrawn.
    if lineage::was_withdrawn(&service.store, newest)? || service.catalog.is_imported(&uuid)? {
        return Ok(None);
    }

    let overrides = load_overrides(service, newest)?;
    if newest.object.version != version {
        return Ok(has_stated(overrides).then_some(newest.object.version).filter(|newest| *newest > version));
    }

    let is_changed =
        narrows_terms(service, planned, &copies, version)? || changes_object(service, planned, &copies, overrides)?;
    Ok(is_changed.then_some(ObjectVersion(version.0.saturating_add(VERSION_STEP))))
}

/// Whether a plan leaves out a recipient of the stored `version`, ends before it, or makes it matchable.
pub(in crate::publish) fn narrows_terms(
    service: &Publisher,
    planned: &PlannedPublish,
    copies: &[ObjectRecord],
    version: ObjectVersion,
) -> Result<bool, StoreError> {
    let now = &planned.plan.audit;
    let recipients: BTreeSet<HubId> = planned.plan.views.iter().flat_map(|view| &view.hubs).copied().collect();

    for copy in copies.iter().filter(|copy| copy.object.version == version) {
        let is_narrower = match load_recipients(&service.catalog, copy)? {
            // A release of history names the new member, which the publisher never did.
            Recipients::Recorded(tables) => tables
                .iter()
                .any(|before| !before.is_history() && (drops_recipient(before, now) || limits_use(before, now))),
            // A restore has lost the terms. Without stated recipients, a plan for fewer hubs says nothing about them.
            Recipients::Unknown(holders) => is_addressed(now) && !holders.is_subset(&recipients),
        };
        if is_narrower {
            return Ok(true);
        }
    }
    Ok(false)
}

fn is_addressed(table: &ReleaseAudit) -> bool {
    table.situation.only || !table.named.is_empty() || !table.situation.addressed_groups.is_empty()
}

/// A hub that loses something only through a change of policy or roster does not count: a person decides on that recall.
fn drops_recipient(before: &ReleaseAudit, now: &ReleaseAudit) -> bool {
    if before.groups_of_recipients().is_empty() {
        return false;
    }
    if now.situation.only && !before.situation.only {
        return true;
    }

    let names_fewer = !before.named.is_subset(&now.named)
        || !before.situation.addressed_groups.is_subset(&now.situation.addressed_groups);
    names_fewer && before.recipients.iter().any(|to| count_units(before, &to.hub) > count_units(now, &to.hub))
}

/// How many units a release gives to a hub.
fn count_units(table: &ReleaseAudit, hub: &HubId) -> u64 {
    let Some(position) = table.recipients.iter().position(|recipient| recipient.hub == *hub) else { return 0 };
    let classes = table.released_classes(position);
    table.units.iter().filter(|run| classes.contains(&run.class)).map(|run| u64::from(run.count)).sum()
}

fn limits_use(before: &ReleaseAudit, now: &ReleaseAudit) -> bool {
    let ends_sooner = |time| find_destruction_deadline(before).is_none_or(|earlier| time < earlier);
    find_destruction_deadline(now).is_some_and(ends_sooner)
        || (allows_private_matching(now) && !allows_private_matching(before))
}

/// Whether the object is labelled anew or marked more strictly than the last of `copies`, or differs while no hub has got it.
/// `before` are the overrides of that copy.
fn changes_object(
    service: &Publisher,
    planned: &PlannedPublish,
    copies: &[ObjectRecord],
    before: Overrides,
) -> Result<bool, StoreError> {
    let Some(copy) = copies.last() else { return Ok(false) };
    let object = &planned.parsed.object;
    let table = load_release_table(&service.catalog, copy)?;
    let is_unshared = are_unshared_copies(&service.catalog, copies)?;
    let is_answered = review::is_reviewed(&service.review, &object.uuid, object.version)?;

    // An option or an answer that is merely missing makes the marking stricter, although nobody has restricted anything.
    let now = planned.overrides.unwrap_or_default();
    let omits_option = (before.label.is_some() && now.label.is_none())
        || (before.distribution.is_some() && now.distribution.is_none());
    let stored_tlp = table.as_ref().and_then(|table| Some(table.container_marking()?.tlp));
    let states_nothing = planned.obstacle.as_ref().is_some_and(|obstacle| obstacle.stated <= stored_tlp);
    if (omits_option && states_nothing) || (is_answered && !planned.plan.unclear().is_empty()) {
        return Ok(false);
    }

    let has_overrides = now.label.is_some() || now.distribution.is_some();
    if table.is_some() && has_overrides && (now.label, now.distribution) != (before.label, before.distribution) {
        return Ok(true);
    }

    let audit = &planned.plan.audit;
    let is_marked_alike = table.is_some_and(|table| table.classes == audit.classes && table.units == audit.units);
    if is_marked_alike && !is_unshared {
        return Ok(false);
    }

    let Some(view) = service.catalog.open_if_readable(&copy.object)? else { return Ok(false) };
    if is_marked_alike && view.native_digest() == Some(&object.native_digest) {
        return Ok(false);
    }
    Ok(if is_unshared { !has_units_of(service, object, &view) } else { is_stricter(&object.units, view.units()) })
}

/// Whether any unit has a restriction that it lacked. Detectors split an element into units with one identity.
fn is_stricter(now: &Units, before: &Units) -> bool {
    let mut markings = HashMap::<u64, Vec<Marking>>::new();
    for unit in before.iter() {
        markings.entry(hash_unit_identity(&unit)).or_default().push(unit.marking.clone());
    }

    now.iter().any(|unit| {
        let earlier = markings.get(&hash_unit_identity(&unit));
        earlier.is_some_and(|earlier| !earlier.iter().any(|marking| marking.at_least_as_strict_as(&unit.marking)))
    })
}
