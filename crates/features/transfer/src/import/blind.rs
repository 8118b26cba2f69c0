//! Resolves blind withdrawals: those that a sender restored from backup identifies only by digest. Files may arrive in any order.

use std::collections::BTreeMap;

use cresset_federation::{PublicationDigest, Transfer, Withdrawal};
use cresset_hub::error::ServiceError;

use super::history::{FilePosition, PublicationState};
use super::state::{PartnerStore, publication_row_key};

const CHUNK: usize = 1_024;

/// Resolves digest-only withdrawals of known objects, and drops objects that a later file has withdrawn by digest. Returns the rows
/// to store.
pub(super) fn resolve_withdrawals_and_filter_objects(
    store: &PartnerStore,
    file: &mut Transfer,
    position: FilePosition,
) -> Result<BTreeMap<PublicationDigest, PublicationState>, ServiceError> {
    let mut changed = BTreeMap::new();
    resolve_withdrawals_by_digest(store, file, position, &mut changed)?;
    record_objects_and_drop_superseded(store, file, position, &mut changed)?;
    Ok(changed)
}

/// Resolves a partner's blind withdrawals. A sender that was restored from backup may have to take back an object
/// that it knows only by digest. If that object has arrived here, an ordinary withdrawal is added to `file`. An
/// unknown digest goes into `changed` with this file's `position`, for the caller to store.
fn resolve_withdrawals_by_digest(
    store: &PartnerStore,
    file: &mut Transfer,
    position: FilePosition,
    changed: &mut BTreeMap<PublicationDigest, PublicationState>,
) -> Result<(), ServiceError> {
    for withdrawals in file.blind_withdrawals.chunks(CHUNK) {
        // Load each chunk's rows in one read.
        let _prefetch = store.values.prefetch(withdrawals.iter().map(|blind| publication_row_key(&blind.publication)));
        for blind in withdrawals {
            match store.load_publication(&blind.publication)? {
                // The digest is known, so this becomes an ordinary withdrawal, unless the version was sent again.
                Some(PublicationState::Arrived(other_file, uuid, version))
                    if !store.load_history(&uuid)?.was_sent_after(other_file, version) =>
                {
                    file.withdrawals.push(Withdrawal { uuid, version, class: blind.class });
                }

                // Already recorded as withdrawn, or sent again since.
                Some(_) => {}
                // Remember the withdrawal, in case the object's file arrives late.
                None => {
                    changed.insert(blind.publication, PublicationState::Withdrawn(position));
                }
            }
        }
    }
    Ok(())
}

/// Keeps each object and records its digest, unless a later file has already withdrawn or delivered it.
fn record_objects_and_drop_superseded(
    store: &PartnerStore,
    file: &mut Transfer,
    position: FilePosition,
    changed: &mut BTreeMap<PublicationDigest, PublicationState>,
) -> Result<(), ServiceError> {
    let _prefetch =
        store.values.prefetch(file.objects.iter().map(|object| publication_row_key(&object.publication_digest())));
    for object in std::mem::take(&mut file.objects) {
        let digest = object.publication_digest();
        match store.load_publication(&digest)? {
            Some(PublicationState::Withdrawn(other_file) | PublicationState::Arrived(other_file, ..))
                if other_file.is_after(&position) => {}
            _ => {
                changed.insert(digest, PublicationState::Arrived(position, object.share.uuid, object.share.version));
                file.objects.push(object);
            }
        }
    }
    Ok(())
}
