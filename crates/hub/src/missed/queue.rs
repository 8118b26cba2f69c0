//! The rows that say which objects each hub is owed an update of.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::{Store, StoreError};

use crate::catalog::Change;
use crate::publish::supersede::outdated_hubs::HubsBehind;
use crate::publish::{PublishError, Publisher};

/// Names of the rows: a prefix, the hub, a slash and the object's UUID. This hub sends these by itself.
pub(super) const QUEUED: &str = "missed/";
/// Only an operator may send these.
pub(super) const UNSENT: &str = "missed/unsent/";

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
    let mut changes = Vec::new();
    for rows in [QUEUED, UNSENT] {
        // Most hubs have no rows, which spares a bulk import one look-up for each object.
        let has_rows = !updates.is_empty() && !load_page(store, rows, hub, 1)?.is_empty();

        for update in updates {
            if rows == QUEUED && update.hubs.contains(hub) {
                changes.push((row_key(rows, hub, &update.uuid), Some(Vec::new())));
            } else if has_rows && store.cursors.cursor(&row_key(rows, hub, &update.uuid))?.is_some() {
                changes.push((row_key(rows, hub, &update.uuid), None));
            }
        }
    }

    if !changes.is_empty() {
        store.cursors.change_cursors(changes)?;
    }
    Ok(())
}

/// Takes objects out of a hub's queue, and notes those that it still lacks.
pub(super) fn finish(publisher: &Publisher, hub: &HubId, objects: &BTreeSet<ObjectUuid>) -> Result<(), PublishError> {
    let engine = publisher.policy().current_engine();
    let mut changes = Vec::new();
    for uuid in objects {
        changes.push((row_key(QUEUED, hub, uuid), None));
        if HubsBehind::find(publisher, uuid)?.is_some_and(|behind| behind.find_skipped_hubs(&engine).contains(hub)) {
            changes.push((row_key(UNSENT, hub, uuid), Some(Vec::new())));
        }
    }
    Ok(publisher.store().cursors.change_cursors(changes)?)
}

/// The first `limit` objects of a hub's rows.
pub(super) fn load_page(
    store: &Store,
    rows: &str,
    hub: &HubId,
    limit: usize,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let rows = store.cursors.cursors_from(&format!("{rows}{hub}/"), "", limit)?;
    Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::parse_hyphenated(name).ok()).collect())
}

fn row_key(rows: &str, hub: &HubId, uuid: &ObjectUuid) -> String {
    format!("{rows}{hub}/{}", uuid.hyphenated())
}
