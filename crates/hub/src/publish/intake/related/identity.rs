//! Some producers give every bundle the same id. Such a bundle must not replace the unrelated one before it.

use std::collections::hash_map::Entry;
use std::collections::{BTreeSet, HashMap};

use cresset_interop::stix::STIX_MEDIA_TYPE;
use cresset_interop::stix::graph::{self, BundleIdentity};
use cresset_protocol::domain;
use cresset_protocol::ids::ObjectUuid;

use super::lookup::open_stored_document;
use crate::publish::{PublishError, Publisher};

/// Keeps unrelated STIX bundles from replacing each other when their producer gives them all the same id. A bundle
/// that reuses the UUID of an unrelated one gets a new UUID, derived from its objects' ids, so that resending it
/// gives the same result. Returns the bundles in `native`, rewritten if necessary.
pub(in crate::publish) fn reassign_reused_uuids(
    service: &Publisher,
    native: Vec<u8>,
    secret: &[u8; 32],
) -> Result<Vec<u8>, PublishError> {
    let mut first_contents = HashMap::new();
    let mut uuids = Vec::new();
    let mut has_changed = false;

    for BundleIdentity { uuid, content } in graph::identities(&native).map_err(PublishError::Parse)? {
        // A UUID belongs to the stored bundle, or else to the first bundle of this request that uses it.
        let first_content = match first_contents.entry(uuid) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(load_stored_ids(service, &uuid)?.unwrap_or_else(|| content.clone())),
        };

        // Judging by the ids in it, is this a version of that bundle? If not, it gets a UUID of its own.
        if share_at_least_half_ids(&content, first_content) {
            uuids.push(uuid);
        } else {
            uuids.push(derive_uuid(secret, &uuid, &content));
            has_changed = true;
        }
    }

    if has_changed { graph::renamed(&native, &uuids).map_err(PublishError::Parse) } else { Ok(native) }
}

/// The content ids of the stored bundle with this UUID.
fn load_stored_ids(service: &Publisher, uuid: &ObjectUuid) -> Result<Option<BTreeSet<ObjectUuid>>, PublishError> {
    let current = service.catalog.current_version(uuid)?.live();
    let Some(record) = current.filter(|record| record.format == STIX_MEDIA_TYPE) else { return Ok(None) };
    Ok(open_stored_document(service, &record)?.map(|stored| stored.graph.content_ids()))
}

/// Derives a new UUID from the content, so that the same bundle always gets the same one.
fn derive_uuid(secret: &[u8; 32], reused: &ObjectUuid, content: &BTreeSet<ObjectUuid>) -> ObjectUuid {
    let ids: Vec<u8> = content.iter().flat_map(|id| id.0).collect();
    let digest = domain::NATIVE.digest(&[b"reused bundle id", secret, &reused.0, &ids]);
    let bytes = digest.first_chunk().copied().unwrap_or_default();
    ObjectUuid(uuid::Builder::from_random_bytes(bytes).into_uuid().into_bytes())
}

/// Whether two bundles are versions of each other: half of the smaller one's ids are in both. Unrelated bundles may share a few.
fn share_at_least_half_ids(new: &BTreeSet<ObjectUuid>, old: &BTreeSet<ObjectUuid>) -> bool {
    let common = new.intersection(old).count();
    new == old || (common > 0 && 2 * common >= new.len().min(old.len()))
}
