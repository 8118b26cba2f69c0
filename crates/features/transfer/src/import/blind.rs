//! Resolves blind withdrawals: those that a sender restored from backup identifies only by digest. Files may arrive in any order.

use std::collections::BTreeMap;

use cresset_federation::{PublicationDigest, Transfer, Withdrawal};
use cresset_hub::error::ServiceError;

use super::history::{FilePosition, PublicationState};
use super::state::{PartnerStore, publication_name};

const CHUNK: usize = 1_024;

/// Resolves digest-only withdrawals of known objects, and drops objects that a later file has withdrawn by digest. Returns the rows
/// to store.
pub(super) fn resolve(
    rows: &PartnerStore,
    file: &mut Transfer,
    place: FilePosition,
) -> Result<BTreeMap<PublicationDigest, PublicationState>, ServiceError> {
    let mut changed = BTreeMap::new();
    for withdrawals in file.blind_withdrawals.chunks(CHUNK) {
        let _ahead = rows.values.prefetch(withdrawals.iter().map(|blind| publication_name(&blind.publication)));
        for blind in withdrawals {
            match rows.publication(&blind.publication)? {
                Some(PublicationState::Arrived(at, uuid, version))
                    if !rows.history(&uuid)?.was_sent_after(at, version) =>
                {
                    file.withdrawals.push(Withdrawal { uuid, version, class: blind.class });
                }
                Some(_) => {}
                None => drop(changed.insert(blind.publication, PublicationState::Withdrawn(place))),
            }
        }
    }
    let _ahead = rows.values.prefetch(file.objects.iter().map(|object| publication_name(&object.publication())));
    for object in std::mem::take(&mut file.objects) {
        let digest = object.publication();
        match rows.publication(&digest)? {
            Some(PublicationState::Withdrawn(at) | PublicationState::Arrived(at, ..)) if at.is_after(&place) => {}
            _ => {
                changed.insert(digest, PublicationState::Arrived(place, object.share.uuid, object.share.version));
                file.objects.push(object);
            }
        }
    }
    Ok(changed)
}
