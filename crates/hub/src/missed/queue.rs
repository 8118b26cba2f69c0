//! The rows that say which objects each hub is owed an update of.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::{Store, StoreError};

use crate::catalog::Change;
use crate::publish::supersede::outdated_hubs::HubsBehind;
use crate::publish::{PublishError, Publisher};

/// Names of the rows: this prefix, the hub, a slash and the object's UUID.
const ROWS: &str = "missed/";

/// The hubs that are owed an update of one object.
pub(super) struct OwedUpdate {
    pub(super) uuid: ObjectUuid,
    pub(super) hubs: BTreeSet<HubId>,
}

/// What is owed of each local object that these changes concern.
pub(super) fn find_owed_updates(publisher: &Publisher, changes: &[Change]) -> Result<Vec<OwedUpdate>, PublishError> {
    let own = changes.iter().filter(|change| change.record.origin == publisher.me());
    let objects: BTreeSet<ObjectUuid> = own.map(|change| change.record.object.uuid).collect();
    let _prefetch = publisher.store().prefetch_records(objects.iter().copied());

    let mut updates = Vec::new();
    for uuid in objects {
        let hubs = match HubsBehind::find(publisher, &uuid)? {
            Some(behind) => behind.find_hubs_to_update(publisher)?,
            None => BTreeSet::new(),
        };
        updates.push(OwedUpdate { uuid, hubs });
    }
    Ok(updates)
}

/// Brings the rows of one hub in line with `updates`.
pub(super) fn sync_hub_update_queue(store: &Store, hub: &HubId, updates: &[OwedUpdate]) -> Result<(), StoreError> {
    // Most hubs have no rows, which spares a bulk import one look-up for each object.
    let has_rows = !updates.is_empty() && !load_page(store, hub, 1)?.is_empty();

    let mut changes = Vec::new();
    for update in updates {
        if update.hubs.contains(hub) {
            changes.push((missed_update_row_key(hub, &update.uuid), Some(Vec::new())));
        } else if has_rows && store.cursors.cursor(&missed_update_row_key(hub, &update.uuid))?.is_some() {
            changes.push((missed_update_row_key(hub, &update.uuid), None));
        }
    }

    if !changes.is_empty() {
        store.cursors.change_cursors(changes)?;
    }
    Ok(())
}

/// Takes objects out of a hub's queue.
pub(super) fn remove(store: &Store, hub: &HubId, objects: &BTreeSet<ObjectUuid>) -> Result<(), StoreError> {
    store.cursors.change_cursors(objects.iter().map(|uuid| (missed_update_row_key(hub, uuid), None)))
}

/// The first `limit` objects of a hub's queue.
pub(super) fn load_page(store: &Store, hub: &HubId, limit: usize) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let rows = store.cursors.cursors_from(&format!("{ROWS}{hub}/"), "", limit)?;
    Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::parse_hyphenated(name).ok()).collect())
}

fn missed_update_row_key(hub: &HubId, uuid: &ObjectUuid) -> String {
    format!("{ROWS}{hub}/{}", uuid.hyphenated())
}
