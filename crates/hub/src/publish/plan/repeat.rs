//! What publishing a stored version again cannot do: shorten its life, or take it from a hub. Only a new version can.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use cresset_policy::ReleaseAudit;
use cresset_protocol::ids::HubId;
use cresset_provenance::StoreError;
use cresset_provenance::objects::{ObjectRecord, ObjectStatus};

use crate::catalog::ownership::{Recipients, load_own_versions, load_recipients};
use crate::publish::intake::destroy_by;
use crate::publish::{PlannedPublish, PublishError, Publisher};

/// Rejects an earlier destroy-by time for a stored version, which would otherwise succeed as a repeat.
pub(in crate::publish) fn check_destroy_by(service: &Publisher, planned: &PlannedPublish) -> Result<(), PublishError> {
    let object = &planned.parsed.object;
    let Some(time) = object.marking.destroy_by else { return Ok(()) };
    let Some(copy) =
        load_stored_versions(service, planned)?.into_iter().rfind(|record| record.object.version == object.version)
    else {
        return Ok(());
    };

    if destroy_by::is_kept_beyond(service, &copy, time)? {
        return Err(PublishError::EarlierDestroyBy { uuid: object.uuid.hyphenated(), version: object.version });
    }
    Ok(())
}

/// The hubs that were given more of the current version than this plan gives them.
pub(in crate::publish) fn find_holders_exceeding_plan(
    service: &Publisher,
    planned: &PlannedPublish,
) -> Result<BTreeSet<HubId>, StoreError> {
    let records = load_stored_versions(service, planned)?;
    let copies = records.iter().rev().take_while(|copy| copy.object.version == planned.plan.version);

    let receiving = planned.plan.hubs.iter().filter(|hub| hub.view.is_some());
    let units_now: BTreeMap<HubId, usize> = receiving.map(|hub| (hub.hub, hub.released.len())).collect();

    let mut holders = BTreeSet::new();
    for copy in copies.filter(|copy| copy.standing == ObjectStatus::Own) {
        match load_recipients(&service.catalog, copy)? {
            Recipients::Recorded(tables) => holders.extend(find_hubs_losing_units(&tables, &units_now)),
            // A restore has lost which units these hubs got, so they count only if they get nothing now.
            Recipients::Unknown(known) => holders.extend(known.into_iter().filter(|hub| !units_now.contains_key(hub))),
        }
    }
    Ok(holders)
}

/// The hubs to which one of these releases gave more units than they get now.
fn find_hubs_losing_units(tables: &[ReleaseAudit], units_now: &BTreeMap<HubId, usize>) -> Vec<HubId> {
    let mut hubs = Vec::new();
    for table in tables {
        for (position, recipient) in table.recipients.iter().enumerate() {
            if count_released_units(table, position) > units_now.get(&recipient.hub).copied().unwrap_or(0) {
                hubs.push(recipient.hub);
            }
        }
    }
    hubs
}

/// How many units a release gave to the recipient at this position.
fn count_released_units(table: &ReleaseAudit, position: usize) -> usize {
    let classes = table.released_classes(position);
    table.units.iter().filter(|run| classes.contains(&run.class)).map(|run| run.count as usize).sum()
}

/// The local copies of the object, oldest first. Empty for imports and history, which have no publish options.
fn load_stored_versions(service: &Publisher, planned: &PlannedPublish) -> Result<Vec<ObjectRecord>, StoreError> {
    if planned.foreign.is_some() || planned.history.is_some() {
        return Ok(Vec::new());
    }
    load_own_versions(&service.catalog, &planned.plan.object)
}
