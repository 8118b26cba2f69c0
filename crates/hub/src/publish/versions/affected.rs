//! The effects of a publish on stored objects: which are republished, and which are withdrawn from other hubs.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::MarkingClass;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;

use super::narrowing;
use crate::catalog::ownership::load_own_versions;
use crate::membership::MembershipSnapshot;
use crate::publish::derived::{RaisedParts, dependents, find_missing_restriction, load_container_class};
use crate::publish::response::{AffectedObject, RepublishEffect};
use crate::publish::{PlannedPublish, Publisher};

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
    let earlier = if is_new {
        narrowing::find_earlier_versions(&service.catalog, &object.uuid, object.version)?
    } else {
        Vec::new()
    };

    // Find the hubs that have a part which they may no longer have. If there are any, the earlier versions count as
    // withdrawn for the derived objects.
    let hubs = narrowing::find_hubs_losing_units(&service.catalog, &earlier, &planned.plan.audit, || {
        Ok(Some(object.units.clone()))
    })?;
    let derived = if is_new { find_derived_to_withdraw(service, planned, !hubs.is_empty())? } else { BTreeSet::new() };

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
