//! The rows that say which objects each hub is owed an update of.

use std::collections::BTreeSet;

use cresset_protocol::ids::{HubId, ObjectUuid};
use cresset_provenance::{Store, StoreError};

use crate::catalog::Change;
use crate::publish::supersede::outdated_hubs::HubsBehind;
use crate::publish::{PublishError, Publisher};
use crate::tables::{self, Table};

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
    for table in [Table::MissedUpdates, Table::MissedUpdatesUnsent] {
        // Most hubs have no rows, which spares a bulk import one look-up for each object.
        let has_rows = !updates.is_empty() && !load_page(store, table, hub, 1)?.is_empty();

        for update in updates {
            if table == Table::MissedUpdates && update.hubs.contains(hub) {
                changes.push(table.empty_row(row_name(hub, &update.uuid)));
            } else if has_rows && table.open(store).contains(row_name(hub, &update.uuid))? {
                changes.push(table.removal(row_name(hub, &update.uuid)));
            }
        }
    }

    if !changes.is_empty() {
        tables::commit(store, changes)?;
    }
    Ok(())
}

/// Takes objects out of a hub's queue, and notes those that it still lacks.
pub(super) fn finish(publisher: &Publisher, hub: &HubId, objects: &BTreeSet<ObjectUuid>) -> Result<(), PublishError> {
    let engine = publisher.policy().current_engine();
    let mut changes = Vec::new();
    for uuid in objects {
        changes.push(Table::MissedUpdates.removal(row_name(hub, uuid)));
        if HubsBehind::find(publisher, uuid)?.is_some_and(|behind| behind.find_skipped_hubs(&engine).contains(hub)) {
            changes.push(Table::MissedUpdatesUnsent.empty_row(row_name(hub, uuid)));
        }
    }
    Ok(tables::commit(publisher.store(), changes)?)
}

/// The first `limit` objects of a hub's rows.
pub(super) fn load_page(
    store: &Store,
    table: Table,
    hub: &HubId,
    limit: usize,
) -> Result<BTreeSet<ObjectUuid>, StoreError> {
    let rows = table.open(store).read_range(format!("{hub}/"), "", limit)?;
    Ok(rows.iter().filter_map(|(name, _)| ObjectUuid::parse_hyphenated(name).ok()).collect())
}

fn row_name(hub: &HubId, uuid: &ObjectUuid) -> String {
    format!("{hub}/{}", uuid.hyphenated())
}
