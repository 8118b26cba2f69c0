//! Takes a deleted sighting back from other hubs: its batch is withdrawn, and the rest of that is sent again.
//!
//! A hub deletes what came with a withdrawn batch. If it has passed that on as the event's owner, it recalls it in turn.

use cresset_interop::sightings::{self, SIGHTINGS_MEDIA_TYPE};
use cresset_protocol::ids::HubId;
use cresset_provenance::StoreError;
use cresset_provenance::objects::ObjectRecord;
use cresset_provenance::sightings::SightingName;

use super::{SightingReporter, SightingService, find};
use crate::catalog::{Change, Follower, Query, SearchTerm};
use crate::error::ServiceError;
use crate::withdrawal::{Class, LocalWithdrawalRequest};

/// Withdraws this hub's batches that have a deleted one of the `due` sightings, and makes their other sightings due again.
pub(super) fn withdraw_batches_of_deleted_sightings(
    service: &SightingService,
    due: &[SightingName],
) -> Result<(), ServiceError> {
    // A batch that waits for its signature is not in the catalog yet.
    if !service.log.writer.status().gate_open || service.log.writer.signing_fault().is_some() {
        return Ok(());
    }

    let deleted = select_deleted(service, due)?;
    for name in &deleted {
        for batch in find_live_batches(service, service.me, name)? {
            let mut rest = list_sightings(service, &batch)?;
            rest.retain(|other| other != name);
            service.store.sightings.mark_sightings_due(&rest)?;

            // This class leaves holders a hidden copy, from which they learn what to delete.
            let request =
                LocalWithdrawalRequest::new(batch.object.uuid, Class::Error, "a sighting was deleted", "its reporter");
            service.withdrawals.withdraw(&request)?;
        }
    }
    Ok(service.store.sightings.settle_sightings(&deleted)?)
}

/// Deletes the sightings that another hub has sent in a batch which it has since withdrawn.
pub(super) fn remove_sightings_of_withdrawn_batches(service: &SightingService) -> Result<(), ServiceError> {
    let handle = |changes: &[Change]| {
        for Change { record, .. } in changes {
            if record.format == SIGHTINGS_MEDIA_TYPE && record.origin != service.me {
                remove_sightings_of_batch(service, record)?;
            }
        }
        Ok(())
    };

    let follower = Follower::new(service.catalog.clone(), "sightings").only_removals();
    while follower.process_next_page(handle)? {}
    Ok(())
}

fn remove_sightings_of_batch(service: &SightingService, batch: &ObjectRecord) -> Result<(), StoreError> {
    for name in list_sightings(service, batch)? {
        let reporter = find(&service.store, &name)?.map(|reported| reported.reporter);
        let is_from_sender = matches!(reporter, Some(SightingReporter::Hub { hub, .. }) if hub == batch.origin);

        // The rest of the batch may have come again already.
        if is_from_sender && find_live_batches(service, batch.origin, &name)?.is_empty() {
            service.store.sightings.remove_sighting(&name)?;
        }
    }
    Ok(())
}

pub(super) fn select_deleted(
    service: &SightingService,
    names: &[SightingName],
) -> Result<Vec<SightingName>, StoreError> {
    let mut deleted = Vec::new();
    for name in names {
        if service.store.sightings.sighting(name)?.is_none() {
            deleted.push(*name);
        }
    }
    Ok(deleted)
}

/// The batches of `origin` that have a sighting and are not withdrawn.
fn find_live_batches(
    service: &SightingService,
    origin: HubId,
    name: &SightingName,
) -> Result<Vec<ObjectRecord>, StoreError> {
    let query = Query { terms: vec![vec![SearchTerm::Element(name.uuid)]], origins: vec![origin], ..Query::default() };
    let mut batches = Vec::new();
    for record in service.catalog.scan(&query) {
        let record = record?;
        if list_sightings(service, &record)?.contains(name) {
            batches.push(record);
        }
    }
    Ok(batches)
}

/// Empty for another format, and for a batch that is destroyed.
fn list_sightings(service: &SightingService, batch: &ObjectRecord) -> Result<Vec<SightingName>, StoreError> {
    let view = service.catalog.open_if_readable(&batch.object)?;
    let all = view.and_then(|view| sightings::read(&view).ok()).unwrap_or_default();
    Ok(all.iter().map(|marked| SightingName { event: marked.sighting.event, uuid: marked.sighting.uuid }).collect())
}
