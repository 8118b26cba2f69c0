//! The effects of a publish on stored objects: which are republished, and which are withdrawn from other hubs.

use std::collections::BTreeSet;

use cresset_policy::MarkingClass;
use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectStatus;

use super::derived::{container_class, lacking};
use super::response::{AffectedObject, RepublishEffect};
use super::{PlannedPublish, Publisher, narrowing};
use crate::catalog::lineage;
use crate::catalog::ownership::own_versions;
use crate::membership::MembershipSnapshot;

/// Describes how a planned version affects earlier versions of its object, and objects derived from them.
pub(super) fn describe(
    service: &Publisher,
    planned: &PlannedPublish,
    effect: RepublishEffect,
) -> Result<AffectedObject, StoreError> {
    let object = &planned.parsed.object;
    let mut earlier = own_versions(&service.catalog, &object.uuid)?;
    let is_new = earlier.last().is_some_and(|newest| newest.object.version < object.version);
    earlier.retain(|record| is_new && record.standing == ObjectStatus::Own);
    let hubs = narrowing::hubs(&service.catalog, &earlier, &planned.plan.audit, || Ok(Some(object.units.clone())))?;
    let derived = if is_new { withdrawn_with(service, planned, !hubs.is_empty())? } else { BTreeSet::new() };
    Ok(AffectedObject {
        uuid: object.uuid.hyphenated(),
        version: object.version.0,
        effect,
        objects: Vec::new(),
        withdrawn_from: countries(&service.membership.snapshot(), &hubs),
        derived: derived.iter().map(ObjectUuid::hyphenated).collect(),
        needs_confirmation: false,
        reaches_all_holders: effect != RepublishEffect::Recalled
            && planned.earlier.iter().all(|holders| holders.notified),
    })
}

/// The live derived objects to withdraw because an input's earlier versions are withdrawn, or the input is now stricter.
fn withdrawn_with(
    service: &Publisher,
    input: &PlannedPublish,
    is_withdrawn: bool,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let class = MarkingClass::from(&input.parsed.object.marking);
    let mut found = BTreeSet::new();
    let mut inputs = vec![(input.plan.object, is_withdrawn)];
    while let Some((uuid, is_withdrawn)) = inputs.pop() {
        for dependent in lineage::dependents(&service.store, &uuid)? {
            let live = service.catalog.current(&dependent.uuid)?.live();
            let Some(record) = live.filter(|record| record.object.version == dependent.version) else { continue };
            let own = container_class(&service.catalog, &record)?;
            let is_wider = own.is_some_and(|own| lacking(&own, &class, service.log.now()).is_some());
            if (is_withdrawn || is_wider) && found.insert(dependent.uuid) {
                inputs.push((dependent.uuid, true));
            }
        }
    }
    Ok(found)
}

pub(super) fn countries<'h>(snapshot: &MembershipSnapshot, hubs: impl IntoIterator<Item = &'h HubId>) -> Vec<String> {
    hubs.into_iter().filter_map(|hub| Some(snapshot.roster.hub(hub)?.country.to_string())).collect()
}
